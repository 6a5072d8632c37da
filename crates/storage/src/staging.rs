//! A store that is made in a directory of its own inside its data directory, and then moved up as a whole.
//!
//! Invariants:
//! - `FORMAT` is moved last. Until then there is no store in the data directory;
//! - what an interrupted attempt left is removed by the next one, and nothing else is.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{
    Error, Result,
    data_dir::{DataDir, FORMAT, OpenMode, PARTS, children, make_directory, sync_directory},
};

/// The directory inside the data directory.
const STAGING: &str = "restoring";

/// Returns an empty directory inside `target`, in which a store can be made. [`publish_store`] then moves it up.
///
/// # Errors
/// [`Error::Invalid`] if `target` has a store or anything else, [`Error::Locked`] if another process is making a store there.
pub fn stage_store(target: &Path) -> Result<PathBuf> {
    if DataDir::exists(target) {
        return Err(Error::invalid(format!(
            "there is a store in {}, and it stays as it is; choose a new directory",
            target.display()
        )));
    }
    make_directory(target)?;
    let staging = target.join(STAGING);
    if DataDir::exists(&staging) {
        // Fails if another process is using it.
        drop(DataDir::open(&staging, OpenMode::Existing)?);
    }
    let is_interrupted = staging.exists();
    let left_over = |path: &PathBuf| *path == staging || PARTS.iter().any(|name| *path == target.join(name));
    let found = children(target)?;
    if let Some(other) = found.iter().find(|path| !is_interrupted || !left_over(path)) {
        return Err(Error::invalid(format!(
            "{} is not empty: it has {}; choose an empty or a new directory",
            target.display(),
            other.display()
        )));
    }
    // The mark of an interrupted attempt goes last.
    for path in found.iter().filter(|path| **path != staging).chain(is_interrupted.then_some(&staging)) {
        let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        removed.map_err(|source| Error::io("remove", path, source))?;
    }
    make_directory(&staging)?;
    Ok(staging)
}

/// Moves the store that was made in [`stage_store`]'s directory to `target`. It must be complete, and closed.
///
/// # Errors
/// Any I/O error. Then there is no store in `target`, or a complete one.
pub fn publish_store(target: &Path) -> Result<()> {
    let staging = target.join(STAGING);
    let move_up = |path: &Path| {
        let name = path.file_name().unwrap_or_default();
        lineate_os::rename_closed(path, &target.join(name)).map_err(|source| Error::io("move", path, source))
    };
    let format = staging.join(FORMAT);
    children(&staging)?.iter().filter(|path| **path != format).try_for_each(|path| move_up(path))?;
    sync_directory(target)?;
    move_up(&format)?;
    sync_directory(target)?;
    fs::remove_dir(&staging).map_err(|source| Error::io("remove", staging, source))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const ID: Uuid = Uuid::from_u128(7);

    fn make(staging: &Path) {
        drop(DataDir::open(staging, OpenMode::Create { store_id: ID }).expect("is made"));
    }

    #[test]
    fn a_staged_store_appears_as_a_whole() {
        let parent = tempfile::tempdir().expect("a directory");
        let target = parent.path().join("store");
        make(&stage_store(&target).expect("stages"));
        assert!(!DataDir::exists(&target));
        publish_store(&target).expect("publishes");
        assert!(!target.join(STAGING).exists());
        let store = DataDir::open(&target, OpenMode::Existing).expect("opens");
        assert_eq!(store.store_id(), ID);
        assert!(stage_store(&target).expect_err("has a store").to_string().contains("there is a store"));
    }

    #[test]
    fn what_was_left_over_is_removed_and_nothing_else() {
        let parent = tempfile::tempdir().expect("a directory");
        let target = parent.path();
        let staging = stage_store(target).expect("stages");
        make(&staging);
        // Publishing was interrupted.
        fs::rename(staging.join("log"), target.join("log")).expect("moves");
        fs::write(staging.join("log"), "left over").expect("writes");
        let again = stage_store(target).expect("stages");
        assert_eq!(children(target).expect("lists"), std::slice::from_ref(&again));
        assert!(children(&again).expect("lists").is_empty());

        fs::write(target.join("notes"), "precious").expect("writes");
        make(&again);
        assert!(stage_store(target).expect_err("has a foreign file").to_string().contains("notes"));
        assert!(DataDir::exists(&again), "nothing was removed");
        fs::remove_dir_all(&again).expect("removes");
        stage_store(target).expect_err("has a foreign file");
    }

    #[test]
    fn two_processes_do_not_make_a_store_in_the_same_place() {
        let parent = tempfile::tempdir().expect("a directory");
        let staging = stage_store(parent.path()).expect("stages");
        let _other = DataDir::open(&staging, OpenMode::Create { store_id: ID }).expect("is made");
        assert!(matches!(stage_store(parent.path()), Err(Error::Locked { .. })));
    }
}
