//! Compaction: merges the segments of a history into fewer and larger ones, up to a size limit.
//!
//! Only segments of the same [`Partition`] are merged: those within one bucket range, or those that span several. So
//! the segments of a large load stay within their ranges, and reading one range opens few segments. Row files rely on this
//! to find the segment that has replaced theirs.
//!
//! Segments are ordered by size, and a group of neighbours is merged. It is the group with the greatest ratio of its
//! total size to its largest segment. So rows always move to a much larger segment, and are rewritten only a few times.
//! Always merging the smallest segments would rewrite large ones for every small one.
//!
//! A segment is full if it exceeds half of a size limit. Two segments that are not full always fit into one compaction,
//! so at most [`CompactionBounds::segments`] of them remain. Full segments are never merged again.
//!
//! The output counts as new data, so it cannot use the reserved disk space (`docs/design/storage.md#the-disk-reserve`).
//!
//! A segment that is lost on all nodes stays in the manifest, because it can come back from a backup. The others are merged without it.

mod pause;
mod schedule;

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use lineate_replica::{Replica, system};
use lineate_segment::{
    merge::merge_runs,
    run::RowSource,
    schema::ViewSchema,
    segment::{Segment, SegmentInfo},
};
use lineate_state::{
    Refusal,
    command::{Command, Compact},
};
use lineate_storage::blob::{Lease, Pin};
use lineate_types::{BucketRange, ErrorKind, HasKind, Hash, HistoryId, limits};
use tokio::sync::{Mutex, MutexGuard};
use tracing::Instrument;

use self::pause::Pause;
use crate::{Error, Result, work::low_priority::spawn_low_priority};

/// How long a lost segment is left out before it is looked for again.
const LOST_PAUSE: Duration = Duration::from_secs(600);

/// The segments of a history that may be merged with each other: those within one bucket range, or all that span
/// several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partition {
    pub(super) history: HistoryId,
    pub(super) range: Option<BucketRange>,
}

impl Partition {
    pub(super) fn of(segment: &SegmentInfo) -> Self {
        Self { history: segment.history, range: segment.bucket_range() }
    }
}

/// The limits of compactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionBounds {
    /// The number of segments that are not full, above which some are merged.
    pub segments: usize,
    /// The total size of the inputs of one compaction. A segment is full if it exceeds half of any of these sizes.
    pub inputs: CompactionSize,
}

/// The size of one or more segments.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompactionSize {
    /// Rows.
    pub rows: u64,
    /// The size of the key indexes in bytes.
    pub key_bytes: u64,
    /// The size of the Parquet files in bytes.
    pub bytes: u64,
}

impl Default for CompactionBounds {
    fn default() -> Self {
        let inputs = CompactionSize {
            rows: limits::COMPACTION_ROWS,
            key_bytes: limits::COMPACTION_KEY_BYTES,
            bytes: limits::COMPACTION_BYTES,
        };
        Self { segments: limits::SEGMENTS_BEFORE_COMPACTION, inputs }
    }
}

impl CompactionBounds {
    /// The default sizes, with another limit for the number of segments.
    pub fn down_to(segments: usize) -> Self {
        Self { segments, ..Self::default() }
    }

    fn is_full(&self, segment: CompactionSize) -> bool {
        !segment.plus(segment).fits(self.inputs)
    }

    /// Returns the segments to merge next, ordered by size: either none or at least two.
    fn choose(&self, mut segments: Vec<(u64, SegmentInfo)>) -> Vec<(u64, SegmentInfo)> {
        segments.retain(|(_, segment)| !self.is_full(CompactionSize::of(segment)));
        if segments.len() <= self.segments.max(1) {
            return Vec::new();
        }
        segments.sort_by_key(|(number, segment)| (segment.rows, *number));
        let sizes: Vec<CompactionSize> =
            segments.iter().map(|(_, segment)| CompactionSize::of(segment)).collect();
        let chosen = self.choose_neighbours(&sizes);
        segments.drain(chosen).collect()
    }

    /// Chooses the group of neighbours that fits, and has the greatest ratio of its sum to its largest segment. `sizes`
    /// must be sorted by rows.
    fn choose_neighbours(&self, sizes: &[CompactionSize]) -> Range<usize> {
        let mut chosen = 0..0;
        // The sum and the largest segment of the chosen group, in rows.
        let mut best = (0_u128, 1_u128);
        for start in 0..sizes.len() {
            let mut sum = CompactionSize::default();
            let most = limits::SEGMENTS_BEFORE_COMPACTION.max(2);
            for (end, size) in sizes.iter().enumerate().skip(start).take(most) {
                sum = sum.plus(*size);
                if !sum.fits(self.inputs) {
                    break;
                }
                let (rows, largest) = (u128::from(sum.rows), u128::from(size.rows));
                if end > start && rows * best.1 > best.0 * largest {
                    best = (rows, largest);
                    chosen = start..end + 1;
                }
            }
        }
        chosen
    }
}

