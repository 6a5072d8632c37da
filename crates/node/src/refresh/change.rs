//! Adds a refresh to a history, withdraws one, or does both with one command (`docs/design/derived-views.md`).
//!
//! Invariant: a refresh has a tombstone for each key that it lacks and that a label would otherwise get from an earlier refresh. Such a
//! tombstone has the times of that refresh, and is withdrawn with it. So it changes no answer by itself, and the tombstones that a change
//! needs are committed before the change. Refreshes from before level 7 have them in their own load (`foreign_tombstones`).

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use arrow::datatypes::SchemaRef;
use lineate_bulk::{
    Dating, ErasedRows, LoadCommit, LoadPolicy, LoadWriter, RuleCheck, StagedLoad, WrittenRows,
};
use lineate_replica::{Cancellation, ErasedKeys, Replica, read::Snapshot};
use lineate_segment::{
    run::RowSource,
    schema::ViewSchema,
    segment::{Segment, SegmentInfo, TimeRange},
};
use lineate_state::{
    LoadId,
    command::{
        Advance, Command, LoadKind, RefreshChange, RefreshPosition, Reply, ViewPosition, WithdrawalKind,
        WithdrawnRows, WriteTiming,
    },
};
use lineate_types::{BucketRange, Hash, HistoryId, Principal, TimestampUs, ViewDefinition, Withdrawals};
use tokio::runtime::Handle;

use super::{
    rows::{RefreshRows, Take},
    timeline::{RefreshTimes, StoredRefresh, Timeline},
};
use crate::{
    Error, Node, Result,
    api::{OnProgress, Progress},
    write::{WithdrawRequest, progress::report_segments},
};

/// How many keys are read at a time.
const BATCH_KEYS: usize = 8_192;
/// How many earlier refreshes are compared to find the closest one. Any of them gives the right keys, and a closer one reads less.
const PREDECESSORS: usize = 256;

/// A change that has begun. Its commands are refused if another change comes between. All methods but `begin` block.
pub(super) struct HistoryChange {
    pub(super) replica: Replica,
    view: ViewDefinition,
    /// Has the history and its inputs.
    pub(super) snapshot: Snapshot,
    rows: RefreshRows,
    position: Option<RefreshPosition>,
    pub(super) progress: OnProgress,
    pub(super) runtime: Handle,
    principal: Principal,
    /// The number of erasures that `rows` knows.
    erasures: u64,
    /// The refresh to withdraw, and the reason.
    withdrawal: Option<(LoadId, String)>,
    /// The rows that are withdrawn after the change.
    withdrawn: Withdrawals,
    /// The event times of inputs that the result depends on. It is only set for the command that adds a result.
    pub(super) scanned_times: BTreeMap<HistoryId, TimeRange>,
}

/// How many keys a refresh has.
#[derive(Default)]
pub(super) struct KeyCounts {
    pub(super) rows: u64,
    pub(super) vanished: u64,
}

/// The last row of a key so far.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LastRow {
    times: RefreshTimes,
    commit_time: TimestampUs,
    is_deleted: bool,
    run: usize,
    row: u32,
}

impl HistoryChange {
    /// Takes a snapshot of a view and its inputs.
    ///
    /// # Errors
    /// This node does not lead, or the refresh to withdraw does not exist.
    pub(super) async fn begin(
        node: &Node,
        principal: &Principal,
        view: &ViewDefinition,
        withdrawal: Option<(LoadId, String)>,
        progress: OnProgress,
    ) -> Result<Self> {
        let replica = node.replica().clone();
        let (position, histories, withdrawn) = {
            let meta = replica.meta();
            let position = meta.refreshes(view.history).map(|refreshes| refreshes.position);
            let inputs = view.inputs().into_iter().filter_map(|input| meta.catalog().view_by_id(input));
            let histories: Vec<HistoryId> = inputs.chain([view]).map(|read| read.history).collect();
            let mut withdrawn = meta.withdrawn(view.history);
            if let Some((load, _)) = &withdrawal {
                let planned = meta.plan_withdrawal(&WithdrawnRows::Load(*load), &[], TimestampUs::MAX)?;
                withdrawn = withdrawn.with(planned.spans.into_values().flatten());
            }
            (position, histories, withdrawn)
        };
        let erased = replica.erased_keys().await?;
        let erased: &ErasedKeys = &erased;
        Ok(Self {
            snapshot: node.reads().snapshot(None, &histories).await?,
            rows: RefreshRows::new(&replica, view, erased),
            erasures: erased.erasures().begun(),
            view: view.clone(),
            principal: principal.clone(),
            runtime: Handle::current(),
            replica,
            position,
            progress,
            withdrawal,
            withdrawn,
            scanned_times: BTreeMap::new(),
        })
    }

