//! The columns of files: their types, and whether they have values.

use std::{cell::Cell, collections::BTreeMap};

use arrow::{
    array::{Array, ArrayRef, AsArray},
    compute::cast,
    datatypes::{DataType as ArrowType, Field as ArrowField, Float64Type, Int64Type},
};
use lineate_segment::schema::DELETED_COLUMN;
use lineate_types::{DataType, Field, Name, limits};

use super::progress::{Pass, estimated_rows};
use crate::{
    Error, FileFormat, ForeignFile, Result,
    arrow_columns::unpack,
    conversion_error::RowNumbers,
    digit_dates::DigitDates,
    epoch::EpochUnit,
    files::{TypedBatches, open_typed},
    names::is_row_index,
    pandas_types::{PERIOD_ADVICE, is_period},
    text::{Context, Doubt, TextGuess, each_csv_row, each_object},
};

/// The maximum length of a text that may be a key, in bytes.
const KEY_TEXT_BYTES: usize = 256;
/// The precision of a decimal feature. Files declare only the digits of their own values, and later files may need more.
const DECIMAL_DIGITS: u8 = 38;
/// One in this many rows may lack a value by mistake.
const ROWS_PER_GAP: u64 = 20;
/// The columns that data can have beside the features of a view: keys, times, and some that are left out.
const OTHER_COLUMNS: usize = 64;

/// What is known about a column after some rows.
#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) found: Found,
    /// Rows that have a value, and rows that have none.
    pub(super) values: u64,
    pub(super) nulls: u64,
    /// Whether some of its times have no zone, or are dates.
    pub(super) has_naive_times: bool,
    /// Whether its numbers could be times.
    pub(super) is_epoch: bool,
    /// Its numbers that spell dates, such as 202401131000.
    pub(super) digit_dates: DigitDates,
    /// Whether its values are short enough for a key.
    pub(super) is_short: bool,
    pub(super) is_index: bool,
    /// Whether it is a pandas Period.
    pub(super) is_period: bool,
    /// Whether it is text like 31/01/2024, which is not read as a time.
    pub(super) is_foreign_date: bool,
    /// What makes it text although most of its values are numbers.
    pub(super) not_a_number: Option<String>,
}

/// The type of a column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Found {
    Type(DataType),
    NoValues,
    /// It cannot be part of the view, for this reason.
    LeftOut(String),
}

impl Column {
    fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            found: Found::NoValues,
            values: 0,
            nulls: 0,
            has_naive_times: false,
            is_epoch: false,
            digit_dates: DigitDates::default(),
            is_short: true,
            is_index: false,
            is_period: false,
            is_foreign_date: false,
            not_a_number: None,
        }
    }

    /// Adds what another file has in a column of the same name.
    fn add(&mut self, other: Self) -> Result<()> {
        self.found = match (std::mem::replace(&mut self.found, Found::NoValues), other.found) {
            (found, Found::NoValues) | (Found::NoValues, found) => found,
            (Found::Type(one), Found::Type(two)) => {
                Found::Type(both(&one, &two).ok_or_else(|| Error::ColumnType {
                    column: self.name.clone(),
                    why: format!("it is {two} here, and {one} in earlier files"),
                })?)
            }
            (left_out @ Found::LeftOut(_), _) | (_, left_out @ Found::LeftOut(_)) => left_out,
        };
        self.is_epoch = (self.is_epoch || self.values == 0) && (other.is_epoch || other.values == 0);
        self.digit_dates.add(other.digit_dates);
        self.values += other.values;
        self.nulls += other.nulls;
        self.has_naive_times |= other.has_naive_times;
        self.is_short &= other.is_short;
        self.is_index |= other.is_index;
        self.is_period |= other.is_period;
        self.is_foreign_date |= other.is_foreign_date;
        self.not_a_number = self.not_a_number.take().or(other.not_a_number);
        Ok(())
    }

    /// Whether only a few rows have no value, which is probably a mistake.
    pub(super) fn has_gaps(&self) -> bool {
        self.nulls > 0 && self.nulls * ROWS_PER_GAP <= self.values
    }

    /// Whether the column has this type.
    pub(super) fn is_type(&self, wanted: &DataType) -> bool {
        matches!(&self.found, Found::Type(data_type) if data_type == wanted)
    }
}

