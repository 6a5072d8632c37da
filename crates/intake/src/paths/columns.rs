//! Follows paths in Arrow columns: through structs, lists, maps, and texts of JSON.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, StringArray, StringBuilder, StructArray, UInt64Array},
    compute::{cast, take},
    datatypes::{DataType as ArrowType, Field, FieldRef, Schema},
};

use super::{
    UNREAD_FIELDS, below, first_index, first_step, in_text, is_document, note_absent, note_if_unread,
    note_unread_in_text,
};
use crate::{
    Result,
    arrow_columns::{ConversionOptions, PLAIN_JSON, TYPED_JSON, canonical_text, elements_of_rows, unpack},
    conversion_error::{ConversionError, RowNumbers},
    empty::empty_batch,
};

type Followed<T> = std::result::Result<T, ConversionError>;

/// The column at a path. `None` if the schema has no such path. A path into a text yields a column for [`json_texts`].
///
/// # Errors
/// The path leads into a text that is not JSON, or a column is too large.
pub fn in_batch(batch: &RecordBatch, path: &str) -> Result<Option<ArrayRef>> {
    let found =
        NestedColumn::find(batch, path, None).map_err(|error| error.of_column(path, RowNumbers::From(0)))?;
    Ok(found.map(|found| found.values))
}

/// The JSON of each row, if [`in_batch`] has taken a column out of texts. What is absent or `null` is null.
pub fn json_texts(column: &ArrayRef) -> Option<&StringArray> {
    column.as_struct_opt()?.column_by_name(PLAIN_JSON)?.as_string_opt::<i32>()
}

/// Those of some paths that lead into the columns of a schema.
pub(crate) fn in_schema<'p>(schema: &Schema, paths: &'p [String]) -> Result<Vec<&'p str>> {
    let mut found = Vec::new();
    if paths.is_empty() {
        return Ok(found);
    }
    let batch = empty_batch(schema)?;
    for path in paths {
        if schema.column_with_name(path).is_none() && in_batch(&batch, path)?.is_some() {
            found.push(path.as_str());
        }
    }
    Ok(found)
}

/// The values at a path, one for each row.
pub(crate) struct NestedColumn {
    pub(crate) field: FieldRef,
    pub(crate) values: ArrayRef,
}

/// A column, and the rest of the path, if it goes on. `None` if there is no such column.
type PathStep<'p> = Option<(NestedColumn, Option<&'p str>)>;

impl NestedColumn {
    /// Follows a path. Whether it is found depends only on the schema. `options` are those of the column of a view that gets the values.
    pub(crate) fn find(
        batch: &RecordBatch,
        path: &str,
        options: Option<ConversionOptions<'_>>,
    ) -> Followed<Option<Self>> {
        let fields = batch.schema_ref().fields();
        let mut step = field_among(fields, batch.columns(), path)?;
        while let Some((column, left)) = step {
            let Some(rest) = left else {
                if let Some(options) = options.filter(|_| column.has_value()) {
                    options.notices.note_path(options.column, true);
                }
                return Ok(Some(column));
            };
            let values = unpack(&column.values)?;
            step = match values.data_type() {
                ArrowType::Null => Some((column, None)),
                ArrowType::Struct(_) => in_structs(values.as_struct(), path, rest, options)?,
                ArrowType::Map(..) => in_maps(&values, path, rest, options)?,
                ArrowType::List(field)
                | ArrowType::LargeList(field)
                | ArrowType::ListView(field)
                | ArrowType::LargeListView(field)
                | ArrowType::FixedSizeList(field, _) => in_lists(&values, field, rest)?,
                ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View => {
                    let wrapper = Field::new(PLAIN_JSON, ArrowType::Utf8, true);
                    Some((in_texts(&values, wrapper, path, rest, options)?, None))
                }
                _ => None,
            };
        }
        Ok(None)
    }

    fn has_value(&self) -> bool {
        let nulls =
            json_texts(&self.values).map_or_else(|| self.values.logical_null_count(), Array::null_count);
        nulls < self.values.len()
    }

    /// The values at some positions, and null for a row that has none.
    fn selected(self, positions: impl Iterator<Item = Option<usize>>) -> Followed<Self> {
        let positions: UInt64Array = positions.map(|at| at.map(|at| at as u64)).collect();
        let values = unpack(&self.values)?;
        // A union has no nulls of its own, so these rows would get the value of another one.
        if positions.null_count() > 0 && matches!(values.data_type(), ArrowType::Union(..)) {
            return Err(ConversionError::wrong_type("values of one type", "a union that some rows lack"));
        }
        Ok(Self { field: self.field, values: take(&values, &positions, None)? })
    }
}

fn field_among<'p>(fields: &[FieldRef], columns: &[ArrayRef], path: &'p str) -> Followed<PathStep<'p>> {
    let names = fields.iter().map(|field| field.name().as_str());
    let Some((at, rest)) = first_step(names, path) else { return Ok(None) };
    let field = fields[at].clone();
    if fields.iter().skip(at + 1).any(|other| other.name() == field.name()) {
        return Err(ConversionError::wrong_type(format!("one field `{}`", field.name()), "two"));
    }
    Ok(Some((NestedColumn { field, values: columns[at].clone() }, rest)))
}

