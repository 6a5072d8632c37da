//! Integration tests of the intake.

mod as_saved;
mod avro;
mod columns;
mod containers;
mod dialects;
mod events;
mod exactness;
mod exports;
mod files;
mod fuzz;
mod hostile;
mod infer_events;
mod infer_progress;
mod infer_tables;
mod infer_times;
mod keys;
mod label_types;
mod local_days;
mod numbers;
mod ordinary;
mod packed_labels;
mod parquet_types;
mod paths;
mod spines;
mod stored_rows;
mod table_identity;
mod text;
mod typed;
mod workbooks;

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, StringArray, TimestampMicrosecondArray},
    datatypes::{Field, Schema},
};
use bytes::Bytes;
use lineate_intake::{ForeignFile, Intake, Result};
use lineate_types::{Feature, HistoryId, KeyColumn, KeyType, Name, ViewDefinition, ViewId};

/// Noon on June 1, 2013.
const NOON_US: i64 = 1_370_088_000_000_000;

fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

/// Returns `weather(origin: string)` with event time `at`, created time `known`, and these features.
fn weather(features: &[(&str, &str)]) -> ViewDefinition {
    ViewDefinition {
        id: ViewId(1),
        history: HistoryId(1),
        project: name("flights"),
        name: name("weather"),
        version: 1,
        entity: name("airport"),
        keys: vec![KeyColumn { name: name("origin"), key_type: KeyType::String }],
        event_time: name("at"),
        created_time: Some(name("known")),
        ttl: None,
        retention: None,
        identity: None,
        computation: None,
        files: None,
        naive_times_are_utc: false,
        sources: None,
        features: features
            .iter()
            .map(|(feature, text)| Feature::new(name(feature), text.parse().expect(text)))
            .collect(),
        revision: lineate_types::Revision::FIRST,
    }
}

fn times(times: Vec<Option<i64>>) -> ArrayRef {
    Arc::new(TimestampMicrosecondArray::from(times).with_timezone("UTC"))
}

/// Creates a foreign batch with the keys and times of `weather`, and additional columns.
fn foreign(columns: Vec<(&str, ArrayRef)>) -> RecordBatch {
    let rows = columns.first().map_or(1, |(_, column)| column.len());
    let keys: ArrayRef = Arc::new(StringArray::from(vec!["JFK"; rows]));
    let mut all = vec![("at", times(vec![Some(NOON_US); rows])), ("known", times(vec![None; rows]))];
    all.insert(0, ("origin", keys));
    all.extend(columns);
    table(all)
}

/// Creates a batch of nullable columns.
fn table(columns: Vec<(&str, ArrayRef)>) -> RecordBatch {
    let fields: Vec<Field> =
        columns.iter().map(|(name, column)| Field::new(*name, column.data_type().clone(), true)).collect();
    let columns = columns.into_iter().map(|(_, column)| column).collect();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).expect("a batch")
}

/// Converts a foreign column as the only feature of a view.
fn convert(column: ArrayRef, wanted: &str) -> std::result::Result<ArrayRef, String> {
    let intake = Intake::new(&weather(&[("temp", wanted)]));
    let batch = intake.convert(&foreign(vec![("temp", column)]), 0).map_err(|cause| cause.to_string())?;
    intake.schema().check(&batch).expect("canonical");
    Ok(batch.column_by_name("temp").expect("there").clone())
}

/// Reads all rows of a text file.
fn read_text(view: &ViewDefinition, text: &str) -> std::result::Result<Vec<RecordBatch>, String> {
    let file = ForeignFile::from_bytes("rows.txt", Bytes::from(text.to_owned()));
    let batches: Result<Vec<_>> = Intake::new(view).open(&file).and_then(Iterator::collect);
    batches.map_err(|cause| cause.to_string())
}
