//! Reads stored labels, one window at a time.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{Schema, SchemaRef},
};
use lineate_segment::decoded_bytes::row_bytes;
use lineate_storage::blob::{BlobFile, BlobStore};
use lineate_types::Hash;
use parquet::{
    arrow::{
        ArrowSchemaConverter, ProjectionMask,
        arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder},
    },
    file::metadata::PageIndexPolicy,
    schema::types::SchemaDescriptor,
};

use crate::{
    Error, Result,
    files::{BlobChunks, EncodedColumn, batch_rows},
};

/// A stored spine.
pub(crate) struct StoredSpine {
    file: Arc<dyn BlobFile>,
    name: Hash,
    metadata: ArrowReaderMetadata,
    schema: SchemaRef,
    /// How its columns are described in the output.
    described: SchemaDescriptor,
}

/// Labels that are joined together: all or some rows of a row group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Window {
    row_group: usize,
    rows: Range<usize>,
}

impl StoredSpine {
    /// Opens a stored spine.
    ///
    /// # Errors
    /// It is missing or damaged.
    pub(crate) fn open(blobs: &dyn BlobStore, name: &Hash) -> Result<Self> {
        let file = blobs.open(name)?;
        let options = ArrowReaderOptions::new()
            .with_offset_index_policy(PageIndexPolicy::Optional)
            .with_column_index_policy(PageIndexPolicy::Skip);
        let metadata = ArrowReaderMetadata::load(&BlobChunks(file.clone()), options);
        let metadata = metadata.map_err(|cause| damaged(name, &cause))?;
        let described = ArrowSchemaConverter::new().convert(metadata.schema());
        let described = described.map_err(|cause| damaged(name, &cause))?;
        Ok(Self { file, name: *name, schema: metadata.schema().clone(), metadata, described })
    }

    /// The labels in a file of the output, which are its first columns.
    pub(crate) fn first_columns(self, columns: usize) -> Self {
        let fields: Vec<_> = self.schema.fields().iter().take(columns).cloned().collect();
        Self { schema: Arc::new(Schema::new(fields)), ..self }
    }

    /// Its columns.
    pub(crate) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// All labels in their order.
    pub(crate) fn windows(&self) -> impl DoubleEndedIterator<Item = Window> {
        let groups = self.metadata.metadata().row_groups().iter().enumerate();
        groups.map(|(row_group, group)| {
            let rows = usize::try_from(group.num_rows()).unwrap_or(0);
            Window { row_group, rows: 0..rows }
        })
    }

    /// Reads some columns of a window, which are in the order of the spine.
    ///
    /// # Errors
    /// The spine cannot be read, or it is damaged.
    pub(crate) fn read(
        &self,
        window: &Window,
        columns: &[usize],
    ) -> Result<impl Iterator<Item = Result<RecordBatch>> + use<>> {
        let metadata = self.metadata.metadata();
        let rows = batch_rows(row_bytes(metadata, |column| columns.contains(&column)));
        let projection = ProjectionMask::roots(self.metadata.parquet_schema(), columns.iter().copied());
        let batches = ParquetRecordBatchReaderBuilder::new_with_metadata(
            BlobChunks(self.file.clone()),
            self.metadata.clone(),
        )
        .with_projection(projection)
        .with_row_groups(vec![window.row_group])
        .with_offset(window.rows.start)
        .with_limit(window.rows.len())
        .with_batch_size(rows)
        .build()
        .map_err(|cause| damaged(&self.name, &cause))?;
        let name = self.name;
        Ok(batches.map(move |batch| batch.map_err(|cause| damaged(&name, &cause))))
    }

    /// Returns a column of a window as it is stored, or `None` if it must be encoded again: the window is only a part of a row
    /// group, or the column would be described in another way.
    ///
    /// # Errors
    /// The spine cannot be read, or it is damaged.
    pub(crate) fn encoded(&self, window: &Window, column: usize) -> Result<Option<EncodedColumn>> {
        let metadata = self.metadata.metadata();
        let (schema, group) = (metadata.file_metadata().schema_descr(), metadata.row_group(window.row_group));
        let mut encoded = EncodedColumn::default();
        let is_whole = window.rows.len() as u64 == group.num_rows().unsigned_abs();
        for (leaf, chunk) in group.columns().iter().enumerate() {
            if schema.get_column_root_idx(leaf) != column {
                continue;
            }
            if !is_whole || *chunk.column_descr() != *self.described.column(leaf) {
                return Ok(None);
            }
            let (start, length) = chunk.byte_range();
            let bytes = self.file.read_at(start, length as usize)?;
            let pages =
                metadata.page_index().and_then(|index| index.offset_index(window.row_group, leaf)).cloned();
            let rows = window.rows.len() as u64;
            let pushed = encoded.push_stored(bytes, rows, chunk, pages);
            pushed.map_err(|cause| damaged(&self.name, &cause))?;
        }
        Ok(Some(encoded))
    }
}

impl Window {
    /// The number of labels.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Splits the window. The first half has at least as many labels as the second one.
    pub(crate) fn halves(self) -> [Self; 2] {
        let Self { row_group, rows } = self;
        let middle = rows.start + rows.len().div_ceil(2);
        [rows.start..middle, middle..rows.end].map(|rows| Self { row_group, rows })
    }
}

fn damaged(name: &Hash, cause: &dyn std::error::Error) -> Error {
    Error::Spine(format!("blob {name}: {cause}"))
}
