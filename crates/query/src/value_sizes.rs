//! The sizes of texts and lists.

use std::ops::Range;

use arrow::{
    array::{Array, AsArray, OffsetSizeTrait, RecordBatch},
    datatypes::DataType,
};
use datafusion::common::ScalarValue;

/// What a text or a list takes even if it is empty.
pub(crate) const OFFSET_BYTES: usize = 4;

/// The bytes that a constant takes in each row to which it is copied.
pub(crate) fn constant_bytes(value: &ScalarValue) -> usize {
    value.to_array().map_or(0, |row| value_bytes(row.as_ref(), &(0..row.len())))
}

/// Like [`value_bytes`], for all columns of a batch.
pub(crate) fn rows_bytes(batch: &RecordBatch, rows: &Range<usize>) -> usize {
    batch.columns().iter().map(|column| value_bytes(column.as_ref(), rows)).sum()
}

/// The bytes that a copy of some rows of a column takes. Arrow would count all items of a list column for each slice of it.
pub(crate) fn value_bytes(values: &dyn Array, rows: &Range<usize>) -> usize {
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
        DataType::FixedSizeBinary(bytes) => rows.len() * usize::try_from(*bytes).unwrap_or_default(),
        // Such nulls take nothing until they get a type.
        DataType::Null => return rows.len() * size_of::<i128>(),
        DataType::Dictionary(..) => {
            let known = values.as_any_dictionary().values();
            rows.len() * value_bytes(known.as_ref(), &(0..known.len())).div_ceil(known.len().max(1))
        }
        DataType::Struct(_) => {
            values.as_struct().columns().iter().map(|field| value_bytes(field.as_ref(), rows)).sum()
        }
        other => match items(values, rows) {
            Some((items, positions)) => value_bytes(items, &positions),
            None => return rows.len() * other.primitive_width().unwrap_or(1),
        },
    };
    content + OFFSET_BYTES * rows.len()
}

/// The items of a column of lists, and which of them belong to some rows. `None` for other columns.
fn items<'a>(values: &'a dyn Array, rows: &Range<usize>) -> Option<(&'a dyn Array, Range<usize>)> {
    match values.data_type() {
        DataType::List(_) => {
            let lists = values.as_list::<i32>();
            Some((lists.values().as_ref(), span(lists.value_offsets(), rows)))
        }
        DataType::LargeList(_) => {
            let lists = values.as_list::<i64>();
            Some((lists.values().as_ref(), span(lists.value_offsets(), rows)))
        }
        DataType::Map(..) => {
            let maps = values.as_map();
            let entries: &dyn Array = maps.entries();
            Some((entries, span(maps.value_offsets(), rows)))
        }
        DataType::FixedSizeList(_, length) => {
            let length = usize::try_from(*length).unwrap_or_default();
            Some((values.as_fixed_size_list().values().as_ref(), rows.start * length..rows.end * length))
        }
        _ => None,
    }
}

/// The bytes or items of some rows.
fn span<O: OffsetSizeTrait>(offsets: &[O], rows: &Range<usize>) -> Range<usize> {
    let offset = |row: usize| offsets.get(row).map_or(0, |offset| offset.as_usize());
    offset(rows.start)..offset(rows.end)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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
