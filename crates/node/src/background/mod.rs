//! Background tasks: sealing, compaction, removing old rows, log truncation, garbage collection of blobs and texts, the search for damaged
//! files, moving old ones to an object store, filling new copies of events, and keeping Delta tables up to date.
//!
//! Of all requests, only removals, erasures and services that read a new copy wait for them. They can be interrupted at any point and repeated. Compaction and the removal
//! of old rows have their own tasks, so that they do not delay the others.

mod compaction;
mod dataset_retention;
mod delta_tables;
mod erasure;
mod event_copies;
mod files;
mod retention;
mod seal;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use lineate_replica::{LogSpace, MemoryLimit, Replica, StoredFiles};
use lineate_types::{Hash, limits};
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

pub(crate) use compaction::Compactor;
pub use compaction::{CompactionBounds, CompactionSize};
pub(crate) use dataset_retention::DatasetRetention;
pub use delta_tables::LinkedTable;
pub(crate) use delta_tables::{DeltaTables, SegmentPlace};
pub use erasure::located_rows::LocatedInView;
pub use erasure::referring_rows::ReferringRows;
pub use erasure::row_eraser::{QueryIndex, RowEraser, SegmentsErased};
pub use erasure::row_hashes::{HashedRows, RowHashes};
pub use erasure::wanted_keys::{WantedEntity, WantedKeys};
pub(crate) use event_copies::CopyFiller;
pub use event_copies::TemporaryCopy;
pub(crate) use files::objects::ObjectMover;
pub(crate) use files::scrub::Scrubber;
pub(crate) use retention::OldRowRemover;
pub(crate) use seal::Sealer;

use files::{copies::FileBalancer, text_packs::TextPacker};

use crate::{Result, api::ObjectOptions, meta::forget_unnamed_texts, work::running::WorkList};

/// The pause after a failure, such as a full disk.
const PAUSE: Duration = Duration::from_secs(1);
/// The minimum interval between removals of unreferenced texts, because they rewrite blobs. The setting of the system
/// clock is stored at the same interval.
const CLEANUP_PAUSE: Duration = Duration::from_secs(60);
/// How often to check the size of the log without a notification, since reads make it grow, too.
const LOG_PAUSE: Duration = Duration::from_secs(10);
/// The minimum interval between two passes, since every applied command sends a notification.
const PASS_PAUSE: Duration = Duration::from_millis(50);

/// Notified when something has changed that a task waits for.
#[derive(Default)]
struct Changes {
    /// The manifest of a history.
    manifests: Notify,
    /// The catalog.
    definitions: Notify,
}

/// The background tasks of a node.
#[derive(Clone)]
pub(crate) struct Background {
    replica: Replica,
    pub(crate) sealer: Sealer,
    pub(crate) compactor: Compactor,
    pub(crate) old_row_remover: OldRowRemover,
    pub(crate) dataset_retention: DatasetRetention,
    pub(crate) row_eraser: RowEraser,
    pub(crate) copy_filler: CopyFiller,
    pub(crate) scrubber: Scrubber,
    pub(crate) object_mover: ObjectMover,
    pub(crate) delta_tables: DeltaTables,
    pub(crate) log_space: LogSpace,
}