/// Returns the type that can represent the values of both.
fn both(one: &DataType, two: &DataType) -> Option<DataType> {
    match (one, two) {
        _ if one == two => Some(one.clone()),
        (DataType::Int64 | DataType::Float32, DataType::Float64)
        | (DataType::Float64, DataType::Int64 | DataType::Float32) => Some(DataType::Float64),
        (DataType::Decimal { scale: one, .. }, DataType::Decimal { scale: two, .. }) => {
            Some(DataType::Decimal { precision: DECIMAL_DIGITS, scale: *one.max(two) })
        }
        (DataType::Date, DataType::Timestamp) | (DataType::Timestamp, DataType::Date) => {
            Some(DataType::Timestamp)
        }
        _ => None,
    }
}

/// Adds the columns of the first rows of a file.
///
/// # Errors
/// The file cannot be read, or has other columns than those before.
pub(super) fn look_at(
    file: &ForeignFile,
    most_rows: usize,
    columns: &mut Vec<Column>,
    pass: &mut Pass<'_>,
) -> Result<()> {
    let format = file.format()?;
    let found = match open_typed(file, format)? {
        Some(typing) => of_typed(file, typing, most_rows, pass)?,
        None => of_text(file, format, most_rows, pass)?,
    };
    // A file without rows has no columns, and one with deletions needs no features.
    let is_complete = !found.is_empty() && found.iter().all(|column| column.name != DELETED_COLUMN);
    if !columns.is_empty() && is_complete {
        check_same(columns, &found)?;
    }
    for column in found {
        match columns.iter_mut().find(|known| known.name == column.name) {
            Some(known) => known.add(column)?,
            None => columns.push(column),
        }
    }
    check_count(columns.len())
}

/// Refuses data that is too wide for a view, before its values are read.
fn check_count(columns: usize) -> Result<()> {
    if columns > limits::FEATURES_PER_VIEW + OTHER_COLUMNS { Err(too_many_features()) } else { Ok(()) }
}

/// The error about data that is too wide for a view.
pub(super) fn too_many_features() -> Error {
    Error::Invalid(format!(
        "the data has too many columns: a view has at most {} features; split them among several views, or join similar ones into a \
         list or a vector",
        limits::FEATURES_PER_VIEW
    ))
}

/// Checks that a file has the columns of the files before, except for the index of a data frame.
fn check_same(known: &[Column], found: &[Column]) -> Result<()> {
    let lacks = |columns: &[Column], wanted: &Column| {
        !wanted.is_index && columns.iter().all(|column| column.name != wanted.name)
    };
    let missing = known.iter().find(|column| lacks(found, column)).map(|column| (column, "no", "have"));
    let more = || found.iter().find(|column| lacks(known, column)).map(|column| (column, "a", "lack"));
    match missing.or_else(more) {
        None => Ok(()),
        Some((Column { name, .. }, has, others)) => Err(Error::Invalid(format!(
            "it has {has} column `{name}`, which the files before {others}; name only files of one view, with the same columns"
        ))),
    }
}

