//! Parses numbers and times, which are accepted in several forms. Unusual forms cause a notice.

use std::{str::FromStr, sync::Arc};

use super::value::{self, Parsed, Zones};
use crate::{
    arrow_columns::ConversionOptions,
    epoch::{self, EpochColumn},
    notices::{Conversion, NoticeKind, Notices},
};

/// How the text of one column is read. It belongs to one builder, so that notices are rarely locked.
#[derive(Debug, Clone)]
pub(super) struct TextOptions {
    naive_times_are_utc: bool,
    reports_naive_times: bool,
    column: Arc<str>,
    notices: Notices,
    /// The conversion that was noted last.
    noted: Option<Conversion>,
    /// The numbers that stand for times.
    epoch: EpochColumn,
    zones: Zones,
}

impl From<ConversionOptions<'_>> for TextOptions {
    fn from(options: ConversionOptions<'_>) -> Self {
        Self {
            naive_times_are_utc: options.naive_times_are_utc,
            reports_naive_times: options.reports_naive_times,
            column: options.column.into(),
            notices: options.notices.clone(),
            noted: None,
            epoch: EpochColumn::default(),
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

    /// A time with an offset, microseconds as `123us`, or a number since 1970. If the view says that times without a zone
    /// are UTC, also one without an offset, or a date.
    pub(super) fn timestamp(&mut self, text: &str) -> Parsed<i64> {
        if self.naive_times_are_utc
            && let Some(day) = value::day(text)
        {
            self.converted(Conversion::Dates, "timestamp");
            return day;
        }
        if is_number(text) {
            let millionths = value::decimal(text, 38, epoch::FRACTION_DIGITS)?;
            return self.epoch.time_us(millionths, || text.to_owned());
        }
        let time = self.zones.timestamp(text, self.naive_times_are_utc)?;
        if self.reports_naive_times && self.zones.are_missing() {
            self.converted(Conversion::NaiveTimes, "UTC");
        }
        Ok(time)
    }

    /// Ends a batch of times.
    pub(super) fn end_times(&self) {
        self.notices.keep_epoch_column(&self.column, self.epoch);
    }

    /// Adds a notice about how the column was read.
    pub(super) fn note(&self, message: &str) {
        self.notices.add(NoticeKind::Converted, &self.column, message);
    }

    fn converted(&mut self, conversion: Conversion, wanted: &str) {
        if self.noted != Some(conversion) {
            self.notices.converted(&self.column, conversion, wanted);
            self.noted = Some(conversion);
        }
    }
}

/// Whether a text is a number instead of a formatted time. `31.12.2024` is not.
fn is_number(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    digits.starts_with(|first: char| first.is_ascii_digit()) && digits.parse::<f64>().is_ok()
}
