//! The directory of a key-value store. If its content cannot be trusted, it is quarantined.

use std::path::{Path, PathBuf};

use crate::{Error, Result, disk::Disk};

/// The result of opening a key-value store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KvReport {
    /// The new path of the quarantined directory. The store is empty then.
    pub quarantined: Option<PathBuf>,
    /// Why the directory was quarantined.
    pub reason: Option<String>,
}

/// The maximum number of quarantined directories. An operator has to delete them.
const QUARANTINES: u32 = 1_000;

/// Opens a store. If `open` reports corruption, the directory is renamed to `quarantine-N`, and `create` creates an
/// empty store.
pub(super) fn open_or_quarantine<T>(
    directory: &Path,
    open: impl FnOnce() -> Result<T>,
    create: impl FnOnce() -> Result<T>,
) -> Result<(T, KvReport)> {
    match open() {
        Ok(store) => Ok((store, KvReport::default())),
        Err(error @ Error::Corrupt { .. }) => {
            let quarantined = quarantine(directory)?;
            let reason = error.to_string();
            tracing::error!(
                quarantined = %quarantined.display(), reason, "the key-value store is corrupt and was quarantined"
            );
            let report = KvReport { quarantined: Some(quarantined), reason: Some(reason) };
            Ok((create()?, report))
        }
        Err(error) => Err(error),
    }
}

/// Durably creates a directory.
pub(super) fn make_directory(disk: &dyn Disk, directory: &Path) -> Result<()> {
    disk.create_directory(directory).map_err(|source| Error::io("create", directory, source))?;
    match directory.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_directory(disk, parent),
        _ => sync_directory(disk, Path::new(".")),
    }
}

/// Makes created, renamed and removed files of a directory durable.
pub(super) fn sync_directory(disk: &dyn Disk, path: &Path) -> Result<()> {
    disk.sync_directory(path).map_err(|source| Error::io("sync", path, source))
}

/// Durably renames a directory to `quarantine-N`, and returns the new path.
fn quarantine(directory: &Path) -> Result<PathBuf> {
    let parent = directory.parent().unwrap_or_else(|| Path::new("."));
    let free = (1..=QUARANTINES)
        .map(|number| parent.join(format!("quarantine-{number}")))
        .find(|path| !path.exists());
    let Some(quarantined) = free else {
        return Err(Error::invalid(format!(
            "{} already contains {QUARANTINES} quarantined directories; inspect and delete them",
            parent.display()
        )));
    };
    lineate_os::rename_closed(directory, &quarantined)
        .map_err(|source| Error::io("quarantine", directory, source))?;
    sync_directory(&crate::disk::OsDisk, parent)?;
    Ok(quarantined)
}
