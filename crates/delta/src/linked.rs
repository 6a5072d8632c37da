//! A table whose data files are hard links to the segments of a store, so that no row is copied
//! (`docs/design/sql-and-exports.md#delta-tables-in-place`).
//!
//! Invariants:
//! - one caller at a time changes the directory. Everything in it can be made again, so a table that is damaged, or that another program
//!   has written to, starts over;
//! - a link is durable before a version has it, and is deleted after a version has removed it;
//! - the log has no value of a row, and no hash of a file;
//! - every hundredth version repeats the whole table, and has a checkpoint. So the entries before it can be deleted.
//!
//! The log has no bounds of columns, so readers skip data by the statistics in the Parquet files. It cannot name blobs by their own paths,
//! because Polars takes the partition value from the name of the directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use arrow::datatypes::{DataType as ArrowType, Field, Fields, TimeUnit};
use lineate_os::Place;
use lineate_types::{DurationUs, TimestampUs, Withdrawals};
use serde_json::json;

use crate::{
    Error, Result, Source, Table,
    action::{Action, Add, MetaData, Remove},
    checkpoint, columns, directory, linked_copy, log,
    new_version::{description, meta_data, now_ms},
};

/// The partition column. It has the commit time of a file that has no column for it, and is null for the others.
const LOAD_TIME: &str = "__load_time";
/// What stands for null in the name of a partition's directory.
const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";
/// The number of versions from one checkpoint to the next.
const CHECKPOINT_VERSIONS: u64 = 100;
/// The name of a link or a log for the moment in which it is replaced.
const REPLACED: &str = ".lineate-replaced.part";

/// What a table of links must have.
#[derive(Debug, Clone)]
pub struct Links {
    /// Where the rows come from.
    pub source: Source,
    /// The columns of the files. A file may lack those that are nullable, and have others.
    pub columns: Fields,
    /// The files.
    pub files: Vec<LinkedFile>,
    /// The commit time up to which the files have all rows. They may have later ones, too.
    pub up_to_us: i64,
}

/// A Parquet file that never changes.
#[derive(Debug, Clone)]
pub struct LinkedFile {
    /// Identifies it in the table, for good: letters, digits and `-`.
    pub name: String,
    /// Where it is, in the file system of the table.
    pub target: PathBuf,
    /// Its size.
    pub bytes: u64,
    /// The number of its rows.
    pub rows: u64,
    /// The commit time of all its rows, if it has no column for it.
    pub load_time: Option<TimestampUs>,
}

impl Links {
    /// How [`Source::content`] of such a table begins. A copying export recognises the table by it.
    pub const CONTENT: &str = "segments of history";

    /// Brings the table in an existing directory up to date, and returns the number of its version. Links that it has not used for
    /// `keep_unused` are deleted.
    ///
    /// # Errors
    /// A file is missing or cannot be linked, or the directory cannot be written.
    pub fn update(&self, directory: &Path, keep_unused: DurationUs) -> Result<u64> {
        let mut table = self.open(directory)?;
        self.link(directory, keep_unused)?;
        let now = now_ms();
        let is_kept = |removed: i64| keep_unused.0 > 0 && now.saturating_sub(removed) < keep_unused.0 / 1_000;
        table.removed.retain(|_, removed| is_kept(*removed));
        let files: BTreeMap<String, Add> =
            self.files.iter().map(|file| file.add(&table, now)).map(|add| (add.path.clone(), add)).collect();
        let gone: Vec<String> =
            table.files.keys().filter(|path| !files.contains_key(*path)).cloned().collect();
        let has_changed = !gone.is_empty() || files.values().any(|add| add.data_change);
        let version = match table.version() {
            Some(version) if !has_changed => version,
            _ => self.commit(&table, &files, &gone, now)?,
        };
        let just_removed = gone.iter().filter(|_| is_kept(now));
        let needed = files.keys().chain(table.removed.keys()).chain(just_removed);
        delete_other_links(directory, &needed.map(|path| on_disk(directory, path)).collect())?;
        Ok(version)
    }

