//! The definitions of `docs/windows.md`, applied to a list of all rows for one label at a time.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use lineate_types::MatchMode;

use super::exact;

pub(super) const MINUTE: i64 = 60_000_000;
pub(super) const WINDOWS: [(&str, i64); 2] = [("5m", 5 * MINUTE), ("1h", 60 * MINUTE)];
/// The window without a start.
pub(super) const ALL: (&str, i64) = ("all", i64::MAX);
/// The TTL of the home merchant of a card.
pub(super) const HOME_TTL: i64 = 20 * MINUTE;

/// A value. Floats are given by their bits; decimals and times are integers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cell {
    Null,
    Integer(i128),
    Float64(u64),
    Float32(u32),
    Text(String),
    List(Vec<Cell>),
    Map(Vec<(Cell, Cell)>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Identity {
    Id,
    Time,
    Row,
}

/// A row of the events, or of the view with the home merchant of each card.
#[derive(Debug, Clone, Default)]
pub(super) struct Row {
    pub(super) card: u64,
    pub(super) time: i64,
    pub(super) created: Option<i64>,
    pub(super) commit: i64,
    pub(super) ordinal: usize,
    /// The commit time of its withdrawal.
    pub(super) withdrawn: Option<i64>,
    pub(super) deleted: bool,
    pub(super) id: Option<u64>,
    pub(super) merchant: Option<i64>,
    pub(super) amount: Option<f64>,
    pub(super) items: Option<i64>,
    pub(super) share: Option<f32>,
    pub(super) cents: Option<i64>,
    pub(super) channel: Option<&'static str>,
}

/// An aggregate.
#[derive(Debug, Clone, Copy)]
pub(super) struct Feature {
    pub(super) name: &'static str,
    pub(super) function: &'static str,
    pub(super) value: &'static str,
    /// `k`, or `at` in percent.
    pub(super) argument: usize,
    /// Whether it has the filter `amount > 0`.
    pub(super) is_filtered: bool,
    /// Its buckets.
    pub(super) channels: &'static [&'static str],
    /// Its windows, with their names.
    pub(super) over: &'static [(&'static str, i64)],
    /// Its offset beside 0, in minutes.
    pub(super) offset: Option<i64>,
    /// In minutes.
    pub(super) half_life: Option<i64>,
    pub(super) is_unique: bool,
    pub(super) by: Option<&'static str>,
}

/// When and how the rows are read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub(super) at: i64,
    pub(super) mode: MatchMode,
    pub(super) snapshot: i64,
}

impl Row {
    fn is_visible(&self, Moment { at, mode, snapshot }: Moment) -> bool {
        let is_known = self.created.unwrap_or(self.commit) <= at;
        let is_withdrawn = |time: i64| time <= snapshot && (mode != MatchMode::Served || time <= at);
        self.commit <= snapshot
            && !self.withdrawn.is_some_and(is_withdrawn)
            && match mode {
                MatchMode::Event => true,
                MatchMode::Known => is_known,
                MatchMode::Served => is_known && self.commit <= at,
            }
    }

    fn rank(&self) -> (i64, Option<i64>, i64, usize) {
        (self.time, self.created, self.commit, self.ordinal)
    }

    fn rank_as_event(&self) -> (i64, i64, i64, usize) {
        (self.time, self.created.unwrap_or(self.commit), self.commit, self.ordinal)
    }

    fn value(&self, text: &str) -> Option<Cell> {
        let integer = |value: Option<i64>| value.map(|value| Cell::Integer(value.into()));
        match text {
            "*" => Some(Cell::Integer(1)),
            "card_id" => Some(Cell::Text(format!("c{}", self.card))),
            "merchant_id" => integer(self.merchant),
            "paid_at" => integer(Some(self.time)),
            "amount" => self.amount.map(|value| Cell::Float64(value.to_bits())),
            "items" => integer(self.items),
            "100 / items" => {
                integer(self.items.filter(|items| *items != -2).and_then(|items| 100_i64.checked_div(items)))
            }
            "share" => self.share.map(|value| Cell::Float32(value.to_bits())),
            "price" => integer(self.cents),
            "channel" => self.channel.map(|channel| Cell::Text(channel.into())),
            _ => unreachable!("no value is `{text}`"),
        }
    }
}

/// The home merchant of a card, unless it is null, absent or expired.
pub(super) fn home(rows: &[Row], card: u64, moment: Moment) -> Option<i64> {
    let visible =
        rows.iter().filter(|row| row.card == card && row.time <= moment.at && row.is_visible(moment));
    let latest = visible.max_by_key(|row| row.rank())?;
    latest.merchant.filter(|_| !latest.deleted && latest.time >= moment.at - HOME_TTL)
}

