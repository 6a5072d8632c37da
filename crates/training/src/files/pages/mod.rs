//! Encodes columns of numbers, times and repeating texts as Parquet pages, a page at a time (`docs/design/training.md#writing-little`).
//!
//! The Parquet library turns the validity bitmap into a level for each row, and passes levels and dictionary indexes through an
//! encoder one by one. Here the bitmap is copied, and indexes are packed in one loop. The typed column writers of the library would not
//! help, since they need a level for each row, too.
//!
//! Invariants:
//! - values keep their bits, also NaN and negative zero;
//! - the bytes depend only on the values and the settings, not on how the values are split into arrays.
//!
//! Deliberately absent: delta encoding, texts without a dictionary, nested columns and all other types. The library writes those.

mod chunk;
mod compressor;
mod dictionary;
mod hybrid;
mod number;
#[cfg(test)]
mod tests;
mod texts;
mod valid_values;

use arrow::{
    array::{Array, ArrayRef, BooleanBufferBuilder},
    buffer::NullBuffer,
    datatypes::{DataType, Schema, ToByteSlice},
};
use parquet::{
    arrow::ArrowSchemaConverter,
    basic::Encoding,
    column::writer::ColumnCloseResult,
    errors::{ParquetError, Result},
    file::properties::WriterProperties,
};

use chunk::Chunk;
pub(super) use chunk::Pages;
use dictionary::Dictionary;
use number::{Bounds, Number};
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

/// The writer for values that Arrow and Parquet both store as `T`.
struct Numbers<T> {
    data_type: DataType,
    /// For each row of the open page, whether it has a value.
    valid: BooleanBufferBuilder,
    /// The values of the open page, without nulls.
    values: Vec<T>,
    dictionary: Option<Dictionary<T>>,
    /// The bounds of the finished pages that are plain. The dictionary has the values of the others.
    bounds: Bounds<T>,
    /// The nulls of the finished pages.
    nulls: u64,
    chunk: Chunk,
}

/// Returns a writer for the only column of `schema`, or `None` if its type or its encoding is left to the library.
///
/// # Errors
/// Parquet does not support the type.
pub(super) fn writer(schema: &Schema, settings: &WriterProperties) -> Result<Option<Box<dyn ChunkWriter>>> {
    let data_type = schema.field(0).data_type();
    let new: fn(DataType, Chunk, bool) -> Box<dyn ChunkWriter> = match data_type {
        DataType::Utf8 => |_, chunk, _| Texts::boxed(chunk),
        DataType::Int32 | DataType::Date32 => Numbers::<i32>::boxed,
        DataType::Int64 | DataType::Timestamp(..) => Numbers::<i64>::boxed,
        DataType::Float32 => Numbers::<f32>::boxed,
        DataType::Float64 => Numbers::<f64>::boxed,
        _ => return Ok(None),
    };
    let column = ArrowSchemaConverter::new().convert(schema)?.column(0);
    if settings.encoding(column.path()).is_some_and(|encoding| encoding != Encoding::PLAIN) {
        return Ok(None);
    }
    let has_dictionary = settings.dictionary_enabled(column.path());
    if *data_type == DataType::Utf8 && !has_dictionary {
        return Ok(None);
    }
    let compression = settings.compression(column.path());
    Ok(Some(new(data_type.clone(), Chunk::new(column, compression)?, has_dictionary)))
}

impl<T: Number> Numbers<T> {
    fn boxed(data_type: DataType, chunk: Chunk, has_dictionary: bool) -> Box<dyn ChunkWriter> {
        Box::new(Self {
            data_type,
            valid: BooleanBufferBuilder::new(0),
            values: Vec::new(),
            dictionary: has_dictionary.then(Dictionary::new),
            bounds: Bounds::new(),
            nulls: 0,
            chunk,
        })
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

    /// Encodes the open page: the definition levels, and then the values or their indexes.
    fn end_page(&mut self) -> Result<()> {
        let rows = self.valid.len();
        let mut page = Vec::new();
        if self.chunk.is_nullable() {
            hybrid::put_levels(&mut page, &self.valid, self.values.len());
        }
        let indexes = self.dictionary.as_mut().and_then(|dictionary| dictionary.indexes(&self.values));
        let encoding = match indexes {
            Some(indexes) => {
                hybrid::put_indexes(&mut page, &indexes);
                Encoding::RLE_DICTIONARY
            }
            None => {
                page.extend_from_slice(self.values.as_slice().to_byte_slice());
                self.bounds.include(&self.values);
                Encoding::PLAIN
            }
        };
        self.nulls += (rows - self.values.len()) as u64;
        self.valid.truncate(0);
        self.values.clear();
        self.chunk.push_data(page, rows, encoding)
    }
}

impl<T: Number> ChunkWriter for Numbers<T> {
    fn write(&mut self, values: &ArrayRef) -> Result<()> {
        check(values, &self.data_type, &self.chunk)?;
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
        let Self { dictionary, mut bounds, nulls, mut chunk, .. } = *self;
        if let Some(dictionary) = dictionary {
            let values = dictionary.values();
            bounds.include(values);
            chunk.push_dictionary(values.to_byte_slice().to_vec(), values.len())?;
        }
        chunk.finish(bounds.statistics(nulls), None)
    }
}

/// Checks that values have the type of a column, and no nulls unless it allows them.
fn check(values: &ArrayRef, expected: &DataType, chunk: &Chunk) -> Result<()> {
    let found = values.data_type();
    if found != expected {
        return Err(ParquetError::General(format!("expected values of type {expected}, found {found}")));
    }
    if values.null_count() > 0 && !chunk.is_nullable() {
        return Err(ParquetError::General("a required column has nulls".to_owned()));
    }
    Ok(())
}
