//! A thread pool that sorts and writes the segments of a bulk load.
//!
//! A few threads sort and write one segment after the other, so they use the same memory again. They are started one by one, because a
//! small load needs few. Each segment waits for the disk in a thread of its own.
//!
//! Invariants:
//! - all queued and active sorters together take at most the pool's share of [`POOL_BYTES`], unless there is only one;
//! - segments are ordered by the time at which their rows were queued, not by the time at which they were written;
//! - after a failure, no further segment is started.

use std::{
    collections::{BTreeMap, VecDeque},
    panic::resume_unwind,
    sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError},
    thread::{self, Scope, ScopedJoinHandle},
};

use arrow::datatypes::SchemaRef;
use lineate_segment::{
    run::{RunKeys, RunSorter},
    schema::ViewSchema,
    segment::{CommitSource, SegmentInfo, UnsyncedSegment, write_run_unsynced},
};
use lineate_storage::blob::BlobStore;
use lineate_types::{HistoryId, TimestampUs, limits};

use lineate_replica::{Error, MemoryLimit, Result};

use crate::collapsed_events::count_collapsed;

/// The memory of all queued and active sorters.
pub(crate) const POOL_BYTES: usize = limits::SORT_BYTES / 8 * 3;

/// Where to write segments, and for which view.
pub struct Target<'a> {
    /// Where the files go.
    pub blobs: &'a dyn BlobStore,
    /// The history of the rows.
    pub history: HistoryId,
    /// Their columns.
    pub schema: ViewSchema,
}

/// The queue of the pool.
pub(crate) struct SegmentPool {
    /// The maximum number of threads that sort and write at a time.
    sorting_threads: usize,
    /// The number of pools that share the memory of one load.
    shares: usize,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The number of threads that were started.
    threads: usize,
    waiting: VecDeque<Job>,
    /// The size of all queued and active sorters.
    bytes: usize,
    /// The number of sorters queued so far.
    jobs: usize,
    /// Finished segments, by the number of their job.
    written: BTreeMap<usize, SegmentInfo>,
    /// Rows with the same key and times as a later row of their segment.
    replaced: u64,
    /// The columns that tell events with the same key and times apart, if `replaced` considers them.
    event_ids: Option<SchemaRef>,
    failure: Option<Error>,
    /// Whether the threads should end.
    closed: bool,
}

struct Job {
    number: usize,
    sorter: RunSorter,
}

/// The progress of the pool: finished segments, and all segments queued so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// The segments that are written.
    pub segments: usize,
    /// All that were queued.
    pub of: usize,
}

