//! Encodes columns of numbers, times and repeating texts, and lists and maps of them, as Parquet pages, a page at a time (`docs/design/training.md#writing-little`).
//!
//! The Parquet library turns the validity bitmap into a level for each row, and passes levels and dictionary indexes through an
//! encoder one by one. Here the bitmap is copied, and indexes are packed in one loop. The typed column writers of the library would not
//! help, since they need a level for each row, too.
//!
//! Invariants:
//! - values keep their bits, also NaN and negative zero;
//! - the bytes depend only on the values and the settings, not on how the values are split into arrays.
//!
//! Deliberately absent: texts without a dictionary, deeper nesting and all other types. The library writes those.

mod chunk;
mod compressor;
mod delta;
mod dictionary;
mod hybrid;
mod lists;
mod number;
#[cfg(test)]
mod tests;
mod texts;
mod valid_values;

use std::ops::Range;

use arrow::{
    array::{Array, ArrayRef, BooleanBufferBuilder},
    buffer::{NullBuffer, ScalarBuffer},
    datatypes::{DataType, Field, Schema, ToByteSlice},
};
use parquet::{
    arrow::ArrowSchemaConverter,
    basic::Encoding,
    column::writer::ColumnCloseResult,
    errors::{ParquetError, Result},
    file::properties::WriterProperties,
    schema::types::ColumnDescPtr,
};

use chunk::Chunk;
pub(super) use chunk::Pages;
use dictionary::Dictionary;
use lists::{Child, Lists};
use number::{Bounds, Number, count_nans};
use texts::Texts;
use valid_values::append_valid;

/// Rows of each page but the last. The library ends its pages there, too.
const PAGE_ROWS: usize = super::PAGE_ROWS.next_multiple_of(super::WRITE_ROWS);

/// Encodes a column chunk.
pub(super) trait ChunkWriter: Send {
    /// Adds the values of the next rows.
    ///
    /// # Errors
    /// They have another type, or nulls that the column does not allow.
    fn write(&mut self, values: &ArrayRef) -> Result<()>;

    /// The memory use in bytes.
    fn memory_bytes(&self) -> usize;

    /// Ends the chunk. Offsets are relative to its first page.
    ///
    /// # Errors
    /// A page cannot be compressed.
    fn finish(self: Box<Self>) -> Result<(Pages, ColumnCloseResult)>;
}

/// A writer that can also take the elements of lists. Their levels are then encoded by [`Lists`].
trait Leaf: ChunkWriter + 'static {
    type Values;

    /// The array must have the type of the column.
    fn values(array: &ArrayRef) -> Self::Values;

    fn chunk(&self) -> &Chunk;

    /// Adds values to the open page, none of which is null.
    fn add_valid(&mut self, values: &Self::Values, rows: Range<usize>);

    /// Whether the open page must end because of the size of its values.
    fn is_page_full(&self) -> bool;

    /// Ends the open page, given its encoded levels, and the number of its rows and of its levels.
    fn push_page(&mut self, encoded: Vec<u8>, rows: usize, levels: usize) -> Result<()>;
}

/// The writer for values that Arrow and Parquet both store as `T`.
struct Numbers<T> {
    data_type: DataType,
    /// For each row of the open page, whether it has a value.
    valid: BooleanBufferBuilder,
    /// The values of the open page, without nulls.
    values: Vec<T>,
    dictionary: Option<Dictionary<T>>,
    /// Whether pages without the dictionary have differences, instead of plain values.
    is_delta: bool,
    /// The bounds of those pages. The dictionary has the values of the others.
    bounds: Bounds<T>,
    /// The nulls of the finished pages.
    nulls: u64,
    nans: u64,
    chunk: Chunk,
}

/// Returns a writer for each column that Parquet has for the only one of `schema`, or `None` if a type or an encoding is left to the
/// library.
///
/// # Errors
/// Parquet does not support the type.
pub(super) fn writers(
    schema: &Schema,
    settings: &WriterProperties,
) -> Result<Option<Vec<Box<dyn ChunkWriter>>>> {
    let (field, columns) = (schema.field(0), ArrowSchemaConverter::new().convert(schema)?);
    let leaves = match Child::of(field.data_type()) {
        Some(children) => children.into_iter().map(|(child, leaf)| (Some((field, child)), leaf)).collect(),
        None => vec![(None, field)],
    };
    let leaves = leaves.into_iter().zip(columns.columns());
    leaves.map(|((parent, leaf), column)| writer(parent, leaf.data_type(), column, settings)).collect()
}

fn writer(
    parent: Option<(&Field, Child)>,
    data_type: &DataType,
    column: &ColumnDescPtr,
    settings: &WriterProperties,
) -> Result<Option<Box<dyn ChunkWriter>>> {
    fn boxed(parent: Option<(&Field, Child)>, leaf: impl Leaf) -> Box<dyn ChunkWriter> {
        match parent {
            Some((field, child)) => Lists::boxed(field, child, leaf),
            None => Box::new(leaf),
        }
    }
    let is_delta = match settings.encoding(column.path()) {
        None | Some(Encoding::PLAIN) => false,
        Some(Encoding::DELTA_BINARY_PACKED) => true,
        Some(_) => return Ok(None),
    };
    let has_dictionary = settings.dictionary_enabled(column.path());
    let chunk = Chunk::new(column.clone(), settings.compression(column.path()))?;
    Ok(Some(match data_type {
        DataType::Int32 | DataType::Date32 => {
            boxed(parent, Numbers::<i32>::new(data_type, chunk, has_dictionary, is_delta))
        }
        DataType::Int64 | DataType::Timestamp(..) => {
            boxed(parent, Numbers::<i64>::new(data_type, chunk, has_dictionary, is_delta))
        }
        _ if is_delta => return Ok(None),
        DataType::Float32 => boxed(parent, Numbers::<f32>::new(data_type, chunk, has_dictionary, false)),
        DataType::Float64 => boxed(parent, Numbers::<f64>::new(data_type, chunk, has_dictionary, false)),
        DataType::Utf8 if has_dictionary => boxed(parent, Texts::new(chunk)),
        _ => return Ok(None),
    }))
}