fn of_typed(
    file: &ForeignFile,
    typing: TypedBatches,
    most_rows: usize,
    pass: &mut Pass<'_>,
) -> Result<Vec<Column>> {
    let TypedBatches { schema, batches, total_rows, .. } = typing;
    check_count(schema.fields().len())?;
    let mut columns: Vec<Column> = schema.fields().iter().map(|field| Column::new(field.name())).collect();
    let mut texts: Vec<TextGuess> = vec![TextGuess::default(); columns.len()];
    for (column, field) in columns.iter_mut().zip(schema.fields()) {
        column.is_index = is_row_index(field.name());
        column.is_period = is_period(field);
        column.has_naive_times = matches!(
            field.data_type(),
            ArrowType::Timestamp(_, None) | ArrowType::Date32 | ArrowType::Date64
        );
        column.found = match type_of(field) {
            _ if column.is_period => Found::LeftOut(format!("it {PERIOD_ADVICE}")),
            Some(data_type) => Found::Type(data_type),
            None if field.data_type().is_null() => Found::NoValues,
            None => Found::LeftOut(format!("of a type that is not supported: {}", field.data_type())),
        };
        column.is_epoch = field.data_type().is_integer() && !column.is_period;
    }
    let mut rows = 0;
    for batch in batches {
        let batch = batch?;
        for ((column, text), array) in columns.iter_mut().zip(&mut texts).zip(batch.columns()) {
            look_at_array(column, text, array)
                .map_err(|error| error.of_column(&column.name, RowNumbers::From(rows)))?;
        }
        rows += batch.num_rows() as u64;
        let file_rows = total_rows.unwrap_or_else(|| estimated_rows(rows, file.bytes_read(), file));
        pass.add_batch(batch.num_rows(), file_rows);
        if rows >= most_rows as u64 {
            break;
        }
    }
    for (column, text) in columns.iter_mut().zip(texts) {
        match column.found {
            _ if column.values == 0 => column.found = Found::NoValues,
            // Text of times is read as times; text of numbers stays text.
            Found::Type(DataType::String) => {
                if let Some(data_type @ (DataType::Timestamp | DataType::Date)) = text.data_type() {
                    column.found = Found::Type(data_type);
                    column.has_naive_times = text.has_naive_times();
                }
                column.digit_dates = text.digit_dates();
                column.is_foreign_date = text.is_foreign_date();
                column.not_a_number = text.not_a_number().map(str::to_owned);
            }
            _ => {}
        }
    }
    Ok(columns)
}

fn look_at_array(
    column: &mut Column,
    text: &mut TextGuess,
    array: &ArrayRef,
) -> std::result::Result<(), crate::conversion_error::ConversionError> {
    let array = unpack(array)?;
    let nulls = array.logical_null_count() as u64;
    column.nulls += nulls;
    column.values += array.len() as u64 - nulls;
    if array.data_type().is_string() {
        let strings = cast(&array, &ArrowType::LargeUtf8)?;
        for string in strings.as_string::<i64>().iter().flatten() {
            column.is_short &= string.len() <= KEY_TEXT_BYTES;
            text.see(string);
        }
    } else if array.data_type().is_integer() {
        let numbers = cast(&array, &ArrowType::Int64)?;
        for number in numbers.as_primitive::<Int64Type>().iter().flatten() {
            column.is_epoch = column.is_epoch && EpochUnit::of(i128::from(number) * 1_000_000).is_some();
            column.digit_dates.see(Some(number));
        }
    } else if let Some(numbers) = array.as_primitive_opt::<Float64Type>() {
        for number in numbers.iter().flatten() {
            column.digit_dates.see((number.fract() == 0.0).then_some(number as i64));
        }
    }
    Ok(())
}

