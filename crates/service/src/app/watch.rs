//! Applies a change of access to a stream that is open.

use std::sync::Arc;

use lineate_state::access::Callers;

use crate::{App, Error, Result};

/// Checks for each message of a stream that its caller still has access.
pub struct AccessWatch {
    app: App,
    /// The version of the access list that the caller was last checked against. None at first: it may have changed since the
    /// request was admitted.
    checked: Option<Arc<Callers>>,
}

impl AccessWatch {
    /// Watches the caller of a request that was admitted.
    pub fn new(app: App) -> Self {
        Self { app, checked: None }
    }

    /// Checks the caller against the newest callers and the time.
    ///
    /// # Errors
    /// Its access was revoked, or has expired.
    pub fn check(&mut self) -> Result<()> {
        let (callers, caller) = (self.app.node().access().callers(), self.app.caller());
        if !self.checked.as_ref().is_some_and(|checked| Arc::ptr_eq(checked, &callers)) {
            self.app.check_access()?;
            self.checked = Some(callers.clone());
        }
        match self.app.has_expired_among(&callers) {
            true => Err(Error::Unauthenticated(
                format!("the access of `{}` has expired", caller.principal).into(),
            )),
            false => Ok(()),
        }
    }
}
