//! Reads some columns of the files of one version, under the names that they have in the latest one.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{ArrayRef, BooleanArray, NullArray, RecordBatch, RecordBatchOptions},
    compute::{filter_record_batch, nullif},
    datatypes::{Field, Schema},
};
use delta_kernel::{
    Engine, Expression, ExpressionEvaluator, FileMeta, KernelError, KernelResult, Snapshot,
    engine::arrow_data::EngineDataArrowExt,
    expressions::{ExpressionStructPatch, Scalar},
    scan::state::DvInfo,
    schema::{DataType, PrimitiveType, SchemaRef, StructField, StructType},
};
use lineate_intake::paths;
use lineate_sources::reader::Failure;

use super::{
    log::Part,
    table::{Table, outage},
};

/// The column of a feed's files that says what happened to a row.
const CHANGE_TYPE: &str = "_change_type";

/// Is called with each batch, which can be empty.
pub(super) type Take<'a> = dyn FnMut(RecordBatch) -> Result<(), Failure> + 'a;

/// The kind of a Parquet file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Files {
    Data,
    /// Its batches get `_change_type` as their last column.
    Feed,
}

pub(super) struct Projection<'a> {
    table: &'a Table,
    physical: SchemaRef,
    /// Gives nested fields their logical names.
    renamer: Arc<dyn ExpressionEvaluator>,
    columns: Vec<(String, Values)>,
}

/// Where the values of a column are.
enum Values {
    /// At this position of the physical schema.
    InFile(usize),
    /// At a path into the column with this position and name.
    Nested(usize, String),
    /// In the log, under this physical name.
    Partition(String, DataType),
    /// The version does not have the column.
    Null,
}

impl<'a> Projection<'a> {
    /// For files that belong to the version `then`. `names` are columns of `latest`, or paths into them.
    pub(super) fn new(
        table: &'a Table,
        then: &Snapshot,
        latest: &Snapshot,
        names: &[String],
        files: Files,
    ) -> KernelResult<Self> {
        let (schema, configuration) = (then.schema(), then.table_configuration());
        let mode = configuration.column_mapping_mode();
        let is_partition =
            |field: &StructField| configuration.logical_partition_columns().contains(&field.name);
        let is_void =
            |field: &StructField| matches!(field.data_type, DataType::Primitive(PrimitiveType::Void));
        let mut logical: Vec<StructField> = Vec::new();
        let mut columns = Vec::new();
        for name in names {
            let root = paths::roots(name).find(|root| latest.schema().field(*root).is_some());
            let root = root.unwrap_or(name.as_str());
            let values = match earlier_field(then, latest, root) {
                Some(field) if is_partition(&field) && root == name.as_str() => {
                    Values::Partition(field.physical_name(mode).to_owned(), field.data_type.clone())
                }
                Some(field) if !is_void(&field) => {
                    let at = logical.iter().position(|read| read.name == field.name).unwrap_or(logical.len());
                    if at == logical.len() {
                        logical.push(field);
                    }
                    if root == name.as_str() {
                        Values::InFile(at)
                    } else {
                        Values::Nested(at, root.to_owned())
                    }
                }
                _ => Values::Null,
            };
            columns.push((name.clone(), values));
        }
        // Without any column, the kernel would not tell the number of rows.
        if logical.is_empty() && files == Files::Data {
            logical.extend(schema.fields().find(|field| !is_partition(field) && !is_void(field)).cloned());
        }
        let mut physical =
            logical.iter().map(|field| field.make_physical(mode)).collect::<KernelResult<Vec<_>>>()?;
        if files == Files::Feed {
            columns.push((CHANGE_TYPE.to_owned(), Values::InFile(logical.len())));
            logical.push(StructField::nullable(CHANGE_TYPE, DataType::STRING));
            physical.push(StructField::nullable(CHANGE_TYPE, DataType::STRING));
        }
        let physical = Arc::new(StructType::try_new(physical)?);
        let same_columns = Arc::new(Expression::StructPatch(ExpressionStructPatch::default()));
        let output = DataType::from(StructType::try_new(logical)?);
        let renamer = table.engine.evaluation_handler().new_expression_evaluator(
            physical.clone(),
            same_columns,
            output,
        )?;
        Ok(Self { table, physical, renamer, columns })
    }

