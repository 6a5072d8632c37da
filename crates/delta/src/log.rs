//! The log of a table: one file for each version, in `_delta_log`.

use std::{
    fs,
    io::{self, ErrorKind, Write},
    ops::Range,
    path::{Path, PathBuf},
};

use lineate_os::Place;
use serde_json::Value;

use crate::{Error, Result, action::Action, directory};

/// The directory of the log, in that of the table.
pub(crate) const DIRECTORY: &str = "_delta_log";
/// The statistics of a file that are values of its rows.
const BOUNDS: [&str; 2] = ["minValues", "maxValues"];
/// The digits of a version in the name of its file.
const DIGITS: usize = 20;
/// How many entries are requested from an object store together.
const ENTRIES_AT_ONCE: usize = 32;

/// The oldest version that has an entry; 0 if there is none.
///
/// # Errors
/// The log cannot be read.
pub(crate) fn first_version(table: &Path) -> Result<u64> {
    Ok(versions(&Place::local(table))?.first().copied().unwrap_or_default())
}

/// Passes the entries of each version to `take`, oldest first. The oldest one must be `first`. Returns the number of the next version.
///
/// # Errors
/// A version is missing or damaged, or `take` fails.
pub(crate) fn replay(
    table: &Place,
    first: u64,
    mut take: impl FnMut(Vec<Action>) -> Result<()>,
) -> Result<u64> {
    let versions = versions(table)?;
    let gap = (first..).zip(&versions).position(|(expected, version)| *version != expected);
    let end = first + gap.unwrap_or(versions.len()) as u64;
    read(table, first..end, |version, bytes| {
        let lines = bytes.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
        let actions: serde_json::Result<Vec<Action>> = lines.map(serde_json::from_slice).collect();
        take(
            actions
                .map_err(|cause| Error::Damaged { path: path_of(table, version), why: cause.to_string() })?,
        )
    })?;
    if gap.is_some() {
        let why = format!("removed version {end} from its log");
        return Err(Error::Unsupported { path: table.path.clone(), why });
    }
    Ok(end)
}

/// Passes the entry of each version to `take`, in order.
fn read(table: &Place, versions: Range<u64>, mut take: impl FnMut(u64, Vec<u8>) -> Result<()>) -> Result<()> {
    let unreadable = |version: u64, cause: io::Error| Error::file("read", &path_of(table, version))(cause);
    let Some(remote) = &table.remote else {
        for version in versions {
            take(version, fs::read(path_of(table, version)).map_err(|cause| unreadable(version, cause))?)?;
        }
        return Ok(());
    };
    for first in versions.clone().step_by(ENTRIES_AT_ONCE) {
        let keys: Vec<String> = (first..versions.end).take(ENTRIES_AT_ONCE).map(key_of).collect();
        let entries = remote.read(&keys).map_err(Error::file("read", &table.path))?;
        for (version, entry) in (first..).zip(entries) {
            take(version, entry.ok_or_else(|| unreadable(version, ErrorKind::NotFound.into()))?)?;
        }
    }
    Ok(())
}

/// Deletes the entries and checkpoints before a version, oldest first, so that the others have no gap.
///
/// # Errors
/// The log cannot be written.
pub(crate) fn delete_before(table: &Path, version: u64) -> Result<()> {
    let is_earlier = |name: &String| {
        let number: Option<u64> = name.get(..DIGITS).and_then(|digits| digits.parse().ok());
        number.is_some_and(|number| number < version)
    };
    let mut earlier: Vec<String> =
        directory::names(&Place::local(table), DIRECTORY)?.into_iter().filter(is_earlier).collect();
    earlier.sort_unstable();
    for name in earlier {
        let path = table.join(DIRECTORY).join(name);
        fs::remove_file(&path).map_err(Error::file("remove", &path))?;
    }
    Ok(())
}

/// The name of the checkpoint of a version.
pub(crate) fn checkpoint_name(version: u64) -> String {
    format!("{version:0DIGITS$}.checkpoint.parquet")
}

/// Adds a version, as a whole or not at all. Returns false if it exists.
///
/// # Errors
/// The entry cannot be written. It may be there nevertheless.
pub(crate) fn put(table: &Place, version: u64, actions: &[Action]) -> Result<bool> {
    let log = table.path.join(DIRECTORY);
    let path = log.join(name_of(version));
    let failed = Error::file("write", &path);
    let mut text = String::new();
    for action in actions {
        text += &serde_json::to_string(action).map_err(|cause| failed(cause.into()))?;
        text.push('\n');
    }
    if let Some(remote) = &table.remote {
        return remote.create(&key_of(version), text.as_bytes()).map_err(failed);
    }
    let mut entry = directory::begin_file(&table.path)?;
    entry.write_all(text.as_bytes()).and_then(|()| entry.as_file().sync_all()).map_err(&failed)?;
    match entry.persist_noclobber(&path) {
        Err(refused) if refused.error.kind() == ErrorKind::AlreadyExists => return Ok(false),
        put => put.map_err(|refused| failed(refused.error))?,
    };
    directory::sync(&log)?;
    Ok(true)
}