impl CompactionSize {
    fn of(segment: &SegmentInfo) -> Self {
        Self { rows: segment.rows, key_bytes: segment.key_index_bytes, bytes: segment.segment_bytes }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            rows: self.rows.saturating_add(other.rows),
            key_bytes: self.key_bytes.saturating_add(other.key_bytes),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    fn fits(self, bound: Self) -> bool {
        self.rows <= bound.rows && self.key_bytes <= bound.key_bytes && self.bytes <= bound.bytes
    }
}

/// The segments to merge.
pub(super) struct Inputs {
    partition: Partition,
    numbers: Vec<u64>,
    infos: Vec<SegmentInfo>,
    /// The schema of the newest view version.
    schema: ViewSchema,
    /// Protects the segments from removal until they are open.
    pin: Pin,
}

/// The result of a compaction without errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    /// The segments are merged.
    Done,
    /// The manifest changed in the meantime, so the output was discarded.
    InputsChanged,
    /// There is no disk space for the output without touching the reserve. Nothing was read.
    NoRoom,
    /// Some segments are lost. The next choice leaves them out.
    InputsLost,
}

impl Inputs {
    /// The numbers of the segments in the manifest.
    pub(super) fn numbers(&self) -> &[u64] {
        &self.numbers
    }

    fn size(&self) -> CompactionSize {
        self.infos.iter().fold(CompactionSize::default(), |sum, info| sum.plus(CompactionSize::of(info)))
    }
}

/// Merges segments. Clones share their lock.
#[derive(Clone)]
pub(crate) struct Compactor {
    pub(super) replica: Replica,
    /// Held during a compaction, because one at a time uses enough memory and disk space.
    lock: Arc<Mutex<()>>,
    lost: LostSegments,
}

/// Segments that were lost when they were to be merged, and when that was.
#[derive(Clone, Default)]
struct LostSegments(Arc<parking_lot::Mutex<BTreeMap<Hash, Instant>>>);

impl LostSegments {
    fn note(&self, segment: Hash) {
        tracing::warn!(%segment, "a segment is lost, so the others are merged without it");
        let mut lost = self.0.lock();
        lost.retain(|_, since| since.elapsed() < LOST_PAUSE);
        lost.insert(segment, Instant::now());
    }

    fn contains(&self, segment: &Hash) -> bool {
        self.0.lock().get(segment).is_some_and(|since| since.elapsed() < LOST_PAUSE)
    }
}

impl Compactor {
    pub(crate) fn new(replica: Replica) -> Self {
        Self { replica, lock: Arc::default(), lost: LostSegments::default() }
    }

    /// Merges some segments of a history if it has too many and there is disk space. Returns whether it did.
    ///
    /// # Errors
    /// Returns an error if a segment is damaged, or if the disk is full.
    pub(crate) async fn compact(&self, history: HistoryId, bounds: &CompactionBounds) -> Result<bool> {
        let _guard = self.lock().await;
        loop {
            let ranges = BucketRange::all().map(Some).chain([None]);
            let mut partitions = ranges.map(|range| Partition { history, range });
            let Some(inputs) = partitions.find_map(|partition| self.choose_inputs(partition, bounds)) else {
                return Ok(false);
            };
            match self.compact_inputs(inputs, Pause::none()).await? {
                Attempt::InputsLost => {}
                attempt => return Ok(attempt == Attempt::Done),
            }
        }
    }

