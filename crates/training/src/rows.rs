//! Reads a stored training set in row order.

use std::{ops::Range, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef, error::ArrowError};
use lineate_node::Node;
use lineate_state::{command::FileDraft, meta::DatasetState};
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;

use crate::{
    Error, Result,
    files::{TableReader, read_table},
    parts::refuse_parts,
};

/// The rows of a stored training set.
pub struct DatasetRows {
    node: Node,
    files: std::vec::IntoIter<FileDraft>,
    open: Option<ParquetRecordBatchReader>,
    schema: SchemaRef,
    /// The positions of the columns that are read; `None` for all.
    columns: Option<Vec<usize>>,
    /// The rows of each file that are read; `None` for all.
    part: Option<Range<usize>>,
}

impl DatasetRows {
    /// Opens the rows of a training set.
    ///
    /// # Errors
    /// It is in parts or has no stored rows, or its first file is missing or damaged.
    pub fn new(node: &Node, dataset: &DatasetState) -> Result<Self> {
        refuse_parts(dataset)?;
        Self::all_or_sample(node, dataset)
    }

    /// Like [`Self::new`], but opens the sample of a training set in parts.
    pub fn all_or_sample(node: &Node, dataset: &DatasetState) -> Result<Self> {
        crate::removed_rows::refuse(dataset)?;
        let first = dataset
            .draft
            .files
            .first()
            .ok_or_else(|| Error::Output(format!("{} has no stored rows", dataset.draft.name)))?;
        let read = || read_table(node.files().blobs().as_ref(), &first.physical, None, None);
        let TableReader { schema, .. } = read().or_else(|_| {
            node.files().repair_if_damaged(&first.physical)?;
            read()
        })?;
        let files = dataset.draft.files.clone().into_iter();
        Ok(Self { node: node.clone(), files, open: None, schema, columns: None, part: None })
    }

    /// Only some rows, for a training set with one file.
    #[must_use]
    pub fn part(self, rows: Range<usize>) -> Self {
        Self { part: Some(rows), ..self }
    }

    /// The same rows with only some columns, in this order.
    ///
    /// # Errors
    /// There is no column at one of the positions.
    pub fn select(self, columns: Vec<usize>) -> Result<Self> {
        let schema = Arc::new(self.schema.project(&columns).map_err(unreadable)?);
        Ok(Self { schema, columns: Some(columns), ..self })
    }

    /// The columns.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Puts the selected columns in their order. They are read in the order of the file.
    fn ordered(&self, batch: RecordBatch) -> Result<RecordBatch> {
        let Some(columns) = &self.columns else { return Ok(batch) };
        let mut in_file = columns.clone();
        in_file.sort_unstable();
        let positions: Vec<usize> =
            columns.iter().map(|column| in_file.partition_point(|other| other < column)).collect();
        let ordered = batch.project(&positions).and_then(|batch| batch.with_schema(self.schema.clone()));
        ordered.map_err(unreadable)
    }
}

fn unreadable(cause: ArrowError) -> Error {
    Error::Output(cause.to_string())
}

impl Iterator for DatasetRows {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(batch) = self.open.as_mut().and_then(Iterator::next) {
                return Some(batch.map_err(unreadable).and_then(|batch| self.ordered(batch)));
            }
            let file = self.files.next()?;
            if let Err(error) = self.node.files().ensure_intact(&file.physical) {
                return Some(Err(error.into()));
            }
            let (blobs, columns) = (self.node.files().blobs().as_ref(), self.columns.as_deref());
            match read_table(blobs, &file.physical, columns, self.part.clone()) {
                Ok(table) => self.open = Some(table.batches),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
