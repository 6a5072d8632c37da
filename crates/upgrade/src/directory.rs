//! Switches a data directory from the old store to the new one (`docs/formats/upgrade.md`).
//!
//! The directory itself is never renamed, only what is in it. So it can be a mount point or the target of a symbolic link, and keeps its
//! owner and permissions. Invariants:
//! - `FORMAT` always exists, so no command creates a store here;
//! - while parts of a store are moved, `FORMAT` has a text that every release refuses;
//! - each step is one rename, and the names that exist tell which steps are done;
//! - nothing of the old store is deleted.

use std::{
    ffi::OsString,
    fs::{self, File, TryLockError},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use lineate_node::api::{OnProgress, Progress};
use lineate_storage::{DataDir, OpenMode, make_directory, sync_directory, verify_format};
use uuid::Uuid;

use crate::{Error, Result, old};

const FORMAT: &str = "FORMAT";
const LOCK: &str = "LOCK";
/// The content of `FORMAT` during the switch.
const SWITCHING: &str = "lineate store\nformat upgrading\n";
/// The directories of a store of format 2, besides those in quarantine.
const OLD_PARTS: [&str; 5] = ["log", "kv", "blobs", "sealed", "tmp"];
const QUARANTINE: &str = "quarantine-";

/// The directory of the upgrade inside the data directory. It contains the following names.
const WORK: &str = "upgrading";
/// The new store.
const NEW: &str = "new";
/// The original, while its parts are collected.
const COLLECTING: &str = "collecting";
/// The original, when it is complete.
const ORIGINAL: &str = "original";
/// A file with the path to which the original is moved.
const DESTINATION: &str = "DESTINATION";
/// A file that is being written.
const UNFINISHED: &str = "unfinished";

/// The name of the original inside the data directory, and the end of its name beside it.
const KEPT: &str = "format-2";
/// The most that is read of a file with a few lines.
const TEXT_BYTES: u64 = 8192;

/// What a data directory contains.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Content {
    /// A store that this release opens.
    Current { format: u32 },
    /// A store of format 2.
    Old(old::Format),
    /// Parts of an old store and of the verified new one.
    Switching,
}

/// A data directory that no other process uses. All releases lock the same file.
#[derive(Debug)]
pub(crate) struct LockedDirectory {
    path: PathBuf,
    lock: File,
}

/// Reads `FORMAT`.
///
/// # Errors
/// There is no store, or it has a format that was not released before this release.
pub(crate) fn content(path: &Path) -> Result<Content> {
    let text = read_text(&path.join(FORMAT)).unwrap_or_default();
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let format = field("format").and_then(|number| number.parse::<u32>().ok());
    let store_id = field("id").and_then(|id| Uuid::parse_str(id).ok());
    if text == SWITCHING {
        return Ok(Content::Switching);
    }
    if format == Some(old::FORMAT) {
        let shards = field("shards").and_then(|number| number.parse().ok());
        let found = shards.zip(store_id).map(|(shards, store_id)| old::Format { store_id, shards });
        let damaged = || Error::corrupt(path.join(FORMAT).display(), "it lacks `shards` or `id`");
        return found.map(Content::Old).ok_or_else(damaged);
    }
    // A current store is not opened, because a server may be using it. For anything else, opening says what is wrong.
    if store_id.is_none_or(|id| verify_format(path, id).is_err()) {
        DataDir::open(path, OpenMode::Existing)?;
    }
    let changed = || Error::Invalid(format!("{} was changed while it was read; retry", path.display()));
    format.map(|format| Content::Current { format }).ok_or_else(changed)
}

/// Removes what is left of an upgrade after the switch. Returns where the original is, or `None` if there was no upgrade.
///
/// # Errors
/// Any I/O error.
pub(crate) fn clean_up(path: &Path) -> Result<Option<PathBuf>> {
    let work = path.join(WORK);
    let original = read_text(&work.join(DESTINATION)).ok().map(PathBuf::from);
    if original.is_some() {
        remove(&work.join(NEW))?;
        remove(&work.join(DESTINATION))?;
    }
    // It is missing, unless there was an upgrade. If it has other files, it is not ours.
    let _ = fs::remove_dir(&work);
    Ok(original)
}

