//! The columns of files: their types, and whether they have values.

use std::collections::{BTreeMap, BTreeSet};

use arrow::{
    array::{Array, ArrayRef, AsArray},
    compute::cast,
    datatypes::{
        DataType as ArrowType, Decimal128Type, Field as ArrowField, Float64Type, Int64Type, IntervalUnit,
    },
};
use lineate_segment::schema::DELETED_COLUMN;
use lineate_types::{DataType, Field, Name, Phrase, limits, phrase};

use super::{
    embeddings::Lists,
    midnights::Midnights,
    names::stem,
    progress::{Pass, estimated_rows},
    texts::{self, Spellings, Text},
};
use crate::{
    Error, ForeignFile, Notices, Result,
    arrow_columns::{is_numeric_text, unpack},
    conversion_error::RowNumbers,
    dialect::Dialect,
    digit_dates::DigitDates,
    epoch::EpochUnit,
    files::{TypedBatches, open_typed_with},
    names::{folded, is_row_index, similar},
    pandas_types::{PERIOD_ADVICE, is_period},
    partitions::Partition,
    survey::Survey,
    text::Cell,
};

/// The maximum length of a text that may be a key, in bytes.
pub(super) const KEY_TEXT_BYTES: usize = 256;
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
    /// Whether its numbers could be the serial dates of a spreadsheet.
    pub(super) is_serial: bool,
    /// Whether its values are times of day.
    pub(super) is_time_of_day: bool,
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
    /// Why it is text although it looks like times or numbers, and what settles it.
    pub(super) doubt: Option<Phrase>,
    /// The first line of a text file in which it has no value.
    pub(super) first_gap: Option<String>,
    pub(super) lists: Lists,
    pub(super) midnights: Midnights,
    /// Rows in which it is true, or has a word or the number for that.
    pub(super) trues: u64,
    /// Its last value, if that is a word such as `Total`.
    pub(super) total: Option<String>,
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
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            found: Found::NoValues,
            values: 0,
            nulls: 0,
            has_naive_times: false,
            is_epoch: false,
            is_serial: false,
            is_time_of_day: false,
            digit_dates: DigitDates::default(),
            is_short: true,
            is_index: false,
            is_period: false,
            is_foreign_date: false,
            not_a_number: None,
            doubt: None,
            first_gap: None,
            lists: Lists::default(),
            midnights: Midnights::default(),
            trues: 0,
            total: None,
        }
    }

    /// Keeps it out of the view, also as a key or a time.
    pub(super) fn leave_out(&mut self, why: &str) {
        self.found = Found::LeftOut(why.into());
        self.is_epoch = false;
        self.digit_dates = DigitDates::default();
        self.is_foreign_date = false;
    }

    /// Adds what another file has in a column of the same name.
    fn add(&mut self, other: Self) -> Result<()> {
        self.found = match (std::mem::replace(&mut self.found, Found::NoValues), other.found) {
            (found, Found::NoValues) | (Found::NoValues, found) => found,
            (Found::Type(one), Found::Type(two)) => {
                Found::Type(both(&one, &two).ok_or_else(|| Error::ColumnType {
                    column: self.name.clone(),
                    why: phrase!("it is {two} here, and {one} in earlier files"),
                })?)
            }
            (left_out @ Found::LeftOut(_), _) | (_, left_out @ Found::LeftOut(_)) => left_out,
        };
        let all = |own: bool, of_other: bool| (own || self.values == 0) && (of_other || other.values == 0);
        self.is_epoch = all(self.is_epoch, other.is_epoch);
        self.is_serial = all(self.is_serial, other.is_serial);
        self.is_time_of_day = all(self.is_time_of_day, other.is_time_of_day);
        self.digit_dates.add(other.digit_dates);
        self.lists.add(other.lists);
        self.midnights.add(other.midnights);
        self.trues += other.trues;
        self.total = self.total.take().or(other.total);
        self.values += other.values;
        self.nulls += other.nulls;
        self.has_naive_times |= other.has_naive_times;
        self.is_short &= other.is_short;
        self.is_index |= other.is_index;
        self.is_period |= other.is_period;
        self.is_foreign_date |= other.is_foreign_date;
        self.not_a_number = self.not_a_number.take().or(other.not_a_number);
        self.doubt = self.doubt.take().or(other.doubt);
        self.first_gap = self.first_gap.take().or(other.first_gap);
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
        (DataType::Int64 | DataType::UInt64 | DataType::Float32, DataType::Float64)
        | (DataType::Float64, DataType::Int64 | DataType::UInt64 | DataType::Float32) => {
            Some(DataType::Float64)
        }
        (DataType::Int64, DataType::UInt64) | (DataType::UInt64, DataType::Int64) => Some(DataType::Int64),
        (DataType::Decimal { scale: one, .. }, DataType::Decimal { scale: two, .. }) => {
            Some(DataType::Decimal { precision: DECIMAL_DIGITS, scale: *one.max(two) })
        }
        (DataType::Date, DataType::Timestamp) | (DataType::Timestamp, DataType::Date) => {
            Some(DataType::Timestamp)
        }
        _ => None,
    }
}

