//! Averages the values that a list of keys has found. Each average is that of the aggregate `avg`.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, Float64Array, Float64Builder, ListBuilder},
    datatypes::{DataType as ArrowType, Float32Type, Float64Type, Int32Type, Int64Type},
};

use crate::{
    Scalar,
    exact::{Number, Sum},
};

/// Returns the average of each group of consecutive values, given the lengths of the groups. Null values are skipped, and a group without
/// others has null.
///
/// Numbers have a `float64`. Vectors and lists have a list with the average of each component; it is null if their lengths differ, or if a
/// component is null. Returns `None` for other types.
pub fn pooled_averages(values: &ArrayRef, lengths: impl Iterator<Item = usize>) -> Option<ArrayRef> {
    let mut end = 0;
    let groups = lengths.map(|length| {
        end += length;
        (end - length..end).filter(move |row| values.is_valid(*row))
    });
    let mut sums = Vec::new();
    let Some(components) = components(values) else {
        let numbers = Numbers::of(values)?;
        let mut averages = Vec::new();
        for rows in groups {
            let count = numbers.add_up(rows.map(|row| row..row + 1), &mut sums);
            averages.push(count.zip(sums.first()).and_then(|(count, sum)| average(sum, count)));
        }
        return Some(Arc::new(Float64Array::from(averages)));
    };
    let (numbers, mut averages) = (Numbers::of(components)?, ListBuilder::new(Float64Builder::new()));
    for rows in groups {
        match numbers.add_up(rows.map(|row| components_of(values, row)), &mut sums) {
            Some(count) => averages.append_value(sums.iter().map(|sum| average(sum, count))),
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
}

impl<'a> Numbers<'a> {
    fn of(column: &'a ArrayRef) -> Option<Self> {
        let values = match column.data_type() {
            ArrowType::Int32 => Values::Int32(column.as_primitive::<Int32Type>().values()),
            ArrowType::Int64 => Values::Int64(column.as_primitive::<Int64Type>().values()),
            ArrowType::Float32 => Values::Float32(column.as_primitive::<Float32Type>().values()),
            ArrowType::Float64 => Values::Float64(column.as_primitive::<Float64Type>().values()),
            _ => return None,
        };
        Some(Self { column, values })
    }

    /// Replaces `sums` by those of each component of some vectors, and counts the vectors. Returns `None` if they have no average.
    fn add_up(&self, vectors: impl Iterator<Item = Range<usize>>, sums: &mut Vec<Sum>) -> Option<u64> {
        let (mut count, nulls) = (0, self.column.nulls());
        sums.clear();
        for vector in vectors {
            if count == 0 {
                sums.resize_with(vector.len(), Sum::default);
            }
            let has_null = nulls.is_some_and(|nulls| vector.clone().any(|place| nulls.is_null(place)));
            if has_null || vector.len() != sums.len() {
                return None;
            }
            match self.values {
                Values::Int32(all) => add(sums, all.get(vector)?, |value| Number::of_integer(value.into())),
                Values::Int64(all) => add(sums, all.get(vector)?, Number::of_integer),
                Values::Float32(all) => add(sums, all.get(vector)?, |value| Number::of_float(value.into())),
                Values::Float64(all) => add(sums, all.get(vector)?, Number::of_float),
            }
            count += 1;
        }
        (count > 0).then_some(count)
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

fn add<T: Copy>(sums: &mut [Sum], values: &[T], number: impl Fn(T) -> Number) {
    for (sum, value) in sums.iter_mut().zip(values) {
        sum.add(number(*value));
    }
}

fn average(sum: &Sum, count: u64) -> Option<f64> {
    match sum.average(count) {
        Scalar::Float64(average) => Some(average),
        _ => None,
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
