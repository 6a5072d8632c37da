//! Finds out whether a correction changes a value of a certificate: computes its expression without corrections, as `leaks.py` will.

use std::{collections::BTreeMap, fs::File, path::Path, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, new_null_array},
    compute::{cast, concat},
    datatypes::{DataType, Schema, SchemaRef},
};
use lineate_evidence::certificate::DatasetEvidence;
use lineate_node::expressions::{CompileExpression, CompiledExpression, with_revision};
use lineate_storage::catch_panic;
use lineate_types::Revision;
use parquet::arrow::{ProjectionMask, arrow_reader::ParquetRecordBatchReaderBuilder};

use super::corrected::{Corrected, Origin};

#[cfg(feature = "sql")]
const COMPILE: Option<CompileExpression> = Some(lineate_query::PLUGIN.compile);
#[cfg(not(feature = "sql"))]
const COMPILE: Option<CompileExpression> = None;

/// An expression over the columns of a file.
struct Computed {
    compiled: CompiledExpression,
    /// Its inputs by the names that it uses.
    schema: SchemaRef,
    /// Their names in the file.
    stored: Vec<String>,
}

/// Whether the correction changes a value for the rows in the directory of a certificate, or this cannot be ruled out. `equal` are
/// the columns in which the server has found no change.
pub(super) fn differs(
    corrected: &Corrected<'_>,
    directory: &Path,
    evidence: &DatasetEvidence,
    equal: &[String],
) -> bool {
    match corrected.origin {
        Origin::Joined(column) => equal.iter().all(|name| name != column),
        Origin::OnDemand { .. } | Origin::Aggregates { .. } => {
            check_equal(corrected, directory, evidence).is_none()
        }
    }
}

fn check_equal(corrected: &Corrected<'_>, directory: &Path, evidence: &DatasetEvidence) -> Option<()> {
    let (path, renamed) = match corrected.origin {
        Origin::OnDemand { .. } | Origin::Joined(_) => (directory.join("rows.parquet"), BTreeMap::new()),
        Origin::Aggregates { events, .. } => (
            directory.join("views").join(evidence.file_of_rows(
                &events.project,
                &events.name,
                events.version,
            )),
            evidence.stored_columns(&format!("{}/{}", events.project, events.name), events.version).ok()?,
        ),
    };
    let file = ParquetRecordBatchReaderBuilder::try_new(File::open(path).ok()?).ok()?;
    let columns = file.schema().clone();
    let compile = |text: &str, revision| Computed::new(text, revision, &corrected.inputs, &columns, &renamed);
    let (plain, own, result) = match corrected.origin {
        Origin::Joined(_) => return None,
        Origin::OnDemand { revision, column } => (
            compile(&Revision::new(revision)?.for_checker(corrected.text), Revision::CHECKER)?,
            None,
            Some(column),
        ),
        Origin::Aggregates { revision, .. } => {
            // What is only counted can have a type that no feature has.
            let counted = format!("CASE WHEN ({}) IS NOT NULL THEN true END", corrected.text);
            let mut texts = [corrected.text, &counted].into_iter();
            let (text, own) =
                texts.find_map(|text| Some((text, compile(text, Revision::new(revision)?)?)))?;
            (compile(&Revision::new(revision)?.for_checker(text), Revision::CHECKER)?, Some(own), None)
        }
    };
    let needed = own.iter().chain([&plain]).flat_map(|computed| &computed.stored).map(String::as_str);
    let needed: Vec<usize> =
        needed.chain(result).map(|name| columns.index_of(name).ok()).collect::<Option<_>>()?;
    let needed = ProjectionMask::roots(file.parquet_schema(), needed);
    for batch in file.with_projection(needed).build().ok()? {
        let batch = batch.ok()?;
        let expected = match &own {
            Some(own) => own.values(&batch)?,
            None => batch.column_by_name(result?)?.clone(),
        };
        let found = plain.values(&batch)?;
        // In both directions, so that a cast that loses something does not hide a difference.
        (is_equal_as(&found, &expected)? && is_equal_as(&expected, &found)?).then_some(())?;
    }
    Some(())
}

/// Whether some values are the expected ones, in the type of these.
fn is_equal_as(values: &ArrayRef, expected: &ArrayRef) -> Option<bool> {
    if values.logical_null_count() == values.len() {
        return Some(expected.logical_null_count() == expected.len());
    }
    Some(cast(values, expected.data_type()).ok()?.to_data() == expected.to_data())
}

impl Computed {
    fn new(
        text: &str,
        revision: Revision,
        inputs: &[&str],
        file: &Schema,
        renamed: &BTreeMap<String, String>,
    ) -> Option<Self> {
        let stored = |name: &str| renamed.get(name).map_or(name, String::as_str).to_owned();
        let fields = inputs.iter().filter_map(|name| {
            Some(file.field_with_name(&stored(name)).ok()?.clone().with_name(*name).with_nullable(true))
        });
        let all = with_revision(&Schema::new(fields.collect::<Vec<_>>()), revision);
        let compiled = COMPILE?(text, &all).ok()?;
        let schema = Arc::new(all.project(&compiled.inputs).ok()?);
        let stored = schema.fields().iter().map(|field| stored(field.name())).collect();
        Some(Self { compiled, schema, stored })
    }

    fn values(&self, batch: &RecordBatch) -> Option<ArrayRef> {
        let columns = self.stored.iter().map(|name| batch.column_by_name(name).cloned());
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let rows =
            RecordBatch::try_new_with_options(self.schema.clone(), columns.collect::<Option<_>>()?, &options);
        let rows = rows.ok()?;
        self.evaluate(&rows, self.compiled.expression.evaluate(&rows.slice(0, 0)).ok()?.data_type())
    }

    /// A row for which the expression fails has no value. Such rows are found by halving.
    fn evaluate(&self, rows: &RecordBatch, data_type: &DataType) -> Option<ArrayRef> {
        match (catch_panic(|| self.compiled.expression.evaluate(rows)), rows.num_rows()) {
            (Ok(Ok(values)), _) => Some(values),
            (_, count @ (0 | 1)) => Some(new_null_array(data_type, count)),
            (_, count) => {
                let first = self.evaluate(&rows.slice(0, count / 2), data_type)?;
                concat(&[&first, &self.evaluate(&rows.slice(count / 2, count - count / 2), data_type)?]).ok()
            }
        }
    }
}
