//! A store that is made in a directory of its own inside its data directory, and then moved up as a whole.
//!
//! Invariants:
//! - `FORMAT` is moved last. Until then there is no store in the data directory;
//! - what an interrupted attempt left is removed by the next one, as are the files of a stopped node that never joined a cluster.
//!   Nothing else is.

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
};

use crate::{
    Error, Member, Result,
    data_dir::{
        DataDir, FORMAT, LOCK, MEMBER, OpenMode, PARTS, children, make_directory, sync_directory, take_lock,
    },
};

/// The directory inside the data directory.
const STAGING: &str = "restoring";

/// The lock of a data directory that has no store yet. A node holds it while it waits for its cluster, so that no store is restored
/// there.
#[derive(Debug)]
pub struct WaitingLock(File);

impl WaitingLock {
    /// Creates a directory if needed, and locks it. Returns `None` if it has a store. Drop the lock before a store is opened.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process uses the directory, [`Error::Invalid`] if it has an unfinished restore.
    pub fn take(directory: &Path) -> Result<Option<Self>> {
        if DataDir::exists(directory) {
            return Ok(None);
        }
        make_directory(directory)?;
        let mut lock = match take_lock(directory) {
            Err(Error::Locked { path, owner, .. }) => {
                return Err(Error::Locked { path, owner, advice: "stop that process first".into() });
            }
            other => Self(other?),
        };
        if directory.join(STAGING).exists() {
            return Err(Error::invalid(format!(
                "{} has an unfinished restore; wait for `lineate restore`, run it again, or use an empty directory",
                directory.display()
            )));
        }
        let written = lock.0.set_len(0).and_then(|()| writeln!(lock.0, "pid {}", std::process::id()));
        written.map_err(|source| Error::io("write", directory.join(LOCK), source))?;
        Ok(Some(lock))
    }
}

impl Drop for WaitingLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that has not called `exec` yet would keep the lock.
        let _ = self.0.unlock();
    }
}

/// If `target` has only the files of a stopped node that never joined a cluster, marks them as left over.
fn claim_unused_node(target: &Path) -> Result<()> {
    let is_unused = || -> Result<bool> {
        let mut found = children(target)?;
        found.sort_unstable();
        // Earlier releases wait without `LOCK`, so nothing shows whether such a node still runs.
        Ok(found == [target.join(LOCK), target.join(MEMBER)]
            && Member::read(target)?.is_some_and(|member| member.cluster.is_none()))
    };
    if !is_unused()? {
        return Ok(());
    }
    let _lock = WaitingLock::take(target)?;
    // The node may have joined a cluster before it released the lock.
    if is_unused()? {
        // No node starts here from now on.
        make_directory(&target.join(STAGING))?;
    }
    Ok(())
}

/// Returns an empty directory inside `target`, in which a store can be made. [`publish_store`] then moves it up.
///
/// # Errors
/// [`Error::Invalid`] if `target` has anything but the files of a node that never joined a cluster, [`Error::Locked`] if that node runs
/// or another process is making a store there.
pub fn stage_store(target: &Path) -> Result<PathBuf> {
    if DataDir::exists(target) {
        return Err(Error::invalid(format!(
            "there is a store in {}, and it stays as it is; choose a new directory",
            target.display()
        )));
    }
    make_directory(target)?;
    claim_unused_node(target)?;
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
    use lineate_types::PeerId;
    use uuid::Uuid;

    use super::*;
    use crate::Founding;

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
    fn only_a_stopped_node_that_never_joined_a_cluster_is_replaced() {
        let parent = tempfile::tempdir().expect("a directory");
        let target = parent.path();
        let peer = PeerId::new(1, 7);
        let waiting = Member { peer, cluster: None };
        waiting.write(target).expect("writes");
        stage_store(target).expect_err("an earlier release may be running");
        assert!(!target.join(LOCK).exists());
        let running = WaitingLock::take(target).expect("locks");
        assert!(matches!(stage_store(target), Err(Error::Locked { .. })));
        drop(running);

        for is_done in [false, true] {
            let joined =
                Member { peer, cluster: Some(Founding { store_id: ID, voters: vec![peer], is_done }) };
            joined.write(target).expect("writes");
            stage_store(target).expect_err("belongs to a cluster");
            assert_eq!(Member::read(target).expect("reads"), Some(joined));
        }
        waiting.write(target).expect("writes");
        fs::create_dir(target.join("log")).expect("creates");
        stage_store(target).expect_err("has a part of a store");
        fs::remove_dir(target.join("log")).expect("removes");

        make(&stage_store(target).expect("stages"));
        WaitingLock::take(target).expect_err("no node starts during a restore");
        publish_store(target).expect("publishes");
        assert_eq!(Member::read(target).expect("reads"), None);
        assert!(WaitingLock::take(target).expect("has a store").is_none());
    }

    #[test]
    fn two_processes_do_not_make_a_store_in_the_same_place() {
        let parent = tempfile::tempdir().expect("a directory");
        let staging = stage_store(parent.path()).expect("stages");
        let _other = DataDir::open(&staging, OpenMode::Create { store_id: ID }).expect("is made");
        assert!(matches!(stage_store(parent.path()), Err(Error::Locked { .. })));
    }
}
