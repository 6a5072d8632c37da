//! The number of batches that the last sync made durable. It is stored next to the files of the engine.
//!
//! If the most recent data is damaged, the engine assumes a torn write and silently opens an older state. To detect
//! that, the store counts the batches of each tree, and every sync records the counts. If a tree has fewer batches than
//! recorded, synced data has been lost.
//!
//! `docs/formats/kv.md` specifies the bytes.

use std::{collections::BTreeMap, io, path::Path};

use super::quarantine::sync_directory;
use crate::{Error, Result, disk::Disk};

/// The number of batches by tree.
pub(super) type BatchCounts = BTreeMap<String, u64>;

const NAME: &str = "SYNCED";
const UNFINISHED: &str = "SYNCED.tmp";
const MAGIC: [u8; 8] = *b"LINEKVSY";
const VERSION: u32 = 1;
/// The most that is read of the file. A tree takes at most about 270 bytes.
const FILE_BYTES: u64 = 64 * 1024 * 1024;

/// Reads the counts of the last sync. They are empty if there has been none.
pub(super) fn read(disk: &dyn Disk, directory: &Path) -> Result<BatchCounts> {
    let path = directory.join(NAME);
    let bytes = match read_file(disk, &path) {
        Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(BatchCounts::new()),
        other => other.map_err(|source| Error::io("read", &path, source))?,
    };
    let what = path.display().to_string();
    let version = bytes.get(8..12).and_then(|version| Some(u32::from_le_bytes(version.try_into().ok()?)));
    match version {
        Some(found) if bytes.starts_with(&MAGIC) && found != VERSION => {
            Err(Error::Version { what, found, known: VERSION })
        }
        _ => decode(&bytes).ok_or_else(|| Error::corrupt(what, "its checksum does not match")),
    }
}

/// Durably records the counts.
pub(super) fn write(disk: &dyn Disk, directory: &Path, counts: &BatchCounts) -> Result<()> {
    let unfinished = directory.join(UNFINISHED);
    let replace = || {
        remove_if_there(disk, &unfinished)?;
        let file = disk.create(&unfinished)?;
        file.write_at(0, &encode(counts))?;
        file.sync()?;
        disk.rename(&unfinished, &directory.join(NAME))
    };
    replace().map_err(|source| Error::io("write", &unfinished, source))?;
    sync_directory(disk, directory)
}

/// Removes a file, if it exists.
pub(super) fn remove_if_there(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove(path) {
        Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open_to_read(path)?;
    // A longer file is invalid, and its truncated content does not match the checksum.
    let length = file.length()?.min(FILE_BYTES);
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
    file.read_at(0, &mut bytes)?;
    Ok(bytes)
}

fn encode(counts: &BatchCounts) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&VERSION.to_le_bytes());
    let trees = u32::try_from(counts.len()).expect("invariant: a store has a handful of trees");
    bytes.extend_from_slice(&trees.to_le_bytes());
    for (tree, count) in counts {
        bytes.push(u8::try_from(tree.len()).expect("invariant: `check_tree` bounds names at 255 bytes"));
        bytes.extend_from_slice(tree.as_bytes());
        bytes.extend_from_slice(&count.to_le_bytes());
    }
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<BatchCounts> {
    let (content, checksum) = bytes.split_last_chunk()?;
    if u32::from_le_bytes(*checksum) != crc32c::crc32c(content) {
        return None;
    }
    let (count, mut rest) = content.strip_prefix(&MAGIC)?.get(4..)?.split_first_chunk()?;
    let mut counts = BatchCounts::new();
    for _ in 0..u32::from_le_bytes(*count) {
        let (length, after) = rest.split_first()?;
        let (tree, after) = after.split_at_checked(usize::from(*length))?;
        let (batches, after) = after.split_first_chunk()?;
        counts.insert(std::str::from_utf8(tree).ok()?.to_owned(), u64::from_le_bytes(*batches));
        rest = after;
    }
    rest.is_empty().then_some(counts)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn counts_round_trip_with_stable_bytes() {
        let counts = BatchCounts::from([("group-0".to_owned(), 5), ("group-1".to_owned(), 258)]);
        let bytes = encode(&counts);
        assert_eq!(decode(&bytes), Some(counts));
        expect!["4c494e454b56535901000000020000000767726f75702d3005000000000000000767726f75702d3102010000000000003ec94452"].assert_eq(&hex::encode(&bytes));
    }

    #[test]
    fn every_bit_flip_is_detected() {
        let bytes = encode(&BatchCounts::from([("t".to_owned(), 1)]));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&damaged), None, "bit {bit}");
        }
    }
}
