//! Reads rows with all key candidates as keys, and measures how often keys and times occur, and at what intervals.

use std::{
    collections::{BTreeMap, HashSet, hash_map::DefaultHasher},
    hash::{Hash, Hasher},
};

use arrow::{
    array::{ArrayRef, AsArray},
    datatypes::{Int64Type, TimestampMicrosecondType, UInt64Type},
};
use lineate_segment::schema::EntityKeys;
use lineate_types::{
    DataType, DurationUs, EntityKey, Feature, FileOptions, HistoryId, KeyType, Name, Period, PeriodFinder,
    TimestampUs, ViewDefinition, ViewId, Zone, phrase,
};

use super::{
    InferredTtl,
    columns::{Column, Found},
    key_type,
    midnights::Midnights,
    progress::{Pass, estimated_rows},
    roles::Candidates,
};
use crate::{Error, ForeignFile, Intake, Result, survey::Load};

const MINUTE: i64 = 60_000_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// Common times to live.
const USUAL: [i64; 16] = [
    MINUTE,
    5 * MINUTE,
    15 * MINUTE,
    HOUR,
    3 * HOUR,
    6 * HOUR,
    12 * HOUR,
    DAY,
    2 * DAY,
    3 * DAY,
    7 * DAY,
    14 * DAY,
    30 * DAY,
    90 * DAY,
    180 * DAY,
    365 * DAY,
];

/// Ids are numbers with at most this many times as many possible values as there are rows. Amounts have more.
const VALUES_PER_ROW: u64 = 10;
/// If fewer than one in this many rows have the time of another one, times say nothing about keys.
const ROWS_PER_SAME_TIME: u64 = 20;

/// The keys and times of the first rows.
#[derive(Debug, Default)]
pub(super) struct Counted {
    /// By column: a hash of the value in each row.
    keys: BTreeMap<usize, Vec<u64>>,
    /// By column: the value in each row, if they are whole numbers.
    numbers: BTreeMap<usize, Vec<i64>>,
    times: Vec<i64>,
    /// The end of each row, if it was read.
    ends: Vec<Option<i64>>,
    /// On which clocks the event times begin days.
    midnights: Midnights,
    pub(super) is_partial: bool,
    /// Whether every created time is at or after the event time.
    pub(super) is_created_later: bool,
}

/// Reads the first rows of each file.
pub(super) fn count(
    (files, options): (&[ForeignFile], &FileOptions),
    columns: &[Column],
    names: &[Name],
    candidates: &Candidates,
    most_rows: usize,
    pass: &mut Pass<'_>,
) -> Result<Counted> {
    let positions = candidates.counted();
    let key_types = positions.iter().map(|at| key_type_of(columns, *at)).collect::<Result<Vec<_>>>()?;
    let intake = Intake::new(&view(columns, names, candidates, &key_types)?).written_at(TimestampUs(0));
    let intake =
        intake.with_file_options(options.clone()).with_load(Load::of(files)).allowing_absent_fields(true);
    let mut counted = Counted { is_created_later: true, ..Counted::default() };
    for file in files {
        let before = counted.rows();
        let mut batches = intake.open(file)?;
        while let Some(batch) = batches.next().transpose()? {
            pass.add_batch(batch.num_rows(), estimated_rows(batches.rows(), batches.bytes_read(), file));
            let keys = batch.columns().get(intake.schema().features()).unwrap_or_default();
            for ((at, key_type), column) in positions.iter().zip(&key_types).zip(keys) {
                counted.keys.entry(*at).or_default().extend(hashes(column, *key_type)?);
                if *key_type == KeyType::Int64 {
                    let numbers = column.as_primitive::<Int64Type>().values().iter();
                    counted.numbers.entry(*at).or_default().extend(numbers);
                } else if let Some(unsigned) = column.as_primitive_opt::<UInt64Type>() {
                    let numbers = unsigned.values().iter().map(|number| number.cast_signed());
                    counted.numbers.entry(*at).or_default().extend(numbers);
                }
            }
            let time = |position: usize| {
                batch.columns().get(position).map(|column| column.as_primitive::<TimestampMicrosecondType>())
            };
            let times = time(intake.schema().event_time());
            let created = intake.schema().created_time().and_then(time);
            if let (Some(times), Some(created)) = (times, created) {
                counted.is_created_later &=
                    times.iter().zip(created).all(|(time, created)| created.is_none() || created >= time);
            }
            if let Some(ends) = keys.get(positions.len()) {
                counted.ends.extend(ends.as_primitive::<TimestampMicrosecondType>());
            }
            counted.times.extend(times.into_iter().flat_map(|times| times.values().iter().copied()));
            if counted.rows() - before >= most_rows {
                counted.is_partial = true;
                break;
            }
        }
        pass.end_file();
    }
    if let Some(column) = candidates.event_time.and_then(|at| columns.get(at)) {
        counted.midnights = column.midnights.clone();
    }
    if let Some(zone) = options.time_zone.as_deref().and_then(Zone::parse) {
        counted.times.iter().for_each(|time| counted.midnights.see(*time, zone));
    }
    Ok(counted)
}

