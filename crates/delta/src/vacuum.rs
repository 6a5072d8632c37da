//! Deletes files that a table does not need any more, and their values in its log.

use std::{fs, path::Path};

use lineate_os::Place;
use lineate_types::DurationUs;

use crate::{Error, Result, Table, data_file, directory, log, new_version::now_ms};

/// What was deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Vacuumed {
    /// The number of files.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

/// Deletes the data files that have not been part of the table for some time, and what interrupted exports left, unless an export is
/// running. Earlier versions of the table cannot be read any more if they had one of these files. Their entries in the log keep no value of
/// its rows.
///
/// # Errors
/// The log is damaged, or a file cannot be deleted.
pub fn vacuum(directory: &Path, unused_for: DurationUs) -> Result<Vacuumed> {
    vacuum_at(&Place::local(directory), unused_for)
}

/// Like [`vacuum`], also in an object store.
pub fn vacuum_at(place: &Place, unused_for: DurationUs) -> Result<Vacuumed> {
    let local_lock = place.remote.is_none().then(|| directory::open_lock(&place.path)).transpose()?;
    let locked = directory::lock_remote(place)?;
    let is_alone = locked.is_some() || local_lock.as_ref().is_some_and(|lock| lock.try_lock().is_ok());
    let table = Table::open_at(locked.as_ref().unwrap_or(place))?;
    let before = now_ms().saturating_sub(unused_for.0 / 1_000);
    let was_removed = |name: &str| table.removed.get(name).is_some_and(|removed| *removed <= before);
    let is_unused = |name: &str| {
        let is_known = table.files.contains_key(name) || table.removed.contains_key(name);
        was_removed(name) || (is_alone && !is_known && directory::is_of_export(name))
    };
    let (names, sizes): (Vec<String>, Vec<u64>) = files(place, is_unused)?.into_iter().unzip();
    data_file::delete(&table.place, &names)?;
    log::forget_bounds(&table.place, table.versions, was_removed)?;
    Ok(Vacuumed { files: names.len() as u64, bytes: sizes.iter().sum() })
}

/// The names and sizes of some files of a table.
fn files(table: &Place, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<(String, u64)>> {
    if let Some(remote) = &table.remote {
        let entries = remote.children("").map_err(Error::file("read", &table.path))?;
        let wanted = entries.into_iter().filter(|entry| is_wanted(&entry.name));
        return Ok(wanted.filter_map(|entry| Some((entry.name, entry.bytes?))).collect());
    }
    let mut files = Vec::new();
    for name in directory::names(table, "")?.into_iter().filter(|name| is_wanted(name)) {
        let path = table.path.join(&name);
        files.push((name, fs::symlink_metadata(&path).map_err(Error::file("read", &path))?.len()));
    }
    Ok(files)
}
