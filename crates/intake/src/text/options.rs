//! How the text of one column is read, and the notices about it.

use std::{str::FromStr, sync::Arc};

use lineate_types::{Action, NoticeCode, Phrase, phrase};

use super::{
    Settled,
    database::ByteSpellings,
    value::{self, Parsed, Zones},
};
use crate::{
    arrow_columns::ConversionOptions,
    conversion_error::excerpt,
    dialect::{Change, Dialect},
    epoch::{EpochColumn, EpochDates},
    notices::{Conversion, Notices},
    spelled::words,
};

/// How the text of one column is read. It belongs to one builder, so that notices are rarely locked.
#[derive(Debug, Clone)]
pub(super) struct TextOptions {
    pub(super) naive_times_are_utc: bool,
    pub(super) reports_naive_times: bool,
    pub(super) column: Arc<str>,
    pub(super) dialect: Arc<Dialect>,
    /// What separates the fields of the file, if it is CSV.
    pub(super) separator: Option<u8>,
    pub(super) notices: Notices,
    /// The conversion that was noted last.
    noted: Option<Conversion>,
    /// The changes that were noted. There are only a few different ones.
    changes: Vec<Change>,
    /// Whether a text was noted that may stand for null.
    has_null_text: bool,
    /// Whether an empty text was kept.
    pub(super) has_empty_text: bool,
    /// Whether a year of two digits was noted that is in the future.
    pub(super) has_future_years: bool,
    /// That of the first amount that had one.
    pub(super) currency: Option<&'static str>,
    pub(super) byte_spellings: ByteSpellings,
    pub(super) settled: Settled,
    /// The numbers that stand for times, and for dates.
    pub(super) epoch: EpochColumn,
    pub(super) epoch_dates: EpochDates,
    pub(super) zones: Zones,
}

impl From<ConversionOptions<'_>> for TextOptions {
    fn from(options: ConversionOptions<'_>) -> Self {
        Self {
            naive_times_are_utc: options.naive_times_are_utc,
            reports_naive_times: options.reports_naive_times,
            column: options.column.into(),
            dialect: options.dialect.clone(),
            separator: None,
            notices: options.notices.clone(),
            noted: None,
            changes: Vec::new(),
            has_null_text: false,
            has_empty_text: false,
            has_future_years: false,
            currency: None,
            byte_spellings: ByteSpellings::default(),
            settled: options.notices.settled(options.column),
            epoch: EpochColumn::default(),
            epoch_dates: EpochDates::default(),
            zones: Zones::default(),
        }
    }
}

impl TextOptions {
    /// Parses digits, or a number whose fraction is zero.
    pub(super) fn integer<T: FromStr + TryFrom<i128>>(&mut self, text: &str, name: &str) -> Parsed<T> {
        value::integer(text, name).or_else(|why| {
            let whole =
                value::whole_float(text, name)?.and_then(|whole| T::try_from(whole).ok()).ok_or(why)?;
            self.converted(Conversion::WholeFloats, name);
            Ok(whole)
        })
    }

    /// Parses a float, and notes if a whole number was rounded.
    pub(super) fn float<T: FromStr + Into<f64> + Copy>(&mut self, text: &str, name: &str) -> Parsed<T> {
        let number: T = value::float(text, name)?;
        if value::is_rounded_whole(text, number) {
            self.converted(Conversion::Rounded, name);
        }
        Ok(number)
    }

    /// Notes an unquoted text that is kept, although a program may have written it for null.
    pub(super) fn see_text(&mut self, text: &str) {
        if text.len() <= "NULL".len()
            && !self.has_null_text
            && let Some(null) = words::null_among_texts(text)
        {
            self.has_null_text = true;
            self.note(
                NoticeCode::NullKeptAsText,
                phrase!(
                    "`{null}` is kept as a text; if it stands for a missing value, say {null_text}";
                    null_text = Action::null_text(null)
                ),
            );
        }
    }

    /// Notes empty texts, in a file that has no other way to write null.
    pub(super) fn note_empty_texts(&self) {
        if self.has_empty_text {
            self.note(
                NoticeCode::NullKeptAsText,
                phrase!(
                    "`\"\"` is kept as an empty text; if it stands for a missing value, say {null_text}";
                    null_text = Action::null_text("")
                ),
            );
        }
    }

    /// Ends a batch of times or dates.
    pub(super) fn end_times(&self) {
        self.notices.keep_epoch_column(&self.column, self.epoch);
        self.notices.keep_settled(&self.column, self.settled);
    }

    /// Adds a notice about how the column was read.
    pub(super) fn note(&self, code: NoticeCode, message: impl Into<Phrase>) {
        self.notices.add(code, &self.column, message);
    }

    /// Notes a change that a text needs.
    ///
    /// # Errors
    /// The reading is strict.
    pub(super) fn change(&mut self, change: Change, text: &str) -> Parsed<()> {
        if !self.changes.contains(&change) {
            let noted = self.dialect.change(&self.notices, &self.column, change);
            noted.map_err(|why| phrase!("found {}, and {why}", excerpt(text); why = why))?;
            self.changes.push(change);
        }
        Ok(())
    }

    /// Whether such a change was noted.
    pub(super) fn has_changed(&self, is_such: impl Fn(Change) -> bool) -> bool {
        self.changes.iter().copied().any(is_such)
    }

    pub(super) fn converted(&mut self, conversion: Conversion, wanted: &str) {
        if self.noted != Some(conversion) {
            self.notices.converted(&self.column, conversion, wanted);
            self.noted = Some(conversion);
        }
    }
}
