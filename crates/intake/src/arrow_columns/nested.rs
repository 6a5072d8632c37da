//! Converts lists, vectors, maps and structs.
//!
//! Values behind a null are removed or become null before the children are converted. They have no meaning, so they
//! must not be rejected or hashed.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, ArrowPrimitiveType, AsArray, FixedSizeListArray, ListArray, MapArray,
        PrimitiveArray, StructArray, UInt32Array, new_null_array,
    },
    buffer::{NullBuffer, OffsetBuffer},
    compute::{cast, is_null, nullif, take},
    datatypes::{DataType as ArrowType, Field as ArrowField, Float32Type, Float64Type},
};
use lineate_segment::schema::{arrow_field, arrow_type, entries_field, entries_fields, struct_fields};
use lineate_types::{DataType, Field, limits, phrase};

use super::{ConversionError, ConversionOptions, convert, layouts::check_total, unpack};
use crate::{
    conversion_error::{excerpt, hint, type_name},
    dialect::{Change, Tolerance},
    names::similar,
};

pub(super) fn lists(
    array: &ArrayRef,
    element: &DataType,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let lists = Lists::of(array, &DataType::List(Box::new(element.clone())))?;
    let elements = convert(&lists.elements, element, options).map_err(|error| lists.inside(error, "[]"))?;
    let field = Arc::new(arrow_field("item", element, true));
    Ok(Arc::new(ListArray::try_new(field, lists.offsets, elements, lists.nulls)?))
}

pub(super) fn vectors(
    array: &ArrayRef,
    double: bool,
    length: u32,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let wanted = DataType::Vector { double, length };
    if let ArrowType::FixedSizeList(_, found) = array.data_type()
        && u32::try_from(*found) != Ok(length)
    {
        return Err(ConversionError::wrong_type(wanted, array.data_type().to_string()));
    }
    let lists = Lists::of(array, &wanted)?;
    for (row, found) in lists.offsets.lengths().enumerate() {
        if lists.is_valid(row) && found != length as usize {
            return Err(ConversionError::value(row, format!("expected {length} elements, found {found}")));
        }
    }
    let element = if double { DataType::Float64 } else { DataType::Float32 };
    let elements = convert(&lists.elements, &element, options).map_err(|error| lists.inside(error, "[]"))?;
    if let Some(at) = first_null(&elements) {
        return Err(
            lists.inside(ConversionError::value(at, "the elements of a vector must not be null"), "[]")
        );
    }
    let elements = match &lists.nulls {
        Some(nulls) if double => with_zeros_under::<Float64Type>(nulls, &elements, length as usize),
        Some(nulls) => with_zeros_under::<Float32Type>(nulls, &elements, length as usize),
        None => elements,
    };
    let field = Arc::new(ArrowField::new("item", arrow_type(&element), false));
    let length = i32::try_from(length).unwrap_or(i32::MAX);
    Ok(Arc::new(FixedSizeListArray::try_new(field, length, elements, lists.nulls)?))
}

pub(super) fn maps(
    array: &ArrayRef,
    value: &DataType,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let wanted = DataType::Map(Box::new(value.clone()));
    let wrong = || ConversionError::wrong_type(&wanted, type_name(array.data_type()));
    array.as_map_opt().ok_or_else(wrong)?;
    let lists = Lists::of(array, &wanted)?;
    let entries = lists.elements.as_struct_opt().ok_or_else(wrong)?;
    let [keys, values] = entries.columns() else { return Err(wrong()) };
    let keys = match keys.data_type().is_integer() && options.dialect.tolerance != Tolerance::Exact {
        true => {
            options.change(Change::IntegerKeys, 0).and_then(|()| Ok(cast(keys, &ArrowType::LargeUtf8)?))?
        }
        false => keys.clone(),
    };
    let keys = convert(&keys, &DataType::String, options).map_err(|error| lists.inside(error, ".keys"))?;
    let values = convert(values, value, options).map_err(|error| lists.inside(error, ".values"))?;
    check_map_keys(&lists, &keys)?;
    let entries = StructArray::try_new(entries_fields(value), vec![keys, values], None)?;
    let field = Arc::new(entries_field(value));
    Ok(Arc::new(MapArray::try_new(field, lists.offsets, entries, lists.nulls, false)?))
}

/// Checks that map keys are not null, and unique within each map.
fn check_map_keys(maps: &Lists, keys: &ArrayRef) -> Result<(), ConversionError> {
    if let Some(at) = first_null(keys) {
        return Err(maps.inside(ConversionError::value(at, "the keys of a map must not be null"), ".keys"));
    }
    let mut keys = keys.as_string::<i32>().iter().flatten();
    let mut seen = BTreeSet::new();
    for (row, length) in maps.offsets.lengths().enumerate() {
        seen.clear();
        if let Some(key) = keys.by_ref().take(length).find(|key| !seen.insert(*key)) {
            return Err(ConversionError::value(
                row,
                format!("the key {} occurs twice in a map", excerpt(key)),
            ));
        }
    }
    Ok(())
}

