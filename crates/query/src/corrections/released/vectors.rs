//! Lengths and distances of vectors from plain sums of squares, which can overflow or underflow. A vector can also be -2.2e-16 away from
//! itself. The engine scales the vectors, and bounds a cosine.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, Float64Array, ListArray},
    buffer::ScalarBuffer,
    compute::cast,
    datatypes::{DataType, Float64Type},
};
use datafusion::{common::utils::take_function_args, error::Result as EngineResult};

/// Takes the arguments of a call and the result of the engine, which has checked them, and whose nulls stay.
type Compute = fn(&[ArrayRef], &ArrayRef) -> EngineResult<ArrayRef>;

/// Returns `None` unless a name is that of such a function.
pub(super) fn function(name: &str) -> Option<Compute> {
    match name {
        "array_distance" => Some(distances),
        "array_normalize" => Some(normalized),
        "cosine_distance" => Some(cosine_distances),
        _ => None,
    }
}

fn cosine_distances(vectors: &[ArrayRef], result: &ArrayRef) -> EngineResult<ArrayRef> {
    of_pairs(vectors, result, |a, b| {
        let (of_a, of_b) = (product(a, a), product(b, b));
        (of_a != 0.0 && of_b != 0.0).then(|| 1.0 - product(a, b) / (of_a.sqrt() * of_b.sqrt()))
    })
}

fn distances(vectors: &[ArrayRef], result: &ArrayRef) -> EngineResult<ArrayRef> {
    of_pairs(vectors, result, |a, b| {
        Some(a.iter().zip(b).map(|(a, b)| (a - b) * (a - b)).sum::<f64>().sqrt())
    })
}

fn normalized(vectors: &[ArrayRef], result: &ArrayRef) -> EngineResult<ArrayRef> {
    let [vectors] = take_function_args("array_normalize", vectors)?;
    let vectors = as_doubles(vectors)?;
    let unit_vector = |row| {
        let vector = result.is_valid(row).then(|| items(&vectors, row))?;
        let length = product(&vector, &vector).sqrt();
        (length != 0.0 || vector.is_empty())
            .then(|| vector.iter().map(|item| Some(item / length)).collect::<Vec<_>>())
    };
    let lists = ListArray::from_iter_primitive::<Float64Type, _, _>((0..result.len()).map(unit_vector));
    Ok(cast(&lists, result.data_type())?)
}

fn of_pairs(
    vectors: &[ArrayRef],
    result: &ArrayRef,
    distance: fn(&[f64], &[f64]) -> Option<f64>,
) -> EngineResult<ArrayRef> {
    let [first, second] = take_function_args("distance", vectors)?;
    let (first, second) = (as_doubles(first)?, as_doubles(second)?);
    let of_row =
        |row| if result.is_valid(row) { distance(&items(&first, row), &items(&second, row)) } else { None };
    Ok(Arc::new((0..result.len()).map(of_row).collect::<Float64Array>()))
}

fn as_doubles(vectors: &ArrayRef) -> EngineResult<ArrayRef> {
    Ok(cast(vectors, &DataType::new_list(DataType::Float64, true))?)
}

fn items(vectors: &ArrayRef, row: usize) -> ScalarBuffer<f64> {
    vectors.as_list::<i32>().value(row).as_primitive::<Float64Type>().values().clone()
}

fn product(a: &[f64], b: &[f64]) -> f64 {
    a.iter().zip(b).fold(0.0, |sum, (a, b)| sum + a * b)
}
