//! Purchases as events with three keys: many accounts, some merchants and few countries, each with skewed activity. Also the oracle for
//! their windows.

use std::{path::Path, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, Float64Array, RecordBatch},
    datatypes::Int64Type,
};
use lineate_client::v1::{
    EntityColumn,
    entity_column::{Integers, Values},
};

use super::{
    Log,
    events::{HOUR_US, aggregates, cents, uniform},
    file,
    generate::{chunks, hash, integers, times},
};
use crate::{Error, Result};

/// The windows, by their names. The events span the longest one.
pub(crate) const WINDOWS: [(&str, i64); 5] =
    [("1h", HOUR_US), ("1d", DAY_US), ("7d", 7 * DAY_US), ("30d", 30 * DAY_US), ("90d", SPAN_US)];
/// The entity of the events, and their two second keys.
pub(crate) const KEYS: [Key; 3] = [
    Key { entity: "account", column: "id", view: "by_account", skew: 0.75 },
    Key { entity: "merchant", column: "merchant_id", view: "by_merchant", skew: 1.05 },
    Key { entity: "country", column: "country_id", view: "by_country", skew: 1.3 },
];
const VIEW: &str = "purchases";
const DAY_US: i64 = 24 * HOUR_US;
const SPAN_US: i64 = 90 * DAY_US;
const ACCOUNTS_PER_MERCHANT: u64 = 400;
const COUNTRIES: u64 = 20;

/// A key by which purchases are aggregated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    pub(crate) entity: &'static str,
    column: &'static str,
    /// The view of its aggregates.
    pub(crate) view: &'static str,
    /// The exponent of the power law of its values. Value 0 is the busiest.
    skew: f64,
}

/// Generated purchases, at even intervals. Every value is a function of the row's number.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Purchases {
    pub(crate) events: u64,
    /// How many values each of the [`KEYS`] has.
    pub(crate) values: [u64; 3],
    end_us: i64,
}

/// For each value of a key, the ascending times of its events.
#[derive(Debug)]
pub(crate) struct EventTimes(pub(crate) Vec<Vec<i64>>);

impl Purchases {
    pub(crate) fn new(events: u64, accounts: u64, end_us: i64) -> Self {
        Self { events, values: [accounts, accounts.div_ceil(ACCOUNTS_PER_MERCHANT), COUNTRIES], end_us }
    }

    /// The value of one of the [`KEYS`] in a random event. So each value is drawn as often as it has events.
    pub(crate) fn draw(&self, key: usize, number: u64) -> u64 {
        self.values_of(key)(hash(number, 0) % self.events)
    }

    /// The times of the events for one of the [`KEYS`]: of all events, or of those of one account.
    pub(crate) fn times(&self, key: usize, of_account: Option<u64>) -> EventTimes {
        let (account_of, value_of) = (self.values_of(0), self.values_of(key));
        let mut times = vec![Vec::new(); self.values[key] as usize];
        for row in (0..self.events).filter(|row| of_account.is_none_or(|id| id == account_of(*row))) {
            times[value_of(row) as usize].push(self.time_us(row));
        }
        EventTimes(times)
    }

    pub(crate) fn write(&self, directory: &Path) -> Result<Log> {
        let batches = chunks(self.events).map(|rows| {
            let keys = KEYS.iter().enumerate().map(|(place, key)| {
                (key.column, integers(rows.clone().map(self.values_of(place)).map(|value| value as i64)))
            });
            batch(rows.start, times(rows.clone().map(|row| self.time_us(row))), keys)
        });
        write(directory, batches)
    }

    /// Gives the value that one of the [`KEYS`] has in a row, by the inverse of its distribution.
    fn values_of(&self, key: usize) -> impl Fn(u64) -> u64 + use<> {
        let (values, power) = (self.values[key], 1.0 - KEYS[key].skew);
        let [first, last] = [0.5, values as f64 + 0.5].map(|rank| rank.powf(power));
        move |row| {
            let rank = (first + uniform(row, 10 + key as u64) * (last - first)).powf(power.recip());
            ((rank - 0.5) as u64).min(values - 1)
        }
    }

    fn time_us(&self, row: u64) -> i64 {
        self.end_us - (self.events - row) as i64 * (SPAN_US / self.events as i64)
    }
}

impl EventTimes {
    pub(crate) fn events(&self) -> u64 {
        self.0.iter().map(|times| times.len() as u64).sum()
    }

    /// Counts the events of a value from a time on.
    pub(crate) fn since(&self, value: u64, from_us: i64) -> u64 {
        let times = &self.0[value as usize];
        (times.len() - times.partition_point(|time_us| *time_us < from_us)) as u64
    }

