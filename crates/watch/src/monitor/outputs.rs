//! Summarizes what the version with an alias has predicted, window by window.
//!
//! Memory is bounded: it keeps [`WINDOWS`] windows, and in each a few series with a sample of their numbers.

use std::collections::BTreeMap;

use arrow::{
    array::{Array, ArrayRef, AsArray},
    compute::cast,
    datatypes::{DataType, Float64Type},
};
use lineate_node::Node;
use lineate_types::{DurationUs, TimestampUs};

use super::log::{Log, Predictions, Window};
use crate::{Present, Result, blocking};

const WINDOWS: i64 = 30;
/// The items of a list, or the classes, that are returned.
const SERIES: usize = 4;
/// Classes that first occur after so many others are not counted.
const COUNTED_CLASSES: usize = 1_000;
/// The start of a longer text stands for its class.
const CLASS_CHARACTERS: usize = 200;
/// Percentiles of fewer numbers are exact.
const SAMPLED_NUMBERS: usize = 20_000;

/// The outputs of a version in its newest windows. They are values of rows, so they are never recorded.
#[derive(Debug, Default)]
pub struct Outputs {
    /// The start of each window and its number of predictions, oldest first and without a gap. Empty if there is no prediction.
    pub windows: Vec<(TimestampUs, u64)>,
    /// What can be drawn of the outputs.
    pub series: Vec<OutputSeries>,
}

/// One number of the predictions over time.
#[derive(Debug)]
pub struct OutputSeries {
    /// `output`, an item such as `output[2]`, or the share of a class.
    pub name: String,
    /// The mean in each window. `None` if the window has no finite value.
    pub means: Vec<Option<f64>>,
    /// The 10th and the 90th percentile in each window. A share has none.
    pub ranges: Vec<Option<(f64, f64)>>,
}

/// What the predictions so far had.
struct Tally {
    length: DurationUs,
    /// By the number of the window since 1970.
    windows: BTreeMap<i64, WindowTally>,
    /// The position of each class in [`WindowTally::classes`].
    classes: BTreeMap<String, usize>,
}

#[derive(Default)]
struct WindowTally {
    predictions: u64,
    /// By the position in a list, from 1. An output that is one number has position 0.
    numbers: [Numbers; SERIES + 1],
    classes: BTreeMap<usize, u64>,
}

/// The mean of some finite numbers, and an even sample of them.
#[derive(Default)]
struct Numbers {
    count: u64,
    mean: f64,
    sample: Vec<f64>,
    /// How often the sample was halved.
    halvings: u32,
}

/// Reads the windows up to the present one. If they have no prediction, as after a backtest, it reads the whole log for the newest ones.
pub(super) async fn read(node: &Node, log: &Log, present: Present, length: DurationUs) -> Result<Outputs> {
    let begun = Window::before(present.now, length).end;
    let end = TimestampUs(begun.0.saturating_add(length.0));
    let recent = end.saturating_sub(DurationUs(length.0.saturating_mul(WINDOWS)));
    for window in [Window { start: recent, end }, Window { start: TimestampUs::MIN, end: recent }] {
        let predictions = log.open(node, present, window).await?;
        let tally = blocking(move || Tally::of(&predictions, length)).await?;
        if !tally.windows.is_empty() {
            return Ok(tally.summary());
        }
    }
    Ok(Outputs::default())
}

impl Tally {
    /// Blocks.
    fn of(predictions: &Predictions, length: DurationUs) -> Result<Self> {
        let mut tally = Self { length, windows: BTreeMap::new(), classes: BTreeMap::new() };
        predictions.read(|logged| {
            let times = predictions.lookup_times(&logged.rows, logged.names);
            let window_numbers: Vec<i64> = times.iter().map(|time| time.div_euclid(length.0)).collect();
            for number in &window_numbers {
                tally.windows.entry(*number).or_default().predictions += 1;
            }
            let newest = tally.windows.last_key_value().map_or(0, |(number, _)| *number);
            tally.windows = tally.windows.split_off(&newest.saturating_sub(WINDOWS - 1));
            logged.outputs().try_for_each(|column| tally.add(column, &window_numbers))
        })?;
        Ok(tally)
    }

