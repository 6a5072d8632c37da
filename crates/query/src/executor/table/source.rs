//! Gets the rows of a scan. Everything here blocks.
//!
//! Most rows of a large history are in segments that are read as they are, and for a large view the host marks the latest ones. The
//! executor reads these from their files, which saves copying them between the processes. The host reads all other rows, and all segments
//! that cannot be opened here: those on other nodes, in an object store, or removed meanwhile. If one turns out to be damaged, the host
//! repairs it, and the executor reads on.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use arrow::{
    array::{AsArray, RecordBatch, RecordBatchOptions, make_array},
    datatypes::SchemaRef,
};
use datafusion::common::scalar::copy_array_data;
use lineate_segment::{
    merge::MarkedRows,
    segment::{ReadCounts, Segment, SegmentInfo},
};
use lineate_types::{ErrorKind, HasKind};

use super::labels::Labels;
use crate::{
    BATCH_ROWS, Error, Result,
    executor::{host::unexpected, session::Session},
    once::Once,
    protocol::{Call, Part, Reads, Reply, ScanInfo, Segments, ToHost, required},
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
    /// By their places in the scan.
    open: BTreeMap<usize, Segment>,
    /// Whether all their rows are wanted. Otherwise the host marks some.
    are_whole: bool,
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
            && let Some(own) = self.segments.get(|| self.open_segments())?.as_ref()
        {
            if own.are_whole {
                self.read_whole(own, &part, take)?;
            }
            part.except = own.open.keys().copied().collect();
            return self.read_from_host(part, None, Some(own), take);
        }
        self.read_from_host(part, None, None, take)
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
            self.read_from_host(part.clone(), Some(&batch), None, take)?;
            left -= batch.num_rows();
            part.first_label += batch.num_rows() as u64;
        }
        Ok(())
    }

    /// `own` are the segments of [`Part::except`].
    fn read_from_host(
        &self,
        part: Part,
        labels: Option<&RecordBatch>,
        own: Option<&OwnSegments>,
        take: &mut Take<'_>,
    ) -> Result<()> {
        let reads = self.session.host.read(part, labels, &mut |reply, batch| match reply {
            Reply::Marked { place, first } => {
                let marks = required(batch.columns().first().and_then(|column| column.as_boolean_opt()))?;
                let marked = MarkedRows { first, marks: marks.values().clone() };
                self.read_marked(required(own)?, place, marked, take)
            }
            _ => take(with_own_buffers(&batch)?),
        })?;
        // The host counts for all parts, which end in any order.
        let mut known = self.host_reads.lock().unwrap_or_else(PoisonError::into_inner);
        *known = Reads { pages: known.pages.max(reads.pages), bytes: known.bytes.max(reads.bytes) };
        Ok(())
    }

    fn open_segments(&self) -> Result<Option<OwnSegments>> {
        let (Reply::Segments(Segments { listed, are_whole }), stored) =
            self.session.host.call(Call::Segments(self.info.number), None)?
        else {
            return Err(unexpected());
        };
        // The host finds these rows, and has the shorter way to the client.
        if !are_whole && self.is_result.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let open = |(place, info): (usize, SegmentInfo)| {
            Some((place, Segment::open(&self.session.blobs, &info).ok()?.counting(&self.own_reads)))
        };
        let open = listed.into_iter().filter_map(open).collect();
        Ok(stored.map(|stored| OwnSegments { stored: stored.schema(), open, are_whole }))
    }

    fn read_whole(&self, own: &OwnSegments, part: &Part, take: &mut Take<'_>) -> Result<()> {
        let buckets = part.buckets(self.info.size.parts);
        for segment in own.open.values() {
            let mut left = segment.info().share_of(&buckets);
            self.read_segment(segment, take, |segment, pass_on| {
                segment.read_rows(left.clone(), &own.stored, BATCH_ROWS, |stored| {
                    left.start += stored.num_rows() as u32;
                    pass_on(stored)
                })
            })?;
        }
        Ok(())
    }

    fn read_marked(
        &self,
        own: &OwnSegments,
        place: usize,
        mut marked: MarkedRows,
        take: &mut Take<'_>,
    ) -> Result<()> {
        self.read_segment(required(own.open.get(&place))?, take, |segment, pass_on| {
            marked.read(segment, &own.stored, BATCH_ROWS, pass_on)
        })
    }

    /// Passes on the rows that `read` gets from a segment. After a repair, `read` is called again for the rest.
    fn read_segment(
        &self,
        segment: &Segment,
        take: &mut Take<'_>,
        mut read: impl FnMut(&Segment, &mut dyn FnMut(&RecordBatch) -> Result<()>) -> Result<()>,
    ) -> Result<()> {
        let report = |rows: usize| self.session.host.send(&ToHost::Scanned(rows), None);
        let mut unreported = 0;
        let mut pass_on = |stored: &RecordBatch| -> Result<()> {
            unreported += stored.num_rows();
            if unreported >= REPORTED_ROWS {
                report(std::mem::take(&mut unreported))?;
            }
            let options = RecordBatchOptions::new().with_row_count(Some(stored.num_rows()));
            take(RecordBatch::try_new_with_options(self.schema.clone(), stored.columns().to_vec(), &options)?)
        };
        match read(segment, &mut pass_on) {
            Err(Error::Segment(damage)) if damage.kind() == ErrorKind::Corrupt => {
                let info = segment.info();
                self.session.host.call(Call::Repair(info.key_index), None)?;
                self.session.host.call(Call::Repair(info.segment), None)?;
                read(&Segment::open(&self.session.blobs, info)?.counting(&self.own_reads), &mut pass_on)?;
            }
            outcome => outcome?,
        }
        if unreported > 0 { report(unreported) } else { Ok(()) }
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
