//! Collects the values of a column, and describes them.

use std::cmp::Reverse;

use arrow::array::{Array, ArrayRef};
use foldhash::HashMap;

use crate::{
    Bins, Counts, Kind, Result,
    bins::{STEPS, Shape},
};

/// The memory of a distinct text beside its bytes.
const TEXT_OVERHEAD_BYTES: usize = 64;
/// Sums are made of parts with so many values, which keeps their error small.
const SUMMED_VALUES: usize = 1_024;

/// The values of a column so far: all ordered ones, or each distinct text once.
#[derive(Debug)]
pub struct Values {
    kind: Kind,
    rows: u64,
    missing: u64,
    keys: Vec<i64>,
    texts: HashMap<Box<[u8]>, u64>,
    text_bytes: usize,
}

/// What the values of a column look like.
#[derive(Debug, Clone)]
pub struct Profile {
    /// Its bins.
    pub bins: Bins,
    /// Its rows in them.
    pub counts: Counts,
    /// The least and the greatest value, if there are numbers.
    pub extremes: Option<(f64, f64)>,
    /// Their mean.
    pub mean: Option<f64>,
    /// Their sample standard deviation, if there are several.
    pub deviation: Option<f64>,
    /// The exact least and greatest value, or the number of distinct texts, for people.
    pub range: Option<String>,
}

/// The counts, range and mean of a [`Profile`], in constant memory.
#[derive(Debug)]
pub struct Summary {
    kind: Kind,
    extremes: Option<(i64, i64)>,
    /// All rows.
    pub rows: u64,
    /// The rows without a value.
    pub missing: u64,
    /// The mean, if there are numbers.
    pub mean: Option<f64>,
}

impl Summary {
    /// No rows.
    pub fn new(kind: Kind) -> Self {
        Self { kind, extremes: None, rows: 0, missing: 0, mean: None }
    }

    /// Adds the rows of a column, and returns its ordered values. Dates are in days, and other times in microseconds.
    ///
    /// # Errors
    /// It cannot be read as values of this kind.
    pub fn add(&mut self, column: &ArrayRef) -> Result<Vec<f64>> {
        let kind = self.kind;
        let mut part = Values::new(if kind.is_ordered() { kind } else { Kind::Nested });
        part.add(column)?;
        self.rows += part.rows;
        self.missing += part.missing;
        let Some((&low, &high)) = part.keys.iter().min().zip(part.keys.iter().max()) else {
            return Ok(Vec::new());
        };
        let (least, greatest) = self.extremes.unwrap_or((low, high));
        self.extremes = Some((least.min(low), greatest.max(high)));
        if kind.is_number() {
            let (mean, _) = moments(kind, &part.keys, kind.number(low).abs().max(kind.number(high).abs()));
            let weight = part.keys.len() as f64 / (self.rows - self.missing) as f64;
            self.mean = Some(self.mean.unwrap_or(0.0) * (1.0 - weight) + mean * weight);
        }
        Ok(part.keys.iter().map(|key| kind.number(*key)).collect())
    }

    /// The least and the greatest value, for people.
    pub fn range(&self) -> Option<(String, String)> {
        self.extremes.map(|(least, greatest)| (self.kind.shown(least), self.kind.shown(greatest)))
    }
}

impl Values {
    /// No values.
    pub fn new(kind: Kind) -> Self {
        Self { kind, rows: 0, missing: 0, keys: Vec::new(), texts: HashMap::default(), text_bytes: 0 }
    }

    /// Adds the rows of a column.
    ///
    /// # Errors
    /// It cannot be read as values of this kind.
    pub fn add(&mut self, column: &ArrayRef) -> Result<()> {
        let Self { kind, rows, missing, keys, texts, text_bytes } = self;
        *rows += column.len() as u64;
        match kind {
            Kind::Nested | Kind::Null => *missing += column.logical_null_count() as u64,
            Kind::Text | Kind::Bytes => kind.texts(column, |text| {
                let Some(text) = text else { return *missing += 1 };
                if let Some(count) = texts.get_mut(text) {
                    *count += 1;
                } else {
                    *text_bytes += text.len() + TEXT_OVERHEAD_BYTES;
                    texts.insert(text.into(), 1);
                }
            })?,
            _ => kind.keys(column, |key| match key {
                Some(key) => keys.push(key),
                None => *missing += 1,
            })?,
        }
        Ok(())
    }

