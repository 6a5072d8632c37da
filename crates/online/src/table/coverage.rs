//! Which rows of a history its table includes.
//!
//! A table begins empty, with a list of all existing runs and segments: the *sources*. They are merged into it in the background. Rows that
//! are written from then on are offered to the table when they are applied, so sealing and compaction change nothing for it. A bulk load
//! adds a source.
//!
//! While sources wait, an entry is only valid if it was read after the last one was added. Otherwise, it may lack rows. A load does not
//! drop the entries, because those of keys that it does not touch are valid again once it is merged.
//!
//! If a segment is lost, the table cannot answer for the ranges of its keys, except for entries that lookups have read since.
//!
//! In a large cluster, a table only has entries for the keys of some ranges of buckets (`docs/design/lookups.md#rows-on-other-nodes`). When
//! it is to have more ranges, all runs and segments become sources again, for their keys only.

use lineate_segment::run::UnsortedRun;
use lineate_state::rows::{ErasedRows, History, OldRowsRemoval};
use lineate_types::{BucketRanges, TimestampUs, Withdrawals};

use crate::row::PackedRow;

/// Which rows a table includes.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    state: State,
    /// Whether every key with rows in merged sources has an entry. If memory runs out, this is not the case.
    is_complete: bool,
    /// The ranges whose keys have entries.
    ranges: BucketRanges,
    /// Sources that are not merged yet, oldest first.
    waiting: Vec<Source>,
    /// The ranges of which they have rows that are missing. Without sources, this means nothing.
    waiting_for: BucketRanges,
    /// The ranges with keys of lost segments.
    lost: BucketRanges,
    /// The number of the next segment in the manifest.
    next_sealed: u64,
    /// Counts reservations and new sources.
    clock: u64,
    /// When the last source was added.
    newest_source: u64,
    /// When the table began.
    began: u64,
    /// Sources only provide the rows that can win from the time of their merge on.
    valid_from: TimestampUs,
    /// The last removal of old rows that the history had.
    last_removal: Option<OldRowsRemoval>,
    /// The last removal of old rows since the table began. They can still be in the table.
    removal: Option<OldRowsRemoval>,
    /// The last erasure of rows that the history had.
    last_erased: Option<ErasedRows>,
    /// Whether it was since the table began, so that erased rows can still be in the table.
    has_erased: bool,
    withdrawn: Withdrawn,
}

/// The rows that a table leaves out.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Withdrawn {
    pub(crate) rows: Withdrawals,
    /// The time of the last withdrawal. Some of the rows count before it, so the table does not answer for earlier times.
    pub(super) since: TimestampUs,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The existing rows are unknown. The table is empty, and remains empty.
    #[default]
    Outdated,
    /// Like `Outdated`, because a source could not be read.
    Failed,
    /// The table has the rows of all merged sources, and gets new rows when they are applied.
    Active,
}

/// Rows that are not in the table yet.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    /// A run in memory.
    Run(UnsortedRun),
    /// The number of a segment in the manifest.
    Segment(u64),
}

impl Source {
    /// Returns all runs and segments of a history.
    fn all_of(history: Option<&History>) -> Vec<Self> {
        let runs = history.into_iter().flat_map(|history| history.unsealed());
        let runs = runs.map(|(_, run)| Self::Run(run.rows.unsorted()));
        let segments = history.into_iter().flat_map(|history| history.sealed.keys().copied());
        runs.chain(segments.map(Self::Segment)).collect()
    }
}

impl Coverage {
    /// Starts an empty table for the keys of some ranges.
    pub(super) fn begin(&mut self, history: Option<&History>, ranges: BucketRanges) {
        self.clock += 1;
        *self = Self {
            state: State::Active,
            is_complete: true,
            ranges,
            waiting: Source::all_of(history),
            waiting_for: BucketRanges::ALL,
            lost: BucketRanges::NONE,
            next_sealed: history.map_or(0, History::next_sealed),
            clock: self.clock,
            newest_source: self.clock,
            began: self.clock,
            valid_from: TimestampUs::MAX,
            last_removal: history.and_then(|history| history.removal),
            removal: None,
            last_erased: history.and_then(|history| history.erased),
            has_erased: false,
            withdrawn: std::mem::take(&mut self.withdrawn),
        };
    }

    /// The ranges whose keys have entries.
    pub(crate) fn ranges(&self) -> BucketRanges {
        self.ranges
    }

    /// Changes the ranges whose keys have entries. Those of other ranges stay valid until the next sources are merged, and must be removed
    /// before.
    pub(super) fn set_ranges(&mut self, history: Option<&History>, ranges: BucketRanges) {
        if self.state != State::Active {
            return;
        }
        let added = ranges.without(self.ranges);
        self.ranges = ranges;
        if !added.is_empty() {
            self.waiting_for = if self.waiting.is_empty() { added } else { self.waiting_for.with(added) };
            self.waiting.extend(Source::all_of(history));
            // A lookup may still be reading a key that was removed with its range. It can lack rows that were written since.
            self.clock += 1;
            self.newest_source = self.clock;
        }
    }

    /// The ranges whose rows must be merged from the waiting sources.
    pub(crate) fn missing_ranges(&self) -> BucketRanges {
        self.waiting_for.common(self.ranges)
    }