/// The type of a feature with the values of a foreign column.
fn type_of(field: &ArrowField) -> Option<DataType> {
    let boxed = |field: &ArrowField| type_of(field).map(Box::new);
    Some(match field.data_type() {
        ArrowType::Boolean => DataType::Bool,
        found if found.is_integer() => DataType::Int64,
        ArrowType::Float16 | ArrowType::Float32 => DataType::Float32,
        ArrowType::Float64 => DataType::Float64,
        found if found.is_string() && field.extension_type_name() == Some("arrow.json") => DataType::Json,
        found if found.is_string() => DataType::String,
        found if found.is_binary() => DataType::Bytes,
        ArrowType::Timestamp(..) => DataType::Timestamp,
        ArrowType::Date32 | ArrowType::Date64 => DataType::Date,
        ArrowType::Decimal32(_, scale) | ArrowType::Decimal64(_, scale) | ArrowType::Decimal128(_, scale) => {
            DataType::Decimal { precision: DECIMAL_DIGITS, scale: u8::try_from(*scale).ok()? }
        }
        ArrowType::Dictionary(_, values) => type_of(&ArrowField::new("", values.as_ref().clone(), true))?,
        ArrowType::RunEndEncoded(_, values) => type_of(values)?,
        ArrowType::FixedSizeList(element, length) if element.data_type().is_floating() => DataType::Vector {
            double: element.data_type() == &ArrowType::Float64,
            length: u32::try_from(*length).ok().filter(|length| *length > 0)?,
        },
        ArrowType::List(element) | ArrowType::LargeList(element) | ArrowType::FixedSizeList(element, _) => {
            DataType::List(boxed(element)?)
        }
        ArrowType::Map(entries, _) => match entries.data_type() {
            ArrowType::Struct(fields) => match fields.as_ref() {
                [key, value] if key.data_type().is_string() => DataType::Map(boxed(value)?),
                _ => return None,
            },
            _ => return None,
        },
        ArrowType::Struct(fields) if !fields.is_empty() => {
            let field = |field: &std::sync::Arc<ArrowField>| {
                Some(Field { name: Name::new(field.name().as_str()).ok()?, data_type: type_of(field)? })
            };
            DataType::Struct(fields.iter().map(field).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

fn of_text(
    file: &ForeignFile,
    format: FileFormat,
    most_rows: usize,
    pass: &mut Pass<'_>,
) -> Result<Vec<Column>> {
    let mut positions: BTreeMap<String, usize> = BTreeMap::new();
    let mut columns: Vec<(Column, TextGuess)> = Vec::new();
    let (mut rows, count) = (0_u64, Cell::new(0));
    let mut see = |name: &str, see: &mut dyn FnMut(&mut TextGuess) -> Option<usize>| {
        let at = match positions.get(name) {
            Some(at) => *at,
            // The row is refused when it ends.
            None if check_count(columns.len()).is_err() => return,
            None => {
                count.set(columns.len() + 1);
                positions.insert(name.to_owned(), columns.len());
                columns.push((Column::new(name), TextGuess::default()));
                columns.len() - 1
            }
        };
        let Some((column, guess)) = columns.get_mut(at) else { return };
        match see(guess) {
            Some(length) => {
                column.values += 1;
                column.is_short &= length <= KEY_TEXT_BYTES;
            }
            None => column.nulls += 1,
        }
    };
    let separator = match format {
        FileFormat::Csv => Some(each_csv_row(file, check_count, |header, record| {
            for (name, (text, quoted)) in header.iter().zip(record.fields()) {
                see(name, &mut |guess| (!text.is_empty() || quoted).then(|| guess.see(text)));
            }
            rows += 1;
            pass.add_row(file);
            rows < most_rows as u64
        })?),
        _ => {
            each_object(
                file,
                |name, raw| {
                    see(name, &mut |guess| (raw.get() != "null").then(|| guess.see_json(raw)));
                },
                || {
                    pass.add_row(file);
                    check_count(count.get())
                },
                most_rows,
            )?;
            None
        }
    };
    let column = |(mut column, guess): (Column, TextGuess)| {
        column.found = guess.data_type().map_or(Found::NoValues, Found::Type);
        let context = separator.filter(|_| column.is_type(&DataType::Float64));
        let context = context.map(|separator| Context { separator, is_integer: false });
        if let Some(Doubt::Refusal(why)) = context.and_then(|context| guess.points().doubt(context)) {
            return Err(Error::ColumnType { column: column.name, why });
        }
        column.digit_dates = guess.digit_dates();
        column.has_naive_times = guess.has_naive_times();
        column.is_epoch = guess.is_epoch();
        column.is_foreign_date = guess.is_foreign_date();
        column.not_a_number = guess.not_a_number().map(str::to_owned);
        column.is_index = is_row_index(&column.name);
        Ok(column)
    };
    columns.into_iter().map(column).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_has_room_for_more_digits_than_its_file() {
        let of_file = |precision, scale| {
            type_of(&ArrowField::new("price", ArrowType::Decimal128(precision, scale), true)).expect("a type")
        };
        assert_eq!(of_file(4, 2).to_string(), "decimal(38,2)");
        let both = both(&of_file(4, 2), &of_file(9, 3)).expect("a type");
        assert_eq!(both.to_string(), "decimal(38,3)");
    }
}
