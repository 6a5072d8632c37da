//! Encodes texts with a dictionary. Once it is full, the remaining pages are plain.
//!
//! The Parquet library compares every text with the least and the greatest one. Here a text of the dictionary is compared only once.

use std::ops::Range;

use arrow::{
    array::{ArrayRef, AsArray, BooleanBufferBuilder, StringArray},
    datatypes::DataType,
};
use lineate_segment::text_numbers::TextNumbers;
use parquet::{
    basic::Encoding,
    column::writer::ColumnCloseResult,
    data_type::ByteArray,
    errors::Result,
    file::statistics::{Statistics, ValueStatistics},
};

use super::{Chunk, ChunkWriter, Leaf, PAGE_ROWS, Pages, check, hybrid};
use crate::files::PAGE_BYTES;

/// The statistics have no bounds if one of them is longer, so that the footer stays small.
const BOUND_BYTES: usize = 64;
/// The approximate memory use of a text in a hash table, without its bytes.
const BYTES_PER_TEXT: usize = 64;

/// The writer for texts that repeat.
pub(super) struct Texts {
    /// The distinct texts in the plain encoding.
    dictionary: Vec<u8>,
    numbers: TextNumbers<Box<[u8]>>,
    page: OpenPage,
    /// The least and the greatest text, if there is one.
    bounds: Option<(Vec<u8>, Vec<u8>)>,
    /// The length of all texts.
    text_bytes: usize,
    /// The nulls of the finished pages.
    nulls: u64,
    chunk: Chunk,
}

/// The rows of the next page. It has either indexes or plain texts.
struct OpenPage {
    /// For each row, whether it has a value.
    valid: BooleanBufferBuilder,
    values: usize,
    is_plain: bool,
    indexes: Vec<u32>,
    plain: Vec<u8>,
}

impl Texts {
    /// No rows yet.
    pub(super) fn new(chunk: Chunk) -> Self {
        let valid = BooleanBufferBuilder::new(0);
        Self {
            dictionary: Vec::new(),
            numbers: TextNumbers::default(),
            page: OpenPage { valid, values: 0, is_plain: false, indexes: Vec::new(), plain: Vec::new() },
            bounds: None,
            text_bytes: 0,
            nulls: 0,
            chunk,
        }
    }

    /// Adds a value to the open page.
    #[inline]
    fn add(&mut self, text: &[u8]) {
        self.text_bytes += text.len();
        self.page.values += 1;
        if self.page.is_plain {
            put_plain(&mut self.page.plain, text);
            self.widen_bounds(text);
            return;
        }
        let next = self.numbers.count();
        let index = self.numbers.number_of(text);
        self.page.indexes.push(index);
        if index == next {
            put_plain(&mut self.dictionary, text);
            self.widen_bounds(text);
        }
    }

    fn widen_bounds(&mut self, text: &[u8]) {
        let (min, max) = self.bounds.get_or_insert_with(|| (text.to_vec(), text.to_vec()));
        if text < min.as_slice() {
            text.clone_into(min);
        } else if text > max.as_slice() {
            text.clone_into(max);
        }
    }

    /// Encodes the open page of a column that is not nested.
    fn end_page(&mut self) -> Result<()> {
        let (rows, mut levels) = (self.page.valid.len(), Vec::new());
        if self.chunk.is_nullable() {
            hybrid::put_levels(&mut levels, &self.page.valid, self.page.values);
        }
        self.page.valid.truncate(0);
        self.push_page(levels, rows, rows)
    }
}

impl Leaf for Texts {
    type Values = StringArray;

    fn values(array: &ArrayRef) -> StringArray {
        array.as_string::<i32>().clone()
    }

    fn chunk(&self) -> &Chunk {
        &self.chunk
    }

    #[inline]
    fn add_valid(&mut self, texts: &StringArray, rows: Range<usize>) {
        rows.for_each(|row| self.add(texts.value(row).as_bytes()));
    }

    #[inline]
    fn is_page_full(&self) -> bool {
        (if self.page.is_plain { self.page.plain.len() } else { self.dictionary.len() }) >= PAGE_BYTES
    }

    fn push_page(&mut self, mut encoded: Vec<u8>, rows: usize, levels: usize) -> Result<()> {
        let page = &mut self.page;
        let encoding = if page.is_plain {
            encoded.append(&mut page.plain);
            Encoding::PLAIN
        } else {
            hybrid::put_indexes(&mut encoded, &page.indexes);
            page.indexes.clear();
            Encoding::RLE_DICTIONARY
        };
        self.nulls += (levels - page.values) as u64;
        page.values = 0;
        page.is_plain = self.dictionary.len() >= PAGE_BYTES;
        self.chunk.push_data(encoded, rows, levels, encoding)
    }
}

impl ChunkWriter for Texts {
    fn write(&mut self, values: &ArrayRef) -> Result<()> {
        check(values, &DataType::Utf8, self.chunk.is_nullable())?;
        for text in values.as_string::<i32>() {
            self.page.valid.append(text.is_some());
            if let Some(text) = text {
                self.add(text.as_bytes());
            }
            if self.page.valid.len() == PAGE_ROWS || self.is_page_full() {
                self.end_page()?;
            }
        }
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        let dictionary = 2 * self.dictionary.len() + self.numbers.count() as usize * BYTES_PER_TEXT;
        self.chunk.bytes() + size_of_val(self.page.indexes.as_slice()) + self.page.plain.len() + dictionary
    }

    fn finish(mut self: Box<Self>) -> Result<(Pages, ColumnCloseResult)> {
        if !self.page.valid.is_empty() {
            self.end_page()?;
        }
        let Self { dictionary, numbers, bounds, text_bytes, nulls, mut chunk, page: _ } = *self;
        chunk.push_dictionary(dictionary, numbers.count() as usize)?;
        let bounds = bounds.filter(|(min, max)| min.len().max(max.len()) <= BOUND_BYTES);
        let (min, max) = bounds.map(|(min, max)| (ByteArray::from(min), ByteArray::from(max))).unzip();
        let statistics = Statistics::ByteArray(ValueStatistics::new(min, max, None, Some(nulls), false));
        chunk.finish(statistics, Some(text_bytes as i64))
    }
}

/// Appends a text after its length. Arrow has no text of more than `i32::MAX` bytes.
fn put_plain(page: &mut Vec<u8>, text: &[u8]) {
    page.extend_from_slice(&(text.len() as u32).to_le_bytes());
    page.extend_from_slice(text);
}