    /// Writes purchases with these times, each value as an account, and without second keys.
    pub(crate) fn write(&self, directory: &Path) -> Result<Log> {
        let mut events = (0..).zip(&self.0).flat_map(|(id, times)| times.iter().map(move |time| (id, *time)));
        let batches = chunks(self.events()).map(|rows| {
            let (ids, at): (Vec<i64>, Vec<i64>) =
                events.by_ref().take((rows.end - rows.start) as usize).unzip();
            batch(rows.start, times(at.into_iter()), [(KEYS[0].column, integers(ids.into_iter()))])
        });
        write(directory, batches)
    }
}

impl Key {
    /// Values to look up.
    pub(crate) fn column(&self, values: &[u64]) -> EntityColumn {
        let values = values.iter().map(|value| *value as i64).collect();
        EntityColumn { name: self.column.to_owned(), values: Some(Values::Integers(Integers { values })) }
    }

    /// Checks the counts of all windows in the answer for some values at a time, which is after all events. `is_right` gets a value, the
    /// start of a window, and its count.
    pub(crate) fn check(
        &self,
        values: &[u64],
        answer: &RecordBatch,
        at_us: i64,
        is_right: impl Fn(u64, i64, u64) -> bool,
    ) -> Result<()> {
        for (window, window_us) in WINDOWS {
            let name = format!("{}__count_{window}", self.view);
            let counts =
                answer.column_by_name(&name).and_then(|column| column.as_primitive_opt::<Int64Type>());
            let counts = counts.filter(|counts| counts.len() == values.len());
            let counts = counts.ok_or_else(|| Error::Wrong(format!("an answer lacks `{name}`")))?;
            for (value, count) in values.iter().zip(counts) {
                if !count.is_some_and(|count| is_right(*value, at_us - window_us, count as u64)) {
                    return Err(Error::Wrong(format!("`{name}` of {value} at {at_us} us is not {count:?}")));
                }
            }
        }
        Ok(())
    }
}

/// The definitions of the purchases with the first of the [`KEYS`] or more, and of their aggregates: the entities, and the views. Both
/// are lines of a list.
pub(crate) fn definitions(keys: &[Key]) -> [String; 2] {
    let (mut entities, mut views, mut second_keys) = (String::new(), String::new(), String::new());
    let aggregates = aggregates(&WINDOWS);
    for (place, Key { entity, column, view, .. }) in keys.iter().enumerate() {
        entities += &format!("  - {{name: {entity}, keys: [{{name: {column}, type: int64}}]}}\n");
        views +=
            &format!("  - {{name: {view}, entity: {entity}, events: {VIEW}, aggregates: [{aggregates}]}}\n");
        if place > 0 {
            second_keys += &format!(", {{name: {column}, type: int64}}");
        }
    }
    let events = format!(
        "  - {{name: {VIEW}, entity: account, event_time: at, identity: [purchase_id], \
         features: [{{name: purchase_id, type: int64}}, {{name: amount, type: float64}}{second_keys}]}}\n"
    );
    [entities, events + &views]
}

fn batch(
    first_row: u64,
    times: ArrayRef,
    keys: impl IntoIterator<Item = (&'static str, ArrayRef)>,
) -> Result<RecordBatch> {
    let rows = first_row..first_row + times.len() as u64;
    let amounts = Float64Array::from_iter_values(rows.clone().map(|row| cents(row) as f64 / 100.0));
    let others =
        [("at", times), ("purchase_id", integers(rows.map(|row| row as i64))), ("amount", Arc::new(amounts))];
    Ok(RecordBatch::try_from_iter(keys.into_iter().chain(others))?)
}

/// Writes a file in place of the one before.
fn write(directory: &Path, batches: impl Iterator<Item = Result<RecordBatch>>) -> Result<Log> {
    let path = directory.join("purchases.parquet");
    file::write(&path, batches)?;
    Ok(Log { view: VIEW.into(), path })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_country_has_two_fifths_of_the_events_and_of_the_lookups() {
        let purchases = Purchases::new(10_000, 1_000, 0);
        let drawn = (0..10_000).filter(|number| purchases.draw(2, *number) == 0).count() as u64;
        for count in [purchases.times(2, None).since(0, -SPAN_US), drawn] {
            assert!((4_000..4_400).contains(&count), "{count}");
        }
    }

    #[test]
    fn the_oracle_refuses_a_count_that_lacks_the_event_at_the_start_of_a_window() {
        let times = EventTimes(vec![vec![-DAY_US - 1, -DAY_US, -1]]);
        let check = |counts: [i64; 5]| {
            let names = WINDOWS.map(|(window, _)| format!("by_account__count_{window}"));
            let columns = names.into_iter().zip(counts.map(|count| integers([count].into_iter())));
            let answer = RecordBatch::try_from_iter(columns).expect("a batch");
            KEYS[0].check(&[0], &answer, 0, |value, from_us, count| times.since(value, from_us) == count)
        };
        assert!(check([1, 2, 3, 3, 3]).is_ok());
        assert!(check([1, 1, 3, 3, 3]).is_err());
    }
}
