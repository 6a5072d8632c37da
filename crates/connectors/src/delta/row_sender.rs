//! Hands the rows of one commit to the store, in batches as large as the request allows.

use std::mem;

use arrow::{array::RecordBatch, compute::concat_batches};
use lineate_sources::reader::{
    Commit, Content, Envelope, Failure, Messages, Offsets, Request, RowHistory, RowTiming, Sink,
};
use lineate_types::TimestampUs;

use super::{position::TablePosition, table::outage};

/// A batch with fewer rows comes with a sign of life.
const SMALL_BATCH: usize = 500;

/// What the envelope of a row says about it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RowMark {
    pub(super) is_inserted: bool,
    pub(super) ends_earlier_states: bool,
    pub(super) history: RowHistory,
    pub(super) timing: RowTiming,
}

pub(super) struct RowSender<'a> {
    request: &'a Request,
    sink: &'a mut Sink,
    /// The start of the places of the rows.
    prefix: String,
    time: TimestampUs,
    count: u64,
    /// Files are read in small batches, and the store may search the view for each batch that it gets.
    waiting: Vec<RecordBatch>,
    envelopes: Vec<Envelope>,
    bytes: usize,
}

impl RowMark {
    pub(super) fn new(history: RowHistory, timing: RowTiming) -> Self {
        Self { history, timing, ..Self::default() }
    }
}

impl<'a> RowSender<'a> {
    /// For rows with the time of a position. `name` tells their places from those of other commits.
    pub(super) fn new(
        request: &'a Request,
        sink: &'a mut Sink,
        position: &TablePosition,
        name: &str,
    ) -> Self {
        Self {
            request,
            sink,
            prefix: format!("{}/{}/{name}", position.table, position.pass),
            time: TimestampUs(position.time.unwrap_or_default()),
            count: 0,
            waiting: Vec::new(),
            envelopes: Vec::new(),
            bytes: 0,
        }
    }

    pub(super) fn now(&self) -> TimestampUs {
        self.sink.now()
    }

    pub(super) fn alive(&mut self) -> Result<(), Failure> {
        self.sink.alive()
    }

    /// Adds rows. `mark_of` takes the position of one in the batch.
    pub(super) fn send(
        &mut self,
        batch: &RecordBatch,
        mark_of: impl Fn(usize) -> RowMark,
    ) -> Result<(), Failure> {
        let length = batch.num_rows();
        let Some(row_bytes) = batch.get_array_memory_size().checked_div(length) else { return self.alive() };
        let most = (self.request.most_bytes / row_bytes.max(1)).min(self.request.most_messages).max(1);
        for offset in (0..length).step_by(most) {
            let rows = most.min(length - offset);
            let fits = self.envelopes.len() + rows <= self.request.most_messages
                && self.bytes + rows * row_bytes <= self.request.most_bytes
                && self.waiting.last().is_none_or(|last| last.schema_ref() == batch.schema_ref());
            if !fits {
                self.flush()?;
            }
            self.waiting.push(batch.slice(offset, rows));
            self.bytes += rows * row_bytes;
            for row in offset..offset + rows {
                let RowMark { is_inserted, ends_earlier_states, history, timing } = mark_of(row);
                self.count += 1;
                self.envelopes.push(Envelope {
                    place: format!("{}/{}", self.prefix, self.count),
                    time: Some(self.time),
                    is_inserted,
                    ends_earlier_states,
                    history,
                    timing,
                    ..Envelope::default()
                });
            }
        }
        // Many small files can take long to fill a batch.
        if length < SMALL_BATCH { self.alive() } else { Ok(()) }
    }

    /// Commits the rows, which the lineage calls `what`. With `is_compared`, they are the whole table, and only differences are written.
    pub(super) fn commit(
        mut self,
        position: &mut TablePosition,
        what: &str,
        is_compared: bool,
    ) -> Result<(), Failure> {
        self.flush()?;
        let stored = position.to_position();
        position.surveyed = None;
        self.sink.commit(Commit {
            position: stored,
            origin: format!("{}, {what}", self.request.source),
            offsets: Offsets::new(),
            snapshot: is_compared.then_some(self.time),
        })
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let batches = mem::take(&mut self.waiting);
        let Some(first) = batches.first() else { return Ok(()) };
        let rows = concat_batches(first.schema_ref(), &batches).map_err(outage)?;
        self.bytes = 0;
        self.sink.rows(Messages { envelopes: mem::take(&mut self.envelopes), content: Content::Arrow(rows) })
    }
}
