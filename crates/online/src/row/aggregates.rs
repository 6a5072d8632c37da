//! Packs the aggregates of one key, value by value.

use std::{iter::once, sync::Arc};

use arrow::{
    array::{ArrayRef, ListArray},
    buffer::OffsetBuffer,
    datatypes::DataType as ArrowType,
};
use lineate_aggregate::tree::Value;
use lineate_replica::{Error, Result};

use super::{
    PackedRow, RowHeader, RowLayout,
    pack::{Draft, write},
};

/// A row of aggregates that is being packed.
pub(crate) struct AggregateRow<'l> {
    layout: &'l RowLayout,
    draft: Draft,
    /// The items of lists, by feature. They are packed last, when the table is unlocked.
    lists: Vec<(usize, ArrayRef)>,
    /// The same for values that are given as a column with one row.
    columns: Vec<(usize, ArrayRef)>,
}

impl RowLayout {
    /// Starts a row. Each of its values must be set.
    pub(crate) fn begin_aggregates(&self, header: &RowHeader<'_>) -> AggregateRow<'_> {
        let draft = Draft::new(0, header, self.cell_bytes());
        AggregateRow { layout: self, draft, lists: Vec::new(), columns: Vec::new() }
    }
}

impl AggregateRow<'_> {
    /// Sets the value of a feature, given by its position in the view.
    pub(crate) fn set(&mut self, feature: usize, value: Value) {
        let Some(cell) = self.layout.cells().get(feature) else { return };
        match value {
            Value::Null => self.draft.set_null(cell),
            Value::Int32(value) => self.draft.set(cell, &value.to_le_bytes()),
            Value::Int64(value) => self.draft.set(cell, &value.to_le_bytes()),
            Value::Float32(value) => self.draft.set(cell, &value.to_le_bytes()),
            Value::Float64(value) => self.draft.set(cell, &value.to_le_bytes()),
            Value::Decimal(value) => self.draft.set(cell, &value.to_le_bytes()),
            Value::List(items) => self.lists.push((feature, items)),
            Value::Column(column) => self.columns.push((feature, column)),
        }
    }

    /// Returns the row.
    ///
    /// # Errors
    /// Returns an error if a list or a column does not have the type of its feature. That would be a bug.
    pub(crate) fn finish(self) -> Result<PackedRow> {
        let Self { layout, mut draft, lists, columns } = self;
        for (feature, items) in lists {
            let data_type = layout.schema().fields().get(feature).map(|field| field.data_type());
            let (Some(cell), Some(ArrowType::List(item))) = (layout.cells().get(feature), data_type) else {
                return Err(Error::Internal(format!("aggregate {feature} is not a list")));
            };
            let offsets = OffsetBuffer::from_lengths([items.len()]);
            let list: ArrayRef = Arc::new(ListArray::try_new(item.clone(), offsets, items, None)?);
            write(cell, &list, once(&mut draft))?;
        }
        for (feature, column) in columns {
            let field =
                layout.schema().fields().get(feature).filter(|field| field.data_type() == column.data_type());
            let Some(cell) = field.and(layout.cells().get(feature)) else {
                return Err(Error::Internal(format!(
                    "aggregate {feature} does not have the type {}",
                    column.data_type()
                )));
            };
            write(cell, &column, once(&mut draft))?;
        }
        Ok(PackedRow(draft.bytes.into()))
    }
}
