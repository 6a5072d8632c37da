//! Copies segments, training sets and models. They are not linked, so that damage to one store never reaches the other.

use std::{collections::BTreeMap, io::Write, path::Path};

use lineate_node::api::OnProgress;
use lineate_segment::Segment;
use lineate_storage::{
    available_bytes,
    blob::{BlobStore, DirBlobs},
};
use lineate_types::{Hash, limits};
use sha2::{Digest, Sha256};

use super::rows::Rows;
use crate::{Error, Result, old::Meta, progress};

/// The SHA-256 of each file of a model, by its BLAKE3.
pub(super) type ModelHashes = BTreeMap<Hash, [u8; 32]>;

/// Copies all files that the old state refers to, and checks their hashes. `target` is the directory of the new store.
///
/// # Errors
/// A file is missing or damaged, or the disk is too small.
pub(super) fn copy(
    meta: &Meta,
    rows: &Rows,
    from: &DirBlobs,
    to: &DirBlobs,
    target: &Path,
    on_progress: &OnProgress,
) -> Result<ModelHashes> {
    let mut files = rows.old_files.clone();
    for dataset in meta.datasets.values() {
        files.insert(dataset.spine.physical, dataset.spine.bytes);
        files.extend(dataset.files.iter().map(|file| (file.physical, file.bytes)));
    }
    let artifacts = meta.models.values().filter_map(|model| model.artifact);
    files.extend(artifacts.clone().map(|file| (file.physical, file.bytes)));
    let mut sha256: BTreeMap<Hash, Sha256> = artifacts.map(|file| (file.physical, Sha256::new())).collect();

    let total: u64 = files.values().sum();
    let (needed, available) = (total + limits::RESERVED_DISK_BYTES, available_bytes(target)?);
    if available < needed {
        return Err(Error::NoSpace { needed, available });
    }
    let mut copied = 0;
    for file in files.keys() {
        copy_file(file, from, to, |piece| {
            on_progress(progress("copying files", copied, total, "bytes"));
            copied += piece.len() as u64;
            sha256.get_mut(file).into_iter().for_each(|hasher| hasher.update(piece));
        })?;
    }
    for sealed in rows.segments.values().flatten() {
        Segment::open(to, &sealed.segment)?;
    }
    Ok(sha256.into_iter().map(|(file, hasher)| (file, hasher.finalize().into())).collect())
}

fn copy_file(file: &Hash, from: &DirBlobs, to: &DirBlobs, mut see: impl FnMut(&[u8])) -> Result<()> {
    let damaged = |why: &str| {
        let why =
            format!("{why}; restore this file (`lineate verify` of the old release says what it belongs to)");
        Error::corrupt(from.path(file).display(), why)
    };
    let source = match from.open(file) {
        Err(lineate_storage::Error::NotFound { .. }) => return Err(damaged("it is missing")),
        opened => opened?,
    };
    let (mut writer, mut offset) = (to.writer()?, 0);
    while offset < source.len() {
        let left = usize::try_from(source.len() - offset).unwrap_or(usize::MAX);
        let piece = source.read_at(offset, left.min(limits::CHUNK_BYTES))?;
        offset += piece.len() as u64;
        see(&piece);
        writer.write_all(&piece).map_err(Error::io("write", &to.path(file)))?;
    }
    let staged = writer.stage()?;
    if staged.info().hash != *file {
        return Err(damaged("its content has another hash"));
    }
    staged.persist()?;
    Ok(())
}
