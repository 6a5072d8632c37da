//! A copy of the access of all callers, which requests read without locking the state.

use std::sync::Arc;

use lineate_state::{access::Callers, meta::Meta};
use parking_lot::RwLock;

use crate::replica::Observers;

/// The newest access of all callers. It changes before the command that changed it is answered.
pub struct CurrentCallers(RwLock<Arc<Callers>>);

impl CurrentCallers {
    /// As in this state, which must not change before it is observed.
    pub(crate) fn new(meta: &Meta) -> Arc<Self> {
        Arc::new(Self(RwLock::new(meta.callers().clone())))
    }

    /// What callers may do, by their agents. Never waits.
    #[inline]
    pub fn get(&self) -> Arc<Callers> {
        self.0.read().clone()
    }

    /// Adds itself to the observers of the state.
    pub(crate) fn observe(self: &Arc<Self>, observers: Observers) -> Observers {
        let (callers, others) = (self.clone(), observers.meta);
        let meta = Box::new(move |meta: &Meta| {
            others(meta);
            if !Arc::ptr_eq(&callers.0.read(), meta.callers()) {
                *callers.0.write() = meta.callers().clone();
            }
        });
        Observers { meta, ..observers }
    }
}
