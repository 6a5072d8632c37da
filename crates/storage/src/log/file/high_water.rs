//! The high-water mark of a log: the latest acknowledged frame, stored outside the directory of the log.
//!
//! A log that has lost its end looks intact, and so does an older copy. Only a file outside the log can reveal them.
//! The mark is written after each append is durable, and is only synced when the file is created. So it survives a
//! crash of the process. After a power failure, it may be older than the last acknowledged frame, but never newer.
//! The position of the stored state cannot be the mark, because it lags behind what was acknowledged.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::format::{Chain, Reader};
use crate::{
    Error, Result,
    disk::{Disk, DiskFile},
};

const MAGIC: [u8; 8] = *b"LINEHIGH";
/// The only version this code reads and writes.
const VERSION: u32 = 1;
/// The size of the file. It fits into one sector, so it is replaced atomically.
const BYTES: usize = 56;

/// An acknowledged frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AcknowledgedFrame {
    pub(super) number: u64,
    /// The chain after the frame.
    pub(super) chain: Chain,
}

/// The open file with the mark.
#[derive(Debug)]
pub(super) struct HighWater {
    file: Arc<dyn DiskFile>,
}

impl HighWater {
    /// Reads the mark, or returns `None` if the file does not exist.
    pub(super) fn read(disk: &dyn Disk, path: &Path) -> Result<Option<AcknowledgedFrame>> {
        let file = match disk.open_to_read(path) {
            Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|source| Error::io("open", path, source))?,
        };
        let mut bytes = [0; BYTES];
        match file.read_at(0, &mut bytes) {
            Err(source) if source.kind() == io::ErrorKind::UnexpectedEof => {}
            other => other.map_err(|source| Error::io("read", path, source))?,
        }
        decode(path, &bytes).map(Some)
    }

    /// Opens the file. If it does not exist, it is created with the mark `first`.
    pub(super) fn open(disk: &dyn Disk, path: &Path, first: AcknowledgedFrame) -> Result<Self> {
        let file = match disk.open(path) {
            Err(source) if source.kind() == io::ErrorKind::NotFound => create(disk, path, first)?,
            other => other.map_err(|source| Error::io("open", path, source))?,
        };
        let mark = Self { file };
        mark.raise(first);
        Ok(mark)
    }

    /// Raises the mark to a durable frame.
    pub(super) fn raise(&self, frame: AcknowledgedFrame) {
        // If this fails, the mark stays too old. Then a lost frame may go unnoticed, but there is no false alarm.
        let _ = self.file.write_at(0, &encode(frame));
    }
}

/// Creates the file atomically and durably.
fn create(disk: &dyn Disk, path: &Path, first: AcknowledgedFrame) -> Result<Arc<dyn DiskFile>> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".tmp");
    let unfinished = PathBuf::from(unfinished);
    let write = || {
        match disk.remove(&unfinished) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => return Err(source),
            _ => {}
        }
        let file = disk.create(&unfinished)?;
        file.write_at(0, &encode(first))?;
        file.sync()?;
        disk.rename(&unfinished, path)?;
        disk.sync_directory(path.parent().unwrap_or(Path::new(".")))?;
        Ok(file)
    };
    write().map_err(|source| Error::io("write", &unfinished, source))
}

fn encode(AcknowledgedFrame { number, chain }: AcknowledgedFrame) -> Vec<u8> {
    let mut bytes = [&MAGIC[..], &VERSION.to_le_bytes(), &number.to_le_bytes(), &chain].concat();
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

fn decode(path: &Path, bytes: &[u8; BYTES]) -> Result<AcknowledgedFrame> {
    let what = path.display().to_string();
    let mut reader = Reader(bytes);
    let (magic, version) = (reader.take::<8>(), reader.u32());
    if let (Some(MAGIC), Some(found)) = (magic, version)
        && found != VERSION
    {
        return Err(Error::Version { what, found, known: VERSION });
    }
    let frame = (|| Some(AcknowledgedFrame { number: reader.u64()?, chain: reader.take()? }))();
    match frame {
        Some(frame) if encode(frame) == bytes => Ok(frame),
        _ => Err(Error::corrupt(
            what,
            "its checksum does not match; to open the log without checking that it is complete, remove this file",
        )),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn high_water_mark_has_stable_bytes_and_detects_bit_flips() {
        let frame = AcknowledgedFrame { number: 258, chain: [9; 32] };
        let bytes: [u8; BYTES] = encode(frame).try_into().expect("its length");
        let path = Path::new("HIGH_WATER");
        assert_eq!(decode(path, &bytes).expect("verifies"), frame);
        let hex = hex::encode(bytes);
        expect!["4c494e4548494748010000000201000000000000090909090909090909090909090909090909090909090909090909090909090964404e83"].assert_eq(&hex);
        for bit in 0..BYTES * 8 {
            let mut damaged = bytes;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(path, &damaged).is_err(), "bit {bit}");
        }
    }
}
