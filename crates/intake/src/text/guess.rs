//! Infers the types of text columns for a new view. The rules are less strict than those for spines, because a person
//! reads the definition, and a load checks every value.

use lineate_types::DataType;
use serde_json::value::RawValue;

use super::{
    Lines, Points,
    csv::CsvTable,
    infer::{TypeInference, is_number},
    lines::utf8,
    ndjson::{not_an_object, visit_object},
    records::Record,
    value,
};
use crate::{
    ForeignFile, Result,
    digit_dates::{DigitDate, DigitDates},
    epoch,
};

/// The maximum length of a value that is shown, in characters.
const SHOWN_CHARACTERS: usize = 30;

/// The types that match all values of a column so far.
#[derive(Debug, Clone)]
pub(crate) struct TextGuess {
    guess: TypeInference,
    is_date: bool,
    is_epoch: bool,
    is_like_date: bool,
    /// Whether the values are times without hyphens, such as `20240131T120000Z`.
    is_compact_time: bool,
    digit_dates: DigitDates,
    points: Points,
    has_naive_times: bool,
    /// Whether the values are JSON, where a string is never a number.
    is_json: bool,
    is_seen: bool,
    /// How many values read as numbers, and how many do not.
    numbers: u64,
    others: u64,
    /// The first value that is not written as a number.
    not_a_number: Option<String>,
}

impl Default for TextGuess {
    fn default() -> Self {
        Self {
            guess: TypeInference::new(true),
            is_date: true,
            is_epoch: true,
            is_like_date: true,
            is_compact_time: true,
            digit_dates: DigitDates::default(),
            points: Points::default(),
            has_naive_times: false,
            is_json: false,
            is_seen: false,
            numbers: 0,
            others: 0,
            not_a_number: None,
        }
    }
}

impl TextGuess {
    /// Adds a value, and returns its length.
    pub(crate) fn see(&mut self, text: &str) -> usize {
        self.guess.see_cell(text, true);
        self.points.see(text);
        self.see_number(text);
        self.see_time(text)
    }

    fn see_number(&mut self, text: &str) {
        let is_written_as_number = self.guess.is_numeric() || is_number(text);
        if !is_written_as_number && self.not_a_number.is_none() {
            self.not_a_number = Some(text.chars().take(SHOWN_CHARACTERS).collect());
        }
        if is_written_as_number || has_comma(text) || has_unit(text) {
            self.numbers += 1;
        } else {
            self.others += 1;
        }
    }

    fn see_time(&mut self, text: &str) -> usize {
        self.is_seen = true;
        self.is_date = self.is_date && value::day(text).is_some_and(|day| day.is_ok());
        self.is_epoch = self.is_epoch
            && value::decimal(text, 38, epoch::FRACTION_DIGITS)
                .is_ok_and(|number| epoch::EpochUnit::of(number).is_some());
        self.digit_dates.see(text.strip_suffix(".0").unwrap_or(text).parse().ok());
        self.is_like_date = self.is_like_date && is_like_date(text);
        self.is_compact_time =
            self.is_compact_time && is_compact(text) && value::timestamp(text, true).is_ok();
        let is_time = self.guess.is_timestamp() || self.is_compact_time;
        self.has_naive_times |= self.is_date || is_time && value::timestamp(text, false).is_err();
        text.len()
    }

    /// Adds a JSON value that is not null, and returns its length.
    pub(crate) fn see_json(&mut self, raw: &RawValue) -> usize {
        self.is_json = true;
        self.guess.see_json(raw);
        let text = raw.get();
        let inner = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        self.see_time(inner.unwrap_or(text))
    }

    /// Returns the type that matches every value. `None` if there was no value.
    pub(crate) fn data_type(&self) -> Option<DataType> {
        if !self.is_seen {
            return None;
        }
        let found = if self.is_json { self.guess.of_json() } else { self.guess.of_cells() };
        Some(match found {
            DataType::String | DataType::Timestamp if self.is_date => DataType::Date,
            DataType::String if self.is_compact_time => DataType::Timestamp,
            found => found,
        })
    }

    /// The first value that is not written as a number, if that makes a column text although most of its values read as
    /// numbers. Digits alone are not one: they are a code with leading zeros.
    pub(crate) fn not_a_number(&self) -> Option<&str> {
        let found = self.not_a_number.as_deref().filter(|_| self.numbers > self.others)?;
        let is_code = found.bytes().all(|byte| byte.is_ascii_digit());
        (!is_code && self.data_type() == Some(DataType::String)).then_some(found)
    }

    /// Whether some of its times have no zone.
    pub(crate) fn has_naive_times(&self) -> bool {
        self.has_naive_times && matches!(self.data_type(), Some(DataType::Timestamp | DataType::Date))
    }

