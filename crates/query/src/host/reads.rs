//! Reads parts of tables for an executor, each on a thread with a low priority.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::Ordering,
        mpsc::{self, TryRecvError},
    },
    thread::{self, Scope},
};

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use lineate_node::Error as NodeError;
use lineate_segment::merge::MarkedRows;
use lineate_types::limits;
use tokio::sync::SemaphorePermit;

use super::{
    engine::{Caller, Output},
    executors::{Executors, Process},
    session::ServedNode,
    tables::{Piece, Source},
};
use crate::{
    BATCH_ROWS, Error, Result,
    error::without_panic,
    protocol::{self, BATCHES_IN_FLIGHT, Part, Reply, ToExecutor},
};

/// Reads of one query at the same time.
const READS: usize = limits::SQL_TABLES * limits::SQL_THREADS;
/// About what the server needs to read a part of a table.
const READ_BYTES: usize = 32 * 1024 * 1024;
/// The same for a join: its labels as they came and converted, their keys, and the features.
const JOIN_BYTES: usize = 4 * limits::INTAKE_BATCH_BYTES;
/// The marks in one message.
const MARKS: usize = 8 * 1024 * 1024;

/// The reads of one query. Dropping this ends them at their next batch.
pub(super) struct Reads<'s, 'e> {
    scope: &'s Scope<'s, 'e>,
    shared: Shared<'e>,
    /// By the numbers of their calls.
    open: HashMap<u64, Open>,
}

struct Open {
    /// Gets a message when the executor has taken a batch.
    taken: mpsc::SyncSender<()>,
    bytes: usize,
}

#[derive(Clone, Copy)]
struct Shared<'e> {
    executors: &'e Executors,
    process: &'e Process,
    served: &'e ServedNode,
    caller: &'e Caller,
}

/// One read, on its thread.
struct Read<'e> {
    shared: Shared<'e>,
    call: u64,
    taken: mpsc::Receiver<()>,
    in_flight: usize,
}

impl<'s, 'e> Reads<'s, 'e> {
    pub(super) fn new(
        scope: &'s Scope<'s, 'e>,
        executors: &'e Executors,
        process: &'e Process,
        served: &'e ServedNode,
        caller: &'e Caller,
    ) -> Self {
        Self { scope, shared: Shared { executors, process, served, caller }, open: HashMap::new() }
    }

    /// Begins a read, which sends all replies to its call.
    ///
    /// # Errors
    /// There are too many.
    pub(super) fn begin(
        &mut self,
        call: u64,
        source: Arc<dyn Source>,
        part: Part,
        labels: Option<RecordBatch>,
    ) -> Result<()> {
        if self.open.len() >= READS {
            return Err(Error::exhausted(format!(
                "the query reads more than {READS} parts of tables at once"
            )));
        }
        let (sender, taken) = mpsc::sync_channel(BATCHES_IN_FLIGHT);
        let bytes = if labels.is_some() { JOIN_BYTES } else { READ_BYTES };
        let read = Read { shared: self.shared, call, taken, in_flight: 0 };
        let reading = move || read.run(source.as_ref(), &part, labels);
        let begun = thread::Builder::new().name("sql-read".to_owned()).spawn_scoped(self.scope, reading);
        begun.map_err(|cause| Error::unavailable(format!("cannot start a thread for the query: {cause}")))?;
        self.open.insert(call, Open { taken: sender, bytes });
        self.count();
        Ok(())
    }

    /// Lets a read send one more batch.
    pub(super) fn more(&self, call: u64) {
        if let Some(open) = self.open.get(&call) {
            // It may have ended.
            let _ = open.taken.try_send(());
        }
    }

    pub(super) fn stop(&mut self, call: u64) {
        self.open.remove(&call);
        self.count();
    }

    fn count(&self) {
        self.shared
            .process
            .read_bytes
            .store(self.open.values().map(|open| open.bytes).sum(), Ordering::Relaxed);
    }
}

impl<'e> Read<'e> {
    fn run(mut self, source: &dyn Source, part: &Part, labels: Option<RecordBatch>) {
        lineate_node::lower_priority();
        let reply = match without_panic(|| self.read(source, part, labels)) {
            Ok(()) => {
                let reads = source
                    .reads()
                    .map(|reads| protocol::Reads { pages: reads.pages(), bytes: reads.bytes() });
                Reply::Done(reads.unwrap_or_default())
            }
            Err(error) => Reply::Failed(error.into()),
        };
        // If the executor has ended, the thread of the query reports it.
        let _ = self.reply(reply, None);
    }

    fn read(&mut self, source: &dyn Source, part: &Part, labels: Option<RecordBatch>) -> Result<()> {
        let mut turn = Some(self.turn()?);
        source.read_pieces(part, labels, &mut |piece| {
            // Others read while this one waits. Otherwise the two inputs of a join could wait for each other.
            turn = None;
            match piece {
                Piece::Rows(batch) if part.is_result && batch.num_rows() > 0 => {
                    self.shared.caller.send(Output::Rows(batch))?;
                }
                Piece::Rows(batch) => self.send(&batch)?,
                Piece::Marked(place, marked) => self.send_marks(place, marked)?,
            }
            turn = Some(self.turn()?);
            Ok(())
        })
    }

    /// Waits until this read may use a processor.
    ///
    /// # Errors
    /// Its rows are not wanted any more.
    fn turn(&mut self) -> lineate_node::Result<SemaphorePermit<'e>> {
        let Shared { executors, served, .. } = self.shared;
        let turn = served.serving.block_on(executors.turns.acquire()).map_err(|_| NodeError::Cancelled)?;
        loop {
            match self.taken.try_recv() {
                Ok(()) => self.in_flight = self.in_flight.saturating_sub(1),
                Err(TryRecvError::Empty) => return Ok(turn),
                Err(TryRecvError::Disconnected) => return Err(NodeError::Cancelled),
            }
        }
    }

    fn send(&mut self, batch: &RecordBatch) -> lineate_node::Result<()> {
        for first in (0..batch.num_rows()).step_by(BATCH_ROWS) {
            self.send_in_turn(Reply::Rows, &batch.slice(first, BATCH_ROWS.min(batch.num_rows() - first)))?;
        }
        Ok(())
    }

    fn send_marks(&mut self, place: usize, mut marked: MarkedRows) -> lineate_node::Result<()> {
        while !marked.marks.is_empty() {
            let MarkedRows { first, marks } = marked.split_to(MARKS);
            let column: ArrayRef = Arc::new(BooleanArray::new(marks, None));
            let batch = RecordBatch::try_from_iter([("is_wanted", column)]).map_err(Error::from)?;
            self.send_in_turn(Reply::Marked { place, first }, &batch)?;
        }
        Ok(())
    }

    /// Waits until the executor has taken enough of the earlier batches, and sends one.
    fn send_in_turn(&mut self, reply: Reply, batch: &RecordBatch) -> lineate_node::Result<()> {
        if self.in_flight < BATCHES_IN_FLIGHT {
            self.in_flight += 1;
        } else {
            self.taken.recv().map_err(|_| NodeError::Cancelled)?;
        }
        Ok(self.reply(reply, Some(batch))?)
    }

    fn reply(&self, reply: Reply, batch: Option<&RecordBatch>) -> Result<()> {
        self.shared.process.sender.send(&ToExecutor::Reply { call: self.call, reply }, batch)
    }
}