impl SegmentPool {
    /// Starts the threads and runs `work`, which queues sorters and waits for them. At most `threads` sort and write at a time. Returns the
    /// segments, and the result of `work`.
    ///
    /// # Errors
    /// Returns the error of `work`.
    pub(crate) fn run<T>(
        target: &Target<'_>,
        threads: usize,
        work: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<(Vec<SegmentInfo>, T)> {
        let (segments, _, result) = Self::run_with_copies(target, &[], threads, |pool, _| work(pool))?;
        Ok((segments, result))
    }

    /// Like [`Self::run`], with another pool for each copy of the rows. All pools together take the memory of one. Also returns the
    /// segments of each copy.
    ///
    /// # Errors
    /// Returns the error of `work`.
    pub(crate) fn run_with_copies<T>(
        target: &Target<'_>,
        copies: &[Target<'_>],
        threads: usize,
        work: impl FnOnce(&Self, &[Self]) -> Result<T>,
    ) -> Result<(Vec<SegmentInfo>, Vec<Vec<SegmentInfo>>, T)> {
        let new = || Self {
            sorting_threads: threads.max(1),
            shares: 1 + copies.len(),
            state: Mutex::new(State { threads: 1, ..State::default() }),
            changed: Condvar::new(),
        };
        let (pool, of_copies) = (new(), copies.iter().map(|_| new()).collect::<Vec<_>>());
        let result = thread::scope(|scope| {
            let pools = [(&pool, target)].into_iter().chain(of_copies.iter().zip(copies));
            let started = pools.map(|(pool, target)| {
                scope.spawn(move || pool.write_all(scope, target));
                Closing(pool)
            });
            let _closing: Vec<Closing<'_>> = started.collect();
            work(&pool, &of_copies)
        })?;
        Ok((pool.into_segments(), of_copies.into_iter().map(Self::into_segments).collect(), result))
    }

    fn into_segments(self) -> Vec<SegmentInfo> {
        self.state.into_inner().unwrap_or_else(PoisonError::into_inner).written.into_values().collect()
    }

    /// The number of pools that share the memory of one load.
    pub(crate) fn shares(&self) -> usize {
        self.shares
    }

    /// The number of sorters queued so far.
    pub(crate) fn queued(&self) -> usize {
        self.lock().jobs
    }

    /// The usual number of threads that sort and write at a time.
    pub(crate) fn threads() -> usize {
        // Linux answers from several files, which is slow beside a small load.
        static CORES: LazyLock<usize> =
            LazyLock::new(|| thread::available_parallelism().map_or(1, usize::from));
        (*CORES).min(limits::LOAD_THREADS)
    }

    /// Queues a sorter. Blocks while the others take too much memory.
    ///
    /// # Errors
    /// Returns an error if a segment could not be written.
    pub(crate) fn write(&self, sorter: RunSorter) -> Result<()> {
        let bytes = sorter.sorting_bytes();
        let most_bytes = MemoryLimit::get().scale(POOL_BYTES) / self.shares;
        let mut state = self.lock();
        while state.failure.is_none() && state.bytes > 0 && state.bytes + bytes > most_bytes {
            state = self.wait(state);
        }
        state.check()?;
        let number = state.jobs;
        state.jobs += 1;
        state.bytes += bytes;
        state.waiting.push_back(Job { number, sorter });
        self.changed.notify_all();
        Ok(())
    }

    /// Waits until all queued sorters are written. Calls `on_segment` immediately and after each change, and stops if
    /// it returns an error.
    ///
    /// # Errors
    /// Returns an error if a segment could not be written, or the error of `on_segment`.
    pub(crate) fn wait_for_all(&self, mut on_segment: impl FnMut(Written) -> Result<()>) -> Result<()> {
        let mut told = None;
        let mut state = self.lock();
        loop {
            state.check()?;
            let written = Written { segments: state.written.len(), of: state.jobs };
            if told == Some(written) {
                state = self.wait(state);
                continue;
            }
            drop(state);
            on_segment(written)?;
            if written.segments == written.of {
                return Ok(());
            }
            told = Some(written);
            state = self.lock();
        }
    }

    /// The number of rows that are never returned, because a later one of the load has the same key and times. If the rows of a range of
    /// buckets did not fit into one segment, some of them may not be counted.
    pub(crate) fn replaced(&self) -> u64 {
        self.lock().replaced
    }

    /// Lets [`Self::replaced`] count only rows that also have the id of the later row, and other values.
    pub(crate) fn set_event_ids(&self, ids: SchemaRef) {
        self.lock().event_ids = Some(ids);
    }

    /// The loop of a thread. Each job starts another thread, unless there are enough.
    fn write_all<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, target: &'scope Target<'_>) {
        let mut syncing: VecDeque<ScopedJoinHandle<'scope, ()>> = VecDeque::new();
        let mut state = self.lock();
        loop {
            if let Some(Job { number, sorter }) = state.waiting.pop_front() {
                let is_another_needed = state.threads < self.sorting_threads;
                state.threads += usize::from(is_another_needed);
                let event_ids = state.event_ids.clone();
                drop(state);
                let writing = Writing { pool: self, outcome: Err(Error::Internal(PANICKED.into())) };
                if is_another_needed {
                    scope.spawn(move || self.write_all(scope, target));
                }
                let sorting = Sorting { pool: self, bytes: sorter.sorting_bytes() };
                let written = target.write(sorter, event_ids.as_ref());
                drop(sorting);
                match written {
                    Ok(written) => syncing.push_back(scope.spawn(move || writing.sync(number, written))),
                    Err(error) => writing.end(Err(error)),
                }
                if syncing.len() > limits::LOAD_SYNCS / self.sorting_threads
                    && let Some(oldest) = syncing.pop_front()
                {
                    oldest.join().unwrap_or_else(|panic| resume_unwind(panic));
                }
                state = self.lock();
            } else if state.closed {
                return;
            } else {
                state = self.wait(state);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        self.changed.wait(state).unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn check(&mut self) -> Result<()> {
        self.failure.take().map_or(Ok(()), Err)
    }
}

impl Target<'_> {
    /// Sorts rows and writes them to a segment. Also counts those with the same key and times as a later row.
    fn write(&self, sorter: RunSorter, event_ids: Option<&SchemaRef>) -> Result<(UnsyncedSegment, u64)> {
        // The commit time is not known yet. It will be in the manifest.
        let run = sorter.finish(TimestampUs::MAX)?;
        let tied = count_replaced(run.run_keys());
        let replaced = match event_ids {
            Some(ids) if tied > 0 => count_collapsed(&run, &self.schema, ids)?,
            _ => tied,
        };
        let (schema, commit) = (self.schema.clone(), CommitSource::Manifest);
        Ok((write_run_unsynced(self.blobs, self.history, schema, &run, commit, None)?, replaced))
    }
}

/// Counts the rows with the same key and times as the next row.
fn count_replaced(run: &RunKeys) -> u64 {
    if run.times().event.array_windows::<2>().all(|[time, next]| time != next) {
        return 0;
    }
    let is_replaced = |(entry, next): &(usize, usize)| {
        run.event_time(*entry) == run.event_time(*next) && run.created_time(*entry) == run.created_time(*next)
    };
    let replaced = |position: usize| {
        let entries = run.rows_of(position);
        entries.clone().zip(entries.skip(1)).filter(is_replaced).count()
    };
    (0..run.keys().len()).map(replaced).sum::<usize>() as u64
}

/// The error of a segment if its thread panicked.
const PANICKED: &str = "the thread that writes a segment panicked";

/// A sorter whose rows are being sorted and written. On drop, its memory is free.
struct Sorting<'a> {
    pool: &'a SegmentPool,
    bytes: usize,
}

impl Drop for Sorting<'_> {
    fn drop(&mut self) {
        let mut state = self.pool.lock();
        state.bytes = state.bytes.saturating_sub(self.bytes);
        self.pool.changed.notify_all();
    }
}

/// A segment that is being written. Reports its outcome on drop, even if the thread panics.
struct Writing<'a> {
    pool: &'a SegmentPool,
    /// The number of the job, the segment, and the rows that later ones replace.
    outcome: Result<(usize, (SegmentInfo, u64))>,
}

