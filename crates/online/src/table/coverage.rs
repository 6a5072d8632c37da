//! Which rows of a history its table includes.
//!
//! A table begins empty, and all existing runs and segments are merged into it in the background. Rows that are written from then on are
//! offered to the table when they are applied, so sealing and compaction change nothing for it. Loads, withdrawals and erasures wait in a
//! queue of [changes](super::change), and drop no entry.
//!
//! While a change waits, an entry of its ranges is only valid if it was read after the last change, or if the lookup has checked that no
//! waiting change touches its key. Existing rows touch every key.
//!
//! If a segment is lost, the table cannot answer for the ranges of its keys, except for entries that lookups have read since.
//!
//! In a large cluster, a table only has entries for the keys of some ranges of buckets (`docs/design/lookups.md#rows-on-other-nodes`). When
//! it is to have more ranges, all runs and segments are merged again, for their keys only.

use std::{collections::BTreeMap, sync::Arc};

use lineate_segment::segment::{SegmentInfo, TimeRange};
use lineate_state::rows::{ErasedRows, History, OldRowsRemoval};
use lineate_types::{BucketRanges, TimestampUs, Withdrawals};

use super::change::{Change, ChangeKind, KeepFiles, Replacement, Source, ranges_of};
use crate::row::PackedRow;

/// Which rows a table includes.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    state: State,
    /// Whether every key with rows in merged sources has an entry. If memory runs out, this is not the case.
    is_complete: bool,
    /// The ranges whose keys have entries.
    ranges: BucketRanges,
    /// The changes that are not worked off yet, oldest first.
    waiting: Vec<Arc<Change>>,
    /// The ranges with keys of lost segments.
    lost: BucketRanges,
    /// These, and those whose existing rows are not merged.
    unmerged: BucketRanges,
    /// These, and those of all other waiting changes.
    doubted: BucketRanges,
    /// The segments of the history, because an erasure does not say which ones it has replaced.
    manifest: BTreeMap<u64, SegmentInfo>,
    /// The number of the next segment in the manifest.
    next_sealed: u64,
    /// Counts reservations and changes.
    clock: u64,
    /// Counts changes, and ends of the table.
    changes: u64,
    /// When the last change came that can make entries wrong.
    newest_change: u64,
    /// When the table began, or had its last erasure.
    admits_after: u64,
    /// Sources only provide the rows that can win from about the time of their merge on.
    valid_from: TimestampUs,
    /// The last removal of old rows that the history had.
    last_removal: Option<OldRowsRemoval>,
    /// The last removal of old rows since the table began. They can still be in the table.
    removal: Option<OldRowsRemoval>,
    /// The last erasure of rows that the history had.
    last_erased: Option<ErasedRows>,
    withdrawn: Withdrawn,
    /// When the last withdrawal was noted.
    withdrawn_clock: u64,
    /// The time of the withdrawal before it.
    withdrawn_earlier: TimestampUs,
}

/// The rows that a table leaves out.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Withdrawn {
    pub(crate) rows: Withdrawals,
    /// The time of the last withdrawal. Some of the rows count before it, so what was read without them does not answer for earlier times.
    pub(super) since: TimestampUs,
}

/// Says that the changes which waited at some moment do not touch a key. It has the clock of that moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Untouched(u64);

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The existing rows are unknown. The table is empty, and remains empty.
    #[default]
    Outdated,
    /// Like `Outdated`, because a source could not be read.
    Failed,
    /// The table gets new rows when they are applied, but has not merged those that existed when it began.
    New,
    /// It has merged them.
    Active,
}

impl Coverage {
    /// Starts an empty table for the keys of some ranges.
    pub(super) fn begin(&mut self, history: Option<&History>, ranges: BucketRanges) {
        self.end(false);
        let sealed = history.into_iter().flat_map(|history| &history.sealed);
        self.manifest = sealed.map(|(number, sealed)| (*number, sealed.segment.clone())).collect();
        self.next_sealed = history.map_or(0, History::next_sealed);
        self.last_removal = history.and_then(|history| history.removal);
        self.last_erased = history.and_then(|history| history.erased);
        (self.state, self.is_complete, self.ranges) = (State::New, true, ranges);
        self.add_existing(history, BucketRanges::ALL);
        self.admits_after = self.clock;
    }