pub(super) fn structs(
    array: &ArrayRef,
    fields: &[Field],
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let expected = || DataType::Struct(fields.to_vec());
    let found = array.as_struct();
    let wanted: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
    let present: BTreeSet<&str> = found.column_names().into_iter().collect();
    if present.len() != found.num_columns() {
        return Err(ConversionError::wrong_type(expected(), "a struct with duplicate field names"));
    }
    let others = || present.iter().copied().filter(|name| !wanted.contains(name));
    let may_rename = options.dialect.tolerance != Tolerance::Exact;
    let renamed =
        similar(wanted.iter().copied().filter(|name| may_rename && !present.contains(name)), others());
    let absent: Vec<&str> = wanted
        .iter()
        .copied()
        .filter(|name| !present.contains(name) && !renamed.contains_key(name))
        .collect();
    let dialect = options.dialect;
    let mut unknown = others().filter(|name| renamed.values().all(|found| found != name));
    if let Some(extra) = unknown
        .find(|name| !dialect.leaves_out_field(options.notices, options.column, name, absent.is_empty()))
    {
        let why = phrase!("field {} is not in {}{}", excerpt(extra), expected(), hint(extra, wanted.clone()));
        return Err(ConversionError::Type { path: String::new(), why });
    }
    if !renamed.is_empty() {
        options.change(Change::FieldNames, 0)?;
    }
    // A message or a file of a source can be older than a field. A struct that has none of the fields is another one.
    let may_lack = dialect.allows_schema_changes
        && (dialect.allows_absent || dialect.rows_for_absent().is_some())
        && absent.len() < fields.len();
    let is_null = is_null(found)?;
    let columns = fields.iter().map(|field| {
        let name = field.name.as_str();
        if may_lack && absent.contains(&name) {
            options.change(Change::Absent, 0)?;
            return Ok(new_null_array(&arrow_type(&field.data_type), found.len()));
        }
        let child = found.column_by_name(renamed.get(name).copied().unwrap_or(name)).ok_or_else(|| {
            ConversionError::wrong_type(expected(), format!("a struct without field `{name}`"))
        })?;
        let child = if found.null_count() > 0 { nullif(&unpack(child)?, &is_null)? } else { child.clone() };
        convert(&child, &field.data_type, options)
            .map_err(|error| error.inside(&format!(".{name}"), |index| index))
    });
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    Ok(Arc::new(StructArray::try_new(struct_fields(fields), columns, found.nulls().cloned())?))
}

/// The elements of a column of lists or maps, and the positions of those of each row. A null has none.
pub(crate) fn elements_of_rows(array: &ArrayRef) -> Result<(ArrayRef, Vec<Range<usize>>), ConversionError> {
    let lists = Lists::of(array, &DataType::List(Box::new(DataType::Json)))?;
    let rows = lists.offsets.windows(2).map(|ends| ends[0] as usize..ends[1] as usize).collect();
    Ok((lists.elements, rows))
}

/// A list-like column, split into its parts. It only has the elements of rows that are not null, in row order.
struct Lists {
    elements: ArrayRef,
    offsets: OffsetBuffer<i32>,
    nulls: Option<NullBuffer>,
}

impl Lists {
    /// Splits a list of any layout, or a map, which is a list of its entries.
    fn of(array: &ArrayRef, wanted: &DataType) -> Result<Self, ConversionError> {
        let (ArrowType::List(element)
        | ArrowType::LargeList(element)
        | ArrowType::ListView(element)
        | ArrowType::LargeListView(element)
        | ArrowType::FixedSizeList(element, _)
        | ArrowType::Map(element, _)) = array.data_type()
        else {
            return Err(ConversionError::wrong_type(wanted, type_name(array.data_type())));
        };
        check_total("elements of a column of a batch", array, limits::INTAKE_COLUMN_BYTES / 8)?;
        let mut lists: ArrayRef = match array.as_map_opt() {
            Some(maps) => Arc::new(ListArray::from(maps.clone())),
            None => cast(array, &ArrowType::List(element.clone()))?,
        };
        if lists.null_count() > 0 {
            // `take` does not copy the elements of a null row.
            let rows = 0..u32::try_from(lists.len()).unwrap_or(u32::MAX);
            lists = take(&lists, &UInt32Array::from_iter_values(rows), None)?;
        }
        let lists = lists.as_list::<i32>();
        let first = lists.offsets().first() as usize;
        let offsets = OffsetBuffer::from_lengths(lists.offsets().lengths());
        let length = offsets.last() as usize;
        let nulls = lists.nulls().filter(|nulls| nulls.null_count() > 0).cloned();
        Ok(Self { elements: lists.values().slice(first, length), offsets, nulls })
    }

    fn is_valid(&self, row: usize) -> bool {
        self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row))
    }

    /// Converts the error of an element to one of the row that contains it.
    fn inside(&self, error: ConversionError, step: &str) -> ConversionError {
        error.inside(step, |element| {
            self.offsets.partition_point(|offset| *offset as usize <= element).saturating_sub(1)
        })
    }
}

fn first_null(array: &ArrayRef) -> Option<usize> {
    array.nulls().and_then(|nulls| nulls.iter().position(|valid| !valid))
}

/// Inserts `length` zeros for each null row, because the canonical column has elements for every row.
fn with_zeros_under<T: ArrowPrimitiveType>(
    nulls: &NullBuffer,
    elements: &ArrayRef,
    length: usize,
) -> ArrayRef {
    let mut rows = elements.as_primitive::<T>().values().chunks(length);
    let mut padded: Vec<T::Native> = Vec::with_capacity(nulls.len() * length);
    for valid in nulls {
        match valid {
            true => padded
                .extend_from_slice(rows.next().expect("invariant: each valid row has `length` elements")),
            false => padded.resize(padded.len() + length, T::default_value()),
        }
    }
    Arc::new(PrimitiveArray::<T>::new(padded.into(), None))
}
