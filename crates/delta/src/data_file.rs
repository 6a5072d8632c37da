//! A data file, while it is written.

use std::{
    fs::{self, File},
    sync::Arc,
};

use arrow::array::RecordBatch;
use lineate_os::{Place, RemoteDirectory};
use lineate_types::limits;
use parquet::{
    arrow::{ArrowWriter, arrow_writer::ArrowWriterOptions},
    basic::{Compression, ZstdLevel},
    file::properties::WriterProperties,
};
use serde_json::json;
use tempfile::TempPath;

use crate::{
    Error, Result, RowRange,
    action::Add,
    columns::Columns,
    directory::{begin_file_for, new_name},
    new_version::now_ms,
    statistics::Statistics,
};

/// The tag of a data file that says which rows it has.
pub(crate) const RANGE_TAG: &str = "lineate.range";

/// A data file under construction. Dropping it deletes it.
pub struct DataFile {
    range: RowRange,
    columns: Arc<Columns>,
    statistics: Statistics,
    writer: ArrowWriter<File>,
    path: TempPath,
    table: Place,
}

/// A complete data file that is not part of the table yet. Dropping it deletes it.
pub struct WrittenFile {
    pub(crate) add: Add,
    pub(crate) rows: u64,
    stored: Stored,
}

/// Where a complete file is.
enum Stored {
    /// In the directory of the table, under a hidden name.
    Hidden(TempPath),
    Uploaded(UploadedFile),
}

/// A file in an object store. Dropping it deletes it, unless its name was taken.
struct UploadedFile {
    remote: Arc<dyn RemoteDirectory>,
    name: Option<String>,
}

impl Drop for UploadedFile {
    fn drop(&mut self) {
        // If this fails, `vacuum` deletes it.
        let _ = self.remote.remove(self.name.as_slice());
    }
}

impl WrittenFile {
    /// Gives the file its name in the table, and keeps it. Returns its description.
    pub(crate) fn keep(self, table: &Place) -> Result<Add> {
        match self.stored {
            Stored::Hidden(path) => {
                let name = table.path.join(&self.add.path);
                path.persist_noclobber(&name)
                    .map_err(|refused| Error::file("write", &name)(refused.error))?;
            }
            Stored::Uploaded(mut uploaded) => drop(uploaded.name.take()),
        }
        Ok(self.add)
    }
}

/// Deletes data files of a table.
pub(crate) fn delete(table: &Place, names: &[String]) -> Result<()> {
    if let Some(remote) = &table.remote {
        return remote.remove(names).map_err(Error::file("remove files in", &table.path));
    }
    for name in names {
        let path = table.path.join(name);
        fs::remove_file(&path).map_err(Error::file("remove", &path))?;
    }
    Ok(())
}

impl DataFile {
    pub(crate) fn create(table: &Place, columns: &Arc<Columns>, range: RowRange) -> Result<Self> {
        let (file, path) = begin_file_for(table)?.into_parts();
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::try_new(3)?))
            .set_max_row_group_bytes(Some(limits::SEGMENT_ROW_GROUP_BYTES))
            // Lists and maps as the Parquet format describes them.
            .set_coerce_types(true)
            .build();
        let options = ArrowWriterOptions::new().with_properties(properties).with_skip_arrow_metadata(true);
        Ok(Self {
            range,
            columns: columns.clone(),
            statistics: Statistics::new(columns.written.clone()),
            writer: ArrowWriter::try_new_with_options(file, columns.written.clone(), options)?,
            path,
            table: table.clone(),
        })
    }

    /// Adds rows of its range.
    ///
    /// # Errors
    /// They have other columns, or the disk is full.
    pub fn write(&mut self, rows: &RecordBatch) -> Result<()> {
        let rows = self.columns.convert(rows)?;
        self.statistics.add(&rows);
        Ok(self.writer.write(&rows)?)
    }

    /// Makes the file durable. `None` if it has no rows.
    ///
    /// # Errors
    /// The disk is full.
    pub fn finish(self) -> Result<Option<WrittenFile>> {
        let Self { range, statistics, writer, path, table, .. } = self;
        if statistics.rows() == 0 {
            return Ok(None);
        }
        let file = writer.into_inner()?;
        let written = file.sync_all().and_then(|()| file.metadata()).map_err(Error::file("write", &path))?;
        let name = new_name();
        let (stored, stats) = match table.remote {
            None => (Stored::Hidden(path), statistics.to_json()),
            Some(remote) => {
                remote.upload(&name, &file).map_err(Error::file("write", &table.path.join(&name)))?;
                // Without bounds, because `vacuum` could not remove them and keep the times of the log's entries.
                let stats = json!({"numRecords": statistics.rows()}).to_string();
                (Stored::Uploaded(UploadedFile { remote, name: Some(name.clone()) }), stats)
            }
        };
        let add = Add {
            path: name,
            partition_values: [].into(),
            size: written.len(),
            modification_time: now_ms(),
            data_change: true,
            stats: Some(stats),
            tags: Some([(RANGE_TAG.to_owned(), Some(range.to_string()))].into()),
        };
        Ok(Some(WrittenFile { add, rows: statistics.rows(), stored }))
    }
}
