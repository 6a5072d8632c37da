//! Rows that a lookup could see, and that the store no longer has. Withdrawn rows are not among them, because they stay.

use std::{ops::RangeInclusive, sync::Arc};

use lineate_node::{ErasedEntities, Node};
use lineate_state::{
    command::RowsOfOtherKeys,
    rows::{ErasedPeriod, History, OldRowsRemoval, RowErasures, Rows},
};
use lineate_types::{TimestampUs, ViewDefinition};

use crate::Result;

/// Why a lookup may have used rows that are gone. Later variants are more certain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowLoss {
    /// Rows of a time that could count were erased by another of their keys. The store does not know whether this key had any.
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
    /// The erasures that may have taken rows by the keys of other entities.
    by_other_keys: Vec<ErasedPeriod>,
    /// Whether these erasures have only taken events by their own key, and so with all their versions.
    pub(super) are_whole_events: bool,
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
        let mut by_other_keys = erased_periods(&node.rows().read(), view, &with_rows);
        by_other_keys.retain(|erased| erased.rows.period.is_some());
        if !has_other_keys {
            by_other_keys.retain(|erased| erased.rows != RowsOfOtherKeys::UNKNOWN);
        }
        let of_events = node.rows().read().history(view.recorded_history()).map(History::erased_periods);
        let are_whole_events =
            of_events.is_some_and(|all| all.iter().all(|erased| erased.rows.period.is_none()));
        Ok(Self { is_removed, removals, erased_at, by_other_keys, are_whole_events, keys })
    }

    pub(super) fn has_other_erasures(&self) -> bool {
        !self.by_other_keys.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_removed
            && self.removals.is_empty()
            && self.erased_at.is_none()
            && self.by_other_keys.is_empty()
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

/// What erasures have taken from the keys of a view that they did not name. `with_rows` is the view itself, or that of its events.
fn erased_periods(rows: &Rows, view: &ViewDefinition, with_rows: &ViewDefinition) -> Vec<ErasedPeriod> {
    let periods_of = |history| rows.history(history).map(History::erased_periods).unwrap_or_default();
    let mut of_original = periods_of(view.recorded_history());
    let is_copy = view.read_history() != view.recorded_history();
    if !is_copy && view.entity == with_rows.entity {
        return of_original;
    }
    // The periods of the original are about another key. If the copy has none for an erasure, it may have been made without the rows.
    let of_copy = if is_copy { periods_of(view.read_history()) } else { Vec::new() };
    of_original
        .retain(|erased| erased.erasure.is_none() || of_copy.iter().all(|own| own.erasure != erased.erasure));
    let unknown = of_original.last().map(|erased| ErasedPeriod { rows: RowsOfOtherKeys::UNKNOWN, ..*erased });
    of_copy.into_iter().chain(unknown).collect()
}

impl KeyLosses<'_> {
    /// The loss since a commit time, for a lookup that only rows with these event times could answer.
    pub(super) fn at(&self, looked_up: TimestampUs, times: RangeInclusive<TimestampUs>) -> Option<RowLoss> {
        let (oldest, newest) = times.into_inner();
        let Losses { is_removed, removals, erased_at, by_other_keys, .. } = self.view;
        let has_erased = *erased_at > Some(looked_up);
        if *is_removed {
            Some(RowLoss::Removal)
        } else if has_erased && self.erased_at > Some(looked_up) {
            Some(RowLoss::Erasure)
        } else if removals.iter().any(|removal| looked_up < removal.at && oldest < removal.before) {
            Some(RowLoss::Retention)
        } else {
            let mut later = by_other_keys.iter().filter(|erased| erased.at > looked_up);
            later.any(|erased| erased.rows.may_be_between(oldest, newest)).then_some(RowLoss::OtherErasure)
        }
    }
}