    /// Replaces some files by copies without their withdrawn rows, which are in the table itself. [`Self::update`] must follow. The name
    /// of such a file must change with these rows, because a copy that exists is kept.
    ///
    /// # Errors
    /// A file is missing or damaged, or the directory cannot be written.
    pub fn leave_out(
        &mut self,
        directory: &Path,
        names: &BTreeSet<String>,
        withdrawals: &Withdrawals,
    ) -> Result<()> {
        // First, since it may empty the directory.
        self.open(directory)?;
        let new = directory.join(REPLACED);
        for file in self.files.iter_mut().filter(|file| names.contains(&file.name)) {
            let partition = directory.join(file.partition());
            let copy = partition.join(file.file_name());
            if linked_copy::size(&copy).is_err() {
                delete(&new)?;
                let written = linked_copy::write(&file.target, &new, withdrawals).map_err(io::Error::other);
                let placed = written
                    .and_then(|()| fs::create_dir_all(&partition))
                    .and_then(|()| fs::rename(&new, &copy));
                delete(&new)?;
                placed.map_err(Error::file("write", &copy))?;
                [&partition, directory].into_iter().try_for_each(directory::sync)?;
            }
            let size = linked_copy::size(&copy).map_err(io::Error::other);
            (file.bytes, file.rows) = size.map_err(Error::file("read", &copy))?;
            file.target = copy;
        }
        Ok(())
    }

    /// Reads the log. Empties the directory if the table cannot be continued.
    fn open(&self, directory: &Path) -> Result<Table> {
        match Table::open_from(&Place::local(directory), log::first_version(directory)?) {
            Ok(table) if table.versions == 0 || table.has_only_rows_of(&self.source) => return Ok(table),
            Err(error @ Error::File { .. }) => return Err(error),
            Ok(_) | Err(_) => {}
        }
        unlink_all(directory)?;
        Table::open(directory)
    }

    /// Makes the missing links. Also replaces those whose target was written again, which is how a damaged file is repaired.
    ///
    /// The link of a lost target stays, unless nothing that the store has dropped may be kept: an erasure does not change lost files.
    fn link(&self, directory: &Path, keep_unused: DurationUs) -> Result<()> {
        let identity = |path: &Path| fs::metadata(path).and_then(|file| Ok((file.len(), file.modified()?)));
        let new = directory.join(REPLACED);
        let mut changed: BTreeSet<PathBuf> = BTreeSet::new();
        for file in &self.files {
            let partition = directory.join(file.partition());
            let link = partition.join(file.file_name());
            let target = match identity(&file.target) {
                Err(cause) if cause.kind() == ErrorKind::NotFound && keep_unused.0 > 0 && link.exists() => {
                    continue;
                }
                target => target.map_err(Error::file("read", &file.target))?,
            };
            if identity(&link).is_ok_and(|linked| linked == target) {
                continue;
            }
            delete(&new)?;
            fs::create_dir_all(&partition)
                .and_then(|()| fs::hard_link(&file.target, &new))
                .and_then(|()| fs::rename(&new, &link))
                .map_err(Error::file("make the hard link", &link))?;
            changed.extend([partition, directory.to_owned()]);
        }
        changed.iter().try_for_each(|path| directory::sync(path))
    }

    /// Adds the version that has `files`, and lacks those that are `gone`. Returns its number.
    fn commit(&self, table: &Table, files: &BTreeMap<String, Add>, gone: &[String], now: i64) -> Result<u64> {
        let (directory, version) = (&table.place.path, table.versions);
        let is_whole = version.is_multiple_of(CHECKPOINT_VERSIONS);
        let meta_data = is_whole.then(|| self.meta_data(table, now)).transpose()?;
        let mut actions = description(is_whole, meta_data, self.up_to_us, now);
        let earlier = table.removed.iter().filter(|(path, _)| is_whole && !files.contains_key(*path));
        actions.extend(earlier.map(|(path, removed)| remove(path, *removed, false)));
        actions.extend(gone.iter().map(|path| remove(path, now, true)));
        let added = files.values().filter(|add| is_whole || add.data_change);
        actions.extend(added.map(|add| Action { add: Some(add.clone()), ..Action::default() }));

        let log = directory.join(log::DIRECTORY);
        fs::create_dir_all(&log).map_err(Error::file("write", &log))?;
        if !log::put(&table.place, version, &actions)? {
            return Err(Error::Busy { path: directory.clone() });
        }
        if is_whole && version > 0 {
            checkpoint::write(directory, version, actions)?;
            // Readers that have just listed the log need the entries since the checkpoint before.
            log::delete_before(directory, version - CHECKPOINT_VERSIONS)?;
        }
        Ok(version)
    }

