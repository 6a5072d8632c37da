//! Fills a new copy of events with those that were committed before it (`docs/design/windows.md#a-second-key`).
//!
//! The copied rows keep their commit times and ordinals. Otherwise they would outrank the corrections that the copy has got since.
//!
//! One command adds them all. Nothing is stored about an attempt before that, so after a restart or a change of the leader, the state
//! shows the copy as incomplete, and the work begins again. No lock is held meanwhile:
//! - compaction changes no rows, and a removal of old rows takes all versions of an event at once;
//! - the command is refused if an erasure has begun since the erased keys were read, or if the copy was removed.

mod temporary;

use std::{sync::Arc, time::Duration};

use lineate_bulk::Target;
use lineate_replica::{Cancellation, ErasedEntities, Replica, read::Snapshot, system};
use lineate_segment::{
    Rank,
    merge::{Scan, ScannedKeys},
    run::KeyRef,
    schema::ViewSchema,
    segment::SegmentInfo,
};
use lineate_state::{
    Refusal,
    command::{Command, CopiedRows},
};
use lineate_storage::blob::{BlobStore, Lease};
use lineate_types::{BucketRange, ErrorKind, HasKind, HistoryId, TimestampUs, ViewDefinition};
use tokio_util::sync::CancellationToken;

pub use self::temporary::TemporaryCopy;
use super::Sealer;
use crate::{
    Error, Result,
    api::{OnProgress, Progress},
    work::{
        copy_fills::CopyFills,
        running::{RunningWork, WorkList},
    },
    write::{copy_writer::CopyWriter, moves},
};

/// How often to look for incomplete copies without a request, since this node may have become the leader.
const INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after failures. It doubles with each, because every attempt can write many segments.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Fills incomplete copies, one at a time.
#[derive(Clone)]
pub(crate) struct CopyFiller {
    replica: Replica,
    sealer: Sealer,
    running: Arc<WorkList>,
    pub(crate) fills: CopyFills,
}

/// One attempt to fill a copy.
struct Attempt {
    replica: Replica,
    /// The newest version of the original, which has all its columns.
    original: ViewDefinition,
    copy: ViewDefinition,
    /// The rows that the copy lacks.
    snapshot: Snapshot,
    /// An erasure may not have reached the original yet.
    erased: ErasedEntities,
    /// The number of erasures that `erased` knows.
    erasures: u64,
    progress: OnProgress,
    cancellation: Cancellation,
}

impl CopyFiller {
    pub(super) fn new(replica: Replica, sealer: Sealer, running: Arc<WorkList>) -> Self {
        Self { replica, sealer, running, fills: CopyFills::default() }
    }

