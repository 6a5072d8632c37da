//! A column chunk in memory: compresses encoded pages, adds their headers, and describes them for the footer.

use std::{
    collections::VecDeque,
    io::{self, Read, Write},
};

use bytes::{Buf, Bytes};
use parquet::{
    basic::{Compression, Encoding, PageType},
    column::{
        page::{CompressedPage, Page, PageWriter},
        writer::ColumnCloseResult,
    },
    errors::Result,
    file::{
        metadata::{ColumnChunkMetaData, LevelHistogram, OffsetIndexBuilder, PageEncodingStats},
        reader::{ChunkReader, Length},
        statistics::Statistics,
        writer::{SerializedPageWriter, TrackedWrite},
    },
    schema::types::ColumnDescPtr,
};

use super::compressor::Compressor;

/// The finished pages of a column.
pub(super) struct Chunk {
    column: ColumnDescPtr,
    compression: Compression,
    compressor: Option<Compressor>,
    pages: Pages,
    /// The number of pages of each kind, in the order of the file.
    kinds: Vec<PageEncodingStats>,
    offsets: OffsetIndexBuilder,
    rows: usize,
    /// The values and the nulls. A row of a nested column has at least one.
    levels: usize,
    /// All sizes include the headers.
    bytes: usize,
    uncompressed_bytes: usize,
    dictionary_bytes: usize,
}

/// Pages with their headers, in the order of the file. They are not joined, because that would copy them once more.
#[derive(Clone, Default)]
pub(in crate::files) struct Pages(VecDeque<Bytes>);

impl Chunk {
    /// No pages yet.
    pub(super) fn new(column: ColumnDescPtr, compression: Compression) -> Result<Self> {
        let is_compressed = compression != Compression::UNCOMPRESSED;
        Ok(Self {
            column,
            compression,
            compressor: is_compressed.then(|| Compressor::new(compression)).transpose()?,
            pages: Pages::default(),
            kinds: Vec::new(),
            offsets: OffsetIndexBuilder::new(),
            rows: 0,
            levels: 0,
            bytes: 0,
            uncompressed_bytes: 0,
            dictionary_bytes: 0,
        })
    }

    /// Whether data pages begin with definition levels.
    pub(super) fn is_nullable(&self) -> bool {
        self.column.max_def_level() > 0
    }

    /// The definition level of a value that is not null.
    pub(super) fn defined(&self) -> u32 {
        self.column.max_def_level().unsigned_abs().into()
    }

    /// The size of the pages.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a data page.
    pub(super) fn push_data(
        &mut self,
        encoded: Vec<u8>,
        rows: usize,
        levels: usize,
        encoding: Encoding,
    ) -> Result<()> {
        let offset = self.bytes;
        let page = self.serialize(encoded, |buf| Page::DataPage {
            buf,
            num_values: levels as u32,
            encoding,
            def_level_encoding: Encoding::RLE,
            rep_level_encoding: Encoding::RLE,
            statistics: None,
        })?;
        self.offsets.append_offset_and_size(offset as i64, page.len() as i32);
        self.offsets.append_row_count(rows as i64);
        self.rows += rows;
        self.levels += levels;
        self.pages.0.extend(page.0);
        match self.kinds.last_mut() {
            Some(kind) if kind.encoding == encoding => kind.count += 1,
            _ => self.kinds.push(PageEncodingStats { page_type: PageType::DATA_PAGE, encoding, count: 1 }),
        }
        Ok(())
    }

    /// Adds the dictionary page, which must be added last. It goes before the data pages.
    pub(super) fn push_dictionary(&mut self, encoded: Vec<u8>, values: usize) -> Result<()> {
        let (num_values, encoding) = (values as u32, Encoding::PLAIN);
        let page = self.serialize(encoded, |buf| Page::DictionaryPage {
            buf,
            num_values,
            encoding,
            is_sorted: false,
        })?;
        self.dictionary_bytes = page.len() as usize;
        page.0.into_iter().rev().for_each(|piece| self.pages.0.push_front(piece));
        self.kinds.insert(0, PageEncodingStats { page_type: PageType::DICTIONARY_PAGE, encoding, count: 1 });
        Ok(())
    }

