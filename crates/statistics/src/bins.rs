//! The bins of a column, which follow from its reference values, and the counts of any rows in them.

use arrow::array::{Array, ArrayRef};
use foldhash::HashMap;

use crate::{Kind, Result};

/// The edges of numbers are their percentiles, and text has a bin for each of so many values.
pub(crate) const STEPS: usize = 100;

/// The bins of a column.
///
/// Ordered values have one for each edge, so that a frequent value hides no change beside it, and one for each open interval between, below
/// and above the edges. Text has one for each frequent value, and one for all others.
#[derive(Debug, Clone)]
pub struct Bins {
    pub(crate) kind: Kind,
    pub(crate) shape: Shape,
}

#[derive(Debug, Clone)]
pub(crate) enum Shape {
    /// The distinct edges and those of them that are deciles, ascending. Edge `n` has the bin `2n + 1`.
    Ranges { edges: Vec<i64>, deciles: Vec<i64> },
    /// The most frequent values first, the bin of each, and whether the reference has no others.
    Values { values: Vec<Box<[u8]>>, places: HashMap<Box<[u8]>, usize>, is_complete: bool },
    /// One bin for all values.
    Whole,
}

/// One bin, for people.
#[derive(Debug, Clone, PartialEq)]
pub struct Bin {
    /// Such as `7`, `7 < x < 9` or `(others)`.
    pub label: String,
    /// Its lower end, if it has numbers and such an end.
    pub low: Option<f64>,
    /// Its upper end, likewise.
    pub high: Option<f64>,
}

/// How many of some rows are missing, and how many are in each bin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counts {
    /// The rows without a value.
    pub missing: u64,
    /// The rows in each bin.
    pub bins: Vec<u64>,
}

impl Bins {
    /// The bins of sorted keys.
    pub(crate) fn of_keys(kind: Kind, sorted: &[i64]) -> Self {
        let percentile = |step: usize| sorted.get((step * sorted.len()).div_ceil(STEPS).max(1) - 1).copied();
        let distinct = |steps: &mut dyn Iterator<Item = usize>| {
            let mut edges: Vec<i64> = steps.filter_map(percentile).collect();
            edges.dedup();
            edges
        };
        let (edges, deciles) = (distinct(&mut (0..=STEPS)), distinct(&mut (10..STEPS).step_by(10)));
        Self { kind, shape: Shape::Ranges { edges, deciles } }
    }

    /// What the values are compared as.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The counts of no rows.
    pub fn no_rows(&self) -> Counts {
        let bins = match &self.shape {
            Shape::Ranges { edges, .. } => 2 * edges.len() + 1,
            Shape::Values { values, .. } => values.len() + 1,
            Shape::Whole => 1,
        };
        Counts { missing: 0, bins: vec![0; bins] }
    }

    /// Adds the rows of a column to some counts.
    ///
    /// # Errors
    /// The column cannot be read as values of this kind.
    pub fn count(&self, column: &ArrayRef, counts: &mut Counts) -> Result<()> {
        self.visit(column, |bin| counts.add(bin))
    }

    /// Calls `visit` with the bin of each row, or with `None` if its value is missing.
    ///
    /// # Errors
    /// The column cannot be read as values of this kind.
    pub fn visit(&self, column: &ArrayRef, mut visit: impl FnMut(Option<usize>)) -> Result<()> {
        match &self.shape {
            Shape::Ranges { edges, .. } => {
                self.kind.keys(column, |key| visit(key.map(|key| bin_of(edges, key))))
            }
            Shape::Values { values, places, .. } => self.kind.texts(column, |text| {
                visit(text.map(|text| places.get(text).copied().unwrap_or(values.len())));
            }),
            Shape::Whole => {
                let nulls = column.logical_nulls();
                let is_valid = |row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
                (0..column.len()).for_each(|row| visit(is_valid(row).then_some(0)));
                Ok(())
            }
        }
    }

    /// All bins, in order. Nested values have none.
    pub fn described(&self) -> Vec<Bin> {
        let kind = self.kind;
        let number = |edge: Option<i64>| edge.filter(|_| kind.is_number()).map(|edge| kind.number(edge));
        let between = |low: Option<i64>, high: Option<i64>| Bin {
            label: match (low, high) {
                (Some(low), Some(high)) if low == high => kind.shown(low),
                (Some(low), Some(high)) => format!("{} < x < {}", kind.shown(low), kind.shown(high)),
                (Some(low), None) => format!("x > {}", kind.shown(low)),
                (None, Some(high)) => format!("x < {}", kind.shown(high)),
                (None, None) => "(all)".to_owned(),
            },
            low: number(low),
            high: number(high),
        };
        match &self.shape {
            Shape::Ranges { edges, .. } => {
                let (mut bins, mut last) = (Vec::new(), None);
                for edge in edges.iter().copied().map(Some) {
                    bins.extend([between(last, edge), between(edge, edge)]);
                    last = edge;
                }
                bins.push(between(last, None));
                bins
            }
            Shape::Values { values, .. } => {
                let labels = values.iter().map(|value| kind.shown_text(value)).chain(["(others)".to_owned()]);
                labels.map(|label| Bin { label, low: None, high: None }).collect()
            }
            Shape::Whole => Vec::new(),
        }
    }

    /// Joins the bins of ordered values into deciles, each with its upper edge. Other bins stay. Returns the group of each bin, and the label
    /// of each group.
    pub fn deciles(&self) -> (Vec<usize>, Vec<String>) {
        let Shape::Ranges { edges, deciles } = &self.shape else {
            let labels: Vec<String> = self.described().into_iter().map(|bin| bin.label).collect();
            return ((0..labels.len()).collect(), labels);
        };
        let group = |edge: &i64| [deciles.partition_point(|decile| decile < edge); 2];
        let groups = edges.iter().flat_map(group).chain([deciles.len()]).collect();
        let shown = |place: Option<usize>| Some(self.kind.shown(*deciles.get(place?)?));
        let label = |place: usize| match (shown(place.checked_sub(1)), shown(Some(place))) {
            (Some(low), Some(high)) => format!("{low} < x <= {high}"),
            (Some(low), None) => format!("x > {low}"),
            (None, Some(high)) => format!("x <= {high}"),
            (None, None) => "(all)".to_owned(),
        };
        (groups, (0..=deciles.len()).map(label).collect())
    }
}

fn bin_of(edges: &[i64], key: i64) -> usize {
    let below = edges.partition_point(|edge| *edge < key);
    2 * below + usize::from(edges.get(below) == Some(&key))
}

impl Counts {
    /// Counts a row in its bin, or as missing.
    pub fn add(&mut self, bin: Option<usize>) {
        match bin.and_then(|bin| self.bins.get_mut(bin)) {
            Some(count) => *count += 1,
            None => self.missing += 1,
        }
    }

    /// The rows that have a value.
    pub fn values(&self) -> u64 {
        self.bins.iter().sum()
    }

    /// All rows.
    pub fn rows(&self) -> u64 {
        self.values() + self.missing
    }
}
