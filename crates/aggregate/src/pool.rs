//! Combines the values that a list of keys has found. Each result is that of an aggregate whose window has these values.

use std::{cmp::Reverse, ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, Float64Builder, Int32Array, ListBuilder},
    buffer::NullBuffer,
    datatypes::{DataType as ArrowType, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type},
};
use lineate_segment::{schema::lineate_type_of, text_numbers::TextNumbers};
use lineate_types::{DataType, Pooling};

use crate::{
    Error, Result, Scalar,
    category::Category,
    exact::{Number, Sum},
    results::ResultColumn,
    value_bytes::ValueBytes,
    words::WordColumn,
};

const IN_COLUMN: &str = "invariant: groups have rows of the values, and each of these has a count";

/// Which rows of a column are combined.
#[derive(Debug, Clone, Copy)]
pub struct PooledGroups<'a> {
    /// The rows of each group. `None` stands for a null list, whose result is null.
    pub rows: &'a [Option<Range<usize>>],
    /// How often each row counts, at least once. `None` means once.
    pub counts: Option<&'a [i64]>,
}

impl PooledGroups<'_> {
    /// Those of some rows that have a value, each with its count.
    fn present(self, rows: Range<usize>, nulls: Option<&NullBuffer>) -> impl Iterator<Item = (usize, i64)> {
        let counts = self.counts;
        rows.filter(move |row| nulls.is_none_or(|nulls| nulls.is_valid(*row)))
            .map(move |row| (row, counts.map_or(1, |counts| *counts.get(row).expect(IN_COLUMN))))
    }
}

/// Returns the result of a pool for each group of values. Null values are skipped.
///
/// # Errors
/// The results are too large, or the pool does not take the values.
pub fn pooled(
    pool: Pooling,
    data_type: &DataType,
    values: &ArrayRef,
    groups: PooledGroups<'_>,
) -> Result<ArrayRef> {
    let mismatch = || Error::Mismatch(format!("the pool `{}` does not take {data_type}", pool.as_str()));
    let result_type = pool.result_type(data_type).ok_or_else(mismatch)?;
    match pool {
        Pooling::Avg => averages(values, groups).ok_or_else(mismatch),
        Pooling::Sum | Pooling::Min | Pooling::Max => {
            pool_words(pool, data_type, &result_type, values, groups)
        }
        Pooling::Distinct | Pooling::Mode | Pooling::Histogram => {
            let results = ResultColumn::new(&result_type, groups.rows.len());
            match small_numbers(values).filter(|_| pool != Pooling::Histogram) {
                Some(numbers) => count_small_numbers(pool, results, numbers, groups),
                None => count_values(pool, data_type, results, values, groups),
            }
        }
        _ => Err(mismatch()),
    }
}

/// Returns the average of each group of consecutive values, given the lengths of the groups. Null values are skipped, and a group without
/// others has null. Returns `None` unless the values are numbers, or vectors or lists of numbers.
pub fn pooled_averages(values: &ArrayRef, lengths: impl Iterator<Item = usize>) -> Option<ArrayRef> {
    let (mut rows, mut start) = (Vec::new(), 0);
    for length in lengths {
        rows.push(Some(start..start + length));
        start += length;
    }
    averages(values, PooledGroups { rows: &rows, counts: None })
}

/// Computes `sum`, `avg`, `min` or `max` of single values.
fn pool_words(
    pool: Pooling,
    data_type: &DataType,
    result_type: &DataType,
    values: &ArrayRef,
    groups: PooledGroups<'_>,
) -> Result<ArrayRef> {
    let column = WordColumn::of(data_type, values.as_ref())?;
    let word = |row: usize| *column.words.get(row).expect(IN_COLUMN);
    let result = |rows: Range<usize>| {
        let present = groups.present(rows, values.nulls());
        match pool {
            Pooling::Min => present.map(|(row, _)| word(row)).min().map(|least| column.scalar(least)),
            Pooling::Max => present.map(|(row, _)| word(row)).max().map(|most| column.scalar(most)),
            _ => {
                let (mut sum, mut count) = (Sum::default(), 0_u64);
                for (row, times) in present {
                    column.add_to(&mut sum, word(row), times);
                    count += times.unsigned_abs();
                }
                Some(if pool == Pooling::Avg {
                    sum.average(count, column.scale())
                } else {
                    sum.total(result_type)
                })
            }
        }
    };
    let mut results = ResultColumn::new(result_type, groups.rows.len());
    for rows in groups.rows {
        results.push(rows.clone().and_then(result).unwrap_or(Scalar::Null));
    }
    results.finish()
}