    /// Returns the pages and their description. Offsets are relative to the first page. `text_bytes` is the length of all texts of
    /// a column that has texts. Readers need it to know how many rows fit into memory.
    pub(super) fn finish(
        self,
        statistics: Statistics,
        text_bytes: Option<i64>,
    ) -> Result<(Pages, ColumnCloseResult)> {
        let rows = self.rows as i64;
        let nulls =
            statistics.null_count_opt().filter(|_| self.is_nullable() && self.column.max_rep_level() == 0);
        let levels = nulls.map(|nulls| LevelHistogram::from(vec![nulls as i64, rows - nulls as i64]));
        let encodings = self.kinds.iter().map(|kind| kind.encoding).chain([Encoding::RLE]).collect();
        let metadata = ColumnChunkMetaData::builder(self.column)
            .set_compression(self.compression)
            .set_encodings(encodings)
            .set_page_encoding_stats(self.kinds)
            .set_total_compressed_size(self.bytes as i64)
            .set_total_uncompressed_size(self.uncompressed_bytes as i64)
            .set_num_values(self.levels as i64)
            .set_data_page_offset(0)
            .set_statistics(statistics)
            .set_unencoded_byte_array_data_bytes(text_bytes)
            .set_definition_level_histogram(levels)
            .build()?;
        let described = ColumnCloseResult {
            bytes_written: self.bytes as u64,
            rows_written: self.rows as u64,
            metadata,
            bloom_filter: None,
            column_index: None,
            offset_index: Some(self.offsets.build()),
        };
        Ok((self.pages, described.update_dictionary_location(self.dictionary_bytes)?))
    }

    /// Returns a page as it is stored, and counts its bytes. `page` describes the compressed bytes.
    fn serialize(&mut self, encoded: Vec<u8>, page: impl FnOnce(Bytes) -> Page) -> Result<Pages> {
        let encoded_bytes = encoded.len();
        let compressed = match &mut self.compressor {
            Some(compressor) => compressor.compress(encoded)?,
            None => Bytes::from(encoded),
        };
        let mut stored = TrackedWrite::new(PagePieces { body: compressed.clone(), pieces: Pages::default() });
        let page = CompressedPage::new(page(compressed), encoded_bytes);
        let sizes = SerializedPageWriter::new(&mut stored).write_page(page)?;
        self.bytes += sizes.compressed_size;
        self.uncompressed_bytes += sizes.uncompressed_size;
        Ok(stored.into_inner()?.pieces)
    }
}

/// Takes a page from the library, which writes its header and then its body. The body is shared instead of copied.
struct PagePieces {
    body: Bytes,
    pieces: Pages,
}

impl Write for PagePieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_body = std::ptr::eq(bytes, &self.body[..]);
        self.pieces.0.push_back(if is_body { self.body.clone() } else { Bytes::copy_from_slice(bytes) });
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Length for Pages {
    fn len(&self) -> u64 {
        self.0.iter().map(|page| page.len() as u64).sum()
    }
}

impl ChunkReader for Pages {
    type T = Self;

    fn get_read(&self, start: u64) -> Result<Self> {
        let mut rest = self.clone();
        io::copy(&mut Read::take(&mut rest, start), &mut io::sink())?;
        Ok(rest)
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        let mut bytes = vec![0_u8; length];
        self.get_read(start)?.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}

impl Read for Pages {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(page) = self.0.front_mut() else { return Ok(0) };
        let length = page.len().min(into.len());
        page.copy_to_slice(into.split_at_mut(length).0);
        if page.is_empty() {
            self.0.pop_front();
        }
        Ok(length)
    }
}
