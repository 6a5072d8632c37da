//! Sorts more records of a fixed size than fit into memory. Sorted runs wait in an upload, so they respect the reserve of the disk.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    fs::File,
    io::{Read, Seek, SeekFrom},
    ops::Range,
    sync::Arc,
};

use lineate_node::{Error, Node, Result, Upload, UploadSink};
use tokio::runtime::Handle;

/// The records that are sorted in memory.
const RUN_RECORDS: usize = 65_536;
/// The records that all runs together read ahead while they are merged.
const MERGE_RECORDS: usize = 65_536;
const WORD_BYTES: usize = 8;

/// Takes records of `N` numbers. Blocks.
pub(super) struct RecordSorter<'a, const N: usize> {
    node: &'a Node,
    unsorted: Vec<[i64; N]>,
    /// `None` until a run is full.
    sink: Option<UploadSink<'a>>,
    /// The numbers of the records of each run in the upload.
    runs: Vec<Range<usize>>,
}

/// Returns records in ascending order. Blocks.
pub(super) struct SortedRecords<const N: usize> {
    /// In this order, the file is closed before it is removed.
    file: Option<(File, Arc<Upload>)>,
    runs: Vec<RecordRun<N>>,
    /// The least record of each run, with the position of that run.
    heads: BinaryHeap<Reverse<([i64; N], usize)>>,
}

struct RecordRun<const N: usize> {
    in_memory: VecDeque<[i64; N]>,
    in_file: Range<usize>,
}

impl<'a, const N: usize> RecordSorter<'a, N> {
    pub(super) fn new(node: &'a Node) -> Self {
        Self { node, unsorted: Vec::new(), sink: None, runs: Vec::new() }
    }

    pub(super) fn push(&mut self, record: [i64; N]) -> Result<()> {
        self.unsorted.push(record);
        if self.unsorted.len() < RUN_RECORDS {
            return Ok(());
        }
        self.unsorted.sort_unstable();
        let bytes: Vec<u8> = self.unsorted.drain(..).flatten().flat_map(i64::to_le_bytes).collect();
        let runtime = Handle::current();
        let mut sink = match self.sink.take() {
            Some(sink) => sink,
            None => runtime.block_on(self.node.writes().upload())?,
        };
        runtime.block_on(sink.write(bytes.into()))?;
        self.sink = Some(sink);
        let start = self.runs.len() * RUN_RECORDS;
        self.runs.push(start..start + RUN_RECORDS);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<SortedRecords<N>> {
        let mut file = None;
        if let Some(sink) = self.sink {
            let info = Handle::current().block_on(sink.finish())?;
            let upload = self.node.writes().uploads().take(info.id)?;
            file = Some((open_upload(&upload)?, upload));
        }
        self.unsorted.sort_unstable();
        let mut runs: Vec<RecordRun<N>> =
            self.runs.into_iter().map(|in_file| RecordRun { in_memory: VecDeque::new(), in_file }).collect();
        runs.push(RecordRun { in_memory: self.unsorted.into(), in_file: Range::default() });
        let mut sorted = SortedRecords { file, runs, heads: BinaryHeap::new() };
        for position in 0..sorted.runs.len() {
            sorted.advance(position)?;
        }
        Ok(sorted)
    }
}

impl<const N: usize> SortedRecords<N> {
    pub(super) fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Takes the least record.
    pub(super) fn pop(&mut self) -> Result<Option<[i64; N]>> {
        let Some(Reverse((record, position))) = self.heads.pop() else { return Ok(None) };
        self.advance(position)?;
        Ok(Some(record))
    }

    /// Takes the least record if its first number is below `end`.
    pub(super) fn pop_below(&mut self, end: i64) -> Result<Option<[i64; N]>> {
        let is_below = self.heads.peek().is_some_and(|Reverse((record, _))| record[0] < end);
        if is_below { self.pop() } else { Ok(None) }
    }

    /// Moves the next record of a run to the heads.
    fn advance(&mut self, position: usize) -> Result<()> {
        let share = (MERGE_RECORDS / self.runs.len()).max(1);
        let run = &mut self.runs[position];
        if run.in_memory.is_empty()
            && let Some((file, upload)) = &mut self.file
        {
            let count = share.min(run.in_file.len());
            let mut bytes = vec![0_u8; count * N * WORD_BYTES];
            let start = SeekFrom::Start((run.in_file.start * N * WORD_BYTES) as u64);
            file.seek(start).map_err(|cause| unreadable(upload, cause))?;
            file.read_exact(&mut bytes).map_err(|cause| unreadable(upload, cause))?;
            let (words, _) = bytes.as_chunks::<WORD_BYTES>();
            let (records, _) = words.as_chunks::<N>();
            run.in_memory.extend(records.iter().map(|record| record.map(i64::from_le_bytes)));
            run.in_file.start += count;
        }
        if let Some(record) = run.in_memory.pop_front() {
            self.heads.push(Reverse((record, position)));
        }
        Ok(())
    }
}

pub(super) fn open_upload(upload: &Upload) -> Result<File> {
    File::open(upload.path()).map_err(|cause| unreadable(upload, cause))
}

fn unreadable(upload: &Upload, cause: std::io::Error) -> Error {
    lineate_storage::Error::io("read", upload.path(), cause).into()
}
