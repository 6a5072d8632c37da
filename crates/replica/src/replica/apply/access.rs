//! A copy of the access of all callers, which requests read without locking the state.

use std::sync::Arc;

use lineate_state::{
    access::{Callers, GovernedProjects},
    meta::Meta,
};
use parking_lot::RwLock;

use crate::replica::Observers;

/// The newest access of all callers, and the governed projects. They change before the command that changed them is answered.
pub struct CurrentCallers {
    callers: RwLock<Arc<Callers>>,
    governed: RwLock<Arc<GovernedProjects>>,
}

impl CurrentCallers {
    /// As in this state, which must not change before it is observed.
    pub(crate) fn new(meta: &Meta) -> Arc<Self> {
        Arc::new(Self {
            callers: RwLock::new(meta.callers().clone()),
            governed: RwLock::new(meta.governed().clone()),
        })
    }

    /// What callers may do, by their agents. Never waits.
    #[inline]
    pub fn get(&self) -> Arc<Callers> {
        self.callers.read().clone()
    }

    /// The governed projects. Never waits.
    #[inline]
    pub fn governed(&self) -> Arc<GovernedProjects> {
        self.governed.read().clone()
    }

    /// Adds itself to the observers of the state.
    pub(crate) fn observe(self: &Arc<Self>, observers: Observers) -> Observers {
        let (current, others) = (self.clone(), observers.meta);
        let meta = Box::new(move |meta: &Meta| {
            others(meta);
            if !Arc::ptr_eq(&current.callers.read(), meta.callers()) {
                *current.callers.write() = meta.callers().clone();
            }
            if !Arc::ptr_eq(&current.governed.read(), meta.governed()) {
                *current.governed.write() = meta.governed().clone();
            }
        });
        Observers { meta, ..observers }
    }
}