    /// Reads the rows of a part, in their order.
    pub(super) fn read(&self, part: &Part, take: &mut Take<'_>) -> Result<(), Failure> {
        let (engine, root) = (&self.table.engine, &self.table.root);
        let rows_of = |vector: &DvInfo| {
            vector.get_row_indexes(engine, root).map(Option::unwrap_or_default).map_err(outage)
        };
        let (except, only) = (rows_of(&part.except)?, part.only.as_ref().map(rows_of).transpose()?);
        let belongs = |row: u64| {
            except.binary_search(&row).is_err()
                && only.as_ref().is_none_or(|only| only.binary_search(&row).is_ok())
        };
        let location = root.join(&part.path).map_err(outage)?;
        let file = match part.size.filter(|size| *size > 0) {
            Some(size) => FileMeta { location, last_modified: 0, size },
            None => engine.storage_handler().head(&location).map_err(outage)?,
        };
        let mut first = 0;
        for data in engine.read_data_file(&file, self.physical.clone()).map_err(outage)? {
            let renamed = data.and_then(|data| self.renamer.evaluate(&data)).try_into_record_batch();
            let mut batch = renamed.map_err(outage)?;
            let rows = first..first + batch.num_rows() as u64;
            first = rows.end;
            if !except.is_empty() || only.is_some() {
                let mask = BooleanArray::from(rows.map(belongs).collect::<Vec<bool>>());
                batch = filter_record_batch(&batch, &mask).map_err(outage)?;
            }
            take(self.completed(&batch, part.partition_values.as_ref()).map_err(outage)?)?;
        }
        Ok(())
    }

    fn completed(
        &self,
        in_file: &RecordBatch,
        partition_values: Option<&BTreeMap<String, String>>,
    ) -> KernelResult<RecordBatch> {
        let length = in_file.num_rows();
        let (mut fields, mut columns) = (Vec::new(), Vec::new());
        for (name, values) in &self.columns {
            let column: ArrayRef = match values {
                Values::InFile(position) => in_file.column(*position).clone(),
                Values::Partition(physical_name, data_type) => {
                    let all = partition_values
                        .ok_or_else(|| KernelError::MissingData("partition values".into()))?;
                    partition_value(all.get(physical_name), data_type)?.to_array(length)?
                }
                Values::Nested(position, root) => values_at(name, root, in_file.column(*position))?,
                Values::Null => Arc::new(NullArray::new(length)),
            };
            fields.push(Field::new(name.clone(), column.data_type().clone(), true));
            columns.push(column);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(length));
        RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)
            .map_err(KernelError::Arrow)
    }
}

/// The values at a path into the column `root`. A text that is not JSON yields null, so that it does not hold up the other rows.
fn values_at(path: &str, root: &str, column: &ArrayRef) -> KernelResult<ArrayRef> {
    let follow = |column: ArrayRef| -> KernelResult<ArrayRef> {
        let outer = RecordBatch::try_from_iter([(root, column)]).map_err(KernelError::Arrow)?;
        let absent: ArrayRef = Arc::new(NullArray::new(outer.num_rows()));
        Ok(paths::in_batch(&outer, path).map_err(KernelError::generic)?.unwrap_or(absent))
    };
    if let Ok(values) = follow(column.clone()) {
        return Ok(values);
    }
    let is_unreadable: BooleanArray =
        (0..column.len()).map(|row| Some(follow(column.slice(row, 1)).is_err())).collect();
    follow(nullif(column.as_ref(), &is_unreadable).map_err(KernelError::Arrow)?)
}

/// What a column was in an earlier version: the one with its physical name, or else one of its name that was dropped since.
fn earlier_field(then: &Snapshot, latest: &Snapshot, name: &str) -> Option<StructField> {
    let mode_of = |snapshot: &Snapshot| snapshot.table_configuration().column_mapping_mode();
    let (old, new) = (then.schema(), latest.schema());
    let are_same = |earlier: &StructField, later: &StructField| {
        earlier.physical_name(mode_of(then)) == later.physical_name(mode_of(latest))
    };
    let wanted = new.field(name)?;
    let renamed = old.fields().find(|earlier| are_same(earlier, wanted));
    let dropped = || old.field(name).filter(|earlier| !new.fields().any(|later| are_same(earlier, later)));
    renamed.or_else(dropped).cloned()
}

/// As in Spark, an empty text is a value only for text and bytes.
fn partition_value(text: Option<&String>, data_type: &DataType) -> KernelResult<Scalar> {
    match (text, data_type.as_primitive_opt()) {
        (None, _) => Ok(Scalar::Null(data_type.clone())),
        (Some(text), Some(PrimitiveType::String)) => Ok(Scalar::String(text.clone())),
        (Some(text), Some(PrimitiveType::Binary)) => Ok(Scalar::Binary(text.clone().into_bytes())),
        (Some(text), Some(primitive)) => primitive.parse_scalar(text),
        (Some(_), None) => Err(KernelError::Unsupported("a partition column with nested values".into())),
    }
}