    /// The ranges whose keys have entries.
    pub(crate) fn ranges(&self) -> BucketRanges {
        self.ranges
    }

    /// Changes the ranges whose keys have entries. All rows that are not in `history` yet must be offered later. Entries of other ranges
    /// stay valid until the next change is worked off, and must be removed before.
    pub(crate) fn set_ranges(&mut self, history: Option<&History>, ranges: BucketRanges) {
        if !self.has_begun() {
            return;
        }
        let added = ranges.without(self.ranges);
        self.ranges = ranges;
        if !added.is_empty() {
            self.add_existing(history, added);
        }
    }

    /// Ends the table, which must be cleared.
    pub(super) fn end(&mut self, has_failed: bool) {
        let state = if has_failed { State::Failed } else { State::Outdated };
        *self = Self {
            state,
            clock: self.clock,
            changes: self.changes + 1,
            withdrawn: std::mem::take(&mut self.withdrawn),
            ..Self::default()
        };
    }

    /// The rows that the table leaves out.
    pub(crate) fn withdrawn(&self) -> &Withdrawn {
        &self.withdrawn
    }

    /// Leaves out more rows from now on. `ranges` are those whose entries cannot tell by themselves whether they have some.
    pub(super) fn withdraw(&mut self, withdrawn: Withdrawn, ranges: BucketRanges) {
        let earlier = std::mem::replace(&mut self.withdrawn, withdrawn);
        if !self.has_begun() {
            self.state = State::Outdated;
            return;
        }
        if self.waiting.iter().any(|change| change.adds_rows()) {
            // They are merged without the withdrawn rows.
            self.valid_from = self.valid_from.max(self.withdrawn.since);
        }
        let new = self.withdrawn.rows.spans().iter().flat_map(|span| earlier.rows.rest_of(*span));
        let new = Withdrawals::default().with(new);
        self.add(ranges, ChangeKind::Withdrawn(new));
        (self.withdrawn_clock, self.withdrawn_earlier) = (self.clock, earlier.since);
    }

    /// Whether a row is withdrawn.
    #[inline]
    pub(super) fn is_withdrawn(&self, row: &PackedRow) -> bool {
        !self.withdrawn.rows.is_empty() && self.withdrawn.rows.has(row.commit_time()) && !row.is_nothing()
    }

    /// Whether old rows were removed, and it is unknown which ones. A removal states the latest time before which
    /// rows were ever removed. If the last removal kept more rows, because the retention became longer, its own time
    /// is unknown.
    pub(super) fn has_unknown_removal(&self, history: &History) -> bool {
        let is_earlier =
            |last: OldRowsRemoval| history.removal.is_some_and(|removal| last.before < removal.before);
        history.removal != self.last_removal && !self.last_removal.is_none_or(is_earlier)
    }

    /// Whether a new removal has left old rows, because they arrived while it worked. They may have lost to rows that are gone now.
    pub(super) fn has_overtaken_removal(&self, history: &History) -> bool {
        history.removal != self.last_removal
            && history.removal.is_some_and(|removal| {
                let sealed = history.sealed.values().map(|run| run.segment.event_times.min);
                let unsealed = history.unsealed().filter_map(|(_, run)| run.rows.earliest_event_time());
                sealed.chain(unsealed).any(|earliest| earliest < removal.before)
            })
    }

    /// Follows what one command has changed in the history. Returns whether there is background work.
    pub(super) fn follow(&mut self, history: &History, keep: Option<&KeepFiles>) -> bool {
        if !self.has_begun() {
            self.state = State::Outdated;
            return true;
        }
        let waiting = self.waiting.len();
        if history.removal != self.last_removal {
            (self.last_removal, self.removal) = (history.removal, history.removal);
            self.add(BucketRanges::NONE, ChangeKind::Removed);
        }
        let mut added = Vec::new();
        for (number, sealed) in history.sealed.range(self.next_sealed..) {
            let info = &sealed.segment;
            if sealed.load.is_some() {
                let any_time = TimeRange { min: TimestampUs::MIN, max: TimestampUs::MAX };
                let commits = info.commit_times().unwrap_or(any_time);
                self.add(ranges_of(info), ChangeKind::Loaded { number: *number, commits });
            }
            self.manifest.insert(*number, info.clone());
            added.push(info.clone());
        }
        self.next_sealed = history.next_sealed();
        let mut dropped = Vec::new();
        if self.manifest.len() != history.sealed.len() {
            let gone = self.manifest.extract_if(.., |number, _| !history.sealed.contains_key(number));
            dropped.extend(gone.map(|(_, info)| info));
        }
        if history.erased != self.last_erased {
            self.last_erased = history.erased;
            let ranges = dropped.iter().fold(BucketRanges::NONE, |all, info| all.with(ranges_of(info)));
            self.add(ranges, ChangeKind::Erased(Replacement::new(dropped, added, keep)));
            self.admits_after = self.clock;
        }
        self.waiting.len() > waiting
    }

