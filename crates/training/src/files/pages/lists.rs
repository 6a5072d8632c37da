//! Encodes the elements of lists, or the keys or the values of maps, with their levels. A page has whole rows.

use std::{mem, ops::Range};

use arrow::{
    array::{Array, ArrayRef, AsArray},
    buffer::OffsetBuffer,
    datatypes::{DataType, Field},
};
use parquet::{
    column::writer::ColumnCloseResult,
    errors::{ParquetError, Result},
};

use super::{ChunkWriter, Leaf, PAGE_ROWS, Pages, hybrid};

/// A page ends with the row that gives it so many values and nulls.
const PAGE_LEVELS: usize = 1 << 16;

/// Which values of a nested column a column of Parquet has.
#[derive(Debug, Clone, Copy)]
pub(super) enum Child {
    Elements,
    Keys,
    Values,
}

/// The writer for one child of a column.
pub(super) struct Lists<L> {
    field: Field,
    child: Child,
    leaf: L,
    /// The rows of the open page, and their levels.
    rows: usize,
    repetition: Vec<u32>,
    definition: Vec<u32>,
}

impl Child {
    /// The children of a list or a map, in the order of their columns in Parquet. `None` for other types.
    pub(super) fn of(data_type: &DataType) -> Option<Vec<(Self, &Field)>> {
        match data_type {
            DataType::List(element) => Some(vec![(Self::Elements, element)]),
            DataType::Map(entries, _) => {
                let DataType::Struct(fields) = entries.data_type() else { return None };
                let [key, value] = fields.as_ref() else { return None };
                Some(vec![(Self::Keys, key), (Self::Values, value)])
            }
            _ => None,
        }
    }

    fn values(self, column: &ArrayRef) -> (&OffsetBuffer<i32>, &ArrayRef) {
        match self {
            Self::Elements => (column.as_list::<i32>().offsets(), column.as_list::<i32>().values()),
            Self::Keys => (column.as_map().offsets(), column.as_map().keys()),
            Self::Values => (column.as_map().offsets(), column.as_map().values()),
        }
    }
}

impl<L: Leaf> Lists<L> {
    /// No rows yet.
    pub(super) fn boxed(field: &Field, child: Child, leaf: L) -> Box<dyn ChunkWriter> {
        let (repetition, definition) = (Vec::new(), Vec::new());
        Box::new(Self { field: field.clone(), child, leaf, rows: 0, repetition, definition })
    }

    /// Adds a list that has elements.
    #[inline]
    fn add_list(&mut self, values: &dyn Array, typed: &L::Values, elements: Range<usize>) -> Result<()> {
        let defined = self.leaf.chunk().defined();
        self.repetition.push(0);
        self.repetition.resize(self.repetition.len() + elements.len() - 1, 1);
        let Some(nulls) = values.nulls().filter(|nulls| nulls.null_count() > 0) else {
            self.definition.resize(self.repetition.len(), defined);
            self.leaf.add_valid(typed, elements);
            return Ok(());
        };
        for element in elements {
            if nulls.is_valid(element) {
                self.definition.push(defined);
                self.leaf.add_valid(typed, element..element + 1);
            } else if defined > self.empty() + 1 {
                self.definition.push(defined - 1);
            } else {
                return Err(ParquetError::General("a required element is null".to_owned()));
            }
        }
        Ok(())
    }

    /// The definition level of an empty list. That of a null is 0.
    fn empty(&self) -> u32 {
        self.field.is_nullable().into()
    }

    fn end_page(&mut self) -> Result<()> {
        let mut page = Vec::new();
        hybrid::put_nested_levels(&mut page, &self.repetition, 1);
        hybrid::put_nested_levels(&mut page, &self.definition, self.leaf.chunk().defined());
        let levels = self.repetition.len();
        self.repetition.clear();
        self.definition.clear();
        self.leaf.push_page(page, mem::take(&mut self.rows), levels)
    }
}

impl<L: Leaf> ChunkWriter for Lists<L> {
    fn write(&mut self, column: &ArrayRef) -> Result<()> {
        super::check(column, self.field.data_type(), self.field.is_nullable())?;
        let (offsets, values) = self.child.values(column);
        let (typed, nulls) = (L::values(values), column.nulls());
        for (row, (start, end)) in offsets.iter().zip(offsets.iter().skip(1)).enumerate() {
            let is_null = nulls.is_some_and(|nulls| nulls.is_null(row));
            if is_null || start == end {
                self.repetition.push(0);
                self.definition.push(if is_null { 0 } else { self.empty() });
            } else {
                self.add_list(values, &typed, *start as usize..*end as usize)?;
            }
            self.rows += 1;
            if self.repetition.len() >= PAGE_LEVELS || self.rows == PAGE_ROWS || self.leaf.is_page_full() {
                self.end_page()?;
            }
        }
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        self.leaf.memory_bytes() + 2 * size_of_val(self.repetition.as_slice())
    }

    fn finish(mut self: Box<Self>) -> Result<(Pages, ColumnCloseResult)> {
        if self.rows > 0 {
            self.end_page()?;
        }
        Box::new(self.leaf).finish()
    }
}
