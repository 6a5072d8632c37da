//! Profiles one column in one pass and in bounded memory. Counts, range and mean are those of SQL's `profile`, from
//! `lineate-statistics`. Only the histogram is made here, from a sample.

use std::{cmp::Reverse, collections::BTreeMap};

use arrow::{
    array::{Array, ArrayRef},
    datatypes::{DataType, Field},
};
use lineate_intake::values;
use lineate_statistics::{Kind, Summary};
use lineate_types::TimestampUs;

/// The most values in the sample.
const SAMPLED: usize = 100_000;
/// About so many bins are used for numbers.
const BINS: f64 = 24.0;
/// The most frequent texts that get a bin.
const CATEGORIES: usize = 12;
/// Texts are compared by so many characters.
const TEXT_CHARACTERS: usize = 200;

/// What the values of a column look like.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Profile {
    /// The number of rows.
    pub rows: u64,
    /// The rows with a null, a NaN or an infinity.
    pub missing: u64,
    /// The least and the greatest number or time.
    pub range: Option<(String, String)>,
    /// The mean of numbers.
    pub mean: Option<f64>,
    /// The number of values in the histogram. It is a random sample if there are more.
    pub sampled: u64,
    /// Ascending ranges of numbers or times, or the most frequent texts. Empty for other types.
    pub bins: Vec<Bin>,
    /// Whether the bins are texts.
    pub is_categorical: bool,
}

/// A part of a histogram.
#[derive(Debug, Clone, PartialEq)]
pub struct Bin {
    /// Its value, or its range. `None` stands for all texts that have no bin.
    pub label: Option<String>,
    /// Where its range begins, for an axis; empty if it has no lower end.
    pub start: String,
    /// The number of its values in the sample.
    pub count: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scale {
    Integers,
    Floats,
    Times,
    Texts,
    Other,
}

/// Takes the values of a column in parts.
pub(super) struct Profiler {
    field: Field,
    scale: Scale,
    summary: Summary,
    numbers: Sample<f64>,
    texts: Sample<String>,
}

/// The values whose pseudo-random numbers are below a limit, which is halved when there are too many.
struct Sample<T> {
    values: Vec<(u64, T)>,
    limit: u64,
    seen: u64,
}

impl Profiler {
    pub(super) fn new(field: &Field) -> Self {
        let scale = match field.data_type() {
            integer if integer.is_integer() => Scale::Integers,
            number if number.is_numeric() => Scale::Floats,
            DataType::Timestamp(..) | DataType::Date32 => Scale::Times,
            DataType::Boolean | DataType::FixedSizeBinary(_) => Scale::Texts,
            text if text.is_string() => Scale::Texts,
            _ => Scale::Other,
        };
        let summary = Summary::new(Kind::of(field.data_type()));
        Self { field: field.clone(), scale, summary, numbers: Sample::new(), texts: Sample::new() }
    }

