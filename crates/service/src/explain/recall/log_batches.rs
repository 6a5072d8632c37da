//! Reads the predictions of a log in large batches. A thread reads the next batch while one is judged.

use std::{collections::BTreeSet, panic::resume_unwind, sync::mpsc::sync_channel, thread};

use arrow::{
    array::{AsArray, BooleanArray, RecordBatch},
    compute::{concat_batches, filter_record_batch},
    error::ArrowError,
};
use lineate_node::{Error as NodeError, ViewRows, ranked_history_schema};
use lineate_segment::{
    run::batch_bytes,
    schema::{COMMIT_TIME_COLUMN, DELETED_COLUMN},
};
use lineate_types::{TimestampUs, ViewDefinition, limits};
use tokio::runtime::Handle;

use crate::{Result, explain::logged::times_in};

/// A batch ends at so many predictions, values or bytes.
const BATCH_ROWS: usize = 65_536;
const BATCH_VALUES: usize = 4 << 20;
const BATCH_BYTES: usize = 32 << 20;

/// Passes each batch to `judge`, without the commits in `copies`. The batches have `factor` times the usual size. Blocks.
pub(super) fn for_each(
    log: &ViewDefinition,
    rows: &ViewRows,
    copies: &BTreeSet<TimestampUs>,
    factor: usize,
    mut judge: impl FnMut(&RecordBatch) -> Result<()>,
) -> Result<()> {
    let columns: Vec<usize> = (0..ranked_history_schema(log).fields().len()).collect();
    let most_rows = factor * BATCH_ROWS.min(BATCH_VALUES / columns.len());
    let (sender, batches) = sync_channel::<RecordBatch>(0);
    let send = move |parts: &mut Vec<RecordBatch>| -> lineate_node::Result<()> {
        let Some(first) = parts.first() else { return Ok(()) };
        let batch = concat_batches(first.schema_ref(), parts.iter())?;
        parts.clear();
        sender.send(batch).map_err(|_| NodeError::Cancelled)
    };
    let runtime = Handle::current();
    let read = move || -> lineate_node::Result<()> {
        let _within = runtime.enter();
        let (mut parts, mut batch_rows, mut bytes) = (Vec::new(), 0, 0);
        rows.read(0..limits::BUCKETS, &columns, None, &mut |read| {
            let scored = scorings(&read, copies)?;
            (batch_rows, bytes) = (batch_rows + scored.num_rows(), bytes + batch_bytes(&scored));
            parts.push(scored);
            if batch_rows >= most_rows || bytes >= factor * BATCH_BYTES {
                (batch_rows, bytes) = (0, 0);
                send(&mut parts)?;
            }
            Ok(())
        })?;
        send(&mut parts)
    };
    thread::scope(|scope| {
        let reading = scope.spawn(read);
        // An error drops the receiver, which ends the reading.
        for batch in batches {
            judge(&batch)?;
        }
        Ok(reading.join().unwrap_or_else(|panic| resume_unwind(panic))?)
    })
}

/// Leaves out tombstones, and the rows with one of the commit times of `copies`.
fn scorings(
    rows: &RecordBatch,
    copies: &BTreeSet<TimestampUs>,
) -> std::result::Result<RecordBatch, ArrowError> {
    let deleted = rows.column(rows.schema_ref().index_of(DELETED_COLUMN)?).as_boolean();
    let committed = times_in(rows, COMMIT_TIME_COLUMN);
    let is_copy = |row: usize| committed.get(row).is_some_and(|time| copies.contains(time));
    let kept: Vec<bool> = (0..rows.num_rows()).map(|row| !deleted.value(row) && !is_copy(row)).collect();
    filter_record_batch(rows, &BooleanArray::from(kept))
}
