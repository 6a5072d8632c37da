//! Recognises embeddings: lists of floats that all have the same length.
//!
//! A vector refuses later lists of another length. So short lists, which can have one length by chance, also need a name that says so.

use arrow::{
    array::{Array, ArrayRef, AsArray, GenericListArray, OffsetSizeTrait},
    datatypes::DataType as ArrowType,
};
use lineate_types::{DataType, limits};

use super::names;
use crate::text::Cell;

/// From this length on, the name does not matter.
const TELLING_LENGTH: usize = 8;
/// Words in the names of embeddings.
const WORDS: [&str; 7] = ["embedding", "embeddings", "emb", "embed", "vector", "vec", "factors"];

/// What the values of a column have shown about being embeddings.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Lists {
    count: u64,
    /// The length of the first one.
    length: Option<usize>,
    /// Whether a value is no list of numbers, has a null, or has another length.
    has_other: bool,
    /// Whether there are floats. Lists of ids have none.
    has_floats: bool,
}

impl Lists {
    /// Adds a value of a text file.
    pub(super) fn see_cell(&mut self, cell: Cell<'_>) {
        if self.has_other {
            return;
        }
        let text = match cell {
            Cell::Field { text, .. } | Cell::Number(text) => text,
            Cell::Json(raw) => raw.get(),
        };
        match serde_json::from_str::<Vec<f64>>(text) {
            Ok(numbers) => self.see(numbers.len(), numbers.iter().any(|number| number.fract() != 0.0)),
            Err(_) => self.has_other = true,
        }
    }

    /// Adds values of a file with types.
    pub(super) fn see_array(&mut self, array: &ArrayRef) {
        match array.data_type() {
            ArrowType::List(_) => self.see_lists(array.as_list::<i32>()),
            ArrowType::LargeList(_) => self.see_lists(array.as_list::<i64>()),
            _ => self.has_other |= array.logical_null_count() < array.len(),
        }
    }

    fn see_lists<Offset: OffsetSizeTrait>(&mut self, lists: &GenericListArray<Offset>) {
        self.has_other |= !lists.value_type().is_floating();
        for list in lists.iter().flatten() {
            if self.has_other {
                return;
            }
            self.has_other = list.null_count() > 0;
            self.see(list.len(), true);
        }
    }

    fn see(&mut self, length: usize, has_floats: bool) {
        self.add(Self { count: 1, length: Some(length), has_other: false, has_floats });
    }

    /// Adds what other values of the column have shown.
    pub(super) fn add(&mut self, other: Self) {
        let differ = self.length.zip(other.length).is_some_and(|(one, two)| one != two);
        self.count += other.count;
        self.length = self.length.or(other.length);
        self.has_other |= other.has_other || differ;
        self.has_floats |= other.has_floats;
    }

    /// The type of a column with this name, if it has embeddings. `found` is the type that it has otherwise.
    pub(super) fn vector(&self, name: &str, found: &DataType) -> Option<DataType> {
        let length = self.length.filter(|_| self.has_floats && !self.has_other)?;
        let is_named = WORDS.iter().any(|word| names::has_word(name, word));
        let is_certain = is_named || (length >= TELLING_LENGTH && self.count > 1);
        let fits = is_certain && (1..=limits::VECTOR_LENGTH as usize).contains(&length);
        // Text does not say how exact its numbers are, and doubles keep all of them.
        let double = !matches!(found, DataType::List(element) if **element == DataType::Float32);
        fits.then_some(DataType::Vector { double, length: length as u32 })
    }
}
