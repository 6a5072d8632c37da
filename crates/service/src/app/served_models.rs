//! The service that each version of a model was trained with. It never changes, and finding it can read files.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_ledger::{
    Record,
    graph::{At, Direction, Node},
    record::Kind,
};
use lineate_state::meta::Meta;
use lineate_types::{Hash, Name, VersionedName, limits};

use crate::Result;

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

/// The services of the training sets that the run of a model had used when it registered the model, with their projects. Blocks.
///
/// # Errors
/// A record is damaged.
pub(crate) fn trained_services(meta: &Meta, model: &Hash) -> Result<BTreeSet<(Name, VersionedName)>> {
    let (ledger, graph) = (meta.ledger(), meta.ledger().graph());
    let run = match ledger.record(model)? {
        Some(Record::Model(recorded)) => meta.run_and_events(recorded.run),
        _ => Vec::new(),
    };
    let inputs = run.iter().flat_map(|id| graph.edges(*id, Direction::Up, At::Newest));
    let is_dataset = |id: &Hash| ledger.entry(id).is_some_and(|entry| entry.kind == Kind::Dataset);
    let mut services = BTreeSet::new();
    for id in inputs.map(|edge| edge.target).filter(is_dataset) {
        if let Some(Record::Dataset(dataset)) = ledger.record(&id)?
            && let Some(Node { project: Some(project), name: Some(name), version, .. }) =
                graph.node(dataset.service)
        {
            services.insert((project, VersionedName { name, version }));
        }
    }
    Ok(services)
}