impl LockedDirectory {
    /// Locks a data directory, without writing to `LOCK`.
    ///
    /// # Errors
    /// Another process uses it.
    pub(crate) fn lock(path: &Path) -> Result<Self> {
        let file = path.join(LOCK);
        match lineate_os::open_locked(&file).map_err(Error::io("open", &file))? {
            Ok(lock) => Ok(Self { path: path.to_owned(), lock }),
            Err(TryLockError::Error(source)) => Err(Error::io("lock", &file)(source)),
            Err(TryLockError::WouldBlock) => Err(lineate_storage::Error::Locked {
                path: path.to_owned(),
                owner: "a server or another command".to_owned(),
                advice: "stop it or wait until it ends, and run `lineate upgrade` again".into(),
            }
            .into()),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes what an upgrade left that ended before the switch. The old store may have been used since.
    ///
    /// # Errors
    /// The directory of the upgrade has anything else, or an I/O error.
    pub(crate) fn discard_unfinished(&self) -> Result<()> {
        let (work, collecting) = (self.path.join(WORK), self.work(COLLECTING));
        let is_among = |directory: &Path, known: &[&str]| -> Result<bool> {
            Ok(!directory.exists()
                || names(directory)?.iter().all(|name| known.iter().any(|own| name == own)))
        };
        if !is_among(&work, &[NEW, COLLECTING, UNFINISHED])? || !is_among(&collecting, &[FORMAT, LOCK])? {
            return Err(Error::Invalid(format!(
                "{} has files that an upgrade must not delete; move that directory elsewhere",
                work.display()
            )));
        }
        remove(&work)
    }

    /// Returns an empty directory for the new store.
    ///
    /// # Errors
    /// A part of the store is a symbolic link, or an I/O error.
    pub(crate) fn stage(&self) -> Result<PathBuf> {
        if let Some(link) = OLD_PARTS.iter().map(|name| self.path.join(name)).find(|part| part.is_symlink()) {
            return Err(Error::Invalid(format!(
                "{} is a symbolic link; upgrade a copy of the store that has the files themselves (`cp -rL`)",
                link.display()
            )));
        }
        make_directory(&self.path.join(WORK))?;
        make_directory(&self.work(NEW))?;
        Ok(self.work(NEW))
    }

    /// Keeps a copy of the old `FORMAT`, and replaces it. From then on, no release opens the directory until [`Self::switch`] is done.
    ///
    /// # Errors
    /// Any I/O error.
    pub(crate) fn begin_switch(&self) -> Result<()> {
        make_directory(&self.work(COLLECTING))?;
        // A lock may prevent reading `LOCK`, and nothing relies on its content.
        let lock = read_text(&self.path.join(LOCK)).unwrap_or_default();
        self.write(&self.work(COLLECTING), LOCK, &lock)?;
        self.write(&self.work(COLLECTING), FORMAT, &read_text(&self.path.join(FORMAT))?)?;
        self.write(&self.path, FORMAT, SWITCHING)
    }

    /// Puts back what was moved of the old store, and removes the new one. Only before the original is complete. Returns the error to report.
    pub(crate) fn give_up(&self, cause: Error) -> Error {
        let put_back = || -> Result<()> {
            let collecting = self.work(COLLECTING);
            if matches!(content(&self.path)?, Content::Switching) {
                move_parts(&collecting, &self.path, &mut || ())?;
                self.write(&self.path, FORMAT, &read_text(&collecting.join(FORMAT))?)?;
            }
            Ok(())
        };
        if put_back().is_err() {
            return Error::Unfinished(Box::new(cause));
        }
        // If this fails, the next upgrade removes it.
        let _ = self.discard_unfinished();
        Error::Unchanged(Box::new(cause))
    }

    /// Does the steps of the switch that are not done yet. Reports progress before each of them.
    ///
    /// # Errors
    /// Any I/O error.
    pub(crate) fn switch(&self, on_progress: &OnProgress) -> Result<()> {
        let mut done = 0;
        let mut step = || {
            on_progress(Progress {
                phase: "switching to the new store",
                done,
                total: None,
                unit: "",
                rows: 0,
            });
            done += 1;
        };
        let (new, collecting) = (self.work(NEW), self.work(COLLECTING));
        if collecting.exists() {
            let format = new.join(FORMAT);
            // A part cannot be moved if it is a mount point, or in a lower layer of an overlay.
            let collected = read_text(&format).and_then(|_| move_parts(&self.path, &collecting, &mut step));
            collected.map_err(|cause| self.give_up(cause))?;
        }
        self.finish_switch(&mut step).map_err(|cause| Error::Unfinished(Box::new(cause)))
    }

    fn finish_switch(&self, step: &mut dyn FnMut()) -> Result<()> {
        let new = self.work(NEW);
        if self.work(COLLECTING).exists() {
            step();
            rename(&self.work(COLLECTING), &self.work(ORIGINAL))?;
        }
        for name in names(&new)?.into_iter().filter(|name| name != FORMAT && name != LOCK) {
            step();
            rename(&new.join(&name), &self.path.join(&name))?;
        }
        if self.work(ORIGINAL).exists() {
            self.put_aside(step)?;
        }
        step();
        rename(&new.join(FORMAT), &self.path.join(FORMAT))?;
        step();
        Ok(())
    }

    /// Moves the original beside the data directory, or into it if that is a mount point or its parent is read-only.
    fn put_aside(&self, step: &mut dyn FnMut()) -> Result<()> {
        let real = fs::canonicalize(&self.path).map_err(Error::io("resolve", &self.path))?;
        let mut beside = real.clone().into_os_string();
        beside.push(format!(".{KEPT}"));
        let mut move_to = |name: OsString| {
            let destination = unused(name);
            step();
            self.write(&self.path.join(WORK), DESTINATION, &destination.to_string_lossy())?;
            step();
            rename(&self.work(ORIGINAL), &destination)
        };
        match move_to(beside) {
            Err(_) if self.work(ORIGINAL).exists() => move_to(real.join(KEPT).into_os_string()),
            moved => moved,
        }
    }

    /// Replaces a file atomically and durably.
    fn write(&self, directory: &Path, name: &str, text: &str) -> Result<()> {
        let unfinished = self.work(UNFINISHED);
        let write = || {
            let mut file = File::create(&unfinished)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        write().map_err(Error::io("write", &unfinished))?;
        rename(&unfinished, &directory.join(name))
    }

    fn work(&self, name: &str) -> PathBuf {
        self.path.join(WORK).join(name)
    }
}

impl Drop for LockedDirectory {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that has not called `exec` yet would keep the lock.
        let _ = self.lock.unlock();
    }
}

/// Moves the directories of the old store. Other files stay.
fn move_parts(from: &Path, to: &Path, step: &mut dyn FnMut()) -> Result<()> {
    let is_part = |name: &str| OLD_PARTS.contains(&name) || name.starts_with(QUARANTINE);
    for name in names(from)?.into_iter().filter(|name| name.to_str().is_some_and(is_part)) {
        step();
        rename(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}

/// Returns a path, with a number at its end if it exists.
fn unused(path: OsString) -> PathBuf {
    let mut candidate = PathBuf::from(&path);
    let mut number = 1_u64;
    while candidate.symlink_metadata().is_ok() {
        number += 1;
        let mut numbered = path.clone();
        numbered.push(format!(".{number}"));
        candidate = numbered.into();
    }
    candidate
}

/// Renames durably.
fn rename(from: &Path, to: &Path) -> Result<()> {
    lineate_os::rename_closed(from, to).map_err(Error::io("move", from))?;
    Ok([to, from].into_iter().filter_map(Path::parent).try_for_each(sync_directory)?)
}

/// Removes a file or a directory, if it exists.
fn remove(path: &Path) -> Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", path)(cause)),
        _ => Ok(()),
    }
}

/// The names in a directory, in ascending order.
pub(crate) fn names(directory: &Path) -> Result<Vec<OsString>> {
    let read =
        || fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>();
    let mut names = read().map_err(Error::io("list", directory))?;
    names.sort();
    Ok(names)
}

fn read_text(path: &Path) -> Result<String> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(TEXT_BYTES).read_to_string(&mut text));
    read.map_err(Error::io("read", path))?;
    Ok(text)
}
