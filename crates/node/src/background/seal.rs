//! Sealing: turns a run of streamed rows into a segment, when it is full or when a snapshot needs it.
//!
//! First the run is frozen, then its segment is written, and then one command replaces and records it. Each step can be
//! interrupted and repeated, because the state rejects a command whose run is not frozen any more.

use std::sync::Arc;

use lineate_ledger::document::ContentHashes;
use lineate_replica::{Replica, system};
use lineate_segment::{
    logical_hash::TableHasher,
    segment::{CommitSource, write_run},
};
use lineate_state::{
    Refusal,
    command::{Command, RunKey, Seal, StreamedFrom},
    rows::{ReadLog, StreamRun},
};
use lineate_types::{Hash, HistoryId, TimestampUs};
use tokio::sync::Mutex;
use tracing::field::Empty;

use crate::{Error, Result, work::low_priority::spawn_low_priority};

/// Stands for the commitment to the hash of a run that gets no record.
const UNRECORDED: Hash = Hash::from_bytes([0; 32]);

/// Seals runs. Clones share their lock.
#[derive(Clone)]
pub(crate) struct Sealer {
    replica: Replica,
    /// Held while a run is sealed, so that two tasks never write the same segment.
    lock: Arc<Mutex<()>>,
}

impl Sealer {
    pub(crate) fn new(replica: Replica) -> Self {
        Self { replica, lock: Arc::default() }
    }

    /// Seals all rows of some histories with a commit time up to `at`. Continues after a failed run, and returns the
    /// first error. If they are sealed already, nothing is proposed, so that any node can read at an earlier snapshot.
    ///
    /// # Errors
    /// Returns an error if a segment cannot be written, or if a command cannot be committed.
    pub(crate) async fn seal(&self, histories: &[HistoryId], at: TimestampUs) -> Result<()> {
        let open: Vec<HistoryId> = {
            let rows = self.replica.rows();
            let is_open = |history: &&HistoryId| {
                let open = rows.history(**history).and_then(|history| history.open.as_ref());
                open.is_some_and(|run| run.summary.first_commit <= at)
            };
            histories.iter().filter(is_open).copied().collect()
        };
        self.freeze(open).await?;
        let mut outcome = Ok(());
        for run in self.frozen().into_iter().filter(|run| histories.contains(&run.history)) {
            if self.begins_by(run, at) {
                outcome = outcome.and(self.seal_if_frozen(run).await);
            }
        }
        outcome
    }

    /// Whether a frozen run has a row with a commit time up to `at`.
    fn begins_by(&self, key: RunKey, at: TimestampUs) -> bool {
        let rows = self.replica.rows();
        let frozen = rows.history(key.history).and_then(|history| history.frozen.get(&key.run));
        frozen.is_some_and(|run| run.summary.first_commit <= at)
    }

    /// The frozen runs.
    pub(super) fn frozen(&self) -> Vec<RunKey> {
        let rows = self.replica.rows();
        let runs = rows.histories().flat_map(|(id, rows)| rows.frozen.keys().map(move |run| (id, *run)));
        runs.map(|(history, run)| RunKey { history, run }).collect()
    }

    /// Freezes open runs, the largest first, until the remaining open runs and those frozen earlier take at most
    /// `most_bytes` of memory.
    ///
    /// # Errors
    /// Returns an error if the command cannot be committed.
    pub(crate) async fn bound_open_runs(&self, most_bytes: usize) -> Result<()> {
        let (mut open, mut bytes): (Vec<(usize, HistoryId)>, usize) = {
            let rows = self.replica.rows();
            if rows.unsealed_bytes() <= most_bytes {
                return Ok(());
            }
            let open =
                rows.histories().filter_map(|(id, history)| Some((history.open.as_ref()?.rows.bytes(), id)));
            (open.collect(), rows.unsealed_bytes())
        };
        open.sort_unstable();
        let mut largest = Vec::new();
        while bytes > most_bytes
            && let Some((of_run, history)) = open.pop()
        {
            largest.push(history);
            bytes = bytes.saturating_sub(of_run);
        }
        self.freeze(largest).await
    }

    async fn freeze(&self, histories: Vec<HistoryId>) -> Result<()> {
        if histories.is_empty() {
            return Ok(());
        }
        self.replica.commands.propose(&system(), None, Command::Freeze(histories)).await?;
        Ok(())
    }

