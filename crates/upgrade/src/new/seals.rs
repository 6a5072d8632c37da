//! Divides the streamed rows into the sealed runs of the new ledger.
//!
//! In format 2, each shard sealed its own runs, so their commit times overlap. Today the commit time of a row tells which seal has it: row
//! erasures and certified training sets rely on that. So the runs of a history are joined if they overlap, and their rows are hashed again.
//! A new seal also begins with the first run after the snapshot of a training set. So it has no rows of runs that the set did not name, and
//! can be recorded before it.

use std::collections::{BTreeMap, BTreeSet};

use arrow::{
    array::{AsArray, RecordBatch, UInt32Array},
    compute::take,
    datatypes::{SchemaRef, TimestampMicrosecondType},
};
use lineate_node::api::OnProgress;
use lineate_segment::{
    Rank, Segment,
    logical_hash::TableHasher,
    merge::{Scan, ScannedKeys},
    run::RowSource,
    schema::COMMIT_TIME_COLUMN,
};
use lineate_state::{meta::LedgerState, rows::SealedRun};
use lineate_storage::blob::DirBlobs;
use lineate_types::{BucketRange, Hash, HistoryId, TimestampUs, ViewId};

use super::rows::{Rows, ShardRun, schema_of};
use crate::{Error, Result, old::Meta, progress};

/// The number of seals that are hashed in one pass over the rows. Each needs memory for every column.
const SEALS_AT_ONCE: usize = 256;

/// A sealed run of the new ledger.
#[derive(Debug)]
pub(super) struct Seal {
    pub(super) history: HistoryId,
    /// The old records of the runs that begin in it.
    pub(super) replaces: Vec<Hash>,
    /// The position in the old ledger at which the last of its runs was recorded. `usize::MAX` if one was not.
    pub(super) place: usize,
    pub(super) views: BTreeSet<ViewId>,
    pub(super) first_commit: TimestampUs,
    pub(super) last_commit: TimestampUs,
    /// The rows of each agent. `None` stands for rows whose agent is not known.
    pub(super) agents: BTreeMap<Option<Hash>, u64>,
    pub(super) logical: Hash,
}

/// The commit times of a new seal.
#[derive(Debug)]
struct Span<'a> {
    start: TimestampUs,
    /// Exclusive.
    end: TimestampUs,
    /// The runs that have such commit times.
    runs: Vec<&'a ShardRun>,
}

/// Hashes the rows of a span.
struct SpanHasher {
    schema: SchemaRef,
    hasher: TableHasher,
    rows: u64,
    last_commit: TimestampUs,
}

/// Returns the seals of all histories. `blobs` has their segments.
///
/// # Errors
/// A segment cannot be read, or the segments do not have the rows of the runs.
pub(super) fn of(meta: &Meta, rows: &Rows, blobs: &DirBlobs, on_progress: &OnProgress) -> Result<Vec<Seal>> {
    let total: u64 = rows.runs.values().flatten().flat_map(|run| run.writers.values()).sum();
    let mut done = 0;
    let mut count = |rows: u64| {
        done += rows;
        on_progress(progress("hashing streamed rows", done, total, "rows"));
    };
    let mut seals = Vec::new();
    for (history, runs) in &rows.runs {
        let datasets = meta.datasets.values().filter(|dataset| meta.histories_of(dataset).contains(history));
        let snapshots = datasets.map(|dataset| dataset.snapshot).collect();
        let segments = rows.segments.get(history).map_or(&[][..], Vec::as_slice);
        for spans in spans(runs, &snapshots).chunks(SEALS_AT_ONCE) {
            let hashers = hash(meta, spans, segments, blobs, &mut count)?;
            for (span, hasher) in spans.iter().zip(hashers) {
                seals.push(span.seal(meta, *history, hasher)?);
            }
        }
    }
    if done != total {
        return Err(Error::corrupt(
            "the store",
            format!("its segments have {done} of {total} streamed rows"),
        ));
    }
    Ok(seals)
}

/// Divides the commit times of the runs of a history. Each span starts with the first commit of a run.
fn spans<'a>(runs: &'a [ShardRun], snapshots: &BTreeSet<TimestampUs>) -> Vec<Span<'a>> {
    let mut runs: Vec<&ShardRun> = runs.iter().collect();
    runs.sort_by_key(|run| run.first_commit);
    let mut spans: Vec<Span<'a>> = Vec::new();
    let mut reached = TimestampUs::MIN;
    for run in runs {
        let start = run.first_commit;
        let is_continued =
            |span: &Span<'_>| start <= reached && snapshots.range(span.start..start).next().is_none();
        match spans.last_mut() {
            Some(span) if is_continued(span) => span.runs.push(run),
            last => {
                let mut runs = vec![run];
                if let Some(span) = last {
                    span.end = start;
                    runs.extend(span.runs.iter().filter(|earlier| earlier.last_commit >= start));
                }
                spans.push(Span { start, end: TimestampUs::MAX, runs });
            }
        }
        reached = reached.max(run.last_commit);
    }
    spans
}