/// Returns the values if each is an `int32` from zero up to their number, such as the number of a text.
fn small_numbers(values: &ArrayRef) -> Option<&Int32Array> {
    let numbers = values.as_primitive_opt::<Int32Type>()?;
    let greatest = numbers.values().iter().copied().map(i32::cast_unsigned).max()?;
    ((greatest as usize) < numbers.len()).then_some(numbers)
}

/// Computes `distinct` or `mode` of [`small_numbers`], which need no hashing.
fn count_small_numbers(
    pool: Pooling,
    mut results: ResultColumn,
    numbers: &Int32Array,
    groups: PooledGroups<'_>,
) -> Result<ArrayRef> {
    const SMALL: &str = "invariant: there is a count for each small number";
    let mut counts: Vec<u64> = vec![0; numbers.len()];
    for rows in groups.rows {
        let Some(rows) = rows else {
            results.push(Scalar::Null);
            continue;
        };
        // A count above its inverted number, so that the least number wins a tie.
        let (mut distinct, mut best) = (0_i64, 0_u128);
        for (row, times) in groups.present(rows.clone(), numbers.nulls()) {
            let number = numbers.value(row).cast_unsigned();
            let count = counts.get_mut(number as usize).expect(SMALL);
            distinct += i64::from(*count == 0);
            *count += times.unsigned_abs();
            best = best.max((u128::from(*count) << u64::BITS) | u128::from(!number));
        }
        for row in rows.clone() {
            *counts.get_mut(numbers.value(row) as usize).expect(SMALL) = 0;
        }
        results.push(match pool {
            Pooling::Distinct => Scalar::Integer(distinct),
            _ if distinct == 0 => Scalar::Null,
            _ => Scalar::Integer(i64::from(!(best as u32))),
        });
    }
    results.finish()
}

/// Computes `distinct`, `mode` or `histogram`.
fn count_values(
    pool: Pooling,
    data_type: &DataType,
    mut results: ResultColumn,
    values: &ArrayRef,
    groups: PooledGroups<'_>,
) -> Result<ArrayRef> {
    const NUMBERED: &str = "invariant: each numbered value has a count";
    let bytes = ValueBytes::of(values.as_ref())?;
    let mut numbers = TextNumbers::<&[u8]>::default();
    // The count of each value in the current group, by its number.
    let mut counts: Vec<u64> = vec![0; values.len()];
    // The number and a row of each value of the group.
    let mut seen: Vec<(usize, usize)> = Vec::new();
    let mut ranked: Vec<(Reverse<u64>, Category<'_>)> = Vec::new();
    for rows in groups.rows {
        for (row, times) in groups.present(rows.clone().unwrap_or_default(), values.nulls()) {
            let number = numbers.number_of(bytes.get(row)) as usize;
            let count = counts.get_mut(number).expect(NUMBERED);
            if *count == 0 {
                seen.push((number, row));
            }
            *count += times.unsigned_abs();
        }
        ranked.clear();
        for (number, row) in seen.drain(..) {
            let count = std::mem::take(counts.get_mut(number).expect(NUMBERED));
            ranked.push((Reverse(count), Category::of(data_type, bytes.get(row))));
        }
        match pool {
            Pooling::Distinct if rows.is_none() => results.push(Scalar::Null),
            Pooling::Distinct => results.push(Scalar::Integer(ranked.len() as i64)),
            Pooling::Mode => {
                results.push_counted(ranked.iter().min().map(|(count, value)| (*value, count.0)).into_iter());
            }
            _ => {
                ranked.sort_unstable();
                results.push_counted(ranked.iter().map(|(count, value)| (*value, count.0)));
            }
        }
    }
    results.finish()
}

/// Computes `avg`. Numbers have a `float64`. Vectors and lists have a list with the average of each component; it is null if their lengths
/// differ, or if a component is null. Returns `None` for other types.
fn averages(values: &ArrayRef, all: PooledGroups<'_>) -> Option<ArrayRef> {
    let Some(components) = components(values) else {
        let data_type = lineate_type_of(values.data_type())?;
        return pool_words(Pooling::Avg, &data_type, &Pooling::Avg.result_type(&data_type)?, values, all)
            .ok();
    };
    let groups = all.rows.iter().map(|rows| all.present(rows.clone().unwrap_or_default(), values.nulls()));
    let mut sums = Vec::new();
    let (numbers, mut averages) = (Numbers::of(components)?, ListBuilder::new(Float64Builder::new()));
    for rows in groups {
        match numbers.add_up(rows.map(|(row, times)| (components_of(values, row), times)), &mut sums) {
            Some(count) => averages.append_value(sums.iter().map(|sum| numbers.average(sum, count))),
            None => averages.append_null(),
        }
    }
    Some(Arc::new(averages.finish()))
}

/// The numbers of a column.
struct Numbers<'a> {
    column: &'a ArrayRef,
    values: Values<'a>,
}