/// The columns of the files so far.
pub(super) struct Columns<'a> {
    dialect: &'a Dialect,
    survey: &'a Survey,
    /// The partitions that count as columns.
    partitions: &'a [String],
    /// What files with types have in each column, and the texts of the others.
    columns: Vec<Column>,
    texts: Vec<Text>,
    /// The rows so far, without those of files with deletions, which need no features.
    rows: u64,
    spellings: Spellings,
}

impl<'a> Columns<'a> {
    pub(super) fn new(dialect: &'a Dialect, survey: &'a Survey, partitions: &'a [String]) -> Self {
        let (columns, texts) = (Vec::new(), Vec::new());
        Self { dialect, survey, partitions, columns, texts, rows: 0, spellings: Spellings::default() }
    }

    /// Adds the first rows of a file.
    ///
    /// # Errors
    /// The file cannot be read, or is of another table than those before.
    pub(super) fn look_at(
        &mut self,
        file: &ForeignFile,
        most_rows: usize,
        pass: &mut Pass<'_>,
    ) -> Result<()> {
        let Self { dialect, survey, columns, texts, spellings, .. } = self;
        let known: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();
        let (mut names, rows) = match open_typed_with(file, file.format()?, dialect, &Notices::default())? {
            Some(typing) => {
                let found = of_typed(file, typing, most_rows, (dialect, survey, spellings), pass)?;
                let names: Vec<String> = found.iter().map(|column| column.name.clone()).collect();
                let rows = found.first().map_or(0, |column| column.values + column.nulls);
                for (at, column) in positions(&names, columns, texts, dialect).into_iter().zip(found) {
                    columns.get_mut(at).map(|known| known.add(column)).transpose()?;
                }
                (names, rows)
            }
            None => {
                let text_of =
                    |names: &[String], texts: &mut Vec<Text>| positions(names, columns, texts, dialect);
                texts::read((file, dialect), most_rows, (texts, spellings), text_of, pass)?
            }
        };
        let mut partitions = Partition::beside(file, &names);
        partitions.retain(|partition| rows > 0 && self.partitions.contains(&partition.name));
        for Partition { name, value } in partitions {
            let at = positions(std::slice::from_ref(&name), columns, texts, dialect);
            if let Some(text) = at.first().and_then(|at| texts.get_mut(*at)) {
                text.see_repeated(value.as_deref().unwrap_or_default(), rows, dialect);
            }
            names.push(name);
        }
        if rows > 0 && names.iter().all(|name| name != DELETED_COLUMN) {
            check_same(&known, &names)?;
            self.rows += rows;
        }
        check_count(self.columns.len())
    }

    /// The columns after the last file, and how they are spelled.
    ///
    /// # Errors
    /// A column has types that do not fit together, or its numbers are ambiguous.
    pub(super) fn finish(mut self) -> Result<(Vec<Column>, Spellings)> {
        for (column, text) in self.columns.iter_mut().zip(self.texts) {
            column.add(text.into_column(&column.name, self.dialect, self.survey, &mut self.spellings)?)?;
            column.nulls = self.rows.saturating_sub(column.values);
            if let Found::Type(found) = &column.found
                && let Some(vector) = column.lists.vector(&column.name, found)
            {
                column.found = Found::Type(vector);
            }
        }
        Ok((self.columns, self.spellings))
    }
}

/// Finds or adds the columns of a file. Their names can be in another case than in earlier files.
fn positions(
    names: &[String],
    columns: &mut Vec<Column>,
    texts: &mut Vec<Text>,
    dialect: &Dialect,
) -> Vec<usize> {
    let mut known: BTreeMap<String, usize> =
        columns.iter().map(|column| column.name.clone()).zip(0..).collect();
    let new = names.iter().map(String::as_str).filter(|name| !known.contains_key(*name));
    let present: BTreeSet<&String> = names.iter().collect();
    let renamed = similar(new, known.keys().filter(|name| !present.contains(name)).map(String::as_str));
    let renamed: Vec<(String, usize)> =
        renamed.into_iter().filter_map(|(new, old)| Some((new.to_owned(), *known.get(old)?))).collect();
    known.extend(renamed);
    let position = |name: &String| {
        *known.entry(name.clone()).or_insert_with(|| {
            columns.push(Column::new(name));
            texts.push(Text::new(dialect));
            columns.len() - 1
        })
    };
    names.iter().map(position).collect()
}