    /// Notes that an erasure has left out lost segments.
    pub(super) fn note_lost_erasure(&mut self) {
        if self.has_begun() {
            self.add(BucketRanges::NONE, ChangeKind::ErasedExceptLost);
        }
    }

    /// Whether rows that were erased or removed can still be in the table.
    pub(super) fn has_erased(&self) -> bool {
        self.waiting.iter().any(|change| {
            matches!(change.kind, ChangeKind::Erased(_) | ChangeKind::ErasedExceptLost | ChangeKind::Removed)
        })
    }

    /// Whether an entry can have erased rows. `since` is the reservation with which it was read, or 0.
    pub(super) fn may_have_erased(&self, since: u64) -> bool {
        let is_erasure = |change: &Arc<Change>| matches!(change.kind, ChangeKind::Erased(_));
        since < self.admits_after && self.waiting.iter().any(is_erasure)
    }

    /// Whether a waiting change can have touched the entry of a key, so that reading the key anew would make the entry answer.
    pub(super) fn doubts_entry(&self, since: u64, key: &[u8]) -> bool {
        since < self.newest_change && !self.waiting.is_empty() && self.doubted.has_key(key)
    }

    /// A number that grows with everything but writes that can change a winner, in any range.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether the table must be rebuilt.
    pub(crate) fn is_outdated(&self) -> bool {
        self.state == State::Outdated
    }

    /// Whether the rows that existed when the table began are not merged yet.
    pub(crate) fn is_new(&self) -> bool {
        matches!(self.state, State::Outdated | State::New)
    }

    pub(crate) fn has_begun(&self) -> bool {
        matches!(self.state, State::New | State::Active)
    }

    /// Whether there is background work, if the table is to have these ranges.
    pub(crate) fn needs_work(&self, ranges: BucketRanges) -> bool {
        self.is_outdated() || !self.waiting.is_empty() || (self.has_begun() && self.ranges != ranges)
    }

    /// The number of loads that wait, or `None` if other changes wait, too.
    pub(crate) fn waiting_loads(&self) -> Option<usize> {
        let commits = self.waiting.iter().map(|change| match &change.kind {
            ChangeKind::Loaded { commits, .. } => Some(*commits),
            _ => None,
        });
        let mut commits = commits.collect::<Option<Vec<TimeRange>>>()?;
        commits.dedup();
        Some(commits.len())
    }

    /// The number of runs, segments and other changes that wait.
    pub(super) fn backlog(&self) -> usize {
        let sources = self.waiting.iter().map(|change| match &change.kind {
            ChangeKind::Existing(sources) => sources.len().max(1),
            _ => 1,
        });
        usize::from(self.is_outdated()) + sources.sum::<usize>()
    }

    /// The changes to work off next: the oldest one, and if it adds rows, those that follow it and do so, too.
    pub(crate) fn next_changes(&self) -> Vec<Arc<Change>> {
        let adding = self.waiting.iter().take_while(|change| change.adds_rows()).count();
        self.waiting.iter().take(adding.max(1)).cloned().collect()
    }

    /// Notes that some changes are worked off. Their rows determine the winners from a time on.
    pub(crate) fn finish(&mut self, is_done: impl Fn(&Change) -> bool, valid_from: TimestampUs) {
        for change in self.waiting.extract_if(.., |change| is_done(change)) {
            if matches!(change.kind, ChangeKind::Existing(_)) {
                self.state = State::Active;
            }
        }
        self.valid_from = self.valid_from.max(valid_from);
        self.find_doubted();
    }

