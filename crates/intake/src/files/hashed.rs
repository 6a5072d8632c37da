//! Files that are hashed and read where they are, without a copy that only this process can change.
//!
//! Invariant: a read returns the bytes that were hashed, or fails. For this, hashing also takes a checksum of each block. The times of a
//! file would not do: they are coarse, and some file systems and ways to write do not update them.

use std::{
    fs::{self, File},
    io,
    ops::Range,
    panic::resume_unwind,
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use bytes::Bytes;
use lineate_os::FileExt;
use lineate_types::{Hash, PieceHasher, limits};

/// The bytes for each checksum.
const BLOCK_BYTES: usize = 16 * 1024;
/// The bytes that are read at a time. They stay in the cache while they are hashed.
const BUFFER_BYTES: usize = 16 * BLOCK_BYTES;
/// The bytes that a thread hashes at a time.
const PIECE_BYTES: u64 = 8 * 1024 * 1024;
/// The size of all files that are hashed together. Their checksums take 64 MiB then.
const MOST_BYTES: u64 = 256 * 1024 * 1024 * 1024;

/// A file on a disk, with the hash of the content that it had.
#[derive(Debug)]
pub struct HashedFile {
    path: PathBuf,
    bytes: u64,
    hash: Hash,
    checksums: Vec<u32>,
    has_changed: AtomicBool,
}

/// A part of a file.
struct Piece<'a> {
    path: &'a Path,
    file_bytes: u64,
    bytes: Range<u64>,
    /// The result of its [`PieceHasher`].
    hash: [u8; 32],
    checksums: Vec<u32>,
}

impl HashedFile {
    /// Hashes files with several threads. Calls `on_bytes` with the size of each piece, and stops if it returns false.
    ///
    /// # Errors
    /// A file is not a regular one, cannot be read or has another size than it declares, all together are too large, or `on_bytes` has
    /// stopped the work.
    pub fn of_all(paths: &[PathBuf], on_bytes: &(dyn Fn(u64) -> bool + Sync)) -> io::Result<Vec<Self>> {
        let sizes = paths.iter().map(|path| size_of_file(path)).collect::<io::Result<Vec<u64>>>()?;
        if sizes.iter().copied().fold(0, u64::saturating_add) > MOST_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut files: Vec<Vec<Piece<'_>>> =
            paths.iter().zip(&sizes).map(|(path, bytes)| Piece::all_of(path, *bytes)).collect();
        read_all(files.iter_mut().flatten().collect(), on_bytes)?;
        let files = paths.iter().zip(sizes).zip(files).map(|((path, bytes), pieces)| Self {
            path: path.clone(),
            bytes,
            hash: PieceHasher::merge(&pieces.iter().map(|piece| piece.hash).collect::<Vec<_>>()),
            checksums: pieces.into_iter().flat_map(|piece| piece.checksums).collect(),
            has_changed: AtomicBool::new(false),
        });
        Ok(files.collect())
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The size of its content.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The BLAKE3 hash of its content.
    pub fn hash(&self) -> Hash {
        self.hash
    }

    /// Whether a read has found other content.
    pub(super) fn has_changed(&self) -> bool {
        self.has_changed.load(Ordering::Relaxed)
    }

    /// Reads a part of its content from the open file.
    pub(super) fn read_at(&self, file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
        let block = BLOCK_BYTES as u64;
        let (first, skipped) = (offset / block, (offset % block) as usize);
        let end = (offset + length as u64).next_multiple_of(block).min(self.bytes);
        let mut bytes = vec![0; (end - first * block) as usize];
        let is_unchanged = match file.read_exact_at(&mut bytes, first * block) {
            Err(cause) if cause.kind() == io::ErrorKind::UnexpectedEof => false,
            Err(cause) => return Err(cause),
            Ok(()) => (first as usize..)
                .zip(bytes.chunks(BLOCK_BYTES))
                .all(|(number, found)| self.checksums.get(number) == Some(&crc32fast::hash(found))),
        };
        if !is_unchanged {
            self.has_changed.store(true, Ordering::Relaxed);
            return Err(io::Error::other("it has changed"));
        }
        Ok(Bytes::from(bytes).slice(skipped..skipped + length))
    }
}

impl<'a> Piece<'a> {
    /// The pieces of a file, which are not read yet. There is at least one.
    fn all_of(path: &'a Path, file_bytes: u64) -> Vec<Self> {
        let piece = |number: u64| {
            let bytes = number * PIECE_BYTES..file_bytes.min((number + 1) * PIECE_BYTES);
            Self { path, file_bytes, bytes, hash: [0; 32], checksums: Vec::new() }
        };
        (0..file_bytes.div_ceil(PIECE_BYTES).max(1)).map(piece).collect()
    }