    /// The refreshes before the change.
    ///
    /// # Errors
    /// A segment cannot be read, or the work is cancelled.
    pub(super) fn timeline(&self, cancellation: &Cancellation) -> Result<Timeline> {
        Timeline::read(&self.replica, &self.snapshot, &self.view, cancellation)
    }

    /// Like [`Self::timeline`], but it can lack the refreshes for times before `at`.
    ///
    /// # Errors
    /// Those of [`Self::timeline`].
    pub(super) fn timeline_from(&self, at: TimestampUs, cancellation: &Cancellation) -> Result<Timeline> {
        let last = self.replica.meta().refreshes(self.view.history).and_then(|all| all.times.last().copied());
        if last < Some(at) { Ok(Timeline::default()) } else { self.timeline(cancellation) }
    }

    /// Writes the result that `produce` has as a refresh, with tombstones for the keys that it lacks.
    ///
    /// # Errors
    /// `produce` fails, its rows do not fit the view, or a segment cannot be read or written.
    pub(super) fn write_result(
        &self,
        times: RefreshTimes,
        created: Option<TimestampUs>,
        cancellation: &Cancellation,
        produce: impl FnOnce(&mut Take<'_>) -> Result<()>,
    ) -> Result<(WrittenRows, KeyCounts)> {
        let columns = [Some(times.at), created];
        self.write(cancellation, |take| {
            let (mut returned, mut counts) = (HashSet::new(), KeyCounts::default());
            produce(&mut |result| {
                let rows = self.rows.of_result(result, columns, &mut returned)?;
                counts.rows += rows.num_rows() as u64;
                take(&rows)
            })?;
            self.earlier_keys(times, times.at, &[], cancellation, &mut |keys| {
                let tombstones = self.rows.except(&self.rows.tombstones(keys, columns)?, &returned)?;
                counts.vanished += tombstones.num_rows() as u64;
                take(&tombstones)
            })?;
            Ok(counts)
        })
    }

    /// Reads the canonical rows of a refresh, without tombstones.
    ///
    /// # Errors
    /// A segment cannot be read, or `take` fails.
    pub(super) fn read_result(
        &self,
        refresh: StoredRefresh,
        cancellation: &Cancellation,
        take: &mut Take<'_>,
    ) -> Result<()> {
        let schema = ViewSchema::of(&self.view);
        for range in BucketRange::all() {
            for run in self.snapshot.runs(self.view.history, range, refresh.times.at)? {
                cancellation.check()?;
                let keys = run.keys_in(range.buckets())?;
                let mut rows: Vec<u32> = Vec::new();
                for (position, _) in
                    keys.keys().iter().enumerate().filter(|(_, key)| key.bucket.range() == range)
                {
                    let own = keys.rows_of(position).filter(|entry| {
                        keys.commit_time(*entry) == refresh.commit_time && !keys.is_deleted(*entry)
                    });
                    rows.extend(own.map(|entry| keys.row_number(position, entry)));
                }
                rows.sort_unstable();
                for part in rows.chunks(BATCH_KEYS) {
                    take(&run.gather(part, schema.arrow())?)?;
                }
            }
        }
        Ok(())
    }

    /// Withdraws the refresh without a replacement, and returns the record of that.
    ///
    /// # Errors
    /// A segment cannot be read or written, or a command is refused.
    pub(super) fn withdraw(mut self, load: LoadId, cancellation: &Cancellation) -> Result<Hash> {
        let timeline = self.timeline(cancellation)?;
        let times =
            timeline.refreshes.iter().find(|refresh| refresh.load == load).map(|refresh| refresh.times);
        if let Some(times) = times {
            self.complete_successors(&timeline, times, &[], cancellation)?;
        }
        let next = self.next_position(times.map_or(TimestampUs::MIN, |times| times.at));
        match self.commit(next, RefreshChange::Withdrawal, None)? {
            Reply::Recorded { record } => Ok(record),
            other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
        }
    }

    /// Commits the tombstones that later refreshes need once the refresh with these times is added or withdrawn. `added` are its segments.
    ///
    /// # Errors
    /// A segment cannot be read or written, or a command is refused.
    pub(super) fn complete_successors(
        &mut self,
        timeline: &Timeline,
        times: RefreshTimes,
        added: &[SegmentInfo],
        cancellation: &Cancellation,
    ) -> Result<()> {
        let withdrawn = self.withdrawal.as_ref().map(|(load, _)| *load);
        for later in timeline.affected_by(times, withdrawn) {
            let RefreshTimes { at, known } = later.times;
            let (written, ()) = self.write(cancellation, |take| {
                self.earlier_keys(later.times, times.at, added, cancellation, &mut |keys| {
                    take(&self.rows.tombstones(keys, [Some(at), Some(known)])?)
                })
            })?;
            if !written.segments.is_empty() {
                self.commit(
                    self.next_position(at),
                    RefreshChange::Tombstones { of: later.load },
                    Some(written),
                )?;
            }
        }
        Ok(())
    }

    /// The time of a refresh before `changed` that every label sees if it sees one with the `wanted` times. It has a row or a tombstone
    /// for each key of those before it, so their rows need not be read.
    fn predecessor(&self, wanted: RefreshTimes, changed: TimestampUs) -> Option<TimestampUs> {
        let corrections = self.replica.commands.clock_corrections();
        let meta = self.replica.meta();
        let earlier = meta.loads_of(self.view.history).rev().filter_map(|(id, load)| {
            // A refresh from before level 7 can lack tombstones.
            let (position, RefreshChange::Result { created }) = meta.refresh_change(id)? else { return None };
            let known = created.unwrap_or_else(|| corrections.time_of(load.commit_time));
            let counts = load.commit_time <= self.snapshot.at() && !self.withdrawn.has(load.commit_time);
            (counts && position.at < changed.min(wanted.at) && known <= wanted.known).then_some(position.at)
        });
        earlier.take(PREDECESSORS).max()
    }

    /// Reads the keys that a label could get from an earlier refresh, although it sees the one with these times. `added` are segments that
    /// are about to be committed, and `changed` is the time of the refresh that is added or withdrawn.
    /// Keeps the keys of one range of buckets in memory.
    ///
    /// # Errors
    /// A segment cannot be read, or `take` fails.
    fn earlier_keys(
        &self,
        times: RefreshTimes,
        changed: TimestampUs,
        added: &[SegmentInfo],
        cancellation: &Cancellation,
        take: &mut Take<'_>,
    ) -> Result<()> {
        (self.progress)(Progress { phase: "finding keys that vanished", ..Progress::default() });
        let schema = ViewSchema::of(&self.view);
        let key_schema: SchemaRef =
            Arc::new(schema.arrow().project(&schema.key_columns().collect::<Vec<_>>())?);
        let next_commit = TimestampUs(self.snapshot.at().0.saturating_add(1));
        let since = self.predecessor(times, changed).unwrap_or(TimestampUs::MIN);
        for range in BucketRange::all() {
            cancellation.check()?;
            let mut runs: Vec<Arc<dyn RowSource>> = Vec::new();
            let opening = self.replica.blobs.pin();
            let segments = self.snapshot.segments(self.view.history, range, times.at)?;
            for info in segments.iter().filter(|info| since <= info.event_times.max) {
                let segment = self.replica.blobs.open_segment(info)?;
                runs.push(segment);
            }
            drop(opening);
            for info in added.iter().filter(|info| info.bucket_range().is_none_or(|own| own == range)) {
                let info = info.clone().committed_at(next_commit);
                runs.push(Arc::new(Segment::open(self.replica.blobs.store().as_ref(), &info)?));
            }
            for of_run in
                self.earlier_rows(times, since, &runs, range)?.chunk_by(|left, right| left.0 == right.0)
            {
                let Some(run) = of_run.first().and_then(|(run, _)| runs.get(*run)) else { continue };
                for rows in of_run.chunks(BATCH_KEYS) {
                    take(&run.gather(&rows.iter().map(|(_, row)| *row).collect::<Vec<_>>(), &key_schema)?)?;
                }
            }
        }
        Ok(())
    }

    /// The run and the row number of one row for each of [`Self::earlier_keys`], in order. Rows before `since` do not count.
    fn earlier_rows(
        &self,
        wanted: RefreshTimes,
        since: TimestampUs,
        runs: &[Arc<dyn RowSource>],
        range: BucketRange,
    ) -> Result<Vec<(usize, u32)>> {
        let corrections = self.replica.commands.clock_corrections();
        let of_runs = runs.iter().map(|run| Ok(run.keys_in(range.buckets())?)).collect::<Result<Vec<_>>>()?;
        let mut of_keys: HashMap<&[u8], LastRow> = HashMap::new();
        for (run, keys) in of_runs.iter().enumerate() {
            for (position, key) in
                keys.keys().iter().enumerate().filter(|(_, key)| key.bucket.range() == range)
            {
                let mut rows = keys.rows_of(position).rev().map(|entry| LastRow {
                    times: RefreshTimes::of(&keys.rank(entry), &corrections),
                    commit_time: keys.commit_time(entry),
                    is_deleted: keys.is_deleted(entry),
                    run,
                    row: keys.row_number(position, entry),
                });
                // A tombstone that is known only later does not hide the key from all labels that see the wanted refresh.
                let last = rows.find(|row| {
                    row.times <= wanted
                        && (!row.is_deleted || row.times.known <= wanted.known)
                        && !self.withdrawn.has(row.commit_time)
                });
                if let Some(last) = last.filter(|last| since <= last.times.at) {
                    of_keys.entry(key.bytes).and_modify(|known| *known = last.max(*known)).or_insert(last);
                }
            }
        }
        let earlier = of_keys.into_values().filter(|last| !last.is_deleted && last.times < wanted);
        let mut rows: Vec<(usize, u32)> = earlier.map(|last| (last.run, last.row)).collect();
        rows.sort_unstable();
        Ok(rows)
    }

    /// Writes the rows of `produce` to segments.
    ///
    /// # Errors
    /// `produce` fails, the disk is full, or the work is cancelled.
    fn write<T>(
        &self,
        cancellation: &Cancellation,
        produce: impl FnOnce(&mut Take<'_>) -> Result<T>,
    ) -> Result<(WrittenRows, T)> {
        let policy = LoadPolicy {
            // `RefreshRows` leaves them out, before the keys of the result are counted.
            erased: ErasedRows::Absent,
            // No rule judges the result of a query.
            rules: RuleCheck::Skipped,
            timing: WriteTiming::Kept,
            // All rows have the times of their refresh.
            dating: Dating::Kept,
        };
        let (written, produced) = LoadWriter::new(&self.replica, &self.view, policy).write(
            |sink| {
                produce(&mut |batch| {
                    sink.push(batch.clone())?;
                    cancellation.check()
                })
            },
            report_segments(&self.progress, cancellation),
        )?;
        cancellation.check()?;
        Ok((written.own, produced))
    }

    /// The position after a command about the refresh for a time.
    pub(super) fn next_position(&self, at: TimestampUs) -> RefreshPosition {
        let (number, period) = self.position.map_or((1, None), |last| (last.number + 1, last.period));
        RefreshPosition { number, at, up_to: self.snapshot.at(), period }
    }

    /// Commits one command. Unless it only adds tombstones, it includes the withdrawal.
    ///
    /// # Errors
    /// The command is refused, or this node no longer leads.
    pub(super) fn commit(
        &mut self,
        next: RefreshPosition,
        change: RefreshChange,
        written: Option<WrittenRows>,
    ) -> Result<Reply> {
        (self.progress)(Progress { phase: "committing", ..Progress::default() });
        let reply = self.runtime.block_on(self.propose(next, change, written))?;
        self.position = Some(next);
        Ok(reply)
    }

    async fn propose(
        &self,
        next: RefreshPosition,
        change: RefreshChange,
        written: Option<WrittenRows>,
    ) -> Result<Reply> {
        let withdrawal =
            self.withdrawal.clone().filter(|_| !matches!(change, RefreshChange::Tombstones { .. }));
        let kind = if written.is_some() { WithdrawalKind::Outdated } else { WithdrawalKind::Whole };
        let withdrawal = withdrawal.map(|(load, reason)| {
            WithdrawRequest { rows: WithdrawnRows::Load(load), reason }.stage(&self.replica, kind)
        });
        let load = written.map(|rows| StagedLoad::without_files(rows, LoadKind::Refresh(Some(next.at))));
        let commit = LoadCommit { loads: load.into_iter().collect(), withdrawal, erasures: self.erasures };
        commit.copy_files(&self.replica).await?;
        let prepared = commit.prepare(&self.replica, &self.principal).await?;

        let next = if self.scanned_times.is_empty() {
            ViewPosition::Changed(next, change)
        } else {
            ViewPosition::Scanned(next, change, self.scanned_times.clone())
        };
        let (view, expected) = (self.view.id, self.position.map(ViewPosition::Refresh));
        let advance =
            |command| Command::Advance(Advance { view, expected, next, command: Box::new(command) });
        Ok(prepared.commit(&self.replica, None, advance).await?.reply)
    }
}
