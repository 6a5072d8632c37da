//! The newest views and services with their annotations, in memory. Annotations are on disk, and reading those of a large catalog would
//! take most of the time of a search.
//!
//! Invariant: an index is only returned if it has every change of the catalog and every erasure up to that call.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

use lineate_ledger::{
    graph::{At, Direction, counted},
    record::{Kind, Role},
};
use lineate_node::{Annotations, Node};
use lineate_state::catalog::Catalog;
use lineate_types::{Name, NodeKind};

/// With more new entries in the ledger, reading all annotations again is faster than finding those that changed.
const SCANNED_ENTRIES: u64 = 100_000;

/// The project, kind and name of a definition.
pub(crate) type DefinitionName = (Name, NodeKind, Name);

/// Copies of the catalog, which can be read without the lock of the state.
#[derive(Default)]
pub(crate) struct CatalogCache {
    catalog: Mutex<Arc<Catalog>>,
    index: Mutex<Option<Arc<Index>>>,
}

/// All definitions that can be searched.
#[derive(Default, Clone)]
pub(crate) struct Index {
    /// The version of the catalog, and the position of the last erasure.
    state: (u64, u64),
    ledger_size: u64,
    pub(crate) definitions: BTreeMap<DefinitionName, Arc<Indexed>>,
}

/// The newest version of a view or service.
pub(crate) struct Indexed {
    pub(crate) version: u32,
    pub(crate) summary: String,
    pub(crate) annotations: Annotations,
    /// Its project, entity, keys, owner, description and tags, in lowercase.
    pub(crate) text: String,
    /// For a service, those that it computes itself.
    pub(crate) features: Vec<IndexedFeature>,
}

/// A feature of a view or service.
pub(crate) struct IndexedFeature {
    pub(crate) name: Name,
    pub(crate) data_type: String,
    /// Its description in lowercase.
    pub(crate) text: String,
}

impl CatalogCache {
    /// The current catalog.
    pub(crate) fn catalog(&self, node: &Node) -> Arc<Catalog> {
        let mut cached = self.catalog.lock().unwrap_or_else(PoisonError::into_inner);
        let meta = node.meta().read();
        if cached.version() == meta.catalog().version() {
            return cached.clone();
        }
        let current = Arc::new(meta.catalog().clone());
        // The outdated copy is freed without the lock.
        drop(meta);
        *cached = current.clone();
        current
    }

    /// The current index. Reads from disk, so it must run on a blocking thread.
    pub(crate) fn index(&self, node: &Node) -> Arc<Index> {
        let mut cached = self.index.lock().unwrap_or_else(PoisonError::into_inner);
        // Read first, so that a change during this call makes the next one look again.
        let (state, ledger_size) = {
            let meta = node.meta().read();
            ((meta.catalog().version(), meta.erased_at()), meta.ledger().size())
        };
        if let Some(index) = cached.as_ref().filter(|index| index.state == state) {
            return index.clone();
        }
        let catalog = self.catalog(node);
        let is_near = |index: &Arc<Index>| {
            index.state.1 == state.1 && ledger_size.saturating_sub(index.ledger_size) <= SCANNED_ENTRIES
        };
        let (mut index, changed) = match cached.take().filter(is_near) {
            Some(index) => {
                let changed = changed_since(node, index.ledger_size);
                (Arc::unwrap_or_clone(index), changed)
            }
            None => (Index::default(), all_names(&catalog)),
        };
        for name in changed {
            match indexed(node, &catalog, &name) {
                Some(definition) => index.definitions.insert(name, Arc::new(definition)),
                None => index.definitions.remove(&name),
            };
        }
        cached.insert(Arc::new(Index { state, ledger_size, ..index })).clone()
    }
}

fn all_names(catalog: &Catalog) -> BTreeSet<DefinitionName> {
    let views = catalog.views().map(|view| (view.project.clone(), NodeKind::View, view.name.clone()));
    let services = catalog.services().map(|one| (one.project.clone(), NodeKind::Service, one.name.clone()));
    views.chain(services).collect()
}

/// The definitions that got a version or an assertion from a position of the ledger on. Removals and retirements are assertions.
fn changed_since(node: &Node, position: u64) -> BTreeSet<DefinitionName> {
    let meta = node.meta().read();
    let graph = meta.ledger().graph();
    let records = graph.entries_from(position).filter_map(|entry| match entry.kind {
        Kind::View | Kind::Service => Some(entry.record),
        Kind::Assertion => {
            let mut edges = graph.edges(entry.record, Direction::Up, At::Newest);
            edges.find(|edge| edge.role == Role::About).map(|edge| edge.target)
        }
        _ => None,
    });
    let name = |record| {
        let node = graph.node(record)?;
        let kind = node.node_kind().filter(|kind| matches!(kind, NodeKind::View | NodeKind::Service))?;
        Some((node.project?, kind, node.name?))
    };
    records.filter_map(name).collect()
}

/// `None` if all versions were removed.
fn indexed(node: &Node, catalog: &Catalog, (project, kind, name): &DefinitionName) -> Option<Indexed> {
    let mut words = vec![project.as_str()];
    let (version, summary, features): (_, _, Vec<_>) = if *kind == NodeKind::View {
        let view = catalog.view_versions(project, name).pop()?;
        words.push(view.entity.as_str());
        words.extend(view.keys.iter().map(|key| key.name.as_str()));
        let summary = format!("{} by {}", counted(view.features.len() as u64, "feature"), view.entity);
        (view.version, summary, view.features.iter().map(|one| (&one.name, &one.data_type)).collect())
    } else {
        let service = catalog.service_versions(project, name).pop()?;
        let computed = service.on_demand_features();
        let summary = match catalog.is_retired(service) {
            true => "retired".to_owned(),
            false => counted(
                (service.returned_features().count() + service.returned_on_demand().count()) as u64,
                "feature",
            ),
        };
        (service.version, summary, computed.iter().map(|one| (&one.name, &one.data_type)).collect())
    };
    let annotations = node.definitions().annotations(*kind, project, name);
    let tags: Vec<String> = annotations.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
    words.extend(annotations.owner.iter().chain(&annotations.description).chain(&tags).map(String::as_str));
    let features = features.into_iter().map(|(name, data_type)| IndexedFeature {
        name: name.clone(),
        data_type: data_type.to_string(),
        text: annotations.columns.get(name.as_str()).map(|text| text.to_lowercase()).unwrap_or_default(),
    });
    let (features, text) = (features.collect(), words.join("\n").to_lowercase());
    Some(Indexed { version, summary, annotations, text, features })
}
