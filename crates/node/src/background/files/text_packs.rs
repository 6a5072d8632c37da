//! Packs small blobs of erasable texts into larger ones, so that a store does not keep a file for each command.
//!
//! A pack is an ordinary blob of texts, and one `PruneTexts` command names it as the replacement of all its inputs. So followers, backups
//! and restarts treat it like any other rewritten blob. A pack that is still small is an input of the next one.

use std::{collections::BTreeSet, time::Duration};

use lineate_replica::{Replica, system};
use lineate_state::command::{Command, RewrittenBlob};
use lineate_storage::blob::Lease;
use lineate_types::Hash;
use tokio::{task::spawn_blocking, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    Result,
    background::{CLEANUP_PAUSE, PASS_PAUSE, PAUSE},
};

/// Packing begins when there are so many small blobs.
const SMALL_BLOBS: usize = 128;
/// A blob with so many texts is not small. Reading or erasing one text reads its whole pack, so packs must not be much larger.
const FULL_TEXTS: usize = 1_024;
/// Nor is a blob of this size.
const FULL_BYTES: u64 = 256 * 1024;
/// The most blobs that one step examines.
const EXAMINED_BLOBS: usize = 4_096;
/// How long to wait for commands with texts that are in flight. New ones wait meanwhile.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// Packs texts while this node leads.
pub(in crate::background) struct TextPacker {
    replica: Replica,
    /// Blobs with few texts that stay as they are, because they are large, lost or damaged.
    skipped: BTreeSet<Hash>,
    /// The number of blobs that were not small at the last count. It spares counting again until enough are new.
    settled: usize,
}

impl TextPacker {
    pub(in crate::background) fn new(replica: Replica) -> Self {
        Self { replica, skipped: BTreeSet::new(), settled: 0 }
    }

    /// Runs until the node stops.
    pub(in crate::background) async fn run(mut self, stop: CancellationToken) {
        loop {
            let pause = self.pack_once().await.unwrap_or_else(|error| {
                tracing::warn!(%error, "failed to pack sealed texts, will retry");
                CLEANUP_PAUSE
            });
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Writes one pack if that is due. Returns the pause before the next call.
    async fn pack_once(&mut self) -> Result<Duration> {
        let candidates = self.candidates();
        if candidates.len() < SMALL_BLOBS {
            return Ok(PAUSE);
        }
        let replica = self.replica.clone();
        let (chosen, unsuitable) = spawn_blocking(move || choose_inputs(&replica, candidates)).await?;
        self.skipped.extend(unsuitable);
        if chosen.len() < 2 {
            return Ok(PASS_PAUSE);
        }
        let Replica { commands, blobs, .. } = &self.replica;
        let agent = commands.agent(&system()).await?;

        // Erasures take the same lock, so a pack never gets a text that is being erased.
        let Ok(_blocking) = timeout(LONGEST_WAIT, commands.texts().block_new_texts()).await else {
            return Ok(CLEANUP_PAUSE);
        };
        let lease = blobs.lease();
        let writing = {
            let replica = self.replica.clone();
            let lease = lease.clone();
            let chosen = chosen.clone();
            spawn_blocking(move || write_pack(&replica, &lease, chosen))
        };
        let rewritten = writing.await??;
        let packed: Vec<Hash> = rewritten.iter().map(|rewritten| rewritten.blob).collect();
        self.skipped.extend(chosen.into_iter().filter(|blob| !packed.contains(blob)));
        if packed.is_empty() {
            return Ok(PASS_PAUSE);
        }

        // After a crash, either the inputs or the pack are referenced, and the next start deletes the others.
        let retired = blobs.retire(packed.clone()).await?;
        let answered =
            commands.propose_naming(&lease, agent, None, Command::PruneTexts(rewritten), None).await;
        retired.release(&answered);
        commands.texts().forget(&packed);
        answered.map(|_| PASS_PAUSE)
    }

    /// Blobs with few texts, each with the number of these. Empty if packing cannot be due.
    fn candidates(&mut self) -> Vec<(Hash, usize)> {
        if !self.replica.leads() {
            return Vec::new();
        }
        let meta = self.replica.meta();
        let texts = meta.texts();
        self.settled = self.settled.min(texts.blob_count());
        if texts.blob_count() < self.settled + SMALL_BLOBS {
            return Vec::new();
        }
        self.skipped.retain(|blob| texts.has_blob(blob));
        // The secret of the store keeps its own file, which no erasure has to rewrite.
        let secret = meta.ledger().genesis().and_then(|genesis| texts.blob_of(&genesis.secret.0).ok()?);
        self.skipped.extend(secret);
        let all = texts.blobs().map(|(blob, count)| (*blob, count));
        let small = all.filter(|(blob, count)| *count < FULL_TEXTS && !self.skipped.contains(blob));
        let small: Vec<(Hash, usize)> = small.take(EXAMINED_BLOBS).collect();
        if small.len() < SMALL_BLOBS {
            self.settled = texts.blob_count() - small.len();
        }
        small
    }
}

/// Returns the candidates that fill one pack, and those that turned out to be large or lost. Blocks.
fn choose_inputs(replica: &Replica, candidates: Vec<(Hash, usize)>) -> (Vec<Hash>, Vec<Hash>) {
    let mut chosen = Vec::new();
    let mut unsuitable = Vec::new();
    let mut texts = 0;
    let mut bytes = 0;
    for (blob, count) in candidates {
        if texts >= FULL_TEXTS || bytes >= FULL_BYTES {
            break;
        }
        match replica.blobs.store().open(&blob) {
            Ok(file) if file.len() < FULL_BYTES => {
                chosen.push(blob);
                texts += count;
                bytes += file.len();
            }
            _ => unsuitable.push(blob),
        }
    }
    (chosen, unsuitable)
}

/// Packs those of the blobs that are intact and still referenced. Blocks.
fn write_pack(replica: &Replica, lease: &Lease, blobs: Vec<Hash>) -> Result<Vec<RewrittenBlob>> {
    let mut inputs = Vec::new();
    for blob in blobs {
        let referenced = replica.meta().texts().referenced_in(&blob)?;
        inputs.extend(referenced.map(|referenced| (blob, referenced)));
    }
    replica.commands.texts().pack(lease, &inputs)
}
