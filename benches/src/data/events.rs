//! Payments as events, for aggregates over windows: cards with text keys and a Zipf skew, times in whole milliseconds, amounts in
//! cents. Every value is a function of the row's number.

use std::{
    f64::consts::TAU,
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use arrow::array::{ArrayRef, Float64Array, RecordBatch};

use super::{
    Job, Log, file,
    generate::{START_US, chunks, hash, integers, texts, times},
};
use crate::{Error, Result};

/// An hour in microseconds.
pub(crate) const HOUR_US: i64 = 3_600_000_000;
/// The windows, by their names.
pub(crate) const WINDOWS: [(&str, i64); 4] =
    [("1h", HOUR_US), ("1d", 24 * HOUR_US), ("7d", 168 * HOUR_US), ("30d", 720 * HOUR_US)];
/// The functions. Each is computed over each window.
pub(crate) const FUNCTIONS: [&str; 4] = ["count", "sum", "avg", "max"];
/// The view of the events.
pub(crate) const VIEW: &str = "payments";
/// The view of their aggregates by card, and its service.
pub(crate) const STATS: &str = "stats";
/// Merchants of pushed events.
pub(crate) const MERCHANTS: u64 = 1_000;

/// Events and cards at scale 1.
const FULL_SIZE: (f64, f64) = (10_000_000.0, 100_000.0);
/// The exponent of the Zipf distribution of cards.
const SKEW: f64 = 1.05;
/// An event is out of order by at most so many rows.
const DISORDER: u64 = 4;

/// Generated events.
#[derive(Debug, Clone)]
pub(crate) struct Events {
    pub(crate) events: u64,
    pub(crate) labels: u64,
    /// The times of the events, in microseconds.
    pub(crate) period: Range<i64>,
    /// For each card, the sum of the weights up to it. The first card is the most frequent one.
    weights: Vec<f64>,
}

impl Events {
    /// At scale 1: 10 million events of 100,000 cards in 60 days, and a million labels.
    pub(crate) fn at_scale(scale: f64) -> Self {
        let (events, cards) = ((FULL_SIZE.0 * scale).ceil() as u64, (FULL_SIZE.1 * scale).ceil() as u64);
        let weights = (1..=cards).scan(0.0, |sum, rank| {
            *sum += (rank as f64).powf(-SKEW);
            Some(*sum)
        });
        let period = START_US..START_US + 60 * 24 * HOUR_US;
        Self { events, labels: events.div_ceil(10), period, weights: weights.collect() }
    }

    /// The same cards and period, with other numbers of rows.
    pub(crate) fn resized(&self, events: u64, labels: u64) -> Self {
        Self { events, labels, ..self.clone() }
    }

    /// The same events in another period.
    pub(crate) fn during(self, period: Range<i64>) -> Self {
        Self { period, ..self }
    }

    pub(crate) fn cards(&self) -> u64 {
        self.weights.len() as u64
    }

    /// Writes events, labels and definitions. Files that are there already are used again.
    pub(crate) fn write(&self, name: &'static str, directory: &Path) -> Result<Job> {
        let spine = directory.join(format!("labels-{}-of-{}.parquet", self.labels, self.file_name()));
        write_once(&spine, chunks(self.labels).map(|rows| self.spine(rows)))?;
        let yaml = definitions(
            &[events_view(VIEW), aggregates_view(STATS, "card", VIEW)],
            &[service(STATS, &[STATS])],
        );
        let definitions = write_definitions(directory, &yaml)?;
        Ok(Job { name, definitions, service: STATS, logs: vec![self.write_events(directory)?], spine })
    }

    /// Writes the events, unless they are there already.
    pub(crate) fn write_events(&self, directory: &Path) -> Result<Log> {
        let path = directory.join(format!("events-{}.parquet", self.file_name()));
        let batch = |rows| Ok(RecordBatch::try_from_iter(self.columns(rows))?);
        write_once(&path, chunks(self.events).map(batch))?;
        Ok(Log { view: VIEW.into(), path })
    }

    /// These events, each with a merchant.
    pub(crate) fn with_merchants(&self, rows: Range<u64>) -> Result<RecordBatch> {
        let merchants = texts(rows.clone().map(|row| merchant_id(hash(row, 6) % MERCHANTS)));
        Ok(RecordBatch::try_from_iter(self.columns(rows).into_iter().chain([("merchant_id", merchants)]))?)
    }

    /// The times and cents of the events of a card.
    pub(crate) fn of_card(&self, card: u64) -> Vec<(i64, i64)> {
        let rows = (0..self.events).filter(|row| self.card(*row) == card);
        rows.map(|row| (self.time_us(row), cents(row))).collect()
    }

    fn file_name(&self) -> String {
        format!("{}-{}-{}", self.events, self.cards(), self.period.start)
    }

    fn columns(&self, rows: Range<u64>) -> [(&'static str, ArrayRef); 4] {
        let amounts = Float64Array::from_iter_values(rows.clone().map(|row| cents(row) as f64 / 100.0));
        [
            ("card_id", texts(rows.clone().map(|row| card_id(self.card(row))))),
            ("event_timestamp", times(rows.clone().map(|row| self.time_us(row)))),
            ("payment_id", integers(rows.map(|row| row as i64))),
            ("amount", Arc::new(amounts)),
        ]
    }

    /// These labels. Each has the card and the time of an event.
    fn spine(&self, labels: Range<u64>) -> Result<RecordBatch> {
        let rows = labels.map(|label| hash(label, 5) % self.events);
        Ok(RecordBatch::try_from_iter([
            ("card_id", texts(rows.clone().map(|row| card_id(self.card(row))))),
            ("event_timestamp", times(rows.map(|row| self.time_us(row)))),
        ])?)
    }

    fn card(&self, row: u64) -> u64 {
        let drawn = uniform(row, 1) * self.weights.last().copied().unwrap_or_default();
        self.weights.partition_point(|sum| *sum < drawn) as u64
    }

    fn time_us(&self, row: u64) -> i64 {
        let share = (row as f64 + uniform(row, 2) * DISORDER as f64) / (self.events + DISORDER) as f64;
        let time_us = self.period.start + (share * (self.period.end - self.period.start) as f64) as i64;
        time_us / 1_000 * 1_000
    }
}

/// The key of a card. The order of the keys says nothing about their frequency.
pub(crate) fn card_id(card: u64) -> String {
    format!("card-{:08x}", (card as u32).wrapping_mul(0x9E37_79B1).wrapping_add(0x7F4A_7C15))
}

pub(crate) fn merchant_id(merchant: u64) -> String {
    format!("merchant-{merchant:04}")
}

/// The definition of a view of events.
pub(crate) fn events_view(name: &str) -> String {
    payments_view(name, "identity: [payment_id], ", "")
}

/// The definition of a view of payments, with more settings and features. Each setting ends with a comma, and each feature begins with one.
pub(crate) fn payments_view(name: &str, settings: &str, features: &str) -> String {
    format!(
        "{{name: {name}, entity: card, event_time: event_timestamp, {settings}\
         features: [{{name: payment_id, type: int64}}, {{name: amount, type: float64}}{features}]}}"
    )
}

/// The definition of the 16 aggregates.
pub(crate) fn aggregates_view(name: &str, entity: &str, events: &str) -> String {
    format!("{{name: {name}, entity: {entity}, events: {events}, aggregates: [{}]}}", aggregates(&WINDOWS))
}

/// The definitions of all functions over some windows, with commas between them.
pub(super) fn aggregates(windows: &[(&str, i64)]) -> String {
    let over = windows.iter().map(|(window, _)| *window).collect::<Vec<_>>().join(", ");
    let aggregates = FUNCTIONS.map(|function| {
        let value = if function == "count" { "\"*\"" } else { "amount" };
        format!("{{name: {function}, {function}: {value}, over: [{over}]}}")
    });
    aggregates.join(", ")
}

/// The definition of a service with all features of some views.
pub(crate) fn service(name: &str, views: &[&str]) -> String {
    let features: Vec<String> = views.iter().map(|view| format!("\"{view}.*\"")).collect();
    format!("{{name: {name}, features: [{}]}}", features.join(", "))
}

/// A file of definitions, with the entities `card` and `merchant`.
pub(crate) fn definitions(views: &[String], services: &[String]) -> String {
    let (views, services) = (views.join(", "), services.join(", "));
    format!(
        "project: events\n\
         entities:\n  - {{name: card, keys: [{{name: card_id, type: string}}]}}\n  \
         - {{name: merchant, keys: [{{name: merchant_id, type: string}}]}}\n\
         views: [{views}]\n\
         services: [{services}]\n"
    )
}

pub(crate) fn write_definitions(directory: &Path, yaml: &str) -> Result<PathBuf> {
    let path = directory.join("events.yaml");
    fs::write(&path, yaml).map_err(Error::file(&path))?;
    Ok(path)
}

/// Writes a file that is not there yet. It has its name when it is whole.
fn write_once(path: &Path, batches: impl Iterator<Item = Result<RecordBatch>>) -> Result<()> {
    if path.exists() {
        return Ok(());
    }
    let unfinished = path.with_extension("unfinished");
    file::write(&unfinished, batches)?;
    fs::rename(&unfinished, path).map_err(Error::file(path))
}

/// A log-normal amount, by the Box-Muller transform.
pub(super) fn cents(row: u64) -> i64 {
    let normal = (-2.0 * uniform(row, 3).ln()).sqrt() * (TAU * uniform(row, 4)).cos();
    ((3.5 + 1.3 * normal).exp() * 100.0) as i64 + 1
}

/// A number above 0, and at most 1.
pub(super) fn uniform(row: u64, column: u64) -> f64 {
    ((hash(row, column) >> 11) + 1) as f64 / (1_u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_of_the_events_belong_to_the_most_frequent_card() {
        let events = Events::at_scale(1.0).resized(20_000, 0);
        let most = events.of_card(0);
        assert!((2_000..2_300).contains(&most.len()), "{}", most.len());
        let fits = |(time_us, cents): &(i64, i64)| {
            events.period.contains(time_us) && time_us % 1_000 == 0 && *cents > 0
        };
        assert!(most.iter().all(fits));
    }
}