    /// Makes room for so many more rows at once.
    pub fn reserve(&mut self, rows: usize) {
        if self.kind.is_ordered() {
            self.keys.reserve_exact(rows);
        }
    }

    /// The memory that the values take.
    pub fn bytes(&self) -> usize {
        size_of_val(self.keys.as_slice()) + self.text_bytes
    }

    /// Describes the values.
    pub fn finish(self) -> Profile {
        match self.kind {
            Kind::Nested | Kind::Null => {
                let counts = Counts { missing: self.missing, bins: vec![self.rows - self.missing] };
                Profile::of(Bins { kind: self.kind, shape: Shape::Whole }, counts)
            }
            Kind::Text | Kind::Bytes => self.of_texts(),
            _ => self.of_keys(),
        }
    }

    fn of_keys(self) -> Profile {
        let Self { kind, missing, mut keys, .. } = self;
        keys.sort_unstable();
        let bins = Bins::of_keys(kind, &keys);
        let mut ends = vec![0];
        if let Shape::Ranges { edges, .. } = &bins.shape {
            for edge in edges {
                ends.extend([
                    keys.partition_point(|key| key < edge),
                    keys.partition_point(|key| key <= edge),
                ]);
            }
        }
        ends.push(keys.len());
        let counts = ends.iter().zip(ends.iter().skip(1)).map(|(start, end)| (end - start) as u64);
        let profile = Profile::of(bins, Counts { missing, bins: counts.collect() });
        let Some((&least, &greatest)) = keys.first().zip(keys.last()) else { return profile };
        let range = Some(format!("{} … {}", kind.shown(least), kind.shown(greatest)));
        if !kind.is_number() {
            return Profile { range, ..profile };
        }
        let extremes = (kind.number(least), kind.number(greatest));
        let (mean, deviation) = moments(kind, &keys, extremes.0.abs().max(extremes.1.abs()));
        Profile { range, extremes: Some(extremes), mean: Some(mean), deviation, ..profile }
    }

    fn of_texts(self) -> Profile {
        let Self { kind, rows, missing, texts, .. } = self;
        let distinct = texts.len();
        let mut frequent: Vec<_> = texts.into_iter().map(|(text, count)| (Reverse(count), text)).collect();
        if distinct > STEPS {
            frequent.select_nth_unstable(STEPS);
            frequent.truncate(STEPS);
        }
        frequent.sort_unstable();
        let (mut counts, values): (Vec<u64>, Vec<Box<[u8]>>) =
            frequent.into_iter().map(|(Reverse(count), text)| (count, text)).unzip();
        counts.push(rows - missing - counts.iter().sum::<u64>());
        let places = values.iter().cloned().zip(0..).collect();
        let bins = Bins { kind, shape: Shape::Values { values, places, is_complete: distinct <= STEPS } };
        let range = (distinct > 0).then(|| format!("{distinct} distinct"));
        Profile { range, ..Profile::of(bins, Counts { missing, bins: counts }) }
    }
}

impl Profile {
    fn of(bins: Bins, counts: Counts) -> Self {
        Self { bins, counts, extremes: None, mean: None, deviation: None, range: None }
    }
}

/// The mean and the sample standard deviation of keys. They are summed as distances from the middle one, and scaled if they are huge.
fn moments(kind: Kind, keys: &[i64], largest: f64) -> (f64, Option<f64>) {
    let scale = if largest > 1e100 { 2_f64.powi(-600) } else { 1.0 };
    let middle = keys.get(keys.len() / 2).map_or(0.0, |key| kind.number(*key) * scale);
    let offset = |key: &i64| kind.number(*key) * scale - middle;
    let (count, parts) = (keys.len() as f64, keys.chunks(SUMMED_VALUES));
    let mean = parts.clone().map(|part| part.iter().map(offset).sum::<f64>()).sum::<f64>() / count;
    let squares = parts.map(|part| part.iter().map(|key| (offset(key) - mean).powi(2)).sum::<f64>());
    let deviation = (keys.len() > 1).then(|| (squares.sum::<f64>() / (count - 1.0)).sqrt() / scale);
    ((middle + mean) / scale, deviation)
}
