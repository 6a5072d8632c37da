//! Small rows like the keys and values of etcd: an integer, and a text of 256 bytes.

use std::{io, ops::Range};

use arrow::array::RecordBatch;
use futures::stream;
use lineate_client::{
    Client, Rows, RowsPayload, ipc,
    v1::{
        EntityColumn, EntityColumns,
        entity_column::{Integers, Values},
    },
};

use super::generate::{START_US, integers, texts, times};
use crate::Result;

/// The definitions, below the root of the checkout.
pub const DEFINITIONS: &str = "benches/cells.yaml";
/// The only view, and the service with its only feature.
pub const NAME: &str = "cells";
const VALUE_BYTES: usize = 256;
/// Rows of a batch while a range of keys is filled.
const ROWS_FILLED: u64 = 1_000;

/// The rows of some writes, as a batch to push. The writes go through all keys again and again.
///
/// # Errors
/// None in practice: the columns are equally long.
pub fn rows(writes: Range<u64>, keys: u64) -> Result<Rows> {
    let first_row = writes.start + 1;
    let batch = RecordBatch::try_from_iter([
        ("id", integers(writes.clone().map(|write| (write % keys) as i64))),
        ("at", times(writes.clone().map(|write| START_US + write as i64))),
        ("value", texts(writes.map(|_| "v".repeat(VALUE_BYTES)))),
    ])?;
    Ok(Rows { payload: RowsPayload::ArrowIpc(ipc::encode(&batch)?), first_row })
}

/// Writes a row for each key.
///
/// # Errors
/// The server refuses them.
pub async fn fill(client: &Client, keys: u64) -> Result<()> {
    let firsts = (0..keys).step_by(ROWS_FILLED as usize);
    let batches =
        firsts.map(|first| rows(first..keys.min(first + ROWS_FILLED), keys).map_err(io::Error::other));
    client.push(NAME, stream::iter(batches), |_| ()).await?;
    Ok(())
}

/// A key to look up.
pub fn entity(key: u64) -> EntityColumns {
    entities([key])
}

/// Keys to look up.
pub fn entities(keys: impl IntoIterator<Item = u64>) -> EntityColumns {
    let values =
        Some(Values::Integers(Integers { values: keys.into_iter().map(|key| key as i64).collect() }));
    EntityColumns { columns: vec![EntityColumn { name: "id".to_owned(), values }] }
}