/// Refuses data that is too wide for a view, before its values are read.
pub(super) fn check_count(columns: usize) -> Result<()> {
    if columns > limits::FEATURES_PER_VIEW + OTHER_COLUMNS { Err(too_many_features()) } else { Ok(()) }
}

/// The error about data that is too wide for a view.
pub(super) fn too_many_features() -> Error {
    Error::NoDefinition(phrase!(
        "the data has too many columns: a view has at most {} features; split them among several views, or join similar ones into a \
         list or a vector",
        limits::FEATURES_PER_VIEW
    ))
}

/// Checks that a file is of the same table as those before: one of them has all columns of the other, or they share most.
fn check_same(known: &[String], found: &[String]) -> Result<()> {
    let forms = |names: &[String]| -> BTreeMap<String, String> {
        names.iter().filter(|name| !is_row_index(name)).map(|name| (folded(name), name.clone())).collect()
    };
    let (known, found) = (forms(known), forms(found));
    let shared = known.keys().filter(|form| found.contains_key(*form)).count();
    let missing = known.iter().find(|(form, _)| !found.contains_key(*form));
    match missing.filter(|_| shared < found.len() && 3 * shared <= known.len() + found.len()) {
        None => Ok(()),
        Some((_, name)) => Err(Error::NoDefinition(phrase!(
            "it has no column `{name}`, which the files before have; name only files of one view, which share most of their columns"
        ))),
    }
}

fn of_typed(
    file: &ForeignFile,
    typing: TypedBatches,
    most_rows: usize,
    (dialect, survey, spellings): (&Dialect, &Survey, &mut Spellings),
    pass: &mut Pass<'_>,
) -> Result<Vec<Column>> {
    let TypedBatches { schema, batches, total_rows, .. } = typing;
    check_count(schema.fields().len())?;
    let mut columns: Vec<Column> = schema.fields().iter().map(|field| Column::new(field.name())).collect();
    let mut texts = vec![Text::new(dialect); columns.len()];
    for (column, field) in columns.iter_mut().zip(schema.fields()) {
        column.is_index = is_row_index(field.name());
        column.is_period = is_period(field);
        column.has_naive_times = dialect.zone.is_none()
            && matches!(
                field.data_type(),
                ArrowType::Timestamp(_, None) | ArrowType::Date32 | ArrowType::Date64
            );
        column.found = match type_of(field) {
            _ if column.is_period => Found::LeftOut(format!("it {PERIOD_ADVICE}")),
            Some(data_type) => Found::Type(data_type),
            None if field.data_type().is_null() => Found::NoValues,
            None => Found::LeftOut(format!("of a type that is not supported: {}", field.data_type())),
        };
        column.is_time_of_day = matches!(field.data_type(), ArrowType::Time32(_) | ArrowType::Time64(_));
        column.is_epoch = field.data_type().is_integer() && !column.is_period;
    }
    let mut rows = 0;
    for batch in batches {
        let batch = batch?;
        for ((column, text), array) in columns.iter_mut().zip(&mut texts).zip(batch.columns()) {
            look_at_array(column, text, array, dialect)
                .map_err(|error| error.of_column(&column.name, RowNumbers::From(rows)))?;
        }
        rows += batch.num_rows() as u64;
        let file_rows = total_rows.unwrap_or_else(|| estimated_rows(rows, file.bytes_read(), file));
        pass.add_batch(batch.num_rows(), file_rows);
        if rows >= most_rows as u64 {
            break;
        }
    }
    for ((column, text), field) in columns.iter_mut().zip(texts).zip(schema.fields()) {
        match column.found {
            _ if column.values == 0 => column.found = Found::NoValues,
            // Such a column does not declare its scale.
            _ if is_numeric_text(field) => {
                let read = text.into_column(&column.name, dialect, survey, spellings)?;
                let is_whole = read.is_type(&DataType::Int64) && read.values == column.values;
                column.found = Found::Type(if is_whole { DataType::Int64 } else { DataType::Float64 });
            }
            // Text of times is read as times; text of numbers stays text.
            Found::Type(DataType::String) => {
                let read = text.into_column(&column.name, dialect, survey, spellings)?;
                *column = match read.is_type(&DataType::Timestamp) || read.is_type(&DataType::Date) {
                    true => {
                        Column { nulls: column.nulls + column.values - read.values, is_epoch: false, ..read }
                    }
                    false => {
                        let Column {
                            digit_dates,
                            is_foreign_date,
                            is_time_of_day,
                            not_a_number,
                            doubt,
                            trues,
                            total,
                            ..
                        } = read;
                        Column {
                            digit_dates,
                            is_foreign_date,
                            is_time_of_day,
                            not_a_number,
                            doubt,
                            trues,
                            total,
                            ..column.clone()
                        }
                    }
                };
            }
            Found::Type(DataType::Int64) if !dialect.stated.time_formats.is_empty() => {
                let read = text.into_column(&column.name, dialect, survey, spellings)?;
                if read.is_type(&DataType::Timestamp) || read.is_type(&DataType::Date) {
                    *column = Column { nulls: column.nulls, ..read };
                }
            }
            _ => {}
        }
    }
    Ok(columns)
}