/// The value of each feature by its full name, given the rows of one key.
pub(super) fn aggregates<'r>(
    features: &[Feature],
    identity: Identity,
    rows: impl Iterator<Item = &'r Row>,
    moment: Moment,
) -> BTreeMap<String, Cell> {
    let reach = |feature: &Feature| {
        let longest = feature.over.iter().map(|(_, length)| *length).max().expect("a window");
        longest.saturating_add(feature.offset.unwrap_or(0) * MINUTE)
    };
    let longest = features.iter().map(reach).max().expect("a feature");
    let mut rows: Vec<&Row> = rows
        .filter(|row| (moment.at - longest..moment.at).contains(&row.time) && row.is_visible(moment))
        .collect();
    rows.sort_by_key(|row| std::cmp::Reverse(row.rank_as_event()));
    let mut seen = BTreeSet::new();
    rows.retain(|row| {
        let is_latest = match identity {
            Identity::Id => row.id.is_none() || seen.insert((row.card, row.time, row.id)),
            Identity::Time => seen.insert((row.card, row.time, None)),
            Identity::Row => true,
        };
        is_latest && !row.deleted
    });
    rows.sort_by(|later, earlier| {
        // Ids are stored as text.
        let id = |row: &Row| row.id.filter(|_| identity == Identity::Id).map(|id| id.to_string());
        let lists = features.iter().filter(|feature| feature.function == "last_k");
        let by_values = lists.map(|list| match (earlier.value(list.value), later.value(list.value)) {
            (Some(one), Some(other)) => one.order(&other),
            (one, other) => one.cmp(&other),
        });
        earlier
            .time
            .cmp(&later.time)
            .then_with(|| id(earlier).cmp(&id(later)))
            .then_with(|| by_values.fold(Ordering::Equal, Ordering::then))
    });
    let mut results = BTreeMap::new();
    for (feature, (window, times)) in features
        .iter()
        .flat_map(|feature| feature.windows(moment.at).into_iter().map(move |window| (feature, window)))
    {
        let buckets = feature.channels.iter().copied().map(Some);
        for bucket in buckets.chain(feature.channels.is_empty().then_some(None)) {
            let counted = rows.iter().filter(|row| {
                times.contains(&row.time)
                    && (!feature.is_filtered || row.amount.is_some_and(|amount| amount > 0.0))
                    && (bucket.is_none() || row.channel == bucket)
            });
            let values = counted.clone().filter_map(|row| Some((row.time, row.value(feature.value)?)));
            let result = match feature.half_life {
                Some(minutes) => feature.decayed(values, minutes * MINUTE, moment.at),
                None if feature.by.is_some() => feature.of_groups(counted.copied()),
                None => feature.of(values.map(|(_, value)| value).collect()),
            };
            let name = [Some(feature.name), bucket, Some(window.as_str())].into_iter().flatten();
            results.insert(name.collect::<Vec<_>>().join("_"), result);
        }
    }
    results
}

impl Feature {
    /// The end of the name of each feature, and the event times that count for it.
    fn windows(&self, at: i64) -> Vec<(String, Range<i64>)> {
        let mut windows = Vec::new();
        for (name, length) in self.over {
            windows.push(((*name).to_owned(), at - length..at));
            if let Some(minutes) = self.offset {
                let end = at - minutes * MINUTE;
                windows.push((format!("{name}_before_{minutes}m"), end - length..end));
            }
        }
        windows
    }

    /// The result for some values with their times, if they decay.
    fn decayed(&self, values: impl Iterator<Item = (i64, Cell)>, half_life: i64, at: i64) -> Cell {
        let fraction = |time: i64| (time % half_life) as f64 / half_life as f64;
        let (mut finite, mut others) = (Vec::new(), Vec::new());
        for (time, value) in values {
            let term = exact::exp2(fraction(time)) * if self.function == "sum" { value.float() } else { 1.0 };
            if term.is_finite() {
                let (whole, power) = exact::finite(term);
                finite.push((whole, power - (at / half_life - time / half_life) as i32));
            } else {
                others.push(Cell::Float64(term.to_bits()));
            }
        }
        let result =
            if others.is_empty() { exact::sum(&finite) * exact::exp2(-fraction(at)) } else { sum(&others) };
        Cell::Float64(result.to_bits())
    }

