//! Keeps Delta tables in the data directory up to date. Their files are hard links to segments
//! (`docs/design/sql-and-exports.md#delta-tables-in-place`).
//!
//! Invariants:
//! - a view version has a table if its directory exists. The state knows nothing of it, and without one this task only waits;
//! - a link keeps the rows of a segment that the store has dropped. So an erasure is not forgotten before all such links are deleted. If a
//!   table cannot be updated then, it is emptied.
//!
//! Replaced segments stay as links and not as blobs, because garbage collection and erasure would have to know of readers that they cannot
//! see.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arrow::datatypes::Fields;
use lineate_delta::{LinkedFile, Links, Source, unlink_all};
use lineate_replica::{
    Replica,
    read::{ViewRows, WantedRows},
};
use lineate_segment::{
    schema::{COMMIT_TIME_COLUMN, ViewSchema},
    segment::{SegmentCommit, SegmentInfo},
};
use lineate_state::rows::{History, SealedRun};
use lineate_storage::{DataDir, blob::DirBlobs};
use lineate_types::{DurationUs, Name, TimestampUs, VersionedName, ViewDefinition, Withdrawals};
use parking_lot::Mutex;
use tokio::{sync::Notify, task::spawn_blocking, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{Error, Result};

/// How often the task looks for erasures and changes.
const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// The minimum interval between two updates for changed segments.
const CHANGE_PAUSE: Duration = Duration::from_secs(10);
/// The interval between two updates if nothing changes. They delete unused links, and repeat what failed.
const IDLE_PAUSE: Duration = Duration::from_secs(60);
/// How long a link stays after its segment was replaced, for readers that began before.
const KEEP_UNUSED: DurationUs = DurationUs(3_600_000_000);

/// A Delta table in the data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkedTable {
    /// Its directory.
    pub directory: PathBuf,
    /// The number of its version.
    pub version: u64,
    /// The number of its rows.
    pub rows: u64,
}

/// Where a store has its segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SegmentPlace {
    DataDirectory,
    Cluster,
    ObjectStore,
}

/// The Delta tables in the data directory. Cheap to clone.
#[derive(Clone)]
pub(crate) struct DeltaTables {
    replica: Replica,
    blobs: DirBlobs,
    place: SegmentPlace,
    directory: PathBuf,
    store: String,
    activity: Arc<Activity>,
}

#[derive(Default)]
struct Activity {
    /// Whether there may be a table.
    is_used: AtomicBool,
    /// Notified when a table is requested.
    requested: Notify,
    /// The log index of the last erasure of which no table has anything left.
    forgotten: AtomicU64,
    /// How often the disk had lacked space at the last update.
    space_refusals: AtomicU64,
    /// Held while tables are changed.
    turn: Mutex<()>,
}

impl DeltaTables {
    pub(crate) fn new(replica: Replica, dir: &DataDir, blobs: DirBlobs, place: SegmentPlace) -> Self {
        let directory = dir.delta_dir();
        let is_used = AtomicBool::new(directory.try_exists().unwrap_or(true));
        let activity = Arc::new(Activity { is_used, ..Activity::default() });
        Self { replica, blobs, place, directory, store: dir.store_id().to_string(), activity }
    }

    /// Checks that the segments of a view can be read as a table.
    ///
    /// # Errors
    /// They cannot. The message says why, and names the export that copies.
    pub(crate) fn check(&self, view: &ViewDefinition) -> Result<()> {
        self.replica.meta().catalog().check_has_rows(view)?;
        let has_objects = self.replica.meta().objects().files().next().is_some();
        let why = if self.place == SegmentPlace::Cluster {
            "the store is a cluster".to_owned()
        } else if self.place == SegmentPlace::ObjectStore || has_objects {
            "the store moves its files to an object store".to_owned()
        } else if !self.replica.commands.clock_corrections().is_empty() {
            "the clock of the store was corrected, and its files have the commit times from before".to_owned()
        } else if let Some(renamed) = view.features.iter().find(|feature| feature.name != feature.column) {
            format!("its files have feature `{}` under the name `{}`", renamed.name, renamed.column)
        } else {
            return Ok(());
        };
        Err(Error::Invalid(format!(
            "{view} cannot have a table in place, because {why}; use --output instead of --in-place, which copies the rows"
        )))
    }

    /// Checks that the files of a view have the times from which its rows count. Blocks.
    fn check_created_times(&self, view: &ViewDefinition) -> Result<()> {
        if !ViewRows::are_dated_in_tables(view) {
            return Ok(());
        }
        let rows = ViewRows::open(
            &self.replica,
            Arc::new(view.clone()),
            TimestampUs::MAX,
            WantedRows::EVERYTHING,
            &Arc::default(),
        )?;
        if rows.checksum_of_table_times()?.is_some() {
            return Err(Error::Invalid(format!(
                "{view} cannot have a table in place, because its files give pushed corrections and repeats the `known_at` of the delay, \
                 so they would reach earlier labels; use --output instead of --in-place, which copies the rows with their real times; \
                 an existing table keeps getting rows until you delete it with --stop"
            )));
        }
        Ok(())
    }

