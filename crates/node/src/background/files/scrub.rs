//! Scrubbing: rereads all files slowly, so that damage is found before the files are needed.
//!
//! A damaged or lost blob is copied again from another node of the cluster. Other damage is reported until it is gone.
//! Blobs that a verification or a reader found damaged do not wait for the next pass.
//!
//! Each pass begins at a random blob. So every blob is read eventually, even if the node never runs long enough for a
//! whole pass.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use lineate_replica::{
    Replica, StoredFiles,
    blobs::{Holdings, random_salt},
};
use lineate_types::{ErrorKind, HasKind, Hash, Hasher, limits};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{Error, Result, api::FileStatus, work::low_priority::spawn_low_priority};

/// How long to wait after the start. Commands that open a store only for a moment end before.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// How long to wait after everything was read.
const PAUSE: Duration = Duration::from_secs(24 * 3600);
/// How much is read at a time.
const CHUNK_BYTES: u64 = 1024 * 1024;
/// How long to sleep at a time, so that the node can stop.
const NAP: Duration = Duration::from_millis(100);
/// How many damaged files are listed.
const LISTED: usize = 10;

/// Searches for damaged files. Clones share the results.
#[derive(Clone)]
pub(crate) struct Scrubber {
    replica: Replica,
    files: StoredFiles,
    found: Arc<Mutex<ScrubFindings>>,
    has_reports: Arc<Notify>,
}

#[derive(Default)]
struct ScrubFindings {
    /// What is wrong with damaged blobs; `None` is the Raft log.
    damage: BTreeMap<Option<Hash>, String>,
    /// Blobs that were reported as damaged, and wait for their repair. Each named blob is here at most once.
    reported: BTreeSet<Hash>,
    read_bytes: u64,
}

/// Limits how fast files are read.
struct Pace {
    bytes_per_second: Option<u64>,
    stop: CancellationToken,
}

impl Scrubber {
    pub(crate) fn new(replica: Replica, files: StoredFiles) -> Self {
        Self { replica, files, found: Arc::default(), has_reports: Arc::default() }
    }

    /// Searches for damage and repairs it, until the node stops.
    pub(in crate::background) async fn run(self, stop: CancellationToken) {
        tokio::join!(self.scrub_daily(&stop), self.repair_reported(&stop));
    }

    /// Has damaged blobs repaired at once, in the background. If that fails, [`Self::status`] lists them.
    pub(crate) fn report(&self, blobs: &[Hash]) {
        if !blobs.is_empty() {
            self.found().reported.extend(blobs);
            self.has_reports.notify_one();
        }
    }

