//! How the text of one file or stream is read: what the user has stated, and what may be changed without being asked.

use std::{
    fmt,
    sync::{Arc, LazyLock},
};

use chrono::{MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime};
use encoding_rs::Encoding;
use lineate_types::{Action, DateOrder, DecimalMark, FileOptions, NoticeCode, Phrase, Zone, phrase};

use crate::{
    Error, Notices, Result,
    conversion_error::excerpt,
    names::folded,
    spelled::{serial, time_format::TimeFormat, times},
    survey::Survey,
    text::value::Parsed,
};

/// For the keys and the data of lookups, which have no notices.
pub(crate) static EXACT: LazyLock<Arc<Dialect>> =
    LazyLock::new(|| Arc::new(Dialect { tolerance: Tolerance::Exact, ..Dialect::default() }));

/// The most words of a date, as in `Monday, 1 July 2024`.
const DATE_WORDS: usize = 4;

/// What happens to data that needs a [`Change`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Tolerance {
    /// It is changed, with a notice.
    #[default]
    Lenient,
    /// It is refused, and the error says what would have been changed.
    Strict,
    /// No other spelling is tried.
    Exact,
}

/// How a file or a stream is read.
#[derive(Debug, Clone, Default)]
pub(crate) struct Dialect {
    pub(crate) stated: FileOptions,
    pub(crate) formats: Vec<TimeFormat>,
    /// The zone of times that have none.
    pub(crate) zone: Option<Zone>,
    /// The encoding of CSV that is not UTF-8.
    pub(crate) encoding: Option<&'static Encoding>,
    /// Why the stated options cannot be used.
    pub(crate) invalid: Option<String>,
    pub(crate) tolerance: Tolerance,
    /// Whether any feature can be absent, even if no row has it.
    pub(crate) allows_absent: bool,
    /// Whether the rows are pushed. Then other rows do not allow a field to be absent.
    pub(crate) is_push: bool,
    /// Whether the producer of the rows can add and leave out fields at any time, as that of a source can.
    pub(crate) allows_schema_changes: bool,
    /// The names of columns in the data that can be paths into nested fields.
    pub(crate) paths: Arc<[String]>,
    /// The other rows of the file and of its load. A stream has none.
    pub(crate) survey: Option<Arc<Survey>>,
}

/// Checks options before they are stored or used.
///
/// # Errors
/// One is too large, or the separator, a format, the zone or the encoding is invalid.
pub fn check_file_options(options: &FileOptions) -> Result<()> {
    Dialect::default().stating(options.clone()).check()
}

impl Dialect {
    /// The same dialect with these options. [`Self::check`] says if they are invalid.
    pub(crate) fn stating(&self, stated: FileOptions) -> Self {
        let ((formats, zone, encoding), invalid) = match parse(&stated) {
            Ok(parsed) => (parsed, None),
            Err(why) => (Default::default(), Some(why.to_string())),
        };
        Self { stated, formats, zone, encoding, invalid, ..self.clone() }
    }

    /// The same dialect for a look at a file, which refuses nothing that can be read and starts no other one.
    pub(crate) fn for_looking(&self) -> Self {
        Self { tolerance: Tolerance::Lenient, survey: None, ..self.clone() }
    }

    /// # Errors
    /// The stated options are invalid.
    pub(crate) fn check(&self) -> Result<()> {
        self.invalid.clone().map_or(Ok(()), |why| Err(Error::Invalid(why)))
    }

    /// The other rows, if a field that they have may be absent.
    pub(crate) fn rows_for_absent(&self) -> Option<&Arc<Survey>> {
        self.survey.as_ref().filter(|_| !self.is_push)
    }

