//! Converts columns to the words that trees store.

use arrow::{
    array::{Array, ArrayRef},
    buffer::NullBuffer,
    datatypes::DataType as ArrowType,
};

use super::{
    row::{Overflow, Row, RowMut},
    shape::{InputShape, Shape},
};
use crate::{
    Error, Result,
    value_bytes::ValueBytes,
    words::{digits_of, words_of},
};

/// The ids and values of some rows. Making it takes no lock, so offers only have to copy.
#[derive(Debug)]
pub struct EventBatch {
    width: usize,
    words: Vec<u64>,
    overflow: Option<Box<Overflow>>,
}

impl EventBatch {
    /// Converts `rows` rows. `inputs` has a column for each of [`Windows::inputs`](crate::Windows::inputs), and `ids` one for each
    /// column of the identity.
    ///
    /// # Errors
    /// The columns do not fit the shape, or have another length.
    pub fn new(shape: &Shape, rows: usize, inputs: &[ArrayRef], ids: &[ArrayRef]) -> Result<Self> {
        let layout = &shape.layout;
        let input_columns = shape.inputs.len() + shape.tie_breakers.inputs;
        let has_columns = inputs.len() == input_columns && ids.len() == shape.id_columns;
        if !has_columns || inputs.iter().chain(ids).any(|column| column.len() != rows) {
            let (inputs, ids) = (input_columns, shape.id_columns);
            return Err(Error::Mismatch(format!("events need {inputs} inputs and {ids} ids of {rows} rows")));
        }
        let mut batch = Self { width: layout.width, words: vec![0; rows * layout.width], overflow: None };
        if layout.has_identity {
            batch.set_ids(shape, ids)?;
        }
        for (input, column) in shape.inputs.iter().zip(inputs) {
            let events = input.treatment.events(column, inputs);
            if events.logical_null_count() < rows {
                batch.for_each_valid(events, |_, mut row| row.set_has(input.position));
            }
            if column.logical_null_count() < rows {
                batch.set_values(shape, input, column)?;
            }
        }
        if let Some((position, keys)) = layout.tie_breaker.zip(shape.tie_breakers.keys(inputs)?) {
            for (words, key) in batch.words.chunks_exact_mut(layout.width).zip(&keys) {
                RowMut { words, overflow: &mut batch.overflow }.set_varying(position, key.data());
            }
        }
        Ok(batch)
    }

    #[inline]
    pub(super) fn row(&self, row: usize) -> Option<Row<'_>> {
        let words = self.words.get(row.checked_mul(self.width)?..)?.get(..self.width)?;
        Some(Row { words, overflow: self.overflow.as_deref() })
    }

    fn set_ids(&mut self, shape: &Shape, ids: &[ArrayRef]) -> Result<()> {
        if ids.iter().any(|column| column.logical_null_count() == column.len()) {
            return Ok(());
        }
        let position = shape.layout.id.start;
        for (number, column) in ids.iter().enumerate() {
            let has_integers = matches!(column.data_type(), ArrowType::Int32 | ArrowType::Int64);
            if has_integers && ids.len() == 1 {
                self.set_words(position, column)?;
            } else if has_integers {
                let (words, hash) = (words_of(column)?, shape.hash_of_pairs(number));
                self.for_each_valid(column, |index, mut row| {
                    let word = *words.get(index).expect("invariant: there is a word for each row");
                    *row.word(position) = hash(*row.word(position), word as u64);
                });
            } else {
                let values = ValueBytes::of(column)?;
                self.for_each_valid(column, |index, mut row| {
                    let of_earlier_columns = *row.word(position);
                    *row.word(position) = shape.hash(of_earlier_columns, values.get(index));
                });
            }
        }
        let nulls = ids.iter().fold(None, |nulls, column| NullBuffer::union(nulls.as_ref(), column.nulls()));
        for (index, words) in self.words.chunks_exact_mut(self.width).enumerate() {
            if nulls.as_ref().is_none_or(|nulls| nulls.is_valid(index)) {
                RowMut { words, overflow: &mut self.overflow }.set_has_id();
            }
        }
        Ok(())
    }

    fn set_values(&mut self, shape: &Shape, input: &InputShape, column: &dyn Array) -> Result<()> {
        if let Some((position, _)) = input.cells.word {
            self.set_words(position, column)?;
        }
        if let Some(position) = input.cells.long_decimal {
            let all_digits = digits_of(column)?;
            self.for_each_valid(column, |index, mut row| {
                let digits = *all_digits.get(index).expect("invariant: there are digits for each row");
                *row.word(position) = digits as u64;
                *row.word(position + 1) = (digits >> u64::BITS) as u64;
            });
        }
        if let Some(position) = input.cells.fingerprint {
            let values = ValueBytes::of(column)?;
            self.for_each_valid(column, |index, mut row| {
                *row.word(position) = shape.hash(0, values.get(index));
                *row.word(position + 1) = shape.hash(1, values.get(index));
            });
        }
        if let Some(position) = input.cells.varying {
            let values = ValueBytes::of(column)?;
            self.for_each_valid(column, |index, mut row| {
                // An input with the same value may have set it.
                if *row.word(position) == 0 {
                    row.set_varying(position, values.get(index));
                }
            });
        }
        Ok(())
    }

    fn set_words(&mut self, position: usize, column: &dyn Array) -> Result<()> {
        let words = words_of(column)?;
        self.for_each_valid(column, |index, mut row| {
            *row.word(position) = *words.get(index).expect("invariant: there is a word for each row") as u64;
        });
        Ok(())
    }

    fn for_each_valid(&mut self, column: &dyn Array, mut visit: impl FnMut(usize, RowMut<'_>)) {
        let nulls = column.nulls();
        for (index, words) in self.words.chunks_exact_mut(self.width).enumerate() {
            if nulls.is_none_or(|nulls| nulls.is_valid(index)) {
                visit(index, RowMut { words, overflow: &mut self.overflow });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use arrow::{
        array::Int64Array,
        datatypes::{Field, Schema},
    };

    use super::*;
    use crate::Windows;

    #[test]
    fn ids_of_two_integers_are_equal_only_if_both_are() {
        let values = [0, 1, 2, -1, 1 << 32, i64::MIN, i64::MAX];
        let pairs = values.iter().flat_map(|first| values.map(|second| (Some(*first), Some(second))));
        let (firsts, seconds): (Vec<_>, Vec<_>) = pairs.chain([(None, Some(1)), (Some(1), None)]).unzip();
        let columns = [firsts, seconds].map(|column| Arc::new(Int64Array::from(column)) as ArrayRef);
        let id =
            Schema::new(["first", "second"].map(|name| Field::new(name, ArrowType::Int64, true)).to_vec());
        let (shape, rows) = (Shape::new(&Windows::new(&[]).expect("valid"), Some(&id)), columns[0].len());
        let ids = || -> Vec<Option<Vec<u64>>> {
            let batch = EventBatch::new(&shape, rows, &[], &columns).expect("fits");
            (0..rows).map(|row| Some(batch.row(row)?.id(&shape.layout)?.to_vec())).collect()
        };
        assert_eq!(ids(), ids());
        assert_eq!(ids().into_iter().flatten().collect::<BTreeSet<_>>().len(), values.len().pow(2));
        assert_eq!(ids()[rows - 2..], [None, None]);
    }
}
