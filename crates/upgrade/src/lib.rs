//! Upgrades a store of format 2 to the current format, offline (`docs/formats/upgrade.md`).
//!
//! 1. `old` reads the log, the checkpoints and the texts of the old store. Nothing else in Lineate knows that format.
//! 2. `new` builds a store of them in a directory inside the data directory.
//! 3. `verify` opens that store, checks all its files, and repeats the join of every training set.
//! 4. `directory` switches the data directory to the new store, and moves the original beside it.
//!
//! Invariants:
//! - no file of the old store is written;
//! - until step 4 the data directory is the old store. During step 4 no release opens it, and the next upgrade completes the step;
//! - rows are never all in memory. The ledger and the unsealed rows of one shard are, as they were in the old server.

mod definition_hash;
mod directory;
mod error;
mod new;
mod old;
mod verify;

use std::path::{Path, PathBuf};

pub use error::{Error, Result};
pub use lineate_node::api::{OnProgress, Progress};
use lineate_types::Name;
use uuid::Uuid;

use crate::directory::{Content, LockedDirectory};

/// What [`upgrade`] did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upgrade {
    /// The format that the store has now.
    pub format: u32,
    /// Where the original is. `None` if the store had this format already, and nothing was changed.
    pub original: Option<PathBuf>,
    /// What was converted. `None` if an earlier, interrupted upgrade had done that, or if there was nothing to do.
    pub converted: Option<Converted>,
}

/// What a store had when it was converted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Converted {
    /// The id of the new store.
    pub store_id: Uuid,
    /// The id of the old store.
    pub previous: Uuid,
    /// The number of rows of all views, including tombstones.
    pub rows: u64,
    /// The number of versions of training sets.
    pub datasets: u64,
    /// The number of versions of models.
    pub models: u64,
    /// The number of records in the old ledger.
    pub records: u64,
    /// The project of names without one. Format 2 had none, so it is that of the first view.
    pub default_project: Option<Name>,
}

/// Upgrades the store in a directory, or completes an upgrade that was interrupted.
///
/// # Errors
/// There is no store of a released format, a process uses it, it is damaged, or the disk is full. The store is unchanged then, unless
/// the error is [`Error::Unfinished`].
pub async fn upgrade(path: &Path, on_progress: OnProgress) -> Result<Upgrade> {
    let directory = match directory::content(path)? {
        Content::Current { format } => return current(path, format),
        Content::Old(_) | Content::Switching => LockedDirectory::lock(path)?,
    };
    // Another upgrade may have ended before the lock was taken.
    let converted = match directory::content(path)? {
        Content::Current { format } => return current(path, format),
        Content::Switching => None,
        Content::Old(format) => {
            directory.discard_unfinished()?;
            let prepared = prepare(&directory, format, on_progress.clone()).await;
            Some(prepared.map_err(|cause| directory.give_up(cause))?)
        }
    };
    blocking(move || directory.switch(&on_progress)).await?;
    match directory::content(path)? {
        Content::Current { format } => Ok(Upgrade { converted, ..current(path, format)? }),
        _ => Err(Error::Invalid(format!("{} was changed during the upgrade", path.display()))),
    }
}

/// Builds and verifies the new store, and closes the old one for all releases.
async fn prepare(
    directory: &LockedDirectory,
    format: old::Format,
    on_progress: OnProgress,
) -> Result<Converted> {
    let (from, to, progress) = (directory.path().to_owned(), directory.stage()?, on_progress.clone());
    let building = to.clone();
    let built = blocking(move || new::build(&from, format, &building, &progress)).await?;
    verify::verify(&to, &built.old_ids, on_progress).await?;
    directory.begin_switch()?;
    Ok(built.converted)
}

fn current(path: &Path, format: u32) -> Result<Upgrade> {
    Ok(Upgrade { format, original: directory::clean_up(path)?, converted: None })
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(lineate_node::Error::from)?
}

fn progress(phase: &'static str, done: u64, total: u64, unit: &'static str) -> Progress {
    Progress { phase, done, total: Some(total), unit, rows: 0 }
}
