//! Finds the events by a second key that the store cannot provide, and copies them for one request.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_node::{Cancellation, ForeignKey, Node, TemporaryCopy, ViewPlan, api::OnProgress};
use lineate_state::catalog::Catalog;
use lineate_types::{HistoryId, TimestampUs, ViewDefinition};

use crate::Result;

/// Temporary copies, by the histories that they stand for.
#[derive(Default)]
pub(crate) struct Copies(BTreeMap<HistoryId, Arc<TemporaryCopy>>);

/// The copies that some views read and that the store lacks or is still filling.
pub(crate) struct MissingCopies(Vec<MissingCopy>);

struct MissingCopy {
    original: Arc<ViewDefinition>,
    /// Those that the original has once the copy exists.
    foreign_keys: Arc<[ForeignKey]>,
    copy: ViewDefinition,
}

impl Copies {
    pub(super) fn get(&self, history: HistoryId) -> Option<Arc<TemporaryCopy>> {
        self.0.get(&history).cloned()
    }
}

impl MissingCopies {
    /// `stored` is the catalog of the store, and `planned` one that has the views.
    pub(crate) fn of(stored: &Catalog, planned: &Catalog, views: &[ViewPlan]) -> Result<Self> {
        let mut complete: BTreeSet<HistoryId> = stored.histories();
        for (copy, _) in stored.incomplete_copies() {
            complete.remove(&copy.history);
        }
        let mut read: BTreeMap<HistoryId, (&ViewDefinition, BTreeSet<&str>)> = BTreeMap::new();
        for plan in views.iter().flat_map(ViewPlan::with_key_sources) {
            let history = plan.view.read_history();
            let is_missing = history != plan.view.recorded_history() && !complete.contains(&history);
            if let Some(events) = plan.events.as_ref().filter(|_| is_missing) {
                let schemas = [events.columns()].into_iter().chain(events.id_columns());
                let columns = schemas.flat_map(|schema| schema.fields().iter());
                let (_, known) = read.entry(history).or_insert((&*plan.view, BTreeSet::new()));
                known.extend(columns.map(|field| field.name().as_str()));
            }
        }
        let mut missing = Vec::new();
        for (view, columns) in read.into_values() {
            let original = planned.views_in(view.recorded_history()).next_back();
            let Some((original, copy)) = original.zip(planned.view_with_rows(view)) else {
                return Err(
                    lineate_node::Error::Internal(format!("the catalog lacks the events of {view}")).into()
                );
            };
            let mut copy = copy.clone();
            copy.features.retain(|feature| columns.contains(feature.column.as_str()));
            let foreign_keys = ForeignKey::all_in(planned, original);
            missing.push(MissingCopy { original: Arc::new(original.clone()), foreign_keys, copy });
        }
        Ok(Self(missing))
    }

    /// Like [`Self::of`], for views that are applied.
    pub(crate) fn of_stored(node: &Node, views: &[ViewPlan]) -> Result<Self> {
        let meta = node.meta().read();
        Self::of(meta.catalog(), meta.catalog(), views)
    }

    /// Copies the events that were committed up to a time, one history after the other.
    ///
    /// # Errors
    /// A segment is damaged, the disk is full, an erasure has begun, or the caller disconnected.
    pub(crate) async fn make(
        self,
        node: &Node,
        up_to: TimestampUs,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<Copies> {
        let mut copies = BTreeMap::new();
        for MissingCopy { original, foreign_keys, copy } in self.0 {
            let history = copy.history;
            let copying = node.reads().copy_events(
                original,
                foreign_keys,
                copy,
                up_to,
                progress.clone(),
                cancellation.clone(),
            );
            copies.insert(history, Arc::new(copying.await?));
        }
        Ok(Copies(copies))
    }
}