    /// Fills copies while this node leads, until it stops.
    pub(super) async fn run(self, stop: CancellationToken) {
        let mut pause = INTERVAL;
        while !stop.is_cancelled() {
            let has_failed = self.replica.leads() && !self.fill_all(&stop).await;
            pause = if has_failed { PAUSE_MAX.min(pause * 2) } else { INTERVAL };
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.fills.requested() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Tries each incomplete copy once. Returns false after a failure that an immediate attempt would repeat.
    async fn fill_all(&self, stop: &CancellationToken) -> bool {
        let incomplete: Vec<(ViewDefinition, TimestampUs)> = {
            let meta = self.replica.meta();
            meta.catalog().incomplete_copies().map(|(copy, since)| (copy.clone(), since)).collect()
        };
        let mut has_succeeded = true;
        for (copy, since) in incomplete {
            let history = copy.history;
            let filled = self.fill(copy, since, stop.clone().into()).await;
            self.fills.set_progress(None);
            match filled {
                Err(error) if error.kind() == ErrorKind::Unavailable => {
                    tracing::debug!(%history, %error, "the copying of events was interrupted, will retry");
                }
                Err(error) if is_incomplete(&self.replica, history) => {
                    tracing::warn!(%history, %error, "failed to copy earlier events, will retry");
                    self.fills.fail(history, error);
                    has_succeeded = false;
                }
                // The copy is complete, or it was removed.
                _ => {}
            }
        }
        has_succeeded
    }

    #[tracing::instrument(name = "fill_copy", skip_all, fields(history = %copy.history))]
    async fn fill(&self, copy: ViewDefinition, since: TimestampUs, cancellation: Cancellation) -> Result<()> {
        cancellation.check()?;
        let (replica, view) = (&self.replica, copy.id);
        let (events, up_to) = (copy.recorded_history(), TimestampUs(since.0.saturating_sub(1)));
        let progress = self.list(&copy);
        self.sealer.seal(&[events], up_to).await?;
        let original = replica.rows().newest_view(events).map(|view| ViewDefinition::clone(&view.definition));
        let original = original.ok_or(Refusal::SegmentsReplaced { history: events })?;
        let keys = replica.erased_keys().await?;
        if keys.may_take_replaced_versions(replica, &original) {
            return Err(Refusal::RowsErased.into());
        }
        let (erased, erasures) = (keys.of_view(replica, &original), keys.erasures().begun());
        let (snapshot, lease) = (Snapshot::new(replica.clone(), up_to), replica.blobs.lease());
        let attempt = Attempt {
            replica: replica.clone(),
            original,
            copy,
            snapshot,
            erased,
            erasures,
            progress: progress.clone(),
            cancellation,
        };
        let writing = lease.clone();
        // Not with low priority, because it locks the rows.
        let segments = tokio::task::spawn_blocking(move || attempt.write(&writing)).await??;
        replica.written.add_new(&segments);
        progress(Progress { phase: "committing", ..Progress::default() });
        let commands = &replica.commands;
        commands.copy_files(&lease, &segments).await?;
        let rows: u64 = segments.iter().map(|segment| segment.rows).sum();
        let texts = commands.store_texts(&system(), &[]).await?.knowing(erasures).with(&lease);
        commands
            .propose_with_texts(texts, None, Command::CompleteCopy(CopiedRows { view, segments }))
            .await?;
        tracing::info!(rows = rows.cast_signed(), "earlier events copied");
        Ok(())
    }

    /// Lists the work until the result is dropped, and shows its progress to the requests that wait.
    fn list(&self, copy: &ViewDefinition) -> OnProgress {
        let listed = self.running.add(RunningWork {
            kind: "copy of events",
            project: Some(copy.project.clone()),
            name: format!("{} by {}", copy.name, copy.entity),
            begun: self.replica.commands.now(),
            progress: Progress::default(),
        });
        let fills = self.fills.clone();
        listed.following(Arc::new(move |progress| fills.set_progress(Some(progress))))
    }
}

impl Attempt {
    /// Writes the segments of the copy. Blocks.
    fn write(&self, lease: &Lease) -> Result<Vec<SegmentInfo>> {
        let (total, bytes) = self.size();
        // The copy is about as large as the original.
        self.replica.blobs.check_space_for(bytes)?;
        let blobs = self.replica.blobs.new_blobs(lease);
        let blobs: &dyn BlobStore = &blobs;
        let target = Target { blobs, history: self.copy.history, schema: ViewSchema::of(&self.copy) };
        let mut writer = CopyWriter::new(target, &self.cancellation);
        let (stored, mut done) = (ViewSchema::of(&self.original).stored(true), 0);
        for range in BucketRange::all() {
            // One run at a time, so that only its keys are in memory. The writer sorts the rows anyway.
            for run in self.snapshot.runs(self.original.history, range, TimestampUs::MAX)? {
                let keys = ScannedKeys::Buckets(range.buckets());
                let scan = Scan { runs: &[run.as_ref()], keys, schema: &stored, first_rows: usize::MAX };
                scan.versions(
                    |key, rank| self.is_wanted(key, rank),
                    |events| {
                        self.check_useful()?;
                        writer.push(&self.erased.without_referring(events, &self.original)?)?;
                        done += events.num_rows() as u64;
                        let total = Some(total.max(done));
                        (self.progress)(Progress {
                            phase: "copying events",
                            done,
                            total,
                            unit: "rows",
                            rows: done,
                        });
                        Ok::<_, Error>(())
                    },
                )?;
            }
        }
        (self.progress)(Progress { phase: "sorting and storing", ..Progress::default() });
        let Self { replica, original, copy, erased, snapshot, .. } = self;
        let check = || self.check_useful();
        moves::add_to_new_copy(replica, original, copy, erased, snapshot.at(), &check, |rows| {
            writer.push(rows)
        })?;
        writer.finish()
    }

    /// The rows and the bytes of the segments that have earlier events.
    fn size(&self) -> (u64, u64) {
        let rows = self.replica.rows();
        let sealed =
            rows.history(self.original.history).into_iter().flat_map(|history| history.sealed.values());
        let is_earlier =
            |info: &&SegmentInfo| info.commit_times().is_none_or(|times| times.min <= self.snapshot.at());
        sealed.map(|run| &run.segment).filter(is_earlier).fold((0, 0), |(rows, bytes), info| {
            (rows + info.rows, bytes + info.segment_bytes + info.key_index_bytes)
        })
    }

    fn is_wanted(&self, key: KeyRef<'_>, rank: &Rank) -> bool {
        let erased = self.erased.get(key.bytes);
        rank.commit_time <= self.snapshot.at()
            && !erased.is_some_and(|erased| erased.covers(rank.event_time, rank.commit_time))
    }

    /// Ends the attempt early if its command would be refused. Then its files with erased rows do not stay either.
    fn check_useful(&self) -> Result<()> {
        self.cancellation.check()?;
        if self.replica.rows().erasures().begun() != self.erasures {
            return Err(Refusal::RowsErased.into());
        }
        match self.replica.leads() && is_incomplete(&self.replica, self.copy.history) {
            true => Ok(()),
            false => Err(Error::Cancelled),
        }
    }
}

/// Whether a history is a copy that lacks earlier events.
pub(super) fn is_incomplete(replica: &Replica, history: HistoryId) -> bool {
    replica.meta().catalog().incomplete_copies().any(|(copy, _)| copy.history == history)
}