    pub(super) fn add(&mut self, column: &ArrayRef) -> lineate_node::Result<()> {
        let numbers = self.summary.add(column)?;
        match self.scale {
            Scale::Other => {}
            Scale::Texts => {
                for row in (0..column.len()).filter(|row| column.is_valid(*row)) {
                    self.texts.add(|| {
                        values::text(&self.field, column, row).chars().take(TEXT_CHARACTERS).collect()
                    });
                }
            }
            Scale::Integers | Scale::Floats | Scale::Times => {
                let unit = if *column.data_type() == DataType::Date32 { 86_400e6 } else { 1.0 };
                numbers.into_iter().for_each(|number| self.numbers.add(|| number * unit));
            }
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Profile {
        let Self { scale, summary, numbers, texts, .. } = self;
        let bins = match scale {
            Scale::Texts => categories(texts.into_values()),
            _ => histogram(numbers.into_values(), scale),
        };
        Profile {
            rows: summary.rows,
            missing: summary.missing,
            range: summary.range(),
            mean: summary.mean,
            sampled: bins.iter().map(|bin| bin.count).sum(),
            is_categorical: scale == Scale::Texts,
            bins,
        }
    }
}

impl<T> Sample<T> {
    const fn new() -> Self {
        Self { values: Vec::new(), limit: u64::MAX, seen: 0 }
    }

    fn add(&mut self, value: impl FnOnce() -> T) {
        self.seen += 1;
        // The finalizer of SplitMix64. Every n-th row would not do, because rows are sorted by key and time.
        let mixed = [(30, 0xbf58_476d_1ce4_e5b9), (27, 0x94d0_49bb_1331_11eb), (31, 1)]
            .into_iter()
            .fold(self.seen, |mixed: u64, (shift, factor): (u32, u64)| {
                (mixed ^ (mixed >> shift)).wrapping_mul(factor)
            });
        if mixed <= self.limit {
            self.values.push((mixed, value()));
        }
        if self.values.len() > SAMPLED {
            self.limit /= 2;
            self.values.retain(|(mixed, _)| *mixed <= self.limit);
        }
    }

    fn into_values(self) -> Vec<T> {
        self.values.into_iter().map(|(_, value)| value).collect()
    }
}

fn categories(texts: Vec<String>) -> Vec<Bin> {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    texts.into_iter().for_each(|text| *counts.entry(text).or_default() += 1);
    let mut bins: Vec<Bin> = counts
        .into_iter()
        .map(|(text, count)| Bin { label: Some(text), start: String::new(), count })
        .collect();
    bins.sort_by_key(|bin| Reverse(bin.count));
    let others: u64 = bins.drain(CATEGORIES.min(bins.len())..).map(|bin| bin.count).sum();
    bins.extend((others > 0).then(|| Bin { label: None, start: String::new(), count: others }));
    bins
}

/// Bins of one round width. Values far from all others get a bin without an end.
fn histogram(mut numbers: Vec<f64>, scale: Scale) -> Vec<Bin> {
    numbers.sort_unstable_by(f64::total_cmp);
    let quantile =
        |share: f64| numbers.get((numbers.len().saturating_sub(1) as f64 * share).round() as usize).copied();
    let [Some(least), Some(low), Some(high), Some(greatest)] = [0.0, 0.01, 0.99, 1.0].map(quantile) else {
        return Vec::new();
    };
    let is_far = |distance: f64| high > low && distance > 2.0 * (high - low);
    let low = if is_far(low - least) { low } else { least };
    let high = if is_far(greatest - high) { high } else { greatest };
    let width = round_width(high / BINS - low / BINS, low.abs().max(high.abs()), scale);
    let (first, last) = ((low / width).floor(), (high / width).floor());
    let written = |edge: f64| written(edge, width, scale);
    // The edge as it is written, so that 0.3 is in the bin that begins at 0.3.
    let edges = (0..=(last - first) as usize + 1).map(|step| (first + step as f64) * width);
    let edges: Vec<f64> = edges.map(|edge| written(edge).parse().unwrap_or(edge)).collect();
    let below = |edge: f64| numbers.partition_point(|number| *number < edge) as u64;
    let mut bins = Vec::new();
    if let Some(edge) = edges.first().filter(|edge| below(**edge) > 0) {
        bins.push(Bin {
            label: Some(format!("below {}", written(*edge))),
            start: String::new(),
            count: below(*edge),
        });
    }
    for (from, to) in edges.iter().zip(edges.iter().skip(1)) {
        let label = match scale == Scale::Integers && width == 1.0 {
            true => written(*from),
            false => format!("{} to below {}", written(*from), written(*to)),
        };
        bins.push(Bin { label: Some(label), start: written(*from), count: below(*to) - below(*from) });
    }
    if let Some(edge) = edges.last().filter(|edge| below(**edge) < numbers.len() as u64) {
        let count = numbers.len() as u64 - below(*edge);
        bins.push(Bin { label: Some(format!("{} or more", written(*edge))), start: written(*edge), count });
    }
    bins
}

/// The least round width from `least` on, which floats of this size can still tell apart.
fn round_width(least: f64, size: f64, scale: Scale) -> f64 {
    const MINUTE: f64 = 60e6;
    let least = match scale {
        Scale::Integers => least.max(1.0),
        _ if least == 0.0 => (size / BINS).max(f64::from(u8::from(size == 0.0))),
        _ => least,
    };
    let least = least.max(size * 1e-12).max(1e-300);
    let unit = if scale == Scale::Times { 1_440.0 * MINUTE } else { 1.0 };
    let minutes = [1.0, 5.0, 15.0, 60.0, 180.0, 360.0, 720.0].map(|minutes| minutes * MINUTE);
    let of_day = minutes.into_iter().find(|width| scale == Scale::Times && *width >= least);
    let least_units = if scale == Scale::Times { (least / unit).max(1.0) } else { least };
    let power = 10_f64.powf(least_units.log10().floor());
    let round = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * power).find(|width| *width >= least_units);
    of_day.unwrap_or(round.unwrap_or(10.0 * power) * unit)
}

fn written(edge: f64, width: f64, scale: Scale) -> String {
    if scale == Scale::Times {
        let time = TimestampUs(edge as i64).to_string().replace('T', " ");
        return time.chars().take(if width < 86_400e6 { 16 } else { 10 }).collect();
    }
    let power = width.log10().floor();
    if (-6.0..=15.0).contains(&power) {
        return format!("{:.*}", (-power).max(0.0) as usize, edge + 0.0);
    }
    format!("{edge:.*e}", ((edge.abs().log10().floor() - power) as usize).min(f64::DIGITS as usize + 1))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Float64Array, Int64Array, StringArray, TimestampMicrosecondArray};

