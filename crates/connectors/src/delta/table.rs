//! A table in a store: its snapshots, its log entries, and whether its files still exist.

use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use delta_kernel::{
    Engine, FileMeta, KernelError, KernelResult, PredicateRef, Snapshot, SnapshotRef, scan::state::ScanFile,
};
use lineate_sources::{
    System,
    reader::{Failure, Origin, Request},
};
use object_store::{ObjectStore, path::Path};
use url::Url;

use super::{
    log::{self, CHECKED_BYTES, Changes, Part},
    storage::{Bounds, Confined, url_of},
};

/// By how much the time of an object can differ between a listing and its headers.
const TIME_TOLERANCE_MS: i64 = 2_000;

pub(super) struct Table {
    pub(super) engine: Confined,
    pub(super) root: Url,
}

impl Table {
    /// Reads nothing yet.
    pub(super) fn new(store: Arc<dyn ObjectStore>, path: &Path, bounds: Bounds) -> Self {
        let mut root = url_of(path);
        if let Ok(mut segments) = root.path_segments_mut() {
            segments.pop_if_empty().push("");
        }
        Self { engine: Confined::new(store, bounds), root }
    }

    /// The table of a source.
    pub(super) fn of(request: &Request) -> Result<Self, Failure> {
        let (Origin::Delta { path }, System::Objects { url }) =
            (&request.source.origin, &request.connection.system)
        else {
            return Err(Failure::outage(format!("{} is not a Delta table", request.source)));
        };
        let (store, prefix) = request.connection.open_store().map_err(Failure::outage)?;
        let directory =
            request.connection.directory().map(std::fs::canonicalize).transpose().map_err(outage)?;
        let path = Path::parse(format!("{prefix}/{path}")).map_err(outage)?;
        Ok(Self::new(store, &path, Bounds { prefix, url: Url::parse(url).ok(), directory }))
    }

    /// The newest version. It is found from scratch, because the table may be another one by now.
    pub(super) fn latest(&self) -> Result<SnapshotRef, Failure> {
        let latest =
            Snapshot::builder_for(self.root.as_str()).build(&self.engine).map_err(|cause| match cause {
                KernelError::EmptyLog => Failure::Outage(
                    "there is no Delta table at this path; name the directory that has `_delta_log`".into(),
                ),
                cause => outage(cause),
            })?;
        // Refuses features of the protocol that the kernel cannot read.
        latest.clone().scan_builder().build().map_err(outage)?;
        Ok(latest)
    }

    /// The first of some versions that can still be reconstructed, or else the latest one.
    pub(super) fn first_of(&self, versions: &[u64], latest: &SnapshotRef) -> Result<SnapshotRef, Failure> {
        for version in versions.iter().take_while(|version| **version < latest.version()) {
            match Snapshot::builder_for(self.root.as_str()).at_version(*version).build(&self.engine) {
                Ok(snapshot) => return Ok(snapshot),
                Err(cause) if is_of_storage(&cause) => return Err(outage(cause)),
                Err(_) => {}
            }
        }
        Ok(latest.clone())
    }

    /// The files of a snapshot, oldest first. So of two rows with the same keys and times, the one that was appended later wins.
    pub(super) fn parts(&self, snapshot: &SnapshotRef) -> Result<Vec<Part>, Failure> {
        self.parts_where(snapshot, None)
    }

    /// The same, without the files of which the log shows that no row meets a condition.
    pub(super) fn parts_where(
        &self,
        snapshot: &SnapshotRef,
        predicate: Option<PredicateRef>,
    ) -> Result<Vec<Part>, Failure> {
        fn add(parts: &mut Vec<(i64, Part)>, file: ScanFile) {
            let (size, partition_values) =
                (u64::try_from(file.size).ok(), Some(file.partition_values.into_iter().collect()));
            let part = Part { path: file.path, size, partition_values, except: file.dv_info, only: None };
            parts.push((file.modification_time, part));
        }
        let builder = snapshot.clone().scan_builder().with_predicate(predicate);
        let scan = builder.without_row_transforms().build().map_err(outage)?;
        let mut parts: Vec<(i64, Part)> = Vec::new();
        for files in scan.scan_metadata(&self.engine).map_err(outage)? {
            parts = files.and_then(|files| files.visit_scan_files(parts, add)).map_err(outage)?;
        }
        parts.sort_by(|(time, one), (other_time, other)| (time, &one.path).cmp(&(other_time, &other.path)));
        Ok(parts.into_iter().map(|(_, part)| part).collect())
    }