    fn meta_data(&self, table: &Table, now: i64) -> Result<MetaData> {
        let time = ArrowType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let fields = self.columns.iter().map(|field| field.as_ref().clone());
        let fields: Fields = fields.chain([Field::new(LOAD_TIME, time, true)]).collect();
        let unpartitioned = meta_data(table, &self.source, columns::described(&fields)?, now);
        Ok(MetaData { partition_columns: vec![LOAD_TIME.to_owned()], ..unpartitioned })
    }
}

impl LinkedFile {
    /// The directory of its link. Some readers take the value of the partition column from this name, and not from the log.
    fn partition(&self) -> String {
        match self.load_time {
            Some(time) => format!("{LOAD_TIME}={}", time.to_string().replace(':', "%3A")),
            None => format!("{LOAD_TIME}={NULL_PARTITION}"),
        }
    }

    fn file_name(&self) -> String {
        format!("{}.parquet", self.name)
    }

    /// Describes the file. It counts as a change of the data unless the table has it.
    fn add(&self, table: &Table, now: i64) -> Add {
        // Paths in the log are URIs.
        let path = format!("{}/{}", self.partition().replace('%', "%25"), self.file_name());
        let held = table.files.get(&path).filter(|held| held.size == self.bytes);
        Add {
            partition_values: [(LOAD_TIME.to_owned(), self.load_time.map(|time| time.to_string()))].into(),
            size: self.bytes,
            modification_time: held.map_or(now, |held| held.modification_time),
            data_change: held.is_none(),
            stats: Some(json!({"numRecords": self.rows}).to_string()),
            tags: None,
            path,
        }
    }
}

/// Deletes a table of links, but not its directory.
///
/// # Errors
/// The directory cannot be written.
pub fn unlink_all(directory: &Path) -> Result<()> {
    // The log goes first and as a whole, because a part of it could look like a table.
    let (log, replaced) = (directory.join(log::DIRECTORY), directory.join(REPLACED));
    delete(&replaced)?;
    unless_missing(fs::rename(&log, &replaced)).map_err(Error::file("remove", &log))?;
    children(directory)?.iter().try_for_each(|path| delete(path))
}

fn remove(path: &str, at_ms: i64, data_change: bool) -> Action {
    let remove = Remove {
        path: path.to_owned(),
        deletion_timestamp: Some(at_ms),
        data_change,
        extended_file_metadata: None,
        partition_values: None,
        size: None,
    };
    Action { remove: Some(remove), ..Action::default() }
}

/// The link that a path in the log refers to.
fn on_disk(directory: &Path, path: &str) -> PathBuf {
    directory.join(path.replace("%25", "%"))
}

/// Deletes the links that are not needed, partitions without links, and what an interrupted update left.
fn delete_other_links(directory: &Path, needed: &BTreeSet<PathBuf>) -> Result<()> {
    for path in children(directory)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with(LOAD_TIME) {
            let (kept, others): (Vec<PathBuf>, Vec<PathBuf>) =
                children(&path)?.into_iter().partition(|link| needed.contains(link));
            others.iter().try_for_each(|link| delete(link))?;
            if kept.is_empty() {
                delete(&path)?;
            }
        } else if directory::is_of_export(&name) {
            delete(&path)?;
        }
    }
    Ok(())
}

fn children(directory: &Path) -> Result<Vec<PathBuf>> {
    let failed = Error::file("read", directory);
    let entries = fs::read_dir(directory).map_err(&failed)?;
    entries.map(|entry| entry.map(|entry| entry.path()).map_err(&failed)).collect()
}

/// Deletes a file or a directory, if it exists.
fn delete(path: &Path) -> Result<()> {
    let deleted = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    unless_missing(deleted).map_err(Error::file("remove", path))
}

fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