impl<T: Number> Numbers<T> {
    fn new(data_type: &DataType, chunk: Chunk, has_dictionary: bool, is_delta: bool) -> Self {
        Self {
            data_type: data_type.clone(),
            valid: BooleanBufferBuilder::new(0),
            values: Vec::new(),
            dictionary: has_dictionary.then(Dictionary::new),
            is_delta,
            bounds: Bounds::new(),
            nulls: 0,
            nans: 0,
            chunk,
        }
    }

    /// Adds rows that fit into the open page. `nulls` is as long as `values`.
    fn add(&mut self, values: &[T], nulls: Option<&NullBuffer>) {
        match nulls.filter(|nulls| nulls.null_count() > 0) {
            None => {
                self.valid.append_n(values.len(), true);
                self.values.extend_from_slice(values);
            }
            Some(nulls) => {
                self.valid.append_buffer(nulls.inner());
                append_valid(values, nulls, &mut self.values);
            }
        }
    }

    /// Encodes the open page of a column that is not nested.
    fn end_page(&mut self) -> Result<()> {
        let (rows, mut levels) = (self.valid.len(), Vec::new());
        if self.chunk.is_nullable() {
            hybrid::put_levels(&mut levels, &self.valid, self.values.len());
        }
        self.valid.truncate(0);
        self.push_page(levels, rows, rows)
    }
}

impl<T: Number> Leaf for Numbers<T> {
    type Values = ScalarBuffer<T>;

    fn values(array: &ArrayRef) -> ScalarBuffer<T> {
        let (_, length, _, offset, buffers, _) = array.to_data().into_parts();
        let buffer = buffers.into_iter().next().expect("invariant: an array of numbers has a buffer");
        ScalarBuffer::new(buffer, offset, length)
    }

    fn chunk(&self) -> &Chunk {
        &self.chunk
    }

    #[inline]
    fn add_valid(&mut self, values: &ScalarBuffer<T>, rows: Range<usize>) {
        self.values.extend_from_slice(values.get(rows).expect("invariant: offsets are within the values"));
    }

    fn is_page_full(&self) -> bool {
        false
    }

    fn push_page(&mut self, mut page: Vec<u8>, rows: usize, levels: usize) -> Result<()> {
        let indexes = self.dictionary.as_mut().and_then(|dictionary| dictionary.indexes(&self.values));
        if indexes.is_none() {
            self.bounds.include(&self.values);
        }
        let encoding = match indexes {
            Some(indexes) => {
                hybrid::put_indexes(&mut page, &indexes);
                Encoding::RLE_DICTIONARY
            }
            None if self.is_delta => {
                delta::put(&mut page, &self.values);
                Encoding::DELTA_BINARY_PACKED
            }
            None => {
                page.extend_from_slice(self.values.as_slice().to_byte_slice());
                Encoding::PLAIN
            }
        };
        self.nulls += (levels - self.values.len()) as u64;
        self.nans += count_nans(&self.values);
        self.values.clear();
        self.chunk.push_data(page, rows, levels, encoding)
    }
}

impl<T: Number> ChunkWriter for Numbers<T> {
    fn write(&mut self, values: &ArrayRef) -> Result<()> {
        check(values, &self.data_type, self.chunk.is_nullable())?;
        let data = values.to_data();
        let (mut rest, _) = data.buffer::<T>(0).split_at(data.len());
        while !rest.is_empty() {
            let (fitting, later) = rest.split_at(rest.len().min(PAGE_ROWS - self.valid.len()));
            let nulls = data.nulls().map(|nulls| nulls.slice(data.len() - rest.len(), fitting.len()));
            self.add(fitting, nulls.as_ref());
            if self.valid.len() == PAGE_ROWS {
                self.end_page()?;
            }
            rest = later;
        }
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        let dictionary = self.dictionary.as_ref().map_or(0, Dictionary::memory_bytes);
        self.chunk.bytes() + size_of_val(self.values.as_slice()) + dictionary
    }

    fn finish(mut self: Box<Self>) -> Result<(Pages, ColumnCloseResult)> {
        if !self.valid.is_empty() {
            self.end_page()?;
        }
        let Self { dictionary, mut bounds, nulls, nans, mut chunk, .. } = *self;
        if let Some(dictionary) = dictionary {
            let values = dictionary.values();
            bounds.include(values);
            chunk.push_dictionary(values.to_byte_slice().to_vec(), values.len())?;
        }
        chunk.finish(bounds.statistics(nulls, nans), None)
    }
}

/// Checks that values have the type of a column, and no nulls unless it allows them.
fn check(values: &ArrayRef, expected: &DataType, is_nullable: bool) -> Result<()> {
    let found = values.data_type();
    // The names of the fields of elements do not matter.
    if !found.equals_datatype(expected) {
        return Err(ParquetError::General(format!("expected values of type {expected}, found {found}")));
    }
    if values.null_count() > 0 && !is_nullable {
        return Err(ParquetError::General("a required column has nulls".to_owned()));
    }
    Ok(())
}