fn look_at_array(
    column: &mut Column,
    text: &mut Text,
    array: &ArrayRef,
    dialect: &Dialect,
) -> std::result::Result<(), crate::conversion_error::ConversionError> {
    let array = unpack(array)?;
    let nulls = array.logical_null_count() as u64;
    column.nulls += nulls;
    column.values += array.len() as u64 - nulls;
    column.lists.see_array(&array);
    column.midnights.see_array(&array);
    if array.data_type().is_string() {
        let strings = cast(&array, &ArrowType::LargeUtf8)?;
        for string in strings.as_string::<i64>().iter().flatten() {
            column.is_short &= string.len() <= KEY_TEXT_BYTES;
            text.see(Cell::Field { text: string, is_quoted: true }, dialect);
        }
    } else if array.data_type().is_integer() {
        let numbers = cast(&array, &ArrowType::Int64)?;
        // Unsigned numbers beyond 63 bits have become null.
        column.is_epoch &= numbers.null_count() as u64 == nulls;
        for number in numbers.as_primitive::<Int64Type>().iter().flatten() {
            column.is_epoch = column.is_epoch && EpochUnit::of(i128::from(number) * 1_000_000).is_some();
            column.digit_dates.see(Some(number));
            column.trues += u64::from(number == 1);
            if !dialect.stated.time_formats.is_empty() {
                text.see(Cell::Field { text: &number.to_string(), is_quoted: false }, dialect);
            }
        }
    } else if let Some(booleans) = array.as_boolean_opt() {
        column.trues += booleans.true_count() as u64;
    } else if let Some(decimals) = array.as_primitive_opt::<Decimal128Type>() {
        column.is_short &= decimals.iter().flatten().all(|digits| i64::try_from(digits).is_ok());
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
        ArrowType::UInt64 => DataType::UInt64,
        found if found.is_integer() => DataType::Int64,
        ArrowType::Duration(_)
        | ArrowType::Interval(IntervalUnit::DayTime)
        | ArrowType::Time32(_)
        | ArrowType::Time64(_) => DataType::Duration,
        ArrowType::FixedSizeBinary(16) if field.extension_type_name() == Some("arrow.uuid") => DataType::Uuid,
        // As Avro names it.
        ArrowType::FixedSizeBinary(16)
            if field.metadata().get("logicalType").is_some_and(|of| of == "uuid") =>
        {
            DataType::Uuid
        }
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
                [key, value] if key.data_type().is_string() || key.data_type().is_integer() => {
                    DataType::Map(boxed(value)?)
                }
                _ => return None,
            },
            _ => return None,
        },
        ArrowType::Struct(fields) if !fields.is_empty() => {
            // A load finds a field under another name only if that leaves no doubt.
            let renamed = |name: &str| {
                let alike = fields.iter().filter(|field| folded(field.name()) == folded(name)).count();
                Name::new(stem(name).filter(|stem| alike == 1 && folded(stem) == folded(name))?).ok()
            };
            let field = |field: &std::sync::Arc<ArrowField>| {
                let name = Name::new(field.name().as_str()).ok().or_else(|| renamed(field.name()))?;
                Some(Field { name, data_type: type_of(field)? })
            };
            DataType::Struct(fields.iter().map(field).collect::<Option<_>>()?)
        }
        _ => return None,
    })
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