/// The type that a column has as a key.
fn key_type_of(columns: &[Column], at: usize) -> Result<KeyType> {
    let column = columns.get(at);
    let data_type = match column.map(|column| &column.found) {
        Some(Found::Type(data_type)) => key_type(data_type),
        _ => DataType::String,
    };
    KeyType::of(&data_type).ok_or_else(|| {
        let name = column.map(|column| column.name.as_str()).unwrap_or_default();
        Error::NoDefinition(phrase!("column `{name}` cannot be a key"))
    })
}

/// A view with every candidate as a feature. Keys cannot be null, but a candidate may lack some values.
fn view(
    columns: &[Column],
    names: &[Name],
    candidates: &Candidates,
    key_types: &[KeyType],
) -> Result<ViewDefinition> {
    let name =
        |at: usize| names.get(at).cloned().ok_or_else(|| Error::NoDefinition("a column has no name".into()));
    let source = |at: usize| columns.get(at).map(|column| column.name.clone()).unwrap_or_default();
    let candidate = |(at, key_type): (&usize, &KeyType)| Ok(Feature::new(name(*at)?, key_type.data_type()));
    let (event_time, created_time) = (candidates.event_time, candidates.created_time);
    let positions = candidates.counted();
    let used = positions.iter().copied().chain(event_time).chain(created_time).chain(candidates.end);
    let end = candidates.end.map(|at| Ok(Feature::new(name(at)?, DataType::Timestamp)));
    let fixed = |text: &str| Name::new(text).map_err(|cause| Error::NoDefinition(cause.to_string().into()));
    let mut sources = used.map(|at| Ok((name(at)?, source(at)))).collect::<Result<BTreeMap<_, _>>>()?;
    let event_time = match event_time {
        Some(at) => name(at)?,
        None => fixed("event_time")?,
    };
    sources.entry(event_time.clone()).or_insert_with(|| ViewDefinition::WRITE_TIME.to_owned());
    Ok(ViewDefinition {
        id: ViewId(1),
        history: HistoryId(1),
        project: fixed("inferred")?,
        name: fixed("inferred")?,
        version: 1,
        entity: fixed("inferred")?,
        keys: Vec::new(),
        event_time,
        created_time: created_time.map(name).transpose()?,
        ttl: None,
        retention: None,
        identity: None,
        computation: None,
        files: None,
        naive_times_are_utc: true,
        sources: Some(sources),
        features: positions.iter().zip(key_types).map(candidate).chain(end).collect::<Result<_>>()?,
        revision: lineate_types::Revision::FIRST,
    })
}