    /// Whether it is text like `31/01/2024`, which is not read as a time.
    pub(crate) fn is_foreign_date(&self) -> bool {
        self.is_like_date && self.data_type() == Some(DataType::String)
    }

    /// Whether its numbers could be times.
    pub(crate) fn is_epoch(&self) -> bool {
        self.is_seen && self.is_epoch
    }

    /// Its numbers that spell dates.
    pub(crate) fn digit_dates(&self) -> DigitDates {
        self.digit_dates
    }

    /// How its numbers use points.
    pub(crate) fn points(&self) -> &Points {
        &self.points
    }
}

/// Whether a text has three parts like a date: `31/01/2024 06:00`, `1.31.24`, `20240131 0600`.
fn is_like_date(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit()) && text.matches(['/', '.', '-']).count() >= 2
        || is_compact(text)
}

/// Whether a text begins with the eight digits of a date, and a time follows.
fn is_compact(text: &str) -> bool {
    let Some((date, time)) = text.split_at_checked("20240131".len()) else { return false };
    time.starts_with(['T', 't', ' ', '_', '-']) && date.parse().ok().and_then(DigitDate::of).is_some()
}

/// Whether a text is a number with a comma: `39,81` or `1,234.50`.
fn has_comma(text: &str) -> bool {
    text.contains(',') && (is_number(&text.replacen(',', ".", 1)) || is_number(&text.replace(',', "")))
}

/// Whether a text is a number with the sign of a currency or of percent: `$1,200.50` or `5%`.
fn has_unit(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let number = unsigned.trim_matches(['$', '€', '£', '¥', '%']);
    number.len() < unsigned.len() && (is_number(number.trim()) || has_comma(number.trim()))
}

/// Calls `see` with the header and each row of a CSV file, until it returns false. Returns what separates the fields.
///
/// # Errors
/// The file is not valid CSV, or `check` refuses the number of its columns.
pub(crate) fn each_csv_row(
    file: &ForeignFile,
    check: impl FnOnce(usize) -> Result<()>,
    mut see: impl FnMut(&[String], Record<'_>) -> bool,
) -> Result<u8> {
    let mut table = CsvTable::open(Box::new(file.reader(0)))?;
    check(table.header().len())?;
    let header = table.header().to_vec();
    while let Some(record) = table.next_record()? {
        if !see(&header, record) {
            break;
        }
    }
    Ok(table.separator())
}

/// Calls `see` with each field of the first objects of an NDJSON file, and `on_row` after each object.
pub(crate) fn each_object(
    file: &ForeignFile,
    mut see: impl FnMut(&str, &RawValue),
    mut on_row: impl FnMut() -> Result<()>,
    most_rows: usize,
) -> Result<()> {
    let mut lines = Lines::new(Box::new(file.reader(0)));
    let mut rows = 0;
    while let Some((line, number)) = lines.next()?
        && rows < most_rows
    {
        let text = utf8(line, number)?.trim_ascii();
        if !text.is_empty() {
            visit_object(text, &mut see).map_err(|cause| not_an_object(number, text, &cause))?;
            rows += 1;
            on_row()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_makes_a_column_of_numbers_text_is_found() {
        for (values, expected) in [
            (&["1.5", "2", "N/A"][..], Some("N/A")),
            (&["39,81", "7,5"], Some("39,81")),
            (&["1,234.50", "7.5"], Some("1,234.50")),
            (&["$1,200.50", "-$3"], Some("$1,200.50")),
            (&["5%", "7.5 %"], Some("5%")),
            (&["$", "$$"], None),
            (&["1.5", "2"], None),
            (&["a", "1", "b"], None),
            (&["02134", "10001"], None),
            (&["2013-06-01", "2013-06-02"], None),
        ] {
            let mut guess = TextGuess::default();
            for value in values {
                guess.see(value);
            }
            assert_eq!(guess.not_a_number(), expected, "{values:?}");
        }
    }

    #[test]
    fn a_json_string_of_digits_is_no_number() {
        for (values, expected) in [
            (&["\"98101\"", "\"10001\""][..], "string"),
            (&["1", "2"], "int64"),
            (&["1", "\"a\""], "json"),
            (&["true"], "bool"),
            (&["\"true\""], "string"),
            (&["\"2013-06-01\""], "date"),
            (&["[1]"], "json"),
        ] {
            let mut guess = TextGuess::default();
            for value in values {
                guess.see_json(serde_json::from_str(value).expect("JSON"));
            }
            let found = guess.data_type().map(|found| found.to_string());
            assert_eq!(found.as_deref(), Some(expected), "{values:?}");
        }
    }
}
