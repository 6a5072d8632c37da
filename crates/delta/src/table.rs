//! The newest version of a table.

use std::{collections::BTreeMap, path::Path};

use lineate_os::Place;
use serde_json::Value;

use crate::{
    Error, Links, Result, RowRange,
    action::{Action, Add, MetaData, Protocol, Transaction},
    data_file::RANGE_TAG,
    directory, log,
};

/// The versions of the protocol that a table of ours needs. Newer ones have features that this crate would break.
pub(crate) const PROTOCOL: Protocol = Protocol { min_reader_version: 1, min_writer_version: 2 };
/// Under this name, the log says up to which commit time the table has rows.
pub(crate) const APPLICATION: &str = "lineate";
const STORE: &str = "lineate.store";
const VIEW: &str = "lineate.view";
const CONTENT: &str = "lineate.content";

/// Where the rows of a table come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The id of the store.
    pub store: String,
    /// The view with its project, and without its version.
    pub view: String,
    /// While this stays the same, a [`RowRange`] has the same rows, except for removed ones.
    pub content: String,
}

/// A data file of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldFile {
    /// Its name.
    pub path: String,
    /// Which rows it has.
    pub range: RowRange,
    /// Their number.
    pub rows: u64,
}

/// The newest version of a table. There may be none yet.
#[derive(Debug)]
pub struct Table {
    pub(crate) place: Place,
    /// The number of versions.
    pub(crate) versions: u64,
    pub(crate) id: Option<String>,
    /// Ours, and those that other programs have set.
    pub(crate) properties: BTreeMap<String, String>,
    pub(crate) files: BTreeMap<String, Add>,
    /// When files were removed, in milliseconds since 1970.
    pub(crate) removed: BTreeMap<String, i64>,
    source: Option<Source>,
    up_to_us: i64,
    /// Whether another program added or removed files since an export wrote all rows.
    is_changed: bool,
}

impl Table {
    /// Reads the log of a table. Changes nothing.
    ///
    /// # Errors
    /// The directory has something else, another program changed the table so that it cannot be written, or the log is damaged.
    pub fn open(directory: &Path) -> Result<Self> {
        Self::open_at(&Place::local(directory))
    }

    /// Like [`Self::open`], also in an object store.
    pub fn open_at(place: &Place) -> Result<Self> {
        Self::open_from(place, 0)
    }

    /// Like [`Self::open`], for a log that begins with version `first`. The result is only complete if one of its entries describes the
    /// whole table.
    pub(crate) fn open_from(place: &Place, first: u64) -> Result<Self> {
        let mut table = Self {
            place: place.clone(),
            versions: 0,
            id: None,
            properties: BTreeMap::new(),
            files: BTreeMap::new(),
            removed: BTreeMap::new(),
            source: None,
            up_to_us: 0,
            is_changed: false,
        };
        let versions = log::replay(place, first, |actions| {
            table.note_changes(&actions);
            actions.into_iter().try_for_each(|action| table.apply(action))
        })?;
        table.versions = versions;
        if versions == 0 && has_other_files(place)? {
            return Err(Error::NoTable { path: place.path.clone() });
        }
        Ok(table)
    }

    /// Notes whether a version is of another program. Counts cannot always show it: it may have removed as many rows as the store did.
    fn note_changes(&mut self, version: &[Action]) {
        let is_of_export = |action: &Action| action.txn.as_ref().is_some_and(|txn| txn.app_id == APPLICATION);
        if !version.iter().any(is_of_export) {
            self.is_changed |= version.iter().any(|action| action.add.is_some() || action.remove.is_some());
        } else if version.iter().any(|action| action.meta_data.is_some()) {
            // It has all rows.
            self.is_changed = false;
        }
    }

