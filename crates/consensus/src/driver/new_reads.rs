//! Reads on their way to the raft thread.
//!
//! While a confirmation is in flight, new reads can only wait for the next one. Waking the raft thread for each of them would take about as
//! long as a small lookup. So they have a queue of their own, which the thread empties in each round, and on which it never waits.
//!
//! Invariant: if a read is queued, a round will follow. An event was sent for it, or the end of a confirmation causes one, or a tick.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use crossbeam_channel::{Receiver, Sender};

use super::event::Read;

/// The end of the queue for callers. Reads hold permits, which limit its length.
pub(crate) struct ReadSender {
    reads: Sender<Read>,
    is_round_due: Arc<AtomicBool>,
}

/// The end of the raft thread. Dropping it drops the reads, and so tells their callers.
pub(super) struct NewReads {
    reads: Receiver<Read>,
    is_round_due: Arc<AtomicBool>,
}

pub(super) fn queue() -> (ReadSender, NewReads) {
    let ((sender, reads), is_round_due) = (crossbeam_channel::unbounded(), Arc::<AtomicBool>::default());
    (ReadSender { reads: sender, is_round_due: Arc::clone(&is_round_due) }, NewReads { reads, is_round_due })
}

impl ReadSender {
    /// Queues a read. Returns whether the caller must wake the raft thread.
    pub(super) fn send(&self, read: Read) -> bool {
        self.reads.send(read).is_ok() && !self.is_round_due.swap(true, Ordering::SeqCst)
    }
}

impl NewReads {
    /// Removes and returns the reads that are queued now.
    pub(super) fn take(&self) -> impl Iterator<Item = Read> + '_ {
        self.reads.try_iter().take(self.reads.len())
    }

    /// Must be called at the end of each round. Returns whether reads need another one at once.
    pub(super) fn end_round(&self, awaits_confirmation: bool) -> bool {
        // A caller that found `true` has queued its read before, so it is seen below.
        self.is_round_due.swap(awaits_confirmation, Ordering::SeqCst);
        !awaits_confirmation && !self.reads.is_empty()
    }
}
