//! The positions of derived views, and the times for which they were refreshed. Versions that share a history share them.

use std::collections::{BTreeMap, BTreeSet};

use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{HistoryId, TimestampUs};

use super::{LoadState, Meta, layout};
use crate::{
    Error, LoadId, Refusal, Result, codec,
    command::{Advance, RefreshChange, RefreshPosition, ViewPosition},
    level::Level,
    scan::scan_kind,
};

/// The refreshes of one history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refreshes {
    /// The one that was committed last.
    pub position: RefreshPosition,
    /// The event times of those that are not withdrawn.
    pub times: BTreeSet<TimestampUs>,
}

/// What each load has added to a derived view. Since level 7.
pub(super) type RefreshLoads = BTreeMap<LoadId, (RefreshPosition, RefreshChange)>;

impl Meta {
    /// What a load has added to a derived view. `None` for other loads, and for those from before level 7.
    pub fn refresh_change(&self, load: LoadId) -> Option<(RefreshPosition, RefreshChange)> {
        self.refresh_loads.get(&load).copied()
    }

    /// If a load has only further tombstones of a refresh, returns the load with the result of that refresh.
    pub fn completed_refresh(&self, load: LoadId) -> Option<LoadId> {
        if let (_, RefreshChange::Tombstones { of }) = self.refresh_change(load)? { Some(of) } else { None }
    }

    /// If a load is the copy of a refresh, returns the load whose place it has taken.
    pub fn copied_refresh(&self, load: LoadId) -> Option<LoadId> {
        if let (_, RefreshChange::Copy { of, .. }) = self.refresh_change(load)? { Some(of) } else { None }
    }

    /// The load that has the rows of a load now: its copy if it has one, or else itself.
    pub fn load_or_copy(&self, load: LoadId) -> LoadId {
        let mut later = self.refresh_loads.range(load..).map(|(id, _)| *id);
        later.find(|id| self.copied_refresh(*id) == Some(load)).unwrap_or(load)
    }

    /// The refreshes of a history. `None` before the first one.
    pub fn refreshes(&self, history: HistoryId) -> Option<&Refreshes> {
        self.refreshes.get(&history)
    }

    /// The refreshes of a history from before level 7, which come before all others.
    pub fn undescribed_refreshes(&self, history: HistoryId) -> impl Iterator<Item = (LoadId, &LoadState)> {
        self.loads_of(history).take_while(|(id, _)| self.refresh_change(*id).is_none())
    }

    /// The time of a refresh that hides all earlier ones from a reader at the event time `at`, with the snapshot `up_to`.
    pub fn hiding_refresh(
        &self,
        history: HistoryId,
        at: TimestampUs,
        up_to: TimestampUs,
    ) -> Option<TimestampUs> {
        let times = &self.refreshes(history)?.times;
        let unseen: BTreeSet<TimestampUs> =
            self.loads_after(history, up_to).filter_map(|(_, load)| load.kind().refreshed_for()).collect();
        let last = times.range(..=at).copied().rfind(|time| !unseen.contains(time))?;
        // A refresh from before level 7 can lack tombstones.
        let mut undescribed = self.undescribed_refreshes(history);
        undescribed
            .all(|(_, load)| load.kind().refreshed_for().is_some_and(|time| time < last))
            .then_some(last)
    }

    /// Checks that a view has the expected position. Returns its history.
    ///
    /// # Errors
    /// It has another one, was removed, or is not derived.
    pub(crate) fn check_advance(&self, step: &Advance) -> Result<HistoryId> {
        if step.next.change().is_some() {
            self.check_level(Level::REVISIONS, "changing a refresh")?;
        }
        if step.next.scanned().is_some() {
            self.check_level(Level::AGEING, "recording the times that a refresh has read")?;
        }
        let view = self.catalog.views().find(|view| view.id == step.view);
        let view = view.ok_or_else(|| Error::no_view(step.view))?;
        if view.derived().is_none() {
            return Err(Error::Invalid(format!("{view} has no query, so it cannot be refreshed")));
        }
        let stored = self.refreshes(view.history).map(|refreshes| refreshes.position);
        if stored.map(ViewPosition::Refresh) != step.expected {
            return Err(Refusal::PositionChanged.into());
        }
        let next = step.next.refresh();
        // If a position could occur twice, so could a command that expects it.
        match next.number > stored.map_or(0, |stored| stored.number) {
            true => Ok(view.history),
            false => Err(Error::Invalid(format!("refresh {} of {view} is not a new one", next.number))),
        }
    }

    /// Stores the position of a history after a command, which may have added a load.
    pub(crate) fn record_refresh(
        &mut self,
        history: HistoryId,
        next: &ViewPosition,
        load: Option<LoadId>,
        batch: &mut KvBatch,
    ) {
        let position = next.refresh();
        let refreshes =
            self.refreshes.entry(history).or_insert(Refreshes { position, times: BTreeSet::new() });
        refreshes.position = position;
        batch.put(layout::position(history), codec::encode(&(history, ViewPosition::Refresh(position))));
        let Some(load) = load else { return };
        refreshes.times.insert(position.at);
        batch.put(layout::refresh(history, position.at), codec::encode(&(history, position.at)));
        if let Some(scanned) = next.scanned() {
            self.store_scanned_times(load, scanned, batch);
        }
        if let Some(change) = next.change() {
            self.refresh_loads.insert(load, (position, change));
            batch.put(layout::refresh_load(load), codec::encode(&(load, position, change)));
        }
    }

    /// Lets a time be refreshed anew, unless a refresh for it may be left. Those of level 2 do not say their time.
    pub(super) fn forget_withdrawn_refresh(
        &mut self,
        history: HistoryId,
        at: TimestampUs,
        batch: &mut KvBatch,
    ) {
        let are_all_withdrawn = self
            .loads_of(history)
            .filter(|(_, load)| load.kind().refreshed_for().is_none_or(|time| time == at))
            .all(|(_, load)| self.withdrawn_at(load).is_some());
        if are_all_withdrawn && let Some(refreshes) = self.refreshes.get_mut(&history) {
            refreshes.times.remove(&at);
            batch.delete(layout::refresh(history, at));
        }
    }

    /// Deletes the refreshes of a history that is removed.
    pub(super) fn forget_refreshes(&mut self, history: HistoryId, batch: &mut KvBatch) {
        let Some(refreshes) = self.refreshes.remove(&history) else { return };
        batch.delete(layout::position(history));
        for at in refreshes.times {
            batch.delete(layout::refresh(history, at));
        }
    }

    pub(super) fn restore_refreshes(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::POSITION, |_, value| {
            let (history, stored): (HistoryId, ViewPosition) = codec::decode("position of a view", value)?;
            let position = stored.refresh();
            self.refreshes.insert(history, Refreshes { position, times: BTreeSet::new() });
            Ok(())
        })?;
        scan_kind(kv, tree, layout::REFRESH_LOAD, |_, value| {
            let (load, position, change) = codec::decode("load of a refresh", value)?;
            self.refresh_loads.insert(load, (position, change));
            Ok(())
        })?;
        scan_kind(kv, tree, layout::REFRESH, |_, value| {
            let (history, at): (HistoryId, TimestampUs) = codec::decode("refresh", value)?;
            let refreshes = self.refreshes.get_mut(&history).ok_or_else(|| Error::Corrupt {
                what: format!("a refresh of history {history}"),
                why: "its position is missing".into(),
            })?;
            refreshes.times.insert(at);
            Ok(())
        })
    }
}