enum Values<'a> {
    Int32(&'a [i32]),
    Int64(&'a [i64]),
    Float32(&'a [f32]),
    Float64(&'a [f64]),
    Decimal { digits: &'a [i128], scale: u8 },
}

impl<'a> Numbers<'a> {
    fn of(column: &'a ArrayRef) -> Option<Self> {
        let values = match column.data_type() {
            ArrowType::Int32 => Values::Int32(column.as_primitive::<Int32Type>().values()),
            ArrowType::Int64 => Values::Int64(column.as_primitive::<Int64Type>().values()),
            ArrowType::Float32 => Values::Float32(column.as_primitive::<Float32Type>().values()),
            ArrowType::Float64 => Values::Float64(column.as_primitive::<Float64Type>().values()),
            ArrowType::Decimal128(_, scale) => Values::Decimal {
                digits: column.as_primitive::<Decimal128Type>().values(),
                scale: u8::try_from(*scale).ok()?,
            },
            _ => return None,
        };
        Some(Self { column, values })
    }

    /// Replaces `sums` by those of each component of some repeated vectors, and counts them. Returns `None` if they have no average.
    fn add_up(&self, vectors: impl Iterator<Item = (Range<usize>, i64)>, sums: &mut Vec<Sum>) -> Option<u64> {
        let (mut count, nulls) = (0, self.column.nulls());
        sums.clear();
        for (vector, times) in vectors {
            if count == 0 {
                sums.resize_with(vector.len(), Sum::default);
            }
            let has_null = nulls.is_some_and(|nulls| vector.clone().any(|place| nulls.is_null(place)));
            if has_null || vector.len() != sums.len() {
                return None;
            }
            match self.values {
                Values::Int32(all) => {
                    add(sums, all.get(vector)?, times, |value| Number::of_integer(value.into()))
                }
                Values::Int64(all) => add(sums, all.get(vector)?, times, Number::of_integer),
                Values::Float32(all) => {
                    add(sums, all.get(vector)?, times, |value| Number::of_float(value.into()))
                }
                Values::Float64(all) => add(sums, all.get(vector)?, times, Number::of_float),
                Values::Decimal { digits, .. } => sums
                    .iter_mut()
                    .zip(digits.get(vector)?)
                    .for_each(|(sum, digits)| sum.add_long(*digits, times)),
            }
            count += times.unsigned_abs();
        }
        (count > 0).then_some(count)
    }

    /// The mean of one component, given its sum.
    fn average(&self, sum: &Sum, count: u64) -> Option<f64> {
        let scale = match self.values {
            Values::Decimal { scale, .. } => Some(scale),
            _ => None,
        };
        match sum.average(count, scale) {
            Scalar::Float64(average) => Some(average),
            _ => None,
        }
    }
}

/// The components of all rows. `None` if the values are neither vectors nor lists.
fn components(values: &ArrayRef) -> Option<&ArrayRef> {
    match values.as_fixed_size_list_opt() {
        Some(vectors) => Some(vectors.values()),
        None => Some(values.as_list_opt::<i32>()?.values()),
    }
}

/// The positions of one row among the [`components`].
fn components_of(values: &ArrayRef, row: usize) -> Range<usize> {
    if let Some(vectors) = values.as_fixed_size_list_opt() {
        let length = vectors.value_length() as usize;
        return row * length..(row + 1) * length;
    }
    let offsets = values.as_list::<i32>().value_offsets();
    let start = |row: usize| *offsets.get(row).expect("invariant: each row has a start and an end") as usize;
    start(row)..start(row + 1)
}

fn add<T: Copy>(sums: &mut [Sum], values: &[T], times: i64, number: impl Fn(T) -> Number) {
    for (sum, value) in sums.iter_mut().zip(values) {
        sum.add_times(number(*value), times);
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{FixedSizeListArray, Int64Array, ListArray, StringArray};

    use super::*;

    fn pooled(values: impl Array + 'static, lengths: &[usize]) -> Option<ArrayRef> {
        pooled_averages(&(Arc::new(values) as ArrayRef), lengths.iter().copied())
    }

    fn lists(rows: &[Option<&[f64]>]) -> ListArray {
        let rows = rows.iter().map(|row| row.map(|row| row.iter().copied().map(Some)));
        ListArray::from_iter_primitive::<Float64Type, _, _>(rows)
    }

    #[test]
    fn numbers_are_added_exactly_and_nulls_are_skipped() {
        let values = Int64Array::from(vec![Some(i64::MAX), Some(3), None, Some(-i64::MAX), None]);
        let found = pooled(values, &[4, 0, 1]).expect("numbers");
        assert_eq!(found.as_primitive::<Float64Type>().iter().collect::<Vec<_>>(), [Some(1.0), None, None]);
        assert!(pooled(StringArray::from(vec!["a"]), &[1]).is_none());
    }

    #[test]
    fn small_numbers_are_counted_like_others() {
        let numbers = vec![Some(3), Some(1), None, Some(1), None, Some(0), Some(3)];
        let values: ArrayRef = Arc::new(Int32Array::from(numbers));
        assert!(small_numbers(&values).is_some());
        let rows = [Some(0..4), None, Some(4..4), Some(4..5), Some(5..7)];
        let counts: &[i64] = &[2, 1, 9, 1, 1, 2, 1];
        let groups = PooledGroups { rows: &rows, counts: Some(counts) };
        for (pool, result_type) in [(Pooling::Mode, DataType::Int32), (Pooling::Distinct, DataType::Int64)] {
            let results = ResultColumn::new(&result_type, rows.len());
            let expected = count_values(pool, &DataType::Int32, results, &values, groups).expect("fits");
            let found = super::pooled(pool, &DataType::Int32, &values, groups).expect("fits");
            assert_eq!(found.to_data(), expected.to_data());
        }
    }

    #[test]
    fn vectors_have_the_average_of_each_component() {
        let large = 2_f32.powi(60);
        let vectors =
            [Some([9.0, 9.0]), Some([large, 1.0]), None, Some([3.0, 1.0]), Some([-large, 4.0]), None];
        let vectors = vectors.map(|vector| vector.map(|vector| vector.map(Some)));
        let vectors = FixedSizeListArray::from_iter_primitive::<Float32Type, _, _>(vectors, 2);
        let found = pooled(vectors.slice(1, 5), &[4, 1]).expect("vectors");
        assert_eq!(found.as_list::<i32>(), &lists(&[Some(&[1.0, 2.0]), None]));
    }

    #[test]
    fn lists_that_do_not_match_have_no_average() {
        let rows =
            [vec![Some(1.0)], vec![Some(1.0), Some(2.0)], vec![None], vec![Some(1.0)], vec![Some(2.0)]];
        let values = ListArray::from_iter_primitive::<Float64Type, _, _>(rows.map(Some));
        let found = pooled(values, &[2, 1, 2]).expect("lists");
        assert_eq!(found.as_list::<i32>(), &lists(&[None, None, Some(&[1.5])]));
    }
}
