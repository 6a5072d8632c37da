//! Stores the event times of loads and seals, those that refreshes have read, and what retentions have left. Since level 16.
//!
//! Invariant: from that level on, every load and seal is in the [`RowIndex`] of its history. A range may be too wide, but never too narrow.

use std::{collections::BTreeMap, ops::Range};

use lineate_segment::segment::{SegmentInfo, TimeRange};
use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Hash, HistoryId, TimestampUs, Withdrawals};

use super::row_index::{ALL_TIMES, IndexedRows, RetainedRows, RowIndex, hull, overlap};
use crate::{
    LoadId, Result, codec,
    command::{Seal, WithdrawnRows},
    level::Level,
    meta::{LoadState, Meta, layout, unrecorded},
    scan::scan_kind,
};

/// The times that decide what a reader depends on.
#[derive(Debug, Default)]
pub(in crate::meta) struct LineageTimes {
    pub(super) histories: BTreeMap<HistoryId, RowIndex>,
    /// The event times that each refresh could read of each input.
    scanned: BTreeMap<(LoadId, HistoryId), TimeRange>,
}

impl Meta {
    /// The commit time from which a retention has certainly left no row of a load or seal.
    pub fn expired_at(&self, history: HistoryId, record: &Hash) -> Option<TimestampUs> {
        self.lineage_times.histories.get(&history)?.expired_at(self.indexed_rows(history, record)?)
    }

    /// The event times of an input that a refresh depends on. `None` if they were not recorded, and it depends on all.
    pub fn scanned_times(&self, refresh: LoadId, input: HistoryId) -> Option<TimeRange> {
        self.lineage_times.scanned.get(&(refresh, input)).copied()
    }

    /// Whether a commit into an input is a load that has nothing within the event times that a refresh has read.
    pub fn is_outside_scan(&self, refresh: LoadId, input: HistoryId, commit_time: TimestampUs) -> bool {
        let Some(scanned) = self.scanned_times(refresh, input) else { return false };
        let Some((_, load)) = self.load_committed_at(input, commit_time) else { return false };
        !overlap(self.event_times_of(input, &load.record), scanned)
    }

    /// For each load or seal with withdrawn rows: the snapshots that had these rows, and the event times of it and its replacement.
    pub fn withdrawn_inputs(&self, history: HistoryId) -> Vec<(Range<TimestampUs>, TimeRange)> {
        let Some(index) = self.lineage_times.histories.get(&history) else { return Vec::new() };
        let mut of_pushes = Vec::new();
        for withdrawal in self.withdrawals().iter().filter(|one| one.spans.contains_key(&history)) {
            if let WithdrawnRows::Pushed { first, last, .. } | WithdrawnRows::Rewritten { first, last, .. } =
                withdrawal.rows
            {
                of_pushes.push((TimeRange { min: first, max: last }, withdrawal.at));
            }
        }
        let mut found = Vec::new();
        for rows in index.leaves() {
            let pushes =
                of_pushes.iter().filter(|(commits, _)| !rows.is_load && overlap(*commits, rows.commits));
            for withdrawn_at in pushes.map(|(_, at)| *at).chain(index.hidden_at(rows)) {
                let end = index.expired_at(rows).map_or(withdrawn_at, |expired| expired.min(withdrawn_at));
                // A replacement repairs the past, also where it has moved rows to other times.
                let replacement = self.load_committed_at(history, withdrawn_at);
                let moved_to = replacement.map(|(_, load)| self.event_times_of(history, &load.record));
                found.push((rows.commits.min..end, moved_to.into_iter().fold(rows.event_times, hull)));
            }
        }
        found
    }

    /// Adds a load that was just recorded.
    pub(crate) fn index_new_load(
        &mut self,
        id: LoadId,
        segments: &[SegmentInfo],
        batch: &mut KvBatch,
    ) -> Result<()> {
        let Some(load) = self.loads.get(&id) else { return Ok(()) };
        // An empty refresh says that no key has a value at its time. Any other empty load counts from its commit.
        let own_time =
            load.kind().refreshed_for().unwrap_or_else(|| self.clock_corrections().time_of(load.commit_time));
        let of_rows = segments.iter().map(|segment| segment.event_times).reduce(hull);
        let event_times = of_rows.unwrap_or(TimeRange { min: own_time, max: own_time });
        let history = load.history;
        let rows = self.untimed_load(load)?;
        self.index_new_rows(history, IndexedRows { event_times, is_untimed: false, ..rows }, batch);
        Ok(())
    }