impl Background {
    pub(crate) fn new(
        replica: Replica,
        log_space: LogSpace,
        files: StoredFiles,
        objects: Option<ObjectOptions>,
        delta_tables: DeltaTables,
        running: Arc<WorkList>,
    ) -> Self {
        let (sealer, compactor) = (Sealer::new(replica.clone()), Compactor::new(replica.clone()));
        let old_row_remover = OldRowRemover::new(replica.clone(), sealer.clone(), compactor.clone());
        let row_eraser = RowEraser::new(replica.clone(), sealer.clone(), compactor.clone());
        let dataset_retention = DatasetRetention::new(replica.clone(), row_eraser.clone());
        let copy_filler = CopyFiller::new(replica.clone(), sealer.clone(), running);
        let scrubber = Scrubber::new(replica.clone(), files);
        let object_mover = ObjectMover::new(replica.clone(), objects);
        Self {
            replica,
            sealer,
            compactor,
            old_row_remover,
            dataset_retention,
            row_eraser,
            copy_filler,
            scrubber,
            object_mover,
            delta_tables,
            log_space,
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let changes = Changes::default();
        let compacting = self.compactor.clone().run(&changes.manifests, stop.clone());
        let removing =
            self.old_row_remover.clone().run(&self.dataset_retention, &changes.definitions, stop.clone());
        let scrubbing = self.scrubber.clone().run(stop.clone());
        let moving = self.object_mover.clone().run(stop.clone());
        let linking = self.delta_tables.clone().run(stop.clone());
        let copying = self.copy_filler.clone().run(stop.clone());
        let packing = TextPacker::new(self.replica.clone()).run(stop.clone());
        tokio::join!(
            self.run_maintenance(&changes, &stop),
            compacting,
            packing,
            removing,
            scrubbing,
            moving,
            linking,
            copying
        );
    }

    /// Copies missing files to this node of a cluster until it stops. `named` are the files that the stored state
    /// named when the node was opened.
    pub(crate) async fn keep_copies(self, named: BTreeSet<Hash>, stop: CancellationToken) {
        FileBalancer::new(self.replica, named).run(stop).await;
    }

    /// Updates the Delta tables, and truncates the log if it contains erased data or was backed up, so that this does not wait for the
    /// next start.
    ///
    /// # Errors
    /// The log cannot be written.
    pub(crate) async fn finish(&self) -> Result<()> {
        if !self.replica.working_level().is_reached() {
            return Ok(());
        }
        self.delta_tables.update_all().await;
        self.log_space.forget_erased(&self.replica).await?;
        self.log_space.cut_backed_up(&self.replica).await
    }

    /// Whether neither the log, nor the files of the stored state, nor a Delta table hold anything from before an erasure.
    pub(crate) fn has_forgotten(&self, erased_at: u64) -> bool {
        self.log_space.has_forgotten(erased_at) && self.delta_tables.has_forgotten(erased_at)
    }

    async fn run_maintenance(&self, changes: &Changes, stop: &CancellationToken) {
        let mut cleaned = Instant::now();
        let (mut manifests_seen, mut definitions_seen) = (None, None);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.replica.changed.notified() => {}
                () = tokio::time::sleep(PAUSE), if self.replica.blobs.is_waiting() => {}
                () = tokio::time::sleep(LOG_PAUSE) => {}
            }
            let started = Instant::now();
            // Checking the clock here also logs its faults while the store is idle.
            let is_clock_wrong = self.replica.commands.clock_status().fault.is_some();
            // Only a leader needs the clock. Other nodes must still remove garbage and truncate their logs.
            if is_clock_wrong && self.replica.leads() {
                continue;
            }
            let manifests = self.replica.rows().generation();
            if manifests_seen.replace(manifests) != Some(manifests) {
                changes.manifests.notify_one();
            }
            let definitions = self.replica.meta().catalog().version();
            if definitions_seen.replace(definitions) != Some(definitions) {
                changes.definitions.notify_one();
            }
            let mut pause = PASS_PAUSE;
            if let Err(error) = self.work_once(stop).await {
                tracing::warn!(%error, "background work failed and will be retried");
                self.replica.changed.notify_one();
                pause = PAUSE;
            }
            if cleaned.elapsed() >= CLEANUP_PAUSE {
                cleaned = Instant::now();
                self.replica.commands.store_clock_setting().await;
                if self.replica.leads()
                    && let Err(error) = forget_unnamed_texts(&self.replica).await
                {
                    tracing::warn!(%error, "failed to remove unreferenced texts, will retry");
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep_until(started + pause) => {}
            }
        }
    }

    /// Runs each task once, even if others fail. Returns the first error.
    async fn work_once(&self, stop: &CancellationToken) -> Result<()> {
        if !self.replica.leads() {
            let outcome = self.replica.remove_garbage().await;
            return outcome.and(self.log_space.bound(&self.replica).await);
        }
        let open_bytes = MemoryLimit::get().scale(limits::OPEN_RUNS_BYTES);
        let mut outcome = self.sealer.bound_open_runs(open_bytes).await;
        for run in self.sealer.frozen() {
            if stop.is_cancelled() {
                return Ok(());
            }
            outcome = outcome.and(self.sealer.seal_if_frozen(run).await);
            // More rows may have arrived while this run was sealed.
            outcome = outcome.and(self.sealer.bound_open_runs(open_bytes).await);
        }
        // Remove garbage first, because writing a checkpoint needs disk space.
        outcome = outcome.and(self.replica.remove_garbage().await);
        outcome = outcome.and(self.log_space.bound(&self.replica).await);
        outcome.and(self.replica.remove_garbage().await)
    }
}