    /// The map for some rows, if it has `by`.
    fn of_groups<'r>(&self, rows: impl Iterator<Item = &'r Row>) -> Cell {
        let mut groups: BTreeMap<Cell, Vec<Cell>> = BTreeMap::new();
        for (key, value) in rows.filter_map(|row| row.value(self.by?).zip(row.value(self.value))) {
            groups.entry(key).or_default().push(value);
        }
        let entry = |(key, values): (Cell, Vec<Cell>)| match key {
            Cell::Integer(integer) => (Cell::Text(integer.to_string()), self.of(values)),
            text => (text, self.of(values)),
        };
        if groups.is_empty() { Cell::Null } else { Cell::Map(groups.into_iter().map(entry).collect()) }
    }

    /// The result for some values, the latest first.
    fn of(&self, mut values: Vec<Cell>) -> Cell {
        let (count, float) = (values.len(), |value: f64| Cell::Float64(value.to_bits()));
        match self.function {
            "count" => Cell::Integer(count as i128),
            "distinct" => Cell::Integer(values.iter().collect::<BTreeSet<_>>().len() as i128),
            "sum" if matches!(self.value, "amount" | "share") => float(sum(&values)),
            "sum" => {
                let sum: i128 = values.iter().map(|value| value.finite().0).sum();
                if self.value == "price" || i64::try_from(sum).is_ok() {
                    Cell::Integer(sum)
                } else {
                    Cell::Null
                }
            }
            _ if count == 0 => Cell::Null,
            "avg" => float(
                Some(sum(&values)).filter(|sum| !sum.is_nan()).map_or(f64::NAN, |sum| sum / count as f64),
            ),
            "variance" if values.iter().any(|value| !value.float().is_finite()) => float(f64::NAN),
            "variance" => float(
                exact::spread(&values.iter().map(Cell::finite).collect::<Vec<_>>()) / (count * count) as f64,
            ),
            "min" => values.into_iter().min_by(Cell::order).expect("not empty"),
            "max" => values.into_iter().max_by(Cell::order).expect("not empty"),
            "percentile" => {
                values.sort_by(Cell::order);
                float(exact::eight_bits(values[(self.argument * count).div_ceil(100).max(1) - 1].float()))
            }
            "last_k" => {
                let mut seen = BTreeSet::new();
                let listed = values.into_iter().filter(|value| !self.is_unique || seen.insert(value.clone()));
                Cell::List(listed.take(self.argument).collect())
            }
            "mode" => most_frequent(values).next().expect("not empty").0,
            "top_k" => {
                Cell::List(most_frequent(values).take(self.argument).map(|(value, _)| value).collect())
            }
            "histogram" => {
                let entry = |(value, count): (Cell, i128)| match value {
                    Cell::Integer(integer) => (Cell::Text(integer.to_string()), Cell::Integer(count)),
                    text => (text, Cell::Integer(count)),
                };
                Cell::Map(most_frequent(values).take(self.argument).map(entry).collect())
            }
            other => unreachable!("no function is `{other}`"),
        }
    }
}

fn most_frequent(values: Vec<Cell>) -> impl Iterator<Item = (Cell, i128)> {
    let mut counts: BTreeMap<Cell, i128> = BTreeMap::new();
    values.into_iter().for_each(|value| *counts.entry(value).or_default() += 1);
    let mut counts: Vec<(Cell, i128)> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| -count);
    counts.into_iter()
}

fn sum(values: &[Cell]) -> f64 {
    let others = values.iter().map(Cell::float).filter(|value| !value.is_finite());
    match others.reduce(|sum, value| sum + value) {
        Some(sum) if sum.is_nan() => f64::NAN,
        Some(infinity) => infinity,
        None => exact::sum(&values.iter().map(Cell::finite).collect::<Vec<_>>()),
    }
}

impl Cell {
    fn float(&self) -> f64 {
        match self {
            Self::Integer(value) => *value as f64,
            Self::Float64(bits) => f64::from_bits(*bits),
            Self::Float32(bits) => f32::from_bits(*bits).into(),
            other => unreachable!("{other:?} is no number"),
        }
    }

    fn finite(&self) -> exact::Finite {
        if let Self::Integer(value) = self { (*value, 0) } else { exact::finite(self.float()) }
    }

    fn order(&self, other: &Self) -> Ordering {
        if let Self::Integer(_) | Self::Text(_) = self {
            self.cmp(other)
        } else {
            self.float().total_cmp(&other.float())
        }
    }
}