    /// Adds a seal that was just recorded. Those of copies and of logs of reads have no record.
    pub(crate) fn index_new_seal(&mut self, seal: &Seal, batch: &mut KvBatch) -> Result<()> {
        let Some((record, first_commit)) = self.seals.get(&seal.run) else { return Ok(()) };
        let rows = self.untimed_rows(*record, *first_commit)?;
        let rows = IndexedRows { event_times: seal.segment.event_times, is_untimed: false, ..rows };
        self.index_new_rows(seal.run.history, rows, batch);
        Ok(())
    }

    /// Follows the withdrawal that was just recorded.
    pub(in crate::meta) fn index_last_withdrawal(&mut self, batch: &mut KvBatch) {
        let Some(withdrawal) = self.withdrawals().last().cloned() else { return };
        let takes_pushes = !matches!(withdrawal.rows, WithdrawnRows::Load(_));
        for (history, spans) in withdrawal.spans {
            let all_withdrawn = self.withdrawn(history);
            let is_derived = self.refreshes(history).is_some();
            let Some(index) = self.lineage_times.histories.get_mut(&history) else { continue };
            let spans = Withdrawals::default().with(spans);
            let is_taken = |position: &usize| {
                let rows = &index.leaves()[*position];
                (rows.is_load || takes_pushes)
                    && !spans.touching(rows.commits.min, rows.commits.max).is_empty()
            };
            let taken: Vec<usize> = (0..index.leaves().len()).filter(is_taken).collect();
            index.set_withdrawn(all_withdrawn, &taken);
            // A load of the same command has made these rows vanish, so their readers depend on it. A refresh keeps its one time.
            if let Some(last) = index.leaves().last().copied()
                && last.commits.min == withdrawal.at
                && !is_derived
            {
                let replaced = taken.iter().map(|position| index.leaves()[*position].event_times);
                let event_times = replaced.fold(last.event_times, hull);
                index.set_event_times(index.leaves().len() - 1, event_times);
                batch.put(layout::event_times(&last.record), codec::encode(&event_times));
            }
        }
    }

    pub(crate) fn store_retained(&mut self, history: HistoryId, retained: RetainedRows, batch: &mut KvBatch) {
        let Some(index) = self.lineage_times.histories.get_mut(&history) else { return };
        index.add_retained(retained);
        batch.put(layout::retained(history, retained.at), codec::encode(&(history, retained)));
    }

    pub(in crate::meta) fn store_scanned_times(
        &mut self,
        refresh: LoadId,
        scanned: &BTreeMap<HistoryId, TimeRange>,
        batch: &mut KvBatch,
    ) {
        self.lineage_times.scanned.extend(scanned.iter().map(|(input, times)| ((refresh, *input), *times)));
        batch.put(layout::scanned_times(refresh), codec::encode(scanned));
    }

    /// Builds the indexes when the store reaches level 16. `latest` has the greatest event time in the segments of each history.
    pub(crate) fn begin_lineage_times(
        &mut self,
        latest: &BTreeMap<HistoryId, TimestampUs>,
        batch: &mut KvBatch,
    ) -> Result<()> {
        if !latest.is_empty() {
            batch.put(vec![layout::UNTIMED_ROWS], codec::encode(latest));
        }
        self.build_row_indexes(latest, &BTreeMap::new())
    }

