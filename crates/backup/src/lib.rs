//! Backups of a store in a directory or an object store, and stores that are made from them.
//!
//! A backup is what a node gets when it is too far behind: a checkpoint of the state, the log after it, and the files to which both refer.
//! Its manifest lists them by their hashes. `docs/formats/backup.md` specifies the directory. Invariants:
//! - a backup exists when its manifest does, which is written last. Everything that it lists is durable then;
//! - files are named by their hashes and checked while they are copied. Backups share them;
//! - a new backup takes no data from the directory but files whose hashes the store names;
//! - nothing in a manifest is restored before [`Trust`] has accepted it;
//! - a restored store has a new id, and its ledger names the one before it. What was erased later is erased again before the store
//!   appears in its directory.
//!
//! Deliberately absent:
//! - the network ([`Source`] and `lineate_os::RemoteDirectory` are ports), and keys, which are not part of a store;
//! - copying the log all the time. That is one more replica to supervise, and a cluster has those already;
//! - copying the directory of a node. That needs a stop, copies everything each time, and the copy has the identity of the node;
//! - a record in the ledger for each backup. A backup would change the store, and the store is gone when its backups matter most.

mod contents;
mod directory;
mod erased;
mod error;
mod log_check;
mod manifest;
mod new_backup;
mod remote_blobs;
mod restore;
mod signature;
mod verify;

pub use directory::{BackupDirectory, Found, Pruned};
pub use erased::Erased;
pub use error::{Error, Result};
pub use lineate_node::api::{OnProgress, Progress};
pub use manifest::Manifest;
pub use new_backup::{NewBackup, Source, Start, Wanted, back_up};
pub use restore::{Restore, Restored, restore};
pub use signature::{Signature, Trust};
pub use verify::{Problem, ProblemKind, Verified, verify};
