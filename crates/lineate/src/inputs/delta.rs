//! Copies the rows of a Delta table to a temporary file.

use std::{collections::BTreeMap, io::BufWriter, path::Path, sync::Arc};

use arrow::{array::RecordBatch, error::ArrowError};
use lineate_client::v1::{Progress, progress::Unit};
use lineate_connectors::delta::Snapshot;
use lineate_sources::bucket;
use object_store::{ObjectStore, local::LocalFileSystem, path::Path as Key};

use super::{LocalCopy, lz4_stream::Lz4Stream, temporary_file, unreadable};
use crate::{
    error::Error,
    remote::{self, Cleanup},
};

/// The columns that order the rows of a table that `lineate export` wrote, beside `__commit_time`.
const EXPORT_COLUMNS: [&str; 2] = ["__ordinal", "__load_time"];

/// Copies the current version, as an Arrow stream. A view knows such a stream by its rows, so it skips a version that it has.
///
/// # Errors
/// The table cannot be read or is the export of a view, or the disk is full.
pub(super) fn copy(table: &Path, directory: &Path, show: &dyn Fn(Progress)) -> Result<LocalCopy, Error> {
    let failed = |why: String| {
        Error::Input(format!(
            "cannot read the Delta table {}: {}",
            table.display(),
            lineate_sources::bucket::without_response(&why)
        ))
    };
    let (store, key) = match remote::url_of(table) {
        Some(url) => bucket::open(url, &BTreeMap::new()).map_err(Error::Usage)?,
        None => {
            let disk: Arc<dyn ObjectStore> = Arc::new(LocalFileSystem::new());
            (disk, Key::from_filesystem_path(table).map_err(|cause| failed(cause.to_string()))?)
        }
    };
    let snapshot = Snapshot::open(store, key).map_err(failed)?;
    let schema = snapshot.schema();
    let has = |column: &str| schema.column_with_name(column).is_some();
    // Of rows with equal keys and times the last one would win, and the files of a table have no order.
    if has("__commit_time") && EXPORT_COLUMNS.into_iter().any(has) {
        return Err(Error::Input(format!(
            "{} is a Delta table with the history of a view, whose rows are not in the order of their commits, so corrected values \
             could come back; run `lineate export VIEW --output FILE.parquet`, and name that file",
            table.display()
        )));
    }
    // Without a slash at the end, the name of the table is never taken for a partition.
    let shown = table.to_string_lossy();
    let name = format!("{} (Delta version {})", shown.trim_end_matches(['/', '\\']), snapshot.version());
    let _cleanup = Cleanup::begin().map_err(|source| unreadable(table, source))?;
    let (file, path) = temporary_file(directory, &name)?;
    let unwritten =
        |cause: ArrowError| format!("its rows cannot be written to {}: {cause}", directory.display());
    let mut writer =
        Lz4Stream::begin(BufWriter::new(file), &schema).map_err(|cause| failed(unwritten(cause)))?;
    let phase = "reading the Delta table".to_owned();
    let mut progress = Progress { phase, unit: Unit::Rows.into(), ..Progress::default() };
    let mut write = |rows: RecordBatch| {
        if remote::is_stopped() {
            return Err("interrupted".to_owned());
        }
        progress.done += rows.num_rows() as u64;
        show(progress.clone());
        writer.write(&rows).map_err(unwritten)
    };
    snapshot.read(&mut write).map_err(failed)?;
    writer.finish().map_err(|cause| failed(unwritten(cause)))?;
    Ok(LocalCopy { path, name })
}
