//! Reads the files of a load in three threads: one decodes, one prepares, and the caller's takes the rows.

use std::{
    panic::resume_unwind,
    sync::mpsc::{SyncSender, sync_channel},
    thread,
};

use arrow::array::RecordBatch;
use lineate_segment::run::batch_bytes;
use lineate_types::Notice;

use super::IntakeBatches;
use crate::Error;

/// The places in each queue. With fewer, threads that share a processor often wait for each other.
const PLACES: usize = 8;
/// A batch takes one place, and another one for every so many bytes. So only one large batch waits.
const PLACE_BYTES: usize = 2 * 1024 * 1024;

/// The next part of the files.
#[derive(Debug)]
pub enum Read<T> {
    /// Some rows of a file.
    Rows {
        /// The rows.
        rows: T,
        /// The progress in their file ([`IntakeBatches::bytes_read`]).
        bytes_read: u64,
    },
    /// The end of a file.
    End {
        /// Its [`IntakeBatches::notices`].
        notices: Vec<Notice>,
        /// Its [`IntakeBatches::read_as`].
        facts: Vec<(String, String)>,
    },
}

/// Passes the batches of one file after the other through `prepare` to `take`, up to the first error.
///
/// # Errors
/// A file cannot be read, or one of the functions fails.
pub fn read_ahead<T: Send, E: From<Error> + Send>(
    files: impl Iterator<Item = Result<IntakeBatches, Error>> + Send,
    mut prepare: impl FnMut(RecordBatch) -> Result<T, E> + Send,
    mut take: impl FnMut(Read<T>) -> Result<(), E>,
) -> Result<(), E> {
    // `None` only takes a place. A receiver is gone if its thread failed; then the threads before it end, too.
    let (decoded, to_prepare) = sync_channel(PLACES);
    let (prepared, to_take) = sync_channel(PLACES);
    thread::scope(|scope| {
        let decoding = scope.spawn(move || decode(files, &decoded));
        let preparing = scope.spawn(move || {
            for read in to_prepare {
                let read = match read {
                    Some(Read::Rows { rows, bytes_read }) => {
                        Some(Read::Rows { rows: prepare(rows)?, bytes_read })
                    }
                    Some(Read::End { notices, facts }) => Some(Read::End { notices, facts }),
                    None => None,
                };
                if prepared.send(read).is_err() {
                    break;
                }
            }
            Ok::<_, E>(())
        });
        // This consumes the receiver, so that the threads end before they are joined.
        to_take.into_iter().flatten().try_for_each(&mut take)?;
        preparing.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        Ok(decoding.join().unwrap_or_else(|panic| resume_unwind(panic))?)
    })
}

fn decode(
    files: impl Iterator<Item = Result<IntakeBatches, Error>>,
    queue: &SyncSender<Option<Read<RecordBatch>>>,
) -> Result<(), Error> {
    for batches in files {
        let mut batches = batches?;
        while let Some(rows) = batches.next().transpose()? {
            let further_places = (0..(batch_bytes(&rows) / PLACE_BYTES).min(PLACES - 1)).map(|_| None);
            let read = Read::Rows { rows, bytes_read: batches.bytes_read() };
            if further_places.chain([Some(read)]).any(|place| queue.send(place).is_err()) {
                return Ok(());
            }
        }
        if queue.send(Some(Read::End { notices: batches.notices(), facts: batches.read_as() })).is_err() {
            break;
        }
    }
    Ok(())
}
