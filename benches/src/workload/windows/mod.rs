//! Aggregates over windows of events: training sets beside Polars and DuckDB, lookups, memory and pushes.

mod agreement;
mod lookups;
mod pushes;
mod training;

use std::time::{SystemTime, UNIX_EPOCH};

use arrow::{
    array::{AsArray, RecordBatch},
    compute::cast,
    datatypes::{DataType, Float64Type},
};
use lineate_client::v1::{EntityColumn, EntityColumns, entity_column};

pub(super) use training::{run, run_growth};

use super::Bench;
use crate::{Error, Result, report::Section, server::Server};

/// Room for all events that are served.
const SETTINGS: [(&str, &str); 1] = [("LINEATE_CACHE_BYTES", "2GiB")];
/// Below this scale, a run only shows that everything works. It then skips what only makes figures steadier.
const SMALLEST_MEASURED_SCALE: f64 = 0.01;
/// Keys of one lookup that counts events.
const KEYS_AT_ONCE: usize = 1_000;

pub(super) async fn run_online(bench: &Bench) -> Result<Section> {
    let mut section = Section { title: "Windows: lookups, memory and pushes".into(), ..Section::default() };
    lookups::measure_into(bench, &mut section).await?;
    pushes::measure_into(bench, &mut section).await?;
    Ok(section)
}

pub(super) fn is_measured(bench: &Bench) -> bool {
    bench.scale.histories >= SMALLEST_MEASURED_SCALE
}

pub(super) async fn settle(bench: &Bench, server: &Server) -> Result<()> {
    if is_measured(bench) { server.settle().await } else { Ok(()) }
}

pub(super) fn now_us() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as i64)
}

pub(super) fn entities(key: &str, values: Vec<String>) -> EntityColumns {
    let values = Some(entity_column::Values::Texts(entity_column::Texts { values }));
    EntityColumns { columns: vec![EntityColumn { name: key.into(), values }] }
}

/// The values of a column of numbers.
fn numbers(batch: &RecordBatch, name: &str) -> Result<Vec<Option<f64>>> {
    let column = batch.column_by_name(name).ok_or_else(|| Error::Wrong(format!("no column `{name}`")))?;
    Ok(cast(column, &DataType::Float64)?.as_primitive::<Float64Type>().iter().collect())
}

/// Looks up all keys of a view that has a service of its name. Fails unless their longest windows have `expected` events in all.
async fn expect_events(server: &Server, view: &str, key: &str, keys: &[String], expected: u64) -> Result<()> {
    let mut found = 0.0;
    for some in keys.chunks(KEYS_AT_ONCE) {
        let answer = server.client().get_features(view, entities(key, some.to_vec()), None).await?;
        found += numbers(&answer.features, &format!("{view}__count_30d"))?.into_iter().flatten().sum::<f64>();
    }
    match found == expected as f64 {
        true => Ok(()),
        false => Err(Error::Wrong(format!("`{view}` counts {found} events of {expected}"))),
    }
}
