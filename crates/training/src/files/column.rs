//! Encodes a column of a row group in memory. Columns are independent of each other, so several threads can encode them.

use std::{io, mem, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    datatypes::{Field, FieldRef, Schema, SchemaRef},
};
use bytes::Bytes;
use lineate_segment::run::column_bytes;
use parquet::{
    arrow::{
        ArrowWriter,
        arrow_writer::{ArrowColumnChunk, ArrowColumnWriter, compute_leaves},
    },
    column::writer::ColumnCloseResult,
    errors::Result as ParquetResult,
    file::{
        metadata::ColumnChunkMetaData, page_index::offset_index::OffsetIndexMetaData,
        properties::WriterProperties, writer::SerializedRowGroupWriter,
    },
};

use super::{
    TableBlob, encoding,
    pages::{self, ChunkWriter, Pages},
    settings, write_error,
};
use crate::Result;

/// A column of a row group that is being encoded.
pub(crate) struct ColumnEncoder {
    /// Has only this column.
    schema: SchemaRef,
    /// The first values, until there are enough to choose the encoding.
    first: Vec<ArrayRef>,
    /// `None` until the encoding is chosen.
    settings: Option<WriterProperties>,
    /// `None` until it has enough values.
    writer: Option<Writer>,
}

/// A nested column can be several columns in Parquet, each with a writer.
enum Writer {
    /// Encodes pages without the Parquet library.
    Direct(Vec<Box<dyn ChunkWriter>>),
    Library(Vec<ArrowColumnWriter>),
}

/// The encoded values of a column of a row group.
#[derive(Default)]
pub(crate) struct EncodedColumn(Vec<Leaf>);

enum Leaf {
    Encoded(ArrowColumnChunk),
    Pages(Pages, ColumnCloseResult),
    /// From another file. Offsets are relative to the bytes.
    Stored(Bytes, ColumnCloseResult),
}

impl ColumnEncoder {
    /// Begins a column.
    pub(crate) fn new(field: &FieldRef) -> Self {
        let schema = Arc::new(Schema::new(vec![field.clone()]));
        Self { schema, first: Vec::new(), settings: None, writer: None }
    }

    /// Begins the same column of another row group, with the encoding of this one if that was chosen.
    pub(super) fn of_next_group(&self) -> Self {
        Self { schema: self.schema.clone(), first: Vec::new(), settings: self.settings.clone(), writer: None }
    }

    /// Adds the values of the next rows.
    ///
    /// # Errors
    /// Parquet does not support the type.
    pub(crate) fn write(&mut self, values: &ArrayRef) -> Result<()> {
        if let Some(writer) = &mut self.writer {
            return writer.write(self.schema.field(0), values).map_err(write_error);
        }
        self.first.push(values.clone());
        if self.settings.is_some() || encoding::are_enough(&self.first) { self.begin() } else { Ok(()) }
    }

    /// Chooses the encoding by the largest of the first arrays, and encodes them.
    fn begin(&mut self) -> Result<()> {
        let first = mem::take(&mut self.first);
        let Some(largest) = first.iter().max_by_key(|values| values.len()) else { return Ok(()) };
        let chosen = match self.settings.take() {
            Some(chosen) => chosen,
            None => {
                let sample = RecordBatch::try_new(self.schema.clone(), vec![largest.clone()])?;
                encoding::suited_to(&sample, settings()).map_err(write_error)?.build()
            }
        };
        self.writer = Some(Writer::new(&self.schema, self.settings.insert(chosen)).map_err(write_error)?);
        first.iter().try_for_each(|values| self.write(values))
    }

    /// The memory use in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        match &self.writer {
            None => self.first.iter().map(column_bytes).sum(),
            Some(Writer::Direct(leaves)) => leaves.iter().map(|leaf| leaf.memory_bytes()).sum(),
            Some(Writer::Library(leaves)) => leaves.iter().map(ArrowColumnWriter::memory_size).sum(),
        }
    }

    /// Ends the column, which must have rows.
    ///
    /// # Errors
    /// Parquet does not support the type, or the last values cannot be encoded.
    pub(crate) fn finish(mut self) -> Result<EncodedColumn> {
        if self.writer.is_none() {
            self.begin()?;
        }
        let leaves = self.writer.map(Writer::finish).transpose().map_err(write_error)?;
        Ok(EncodedColumn(leaves.unwrap_or_default()))
    }
}

impl Writer {
    /// The writer of the only column of a schema.
    fn new(schema: &SchemaRef, settings: &WriterProperties) -> ParquetResult<Self> {
        if let Some(direct) = pages::writers(schema, settings)? {
            return Ok(Self::Direct(direct));
        }
        // Only a file has column writers. This one gets no rows.
        let (_, columns) = ArrowWriter::try_new(io::sink(), schema.clone(), Some(settings.clone()))?
            .into_serialized_writer()?;
        columns.create_column_writers(0).map(Self::Library)
    }

    fn write(&mut self, field: &Field, values: &ArrayRef) -> ParquetResult<()> {
        match self {
            Self::Direct(leaves) => leaves.iter_mut().try_for_each(|leaf| leaf.write(values)),
            Self::Library(writers) => {
                let leaves = compute_leaves(field, values)?;
                writers.iter_mut().zip(&leaves).try_for_each(|(writer, leaf)| writer.write(leaf))
            }
        }
    }

    fn finish(self) -> ParquetResult<Vec<Leaf>> {
        match self {
            Self::Direct(leaves) => {
                let leaves = leaves.into_iter().map(|leaf| leaf.finish());
                leaves.map(|leaf| leaf.map(|(pages, described)| Leaf::Pages(pages, described))).collect()
            }
            Self::Library(leaves) => leaves.into_iter().map(|leaf| leaf.close().map(Leaf::Encoded)).collect(),
        }
    }
}

impl EncodedColumn {
    /// Adds a leaf as it is stored in a row group of another file. `bytes` are those of the chunk.
    pub(crate) fn push_stored(
        &mut self,
        bytes: Bytes,
        rows: u64,
        chunk: &ColumnChunkMetaData,
        mut pages: Option<OffsetIndexMetaData>,
    ) -> ParquetResult<()> {
        let start = chunk.dictionary_page_offset().unwrap_or_else(|| chunk.data_page_offset());
        for page in pages.iter_mut().flat_map(|pages| &mut pages.page_locations) {
            page.offset -= start;
        }
        let metadata = chunk.clone().into_builder();
        let metadata = metadata
            .set_data_page_offset(chunk.data_page_offset() - start)
            .set_dictionary_page_offset(chunk.dictionary_page_offset().map(|offset| offset - start))
            .build()?;
        let stored = ColumnCloseResult {
            bytes_written: bytes.len() as u64,
            rows_written: rows,
            metadata,
            bloom_filter: None,
            column_index: None,
            offset_index: pages,
        };
        self.0.push(Leaf::Stored(bytes, stored));
        Ok(())
    }

    pub(super) fn append_to(self, group: &mut SerializedRowGroupWriter<'_, TableBlob>) -> ParquetResult<()> {
        self.0.into_iter().try_for_each(|leaf| match leaf {
            Leaf::Encoded(chunk) => chunk.append_to_row_group(group),
            Leaf::Pages(pages, described) => group.append_column(&pages, described),
            Leaf::Stored(bytes, stored) => group.append_column(&bytes, stored),
        })
    }
}
