//! Numbers the texts of the rows that lists of keys have found. A pool can then count numbers, instead of copying and hashing a text for
//! each element.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, Int32Array},
    buffer::{BooleanBuffer, NullBuffer},
};
use lineate_segment::text_numbers::TextNumbers;

/// The position of an array, and a row of it.
type Place = (usize, usize);

const NUMBERED: &str = "invariant: each row has a number, and each number a row";

/// The distinct texts of some arrays, numbered in ascending order from 1. A null has 0.
pub(super) struct NumberedTexts {
    /// For each array, the number of each row.
    numbers: Vec<Vec<i32>>,
    /// A row with each number.
    places: Vec<Place>,
}

impl NumberedTexts {
    /// Takes arrays of texts. The first row of the first one is null.
    pub(super) fn of(arrays: &[&dyn Array]) -> Self {
        let mut known = TextNumbers::<&[u8]>::default();
        let mut distinct: Vec<(&str, usize, Place)> = Vec::new();
        let mut numbers: Vec<Vec<i32>> = Vec::with_capacity(arrays.len());
        for (position, array) in arrays.iter().enumerate() {
            let mut of_array = Vec::with_capacity(array.len());
            for (row, text) in array.as_string::<i32>().iter().enumerate() {
                let Some(text) = text else {
                    of_array.push(0);
                    continue;
                };
                let number = known.number_of(text.as_bytes()) as usize + 1;
                if number > distinct.len() {
                    distinct.push((text, number, (position, row)));
                }
                of_array.push(number as i32);
            }
            numbers.push(of_array);
        }
        distinct.sort_unstable();
        let (mut ascending, mut places) = (vec![0_i32; distinct.len() + 1], vec![(0, 0)]);
        for (_, number, place) in distinct {
            *ascending.get_mut(number).expect(NUMBERED) = places.len() as i32;
            places.push(place);
        }
        for number in numbers.iter_mut().flatten() {
            *number = *ascending.get(*number as usize).expect(NUMBERED);
        }
        Self { numbers, places }
    }

    /// Returns the numbers of so many elements, given the place of each that has one. The others are null.
    pub(super) fn column(&self, elements: usize, placed: impl Iterator<Item = (usize, Place)>) -> ArrayRef {
        let mut column = vec![0_i32; elements];
        for (element, (array, row)) in placed {
            let number = self.numbers.get(array).and_then(|numbers| numbers.get(row));
            *column.get_mut(element).expect(NUMBERED) = *number.expect(NUMBERED);
        }
        let has_text = |element: usize| column.get(element) != Some(&0);
        let nulls =
            column.contains(&0).then(|| NullBuffer::new(BooleanBuffer::collect_bool(elements, has_text)));
        Arc::new(Int32Array::new(column.into(), nulls))
    }

    /// Returns a place with the text of each number.
    pub(super) fn places(&self, numbers: &Int32Array) -> Vec<Place> {
        numbers.iter().map(|number| *self.places.get(number.unwrap_or(0) as usize).expect(NUMBERED)).collect()
    }
}