/// Hashes the streamed rows of consecutive spans, in the order of a segment. Has the keys of one range of buckets in memory at a time.
fn hash(
    meta: &Meta,
    spans: &[Span<'_>],
    segments: &[SealedRun],
    blobs: &DirBlobs,
    count: &mut impl FnMut(u64),
) -> Result<Vec<SpanHasher>> {
    let newest = spans.iter().filter_map(|span| span.views().pop_last()).max();
    let (Some(first), Some(last), Some(newest)) = (spans.first(), spans.last(), newest) else {
        return Ok(Vec::new());
    };
    // Later versions of a history only add columns.
    let schema = schema_of(meta, newest)?.stored(true);
    let hashers = spans.iter().map(|span| SpanHasher::new(meta, span));
    let mut hashers = hashers.collect::<Result<Vec<_>>>()?;
    let is_wanted = |rank: &Rank| {
        rank.ordinal < LedgerState::FIRST_LOADED_ORDINAL
            && (first.start..last.end).contains(&rank.commit_time)
    };
    for buckets in BucketRange::all().map(BucketRange::buckets) {
        let streamed = segments.iter().filter(|sealed| sealed.load.is_none()).map(|sealed| &sealed.segment);
        let opened = streamed
            .filter(|info| info.first_bucket.0 < buckets.end && info.last_bucket.0 >= buckets.start)
            .filter(|info| {
                info.commit_times().is_some_and(|times| times.min < last.end && times.max >= first.start)
            })
            .map(|info| Segment::open(blobs, info));
        let opened = opened.collect::<Result<Vec<_>, _>>()?;
        let runs: Vec<&dyn RowSource> = opened.iter().map(|segment| segment as &dyn RowSource).collect();
        let scan = Scan {
            runs: &runs,
            keys: ScannedKeys::Buckets(buckets),
            schema: &schema,
            first_rows: usize::MAX,
        };
        scan.versions(
            |_, rank| is_wanted(rank),
            |batch| {
                count(batch.num_rows() as u64);
                distribute(batch, spans, &mut hashers)
            },
        )?;
    }
    Ok(hashers)
}

/// Adds each row of a batch to the hasher of its span.
fn distribute(batch: &RecordBatch, spans: &[Span<'_>], hashers: &mut [SpanHasher]) -> Result<()> {
    let times = batch.column_by_name(COMMIT_TIME_COLUMN).expect("invariant: the scan has stored columns");
    let mut rows_of: BTreeMap<usize, (Vec<u32>, TimestampUs)> = BTreeMap::new();
    for (row, time) in (0..).zip(times.as_primitive::<TimestampMicrosecondType>().values()) {
        let time = TimestampUs(*time);
        let (rows, last) =
            rows_of.entry(spans.partition_point(|span| span.end <= time)).or_insert((Vec::new(), time));
        rows.push(row);
        *last = time.max(*last);
    }
    for (span, (rows, last_commit)) in rows_of {
        let hasher = hashers.get_mut(span).expect("invariant: the scan has only rows of these spans");
        hasher.last_commit = hasher.last_commit.max(last_commit);
        hasher.update(batch, &rows.into())?;
    }
    Ok(())
}

impl Span<'_> {
    fn views(&self) -> BTreeSet<ViewId> {
        self.runs.iter().flat_map(|run| &run.views).copied().collect()
    }

    fn seal(&self, meta: &Meta, history: HistoryId, hashed: SpanHasher) -> Result<Seal> {
        let agents = self.agents(&meta.writers, hashed.rows).ok_or_else(|| {
            Error::corrupt(
                format!("history {history}"),
                format!("its streamed rows from {} on are not those of its runs", self.start),
            )
        })?;
        let place =
            |run: &&ShardRun| run.record.and_then(|record| meta.ledger.place(&record)).unwrap_or(usize::MAX);
        Ok(Seal {
            history,
            replaces: self
                .runs
                .iter()
                .filter(|run| run.first_commit >= self.start)
                .filter_map(|run| run.record)
                .collect(),
            place: self.runs.iter().map(place).max().unwrap_or(usize::MAX),
            views: self.views(),
            first_commit: self.start,
            last_commit: hashed.last_commit,
            agents,
            logical: hashed.hasher.finish(),
        })
    }

    /// Counts the rows of each agent, given the agent of each writer. Returns `None` if the runs cannot have this many rows.
    fn agents(&self, writers: &BTreeMap<u64, Hash>, rows: u64) -> Option<BTreeMap<Option<Hash>, u64>> {
        let mut agents: BTreeMap<Option<Hash>, u64> = BTreeMap::new();
        let mut of_divided_runs = BTreeSet::new();
        for run in &self.runs {
            let is_inside = run.first_commit >= self.start && run.last_commit < self.end;
            for (writer, rows) in &run.writers {
                let agent = writers.get(writer).copied();
                if is_inside {
                    *agents.entry(agent).or_default() += rows;
                } else {
                    of_divided_runs.insert(agent);
                }
            }
        }
        let rest = rows.checked_sub(agents.values().sum())?;
        if rest > 0 {
            // A run only says how many rows each writer has, not which.
            let agent = of_divided_runs.pop_first()?.filter(|_| of_divided_runs.is_empty());
            *agents.entry(agent).or_default() += rest;
        }
        Some(agents)
    }
}

impl SpanHasher {
    fn new(meta: &Meta, span: &Span<'_>) -> Result<Self> {
        let newest =
            span.views().pop_last().ok_or_else(|| Error::corrupt("a sealed run", "it has no view"))?;
        let schema = schema_of(meta, newest)?.stored(true);
        Ok(Self { hasher: TableHasher::new(&schema)?, schema, rows: 0, last_commit: span.start })
    }

    fn update(&mut self, batch: &RecordBatch, rows: &UInt32Array) -> lineate_segment::Result<()> {
        let columns = self.schema.fields().iter().map(|field| {
            let position = batch.schema_ref().index_of(field.name())?;
            take(batch.column(position), rows, None)
        });
        self.rows += rows.len() as u64;
        self.hasher.update(&RecordBatch::try_new(self.schema.clone(), columns.collect::<Result<_, _>>()?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(first: i64, last: i64, writer: u64) -> ShardRun {
        let (first_commit, last_commit) = (TimestampUs(first), TimestampUs(last));
        ShardRun {
            record: None,
            views: BTreeSet::new(),
            first_commit,
            last_commit,
            writers: [(writer, 10)].into(),
        }
    }

    /// The start of each span, and the first commit times of its runs.
    fn divided(runs: &[ShardRun], snapshots: &[i64]) -> Vec<(i64, BTreeSet<i64>)> {
        let spans = spans(runs, &snapshots.iter().copied().map(TimestampUs).collect());
        spans
            .iter()
            .map(|span| (span.start.0, span.runs.iter().map(|run| run.first_commit.0).collect()))
            .collect()
    }

    #[test]
    fn overlapping_runs_are_joined_up_to_the_next_snapshot() {
        let runs = [run(30, 40, 1), run(1, 20, 1), run(5, 8, 1), run(20, 25, 1)];
        assert_eq!(divided(&runs, &[]), [(1, [1, 5, 20].into()), (30, [30].into())]);
        assert_eq!(divided(&runs, &[0, 20, 99]), divided(&runs, &[]));
        assert_eq!(divided(&runs, &[5]), [(1, [1, 5].into()), (20, [1, 20].into()), (30, [30].into())]);
    }

    #[test]
    fn rows_of_a_divided_run_get_an_agent_only_if_it_is_certain() {
        let (ada, bob) = (Hash::of(b"ada"), Hash::of(b"bob"));
        let writers = [(1, ada), (2, bob)].into();
        let runs = [run(1, 20, 1), run(2, 20, 2), run(10, 12, 2)];
        let span = |runs| Span { start: TimestampUs(10), end: TimestampUs::MAX, runs };
        let [of_ada, of_bob, inside] = runs.each_ref();
        assert_eq!(
            span(vec![of_ada, inside]).agents(&writers, 13),
            Some([(Some(ada), 3), (Some(bob), 10)].into())
        );
        assert_eq!(
            span(vec![of_ada, of_bob, inside]).agents(&writers, 13),
            Some([(None, 3), (Some(bob), 10)].into())
        );
        assert_eq!(span(vec![inside]).agents(&writers, 13), None);
        assert_eq!(span(vec![inside]).agents(&writers, 9), None);
    }
}
