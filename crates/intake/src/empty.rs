//! Creates empty batches, to check a schema before any rows are read.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, RecordBatchOptions, new_empty_array},
    datatypes::{DataType as ArrowType, Schema},
};
use lineate_storage::catch_panic;
use lineate_types::{limits, phrase};

use crate::{Error, Result};

/// Creates an empty batch with a foreign schema.
///
/// # Errors
/// A type is nested too deeply, or Arrow cannot create an array of it.
pub(crate) fn empty_batch(schema: &Schema) -> Result<RecordBatch> {
    for field in schema.fields() {
        if type_depth(field.data_type()) > limits::INTAKE_TYPE_DEPTH {
            let why = phrase!("its type has more than {} nested levels", limits::INTAKE_TYPE_DEPTH);
            return Err(Error::ColumnType { column: field.name().clone(), why });
        }
    }
    // A schema from the network can contain invalid types, and Arrow panics on some of them.
    let columns = schema.fields().iter().map(|field| {
        catch_panic(|| new_empty_array(field.data_type())).map_err(|_| Error::ColumnType {
            column: field.name().clone(),
            why: phrase!("its type {} is invalid", field.data_type()),
        })
    });
    let columns = columns.collect::<Result<Vec<_>>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(0));
    Ok(RecordBatch::try_new_with_options(Arc::new(schema.clone()), columns, &options)?)
}

/// Returns how deeply a type is nested, counting itself.
fn type_depth(data_type: &ArrowType) -> usize {
    let mut deepest = 0;
    let mut open = vec![(data_type, 1)];
    while let Some((data_type, depth)) = open.pop() {
        deepest = deepest.max(depth);
        match data_type {
            ArrowType::List(child)
            | ArrowType::LargeList(child)
            | ArrowType::ListView(child)
            | ArrowType::LargeListView(child)
            | ArrowType::FixedSizeList(child, _)
            | ArrowType::Map(child, _) => open.push((child.data_type(), depth + 1)),
            ArrowType::Struct(fields) => {
                open.extend(fields.iter().map(|field| (field.data_type(), depth + 1)));
            }
            ArrowType::Union(fields, _) => {
                open.extend(fields.iter().map(|(_, field)| (field.data_type(), depth + 1)));
            }
            ArrowType::Dictionary(_, values) => open.push((values, depth + 1)),
            ArrowType::RunEndEncoded(_, values) => open.push((values.data_type(), depth + 1)),
            _ => {}
        }
    }
    deepest
}
