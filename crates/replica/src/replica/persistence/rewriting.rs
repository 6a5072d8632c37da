//! Removes deleted pairs from the files of the stored state.
//!
//! An erasure deletes hashes of files and tags of principals from the state, but the key-value engine keeps deleted pairs in its files.
//! So the files are rewritten after each erasure. The store records the last erasure for which this was done. The work is repeated after a
//! crash, on a full disk, and if the files were being verified. That does not wait for the next change, which an idle store never gets.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::Duration,
};

use lineate_storage::kv::{KvBatch, OrderedKv, RewritableKv};

use crate::{Error, Result, blobs::DiskReserve};

/// The tree that records the last erasure, and its only key.
const TREE: &str = "rewritten";
const KEY: &[u8] = b"at";
/// The pause before another attempt, if the files were in use.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause after a failure.
const LONG_PAUSE: Duration = Duration::from_secs(10);

/// Rewrites the files of the stored state after erasures.
pub(crate) struct Rewriting {
    kv: Arc<RewritableKv>,
    tmp: PathBuf,
    reserve: DiskReserve,
    /// The log index up to which the files contain nothing that was erased.
    done: Arc<AtomicU64>,
    /// The log index of the last erasure in the stored state.
    erased_at: u64,
    pause: Duration,
}

impl Rewriting {
    /// Rewrites the files of `kv`, whose last erasure has the log index `erased_at`. The new files are written to the directory `tmp` first.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(crate) fn new(
        kv: Arc<RewritableKv>,
        erased_at: u64,
        tmp: PathBuf,
        reserve: DiskReserve,
    ) -> Result<Self> {
        let noted = kv.get(TREE, KEY)?;
        let done = noted.and_then(|bytes| Some(u64::from_be_bytes(bytes.try_into().ok()?))).unwrap_or(0);
        Ok(Self { kv, tmp, reserve, done: Arc::new(AtomicU64::new(done)), erased_at, pause: PAUSE })
    }

    /// The log index of the last erasure for which the files were rewritten.
    pub(crate) fn done(&self) -> Arc<AtomicU64> {
        self.done.clone()
    }

    /// Rewrites the files if there was an erasure since the last time. If this fails, [`Self::receive`] repeats it.
    pub(crate) fn forget(&mut self, erased_at: u64) {
        (self.erased_at, self.pause) = (erased_at, PAUSE);
        if !self.is_due() {
            return;
        }
        match self.rewrite(erased_at) {
            Ok(true) => self.done.store(erased_at, Ordering::Relaxed),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to rewrite the stored state, will retry; it may still contain hashes of erased texts");
                self.pause = LONG_PAUSE;
            }
        }
    }

    /// Waits for the next job. If a rewrite is due and no job comes, tries that again, and returns a timeout.
    pub(crate) fn receive<T>(&mut self, jobs: &Receiver<T>) -> std::result::Result<T, RecvTimeoutError> {
        let received = if self.is_due() { jobs.recv_timeout(self.pause) } else { Ok(jobs.recv()?) };
        if matches!(received, Err(RecvTimeoutError::Timeout)) {
            self.forget(self.erased_at);
        }
        received
    }

    fn is_due(&self) -> bool {
        self.erased_at > self.done.load(Ordering::Relaxed)
    }

    fn rewrite(&self, erased_at: u64) -> Result<bool> {
        let _grant = self.reserve.grant(self.kv.size_on_disk()?)?;
        if !self.kv.rewrite(&self.tmp.join(format!("kv-{}", uuid::Uuid::new_v4())))? {
            return Ok(false);
        }
        let mut note = KvBatch::new();
        note.put(KEY, erased_at.to_be_bytes());
        self.kv.apply(TREE, note).map_err(Error::from)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use lineate_storage::kv::{SledKv, SledOptions};

    use super::*;
    use crate::blobs::SystemDisk;

    #[test]
    fn a_rewrite_that_met_a_reader_or_a_crash_is_repeated_without_another_change() {
        let directory = tempfile::tempdir().expect("a directory");
        let (place, options) = (directory.path().join("kv"), SledOptions { cache_bytes: 1 << 20 });
        let kv = Arc::new(RewritableKv::new(SledKv::open(&place, &options).expect("opens"), place, options));
        let start = |erased_at| {
            let reserve = DiskReserve::new(directory.path().to_owned(), Arc::new(SystemDisk));
            Rewriting::new(kv.clone(), erased_at, directory.path().to_owned(), reserve).expect("reads")
        };
        let (_sender, jobs) = channel::<()>();
        let done_when_idle = |rewriting: &mut Rewriting| {
            assert!(rewriting.is_due());
            assert_eq!(rewriting.receive(&jobs), Err(RecvTimeoutError::Timeout));
            rewriting.done().load(Ordering::Relaxed)
        };

        let mut rewriting = start(0);
        rewriting.forget(3);
        // The scrubber reads the files ten seconds after each start.
        let mut erase_meanwhile = |_: &[u8], _: &[u8]| {
            rewriting.forget(5);
            Ok(())
        };
        kv.scan(TREE, KEY, &mut erase_meanwhile).expect("reads");
        assert_eq!(done_when_idle(&mut rewriting), 5);

        assert!(!start(5).is_due());
        assert_eq!(done_when_idle(&mut start(8)), 8);
    }
}
