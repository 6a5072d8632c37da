//! The current version of a table, for one load.

use std::{fmt, sync::Arc};

use arrow::{
    array::RecordBatch,
    compute::cast,
    datatypes::{DataType, Field, Schema, SchemaRef},
    error::ArrowError,
};
use delta_kernel::{SnapshotRef, engine::arrow_conversion::TryFromKernel};
use lineate_sources::reader::Failure;
use object_store::{ObjectStore, path::Path};

use super::{
    projection::{Files, Projection},
    storage::Bounds,
    table::{Table, outage},
};

/// The version that a Delta table had when it was opened. Its methods block.
pub struct Snapshot {
    table: Table,
    latest: SnapshotRef,
    names: Vec<String>,
    schema: SchemaRef,
}

impl Snapshot {
    /// Finds the latest version of the table in a directory. Files outside of that directory are never read.
    ///
    /// # Errors
    /// There is no table, it cannot be reached, or it needs a feature of the protocol that is not supported.
    pub fn open(store: Arc<dyn ObjectStore>, table: Path) -> Result<Self, String> {
        let table = Table::new(store, &table, Bounds { prefix: table.clone(), url: None, directory: None });
        let latest = table.latest().map_err(text)?;
        let names: Vec<String> = latest.schema().fields().map(|field| field.name.clone()).collect();
        let schema = Arc::new(arrow_schema(&latest, &names).map_err(text)?);
        Ok(Self { table, latest, names, schema })
    }

    /// The number of the version.
    pub fn version(&self) -> u64 {
        self.latest.version()
    }

    /// The schema of its batches, with partition columns.
    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// Reads all rows: the files by their time and path, and the rows of each in their order.
    ///
    /// # Errors
    /// A file cannot be read, or `take` fails.
    pub fn read(&self, take: &mut dyn FnMut(RecordBatch) -> Result<(), String>) -> Result<(), String> {
        let projection = Projection::new(&self.table, &self.latest, &self.latest, &self.names, Files::Data);
        let projection = projection.map_err(outage).map_err(text)?;
        let mut take_rows = |batch: RecordBatch| match batch.num_rows() {
            0 => Ok(()),
            _ => take(self.with_own_schema(&batch).map_err(outage)?).map_err(Failure::outage),
        };
        for part in self.table.parts(&self.latest).map_err(text)? {
            projection.read(&part, &mut take_rows).map_err(text)?;
        }
        Ok(())
    }

    /// Files differ in what they call the elements of lists and maps.
    fn with_own_schema(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let columns = batch
            .columns()
            .iter()
            .zip(self.schema.fields())
            .map(|(column, field)| cast(column, field.data_type()));
        RecordBatch::try_new(self.schema(), columns.collect::<Result<Vec<_>, _>>()?)
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("version", &self.version()).finish_non_exhaustive()
    }
}

/// The schema of some columns of a version.
pub(super) fn arrow_schema(snapshot: &SnapshotRef, names: &[String]) -> Result<Schema, Failure> {
    let schema = snapshot.schema();
    let fields = names.iter().filter_map(|name| schema.field(name)).map(|field| {
        DataType::try_from_kernel(&field.data_type)
            .map(|data_type| Field::new(field.name.clone(), data_type, true))
    });
    Ok(Schema::new(fields.collect::<Result<Vec<_>, _>>().map_err(outage)?))
}

fn text(failure: Failure) -> String {
    match failure {
        Failure::Outage(text) | Failure::Stop(text) => text.to_string(),
        Failure::Closed => "reading was cancelled".to_owned(),
    }
}
