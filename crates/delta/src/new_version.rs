//! The next version of a table, while its files are written.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use arrow::datatypes::Schema;
use lineate_types::TimestampUs;
use serde_json::json;
use uuid::Uuid;

use crate::{
    DataFile, Error, Replacement, Result, RowRange, Source, Table, WrittenFile,
    action::{Action, Format, MetaData, Remove, Transaction},
    columns::Columns,
    data_file, directory, log,
    table::{APPLICATION, PROTOCOL},
};

/// A version that does not exist before [`Self::commit`]. Dropping it deletes its files.
pub struct NewVersion {
    table: Table,
    source: Source,
    columns: Arc<Columns>,
    up_to_us: i64,
    /// Whether no file of the version before is kept.
    is_anew: bool,
    removed: Vec<Remove>,
    added: Vec<WrittenFile>,
    /// Keeps `vacuum` from deleting the new files. In an object store, the place of the table holds the lock.
    lock: Option<File>,
}

impl NewVersion {
    /// Begins a version with the rows up to a commit time. Creates the directory if it does not exist.
    ///
    /// # Errors
    /// Delta has nothing like one of the columns, the directory cannot be written, or another export is writing to the object store.
    pub fn begin(mut table: Table, source: Source, schema: &Schema, up_to_us: i64) -> Result<Self> {
        let columns = Arc::new(Columns::of(schema)?);
        let path = table.place.path.clone();
        let lock = if table.place.remote.is_some() {
            table.place = directory::lock_remote(&table.place)?.ok_or(Error::Busy { path })?;
            None
        } else {
            let log = path.join(log::DIRECTORY);
            fs::create_dir_all(&log).map_err(Error::file("write", &log))?;
            Some(directory::lock_shared(&path)?)
        };
        let is_anew = table.files_of(&source).is_none();
        let (removed, added) = (Vec::new(), Vec::new());
        Ok(Self { table, source, columns, up_to_us, is_anew, removed, added, lock })
    }

    /// Begins a data file for all rows of a range.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn file(&self, range: RowRange) -> Result<DataFile> {
        DataFile::create(&self.table.place, &self.columns, range)
    }

    /// Puts files in place of others.
    pub fn replace(&mut self, replacement: &Replacement, mut files: Vec<WrittenFile>) {
        let rows: u64 = files.iter().map(|file| file.rows).sum();
        let data_change = self.is_anew || rows != replacement.old_rows;
        files.iter_mut().for_each(|file| file.add.data_change = data_change);
        self.added.extend(files);
        let old = replacement.old.iter().filter_map(|path| self.table.files.get(path));
        self.removed.extend(old.map(|old| Remove {
            path: old.path.clone(),
            deletion_timestamp: Some(now_ms()),
            data_change,
            extended_file_metadata: Some(true),
            partition_values: Some(old.partition_values.clone()),
            size: Some(old.size),
        }));
    }

    /// Makes the version the newest one, and returns its number. `None` if there is a newer one by now: then nothing was changed, and
    /// its files are deleted.
    ///
    /// # Errors
    /// It removes rows from a table that is append-only. Or the disk is full or fails, and the version may be there nevertheless.
    pub fn commit(self) -> Result<Option<u64>> {
        let is_append_only =
            self.table.properties.get("delta.appendOnly").is_some_and(|it| it.eq_ignore_ascii_case("true"));
        if is_append_only && self.removed.iter().any(|remove| remove.data_change) {
            let why = "set `delta.appendOnly`, and rows must be removed or written anew, such as erased ones"
                .to_owned();
            return Err(Error::Unsupported { path: self.table.place.path, why });
        }
        let mut actions = self.description();
        let Self { table, removed, added, lock: _lock, .. } = self;
        actions
            .extend(removed.into_iter().map(|remove| Action { remove: Some(remove), ..Action::default() }));
        let mut named = Vec::new();
        for file in added {
            let add = file.keep(&table.place)?;
            named.push(add.path.clone());
            actions.push(Action { add: Some(add), ..Action::default() });
        }
        if table.place.remote.is_none() {
            directory::sync(&table.place.path)?;
        }
        if log::put(&table.place, table.versions, &actions)? {
            return Ok(Some(table.versions));
        }
        data_file::delete(&table.place, &named)?;
        Ok(None)
    }

    /// What the log says about the version, besides its files.
    fn description(&self) -> Vec<Action> {
        let now = now_ms();
        let anew = self.is_anew.then(|| {
            let own = meta_data(&self.table, &self.source, self.columns.described.clone(), now);
            MetaData {
                configuration: self.table.properties.clone().into_iter().chain(own.configuration).collect(),
                ..own
            }
        });
        description(self.table.versions == 0, anew, self.up_to_us, now)
    }
}

/// What the log says about a version, besides its files. A version with `meta_data` adds all files of the table.
pub(crate) fn description(
    has_protocol: bool,
    meta_data: Option<MetaData>,
    up_to_us: i64,
    now: i64,
) -> Vec<Action> {
    let mode = if meta_data.is_some() { "Overwrite" } else { "Append" };
    let commit_info = json!({
        "timestamp": now,
        "operation": "WRITE",
        "operationParameters": {"mode": mode},
        "engineInfo": concat!("Lineate/", env!("CARGO_PKG_VERSION")),
        "upTo": TimestampUs(up_to_us).to_string(),
    });
    let mut actions = vec![Action { commit_info: Some(commit_info), ..Action::default() }];
    if has_protocol {
        actions.push(Action { protocol: Some(PROTOCOL), ..Action::default() });
    }
    if meta_data.is_some() {
        actions.push(Action { meta_data, ..Action::default() });
    }
    let txn = Transaction { app_id: APPLICATION.to_owned(), version: up_to_us, last_updated: Some(now) };
    actions.push(Action { txn: Some(txn), ..Action::default() });
    actions
}

/// Describes a table without partitions. `schema_string` describes its columns.
pub(crate) fn meta_data(table: &Table, source: &Source, schema_string: String, now: i64) -> MetaData {
    MetaData {
        id: table.id.clone().unwrap_or_else(|| Uuid::new_v4().to_string()),
        name: source.view.rsplit('/').next().map(ToOwned::to_owned),
        format: Format { provider: "parquet".to_owned(), options: BTreeMap::new() },
        schema_string,
        partition_columns: Vec::new(),
        configuration: source.configuration(),
        created_time: Some(now),
    }
}

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
