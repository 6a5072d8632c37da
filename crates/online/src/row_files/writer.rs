//! Writes a [row file](super::file).

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    sync::Arc,
};

use bytes::BufMut;
use lineate_segment::{Rank, packed::RowPacker, run::KeyRef};

use super::{
    Basis, Contents, RowFile,
    descriptors::PooledFile,
    file::{Counts, Tail},
    run::{HAS_CREATED_TIME, IS_DELETED},
};

/// A block only exceeds this size if it has a single record.
const BLOCK_BYTES: usize = 4 * 1024;
const BUFFER_BYTES: usize = 256 * 1024;
/// The disk gets the file in parts of this size. If the kernel wrote many files at once, each sync of the log would wait for them.
const WRITEBACK_BYTES: u64 = 2 * 1024 * 1024;

/// Takes keys in ascending order.
pub(crate) struct FileWriter {
    pooled: PooledFile,
    file: BufWriter<File>,
    written: u64,
    /// The end of the last part that the disk was given.
    on_disk: u64,
    basis: Basis,
    packer: Arc<RowPacker>,
    tail: Tail,
    block: Vec<u8>,
    record: Vec<u8>,
}

/// A row to write.
pub(crate) struct FileRow<'v> {
    pub(crate) rank: Rank,
    pub(crate) deleted: bool,
    /// As the packer of the writer has packed them.
    pub(crate) values: &'v [u8],
}

impl FileWriter {
    pub(super) fn create(pooled: PooledFile, contents: Contents, basis: Basis) -> io::Result<Self> {
        let tail = Tail { basis: basis.describe(), contents, counts: Counts::default(), blocks: Vec::new() };
        let (packer, file) =
            (basis.packer()?, BufWriter::with_capacity(BUFFER_BYTES, File::create_new(pooled.path())?));
        Ok(Self {
            pooled,
            file,
            written: 0,
            on_disk: 0,
            basis,
            packer,
            tail,
            block: Vec::new(),
            record: Vec::new(),
        })
    }

    pub(crate) fn packer(&self) -> Arc<RowPacker> {
        self.packer.clone()
    }

    /// Adds a key with its rows in ascending order, or with none if it has too many.
    ///
    /// # Errors
    /// Any I/O error.
    pub(crate) fn add<'v>(
        &mut self,
        key: KeyRef<'_>,
        rows: impl Iterator<Item = FileRow<'v>>,
    ) -> io::Result<()> {
        let record = &mut self.record;
        record.clear();
        for FileRow { rank, deleted, values } in rows {
            let flags = if rank.created_time.is_some() { HAS_CREATED_TIME } else { 0 };
            record.put_u8(if deleted { flags | IS_DELETED } else { flags });
            for time in [rank.event_time, rank.created_time.unwrap_or_default(), rank.commit_time] {
                record.put_i64_le(time.0);
            }
            record.put_i64_le(rank.ordinal);
            record.put_u32_le(size(values)?);
            record.put_slice(values);
            self.tail.counts.rows += 1;
        }
        self.tail.counts.left_out += u64::from(record.is_empty());
        if self.block.len() + key.bytes.len() + self.record.len() + 8 > BLOCK_BYTES {
            self.end_block()?;
        }
        if self.block.is_empty() {
            put_key(key, &mut self.tail.blocks)?;
        }
        put_key(key, &mut self.block)?;
        self.block.put_u32_le(size(&self.record)?);
        self.block.put_slice(&self.record);
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<RowFile> {
        self.end_block()?;
        let mut tail = minicbor::to_vec(&self.tail).map_err(io::Error::other)?;
        let checksum = crc32c::crc32c(&tail);
        tail.put_u64_le(self.written);
        tail.put_u32_le(checksum);
        self.file.write_all(&tail)?;
        self.file.flush()?;
        RowFile::open(self.pooled, |_| Some(self.basis))
    }

    fn end_block(&mut self) -> io::Result<()> {
        if !self.block.is_empty() {
            self.tail.blocks.put_u32_le(size(&self.block)?);
            self.tail.blocks.put_u32_le(crc32c::crc32c(&self.block));
            self.file.write_all(&self.block)?;
            self.written += self.block.len() as u64;
            self.block.clear();
        }
        if self.written - self.on_disk >= WRITEBACK_BYTES {
            self.file.flush()?;
            lineate_os::begin_writeback(self.file.get_ref(), self.on_disk..self.written);
            self.on_disk = self.written;
        }
        Ok(())
    }
}

fn size(bytes: &[u8]) -> io::Result<u32> {
    u32::try_from(bytes.len()).map_err(io::Error::other)
}

fn put_key(key: KeyRef<'_>, to: &mut Vec<u8>) -> io::Result<()> {
    to.put_u16_le(key.bucket.0);
    to.put_u16_le(u16::try_from(key.bytes.len()).map_err(io::Error::other)?);
    to.put_slice(key.bytes);
    Ok(())
}