    /// The changes that a lookup can check its keys against, and the proof for those that they do not touch.
    pub(crate) fn doubts(&self) -> (Vec<Arc<Change>>, Untouched) {
        let can_be_checked = |change: &&Arc<Change>| {
            !matches!(change.kind, ChangeKind::Existing(_)) && !change.ranges.is_empty()
        };
        (self.waiting.iter().filter(can_be_checked).cloned().collect(), Untouched(self.clock))
    }

    /// The ranges for whose keys such a check can help.
    pub(crate) fn merged_ranges(&self) -> BucketRanges {
        self.ranges.without(self.unmerged)
    }

    /// Notes that a segment with keys of these ranges is lost. Returns whether that is news for one of them.
    pub(crate) fn lose(&mut self, ranges: BucketRanges) -> bool {
        let is_news = !ranges.without(self.lost).is_empty();
        self.lost = self.lost.with(ranges);
        self.find_doubted();
        is_news
    }

    /// Returns a number for entries that are about to be read.
    pub(super) fn reserve(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Whether rows that were read since a reservation may be added. They may be erased since, or times of day may have changed.
    pub(super) fn admits(&self, reservation: u64) -> bool {
        self.has_begun() && reservation > self.admits_after
    }

    /// Whether an entry has followed all changes. `since` is the reservation with which it was read, or 0.
    #[inline]
    pub(super) fn is_covered<'k>(
        &self,
        since: u64,
        at: TimestampUs,
        untouched: Option<Untouched>,
        key: impl FnOnce() -> &'k [u8],
    ) -> bool {
        if at < self.withdrawn.since && (since > self.withdrawn_clock || at < self.withdrawn_earlier) {
            return false;
        }
        // A load that came after the check is not visible at `at`. An erasure can have removed the rows that the check was looking for.
        let is_checked =
            untouched.is_some_and(|Untouched(clock)| clock >= self.withdrawn_clock.max(self.admits_after));
        let unknown = if is_checked { self.unmerged } else { self.doubted };
        since >= self.newest_change
            || (at >= self.valid_from && (unknown.is_empty() || !unknown.has_key(key())))
    }

    /// Whether every key with rows has an entry, and a new key gets one when rows are offered.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Whether a key without an entry has no rows that are visible at a time.
    pub(super) fn knows_without_entry(
        &self,
        key: &[u8],
        at: TimestampUs,
        untouched: Option<Untouched>,
    ) -> bool {
        self.is_complete && self.is_covered(0, at, untouched, || key) && self.ranges.has_key(key)
    }

    /// Notes that there are keys with rows but without an entry. The table does not search for them when there is room again: it gets those
    /// that are looked up.
    pub(super) fn lacks_keys(&mut self) {
        self.is_complete = false;
    }

    /// Whether rows were ever removed because they were too old.
    pub(super) fn has_removal(&self) -> bool {
        self.removal.is_some()
    }

    /// Whether a row was removed because it was too old.
    pub(super) fn is_gone(&self, row: &PackedRow) -> bool {
        let is_gone =
            |removal: OldRowsRemoval| row.event_time() < removal.before && row.commit_time() <= removal.up_to;
        self.removal.is_some_and(is_gone) && !row.is_nothing()
    }

    /// Notes that the rows of a history must be merged for some ranges. A lookup may still be reading a key that was removed with its range,
    /// and can lack rows that were written since. So this counts as a change.
    fn add_existing(&mut self, history: Option<&History>, ranges: BucketRanges) {
        // They are merged without the withdrawn rows.
        self.valid_from = self.valid_from.max(self.withdrawn.since);
        self.add(ranges, ChangeKind::Existing(Source::all_of(history)));
        self.unmerged = self.unmerged.with(ranges);
    }

    fn add(&mut self, ranges: BucketRanges, kind: ChangeKind) {
        self.clock += 1;
        self.changes += 1;
        if !ranges.is_empty() {
            self.newest_change = self.clock;
        }
        self.doubted = self.doubted.with(ranges);
        self.waiting.push(Arc::new(Change { clock: self.clock, ranges, kind }));
    }

    fn find_doubted(&mut self) {
        (self.unmerged, self.doubted) = (self.lost, self.lost);
        for change in &self.waiting {
            self.doubted = self.doubted.with(change.ranges);
            if matches!(change.kind, ChangeKind::Existing(_)) {
                self.unmerged = self.unmerged.with(change.ranges);
            }
        }
    }
}