    /// Creates the table of a view, or brings it up to date. From then on it follows the segments. Blocks.
    ///
    /// # Errors
    /// The view cannot have a table, a segment is lost, or the directory cannot be written.
    pub(crate) fn link(&self, view: &ViewDefinition) -> Result<LinkedTable> {
        let _turn = self.activity.turn.lock();
        self.check(view)?;
        let directory = self.directory.join(name_of(view));
        let is_new = !directory.exists();
        // An existing table is not deleted for this, since it has readers.
        self.check_created_times(view)?;
        self.activity.is_used.store(true, Ordering::SeqCst);
        self.activity.requested.notify_one();
        lineate_os::create_private_directory(&directory).map_err(failed("create", &directory))?;
        for parent in self.directory.ancestors().take(2).filter(|parent| parent.is_dir()) {
            let synced = lineate_os::Directory::open(parent).and_then(|opened| opened.sync());
            synced.map_err(failed("sync", parent))?;
        }
        let linked = self.update(view, &directory, KEEP_UNUSED);
        if linked.is_err() && is_new {
            delete(&directory)?;
        }
        linked
    }

    /// Deletes the table of a view, if it has one. Returns its directory. Blocks.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn unlink(&self, view: &ViewDefinition) -> Result<PathBuf> {
        let _turn = self.activity.turn.lock();
        let directory = self.directory.join(name_of(view));
        if directory.exists() {
            delete(&directory)?;
        }
        Ok(directory)
    }

    /// Deletes the tables of all versions of a view. Returns the directory that has all tables. Blocks.
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub(crate) fn unlink_versions(&self, view: &ViewDefinition) -> Result<PathBuf> {
        let _turn = self.activity.turn.lock();
        let prefix = format!("{}.{}.v", view.project, view.name);
        for name in self.names()?.iter().filter(|name| name.starts_with(&prefix)) {
            delete(&self.directory.join(name))?;
        }
        Ok(self.directory.clone())
    }

    /// Whether no table has rows from before an erasure.
    pub(super) fn has_forgotten(&self, erased_at: u64) -> bool {
        !self.is_used() || self.activity.forgotten.load(Ordering::SeqCst) >= erased_at
    }

    /// Updates the tables until the node stops.
    pub(super) async fn run(self, stop: CancellationToken) {
        if !self.is_used() {
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.activity.requested.notified() => {}
            }
        }
        let (mut updated, mut seen) = (Instant::now(), None);
        loop {
            let erased_at = self.replica.meta().erased_at();
            let withdrawals = self.replica.meta().withdrawals().len();
            let manifests = Some((self.replica.rows().generation(), withdrawals));
            let was_full =
                self.activity.space_refusals.load(Ordering::SeqCst) < self.replica.blobs.space_refusals();
            let pause = if seen == manifests && !was_full { IDLE_PAUSE } else { CHANGE_PAUSE };
            if seen.is_none() || updated.elapsed() >= pause || !self.has_forgotten(erased_at) {
                self.update_all().await;
                (updated, seen) = (Instant::now(), manifests);
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(LOOK_PAUSE) => {}
            }
        }
    }

    /// Brings all tables up to date. Logs failures, since the next update repeats the work.
    pub(super) async fn update_all(&self) {
        if !self.is_used() {
            return;
        }
        let tables = self.clone();
        let updated = spawn_blocking(move || tables.update_each()).await;
        if let Err(error) = updated.map_err(Error::from).and_then(|outcome| outcome) {
            tracing::warn!(%error, "failed to update the delta tables, will retry");
        }
    }

    fn is_used(&self) -> bool {
        self.activity.is_used.load(Ordering::SeqCst)
    }

    /// Continues after a failed table, and returns the first error.
    fn update_each(&self) -> Result<()> {
        let _turn = self.activity.turn.lock();
        // Read before the segments, which then lack everything that was erased up to here.
        let erased_at = self.replica.meta().erased_at();
        let is_full = self.replica.commands.check_space().is_err();
        let refusals = self.replica.blobs.space_refusals();
        let was_full = self.activity.space_refusals.swap(refusals, Ordering::SeqCst) < refusals;
        let must_free = !self.has_forgotten(erased_at) || is_full || was_full;
        let mut tables: BTreeMap<String, Option<ViewDefinition>> =
            self.names()?.into_iter().map(|name| (name, None)).collect();
        {
            let meta = self.replica.meta();
            for view in meta.catalog().views() {
                if let Some(found) = tables.get_mut(&name_of(view)) {
                    *found = Some(view.clone());
                }
            }
        }
        let mut outcome = Ok(());
        for (name, view) in tables {
            let directory = self.directory.join(name);
            outcome = outcome.and(match view {
                Some(view) => self.follow(&view, &directory, must_free),
                None => delete(&directory),
            });
        }
        outcome?;
        self.activity.forgotten.store(erased_at, Ordering::SeqCst);
        Ok(())
    }

    /// Updates an existing table. If `must_free` is set, no link to a dropped segment stays.
    fn follow(&self, view: &ViewDefinition, directory: &Path, must_free: bool) -> Result<()> {
        if let Err(error) = self.check(view) {
            tracing::warn!(%error, "deleting a delta table");
            return delete(directory);
        }
        match self.update(view, directory, if must_free { DurationUs(0) } else { KEEP_UNUSED }) {
            Err(error) if must_free => {
                tracing::warn!(%view, %error, "failed to update a delta table; it is emptied until the next update");
                Ok(unlink_all(directory)?)
            }
            outcome => outcome.map(drop),
        }
    }

    fn update(
        &self,
        view: &ViewDefinition,
        directory: &Path,
        keep_unused: DurationUs,
    ) -> Result<LinkedTable> {
        // Keeps the segments until they are linked.
        let _linking = self.replica.blobs.pin();
        let (sealed, up_to_us): (BTreeMap<u64, SealedRun>, i64) = {
            let rows = self.replica.rows();
            let history = rows.history(view.history);
            history.map(|history| (history.sealed.clone(), sealed_up_to_us(history))).unwrap_or_default()
        };
        let withdrawn = self.replica.meta().withdrawn(view.history);
        let sealed: Vec<_> =
            sealed.into_iter().filter(|(_, run)| !run.segment.is_withdrawn(&withdrawn)).collect();
        let mixed = sealed.iter().filter(|(_, run)| run.segment.has_withdrawn(&withdrawn));
        let mixed: BTreeSet<String> =
            mixed.map(|(number, run)| file_name(*number, &run.segment, &withdrawn)).collect();
        let file = |(number, SealedRun { segment, .. }): (u64, SealedRun)| LinkedFile {
            name: file_name(number, &segment, &withdrawn),
            target: self.blobs.path(&segment.segment),
            bytes: segment.segment_bytes,
            rows: segment.rows,
            load_time: match segment.commit {
                SegmentCommit::At(time) => Some(time),
                SegmentCommit::Pending | SegmentCommit::Column(_) => None,
            },
        };
        let source = Source {
            store: self.store.clone(),
            view: name_of(view),
            content: format!("{} {} as view {}", Links::CONTENT, view.history, view.id.0),
        };
        let files = sealed.into_iter().map(file).collect();
        let mut links = Links { source, columns: columns(view), files, up_to_us };
        if !mixed.is_empty() {
            self.replica.commands.check_space()?;
            links.leave_out(directory, &mixed, &withdrawn)?;
        }
        let version = links.update(directory, keep_unused)?;
        let rows = links.files.iter().map(|file| file.rows).sum();
        Ok(LinkedTable { directory: directory.to_owned(), version, rows })
    }

    /// The names of the tables. Other files are left alone.
    fn names(&self) -> Result<Vec<String>> {
        let entries = match fs::read_dir(&self.directory) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(failed("list", &self.directory))?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(failed("list", &self.directory))?;
            names.extend(entry.file_name().into_string().ok().filter(|name| is_table(name)));
        }
        Ok(names)
    }
}

