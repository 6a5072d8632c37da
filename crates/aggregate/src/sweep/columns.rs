//! The values of the events of many keys, in the forms that their functions need.

use std::hash::Hash;

use arrow::{
    array::{Array, ArrayRef},
    buffer::{NullBuffer, ScalarBuffer},
    row::Rows,
};
use foldhash::HashMap;
use lineate_segment::{schema::arrow_type, versions::EventIds};
use lineate_types::AggregateFunction::{Avg, Distinct, LastK, Max, Min, Percentile, Sum, Variance};

use crate::{
    Error, Result, Windows,
    percentile::bin_of,
    value_bytes::ValueBytes,
    words::{WordType, words_of},
};

/// The inputs and ids of some rows, which may belong to many keys.
#[derive(Debug)]
pub struct EventColumns {
    pub(super) inputs: Vec<InputColumn>,
    pub(super) ids: Option<EventIds>,
    pub(super) tie_breakers: Option<Rows>,
}

/// The values of an input. A form is only present if a function needs it.
#[derive(Debug)]
pub(super) struct InputColumn {
    /// Null where an event is skipped.
    pub(super) nulls: Option<NullBuffer>,
    pub(super) words: Option<(WordType, ScalarBuffer<i64>)>,
    /// For `last_k`.
    pub(super) bytes: Option<ValueBytes>,
    /// For `distinct`: the number of the value of each row, and how many numbers there are.
    pub(super) numbers: Option<(Vec<u32>, usize)>,
    /// For percentiles: the position of the bin of each row, and the bins in ascending order.
    pub(super) bins: Option<(Vec<u32>, Vec<i64>)>,
}

impl EventColumns {
    /// Takes a column for each of [`Windows::inputs`], and the columns that identify an event beside its key and time. Without `ids`,
    /// every row is an event.
    ///
    /// # Errors
    /// The columns do not have the types of the inputs, or an id is not a single value.
    pub fn new(windows: &Windows, inputs: &[ArrayRef], ids: Option<&[ArrayRef]>) -> Result<Self> {
        let expected = windows.inputs().iter().map(|input| arrow_type(input.data_type()));
        if !expected.eq(inputs.iter().map(|column| column.data_type().clone())) {
            return Err(Error::Mismatch(
                "the columns of events do not have the types of the inputs".to_owned(),
            ));
        }
        let tie_breakers = windows.tie_breakers().keys(inputs)?;
        let ids = ids.map(EventIds::of).transpose().map_err(|cause| Error::Mismatch(cause.to_string()))?;
        let inputs =
            windows.aggregated_inputs().iter().zip(inputs).enumerate().map(|(position, (input, column))| {
                InputColumn::of(windows, position, WordType::of(input.data_type()), column)
            });
        Ok(Self { inputs: inputs.collect::<Result<_>>()?, ids, tie_breakers })
    }
}

impl InputColumn {
    fn of(windows: &Windows, input: usize, word_type: Option<WordType>, column: &dyn Array) -> Result<Self> {
        let functions =
            || windows.outputs().iter().filter(|output| output.input == input).map(|output| output.function);
        let has_words = functions()
            .any(|function| matches!(function, Sum | Avg | Variance | Min | Max | Percentile { .. }));
        let words = word_type.filter(|_| has_words).zip(has_words.then(|| words_of(column)).transpose()?);
        let has_bytes = functions().any(|function| matches!(function, Distinct | LastK { .. }));
        let bytes = has_bytes.then(|| ValueBytes::of(column)).transpose()?;
        let numbers =
            bytes.as_ref().filter(|_| functions().any(|function| function == Distinct)).map(|bytes| {
                let (numbers, distinct) = numbered((0..column.len()).map(|row| bytes.get(row)));
                (numbers, distinct.len())
            });
        let has_bins = functions().any(|function| matches!(function, Percentile { .. }));
        let bins = words.as_ref().filter(|_| has_bins).map(|(word_type, words)| bins(*word_type, words));
        let nulls = column.nulls().filter(|nulls| nulls.null_count() > 0).cloned();
        Ok(Self { nulls, words, bytes, numbers, bins })
    }
}

/// Returns the position of the bin of each word, and the distinct bins in ascending order.
fn bins(word_type: WordType, words: &[i64]) -> (Vec<u32>, Vec<i64>) {
    let (mut numbers, distinct) = numbered(words.iter().map(|word| bin_of(word_type.float(*word))));
    let mut sorted = distinct.clone();
    sorted.sort_unstable();
    let positions: Vec<usize> =
        distinct.iter().map(|bin| sorted.partition_point(|other| other < bin)).collect();
    for number in &mut numbers {
        *number = *positions.get(*number as usize).expect("invariant: each number has a bin") as u32;
    }
    (numbers, sorted)
}

/// Returns the number of each value, and the distinct values in the order of their numbers.
fn numbered<T: Copy + Eq + Hash>(values: impl Iterator<Item = T>) -> (Vec<u32>, Vec<T>) {
    let (mut numbers, mut distinct) = (HashMap::default(), Vec::new());
    let number_of = |value: T| {
        *numbers.entry(value).or_insert_with(|| {
            distinct.push(value);
            distinct.len() as u32 - 1
        })
    };
    (values.map(number_of).collect(), distinct)
}
