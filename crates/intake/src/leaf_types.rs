//! Changes the types at the leaves of a nested Arrow type, and keeps its names and structure.

use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};

/// Returns a field with other types inside its lists, maps and structs, or instead of its own type. `leaf` is called in the order of
/// the columns of a Parquet file. Dictionaries and runs are leaves, too.
pub(crate) fn with_leaf_types(field: &FieldRef, leaf: &mut dyn FnMut(&ArrowType) -> ArrowType) -> FieldRef {
    let data_type = match field.data_type() {
        ArrowType::List(element) => ArrowType::List(with_leaf_types(element, leaf)),
        ArrowType::LargeList(element) => ArrowType::LargeList(with_leaf_types(element, leaf)),
        ArrowType::ListView(element) => ArrowType::ListView(with_leaf_types(element, leaf)),
        ArrowType::LargeListView(element) => ArrowType::LargeListView(with_leaf_types(element, leaf)),
        ArrowType::FixedSizeList(element, length) => {
            ArrowType::FixedSizeList(with_leaf_types(element, leaf), *length)
        }
        ArrowType::Map(entries, is_sorted) => ArrowType::Map(with_leaf_types(entries, leaf), *is_sorted),
        ArrowType::Struct(fields) => {
            ArrowType::Struct(fields.iter().map(|field| with_leaf_types(field, leaf)).collect())
        }
        other => leaf(other),
    };
    match data_type == *field.data_type() {
        true => field.clone(),
        false => Arc::new(field.as_ref().clone().with_data_type(data_type)),
    }
}

/// Like [`with_leaf_types`], but replaces dictionaries and runs with their values.
pub(crate) fn with_unpacked_types(field: &FieldRef, leaf: fn(&ArrowType) -> ArrowType) -> FieldRef {
    with_leaf_types(field, &mut |data_type| unpacked_type(data_type, leaf))
}

/// Like [`with_unpacked_types`], for a type that [`with_leaf_types`] takes for a leaf.
pub(crate) fn unpacked_type(data_type: &ArrowType, leaf: fn(&ArrowType) -> ArrowType) -> ArrowType {
    let values = match data_type {
        ArrowType::Dictionary(_, values) => Arc::new(Field::new("", values.as_ref().clone(), true)),
        ArrowType::RunEndEncoded(_, values) => values.clone(),
        other => return leaf(other),
    };
    with_unpacked_types(&values, leaf).data_type().clone()
}

/// Returns a dictionary of views as one of plain text or bytes. The Parquet library can neither read nor write the former.
pub(crate) fn without_views(data_type: &ArrowType) -> ArrowType {
    let ArrowType::Dictionary(keys, values) = data_type else { return data_type.clone() };
    let values = match values.as_ref() {
        ArrowType::Utf8View => ArrowType::Utf8,
        ArrowType::BinaryView => ArrowType::Binary,
        other => other.clone(),
    };
    ArrowType::Dictionary(keys.clone(), Box::new(values))
}