    /// Ends the table, which must be cleared.
    pub(super) fn end(&mut self, has_failed: bool) {
        let state = if has_failed { State::Failed } else { State::Outdated };
        *self = Self {
            state,
            clock: self.clock,
            withdrawn: std::mem::take(&mut self.withdrawn),
            ..Self::default()
        };
    }

    /// The rows that the table leaves out.
    pub(crate) fn withdrawn(&self) -> &Withdrawn {
        &self.withdrawn
    }

    /// Leaves out other rows from now on. The table must be ended.
    pub(super) fn set_withdrawn(&mut self, withdrawn: Withdrawn) {
        self.withdrawn = withdrawn;
    }

    /// Whether old rows were removed, and it is unknown which ones. A removal states the latest time before which
    /// rows were ever removed. If the last removal kept more rows, because the retention became longer, its own time
    /// is unknown.
    pub(super) fn has_unknown_removal(&self, history: &History) -> bool {
        let is_earlier =
            |last: OldRowsRemoval| history.removal.is_some_and(|removal| last.before < removal.before);
        history.removal != self.last_removal && !self.last_removal.is_none_or(is_earlier)
    }

    /// Follows a change of the history. Returns whether there is background work.
    pub(super) fn follow(&mut self, history: &History) -> bool {
        if self.state != State::Active {
            self.state = State::Outdated;
            return true;
        }
        if history.removal != self.last_removal {
            (self.last_removal, self.removal) = (history.removal, history.removal);
        }
        if history.erased != self.last_erased {
            (self.last_erased, self.has_erased) = (history.erased, true);
        }
        let new = history.sealed.range(self.next_sealed..);
        let loaded = new.filter(|(_, sealed)| sealed.load.is_some());
        let waiting = self.waiting.len();
        self.waiting.extend(loaded.map(|(number, _)| Source::Segment(*number)));
        self.next_sealed = history.next_sealed();
        let has_more = self.waiting.len() > waiting;
        if has_more {
            self.waiting_for = BucketRanges::ALL;
            self.clock += 1;
            self.newest_source = self.clock;
        }
        has_more || self.has_erased
    }

    /// Whether erased rows can still be in the table.
    pub(super) fn has_erased(&self) -> bool {
        self.has_erased
    }

    /// The last erasure of rows that the history had.
    pub(super) fn last_erased(&self) -> Option<ErasedRows> {
        self.last_erased
    }

    /// Notes that the table has no rows of an erasure. There may be a later one.
    pub(super) fn forgot(&mut self, erased: Option<ErasedRows>) {
        self.has_erased &= erased != self.last_erased;
    }

    /// Whether the table must be rebuilt.
    pub(crate) fn is_outdated(&self) -> bool {
        self.state == State::Outdated
    }

    /// Whether the rows that existed when the table began are not merged yet.
    pub(super) fn is_new(&self) -> bool {
        self.is_outdated() || (self.has_begun() && self.valid_from == TimestampUs::MAX)
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.state == State::Active
    }

    /// The sources that are not merged yet.
    pub(crate) fn waiting(&self) -> &[Source] {
        &self.waiting
    }

    /// Notes that the oldest sources are merged, at `now`. Sources that were merged earlier may need a later time, if the clock was set
    /// back since.
    pub(super) fn merged(&mut self, sources: usize, now: TimestampUs) {
        self.waiting.drain(..sources.min(self.waiting.len()));
        self.valid_from = if self.is_new() { now } else { now.max(self.valid_from) };
    }

    /// Notes that a segment with keys of these ranges is lost.
    pub(super) fn lose(&mut self, ranges: BucketRanges) {
        self.lost = self.lost.with(ranges);
    }

    /// The ranges whose keys can have rows that are not merged.
    fn incomplete_ranges(&self) -> BucketRanges {
        if self.waiting.is_empty() { self.lost } else { self.lost.with(self.waiting_for) }
    }

    /// Returns a number for entries that are about to be read.
    pub(super) fn reserve(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Whether rows that were read since a reservation may be added. Times of day may have changed since the table began.
    pub(super) fn admits(&self, reservation: u64) -> bool {
        self.state == State::Active && reservation > self.began
    }

    /// Whether an entry includes all sources. `since` is the reservation with which it was read, or 0.
    pub(super) fn is_covered<'k>(&self, since: u64, at: TimestampUs, key: impl FnOnce() -> &'k [u8]) -> bool {
        let incomplete = self.incomplete_ranges();
        let is_merged = || at >= self.valid_from && (incomplete.is_empty() || !incomplete.has_key(key()));
        at >= self.withdrawn.since && (since >= self.newest_source || is_merged())
    }

    /// Whether a key of these ranges without an entry gets one when rows are offered.
    pub(super) fn takes_new_keys(&self) -> bool {
        self.is_complete
    }

    /// Whether a key without an entry has no rows that are visible at a time.
    pub(super) fn knows_without_entry(&self, key: &[u8], at: TimestampUs) -> bool {
        let is_merged = || !self.incomplete_ranges().has_key(key);
        self.is_complete
            && at >= self.valid_from.max(self.withdrawn.since)
            && is_merged()
            && self.ranges.has_key(key)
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
}
