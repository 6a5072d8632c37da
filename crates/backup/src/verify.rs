//! Reads all files of all backups again, and compares their hashes with their names.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use lineate_node::api::Progress;
use lineate_storage::{Error as StorageError, blob::BlobStore};
use lineate_types::Hash;

use crate::{BackupDirectory, Result, Trust, directory::Found};

/// What was found in a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verified {
    /// The number of backups.
    pub backups: u64,
    /// The number of files that were read. Backups share them.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The keys that signed the manifests.
    pub verifiers: BTreeSet<String>,
    /// The backups whose manifests are trusted without a signature.
    pub unsigned: Vec<String>,
    /// What is wrong.
    pub problems: Vec<Problem>,
}

/// A damaged or missing file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// What is wrong.
    pub what: String,
    /// The backups that cannot be relied on because of it.
    pub backups: Vec<String>,
}

/// Checks all backups in a directory.
///
/// # Errors
/// There are none, or a file cannot be read. Damage is not an error, but a [`Problem`].
pub fn verify(path: &Path, trust: &dyn Trust, mut on_progress: impl FnMut(Progress)) -> Result<Verified> {
    let directory = BackupDirectory::open_to_read(path)?;
    let mut verified = Verified::default();
    let mut users: BTreeMap<Hash, (u64, Vec<String>)> = BTreeMap::new();
    let mut missing: BTreeMap<Hash, Vec<String>> = BTreeMap::new();
    for Found { name, manifest } in BackupDirectory::list_checked(path, trust)? {
        verified.backups += 1;
        match manifest {
            Ok(manifest) => {
                if let Some(signature) = &manifest.signature {
                    verified.verifiers.insert(signature.verifier.clone());
                } else {
                    verified.unsigned.push(name.clone());
                }
                let lacking = manifest.missing.iter().filter(|file| directory.blobs().open(file).is_err());
                lacking.for_each(|file| missing.entry(*file).or_default().push(name.clone()));
                let parts = manifest.parts();
                parts.for_each(|part| {
                    users.entry(part.hash).or_insert((part.bytes, Vec::new())).1.push(name.clone())
                });
            }
            Err(error) => {
                verified.problems.push(Problem { what: error.to_string(), backups: vec![name] });
            }
        }
    }
    verified.problems.extend(missing.into_iter().map(|(file, backups)| Problem {
        what: format!("file {file} was missing in the store when it was backed up"),
        backups,
    }));
    let total = Some(users.values().map(|(bytes, _)| bytes).sum());
    for (file, (expected, backups)) in users {
        on_progress(Progress {
            phase: "checking files",
            done: verified.bytes,
            total,
            unit: "bytes",
            rows: 0,
        });
        let what = match directory.blobs().verify(&file) {
            Ok(found) if found.bytes == expected => None,
            Ok(found) => Some(format!("file {file} has {} bytes instead of {expected}", found.bytes)),
            Err(error @ (StorageError::Corrupt { .. } | StorageError::NotFound { .. })) => {
                Some(error.to_string())
            }
            Err(error) => return Err(error.into()),
        };
        let what = what.map(|what| format!("{}: {what}", directory.blobs().path(&file).display()));
        verified.problems.extend(what.map(|what| Problem { what, backups }));
        verified.files += 1;
        verified.bytes += expected;
    }
    Ok(verified)
}
