//! Rows that a lookup could see, and that the store no longer has. Withdrawn rows are not among them, because they stay.

use std::sync::Arc;

use lineate_node::{ErasedEntities, Node};
use lineate_state::rows::{OldRowsRemoval, RowErasures};
use lineate_types::{TimestampUs, ViewDefinition};

use crate::Result;

/// Why a lookup may have used rows that are gone. Later variants are more certain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowLoss {
    /// Rows of the view were erased by another of their keys. The store does not know whether this key had any.
    OtherErasure,
    /// Its retention has removed rows that could count.
    Retention,
    /// The rows of the key were erased.
    Erasure,
    /// The view was removed.
    Removal,
}

/// What a view has lost.
pub(super) struct Losses {
    is_removed: bool,
    removals: Vec<OldRowsRemoval>,
    /// The commit time at which rows were last erased.
    erased_at: Option<TimestampUs>,
    /// Whether its rows have keys of other entities, by which they can be erased.
    has_other_keys: bool,
    /// `None` if no rows were erased.
    keys: Option<(ErasedEntities, Arc<RowErasures>)>,
}

/// What one key of a view has lost.
pub(super) struct KeyLosses<'a> {
    view: &'a Losses,
    /// The commit time by which its erased rows were gone.
    erased_at: Option<TimestampUs>,
}

impl Losses {
    /// Blocks.
    pub(super) fn of(node: &Node, view: &ViewDefinition) -> Result<Self> {
        let (is_removed, with_rows) = {
            let meta = node.meta().read();
            let events =
                view.aggregates().and_then(|aggregates| meta.catalog().view_by_id(aggregates.events));
            (!meta.catalog().histories().contains(&view.read_history()), events.unwrap_or(view).clone())
        };
        let (mut removals, mut erased_at) = (Vec::new(), None);
        let erasures = {
            let rows = node.rows().read();
            // A copy that was made later lacks the same rows as its original.
            for history in
                [view.read_history(), view.recorded_history()].into_iter().filter_map(|id| rows.history(id))
            {
                removals.extend(history.removal);
                erased_at = erased_at.max(history.erased.map(|erased| erased.at));
            }
            rows.erasures().clone()
        };
        let keys = match erased_at {
            Some(_) => {
                Some((node.erasures().read_erased_keys()?.of_entity(&view.project, &view.entity), erasures))
            }
            None => None,
        };
        let has_other_keys = view.read_history() != view.recorded_history()
            || !node.erasures().row_eraser().foreign_keys(&with_rows).is_empty();
        Ok(Self { is_removed, removals, erased_at, has_other_keys, keys })
    }

    pub(super) fn of_key(&self, key: &[u8]) -> KeyLosses<'_> {
        let erased_at = self.keys.as_ref().and_then(|(keys, erasures)| {
            let gone =
                |number: u64| erasures.get(number).and_then(|one| one.rows_gone).unwrap_or(TimestampUs::MAX);
            keys.erasures_of(key).into_iter().map(gone).max()
        });
        KeyLosses { view: self, erased_at }
    }
}

impl KeyLosses<'_> {
    /// The loss since a commit time, for a lookup that no row before the event time `oldest` could answer.
    pub(super) fn at(&self, looked_up: TimestampUs, oldest: TimestampUs) -> Option<RowLoss> {
        let Losses { is_removed, removals, erased_at, has_other_keys, .. } = self.view;
        let has_erased = *erased_at > Some(looked_up);
        if *is_removed {
            Some(RowLoss::Removal)
        } else if has_erased && self.erased_at > Some(looked_up) {
            Some(RowLoss::Erasure)
        } else if removals.iter().any(|removal| looked_up < removal.at && oldest < removal.before) {
            Some(RowLoss::Retention)
        } else {
            (has_erased && *has_other_keys).then_some(RowLoss::OtherErasure)
        }
    }
}