    /// Needs the ledger, the loads, the seals, the refreshes and the withdrawals.
    pub(in crate::meta) fn restore_lineage_times(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        if self.level() < Level::AGEING {
            return Ok(());
        }
        let mut latest: BTreeMap<HistoryId, TimestampUs> = BTreeMap::new();
        scan_kind(kv, tree, layout::UNTIMED_ROWS, |_, value| {
            latest = codec::decode("event times of earlier loads", value)?;
            Ok(())
        })?;
        let mut stored: BTreeMap<Hash, TimeRange> = BTreeMap::new();
        scan_kind(kv, tree, layout::EVENT_TIMES, |key, value| {
            stored.insert(layout::read_hash(key)?, codec::decode("event times of a load or seal", value)?);
            Ok(())
        })?;
        self.build_row_indexes(&latest, &stored)?;
        scan_kind(kv, tree, layout::RETAINED, |_, value| {
            let (history, retained): (HistoryId, RetainedRows) = codec::decode("retained rows", value)?;
            self.lineage_times.histories.entry(history).or_default().add_retained(retained);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::SCANNED_TIMES, |key, value| {
            let refresh = LoadId(layout::read_number(key)?);
            let scanned: BTreeMap<HistoryId, TimeRange> = codec::decode("scanned times of a refresh", value)?;
            self.lineage_times
                .scanned
                .extend(scanned.into_iter().map(|(input, times)| ((refresh, input), times)));
            Ok(())
        })
    }

    /// `stored` has event times by their record. `latest` bounds those of the other records.
    fn build_row_indexes(
        &mut self,
        latest: &BTreeMap<HistoryId, TimestampUs>,
        stored: &BTreeMap<Hash, TimeRange>,
    ) -> Result<()> {
        let mut histories: BTreeMap<HistoryId, Vec<IndexedRows>> = BTreeMap::new();
        for (id, load) in &self.loads {
            let mut rows = self.untimed_load(load)?;
            // Before level 7, a refresh could also have tombstones for later times.
            if let Some(at) = load.kind().refreshed_for()
                && (load.rows == 0 || self.refresh_change(*id).is_some())
            {
                rows = IndexedRows { event_times: TimeRange { min: at, max: at }, is_untimed: false, ..rows };
            }
            histories.entry(load.history).or_default().push(rows);
        }
        for (run, (record, first_commit)) in &self.seals {
            histories.entry(run.history).or_default().push(self.untimed_rows(*record, *first_commit)?);
        }
        for (history, mut leaves) in histories {
            leaves.sort_by_key(|rows| rows.seq);
            let mut index = RowIndex::default();
            index.set_withdrawn(self.withdrawn(history), &[]);
            for mut rows in leaves {
                if let Some(event_times) = stored.get(&rows.record).copied() {
                    rows = IndexedRows { event_times, is_untimed: false, ..rows };
                } else if rows.is_untimed {
                    rows.event_times.max = latest.get(&history).copied().unwrap_or(TimestampUs::MAX);
                }
                index.push(rows);
            }
            self.lineage_times.histories.insert(history, index);
        }
        Ok(())
    }

    fn index_new_rows(&mut self, history: HistoryId, rows: IndexedRows, batch: &mut KvBatch) {
        if self.level() >= Level::AGEING {
            batch.put(layout::event_times(&rows.record), codec::encode(&rows.event_times));
            self.lineage_times.histories.entry(history).or_default().push(rows);
        }
    }

    fn untimed_load(&self, load: &LoadState) -> Result<IndexedRows> {
        let commits = TimeRange { min: load.commit_time, max: load.commit_time };
        Ok(IndexedRows { commits, is_load: true, ..self.untimed_rows(load.record, load.commit_time)? })
    }

    fn untimed_rows(&self, record: Hash, first_commit: TimestampUs) -> Result<IndexedRows> {
        let entry = self
            .ledger
            .entry(&record)
            .ok_or_else(|| unrecorded(format!("the load or sealed run {record}")))?;
        let commits = TimeRange { min: first_commit, max: entry.commit_time.max(first_commit) };
        Ok(IndexedRows {
            record,
            seq: entry.seq,
            commits,
            event_times: ALL_TIMES,
            is_untimed: true,
            is_load: false,
        })
    }

    pub(super) fn indexed_rows(&self, history: HistoryId, record: &Hash) -> Option<&IndexedRows> {
        let leaves = self.lineage_times.histories.get(&history)?.leaves();
        leaves.get(leaves.binary_search_by_key(&self.ledger.entry(record)?.seq, |rows| rows.seq).ok()?)
    }
}