    /// Adds a column of outputs, given the window of each row. Only numbers, lists of numbers, texts and booleans count.
    fn add(&mut self, column: &ArrayRef, window_numbers: &[i64]) -> lineate_node::Result<()> {
        let rows = window_numbers.iter().enumerate().filter(|(row, _)| column.is_valid(*row));
        match column.data_type() {
            DataType::List(item) | DataType::FixedSizeList(item, _) if item.data_type().is_numeric() => {
                let lists = cast(column, &DataType::new_list(DataType::Float64, true))?;
                for (row, number) in rows {
                    let Some(window) = self.windows.get_mut(number) else { continue };
                    let items = lists.as_list::<i32>().value(row);
                    for (numbers, item) in
                        window.numbers.iter_mut().skip(1).zip(items.as_primitive::<Float64Type>())
                    {
                        numbers.add(item.unwrap_or(f64::NAN));
                    }
                }
            }
            DataType::Utf8 | DataType::Boolean => {
                let texts = cast(column, &DataType::Utf8)?;
                for (row, number) in rows {
                    let class = self.position_of(texts.as_string::<i32>().value(row));
                    if let Some((window, class)) = self.windows.get_mut(number).zip(class) {
                        *window.classes.entry(class).or_default() += 1;
                    }
                }
            }
            single if single.is_numeric() => {
                let floats = cast(column, &DataType::Float64)?;
                for (row, number) in rows {
                    let Some(WindowTally { numbers: [numbers, ..], .. }) = self.windows.get_mut(number)
                    else {
                        continue;
                    };
                    numbers.add(floats.as_primitive::<Float64Type>().value(row));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// `None` for a class that is not counted.
    fn position_of(&mut self, text: &str) -> Option<usize> {
        let end = text.char_indices().nth(CLASS_CHARACTERS).map_or(text.len(), |(end, _)| end);
        let class = text.get(..end)?;
        if self.classes.len() < COUNTED_CLASSES && !self.classes.contains_key(class) {
            self.classes.insert(class.to_owned(), self.classes.len());
        }
        self.classes.get(class).copied()
    }

    fn summary(&self) -> Outputs {
        let Some((first, last)) = self.windows.keys().next().zip(self.windows.keys().next_back()) else {
            return Outputs::default();
        };
        let windows: Vec<Option<&WindowTally>> =
            (*first..=*last).map(|number| self.windows.get(&number)).collect();

        // One series for the outputs that are numbers, and one for each of the first items of lists.
        let of_numbers = (0..=SERIES).map(|position| {
            let numbers =
                || windows.iter().map(|window| (*window)?.numbers.get(position).filter(|one| one.count > 0));
            OutputSeries {
                name: if position == 0 { "output".to_owned() } else { format!("output[{position}]") },
                means: numbers().map(|one| Some(one?.mean)).collect(),
                ranges: numbers().map(|one| one?.range()).collect(),
            }
        });
        let of_numbers = of_numbers.filter(|series| series.means.iter().any(Option::is_some));

        // One for the share of each of the most frequent classes.
        let count_in = |window: &WindowTally, class: usize| window.classes.get(&class).copied().unwrap_or(0);
        let total = |class: usize| self.windows.values().map(|window| count_in(window, class)).sum::<u64>();
        let mut classes: Vec<(&String, &usize)> =
            self.classes.iter().filter(|(_, class)| total(**class) > 0).collect();
        classes.sort_by_cached_key(|(_, class)| std::cmp::Reverse(total(**class)));
        let of_classes = classes.into_iter().take(SERIES).map(|(text, class)| {
            let share = |window: &WindowTally| count_in(window, *class) as f64 / window.predictions as f64;
            OutputSeries {
                name: format!("share of “{text}”"),
                means: windows.iter().map(|window| window.map(share)).collect(),
                ranges: vec![None; windows.len()],
            }
        });

        let starts = (*first..=*last).map(|number| TimestampUs(number.saturating_mul(self.length.0)));
        let counts = windows.iter().map(|window| window.map_or(0, |window| window.predictions));
        Outputs { windows: starts.zip(counts).collect(), series: of_numbers.chain(of_classes).collect() }
    }
}

impl Numbers {
    /// Skips NaN and infinities, which the monitor reports.
    fn add(&mut self, number: f64) {
        if !number.is_finite() {
            return;
        }
        if self.count.trailing_zeros() >= self.halvings {
            self.sample.push(number);
        }
        if self.sample.len() == SAMPLED_NUMBERS {
            self.sample = self.sample.iter().copied().step_by(2).collect();
            self.halvings += 1;
        }
        self.count += 1;
        // Each is divided first, because the difference of two large numbers can overflow.
        self.mean += number / self.count as f64 - self.mean / self.count as f64;
    }

    /// The least numbers that 10 % and 90 % of the sample do not exceed.
    fn range(&self) -> Option<(f64, f64)> {
        let mut sorted = self.sample.clone();
        sorted.sort_by(f64::total_cmp);
        let at = |tenths: usize| sorted.get((sorted.len() * tenths).div_ceil(10).checked_sub(1)?).copied();
        at(1).zip(at(9))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_numbers_keep_a_small_and_even_sample() {
        let mut numbers = Numbers::default();
        (0..1_000_000).map(f64::from).chain([f64::NAN, f64::INFINITY]).for_each(|number| numbers.add(number));
        let (low, high) = numbers.range().expect("has numbers");
        assert!(numbers.sample.len() < SAMPLED_NUMBERS);
        assert!((numbers.mean - 499_999.5).abs() < 1e-3, "{}", numbers.mean);
        assert!((low - 100_000.0).abs() < 200.0 && (high - 900_000.0).abs() < 200.0, "{low} {high}");
    }
}