    /// The entries of the log from a version on.
    pub(super) fn entries(&self, first: u64) -> Result<BTreeMap<u64, FileMeta>, Failure> {
        let start = self.root.join(&format!("_delta_log/{first:020}")).map_err(outage)?;
        let log = self.root.join("_delta_log/").map_err(outage)?;
        let mut entries = BTreeMap::new();
        for file in self.engine.storage_handler().list_from(&start).map_err(outage)? {
            let file = file.map_err(outage)?;
            let name =
                file.location.as_str().strip_prefix(log.as_str()).and_then(|name| name.strip_suffix(".json"));
            if let Some(version) =
                name.filter(|name| name.len() == 20).and_then(|name| name.parse::<u64>().ok())
            {
                entries.insert(version, file);
            }
        }
        Ok(entries)
    }

    /// Reads an entry. It must be the one that was listed, and not that of a table that has replaced this one since.
    pub(super) fn changes(&self, entry: &FileMeta) -> Result<Changes, Failure> {
        let storage = self.engine.storage_handler();
        let mut read = storage.read_files(vec![(entry.location.clone(), None)]).map_err(outage)?;
        let bytes = read.next().transpose().map_err(outage)?.unwrap_or_default();
        let modified = storage.head(&entry.location).map_err(outage)?.last_modified;
        if bytes.is_empty()
            || bytes.len() as u64 != entry.size
            || modified > entry.last_modified + TIME_TOLERANCE_MS
        {
            return Err(outage(format_args!(
                "its log entry {} is empty or has just changed",
                entry.location.path()
            )));
        }
        Changes::parse(&bytes, entry.last_modified).map_err(|cause| {
            outage(format_args!("its log entry {} is damaged: {cause}", entry.location.path()))
        })
    }

    /// The checksum of the entry of a version. `None` if that has expired.
    pub(super) fn checksum(&self, version: u64) -> Result<Option<u32>, Failure> {
        let Some(entry) = self.entries(version)?.remove(&version).filter(|entry| entry.size > 0) else {
            return Ok(None);
        };
        let start = (entry.location, Some(0..entry.size.min(CHECKED_BYTES as u64)));
        let storage = self.engine.storage_handler();
        let mut read = storage.read_files(vec![start]).map_err(outage)?;
        Ok(read.next().transpose().map_err(outage)?.map(|bytes| log::checksum(&bytes)))
    }

    /// Whether the file of a part and its deletion vectors still exist.
    pub(super) fn has(&self, part: &Part) -> Result<bool, Failure> {
        let find = || -> KernelResult<()> {
            self.engine.storage_handler().head(&self.root.join(&part.path)?)?;
            for vector in part.only.iter().chain([&part.except]) {
                vector.get_row_indexes(&self.engine, &self.root)?;
            }
            Ok(())
        };
        match find() {
            Ok(()) => Ok(true),
            Err(KernelError::FileNotFound(_)) => Ok(false),
            Err(cause) => Err(outage(cause)),
        }
    }
}

/// What tells a table from another one at the same path.
pub(super) fn id_of(snapshot: &Snapshot) -> &str {
    snapshot.table_configuration().metadata().id()
}

/// Some errors of the kernel contain a whole schema or a backtrace, so the text is cut.
pub(super) fn outage(cause: impl Display) -> Failure {
    let cause = cause.to_string();
    Failure::outage(format!("the table cannot be read: {cause:.1000}"))
}

/// Whether an error can pass, unlike one about a version that the log has lost.
fn is_of_storage(error: &KernelError) -> bool {
    match error {
        KernelError::Backtraced { source, .. } => is_of_storage(source),
        other => matches!(
            other,
            KernelError::ObjectStore(_)
                | KernelError::IOError(_)
                | KernelError::Parquet(_)
                | KernelError::FileNotFound(_)
        ),
    }
}
