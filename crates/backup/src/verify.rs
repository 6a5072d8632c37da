//! Reads all files of all backups again, and compares their hashes with their names. Also finds backups that were removed
//! (`docs/design/erasure-and-backup.md#signed-backups`), and those with parts of two logs.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::api::Progress;
use lineate_os::Place;
use lineate_storage::Error as StorageError;
use lineate_types::{ErrorKind, HasKind, Hash};

use crate::{BackupDirectory, Error, Result, Trust, directory::Found, log_check::LogCheck};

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
    /// What it is about, which decides how it is repaired.
    pub kind: ProblemKind,
}

/// What a [`Problem`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    /// A file that backups need is damaged or missing.
    File,
    /// A manifest is damaged or not trusted.
    Manifest {
        /// The number of backups after it.
        later: usize,
    },
    /// A backup is missing between two others.
    Gap {
        /// The number of backups after it.
        later: usize,
    },
    /// A backup that the caller expected is missing.
    Expected,
    /// The log of a backup is put together from two different logs.
    Log {
        /// The number of backups after it.
        later: usize,
    },
}

impl ProblemKind {
    /// Whether a whole backup is missing. That does not harm the others.
    pub fn is_missing_backup(self) -> bool {
        matches!(self, Self::Gap { .. } | Self::Expected)
    }
}

/// Checks all backups in a directory. `expected` are the names of backups that must be there.
///
/// # Errors
/// There are none, or a file cannot be read. Damage is not an error, but a [`Problem`].
pub fn verify(
    place: &Place,
    trust: &dyn Trust,
    expected: &[String],
    mut on_progress: impl FnMut(Progress),
) -> Result<Verified> {
    let directory = BackupDirectory::open_to_read(place)?;
    let found = BackupDirectory::list_checked(place, trust)?;
    if found.is_empty() && expected.is_empty() {
        return Err(Error::NotFound(format!(
            "there are no backups in {}: their manifests were removed, or none was completed; put the manifests back, or back up again",
            place.path.display()
        )));
    }
    let count = found.len();
    let mut verified = Verified { problems: removed(&found, expected), ..Verified::default() };
    verified.problems.extend(spliced(&directory, &found, &mut on_progress)?);
    let mut users: BTreeMap<Hash, (u64, Vec<String>)> = BTreeMap::new();
    let mut missing: BTreeMap<Hash, Vec<String>> = BTreeMap::new();
    for (position, Found { name, manifest }) in found.into_iter().enumerate() {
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
                let kind = ProblemKind::Manifest { later: count - position - 1 };
                verified.problems.push(Problem { what: error.to_string(), backups: vec![name], kind });
            }
        }
    }
    verified.problems.extend(missing.into_iter().map(|(file, backups)| Problem {
        what: format!("file {file} was missing in the store when it was backed up"),
        backups,
        kind: ProblemKind::File,
    }));
    let total = Some(users.values().map(|(bytes, _)| bytes).sum());
    for (file, (bytes, backups)) in users {
        on_progress(Progress {
            phase: "checking files",
            done: verified.bytes,
            total,
            unit: "bytes",
            rows: 0,
        });
        let what = match directory.blobs().verify(&file) {
            Ok(found) if found.bytes == bytes => None,
            Ok(found) => Some(format!("file {file} has {} bytes instead of {bytes}", found.bytes)),
            Err(error @ (StorageError::Corrupt { .. } | StorageError::NotFound { .. })) => {
                Some(error.to_string())
            }
            Err(error) => return Err(error.into()),
        };
        let what = what.map(|what| format!("{}: {what}", directory.path_of(&file).display()));
        verified.problems.extend(what.map(|what| Problem { what, backups, kind: ProblemKind::File }));
        verified.files += 1;
        verified.bytes += bytes;
    }
    Ok(verified)
}

/// The backups whose logs no store can have had.
fn spliced(
    directory: &BackupDirectory,
    found: &[Found],
    on_progress: &mut impl FnMut(Progress),
) -> Result<Vec<Problem>> {
    let (mut logs, mut problems) = (LogCheck::new(directory.blobs()), Vec::new());
    let is_damaged = |file: &Hash| {
        matches!(
            directory.blobs().verify(file),
            Err(StorageError::Corrupt { .. } | StorageError::NotFound { .. })
        )
    };
    for (position, Found { name, manifest }) in found.iter().enumerate() {
        let Ok(manifest) = manifest else { continue };
        on_progress(Progress { phase: "checking logs", done: 0, total: None, unit: "", rows: 0 });
        let what = match logs.problem_of(name, manifest, found) {
            Ok(what) => what,
            // The check of the files reports it.
            Err(_) if manifest.log.iter().any(|part| is_damaged(&part.hash)) => None,
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                Some(format!("backup {name} is damaged: {error}"))
            }
            Err(error) => return Err(error),
        };
        let kind = ProblemKind::Log { later: found.len() - position - 1 };
        problems.extend(what.map(|what| Problem { what, backups: vec![name.clone()], kind }));
    }
    Ok(problems)
}

/// The backups that are gone although they are expected, or although an older one is still there. Pruning removes the oldest first.
fn removed(found: &[Found], expected: &[String]) -> Vec<Problem> {
    let mut gone: BTreeMap<&str, (String, ProblemKind)> = expected
        .iter()
        .map(|name| (name.as_str(), ("it was expected".to_owned(), ProblemKind::Expected)))
        .collect();
    let readable = || found.iter().filter_map(|found| Some((&found.name, found.manifest.as_ref().ok()?)));
    for (name, manifest) in readable() {
        let Some(previous) = &manifest.previous else { continue };
        // The name alone does not tell: that of a pruned backup can be used again in the same second.
        let older = readable().find(|(other, its)| *other < previous && its.until < manifest.until);
        if let Some((older, _)) = older {
            let why = format!("{name} follows it, and {older} before it was not pruned");
            let later = found.iter().filter(|other| other.name.as_str() > previous.as_str()).count();
            // Pruning does not help if it is expected, too.
            gone.entry(previous.as_str()).or_insert((why, ProblemKind::Gap { later }));
        }
    }
    for Found { name, .. } in found {
        gone.remove(name.as_str());
    }
    let problem = |(name, (why, kind)): (&str, (String, ProblemKind))| Problem {
        what: format!("backup {name} is missing: {why}"),
        backups: vec![name.to_owned()],
        kind,
    };
    gone.into_iter().map(problem).collect()
}
