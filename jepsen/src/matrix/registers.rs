//! The view of the trials. All rows of a key have the same event time, so the one that was committed last wins: each key is a register.

use std::{collections::BTreeMap, fmt::Write};

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::{Int64Type, TimestampMicrosecondType},
};
use bytes::Bytes;
use futures::TryStreamExt;
use lineate_client::{
    Client, UploadSource,
    v1::{CreateDatasetRequest, Dataset, DefinitionFile},
};

use super::{operations::Shared, verdict::Stored};
use crate::{
    Error, Result,
    history::Label,
    request::ask,
    table,
    workload::{entities, reference},
};

/// The number of keys. There are few, so that clients contend for them.
pub(super) const KEYS: i64 = 8;
pub(super) const VIEW: &str = "registers";
const SERVICE: &str = "all";
/// The event time of all rows, and the time of all labels.
const WRITTEN: &str = "2024-01-01T00:00:00Z";
const READ_US: i64 = 1_735_689_600_000_000;

const DEFINITIONS: &str = "\
project: matrix
entities:
  - {name: register, keys: [{name: id, type: int64}]}
views:
  - name: registers
    entity: register
    event_time: event_timestamp
    past: restate
    features: [{name: value, type: int64}]
services:
  - {name: all, features: [\"registers.*\"]}
";

pub(super) fn definitions() -> Vec<DefinitionFile> {
    vec![DefinitionFile { name: "matrix.yaml".into(), yaml: DEFINITIONS.into() }]
}

/// Rows as JSON objects.
pub(super) fn ndjson(values: &BTreeMap<i64, i64>) -> Bytes {
    let mut text = String::new();
    for (key, value) in values {
        let _ = writeln!(text, r#"{{"id":{key},"event_timestamp":"{WRITTEN}","value":{value}}}"#);
    }
    text.into()
}

/// Rows as CSV.
pub(super) fn csv(values: &BTreeMap<i64, i64>) -> Bytes {
    let mut text = String::from("id,event_timestamp,value\n");
    for (key, value) in values {
        let _ = writeln!(text, "{key},{WRITTEN},{value}");
    }
    text.into()
}

/// Looks up some keys. Returns the time up to which everything is included, and their values.
pub(super) async fn look_up(
    client: &Client,
    keys: &[i64],
) -> Result<(i64, BTreeMap<i64, Option<i64>>), lineate_client::Error> {
    let answer = client.get_features(SERVICE, entities(keys), None).await?;
    let values = integers(&answer.features, "registers__value").map_err(lineate_client::Error::Answer)?;
    Ok((answer.as_of.0, keys.iter().copied().zip(values).collect()))
}

/// Makes a training set of all keys. Returns it with their values. Records the request that fails, if one does.
pub(super) async fn train(
    client: &Client,
    operations: &Shared,
) -> Result<(Dataset, BTreeMap<i64, Option<i64>>), lineate_client::Error> {
    let labels: Vec<Label> = (0..KEYS).map(|key| Label { key, at_us: READ_US }).collect();
    let wrong = lineate_client::Error::Answer;
    let bytes = table::spine(&labels).map_err(|error| wrong(error.chain()))?;
    let source = UploadSource::Bytes { name: "spine.arrow".into(), bytes };
    let spine = operations.timed("upload", client.upload(source, |_| ())).await?;
    let request = CreateDatasetRequest {
        name: VIEW.into(),
        service: SERVICE.into(),
        mode: "event".into(),
        ..CreateDatasetRequest::default()
    };
    let dataset = operations.timed("training set", client.create_dataset(request, spine, |_| ())).await?;
    let name = reference(&dataset);
    let pulled = operations.timed("download", client.pull_dataset(&name)).await?;
    let rows: Vec<RecordBatch> = operations.timed("download", pulled.try_collect()).await?;
    let mut values = BTreeMap::new();
    for batch in &rows {
        let keys = integers(batch, "id").map_err(wrong)?.into_iter().flatten();
        values.extend(keys.zip(integers(batch, "registers__value").map_err(wrong)?));
    }
    Ok((dataset, values))
}

/// All rows that the store has.
pub(super) async fn stored(client: &Client) -> Result<Vec<Stored>> {
    let rows = ask("reading all rows", client.pull_view(VIEW)).await?;
    let batches: Vec<RecordBatch> = ask("reading all rows", rows.try_collect()).await?;
    let mut stored = Vec::new();
    for batch in &batches {
        let keys = integers(batch, "id").map_err(Error::Violation)?;
        let values = integers(batch, "value").map_err(Error::Violation)?;
        let commits = batch.column_by_name("__commit_time");
        let commits = commits.and_then(|column| column.as_primitive_opt::<TimestampMicrosecondType>());
        let commits = commits.ok_or_else(|| Error::violation("the rows of a view have no commit times"))?;
        for ((key, value), commit_us) in keys.into_iter().zip(values).zip(commits.values()) {
            let (Some(key), Some(value)) = (key, value) else {
                return Err(Error::violation("a row has lost its key or its value"));
            };
            stored.push(Stored { key, value, commit_us: *commit_us });
        }
    }
    Ok(stored)
}

fn integers(batch: &RecordBatch, column: &str) -> Result<Vec<Option<i64>>, String> {
    let found = batch.column_by_name(column).and_then(|column| column.as_primitive_opt::<Int64Type>());
    let missing = || format!("there is no column `{column}` of integers in {:?}", batch.schema());
    Ok(found.ok_or_else(missing)?.iter().collect())
}
