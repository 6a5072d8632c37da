//! A value that the parts of a scan share.

use std::sync::{Arc, Mutex, PoisonError};

use crate::Result;

/// It is made when it is first needed. After a failure, the next caller tries again.
pub(crate) struct Once<T>(Mutex<Option<Arc<T>>>);

impl<T> Once<T> {
    /// Other callers wait while `make` runs.
    ///
    /// # Errors
    /// Those of `make`.
    pub(crate) fn get(&self, make: impl FnOnce() -> Result<T>) -> Result<Arc<T>> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let value = known.clone().map_or_else(|| make().map(Arc::new), Ok)?;
        *known = Some(value.clone());
        Ok(value)
    }
}

impl<T> Default for Once<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}
