//! The hash of the state after the last command that asked for it, to be compared with the other nodes.

use std::sync::{Arc, Mutex, PoisonError};

use crate::api::StateHash;

/// The last hash. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct HashedState(Arc<Mutex<Option<StateHash>>>);

impl HashedState {
    pub fn get(&self) -> Option<StateHash> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, hash: StateHash) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(hash);
    }
}
