//! The files of the output. An erasure rewrites those with a label of the person, so each has a small share of the rows.

use std::collections::BTreeSet;

use arrow::datatypes::SchemaRef;
use lineate_state::command::FileDraft;
use lineate_storage::blob::BlobStore;

use super::{RowGroup, TableWriter};
use crate::{Result, threads};

/// The rows of one of the first files, at most. A window with more is cut into row groups of half this size or more.
const SMALL_ROWS: usize = 65_536;
/// The row groups of such a window, if it has enough rows.
const WINDOW_GROUPS: usize = 16;
/// The number of small files. A download opens all files, so the later ones are large.
const SMALL_FILES: usize = 64;
/// A later file ends with the row group that reaches this number of rows.
const LARGE_ROWS: usize = 1_000_000;

/// How the rows are divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileSizes {
    Small,
    /// One file has all rows.
    Whole,
}

/// Tables that are written one window after the other.
pub(crate) struct OutputFiles<'b> {
    blobs: &'b dyn BlobStore,
    schema: SchemaRef,
    sizes: FileSizes,
    /// Between windows, at most one.
    open: Vec<TableWriter>,
    finished: Vec<FileDraft>,
    with_values: BTreeSet<String>,
}

impl<'b> OutputFiles<'b> {
    /// No files yet.
    pub(crate) fn new(blobs: &'b dyn BlobStore, schema: SchemaRef, sizes: FileSizes) -> Self {
        Self { blobs, schema, sizes, open: Vec::new(), finished: Vec::new(), with_values: BTreeSet::new() }
    }

    /// The most rows of a row group of the next window.
    pub(crate) fn group_rows(&self, labels: usize) -> usize {
        match self.file_rows() == SMALL_ROWS && labels > SMALL_ROWS {
            true => labels.div_ceil(WINDOW_GROUPS).clamp(SMALL_ROWS / 2, SMALL_ROWS),
            false => usize::MAX,
        }
    }

    fn file_rows(&self) -> usize {
        match self.sizes {
            FileSizes::Small if self.finished.len() < SMALL_FILES => SMALL_ROWS,
            FileSizes::Small => LARGE_ROWS,
            FileSizes::Whole => usize::MAX,
        }
    }

    /// The tables for the next rows: the one that is not full yet, and new ones.
    ///
    /// # Errors
    /// Parquet does not support a type, or no blob can be written.
    pub(crate) fn tables(&mut self, count: usize) -> Result<&mut [TableWriter]> {
        while self.open.len() < count {
            self.open.push(TableWriter::new(self.blobs, self.schema.clone())?);
        }
        Ok(&mut self.open)
    }

    /// Begins the row groups of a window, each in another table.
    ///
    /// # Errors
    /// Those of [`Self::tables`].
    pub(crate) fn row_groups(&mut self, labels: usize) -> Result<Vec<RowGroup<'_>>> {
        let count = labels.div_ceil(self.group_rows(labels)).max(1);
        self.tables(count)?.iter_mut().map(TableWriter::row_group).collect()
    }

    /// Ends the files of a window. The last one stays open if it has few rows.
    ///
    /// # Errors
    /// One cannot be written.
    pub(crate) fn end_full(&mut self) -> Result<()> {
        let stays_open = self.open.last().is_some_and(|table| table.rows() < self.file_rows() as u64);
        self.end(self.open.len() - usize::from(stays_open))
    }

    /// Ends the last files, and returns all, with the columns that have at least one non-null value. An empty training set has one file, for
    /// its schema.
    ///
    /// # Errors
    /// One cannot be written.
    pub(crate) fn finish(mut self) -> Result<(Vec<FileDraft>, BTreeSet<String>)> {
        let count = self.tables(usize::from(self.finished.is_empty()))?.len();
        self.end(count)?;
        Ok((self.finished, self.with_values))
    }

    /// Ends the first tables. They wait for the disk at the same time.
    fn end(&mut self, count: usize) -> Result<()> {
        let tables: Vec<TableWriter> = self.open.drain(..count).collect();
        self.with_values.extend(tables.iter().flat_map(TableWriter::columns_with_values).cloned());
        for (info, rows) in threads::each(tables, TableWriter::finish)? {
            self.finished.push(FileDraft { physical: info.hash, bytes: info.bytes, rows });
        }
        Ok(())
    }
}