    /// Computes its hash and its checksums. `buffer` has [`BUFFER_BYTES`].
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let (file, mut hasher) = (File::open(self.path)?, PieceHasher::new(&self.bytes, self.file_bytes));
        for offset in self.bytes.clone().step_by(BUFFER_BYTES) {
            let (bytes, _) = buffer.split_at_mut(BUFFER_BYTES.min((self.bytes.end - offset) as usize));
            file.read_exact_at(bytes, offset)?;
            hasher.update(bytes);
            self.checksums.extend(bytes.chunks(BLOCK_BYTES).map(crc32fast::hash));
        }
        // A virtual file system can declare a size that is too small.
        if self.bytes.end == self.file_bytes && file.read_exact_at(&mut [0], self.file_bytes).is_ok() {
            return Err(io::Error::other("the file is longer than it declares"));
        }
        self.hash = hasher.finish();
        Ok(())
    }
}

fn size_of_file(path: &Path) -> io::Result<u64> {
    let metadata = fs::metadata(path)?;
    if metadata.is_file() { Ok(metadata.len()) } else { Err(io::ErrorKind::InvalidInput.into()) }
}

/// Reads pieces in parallel, up to the first error.
fn read_all(pieces: Vec<&mut Piece<'_>>, on_bytes: &(dyn Fn(u64) -> bool + Sync)) -> io::Result<()> {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let threads = threads.min(limits::LOAD_THREADS).min(pieces.len());
    let (waiting, has_failed) = (Mutex::new(pieces.into_iter()), AtomicBool::new(false));
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
    let read = || -> io::Result<()> {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Some(piece) = next().filter(|_| !has_failed.load(Ordering::Relaxed)) {
            piece.read(&mut buffer).inspect_err(|_| has_failed.store(true, Ordering::Relaxed))?;
            if !on_bytes(piece.bytes.end - piece.bytes.start) {
                return Err(io::ErrorKind::Interrupted.into());
            }
        }
        Ok(())
    };
    thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|_| scope.spawn(read)).collect();
        read()?;
        others.into_iter().try_for_each(|other| other.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lineate_types::Hasher;

    use super::*;
    use crate::ForeignFile;

    fn content(bytes: usize) -> Vec<u8> {
        let mut content = vec![0; bytes];
        Hasher::new().finalize_xof().fill(&mut content);
        content
    }

    #[test]
    fn files_of_any_size_have_the_hash_of_their_content() {
        let (directory, piece) = (tempfile::tempdir().expect("a directory"), PIECE_BYTES as usize);
        let sizes = [0, 1, BLOCK_BYTES, BUFFER_BYTES + 1, piece, piece + 1, 2 * piece, 4 * piece + 5];
        let (all, paths) = (content(5 * piece), sizes.map(|size| directory.path().join(size.to_string())));
        for (path, size) in paths.iter().zip(sizes) {
            fs::write(path, &all[..size]).expect("writes");
        }
        for (file, size) in HashedFile::of_all(&paths, &|_| true).expect("hashes").into_iter().zip(sizes) {
            assert_eq!((file.hash(), file.bytes()), (Hash::of(&all[..size]), size as u64));
            let opened = ForeignFile::open_hashed(Arc::new(file), "rows").expect("opens");
            for range in [0..size, size / 3..size / 2, size / 2..size, size..size] {
                assert!(opened.read_at(range.start as u64, range.len()).expect("reads") == all[range]);
            }
        }
        assert!(HashedFile::of_all(&paths, &|_| false).is_err(), "it was stopped");
        assert!(HashedFile::of_all(&[directory.path().to_owned()], &|_| true).is_err(), "not a file");
    }

    #[test]
    fn only_the_content_that_was_hashed_is_read() {
        let directory = tempfile::tempdir().expect("a directory");
        let (paths, before) = ([directory.path().join("rows")], content(3 * BLOCK_BYTES + 9));
        let read_after = |after: &[u8]| {
            fs::write(&paths[0], &before).expect("writes");
            let file = HashedFile::of_all(&paths, &|_| true).expect("hashes").remove(0);
            fs::write(&paths[0], after).expect("writes");
            let opened = ForeignFile::open_hashed(Arc::new(file), "rows").expect("opens");
            opened
                .naming(|| opened.read_at(1, opened.bytes() as usize - 1))
                .map_err(|error| error.to_string())
        };
        assert!(read_after(&[&before[..], &b"more"[..]].concat()).expect("reads") == before[1..]);
        let flipped = |position: usize| {
            let mut after = before.clone();
            after[position] ^= 1;
            after
        };
        for after in [flipped(1), flipped(BLOCK_BYTES), flipped(before.len() - 1), before[..100].to_vec()] {
            let error = read_after(&after).expect_err("has changed");
            assert!(error.contains("rows") && error.contains("has changed while it was read"), "{error}");
        }
    }
}
