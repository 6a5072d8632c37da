//! The sizes of texts and lists: of those in a batch, and of those that expressions would compute from it.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use arrow::{
    array::{Array, AsArray, OffsetSizeTrait, RecordBatch},
    datatypes::{DataType, Schema},
};
use datafusion::physical_expr::{
    PhysicalExpr, ScalarFunctionExpr,
    expressions::{BinaryExpr, Column, Literal},
};
use lineate_types::limits;

use crate::functions::makes_long_texts;

/// What a number or a time counts as an argument.
const FIXED_BYTES: usize = 16;
/// What a text or a list takes even if it is empty.
const OFFSET_BYTES: usize = 4;

/// A number of bytes that depends on the rows of a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Size {
    /// How often the values of a column count, by its position.
    copies: BTreeMap<usize, usize>,
    /// Bytes that are added for each row.
    row_bytes: usize,
}

impl Size {
    /// The size of these columns.
    pub(super) fn of_columns(positions: impl Iterator<Item = usize>) -> Self {
        Self { copies: positions.map(|position| (position, 1)).collect(), row_bytes: 0 }
    }

    /// Adds an estimate of all texts and lists that are made while an expression is computed.
    pub(super) fn add_computed(&mut self, expression: &Arc<dyn PhysicalExpr>, input: &Schema) {
        let result = self.add_steps(expression, input);
        // A constant is copied to each row, but a column is passed on.
        if let Some(result) =
            result.filter(|_| expression.children().is_empty() && !expression.is::<Column>())
        {
            self.add(&result);
        }
    }

    pub(super) fn is_zero(&self) -> bool {
        self.copies.is_empty() && self.row_bytes == 0
    }

    /// The bytes for some rows of a batch.
    pub(super) fn bytes(&self, batch: &RecordBatch, rows: &Range<usize>) -> usize {
        let columns = self.copies.iter().filter_map(|(position, copies)| {
            Some(value_bytes(batch.columns().get(*position)?.as_ref(), rows).saturating_mul(*copies))
        });
        columns.fold(self.row_bytes.saturating_mul(rows.len()), usize::saturating_add)
    }

    /// Adds the result of each operator and function of an expression. Returns the size of its value, or `None` if that is fixed.
    fn add_steps(&mut self, expression: &Arc<dyn PhysicalExpr>, input: &Schema) -> Option<Self> {
        let arguments = expression.children();
        let (mut result, mut has_long_argument) = (Self::default(), false);
        for argument in &arguments {
            let size = self.add_steps(argument, input);
            has_long_argument |= size.is_some();
            result.add(&size.unwrap_or_else(|| Self::of_each_row(FIXED_BYTES)));
        }
        // Finding the type of each operator of a long chain would take as long as the square of its length.
        let is_arithmetic = expression.is::<BinaryExpr>() && !has_long_argument;
        if is_arithmetic || !expression.data_type(input).is_ok_and(|found| can_be_long(&found)) {
            return None;
        }
        if let Some(column) = expression.downcast_ref::<Column>() {
            return Some(Self::of_columns([column.index()].into_iter()));
        }
        if let Some(constant) = expression.downcast_ref::<Literal>() {
            return Some(Self::of_each_row(constant.value().size()));
        }
        // The value of a subquery has no arguments, and is not known yet.
        let call = expression.downcast_ref::<ScalarFunctionExpr>();
        if call.map_or(arguments.is_empty(), |call| makes_long_texts(call.name())) {
            result.add(&Self::of_each_row(limits::SQL_TEXT_BYTES));
        }
        if !arguments.is_empty() {
            self.add(&result);
        }
        Some(result)
    }

    fn of_each_row(row_bytes: usize) -> Self {
        Self { copies: BTreeMap::new(), row_bytes }
    }

    fn add(&mut self, other: &Self) {
        self.row_bytes = self.row_bytes.saturating_add(other.row_bytes);
        for (position, copies) in &other.copies {
            let known = self.copies.entry(*position).or_default();
            *known = known.saturating_add(*copies);
        }
    }
}

/// Whether the values of a type can have any size.
pub(super) fn can_be_long(data_type: &DataType) -> bool {
    !data_type.is_primitive() && !matches!(data_type, DataType::Boolean | DataType::Null)
}

/// The bytes that a copy of some rows of a column takes. Arrow would count all items of a list column for each slice of it.
pub(super) fn value_bytes(values: &dyn Array, rows: &Range<usize>) -> usize {
    // The length is in the low bits of a view.
    let viewed = |views: &[u128]| -> usize {
        views.get(rows.clone()).unwrap_or_default().iter().map(|view| *view as u32 as usize).sum()
    };
    let content = match values.data_type() {
        DataType::Utf8 => span(values.as_string::<i32>().value_offsets(), rows).len(),
        DataType::LargeUtf8 => span(values.as_string::<i64>().value_offsets(), rows).len(),
        DataType::Binary => span(values.as_binary::<i32>().value_offsets(), rows).len(),
        DataType::LargeBinary => span(values.as_binary::<i64>().value_offsets(), rows).len(),
        DataType::Utf8View => viewed(values.as_string_view().views()),
        DataType::BinaryView => viewed(values.as_binary_view().views()),
        DataType::List(_) => {
            let lists = values.as_list::<i32>();
            value_bytes(lists.values().as_ref(), &span(lists.value_offsets(), rows))
        }
        DataType::LargeList(_) => {
            let lists = values.as_list::<i64>();
            value_bytes(lists.values().as_ref(), &span(lists.value_offsets(), rows))
        }
        DataType::Map(..) => {
            let maps = values.as_map();
            value_bytes(maps.entries(), &span(maps.value_offsets(), rows))
        }
        DataType::FixedSizeList(_, items) => {
            let items = usize::try_from(*items).unwrap_or_default();
            value_bytes(
                values.as_fixed_size_list().values().as_ref(),
                &(rows.start * items..rows.end * items),
            )
        }
        DataType::Struct(_) => {
            values.as_struct().columns().iter().map(|field| value_bytes(field.as_ref(), rows)).sum()
        }
        DataType::Boolean | DataType::Null => return rows.len(),
        other => return rows.len() * other.primitive_width().unwrap_or(FIXED_BYTES),
    };
    content + OFFSET_BYTES * rows.len()
}

/// The bytes or items of some rows.
fn span<O: OffsetSizeTrait>(offsets: &[O], rows: &Range<usize>) -> Range<usize> {
    let offset = |row: usize| offsets.get(row).map_or(0, |offset| offset.as_usize());
    offset(rows.start)..offset(rows.end)
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{ListArray, StringArray},
        buffer::OffsetBuffer,
        datatypes::Field,
    };

    use super::*;

    #[test]
    fn a_row_of_a_list_counts_only_its_own_items() {
        let texts = Arc::new(StringArray::from(vec!["a", "bb", "cccc"]));
        let item = Arc::new(Field::new_list_field(DataType::Utf8, true));
        let lists = ListArray::new(item, OffsetBuffer::from_lengths([2, 1]), texts, None);
        assert_eq!(value_bytes(&lists, &(0..1)), 3 + 3 * OFFSET_BYTES);
        assert_eq!(value_bytes(&lists.slice(1, 1), &(0..1)), 4 + 2 * OFFSET_BYTES);
    }
}
