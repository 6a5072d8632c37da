//! Daily snapshots of cards with 20 features. Each has all cards, and a twentieth of them have other values than the day before.

use std::{
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use arrow::array::{ArrayRef, Float64Array, RecordBatch};

use super::{
    Log,
    events::{self, HOUR_US, card_id},
    file,
    generate::{START_US, chunks, hash, integers, texts, times},
};
use crate::Result;

/// The view, and its service.
pub(crate) const VIEW: &str = "cards";
/// The length of the text that cards can have as one more feature.
pub(crate) const TEXT_BYTES: usize = 36;
const TEXT: &str = "token";
const FEATURES: u64 = 20;
/// A card has the same values for so many days.
const UNCHANGED_DAYS: u64 = 20;

pub(crate) fn write_definitions(directory: &Path) -> Result<PathBuf> {
    write_definitions_with(directory, None)
}

pub(crate) fn write_definitions_with_text(directory: &Path) -> Result<PathBuf> {
    write_definitions_with(directory, Some(format!("{{name: {TEXT}, type: string}}")))
}

fn write_definitions_with(directory: &Path, last_feature: Option<String>) -> Result<PathBuf> {
    let feature =
        |number| format!("{{name: f{number}, type: {}}}", if number % 3 == 0 { "int64" } else { "float64" });
    let features = (0..FEATURES).map(feature).chain(last_feature).collect::<Vec<_>>().join(", ");
    let view = format!("{{name: {VIEW}, entity: card, event_time: at, features: [{features}]}}");
    events::write_definitions(directory, &events::definitions(&[view], &[events::service(VIEW, &[VIEW])]))
}

/// Writes the snapshot of a day in place of the one before.
pub(crate) fn write(directory: &Path, cards: u64, day: u64) -> Result<Log> {
    let path = directory.join("snapshot.parquet");
    file::write(&path, chunks(cards).map(|cards| Ok(RecordBatch::try_from_iter(columns(cards, day))?)))?;
    Ok(Log { view: VIEW.into(), path })
}

/// Writes one snapshot in which each card also has a text of its own.
pub(crate) fn write_with_text(directory: &Path, cards: u64) -> Result<Log> {
    let path = directory.join("snapshot-with-text.parquet");
    file::write(&path, chunks(cards).map(batch_with_text))?;
    Ok(Log { view: VIEW.into(), path })
}

fn batch_with_text(cards: Range<u64>) -> Result<RecordBatch> {
    let text = texts(cards.clone().map(|card| format!("{card:0TEXT_BYTES$}")));
    Ok(RecordBatch::try_from_iter(columns(cards, 0).into_iter().chain([(TEXT.to_owned(), text)]))?)
}

fn columns(cards: Range<u64>, day: u64) -> Vec<(String, ArrayRef)> {
    let at = times(cards.clone().map(|_| START_US + day as i64 * 24 * HOUR_US));
    let mut columns = vec![("card_id".to_owned(), texts(cards.clone().map(card_id))), ("at".to_owned(), at)];
    for feature in 0..FEATURES {
        let numbers =
            cards.clone().map(|card| hash(card, (card + day) / UNCHANGED_DAYS * FEATURES + feature));
        // Counts, amounts and ratios in turn.
        let values: ArrayRef = match feature % 3 {
            0 => integers(numbers.map(|hash| (hash % 50) as i64)),
            1 => Arc::new(Float64Array::from_iter_values(numbers.map(|hash| (hash % 20_000) as f64 / 100.0))),
            _ => Arc::new(Float64Array::from_iter_values(numbers.map(|hash| hash as f64 / u64::MAX as f64))),
        };
        columns.push((format!("f{feature}"), values));
    }
    columns
}