fn in_structs<'p>(
    structs: &StructArray,
    path: &str,
    rest: &'p str,
    options: Option<ConversionOptions<'_>>,
) -> Followed<PathStep<'p>> {
    // Python sends a column of dictionaries as typed JSON.
    if let Some((at, field)) = structs.fields().find(TYPED_JSON)
        && field.data_type().is_string()
        && structs.null_count() == 0
    {
        let wrapper = Field::new(TYPED_JSON, ArrowType::Utf8, true).with_metadata(field.metadata().clone());
        return Ok(Some((in_texts(structs.column(at), wrapper, path, rest, options)?, None)));
    }
    if let Some(options) = options.filter(|options| options.dialect.allows_schema_changes) {
        let prefix = path.strip_suffix(rest).unwrap_or_default();
        for field in structs.fields().iter().take(UNREAD_FIELDS) {
            note_if_unread(&format!("{prefix}{}", field.name()), &options.dialect.paths, options.notices);
        }
    }
    let Some((mut child, further)) = field_among(structs.fields(), structs.columns(), rest)? else {
        return Ok(None);
    };
    // A child can have any value where its parent is null.
    if structs.null_count() > 0 {
        child = child.selected((0..structs.len()).map(|row| structs.is_valid(row).then_some(row)))?;
    }
    Ok(Some((child, further)))
}

fn in_lists<'p>(lists: &ArrayRef, field: &FieldRef, rest: &'p str) -> Followed<PathStep<'p>> {
    let Some((index, further)) = first_index(rest) else { return Ok(None) };
    let (values, rows) = elements_of_rows(lists)?;
    let positions = rows.into_iter().map(|mut elements| elements.nth(index));
    Ok(Some((NestedColumn { field: field.clone(), values }.selected(positions)?, further)))
}

fn in_maps<'p>(
    maps: &ArrayRef,
    path: &str,
    rest: &'p str,
    options: Option<ConversionOptions<'_>>,
) -> Followed<PathStep<'p>> {
    let (entries, rows) = elements_of_rows(maps)?;
    let Some(entries) = entries.as_struct_opt() else { return Ok(None) };
    let [keys, values] = entries.columns() else { return Ok(None) };
    // The type decides where the key ends, so that all rows yield the same type.
    let key = if values.data_type().is_nested() { rest.split('.').next().unwrap_or(rest) } else { rest };
    let keys = cast(&unpack(keys)?, &ArrowType::LargeUtf8)?;
    let keys = keys.as_string::<i64>();
    // The keys of one row stand for those of the batch.
    if let Some(options) = options.filter(|options| options.dialect.allows_schema_changes)
        && let Some(last) = rows.iter().rfind(|of_row| of_row.start < of_row.end)
    {
        let prefix = path.strip_suffix(rest).unwrap_or_default();
        for at in last.clone().take(UNREAD_FIELDS) {
            note_if_unread(&format!("{prefix}{}", keys.value(at)), &options.dialect.paths, options.notices);
        }
    }
    let position = |mut of_row: Range<usize>| of_row.rfind(|at| keys.value(*at) == key);
    let positions: Vec<Option<usize>> = rows.into_iter().map(position).collect();
    if let Some(options) = options
        && positions.iter().enumerate().any(|(row, at)| at.is_none() && maps.is_valid(row))
    {
        note_absent(options.column, options.notices);
    }
    let all = NestedColumn { field: entries.fields()[1].clone(), values: values.clone() };
    Ok(Some((all.selected(positions.into_iter())?, below(key, rest))))
}

/// Takes the JSON at the rest of a path out of each text, and wraps it in a struct whose field says how to read it.
fn in_texts(
    texts: &ArrayRef,
    wrapper: Field,
    path: &str,
    rest: &str,
    options: Option<ConversionOptions<'_>>,
) -> Followed<NestedColumn> {
    // For the column `user` from `user.name`, an export has the name itself under `user`.
    let may_be_flat = options.is_some_and(|options| below(options.column, path) == Some(rest));
    let texts = canonical_text(texts)?;
    let mut found = StringBuilder::new();
    let mut has_absent = false;
    for (row, text) in texts.as_string::<i32>().iter().enumerate() {
        match text {
            None | Some("null") => found.append_null(),
            Some(text) if is_document(text) || !may_be_flat => {
                let value = in_text(text, rest).map_err(|why| ConversionError::value(row, why))?;
                has_absent |= value.is_none();
                found.append_option(value.filter(|value| *value != "null"));
            }
            Some(text) if wrapper.name() == TYPED_JSON => found.append_value(text),
            Some(text) => found.append_value(serde_json::Value::from(text).to_string()),
        }
    }
    if let Some((options, last)) = options.zip(texts.as_string::<i32>().iter().flatten().next_back()) {
        note_unread_in_text(last, path, rest, options.dialect, options.notices);
    }
    if has_absent && let Some(options) = options {
        note_absent(options.column, options.notices);
    }
    let found: ArrayRef = Arc::new(found.finish());
    let values: ArrayRef = Arc::new(StructArray::try_new(vec![wrapper].into(), vec![found], None)?);
    Ok(NestedColumn { field: Arc::new(Field::new(path, values.data_type().clone(), true)), values })
}