impl Writing<'_> {
    /// Waits until the segment of a job is durable.
    fn sync(self, number: usize, (segment, replaced): (UnsyncedSegment, u64)) {
        self.end(segment.sync().map(|segment| (number, (segment, replaced))).map_err(Error::from));
    }

    fn end(mut self, outcome: Result<(usize, (SegmentInfo, u64))>) {
        self.outcome = outcome;
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        let outcome = std::mem::replace(&mut self.outcome, Err(Error::Internal(PANICKED.into())));
        let mut state = self.pool.lock();
        match outcome {
            Ok((number, (segment, replaced))) => {
                state.replaced += replaced;
                state.written.insert(number, segment);
            }
            Err(error) => {
                state.failure.get_or_insert(error);
                state.waiting.clear();
            }
        }
        self.pool.changed.notify_all();
    }
}

/// Ends the threads on drop, and discards sorters that are still queued.
struct Closing<'a>(&'a SegmentPool);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.closed = true;
        state.waiting.clear();
        self.0.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{self, Write},
        sync::Arc,
        time::Duration,
    };

    use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch, TimestampMicrosecondArray};
    use lineate_storage::blob::{BlobFault, BlobFile, BlobWriter, MemBlobs, StagedBlob};
    use lineate_types::{
        BucketRange, ErrorKind, HasKind, Hash, KeyColumn, KeyType, Name, ViewDefinition, ViewId,
    };

    use super::{
        super::range_writer::{RangeWriter, WriterBounds},
        *,
    };

    const RANGES: usize = limits::BUCKET_RANGES as usize;
    const BATCHES: i64 = 5;
    const BATCH_ROWS: i64 = 500;
    /// Even a small load has one segment per range.
    const SPLIT: WriterBounds =
        WriterBounds { buffer_bytes: 0, sorter_bytes: 1 << 20, segment_bytes: 1 << 20, slice_bytes: 1 << 20 };

    fn schema() -> ViewSchema {
        let name = |text: &str| Name::new(text).expect("a name");
        ViewSchema::of(&ViewDefinition {
            id: ViewId(1),
            history: HistoryId(1),
            project: name("p"),
            name: name("v"),
            version: 1,
            entity: name("e"),
            keys: vec![KeyColumn { name: name("k"), key_type: KeyType::Int64 }],
            event_time: name("at"),
            created_time: None,
            ttl: None,
            retention: None,
            identity: None,
            computation: None,
            files: None,
            naive_times_are_utc: false,
            sources: None,
            features: Vec::new(),
            revision: lineate_types::Revision::FIRST,
        })
    }

    fn batch(schema: &ViewSchema, number: i64) -> RecordBatch {
        let rows = number * BATCH_ROWS..(number + 1) * BATCH_ROWS;
        let columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from_iter_values(rows.clone().map(|row| row % 97))),
            Arc::new(
                TimestampMicrosecondArray::from_iter_values(rows.map(|row| row * 7 % 1_000))
                    .with_timezone("UTC"),
            ),
            Arc::new(BooleanArray::from(vec![false; BATCH_ROWS as usize])),
        ];
        RecordBatch::try_new(schema.arrow().clone(), columns).expect("canonical")
    }

    type Loaded = Result<(Vec<SegmentInfo>, Vec<Written>)>;

    fn load(blobs: &dyn BlobStore, threads: usize, bounds: WriterBounds) -> Loaded {
        let target = Target { blobs, history: HistoryId(1), schema: schema() };
        SegmentPool::run(&target, threads, |pool| {
            let mut writer = RangeWriter::with_bounds(pool, &target.schema, bounds);
            (0..BATCHES).try_for_each(|number| writer.push(&batch(&target.schema, number)))?;
            let mut told = Vec::new();
            writer.finish(|written| {
                told.push(written);
                Ok(())
            })?;
            Ok(told)
        })
    }

    /// A store whose first blob is stored only when another one is complete, too.
    #[derive(Clone, Default)]
    struct SlowBlobs {
        blobs: MemBlobs,
        complete: Arc<(Mutex<usize>, Condvar)>,
    }

    struct SlowWriter {
        store: SlowBlobs,
        writer: Box<dyn BlobWriter>,
    }

    impl BlobStore for SlowBlobs {
        fn writer(&self) -> lineate_storage::Result<Box<dyn BlobWriter>> {
            Ok(Box::new(SlowWriter { store: self.clone(), writer: self.blobs.writer()? }))
        }

        fn open(&self, hash: &Hash) -> lineate_storage::Result<Arc<dyn BlobFile>> {
            self.blobs.open(hash)
        }

        fn delete(&self, hash: &Hash) -> lineate_storage::Result<()> {
            self.blobs.delete(hash)
        }

        fn list(
            &self,
            visit: &mut dyn FnMut(Hash, u64) -> lineate_storage::Result<()>,
        ) -> lineate_storage::Result<()> {
            self.blobs.list(visit)
        }
    }

    impl Write for SlowWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.writer.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            self.writer.flush()
        }
    }

    impl BlobWriter for SlowWriter {
        fn stage(self: Box<Self>) -> lineate_storage::Result<Box<dyn StagedBlob>> {
            let Self { store, writer } = *self;
            let (complete, changed) = &*store.complete;
            let mut count = complete.lock().expect("not poisoned");
            *count += 1;
            changed.notify_all();
            let deadline = Duration::from_secs(60);
            let waited = changed.wait_timeout_while(count, deadline, |count| *count < 2);
            assert!(!waited.expect("not poisoned").1.timed_out(), "no other blob was completed");
            writer.stage()
        }
    }

    #[test]
    fn rows_are_sorted_while_a_segment_waits_for_the_disk() {
        let (segments, _) = load(&SlowBlobs::default(), 1, SPLIT).expect("loads");
        assert_eq!(segments.len(), RANGES);
    }

    #[test]
    fn segments_do_not_depend_on_the_number_of_threads() {
        let (alone, told) = load(&MemBlobs::new(), 1, SPLIT).expect("loads");
        assert_eq!(alone.len(), RANGES);
        for (range, segment) in BucketRange::all().zip(&alone) {
            assert_eq!([segment.first_bucket.range(), segment.last_bucket.range()], [range, range]);
        }
        assert_eq!(told.last(), Some(&Written { segments: RANGES, of: RANGES }));
        for threads in 2..=4 {
            assert_eq!(load(&MemBlobs::new(), threads, SPLIT).expect("loads").0, alone, "{threads} threads");
        }
    }

    #[test]
    fn a_small_load_becomes_one_segment() {
        let (segments, _) = load(&MemBlobs::new(), 2, WriterBounds::default()).expect("loads");
        let rows: Vec<u64> = segments.iter().map(|segment| segment.rows).collect();
        assert_eq!(rows, [(BATCHES * BATCH_ROWS) as u64]);
    }

    #[test]
    fn large_loads_have_several_segments_per_range() {
        let rows = (BATCHES * BATCH_ROWS) as u64;
        let all = WriterBounds { buffer_bytes: 2_000, slice_bytes: 2_000, ..SPLIT };
        // All sorters together hold too much, or a single one.
        for bounds in
            [WriterBounds { sorter_bytes: 30_000, ..all }, WriterBounds { segment_bytes: 3_000, ..all }]
        {
            let (segments, _) = load(&MemBlobs::new(), 1, bounds).expect("loads");
            assert_eq!(segments.iter().map(|segment| segment.rows).sum::<u64>(), rows);
            assert!(segments.len() > RANGES, "{bounds:?}: {} segments", segments.len());
            for threads in 2..=4 {
                let loaded = load(&MemBlobs::new(), threads, bounds).expect("loads");
                assert_eq!(loaded.0, segments, "{bounds:?} with {threads} threads");
            }
        }
    }

    #[test]
    fn segments_keep_the_order_of_their_rows() {
        let (blobs, schema) = (MemBlobs::new(), schema());
        let target = Target { blobs: &blobs, history: HistoryId(1), schema: schema.clone() };
        let sizes = [BATCHES, 1, 3, 2];
        let written = SegmentPool::run(&target, 4, |pool| {
            for batches in sizes {
                let mut sorter = RunSorter::new(schema.clone());
                for number in 0..batches {
                    let ordinals: Vec<i64> = (number * BATCH_ROWS..(number + 1) * BATCH_ROWS).collect();
                    sorter.push(&batch(&schema, number), ordinals.into_iter())?;
                }
                pool.write(sorter)?;
            }
            pool.wait_for_all(|_| Ok(()))
        });
        let rows: Vec<u64> = written.expect("writes").0.iter().map(|segment| segment.rows).collect();
        assert_eq!(rows, sizes.map(|batches| (batches * BATCH_ROWS) as u64));
    }

    #[test]
    fn a_failed_write_stops_the_load() {
        for threads in 1..=4 {
            let blobs = MemBlobs::new();
            blobs.inject([BlobFault::None, BlobFault::None, BlobFault::None, BlobFault::Full]);
            let error = load(&blobs, threads, SPLIT).expect_err("the disk is full");
            assert_eq!(error.kind(), ErrorKind::ResourceExhausted, "{error}");
        }
    }

    #[test]
    fn an_error_in_the_callback_stops_the_load() {
        let blobs = MemBlobs::new();
        let target = Target { blobs: &blobs, history: HistoryId(1), schema: schema() };
        let result = SegmentPool::run(&target, 2, |pool| {
            let mut writer = RangeWriter::new(pool, &target.schema);
            writer.push(&batch(&target.schema, 0))?;
            writer.finish(|_| Err(Error::Cancelled))
        });
        assert!(matches!(result, Err(Error::Cancelled)));
    }
}