    /// Whether a field that the type of a struct lacks is left out. Notes that it is. Unless the value has all fields of the type,
    /// it can be one of them under another name. The check of a source learns that from a notice about `COLUMN.*`.
    pub(crate) fn leaves_out_field(
        &self,
        notices: &Notices,
        column: &str,
        field: &str,
        has_all_fields: bool,
    ) -> bool {
        let is_left_out = self.allows_schema_changes;
        if is_left_out && !has_all_fields {
            let message = "a field is absent while another one is unknown, so it may have been renamed";
            notices.add(NoticeCode::FieldMayBeRenamed, &format!("{column}.*"), message);
        }
        if is_left_out {
            let message = format!("field {} is not in its type, and left out", excerpt(field));
            notices.add(NoticeCode::ColumnIgnored, column, message);
        }
        is_left_out
    }

    /// Whether the user has said that a text is null.
    pub(crate) fn is_null(&self, text: &str) -> bool {
        self.stated.nulls.iter().any(|null| null == text)
    }

    /// Reads a time in one of the stated formats.
    pub(crate) fn formatted_time(&self, text: &str) -> Option<times::Readings> {
        self.with_time_of_day(text, |text| self.formats.iter().find_map(|format| format.read(text)))
    }

    /// Whether numbers for times are days as spreadsheets count them.
    pub(crate) fn has_serial_dates(&self) -> bool {
        self.stated.time_formats.iter().any(|format| format == FileOptions::SERIAL_DATES)
    }

    /// Like [`Self::formatted_time`], but also reads serial dates. Many amounts look like those, so it is only for columns of times.
    pub(crate) fn stated_time(&self, text: &str) -> Option<times::Readings> {
        let as_serial = || self.has_serial_dates().then(|| self.with_time_of_day(text, serial::read))?;
        self.formatted_time(text).or_else(as_serial)
    }

    /// Reads a text. If dates are joined with times, `read` may know only the date.
    fn with_time_of_day(
        &self,
        text: &str,
        read: impl Fn(&str) -> Option<times::Readings>,
    ) -> Option<times::Readings> {
        read(text).or_else(|| {
            self.stated.date_and_time.as_ref()?;
            let mut parts = text.match_indices(' ').take(DATE_WORDS).map(|(at, _)| text.split_at(at));
            parts
                .find_map(|(date, time)| read(date).filter(|date| date.time.is_none())?.at(time.trim_start()))
        })
    }

    /// Notes a change, for the sender and for the lineage. `column` is empty if it is about the layout.
    ///
    /// # Errors
    /// The reading is strict, and no option asks for the change.
    pub(crate) fn change(&self, notices: &Notices, column: &str, change: Change) -> Parsed<()> {
        let is_stated = match change {
            Change::Numbers(_) => self.stated.decimal_mark.is_some(),
            Change::Order(_) => self.stated.date_order.is_some(),
            Change::Absent => self.allows_absent,
            Change::StatedNulls | Change::Formatted | Change::Zoned | Change::Joined | Change::Footer(_) => {
                true
            }
            _ => false,
        };
        if self.tolerance != Tolerance::Lenient && !is_stated {
            let remedy = change.option().map(|option| phrase!(", or say {option}"; option = option));
            return Err(phrase!(
                "a strict reading does not allow this: {change}; leave out {strict}{remedy}";
                change = change.message(),
                strict = Action::option_strict(),
                remedy = remedy.unwrap_or_default()
            ));
        }
        let code = match change {
            Change::Absent | Change::NoValues => NoticeCode::Absent,
            Change::Title(_)
            | Change::Footer(_)
            | Change::EmptyRows
            | Change::RepeatedHeaders
            | Change::Decoration
            | Change::CellsBeside => NoticeCode::PartIgnored,
            Change::FieldNames => NoticeCode::ColumnRenamed,
            _ => NoticeCode::Converted,
        };
        notices.add(code, column, change.message());
        let (topic, value) = change.fact();
        notices.record(
            &if column.is_empty() { topic.to_owned() } else { format!("{topic} of `{column}`") },
            value,
        );
        Ok(())
    }

