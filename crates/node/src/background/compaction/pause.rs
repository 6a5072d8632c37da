//! Pauses a compaction while training sets are built. It never waits long, because new segments would pile up otherwise. If the node
//! stops, the compaction ends early.

use std::{cell::Cell, thread, time::Duration};

use lineate_replica::LongReads;
use tokio_util::sync::CancellationToken;

/// How long a compaction waits before it begins, and then again while it merges.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The interval between two checks for reads in progress.
const LOOK: Duration = Duration::from_millis(10);
/// The number of merged rows between two checks.
const LOOK_ROWS: u32 = 32_768;

/// The pauses of one compaction.
pub(in crate::background) struct Pause {
    reads: LongReads,
    /// Cancelled when the node stops. Then there are no pauses.
    stop: CancellationToken,
    /// How many times it may still sleep.
    looks: Cell<u32>,
    rows: Cell<u32>,
    has_stopped: Cell<bool>,
}

impl Pause {
    /// The pauses of a compaction in the background.
    pub(super) fn new(reads: LongReads, stop: CancellationToken) -> Self {
        let looks = PAUSE_MAX.as_millis() / LOOK.as_millis();
        Self {
            reads,
            stop,
            looks: Cell::new(looks as u32),
            rows: Cell::new(0),
            has_stopped: Cell::new(false),
        }
    }

    /// No pauses, for a compaction that a caller waits for.
    pub(super) fn none() -> Self {
        Self { looks: Cell::new(0), ..Self::new(LongReads::default(), CancellationToken::new()) }
    }

    /// Waits before the compaction begins.
    pub(super) async fn before(reads: &LongReads, stop: &CancellationToken) {
        let finished = async {
            while reads.are_any() {
                tokio::time::sleep(LOOK).await;
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            _ = tokio::time::timeout(PAUSE_MAX, finished) => {}
        }
    }

    /// Must be called for every row. Blocks while there are reads. Returns false if the row need not be merged, because the node stops.
    pub(super) fn on_row(&self) -> bool {
        let rows = self.rows.get() + 1;
        self.rows.set(rows % LOOK_ROWS);
        if rows == LOOK_ROWS {
            while self.may_sleep() {
                thread::sleep(LOOK);
            }
            self.has_stopped.set(self.stop.is_cancelled());
        }
        !self.has_stopped.get()
    }

    /// Whether rows were left out because the node stops.
    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped.get()
    }

    fn may_sleep(&self) -> bool {
        let looks = self.looks.get();
        let may_sleep = looks > 0 && self.reads.are_any() && !self.stop.is_cancelled();
        self.looks.set(looks - u32::from(may_sleep));
        may_sleep
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_waits_for_reads_but_not_for_ever() {
        let (reads, stop) = (LongReads::default(), CancellationToken::new());
        let pause = Pause::new(reads.clone(), stop.clone());
        assert!(!pause.may_sleep(), "there is no read");
        let read = reads.begin();
        assert!(pause.may_sleep());
        let other = reads.begin();
        drop(read);
        assert!(pause.may_sleep());
        pause.looks.set(1);
        assert!(pause.may_sleep());
        assert!(!pause.may_sleep(), "it has waited long enough");
        let pause = Pause::new(reads.clone(), stop.clone());
        stop.cancel();
        assert!(!pause.may_sleep(), "the node stops");
        assert!(!Pause::none().may_sleep());
        drop(other);
        assert!(!reads.are_any());
    }

    #[test]
    fn a_merge_ends_early_if_the_node_stops() {
        let stop = CancellationToken::new();
        let pause = Pause::new(LongReads::default(), stop.clone());
        let merges_all = || (0..LOOK_ROWS).all(|_| pause.on_row());
        assert!(merges_all() && !pause.has_stopped());
        stop.cancel();
        assert!(!merges_all() && pause.has_stopped());
    }
}
