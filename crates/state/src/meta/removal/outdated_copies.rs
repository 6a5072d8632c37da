//! Finds the fills and backfills that have copied rows which were withdrawn since (`docs/design/withdrawals.md#what-was-computed`).
//!
//! That follows from the state alone, so no list of work has to survive a crash. Withdrawals from before level 20 outdate no copy: their
//! callers were told that the copies stay.

use crate::{
    LoadId,
    catalog::watches::holds_rows_of,
    command::{LoadKind, WithdrawalKind},
    meta::{LoadState, Meta},
};

impl Meta {
    /// Whether the store can make a load again from the rows that remain. That holds for a refresh, for a backfill since level 20, and for
    /// a fill if its version has no rows of a fill from a third history.
    pub fn can_repeat(&self, load: &LoadState) -> bool {
        let Some(view) = self.catalog.views_in(load.history).next_back() else { return false };
        let history_of = |kind: LoadKind| match kind {
            LoadKind::Fill(from) => self.catalog.view_by_id(from.view).map(|source| source.history),
            _ => None,
        };
        match load.kind() {
            LoadKind::Refresh(_) => true,
            LoadKind::Values(_) => load.backfill.is_some(),
            // Held rows are made again with the load of their view.
            LoadKind::Fill(_) if holds_rows_of(view).is_some() => false,
            // Each of several sources was filled without what the others had brought, so one of them alone would come back incomplete.
            LoadKind::Fill(_) => history_of(load.kind()).is_some_and(|source| {
                let fills =
                    self.filling_loads_of(load.history).filter(|(_, other)| self.hidden_at(other).is_none());
                self.catalog.views_in(source).next().is_some()
                    && fills.filter_map(|(_, other)| history_of(other.kind())).all(|other| other == source)
            }),
            LoadKind::Files
            | LoadKind::Remainder
            | LoadKind::Release(_)
            | LoadKind::ReleaseDeletions(_)
            | LoadKind::Replay(_) => false,
        }
    }

    /// Whether a load still counts, although it has copied from rows of which some were withdrawn since.
    pub fn is_outdated_copy(&self, load: &LoadState) -> bool {
        let Some(from) = load.kind().copied_from() else { return false };
        let Some(source) = self.catalog.view_by_id(from.view) else { return false };
        let later = self.withdrawals().iter().rev().take_while(|withdrawal| withdrawal.at > load.commit_time);
        // A replay or a comparison has written the rows of its withdrawal again.
        let taken_back = later.filter(|withdrawal| {
            matches!(
                withdrawal.kind,
                Some(WithdrawalKind::Whole | WithdrawalKind::File | WithdrawalKind::Outdated)
            )
        });
        let mut spans = taken_back.filter_map(|withdrawal| withdrawal.spans.get(&source.history)).flatten();
        self.hidden_at(load).is_none() && spans.any(|span| span.first <= from.up_to)
    }

    /// Whether a backfill was withdrawn as outdated, and its values are still to be set again. A later backfill from files ends that, because
    /// it may have newer values.
    pub fn awaits_repetition(&self, id: LoadId) -> bool {
        let Some(load) = self.load(id).filter(|load| load.backfill.is_some() && load.rows > 0) else {
            return false;
        };
        let Some(at) = self.withdrawn_at(load) else { return false };
        let is_outdated = self
            .withdrawals()
            .iter()
            .rev()
            .any(|one| one.at == at && one.kind == Some(WithdrawalKind::Outdated));
        let later = self.filling_loads_of(load.history).filter(|(_, other)| other.commit_time > at);
        let mut backfills = later.filter_map(|(_, other)| other.backfill.as_ref());
        is_outdated && backfills.all(|other| other.repeats.is_some_and(|repeated| repeated != id))
    }
}