    /// Records the stated options about values for the lineage. The layout has those about itself.
    pub(crate) fn record(&self, notices: &Notices) {
        let FileOptions { nulls, decimal_mark, date_order, time_formats, time_zone, .. } = &self.stated;
        nulls.iter().for_each(|null| notices.record("null texts", null));
        time_formats.iter().for_each(|format| notices.record("time formats", format));
        decimal_mark.iter().for_each(|mark| notices.record("decimal mark", mark));
        date_order.iter().for_each(|order| notices.record("date order", order));
        time_zone.iter().for_each(|zone| notices.record("time zone", zone));
    }
}

fn parse(options: &FileOptions) -> Parsed<(Vec<TimeFormat>, Option<Zone>, Option<&'static Encoding>)> {
    options.check().map_err(|cause| cause.to_string())?;
    let formats = options.time_formats.iter().filter(|format| *format != FileOptions::SERIAL_DATES);
    let formats = formats.map(|format| TimeFormat::new(format)).collect::<Result<_, String>>()?;
    let zone = |name: &str| {
        Zone::parse(name).ok_or_else(|| {
            format!("{} is not a time zone; write it like `Europe/Berlin`, `UTC` or `+01:00`", excerpt(name))
        })
    };
    let encoding = |name: &str| {
        // The library knows these code pages of Windows only under other names.
        match folded(name).as_str() {
            "cp932" | "windows932" => return Ok(encoding_rs::SHIFT_JIS),
            "cp936" | "windows936" | "ms936" => return Ok(encoding_rs::GBK),
            "cp949" | "ms949" => return Ok(encoding_rs::EUC_KR),
            "cp950" | "windows950" | "ms950" => return Ok(encoding_rs::BIG5),
            "cp874" => return Ok(encoding_rs::WINDOWS_874),
            _ => {}
        }
        // Python also writes `latin-1` and `euc_kr`.
        let labels = [name.to_owned(), name.replace('_', "-"), name.replace(['_', '-'], "")];
        labels.iter().find_map(|label| Encoding::for_label_no_replacement(label.as_bytes())).ok_or_else(
            || {
                format!(
                    "{} is not a known encoding; write it like `windows-1250`, `macintosh` or `shift_jis`",
                    excerpt(name)
                )
            },
        )
    };
    let zone = options.time_zone.as_deref().map(zone).transpose()?;
    Ok((formats, zone, options.encoding.as_deref().map(encoding).transpose()?))
}

/// The microseconds since 1970 at which the clocks of a zone show a time, rounded down. Data frames keep dates as midnights, so a midnight
/// that the clocks skip is the start of its day.
///
/// # Errors
/// They show the time twice, or skip another time than midnight.
pub(crate) fn instant(local: NaiveDateTime, zone: Zone) -> Parsed<i64> {
    let happens = match zone.instants(local.and_utc().timestamp_micros()) {
        MappedLocalTime::Single(time) => return Ok(time),
        MappedLocalTime::None if local.time() == NaiveTime::MIN => return start_of_day(local.date(), zone),
        MappedLocalTime::Ambiguous(..) if local.time() == NaiveTime::MIN => {
            "happens twice in its zone, because clocks are set back; if it stands for its day, make it a date, in pandas with \
             `.dt.date`"
        }
        MappedLocalTime::Ambiguous(..) => "happens twice in its zone, because clocks are set back",
        MappedLocalTime::None => "does not happen in its zone, because clocks are set forward",
    };
    Err(phrase!(
        "{local} {happens}; write it with its offset, or state an offset such as {time_zone}";
        time_zone = Action::time_zone("+01:00")
    ))
}

/// The first microsecond of a day in a zone, also if its clocks show midnight twice or never.
///
/// # Errors
/// The zone has skipped the whole day.
pub(crate) fn start_of_day(date: NaiveDate, zone: Zone) -> Parsed<i64> {
    const DAY_US: i64 = 86_400_000_000;
    let midnight_us = date.and_time(NaiveTime::MIN).and_utc().timestamp_micros();
    let is_of_day = |start: &i64| start + zone.offset_us(*start).unwrap_or_default() - midnight_us < DAY_US;
    let start = zone.first_instant(midnight_us).filter(is_of_day);
    start.ok_or_else(|| phrase!("{date} does not happen in its zone, which has skipped that day"))
}