    /// Waits for other compactions. Must be held from choosing the inputs until they are merged.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, ()> {
        self.lock.lock().await
    }

    /// Chooses what to merge next in a partition. Returns `None` if it does not have too many segments, not counting lost ones.
    pub(super) fn choose_inputs(&self, partition: Partition, bounds: &CompactionBounds) -> Option<Inputs> {
        let pin = self.replica.blobs.pin();
        let rows = self.replica.rows();
        let sealed = rows.history(partition.history)?.sealed.iter();
        let sealed = sealed.map(|(number, sealed)| (*number, &sealed.segment));
        let here =
            sealed.filter(|(_, info)| Partition::of(info) == partition && !self.lost.contains(&info.segment));
        let segments = bounds.choose(here.map(|(number, segment)| (number, segment.clone())).collect());
        if segments.is_empty() {
            return None;
        }
        let schema = rows.newest_view(partition.history)?.schema.clone();
        let (numbers, infos) = segments.into_iter().unzip();
        Some(Inputs { partition, numbers, infos, schema, pin })
    }

    /// Merges segments and replaces them in the manifest.
    ///
    /// # Errors
    /// Returns an error if a segment is damaged, or if the disk is full.
    pub(super) async fn compact_inputs(&self, inputs: Inputs, pause: Pause) -> Result<Attempt> {
        let size = inputs.size();
        let Inputs { partition: Partition { history, .. }, numbers, infos, schema, pin } = inputs;
        let blobs = &self.replica.blobs;
        // The output is about as large as the inputs.
        match blobs.check_space_for(size.bytes.saturating_add(size.key_bytes)) {
            Err(refusal) if refusal.kind() == ErrorKind::ResourceExhausted => {
                tracing::debug!(%history, %refusal, "no room to compact");
                return Ok(Attempt::NoRoom);
            }
            checked => checked?,
        }
        let (segments, rows) = (numbers.len() as i64, size.rows.cast_signed());
        let span = tracing::info_span!("compact", %history, segments, rows);
        let lease = blobs.lease();
        let (reader, writer, opening) = (blobs.clone(), blobs.new_blobs(&lease), infos.clone());
        let lost = self.lost.clone();
        let merging = spawn_low_priority(move || -> Result<Option<SegmentInfo>> {
            let mut opened: Vec<Arc<Segment>> = Vec::with_capacity(opening.len());
            for info in &opening {
                match reader.open_unless_lost(info)? {
                    Some(segment) => opened.push(segment),
                    None => lost.note(info.segment),
                }
            }
            drop(pin);
            if opened.len() < opening.len() {
                return Ok(None);
            }
            let runs: Vec<&dyn RowSource> = opened.iter().map(|segment| segment.as_ref() as _).collect();
            let merged = merge_runs(&writer, history, schema, &runs, |_, _| pause.on_row());
            match pause.has_stopped() {
                true => Err(Error::Cancelled),
                false => Ok(Some(merged?)),
            }
        });
        let Some(output) = merging.instrument(span.clone()).await?? else { return Ok(Attempt::InputsLost) };
        self.replica.written.add_rewritten([&output]);
        self.replica.commands.copy_replacements(&lease, std::slice::from_ref(&output)).await?;
        let old: Vec<Hash> = infos.iter().flat_map(|info| [info.segment, info.key_index]).collect();
        let retired = blobs.retire(old).await?;
        let committed = self.commit(history, numbers, &lease, output).instrument(span).await;
        retired.release(&committed);
        if !committed? {
            return Ok(Attempt::InputsChanged);
        }
        self.replica.remove_garbage().await?;
        Ok(Attempt::Done)
    }

    /// Replaces the inputs by the output in the manifest. Returns false if the manifest changed in the meantime.
    ///
    /// # Errors
    /// Returns an error if the output does not match the inputs, or if the command cannot be replicated.
    async fn commit(
        &self,
        history: HistoryId,
        inputs: Vec<u64>,
        lease: &Lease,
        output: SegmentInfo,
    ) -> Result<bool> {
        let commands = &self.replica.commands;
        let compact = Command::Compact(Compact { history, inputs, output });
        let agent = commands.agent(&system()).await?;
        match commands.propose_naming(lease, agent, None, compact, None).await {
            Err(Error::Refused(Refusal::SegmentsReplaced { .. })) => Ok(false),
            other => other.map(|_| true),
        }
    }
}

#[cfg(test)]
mod tests {
    use lineate_segment::segment::{SegmentCommit, TimeRange};
    use lineate_types::{Bucket, TimestampUs};
    use proptest::prelude::*;

    use super::*;
    use crate::small_store::{open, push};

    const BOUNDS: CompactionBounds = CompactionBounds {
        segments: 4,
        inputs: CompactionSize { rows: 1_000, key_bytes: 10_000, bytes: 100_000 },
    };

    fn segment(size: CompactionSize) -> SegmentInfo {
        let times = TimeRange { min: TimestampUs(0), max: TimestampUs(0) };
        SegmentInfo {
            segment: Hash::of(b"segment"),
            segment_bytes: size.bytes,
            key_index: Hash::of(b"index"),
            key_index_bytes: size.key_bytes,
            history: HistoryId(1),
            rows: size.rows,
            keys: 1,
            tombstones: 0,
            first_bucket: Bucket(0),
            last_bucket: Bucket(0),
            event_times: times,
            created_times: None,
            commit: SegmentCommit::Column(times),
        }
    }

    fn sum(segments: &[(u64, SegmentInfo)]) -> CompactionSize {
        segments.iter().fold(CompactionSize::default(), |sum, (_, info)| sum.plus(CompactionSize::of(info)))
    }

