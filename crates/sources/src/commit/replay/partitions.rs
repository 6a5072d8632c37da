//! Keeps small records in a temporary file, in partitions that fit into memory one at a time.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{Read, Seek, SeekFrom, Write},
    marker::PhantomData,
    path::PathBuf,
};

use lineate_node::{Error, Result};
use lineate_replica::blobs::DiskReserve;
use minicbor::{Decode, Decoder, Encode};

/// The bytes of all partitions that wait in memory.
const WAITING_BYTES: usize = 2 * 1024 * 1024;
/// The most bytes of one partition.
const PARTITION_BYTES: usize = 128 * 1024 * 1024;

/// Where a replay keeps its temporary files. Each write needs a grant, so that they cannot take the space of the log.
pub(super) struct ReplayDirectory {
    pub(super) path: PathBuf,
    pub(super) reserve: DiskReserve,
}

pub(super) struct Partitions<T> {
    file: File,
    reserve: DiskReserve,
    partitions: BTreeMap<u64, Partition>,
    waiting_bytes: usize,
    records: PhantomData<T>,
}

#[derive(Default)]
struct Partition {
    /// The start and the length of each of its pieces in the file.
    pieces: Vec<(u64, usize)>,
    waiting: Vec<u8>,
    bytes: usize,
}

impl<T: Encode<()> + for<'b> Decode<'b, ()>> Partitions<T> {
    pub(super) fn new(directory: &ReplayDirectory) -> Result<Self> {
        let file = tempfile::tempfile_in(&directory.path).map_err(disk_error)?;
        let reserve = directory.reserve.clone();
        Ok(Self { file, reserve, partitions: BTreeMap::new(), waiting_bytes: 0, records: PhantomData })
    }

    pub(super) fn add(&mut self, number: u64, record: &T) -> Result<()> {
        let partition = self.partitions.entry(number).or_default();
        let before = partition.waiting.len();
        minicbor::encode(record, &mut partition.waiting)
            .map_err(|cause| Error::Internal(cause.to_string()))?;
        let bytes = partition.waiting.len() - before;
        partition.bytes += bytes;
        if partition.bytes > PARTITION_BYTES {
            return Err(Error::ResourceExhausted(
                "the view has too many rows for a replay, or too many with one key and time; define a new view with this source".into(),
            ));
        }
        self.waiting_bytes += bytes;
        if self.waiting_bytes > WAITING_BYTES {
            let _grant = self.reserve.grant(self.waiting_bytes as u64)?;
            self.flush().map_err(disk_error)?;
        }
        Ok(())
    }

    /// The partitions that have records, in order.
    pub(super) fn numbers(&self) -> Vec<u64> {
        self.partitions.keys().copied().collect()
    }

    /// The records of a partition, in the order in which they were added.
    pub(super) fn read(&mut self, number: u64) -> Result<Vec<T>> {
        let Some(partition) = self.partitions.get(&number) else { return Ok(Vec::new()) };
        let mut bytes: Vec<u8> = Vec::with_capacity(partition.bytes);
        for &(start, length) in &partition.pieces {
            let end = bytes.len();
            bytes.resize(end + length, 0);
            self.file.seek(SeekFrom::Start(start)).map_err(disk_error)?;
            self.file.read_exact(&mut bytes[end..]).map_err(disk_error)?;
        }
        bytes.extend_from_slice(&partition.waiting);
        let mut decoder = Decoder::new(&bytes);
        let mut records = Vec::new();
        while decoder.position() < bytes.len() {
            records.push(decoder.decode::<T>().map_err(|cause| Error::Internal(cause.to_string()))?);
        }
        Ok(records)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        for partition in self.partitions.values_mut().filter(|partition| !partition.waiting.is_empty()) {
            let waiting = std::mem::take(&mut partition.waiting);
            partition.pieces.push((self.file.seek(SeekFrom::End(0))?, waiting.len()));
            self.file.write_all(&waiting)?;
        }
        self.waiting_bytes = 0;
        Ok(())
    }
}

pub(super) fn disk_error(cause: std::io::Error) -> Error {
    Error::ResourceExhausted(format!("a temporary file of the replay cannot be used: {cause}"))
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc};

    use lineate_replica::blobs::DiskSpace;
    use lineate_types::limits;

    use super::*;

    struct FreeBytes(u64);

    impl DiskSpace for FreeBytes {
        fn available_bytes(&self, _: &Path) -> lineate_storage::Result<u64> {
            Ok(self.0)
        }
    }

    fn with_free_bytes(bytes: u64) -> Partitions<String> {
        let path = std::env::temp_dir();
        let reserve = DiskReserve::new(path.clone(), Arc::new(FreeBytes(bytes)));
        Partitions::new(&ReplayDirectory { path, reserve }).unwrap()
    }

    #[test]
    fn records_never_take_the_reserve_of_the_disk() {
        let mut partitions = with_free_bytes(limits::RESERVED_DISK_BYTES + 1);
        let added = partitions.add(0, &"x".repeat(WAITING_BYTES));
        assert!(matches!(added, Err(Error::ResourceExhausted(_))));
        assert_eq!(partitions.file.metadata().unwrap().len(), 0);
    }

    #[test]
    fn records_return_in_their_order_from_the_disk_and_from_memory() {
        let mut partitions = with_free_bytes(u64::MAX);
        let record = |number: u64| format!("{number:01000}");
        for number in 0..5_000 {
            partitions.add(number % 3, &record(number)).unwrap();
        }
        assert_eq!(partitions.numbers(), [0, 1, 2]);
        assert_eq!(partitions.read(1).unwrap(), (1..5_000).step_by(3).map(record).collect::<Vec<_>>());
    }
}