/// A way in which data is read that differs from the plain one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// So many lines above the header.
    Title(u64),
    /// So many rows at the end.
    Footer(u32),
    /// CSV that is not UTF-8.
    Western,
    /// Cells of a sheet to the right of its table.
    CellsBeside,
    EmptyRows,
    RepeatedHeaders,
    /// A rule below the header, or a count of the rows.
    Decoration,
    RowNames,
    Spaces,
    BareQuotes,
    Backslashes,
    BareNan,
    Absent,
    /// An Arrow column of another type has only nulls.
    NoValues,
    Null(&'static str),
    StatedNulls,
    Booleans((&'static str, &'static str)),
    /// Numbers and booleans as strings of JSON.
    Quoted,
    /// With the decimal mark, if it matters.
    Numbers(Option<DecimalMark>),
    Currency(&'static str),
    /// Negative amounts as bookkeeping writes them.
    Debits,
    /// Floats of a sheet for decimals.
    ShownDigits,
    Arrays,
    EscapedBytes,
    InfiniteTimes,
    /// Dates with their times of day from another column.
    Joined,
    Times,
    Order(DateOrder),
    Formatted,
    Zoned,
    NumbersForDates,
    RoundedDown,
    TimesOfDay,
    /// The fields of structs, in another case or with other punctuation.
    FieldNames,
    IntegerKeys,
}

impl Change {
    /// What a notice says about it.
    pub(crate) fn message(self) -> Phrase {
        match self {
            Self::Western => {
                phrase!("{self}; if it has another encoding, say {encoding}"; encoding = Action::option_encoding())
            }
            _ => self.to_string().into(),
        }
    }

    /// The option that asks for it.
    fn option(self) -> Option<Phrase> {
        Some(match self {
            Self::Title(lines) => Phrase::from(Action::skip_rows(lines)),
            Self::Null(null) if !null.is_empty() => Phrase::from(Action::null_text(null)),
            Self::Numbers(mark) => Phrase::from(Action::decimal_mark(mark.unwrap_or(DecimalMark::Point))),
            Self::Order(order) => Phrase::from(Action::date_order(order)),
            Self::Western => Phrase::from(Action::encoding("windows-1252")),
            Self::Times | Self::NumbersForDates => phrase!(
                "their {time_format}";
                time_format = Action::option_time_format()
            ),
            _ => return None,
        })
    }

    /// What the lineage says of it.
    fn fact(self) -> (&'static str, String) {
        let (topic, value) = match self {
            Self::Title(lines) => return ("skipped lines", lines.to_string()),
            Self::Booleans((yes, no)) => return ("booleans", format!("{yes}/{no}")),
            Self::Numbers(Some(mark)) => return ("decimal mark", mark.to_string()),
            Self::Order(order) => return ("date order", order.to_string()),
            Self::Footer(rows) => return ("skipped footer", rows.to_string()),
            Self::Western => ("encoding", "windows-1252"),
            Self::CellsBeside => ("cells beside the table", "skipped"),
            Self::Currency(currency) => ("currency", currency),
            Self::Debits => ("numbers", "negative as in bookkeeping"),
            Self::ShownDigits => ("numbers", "rounded to 15 digits"),
            Self::Arrays => ("lists", "not JSON"),
            Self::EscapedBytes => ("bytes", "hexadecimal"),
            Self::InfiniteTimes => ("times", "infinite"),
            Self::Joined => ("times", "from two columns"),
            Self::EmptyRows => ("empty rows", "skipped"),
            Self::RepeatedHeaders => ("repeated headers", "skipped"),
            Self::Decoration => ("rules and counts", "skipped"),
            Self::RowNames => ("first column", "without a name"),
            Self::Spaces => ("spaces", "trimmed"),
            Self::BareQuotes => ("quotes", "inside fields"),
            Self::Backslashes => ("quotes", "after backslashes"),
            Self::BareNan => ("numbers", "NaN without quotes"),
            Self::Absent => ("nulls", "absent"),
            Self::NoValues => ("nulls", "of another type"),
            Self::Null("") => ("nulls", "blank"),
            Self::Null(null) => ("nulls", null),
            Self::StatedNulls => ("nulls", "as stated"),
            Self::Quoted => ("values", "in quotes"),
            Self::Numbers(None) => ("numbers", "in groups"),
            Self::Times => ("times", "usual spellings"),
            Self::Formatted => ("times", "stated format"),
            Self::Zoned => ("times", "stated zone"),
            Self::NumbersForDates => ("times", "numbers"),
            Self::RoundedDown => ("times", "rounded down"),
            Self::TimesOfDay => ("durations", "times of day"),
            Self::FieldNames => ("fields", "in another spelling"),
            Self::IntegerKeys => ("keys", "integers"),
        };
        (topic, value.to_owned())
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Self::Title(lines) => {
                return write!(
                    f,
                    "the header is in line {}; the title or comments above it are left out",
                    lines + 1
                );
            }
            Self::Footer(1) => "the last row is left out as a footer",
            Self::Footer(rows) => return write!(f, "the last {rows} rows are left out as a footer"),
            Self::Western => "the text is not UTF-8, and is read as Windows-1252",
            Self::CellsBeside => "cells to the right of the table are left out",
            Self::Currency(currency) => return write!(f, "amounts read without their `{currency}`"),
            Self::Debits => "amounts in parentheses or before a minus read as negative",
            Self::ShownDigits => "numbers rounded to the 15 digits that a spreadsheet shows",
            Self::Arrays => "arrays read as PostgreSQL, DuckDB or Python write them",
            Self::EscapedBytes => "bytes read as hexadecimal digits after `\\x`",
            Self::InfiniteTimes => "`infinity` read as the last or first time that the type has",
            Self::Joined => "dates joined with their times of day",
            Self::Null("") => "blank texts read as null",
            Self::Null(null) => return write!(f, "`{null}` read as null"),
            Self::Booleans((yes, no)) => return write!(f, "`{yes}` and `{no}` read as true and false"),
            Self::Numbers(Some(mark)) => return write!(f, "numbers read with a decimal {mark}"),
            Self::Numbers(None) => "numbers read without the marks between their thousands",
            Self::Order(DateOrder::DayFirst) => "dates read with the day before the month",
            Self::Order(DateOrder::MonthFirst) => "dates read with the month before the day",
            Self::EmptyRows => "rows without any value are left out",
            Self::RepeatedHeaders => "lines that repeat the header are left out",
            Self::Decoration => "the rule below the header and the count of rows are left out",
            Self::RowNames => "the header has no name for the first column, which numbers the rows",
            Self::Spaces => "spaces around values are left out",
            Self::BareQuotes => "quotes inside unquoted fields read as text",
            Self::Backslashes => "backslashes inside quotes read as escapes, such as `\\\"` for a quote",
            Self::BareNan => "NaN and Infinity without quotes read as floats; for other types, NaN is null",
            Self::Absent => "absent from some rows, in which it is null",
            Self::NoValues => "of another type but without values, so read as null",
            Self::StatedNulls => "the stated null texts read as null",
            Self::Quoted => "text read as numbers or booleans",
            Self::Times => "times read in another spelling than 2013-06-01T12:00:00Z",
            Self::Formatted => "times read in the stated format",
            Self::Zoned => "times without a zone read in the stated one",
            Self::NumbersForDates => "numbers read as dates",
            Self::RoundedDown => "times finer than a microsecond rounded down",
            Self::TimesOfDay => "times of day read as durations since midnight",
            Self::FieldNames => "fields found under names that differ in case or punctuation",
            Self::IntegerKeys => "integers that are keys of maps read as their digits",
        })
    }
}