    fn apply(&mut self, action: Action) -> Result<()> {
        let Action { protocol, meta_data, txn, remove, add, commit_info: _ } = action;
        if let Some(Protocol { min_reader_version: reader, min_writer_version: writer }) = protocol
            && (reader > PROTOCOL.min_reader_version || writer > PROTOCOL.min_writer_version)
        {
            let why =
                format!("changed its protocol to version {reader} for readers and {writer} for writers");
            return Err(Error::Unsupported { path: self.place.path.clone(), why });
        }
        if let Some(MetaData { id, configuration, .. }) = meta_data {
            self.id = Some(id);
            self.source = Source::of(&configuration);
            self.properties = configuration;
        }
        if let Some(Transaction { app_id, version, .. }) = txn
            && app_id == APPLICATION
        {
            self.up_to_us = version;
        }
        if let Some(remove) = remove {
            self.files.remove(&remove.path);
            self.removed.insert(remove.path, remove.deletion_timestamp.unwrap_or_default());
        }
        if let Some(add) = add {
            self.removed.remove(&add.path);
            self.files.insert(add.path.clone(), add);
        }
        Ok(())
    }

    /// The number of the version. `None` if there is no table yet.
    pub fn version(&self) -> Option<u64> {
        self.versions.checked_sub(1)
    }

    /// The commit time up to which the table has rows; 0 if it has none of ours.
    pub fn up_to_us(&self) -> i64 {
        self.up_to_us
    }

    /// The names of all data files.
    pub fn paths(&self) -> Vec<String> {
        self.files.keys().cloned().collect()
    }

    /// Checks that the table does not consist of the segments of a store. Only that store may write such a table.
    ///
    /// # Errors
    /// It does.
    pub fn check_is_not_linked(&self) -> Result<()> {
        if self.source.as_ref().is_some_and(|source| source.content.starts_with(Links::CONTENT)) {
            return Err(Error::Linked { path: self.place.path.clone() });
        }
        Ok(())
    }

    /// Checks that an export of a view does not replace anything else.
    ///
    /// # Errors
    /// The table has rows of another view or store, or of another program.
    pub fn check_is_of(&self, source: &Source) -> Result<()> {
        let what = match &self.source {
            _ if self.versions == 0 => return Ok(()),
            None => "a table of another program".to_owned(),
            Some(held) if held.view != source.view => format!("the rows of view `{}`", held.view),
            Some(held) if held.store != source.store => {
                format!("the rows of `{}` from another store", held.view)
            }
            Some(_) => return Ok(()),
        };
        Err(Error::OtherRows { path: self.place.path.clone(), what })
    }

    /// Whether the content is the same, and no other program added or removed files.
    pub(crate) fn has_only_rows_of(&self, source: &Source) -> bool {
        !self.is_changed && self.source.as_ref() == Some(source)
    }

    /// The data files in the order of their ranges. `None` if their rows cannot be kept, because the content differs or because
    /// another program added or removed some.
    pub fn files_of(&self, source: &Source) -> Option<Vec<HeldFile>> {
        if !self.has_only_rows_of(source) {
            return None;
        }
        let mut files = self.files.values().map(HeldFile::of).collect::<Option<Vec<_>>>()?;
        files.sort_unstable_by_key(|file| file.range);
        Some(files)
    }
}

impl HeldFile {
    fn of(add: &Add) -> Option<Self> {
        let range = add.tags.as_ref()?.get(RANGE_TAG)?.as_deref().and_then(RowRange::parse)?;
        let statistics: Value = serde_json::from_str(add.stats.as_ref()?).ok()?;
        Some(Self { path: add.path.clone(), range, rows: statistics.get("numRecords")?.as_u64()? })
    }
}

impl Source {
    fn of(configuration: &BTreeMap<String, String>) -> Option<Self> {
        let value = |key: &str| configuration.get(key).cloned();
        Some(Self { store: value(STORE)?, view: value(VIEW)?, content: value(CONTENT)? })
    }

    /// As the log has it.
    pub(crate) fn configuration(&self) -> BTreeMap<String, String> {
        let Self { store, view, content } = self;
        let pairs = [(STORE, store), (VIEW, view), (CONTENT, content)];
        pairs.into_iter().map(|(key, value)| (key.to_owned(), value.clone())).collect()
    }
}

/// Whether a directory has files that neither an unfinished first export nor a file manager left there.
fn has_other_files(table: &Place) -> Result<bool> {
    let is_other =
        |name: &str| name != log::DIRECTORY && !name.starts_with('.') && !directory::is_of_export(name);
    Ok(directory::names(table, "")?.iter().any(|name| is_other(name)))
}
