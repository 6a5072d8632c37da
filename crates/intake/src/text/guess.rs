//! Infers the types of text columns for a new view. The rules are less strict than those for spines, because a person
//! reads the definition, and a load checks every value.

use lineate_types::{DataType, DateOrder, DecimalMark, Phrase};

use super::{Cell, Points, duration::duration, infer::TypeInference, value};
use crate::{
    dialect::Dialect,
    digit_dates::{DigitDate, DigitDates},
    epoch,
    spelled::{serial, times},
};

/// The types that match all values of a column so far.
#[derive(Debug, Clone)]
pub(crate) struct TextGuess {
    pub(crate) types: TypeInference,
    is_epoch: bool,
    is_like_date: bool,
    is_time_of_day: bool,
    /// Whether all values can be the serial dates of a spreadsheet.
    is_serial: bool,
    /// Whether all values are unsigned numbers of 64 bits, and whether all are whole numbers in strings of JSON.
    is_unsigned: bool,
    is_quoted_number: bool,
    /// Whether all values are durations in a spelling that nothing else has.
    is_duration: bool,
    digit_dates: DigitDates,
    points: Points,
    /// The length of the longest value, in bytes.
    longest: Option<usize>,
}

impl TextGuess {
    pub(crate) fn new(dialect: &Dialect) -> Self {
        Self {
            types: TypeInference::new(true, dialect).taking_amounts(),
            is_epoch: true,
            is_like_date: true,
            is_time_of_day: true,
            is_serial: true,
            is_unsigned: true,
            is_quoted_number: true,
            is_duration: true,
            digit_dates: DigitDates::default(),
            points: Points::default(),
            longest: None,
        }
    }

    /// Adds a cell. Returns false if it is null, or a word for that.
    pub(crate) fn see(&mut self, cell: Cell<'_>, dialect: &Dialect) -> bool {
        if !self.types.see(cell, dialect) {
            return false;
        }
        let text = match cell {
            Cell::Field { text, .. } => {
                self.points.see(text);
                text
            }
            Cell::Number(text) => text,
            Cell::Json(raw) => {
                raw.get().strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(raw.get())
            }
        };
        let is_string = matches!(cell, Cell::Json(raw) if raw.get().starts_with('"'));
        let is_printed = |number: &dyn ToString| number.to_string() == text;
        self.is_unsigned =
            self.is_unsigned && !is_string && text.parse::<u64>().is_ok_and(|number| is_printed(&number));
        self.is_quoted_number =
            self.is_quoted_number && is_string && text.parse::<i64>().is_ok_and(|number| is_printed(&number));
        self.is_duration = self.is_duration
            && (text.trim_start_matches('-').starts_with('P') || text.contains("day") && text.contains(':'))
            && duration(text).is_ok();
        self.is_epoch = self.is_epoch
            && value::decimal(text, 38, 3 * epoch::FRACTION_DIGITS)
                .is_ok_and(|number| epoch::EpochUnit::of(number / 1_000_000_000_000).is_some());
        self.digit_dates.see(text.strip_suffix(".0").unwrap_or(text).parse().ok());
        self.is_like_date = self.is_like_date && is_like_date(text);
        self.is_time_of_day = self.is_time_of_day && times::is_time_of_day(text);
        self.is_serial = self.is_serial && serial::is_likely(text);
        self.longest = self.longest.max(Some(text.len()));
        true
    }

    /// Returns the type that matches every value. `None` if there was no value.
    pub(crate) fn data_type(&self) -> Option<DataType> {
        Some(match self.types.has_cells().then(|| self.types.data_type())? {
            DataType::String if self.types.has_words_for_bools() => DataType::Bool,
            DataType::String | DataType::Json if self.longest.is_some() && self.is_unsigned => {
                DataType::UInt64
            }
            DataType::String if self.longest.is_some() && self.is_duration => DataType::Duration,
            found => found,
        })
    }

    /// Why it stays text, if that is unexpected.
    pub(crate) fn doubt(&self) -> Option<Phrase> {
        let quoted = "its values are whole numbers in quotes, as BigQuery exports them; if they are numbers, make its type int64";
        self.types
            .doubt()
            .or_else(|| (self.longest.is_some() && self.is_quoted_number).then(|| quoted.into()))
    }

    /// Whether some of its times have no zone.
    pub(crate) fn has_naive_times(&self) -> bool {
        self.types.has_naive_times() && matches!(self.data_type(), Some(DataType::Timestamp | DataType::Date))
    }

    /// Whether it is text like `31/01/24`, which is not read as a time.
    pub(crate) fn is_foreign_date(&self) -> bool {
        self.is_like_date && self.longest.is_some() && self.data_type() == Some(DataType::String)
    }

    /// Whether its numbers could be times.
    pub(crate) fn is_epoch(&self) -> bool {
        self.longest.is_some() && self.is_epoch
    }

    /// Whether its values are times of day.
    pub(crate) fn is_time_of_day(&self) -> bool {
        self.longest.is_some() && self.is_time_of_day
    }

    /// Whether its numbers could be the serial dates of a spreadsheet.
    pub(crate) fn is_serial(&self) -> bool {
        self.longest.is_some() && self.is_serial
    }

    /// The length of the longest value, in bytes.
    pub(crate) fn longest(&self) -> usize {
        self.longest.unwrap_or(0)
    }

    /// Its numbers that spell dates.
    pub(crate) fn digit_dates(&self) -> DigitDates {
        self.digit_dates
    }

    /// How its numbers use points, unless a comma has shown that.
    pub(crate) fn points(&self) -> Option<&Points> {
        self.types.mark().is_none().then_some(&self.points)
    }

    /// The order of its dates, and its decimal mark if that is worth stating.
    pub(crate) fn spelling(&self) -> (Option<DateOrder>, Option<DecimalMark>) {
        (self.types.order(), self.types.mark())
    }

    /// Whether it has numbers that can only have a decimal point.
    pub(crate) fn has_points(&self) -> bool {
        self.types.has_points()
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