    /// Seals a run, unless it is already sealed.
    pub(super) async fn seal_if_frozen(&self, key: RunKey) -> Result<()> {
        let _guard = self.lock.lock().await;
        let frozen = {
            let rows = self.replica.rows();
            rows.history(key.history).and_then(|history| history.frozen.get(&key.run)).cloned()
        };
        match frozen {
            Some(run) => self.seal_run(key, run).await,
            None => Ok(()),
        }
    }

    #[tracing::instrument(name = "seal", skip_all, fields(history = %key.history, rows = Empty, bytes = Empty))]
    async fn seal_run(&self, key: RunKey, run: Arc<StreamRun>) -> Result<()> {
        let Replica { blobs, commands, .. } = &self.replica;
        let RunKey { history, run: number } = key;
        let schema = self.replica.rows().schema(run.summary.view)?.clone();
        // A copy of events and a log of reads have no records. So no erasure would find the hash of their rows, which must not be stored.
        let is_unrecorded = ReadLog::owns(history)
            || self.replica.meta().catalog().every_copy().any(|copy| copy.history == history);
        let lease = blobs.lease();
        let writer = lease.clone();
        let streamed = run.summary.streamed.iter().flatten().filter(|_| !is_unrecorded);
        let streamed: Vec<String> = streamed.map(StreamedFrom::description).collect();
        let (segment, hash) = spawn_low_priority(move || {
            let mut hasher = TableHasher::new(&schema.stored(true))?;
            let rows = run.rows.freeze()?;
            let hashing = (!is_unrecorded).then_some(&mut hasher);
            let segment = write_run(&writer, history, schema, &rows, CommitSource::Column, hashing)?;
            Ok::<_, Error>((segment, hasher.finish()))
        })
        .await??;
        self.replica.written.add_new([&segment]);
        let span = tracing::Span::current();
        span.record("rows", segment.rows.cast_signed()).record("bytes", segment.segment_bytes.cast_signed());
        tracing::debug!(%history, %number, rows = segment.rows, "run sealed");
        let text = (!is_unrecorded).then(|| ContentHashes::new([hash]).encode());
        let texts: Vec<&[u8]> =
            text.as_deref().into_iter().chain(streamed.iter().map(String::as_bytes)).collect();
        let texts = commands.store_texts(&system(), &texts).await?;
        let (hashes, sources) = match texts.commitments() {
            [hashes, sources @ ..] => (*hashes, (!sources.is_empty()).then(|| sources.to_vec())),
            [] if is_unrecorded => (UNRECORDED, None),
            _ => return Err(Error::Internal("a text has no commitment".into())),
        };
        let seal = Command::Seal(Seal { run: key, segment, hashes, sources });
        match commands.propose_with_texts(texts.with(&lease), None, seal).await {
            // Another task sealed it meanwhile.
            Err(Error::Refused(Refusal::RunNotFrozen { .. })) => Ok(()),
            other => other.map(|_| ()),
        }
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::{ErrorKind, HasKind};

    use super::*;
    use crate::small_store::{open, push};

    #[tokio::test(flavor = "multi_thread")]
    async fn incomplete_seals_are_rejected_and_repeated_ones_ignored() {
        let dir = tempfile::tempdir().expect("a directory");
        let node = open(dir.path().to_owned()).await;
        let id = push(&node).await;
        let sealer = node.sealer();
        let open = || {
            let rows = sealer.replica.rows();
            let history = rows.history(id).expect("has rows");
            (RunKey { history: id, run: history.open_number }, history.open.clone().expect("open"))
        };
        let (key, earlier) = open();
        push(&node).await;
        let (_, whole) = open();
        // Keeps background tasks from sealing the run.
        let guard = sealer.lock.lock().await;
        sealer.freeze(vec![id]).await.expect("freezes");
        let refused = sealer.seal_run(key, Arc::new(earlier.clone())).await.expect_err("a row is missing");
        assert_eq!(refused.kind(), ErrorKind::Conflict, "{refused}");
        let is_frozen = |key: RunKey| {
            let rows = sealer.replica.rows();
            rows.history(id).is_some_and(|history| history.frozen.contains_key(&key.run))
        };
        assert!(is_frozen(key), "nothing was lost");
        sealer.seal_run(key, Arc::new(whole)).await.expect("seals");
        sealer.seal_run(key, Arc::new(earlier)).await.expect("another task sealed it");
        drop(guard);
        node.shutdown().await.expect("stops");
    }
}
