//! The service that each version of a model was trained with. It never changes, and finding it can read files.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_types::{Hash, Name, VersionedName, limits};

/// A version of a model, with its service.
pub(crate) struct ServedModel {
    pub(crate) record: Hash,
    /// `project/name@vN`.
    pub(crate) title: String,
    /// The project of the service.
    pub(crate) project: Name,
    pub(crate) service: VersionedName,
}

/// The versions that were looked up lately, by their records.
#[derive(Default)]
pub(crate) struct ServedModels(Mutex<BTreeMap<Hash, Arc<ServedModel>>>);

impl ServedModels {
    pub(crate) fn get(&self, record: &Hash) -> Option<Arc<ServedModel>> {
        self.lock().get(record).cloned()
    }

    pub(crate) fn remember(&self, model: Arc<ServedModel>) {
        let mut known = self.lock();
        if known.len() >= limits::CACHED_PLANS {
            known.pop_first();
        }
        known.insert(model.record, model);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Hash, Arc<ServedModel>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