/// Removes the minimum and maximum values of some data files from the statistics in all versions: they are values of rows. Everything else
/// stays as it is, and so do the times of the entries, by which readers find the version of a time. An object store cannot keep
/// these times, so exports write no bounds there, and only a table that was copied there has any.
///
/// # Errors
/// An entry cannot be read or written.
pub(crate) fn forget_bounds(table: &Place, versions: u64, is_forgotten: impl Fn(&str) -> bool) -> Result<()> {
    let mut has_changed = false;
    read(table, 0..versions, |version, bytes| {
        let path = path_of(table, version);
        let text = String::from_utf8(bytes)
            .map_err(|cause| Error::Damaged { path: path.clone(), why: cause.to_string() })?;
        let lines: Vec<Option<String>> =
            text.lines().map(|line| without_bounds(line, &is_forgotten)).collect();
        if lines.iter().all(Option::is_none) {
            return Ok(());
        }
        let mut changed = String::with_capacity(text.len());
        for (line, shorter) in text.lines().zip(&lines) {
            changed += shorter.as_deref().unwrap_or(line);
            changed.push('\n');
        }
        let failed = Error::file("write", &path);
        let mut entry = directory::begin_file_for(table)?;
        entry.write_all(changed.as_bytes()).map_err(&failed)?;
        if let Some(remote) = &table.remote {
            return remote.upload(&key_of(version), entry.as_file()).map_err(&failed);
        }
        let written_at = fs::metadata(&path).and_then(|entry| entry.modified()).map_err(&failed)?;
        entry
            .as_file()
            .set_modified(written_at)
            .and_then(|()| entry.as_file().sync_all())
            .map_err(&failed)?;
        entry.persist(&path).map_err(|refused| failed(refused.error))?;
        has_changed = true;
        Ok(())
    })?;
    if has_changed { directory::sync(&table.path.join(DIRECTORY)) } else { Ok(()) }
}

/// A line of an entry without the bounds of a file that is forgotten. `None` if the line stays as it is.
fn without_bounds(line: &str, is_forgotten: &impl Fn(&str) -> bool) -> Option<String> {
    if !BOUNDS.iter().any(|bounds| line.contains(*bounds)) {
        return None;
    }
    let mut action: Value = serde_json::from_str(line).ok()?;
    let add = action.get_mut("add")?;
    if !is_forgotten(add.get("path")?.as_str()?) {
        return None;
    }
    let statistics = add.get_mut("stats")?;
    let mut kept: Value = serde_json::from_str(statistics.as_str()?).ok()?;
    kept.as_object_mut()?.retain(|name, _| !BOUNDS.contains(&name.as_str()));
    *statistics = kept.to_string().into();
    Some(action.to_string())
}

/// The versions that have an entry, oldest first.
fn versions(table: &Place) -> Result<Vec<u64>> {
    let mut versions: Vec<u64> =
        directory::names(table, DIRECTORY)?.iter().filter_map(|name| version_of(name)).collect();
    versions.sort_unstable();
    Ok(versions)
}

fn path_of(table: &Place, version: u64) -> PathBuf {
    table.path.join(DIRECTORY).join(name_of(version))
}

/// The name of an entry in an object store.
fn key_of(version: u64) -> String {
    format!("{DIRECTORY}/{}", name_of(version))
}

fn name_of(version: u64) -> String {
    format!("{version:0DIGITS$}.json")
}

/// `None` for checkpoints and other files.
fn version_of(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".json").filter(|digits| digits.len() == DIGITS)?;
    digits.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_count() {
        assert_eq!(version_of(&name_of(17)), Some(17));
        for other in [
            "00000000000000000010.checkpoint.parquet",
            "_last_checkpoint",
            "1.json",
            "00000000000000000010.crc",
        ] {
            assert_eq!(version_of(other), None, "{other}");
        }
    }

    #[test]
    fn a_version_is_never_replaced() {
        let table = tempfile::tempdir().expect("temporary directory");
        fs::create_dir(table.path().join(DIRECTORY)).expect("creates");
        let entry = |text: &str| [Action { commit_info: Some(text.into()), ..Action::default() }];
        let place = Place::local(table.path());
        assert!(put(&place, 0, &entry("first")).expect("writes"));
        assert!(!put(&place, 0, &entry("second")).expect("is refused"));
        assert!(put(&place, 2, &entry("third")).expect("writes"));
        let mut found = Vec::new();
        let read = replay(&place, 0, |actions| {
            found.extend(actions.into_iter().filter_map(|action| action.commit_info));
            Ok(())
        });
        assert_eq!(found, ["first"]);
        assert!(read.expect_err("version 1 is missing").to_string().contains("removed version 1"));
        let files = fs::read_dir(table.path()).expect("lists").count();
        assert_eq!(files, 1, "nothing else is left");
    }
}
