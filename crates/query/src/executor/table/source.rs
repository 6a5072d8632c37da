//! Gets the rows of a scan. Everything here blocks.
//!
//! Most rows of a large history are in segments that are read as they are. The executor reads these from their files, which saves
//! copying them between the processes. The host reads all other rows, and all segments that cannot be opened here: those on other nodes,
//! in an object store, or removed meanwhile. If one turns out to be damaged, the host repairs it, and the executor reads on.

use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use arrow::{
    array::{RecordBatch, RecordBatchOptions, make_array},
    datatypes::SchemaRef,
};
use datafusion::common::scalar::copy_array_data;
use lineate_segment::segment::{ReadCounts, Segment, SegmentInfo};
use lineate_types::{ErrorKind, HasKind};

use super::labels::Labels;
use crate::{
    BATCH_ROWS, Error, Result,
    executor::{host::unexpected, session::Session},
    once::Once,
    protocol::{Call, Part, Reads, Reply, ScanInfo, ToHost},
};

/// The host is told about rows from segments when there are so many.
const REPORTED_ROWS: usize = 16 * BATCH_ROWS;

/// Takes rows. It fails if nothing reads them any more.
pub(super) type Take<'t> = dyn FnMut(RecordBatch) -> Result<()> + 't;

/// The rows of a scan, in one or more parts.
pub(super) struct Source {
    pub(super) info: ScanInfo,
    pub(super) schema: SchemaRef,
    /// Whether its rows are the result of the query. Then those of the host go to the client directly.
    pub(super) is_result: AtomicBool,
    session: Arc<Session>,
    labels: Option<Labels>,
    /// `None` if the scan has no such segments.
    segments: Once<Option<OwnSegments>>,
    own_reads: Arc<ReadCounts>,
    host_reads: Mutex<Reads>,
}

/// The segments that the executor reads.
struct OwnSegments {
    /// The columns of the scan, as they are stored.
    stored: SchemaRef,
    /// Each with its place in the scan.
    open: Vec<(usize, Segment)>,
}

impl Source {
    pub(super) fn new(
        session: Arc<Session>,
        info: ScanInfo,
        schema: SchemaRef,
        labels: Option<Labels>,
    ) -> Self {
        Self {
            info,
            schema,
            is_result: AtomicBool::new(false),
            session,
            labels,
            segments: Once::default(),
            own_reads: Arc::default(),
            host_reads: Mutex::default(),
        }
    }

    /// Reads the rows of a part, at most `limit`.
    ///
    /// # Errors
    /// The rows cannot be read, or `take` fails.
    pub(super) fn read(&self, number: usize, limit: Option<usize>, take: &mut Take<'_>) -> Result<()> {
        let is_result = self.is_result.load(Ordering::Relaxed);
        let mut part = Part { scan: self.info.number, number, limit, is_result, ..Part::default() };
        if let Some(labels) = &self.labels {
            return self.join(labels, part, take);
        }
        // With a limit, the host returns the first rows in the order of keys.
        if limit.is_none()
            && let Some(segments) = self.segments.get(|| self.open_segments())?.as_ref()
        {
            self.read_segments(segments, &part, take)?;
            part.except = segments.open.iter().map(|(place, _)| *place).collect();
        }
        self.read_from_host(part, None, take)
    }

    /// What was read of segments so far, for all parts. `None` if the rows are elsewhere.
    pub(super) fn reads(&self) -> Option<Reads> {
        let Reads { pages, bytes } = *self.host_reads.lock().unwrap_or_else(PoisonError::into_inner);
        let all = Reads { pages: pages + self.own_reads.pages(), bytes: bytes + self.own_reads.bytes() };
        self.info.counts_reads.then_some(all)
    }

    fn join(&self, labels: &Labels, mut part: Part, take: &mut Take<'_>) -> Result<()> {
        let (mut computed, mut left) = (labels.start()?, part.limit.unwrap_or(usize::MAX));
        while let Some(batch) = computed.next(left, take)? {
            self.read_from_host(part.clone(), Some(&batch), take)?;
            left -= batch.num_rows();
            part.first_label += batch.num_rows() as u64;
        }
        Ok(())
    }

    fn read_from_host(&self, part: Part, labels: Option<&RecordBatch>, take: &mut Take<'_>) -> Result<()> {
        let reads = self.session.host.read(part, labels, &mut |batch| take(with_own_buffers(&batch)?))?;
        // The host counts for all parts, which end in any order.
        let mut known = self.host_reads.lock().unwrap_or_else(PoisonError::into_inner);
        *known = Reads { pages: known.pages.max(reads.pages), bytes: known.bytes.max(reads.bytes) };
        Ok(())
    }

    fn open_segments(&self) -> Result<Option<OwnSegments>> {
        let (Reply::Segments(segments), stored) =
            self.session.host.call(Call::Segments(self.info.number), None)?
        else {
            return Err(unexpected());
        };
        let open = |(place, info): (usize, SegmentInfo)| {
            Some((place, Segment::open(&self.session.blobs, &info).ok()?.counting(&self.own_reads)))
        };
        let open = segments.into_iter().filter_map(open).collect();
        Ok(stored.map(|stored| OwnSegments { stored: stored.schema(), open }))
    }

    fn read_segments(&self, segments: &OwnSegments, part: &Part, take: &mut Take<'_>) -> Result<()> {
        let (buckets, mut unreported) = (part.buckets(self.info.size.parts), 0);
        let report = |rows: usize| self.session.host.send(&ToHost::Scanned(rows), None);
        for (_, segment) in &segments.open {
            let mut left = segment.info().share_of(&buckets);
            let mut read = |segment: &Segment| {
                segment.read_rows(left.clone(), &segments.stored, BATCH_ROWS, |stored| {
                    left.start += stored.num_rows() as u32;
                    unreported += stored.num_rows();
                    if unreported >= REPORTED_ROWS {
                        report(std::mem::take(&mut unreported))?;
                    }
                    let options = RecordBatchOptions::new().with_row_count(Some(stored.num_rows()));
                    take(RecordBatch::try_new_with_options(
                        self.schema.clone(),
                        stored.columns().to_vec(),
                        &options,
                    )?)
                })
            };
            match read(segment) {
                Err(Error::Segment(damage)) if damage.kind() == ErrorKind::Corrupt => {
                    let info = segment.info();
                    self.session.host.call(Call::Repair(info.key_index), None)?;
                    self.session.host.call(Call::Repair(info.segment), None)?;
                    read(&Segment::open(&self.session.blobs, info)?.counting(&self.own_reads))?;
                }
                outcome => outcome?,
            }
        }
        report(unreported)
    }
}

/// Copies a batch from the host. All its columns are in one buffer, and operators would count the size of that for each.
fn with_own_buffers(batch: &RecordBatch) -> Result<RecordBatch> {
    let columns = batch.columns().iter().map(|column| make_array(copy_array_data(&column.to_data())));
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    Ok(RecordBatch::try_new_with_options(batch.schema(), columns.collect(), &options)?)
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.info.shown)
    }
}