    /// Seals segments one by one and compacts after each, as a node does. Returns the remaining segments, and the
    /// number of rows that compactions wrote.
    fn run(sealed: &[CompactionSize], bounds: &CompactionBounds) -> (Vec<(u64, SegmentInfo)>, u64) {
        let (mut there, mut next, mut written) = (Vec::new(), 0, 0);
        for size in sealed {
            there.push((next, segment(*size)));
            next += 1;
            loop {
                let inputs = bounds.choose(there.clone());
                if inputs.is_empty() {
                    break;
                }
                let size = sum(&inputs);
                assert!(inputs.len() >= 2 && size.fits(bounds.inputs), "{size:?}");
                written += size.rows;
                there.retain(|(number, _)| inputs.iter().all(|(input, _)| input != number));
                there.push((next, segment(size)));
                next += 1;
            }
            let open = there.iter().filter(|(_, info)| !bounds.is_full(CompactionSize::of(info))).count();
            assert!(open <= bounds.segments, "{open} segments could be merged");
        }
        (there, written)
    }

    proptest! {
        #[test]
        fn compactions_respect_limits_and_leave_few_segments(
            sizes in prop::collection::vec((1_u64..1_500, 1_u64..15_000, 1_u64..150_000), 1..60)
        ) {
            let of = |(rows, key_bytes, bytes): &(u64, u64, u64)| {
                CompactionSize { rows: *rows, key_bytes: *key_bytes, bytes: *bytes }
            };
            let sizes: Vec<CompactionSize> = sizes.iter().map(of).collect();
            let (left, _) = run(&sizes, &BOUNDS);
            let rows: u64 = sizes.iter().map(|size| size.rows).sum();
            prop_assert_eq!(sum(&left).rows, rows);
        }
    }

    #[test]
    fn compaction_rewrites_each_row_only_a_few_times() {
        let sizes = vec![CompactionSize { rows: 10, key_bytes: 1, bytes: 1 }; 4_096];
        let inputs = CompactionSize { rows: 16_384, key_bytes: u64::MAX, bytes: u64::MAX };
        let (left, written) = run(&sizes, &CompactionBounds { segments: 8, inputs });
        assert!(left.len() <= 8 + 40_960 / 8_192, "{} segments are left", left.len());
        assert!(written <= 6 * 40_960, "{written} rows were written for 40,960");
    }

    #[test]
    fn huge_segments_do_not_block_the_merging_of_others() {
        let huge = CompactionSize { rows: u64::MAX, key_bytes: u64::MAX, bytes: u64::MAX };
        let small = CompactionSize { rows: 1, key_bytes: 1, bytes: 1 };
        let (left, _) = run(&[huge, small, huge, small, small, small, small, small], &BOUNDS);
        assert_eq!(left.iter().filter(|(_, info)| info.rows == u64::MAX).count(), 2);
        assert!(left.len() <= 2 + BOUNDS.segments);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn incomplete_compactions_are_rejected_and_outdated_ones_ignored() {
        let dir = tempfile::tempdir().expect("a directory");
        let node = open(dir.path().to_owned()).await;
        let mut history = HistoryId(0);
        for _ in 0..2 {
            history = push(&node).await;
            node.sealer().seal(&[history], TimestampUs::MAX).await.expect("seals");
        }
        let compactor = node.compactor();
        let are_there = |numbers: &[u64]| {
            let rows = compactor.replica.rows();
            let sealed = &rows.history(history).expect("has rows").sealed;
            numbers.iter().all(|number| sealed.contains_key(number))
        };
        let partition = {
            let rows = compactor.replica.rows();
            let sealed = rows.history(history).and_then(|history| history.sealed.values().next());
            Partition::of(&sealed.expect("two segments").segment)
        };
        let inputs = compactor.choose_inputs(partition, &CompactionBounds::down_to(1)).expect("two segments");
        let (numbers, one) = (inputs.numbers.clone(), inputs.infos.first().expect("two").clone());
        let commit = async |output: SegmentInfo| {
            let lease = compactor.replica.blobs.lease();
            compactor.commit(history, numbers.clone(), &lease, output).await
        };
        let refused = commit(one.clone()).await.expect_err("it lacks the row of the other");
        assert_eq!(refused.kind(), ErrorKind::Conflict, "{refused}");
        assert!(are_there(&numbers), "nothing was lost");
        assert_eq!(compactor.compact_inputs(inputs, Pause::none()).await.expect("merges"), Attempt::Done);
        assert!(!are_there(&numbers));
        assert!(!commit(one).await.expect("they are merged already"));
        node.shutdown().await.expect("stops");
    }
}
