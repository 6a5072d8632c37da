//! Counts the rows of a load whose values are lost, because a later row is the same version of the same event.
//!
//! Ids are only read for rows that share their key and times, and other features only for rows that share their id, too.

use std::sync::Arc;

use arrow::{
    array::make_comparator,
    compute::SortOptions,
    datatypes::{Schema, SchemaRef},
};
use lineate_replica::Result;
use lineate_segment::{
    run::{RowSource, SortedRun},
    schema::ViewSchema,
    versions::EventIds,
};

/// Ids are compared as soon as so many rows are waiting. Rows with the same key and times stay together, so a segment is the upper bound.
const CHUNK_ROWS: usize = 8_192;

/// Counts the rows that have the key, times and id of a later row, but other values. Deletions are deliberate, and do not count.
pub(crate) fn count_collapsed(run: &SortedRun, schema: &ViewSchema, ids: &SchemaRef) -> Result<u64> {
    let keys = run.run_keys();
    let times = |row: usize| (keys.event_time(row), keys.created_time(row));
    let mut collapsed = 0;
    // Rows with the same key and times are adjacent. Each is noted with the first row of its group.
    let mut tied: Vec<(usize, u32)> = Vec::new();
    for position in 0..keys.keys().len() {
        let rows = keys.rows_of(position);
        let mut first = rows.start;
        while first < rows.end {
            let end = (first + 1..rows.end).find(|row| times(*row) != times(first)).unwrap_or(rows.end);
            if end - first > 1 {
                tied.extend((first..end).map(|row| (first, row as u32)));
            }
            if tied.len() >= CHUNK_ROWS {
                collapsed += count_differing(run, schema, &replacements(run, ids, &tied)?)?;
                tied.clear();
            }
            first = end;
        }
    }
    Ok(collapsed + count_differing(run, schema, &replacements(run, ids, &tied)?)?)
}

/// Pairs each replaced row with the last row that has its group and id. `tied` has groups and rows, in ascending order.
fn replacements(run: &SortedRun, ids: &SchemaRef, tied: &[(usize, u32)]) -> Result<Vec<[u32; 2]>> {
    if tied.is_empty() {
        return Ok(Vec::new());
    }
    let rows: Vec<u32> = tied.iter().map(|(_, row)| *row).collect();
    let ids = EventIds::of(run.gather(&rows, ids)?.columns())?;
    // A row without an id is an event of its own.
    let mut versions: Vec<(usize, &[u8], u32)> =
        tied.iter().enumerate().filter_map(|(at, (group, row))| Some((*group, ids.get(at)?, *row))).collect();
    let mut pairs: Vec<[u32; 2]> = Vec::new();
    for group in versions.chunk_by_mut(|one, next| one.0 == next.0) {
        group.sort_unstable();
        for event in group.chunk_by(|one, next| one.1 == next.1) {
            if let [replaced @ .., (_, _, winner)] = event {
                pairs.extend(replaced.iter().map(|(_, _, row)| [*row, *winner]));
            }
        }
    }
    pairs.retain(|pair| !pair.iter().any(|row| run.run_keys().is_deleted(*row as usize)));
    Ok(pairs)
}

/// Counts the pairs of rows that differ in a feature.
fn count_differing(run: &SortedRun, schema: &ViewSchema, pairs: &[[u32; 2]]) -> Result<u64> {
    let mut rows: Vec<u32> = pairs.as_flattened().to_vec();
    rows.sort_unstable();
    rows.dedup();
    // The pairs that are equal so far, as positions in `rows`. Only one feature is copied at a time.
    let position = |row: u32| rows.partition_point(|other| *other < row);
    let mut equal: Vec<(usize, usize)> =
        pairs.iter().map(|[one, other]| (position(*one), position(*other))).collect();
    for field in schema.feature_fields() {
        if equal.is_empty() {
            break;
        }
        let batch = run.gather(&rows, &Arc::new(Schema::new(vec![field.clone()])))?;
        let values = batch.column(0);
        let compare = make_comparator(values.as_ref(), values.as_ref(), SortOptions::default())?;
        equal.retain(|(one, other)| compare(*one, *other).is_eq());
    }
    Ok((pairs.len() - equal.len()) as u64)
}
