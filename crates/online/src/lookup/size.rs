//! Bounds and reserves the memory of one lookup. A short request can name a long row thousands of times.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering},
};

use lineate_replica::{Error, RequestMemory, Result};
use lineate_types::{ErrorCode, ErrorKind, Problem, limits};

use crate::row::PackedRow;

/// The most bytes of the rows of one lookup.
const MOST_BYTES: usize = 384 * 1024 * 1024;
/// Memory is reserved in steps of so many bytes of rows. A smaller lookup reserves none.
const STEP_BYTES: usize = 256 * 1024;
/// A value is encoded as a column, which is copied into a message.
const REPLY_COPIES: usize = 2;

/// The bytes of the rows that a lookup has found so far.
#[derive(Default)]
pub(super) struct Size {
    bytes: AtomicUsize,
    memory: OnceLock<RequestMemory>,
}

impl Size {
    /// Prepares it for other threads, which do not know the current request.
    pub(super) fn shared(self) -> Arc<Self> {
        self.memory();
        Arc::new(self)
    }

    /// Counts rows from zero again, after those found so far were dropped.
    pub(super) fn restart(&self) {
        self.bytes.store(0, Ordering::Relaxed);
    }

    /// Reserves the memory for values that are encoded without a copy of their rows.
    #[inline]
    pub(super) fn reserve_reply(&self, bytes: usize) -> Result<()> {
        if bytes < STEP_BYTES { Ok(()) } else { self.reserve(bytes, bytes.saturating_mul(REPLY_COPIES)) }
    }

    /// Counts the copy of a row, and reserves the memory for it and for its values in the reply.
    #[inline]
    pub(super) fn add(&self, row: Option<&PackedRow>) -> Result<()> {
        let more = row.map_or(0, PackedRow::bytes);
        let before = self.bytes.fetch_add(more, Ordering::Relaxed);
        match (before + more) / STEP_BYTES - before / STEP_BYTES {
            0 => Ok(()),
            steps => self.reserve(before + more, steps * STEP_BYTES * (1 + REPLY_COPIES)),
        }
    }

    fn reserve(&self, total_bytes: usize, more_bytes: usize) -> Result<()> {
        if total_bytes > MOST_BYTES {
            return Err(Error::LookupTooLarge { limit_bytes: MOST_BYTES });
        }
        self.memory().try_reserve(more_bytes).map_err(|busy| match total_bytes > limits::MESSAGE_BYTES {
            // With this code, clients repeat the lookup in pieces.
            true => {
                Problem::new(ErrorKind::ResourceExhausted, format!("the lookup is too large for now: {busy}"))
                    .with_code(ErrorCode::TooLarge)
                    .into()
            }
            false => busy,
        })
    }

    fn memory(&self) -> &RequestMemory {
        self.memory.get_or_init(RequestMemory::current)
    }
}