/// The name of the directory of a table, such as `flights.weather.v1`.
fn name_of(view: &ViewDefinition) -> String {
    format!("{}.{}.v{}", view.project, view.name, view.version)
}

/// The name of a segment in a table. It is not its hash, which would stay in the log after its rows are erased.
fn file_name(number: u64, segment: &SegmentInfo, withdrawn: &Withdrawals) -> String {
    match segment.commit_times().map_or(0, |times| withdrawn.touching(times.min, times.max).len()) {
        0 => format!("segment-{number}"),
        spans => format!("segment-{number}-without-{spans}"),
    }
}

/// Whether [`name_of`] returns such names.
fn is_table(name: &str) -> bool {
    match name.split('.').collect::<Vec<_>>().as_slice() {
        [project, view, version] => {
            Name::new(*project).is_ok() && Name::new(*view).is_ok() && VersionedName::is_version(version)
        }
        _ => false,
    }
}

/// The columns of the segments. Those of a load lack the commit time.
fn columns(view: &ViewDefinition) -> Fields {
    let stored = ViewSchema::of(view).stored(true);
    let fields = stored.fields().iter().map(|field| {
        let is_nullable = field.is_nullable() || field.name() == COMMIT_TIME_COLUMN;
        field.as_ref().clone().with_nullable(is_nullable)
    });
    fields.collect()
}

/// A commit time up to which all rows of a history are in segments.
fn sealed_up_to_us(history: &History) -> i64 {
    match history.unsealed().next() {
        Some((_, oldest)) => oldest.summary.first_commit.0.saturating_sub(1),
        None => {
            let commits = history.sealed.values().filter_map(|sealed| sealed.segment.commit_times());
            commits.map(|times| times.max.0).max().unwrap_or_default()
        }
    }
}

/// Deletes a table with its directory.
fn delete(directory: &Path) -> Result<()> {
    unlink_all(directory)?;
    fs::remove_dir(directory).map_err(failed("remove", directory))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| lineate_delta::Error::File { action, path, source }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_view_versions_are_tables() {
        assert!(is_table("flights.weather.v12"));
        for other in ["weather", "flights.weather", "flights.weather.old", "a.b.v1.copy", ".b.v1"] {
            assert!(!is_table(other), "{other}");
        }
    }
}