    async fn repair_reported(&self, stop: &CancellationToken) {
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.has_reports.notified() => {}
                found = self.replica.blobs.found_damaged() => self.found().reported.extend(found),
            }
            match self.check_reported(stop.clone()).await {
                Ok(()) | Err(Error::Cancelled) => {}
                Err(error) => tracing::warn!(%error, "failed to repair files, the next scrub will retry"),
            }
        }
    }

    async fn check_reported(&self, stop: CancellationToken) -> Result<()> {
        let (scrubber, pace) = (self.clone(), Pace { bytes_per_second: None, stop });
        let blobs = std::mem::take(&mut self.found().reported);
        let check = move || -> Result<()> {
            for blob in blobs {
                let problem = scrubber.check(&blob, &pace)?;
                scrubber.note(Some(blob), problem);
            }
            Ok(())
        };
        spawn_low_priority(check).await?
    }

    /// Reads everything, waits a day, and begins again.
    async fn scrub_daily(&self, stop: &CancellationToken) {
        let mut pause = FIRST_PAUSE;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
            pause = PAUSE;
            match self.scrub(Some(limits::SCRUB_BYTES_PER_SECOND), stop.clone()).await {
                Ok(()) | Err(Error::Cancelled) => {}
                Err(error) => tracing::warn!(%error, "failed to look for damaged files, will retry"),
            }
        }
    }

    /// Reads everything once.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the node stops. Damage is not an error.
    pub(crate) async fn scrub(&self, bytes_per_second: Option<u64>, stop: CancellationToken) -> Result<()> {
        let (scrubber, pace) = (self.clone(), Pace { bytes_per_second, stop });
        spawn_low_priority(move || scrubber.read_all(&pace)).await?
    }

    /// The files that this node lacks, and what was found.
    pub(crate) fn status(&self) -> FileStatus {
        let (found, lost) = (self.found(), self.replica.blobs.lost());
        let is_there = |(blob, _): &(&Option<Hash>, &String)| blob.is_none_or(|blob| !lost.contains(&blob));
        let damaged: Vec<(&Option<Hash>, &String)> = found.damage.iter().filter(is_there).collect();
        let describe = |(blob, problem): (&Option<Hash>, &String)| match blob {
            Some(blob) => format!("file {blob} is damaged: {problem}"),
            None => format!("the Raft log is damaged: {problem}"),
        };
        let Holdings { files, bytes, missing, copied_index } = self.replica.blobs.holdings();
        FileStatus {
            held: files,
            held_bytes: bytes,
            missing,
            copied_index,
            damaged: (lost.len() + damaged.len()) as u64,
            damage: lost
                .iter()
                .map(|blob| format!("file {blob} is lost: no node has it"))
                .chain(damaged.into_iter().map(describe))
                .take(LISTED)
                .collect(),
            repaired: self.replica.blobs.repaired(),
            read_bytes: found.read_bytes,
        }
    }

    fn read_all(&self, pace: &Pace) -> Result<()> {
        let started = Instant::now();
        match self.files.verify_log() {
            Ok(read) => {
                self.note(None, None);
                self.advance(read.bytes, started, pace)?;
            }
            // Not a fault of the files.
            Err(error) if error.kind() == ErrorKind::ResourceExhausted => return Err(error),
            Err(error) => self.note(None, Some(error.to_string())),
        }
        // Missing files are found at once, and damaged ones as they are read.
        let (missing, there): (BTreeSet<Hash>, BTreeSet<Hash>) =
            self.replica.named_blobs().into_iter().partition(|blob| self.is_missing(blob));
        for blob in missing.iter().chain(all_from(&there, Hash::from_bytes(random_salt()?))) {
            let problem = self.check(blob, pace)?;
            self.note(Some(*blob), problem);
        }
        // Compaction or an erasure may have removed some of them.
        let named = self.replica.named_blobs();
        self.found().damage.retain(|blob, _| blob.is_none_or(|blob| named.contains(&blob)));
        Ok(())
    }

    fn is_missing(&self, blob: &Hash) -> bool {
        self.replica.blobs.open_here(blob).is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }

    /// Reads a blob, and replaces it if it is damaged. Returns what is wrong with it in the end.
    fn check(&self, blob: &Hash, pace: &Pace) -> Result<Option<String>> {
        let problem = match self.hash(blob, pace) {
            Ok(found) if found == *blob => return Ok(None),
            Ok(found) => format!("its content has the hash {found}"),
            Err(Error::Cancelled) => return Err(Error::Cancelled),
            // It belongs on other nodes, or another task still has to copy it.
            Err(error) if error.kind() == ErrorKind::NotFound && self.replica.blobs.may_lack(blob) => {
                return Ok(None);
            }
            // Not a fault of the file.
            Err(error) if error.kind() == ErrorKind::ResourceExhausted => return Err(error),
            Err(error) if error.kind() == ErrorKind::NotFound => "it is missing".to_owned(),
            Err(error) => error.to_string(),
        };
        if !self.replica.named_blobs().contains(blob) {
            return Ok(None);
        }
        match self.replica.blobs.repair(blob) {
            Ok(()) => {
                tracing::warn!(%blob, problem, "replaced a damaged or lost file by the copy of another node");
                Ok(None)
            }
            Err(error) => {
                tracing::error!(%blob, problem, %error, "a file is damaged or lost and cannot be replaced");
                Ok(Some(problem))
            }
        }
    }

    fn hash(&self, blob: &Hash, pace: &Pace) -> Result<Hash> {
        let file = self.replica.blobs.open_here(blob)?;
        let (mut hasher, mut offset) = (Hasher::new(), 0);
        while offset < file.len() {
            let (started, bytes) = (Instant::now(), CHUNK_BYTES.min(file.len() - offset));
            hasher.update(&file.read_at(offset, bytes as usize)?);
            offset += bytes;
            self.advance(bytes, started, pace)?;
        }
        Ok(Hash::finish(&hasher))
    }

    /// Counts bytes that were read, and waits if that was faster than allowed.
    fn advance(&self, bytes: u64, started: Instant, pace: &Pace) -> Result<()> {
        self.found().read_bytes += bytes;
        let least = pace
            .bytes_per_second
            .map_or(Duration::ZERO, |per_second| Duration::from_secs_f64(bytes as f64 / per_second as f64));
        loop {
            if pace.stop.is_cancelled() {
                return Err(Error::Cancelled);
            }
            let left = least.saturating_sub(started.elapsed());
            if left.is_zero() {
                return Ok(());
            }
            thread::sleep(left.min(NAP));
        }
    }

    fn note(&self, blob: Option<Hash>, problem: Option<String>) {
        let mut found = self.found();
        match problem {
            Some(problem) => drop(found.damage.insert(blob, problem)),
            None => drop(found.damage.remove(&blob)),
        }
    }

    fn found(&self) -> MutexGuard<'_, ScrubFindings> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All blobs, beginning with the first one from `start` on.
fn all_from(blobs: &BTreeSet<Hash>, start: Hash) -> impl Iterator<Item = &Hash> {
    blobs.range(start..).chain(blobs.range(..start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_blobs_are_read_wherever_this_begins() {
        let blobs: BTreeSet<Hash> = [1, 3, 5].map(|byte| Hash::from_bytes([byte; 32])).into();
        for (start, expected) in [(0, [1, 3, 5]), (3, [3, 5, 1]), (4, [5, 1, 3]), (6, [1, 3, 5])] {
            let found: Vec<u8> =
                all_from(&blobs, Hash::from_bytes([start; 32])).map(|blob| blob.as_bytes()[0]).collect();
            assert_eq!(found, expected);
        }
    }
}