    use super::*;

    fn profile(column: impl Array + 'static) -> Profile {
        let mut profiler = Profiler::new(&Field::new("x", column.data_type().clone(), true));
        let column: ArrayRef = Arc::new(column);
        let half = column.len() / 2;
        profiler.add(&column.slice(0, half)).unwrap();
        profiler.add(&column.slice(half, column.len() - half)).unwrap();
        profiler.finish()
    }

    fn filled(profile: &Profile) -> Vec<(&str, u64)> {
        let bins = profile.bins.iter().filter(|bin| bin.count > 0);
        bins.map(|bin| (bin.label.as_deref().unwrap_or("others"), bin.count)).collect()
    }

    #[test]
    fn each_value_is_in_the_bin_that_names_it() {
        let floats = profile(Float64Array::from(vec![Some(0.3), None, Some(f64::NAN), Some(0.0), Some(2.1)]));
        assert_eq!(
            filled(&floats),
            [("0.0 to below 0.1", 1), ("0.3 to below 0.4", 1), ("2.1 to below 2.2", 1)]
        );
        assert_eq!((floats.rows, floats.missing, floats.range), (5, 2, Some(("0".into(), "2.1".into()))));
        assert!(floats.mean.is_some_and(|mean| (mean - 0.8).abs() < 1e-12));
        assert_eq!(filled(&profile(Int64Array::from(vec![3, 1, 3]))), [("1", 1), ("3", 2)]);
        let days =
            profile(TimestampMicrosecondArray::from(vec![0, 20 * 86_400_000_000]).with_timezone("UTC"));
        assert_eq!(filled(&days).first(), Some(&("1970-01-01 to below 1970-01-02", 1)));
    }

    #[test]
    fn outliers_and_odd_numbers_keep_the_bins_few_and_are_counted() {
        let with_outlier =
            profile(Int64Array::from_iter_values((0..1_000).map(|n| n % 10).chain([i64::MAX])));
        assert_eq!(filled(&with_outlier).last(), Some(&("10 or more", 1)));
        assert_eq!(with_outlier.range, Some(("0".into(), i64::MAX.to_string())));
        for numbers in [
            &[f64::MIN, f64::MAX][..],
            &[5e-324, 0.0],
            &[7.0, 7.0],
            &[0.0, 1.0, f64::INFINITY],
            &[1e18, 1e18 + 256.0],
        ] {
            let odd = profile(Float64Array::from(numbers.to_vec()));
            assert!(odd.sampled == 2 && odd.bins.len() < 30, "{numbers:?}: {odd:?}");
        }
        assert_eq!(profile(Float64Array::from(Vec::<f64>::new())), Profile::default());
    }

    #[test]
    fn sample_of_many_texts_keeps_their_shares() {
        let texts = profile((0..400_000).map(|n| Some(["a", "a", "a", "b"][n % 4])).collect::<StringArray>());
        assert!(texts.rows == 400_000 && texts.sampled <= SAMPLED as u64, "{texts:?}");
        assert!((texts.bins[0].count as f64 / texts.sampled as f64 - 0.75).abs() < 0.01, "{texts:?}");
    }
}
