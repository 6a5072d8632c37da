//! Reads a Parquet file of a table as the kernel's default engine does, except for INT96 times, which Spark writes.
//!
//! That engine reads them as nanoseconds, which wrap outside of the years 1677 to 2262. The times of a Delta table are microseconds.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef, Fields, Schema, TimeUnit};
use delta_kernel::{
    KernelResult,
    engine::{
        arrow_data::ArrowEngineData,
        arrow_utils::{fixup_parquet_read, parquet_read_plan},
    },
    parquet::{
        arrow::{
            ProjectionMask,
            arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions},
            async_reader::{self, ParquetRecordBatchStreamBuilder},
        },
        basic::Type,
    },
    schema::SchemaRef,
};
use futures::{StreamExt, stream::BoxStream};
use object_store::{ObjectStore, path::Path};

/// The most rows of a batch.
const BATCH_ROWS: usize = 1_000;

/// Returns the batches of a file, with the columns and types of `schema`.
#[allow(deprecated, reason = "the kernel reads with `ParquetObjectReader`, too")]
pub(super) async fn open(
    store: Arc<dyn ObjectStore>,
    path: Path,
    size: u64,
    schema: SchemaRef,
) -> KernelResult<BoxStream<'static, KernelResult<ArrowEngineData>>> {
    let mut reader = async_reader::ParquetObjectReader::new(store, path).with_file_size(size);
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let found = ArrowReaderMetadata::load_async(&mut reader, options).await?;
    let metadata = with_int96_as_microseconds(found)?;
    let (ordering, mask) = parquet_read_plan(&schema, &metadata)?;
    let batches = ParquetRecordBatchStreamBuilder::new_with_metadata(reader, metadata)
        .with_projection(mask.unwrap_or_else(ProjectionMask::all))
        .with_batch_size(BATCH_ROWS)
        .build()?;
    Ok(batches.map(move |batch| fixup_parquet_read(batch?, &ordering, None, None, Some(&schema))).boxed())
}

fn with_int96_as_microseconds(found: ArrowReaderMetadata) -> KernelResult<ArrowReaderMetadata> {
    let mut leaves = found.parquet_schema().columns().iter().map(|column| column.physical_type());
    let fields: Fields =
        found.schema().fields().iter().map(|field| field_to_read(field, &mut leaves)).collect();
    if &fields == found.schema().fields() {
        return Ok(found);
    }
    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    Ok(ArrowReaderMetadata::try_new(found.metadata().clone(), options)?)
}

/// `leaves` has the types of the Parquet columns, from the first one of this field on.
fn field_to_read(field: &FieldRef, leaves: &mut dyn Iterator<Item = Type>) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::List(element) => DataType::List(field_to_read(element, leaves)),
        DataType::Map(entries, is_sorted) => DataType::Map(field_to_read(entries, leaves), *is_sorted),
        DataType::Struct(fields) => {
            DataType::Struct(fields.iter().map(|inner| field_to_read(inner, leaves)).collect())
        }
        leaf => match (leaves.next(), leaf) {
            (Some(Type::INT96), DataType::Timestamp(..)) => DataType::Timestamp(TimeUnit::Microsecond, None),
            _ => leaf.clone(),
        },
    };
    Arc::new(field.as_ref().clone().with_data_type(data_type))
}