fn hashes(column: &ArrayRef, key_type: KeyType) -> Result<Vec<u64>> {
    let keys = EntityKeys::new(&[(column, key_type)])?;
    (0..column.len()).map(|row| Ok(hash(&keys.key(row)?))).collect()
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Counted {
    /// Rows that were read.
    pub(super) fn rows(&self) -> usize {
        self.times.len()
    }

    /// Different combinations of the values of these columns.
    pub(super) fn entities(&self, keys: &[usize]) -> u64 {
        self.combined(keys).collect::<HashSet<_>>().len() as u64
    }

    /// Different combinations without a missing value.
    pub(super) fn complete_keys(&self, keys: &[usize]) -> u64 {
        let missing = hash(&None::<EntityKey>);
        let columns: Vec<&[u64]> = self.columns(keys);
        let is_complete = |row: &usize| columns.iter().all(|column| column.get(*row) != Some(&missing));
        let complete = self.combined(keys).enumerate().filter(|(row, _)| is_complete(row));
        complete.map(|(_, key)| key).collect::<HashSet<_>>().len() as u64
    }

    /// Rows that have the same values in these columns, and the same event time, as an earlier row.
    pub(super) fn repeated(&self, keys: &[usize]) -> u64 {
        let distinct = self.combined(keys).zip(&self.times).collect::<HashSet<_>>();
        (self.rows() - distinct.len()) as u64
    }

    /// Whether each row has a value of its own in a column that looks like an id. Amounts do not, nor do numbers that only count the times.
    pub(super) fn has_ids(&self, column: usize) -> bool {
        let rows = self.rows() as u64;
        if self.entities(&[column]) < rows {
            return false;
        }
        let are_times_distinct = self.repeated(&[]) * ROWS_PER_SAME_TIME < rows;
        let Some(numbers) = self.numbers.get(&column) else { return !are_times_distinct };
        let mut by_time: Vec<(&i64, &i64)> = self.times.iter().zip(numbers).collect();
        by_time.sort_unstable();
        let is_counter = are_times_distinct && by_time.is_sorted_by_key(|(_, number)| *number);
        let range = numbers.iter().min().zip(numbers.iter().max());
        let values = range.map_or(0, |(least, most)| most.abs_diff(*least));
        !is_counter && values / VALUES_PER_ROW < rows
    }

    /// Whether event times have a time of day. Otherwise all of them begin a day in the zone of the data, as dates do.
    pub(super) fn have_time_of_day(&self) -> bool {
        self.times.iter().any(|time| self.midnights.day_at(*time).is_none())
    }

    /// Whether all event times begin a day, but not that of UTC.
    pub(super) fn have_local_days(&self) -> bool {
        !self.have_time_of_day() && self.times.iter().any(|time| time % DAY != 0)
    }

    /// The period that begins at each event time, if all of them begin a day and are not all the same.
    pub(super) fn period(&self) -> Option<Period> {
        let mut finder = PeriodFinder::default();
        for time in &self.times {
            finder.see(self.midnights.day_at(*time)?);
        }
        finder.period().filter(|_| self.times.iter().min() != self.times.iter().max())
    }

    /// The times between successive rows of the same key, in order.
    pub(super) fn gaps(&self, keys: &[usize]) -> Vec<i64> {
        let mut rows: Vec<(u64, i64)> = self.combined(keys).zip(self.times.iter().copied()).collect();
        rows.sort_unstable();
        rows.dedup();
        let pairs = rows.iter().zip(rows.iter().skip(1)).filter(|((one, _), (other, _))| one == other);
        let mut gaps: Vec<i64> = pairs.map(|((_, from), (_, to))| to.saturating_sub(*from)).collect();
        gaps.sort_unstable();
        gaps
    }

    /// For each row, its end, and the event time of the next row of its key.
    pub(super) fn ends_and_next_starts(&self, keys: &[usize]) -> Vec<(Option<i64>, Option<i64>)> {
        let ends = self.ends.iter().copied().chain(std::iter::repeat(None));
        let mut rows: Vec<_> = self.combined(keys).zip(&self.times).zip(ends).collect();
        rows.sort_unstable_by_key(|((key, time), end)| (*key, **time, end.unwrap_or(i64::MAX)));
        let with_next = rows.iter().enumerate().map(|(row, ((key, _), end))| {
            let next = rows.get(row + 1).filter(|((next_key, _), _)| next_key == key);
            (*end, next.map(|((_, time), _)| **time))
        });
        with_next.collect()
    }

    /// The hashes of the values in these columns.
    fn columns(&self, keys: &[usize]) -> Vec<&[u64]> {
        keys.iter().filter_map(|at| self.keys.get(at)).map(Vec::as_slice).collect()
    }

    fn combined(&self, keys: &[usize]) -> impl Iterator<Item = u64> {
        let columns = self.columns(keys);
        (0..self.rows())
            .map(move |row| hash(&columns.iter().map(|column| column.get(row)).collect::<Vec<_>>()))
    }
}

/// Returns a time to live that is longer than nearly every gap, so that features only expire if no more rows arrive.
pub(super) fn time_to_live(gaps: &[i64]) -> Option<InferredTtl> {
    let usual_gap = DurationUs(*gaps.get(gaps.len() / 2)?);
    let longest_usual = *gaps.get(gaps.len().saturating_sub(1) * 95 / 100)?;
    let ttl = USUAL.into_iter().find(|ttl| *ttl >= longest_usual.saturating_mul(2));
    ttl.map(|ttl| InferredTtl { ttl: DurationUs(ttl), usual_gap })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_to_live_outlasts_nearly_every_gap() {
        let ttl = |gaps: &[i64]| time_to_live(gaps).map(|found| found.ttl.to_string());
        assert_eq!(ttl(&[]), None);
        assert_eq!(ttl(&[HOUR; 10]).as_deref(), Some("3h"));
        assert_eq!(ttl(&[DAY; 10]).as_deref(), Some("2d"));
        let mut gaps = vec![HOUR; 99];
        gaps.push(1_000 * DAY);
        assert_eq!(ttl(&gaps).as_deref(), Some("3h"));
        assert_eq!(ttl(&[1_000 * DAY]), None);
    }
}
