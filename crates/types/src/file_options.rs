//! What a user states about files, because their content does not say it.

use std::{fmt, str::FromStr};

use minicbor::{Decode, Encode};

/// How files are read. What is not stated is found from their content, or refused if that is ambiguous.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Encode, Decode)]
#[cbor(map)]
pub struct FileOptions {
    /// What separates the fields of CSV.
    #[n(0)]
    pub separator: Option<char>,
    /// Fields of CSV that are null in every column, also among texts.
    #[n(1)]
    pub nulls: Vec<String>,
    /// What stands before the fraction of a number. The other mark separates thousands.
    #[n(2)]
    pub decimal_mark: Option<DecimalMark>,
    /// The order of a date such as `03/04/2024`.
    #[n(3)]
    pub date_order: Option<DateOrder>,
    /// Formats of times and dates, as `strptime` takes them. They are tried in order, before the usual spellings.
    #[n(4)]
    pub time_formats: Vec<String>,
    /// The zone of times that have none: a name such as `Europe/Berlin`, or an offset.
    #[n(5)]
    pub time_zone: Option<String>,
    /// The number of lines above the header of CSV.
    #[n(6)]
    pub skip_rows: Option<u32>,
    /// The encoding of CSV that is not UTF-8, such as `windows-1250`.
    #[n(7)]
    pub encoding: Option<String>,
    /// The name of the sheet of a workbook.
    #[n(8)]
    pub sheet: Option<String>,
    /// The number of rows below the table of CSV or of a sheet, such as totals.
    #[n(9)]
    pub skip_footer: Option<u32>,
    /// A column with dates and the column with their times of day, as `Date,Time`.
    #[n(10)]
    pub date_and_time: Option<String>,
}

impl FileOptions {
    /// The time format of days as spreadsheets count them.
    pub const SERIAL_DATES: &str = "excel";
    /// Stands between a time format with `%y` and the first of its hundred years.
    pub const SINCE: &str = " since ";

    /// Whether nothing is stated.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether something is stated that releases before level 10 do not know.
    pub fn needs_level_10(&self) -> bool {
        let is_new = |format: &String| format == Self::SERIAL_DATES || format.contains(Self::SINCE);
        [&self.encoding, &self.sheet, &self.date_and_time].iter().any(|text| text.is_some())
            || self.skip_footer.is_some()
            || self.time_formats.iter().any(is_new)
    }

    /// The two names in [`Self::date_and_time`].
    pub fn date_and_time_columns(&self) -> Option<(&str, &str)> {
        let (date, time) = self.date_and_time.as_deref()?.split_once(',')?;
        Some((date.trim(), time.trim()))
            .filter(|(date, time)| !date.is_empty() && !time.is_empty() && date != time)
    }

    /// These options, with those of `fallback` for each one that is not stated.
    #[must_use]
    pub fn or(self, fallback: &Self) -> Self {
        let list = |own: Vec<String>, other: &[String]| if own.is_empty() { other.to_vec() } else { own };
        Self {
            separator: self.separator.or(fallback.separator),
            nulls: list(self.nulls, &fallback.nulls),
            decimal_mark: self.decimal_mark.or(fallback.decimal_mark),
            date_order: self.date_order.or(fallback.date_order),
            time_formats: list(self.time_formats, &fallback.time_formats),
            time_zone: self.time_zone.or_else(|| fallback.time_zone.clone()),
            skip_rows: self.skip_rows.or(fallback.skip_rows),
            encoding: self.encoding.or_else(|| fallback.encoding.clone()),
            sheet: self.sheet.or_else(|| fallback.sheet.clone()),
            skip_footer: self.skip_footer.or(fallback.skip_footer),
            date_and_time: self.date_and_time.or_else(|| fallback.date_and_time.clone()),
        }
    }

    /// Parses a separator: one character, or `tab` or `\t`, which are easier to type.
    ///
    /// # Errors
    /// It is anything else.
    pub fn parse_separator(text: &str) -> Result<char, FileOptionError> {
        if text.eq_ignore_ascii_case("tab") || text == "\\t" {
            return Ok('\t');
        }
        text.parse().map_err(|_| FileOptionError::unlike("separator", text, "one character, or `tab`"))
    }

    /// Checks the sizes of the options, and the separator. The reader of files checks formats, zones and encodings.
    ///
    /// # Errors
    /// An option is too long or too large, or the separator cannot be one.
    pub fn check(&self) -> Result<(), FileOptionError> {
        let cannot_separate =
            |mark: &char| !mark.is_ascii() || mark.is_ascii_alphanumeric() || "\"\r\n\0".contains(*mark);
        if let Some(mark) = self.separator.filter(cannot_separate) {
            let wanted = "a sign of ASCII other than a quote, a space or `tab`";
            return Err(FileOptionError::unlike("separator", &mark.to_string(), wanted));
        }
        let lists = [("null texts", &self.nulls[..]), ("time formats", &self.time_formats[..])];
        for (what, texts) in lists.into_iter().chain([("time zones", self.time_zone.as_slice())]) {
            if texts.len() > MOST_TEXTS || texts.iter().any(|text| text.len() > TEXT_BYTES) {
                return Err(FileOptionError(format!(
                    "too many or too long {what}: the limit is {MOST_TEXTS}, of {TEXT_BYTES} bytes each"
                )));
            }
        }
        let names =
            [("encoding", &self.encoding), ("sheet", &self.sheet), ("date_and_time", &self.date_and_time)];
        for (option, name) in names {
            if name.as_ref().is_some_and(|name| !(1..=NAME_BYTES).contains(&name.len())) {
                return Err(FileOptionError(format!("`{option}` must have 1 to {NAME_BYTES} bytes")));
            }
        }
        if let Some(text) = self.date_and_time.as_ref().filter(|_| self.date_and_time_columns().is_none()) {
            return Err(FileOptionError::unlike(
                "pair of columns",
                text,
                "the date and the time like `Date,Time`",
            ));
        }
        if self.skip_footer.is_some_and(|rows| rows > MOST_FOOTER_ROWS) {
            return Err(FileOptionError(format!("a footer has at most {MOST_FOOTER_ROWS} rows")));
        }
        Ok(())
    }
}

/// As in a definition, which is YAML: `{separator: ";", date_order: dmy}`.
impl fmt::Display for FileOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |texts: &[String]| {
            let texts: Vec<String> = texts.iter().map(|text| quoted(text)).collect();
            (!texts.is_empty()).then(|| format!("[{}]", texts.join(", ")))
        };
        let fields = [
            ("separator", self.separator.map(|mark| quoted(&mark.to_string()))),
            ("nulls", list(&self.nulls)),
            ("decimal_mark", self.decimal_mark.map(|mark| mark.to_string())),
            ("date_order", self.date_order.map(|order| order.to_string())),
            ("time_formats", list(&self.time_formats)),
            ("time_zone", self.time_zone.as_deref().map(quoted)),
            ("skip_rows", self.skip_rows.map(|rows| rows.to_string())),
            ("skip_footer", self.skip_footer.map(|rows| rows.to_string())),
            ("encoding", self.encoding.as_deref().map(quoted)),
            ("sheet", self.sheet.as_deref().map(quoted)),
            ("date_and_time", self.date_and_time.as_deref().map(quoted)),
        ];
        let stated: Vec<String> =
            fields.into_iter().filter_map(|(name, value)| Some(format!("{name}: {}", value?))).collect();
        write!(f, "{{{}}}", stated.join(", "))
    }
}

/// A text as a string of YAML, without what a terminal would not show.
fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|character| match character {
        '"' | '\\' | '\t' => character.escape_default().to_string(),
        ' '..='~' => character.to_string(),
        _ if character.is_alphanumeric() => character.to_string(),
        ..='\u{ffff}' => format!("\\u{:04x}", u32::from(character)),
        _ => format!("\\U{:08x}", u32::from(character)),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// The most null texts, and the most formats of times.
const MOST_TEXTS: usize = 32;
/// The most bytes of one.
const TEXT_BYTES: usize = 64;
/// The most bytes of the name of a sheet, or of those of two columns.
const NAME_BYTES: usize = 256;
/// The most rows of a footer. So many rows wait in memory while a file is read.
const MOST_FOOTER_ROWS: u32 = 50;

/// An option about files is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FileOptionError(String);

impl FileOptionError {
    fn unlike(what: &str, text: &str, wanted: &str) -> Self {
        let shown: String = text.chars().take(TEXT_BYTES).flat_map(char::escape_debug).collect();
        Self(format!("`{shown}` is not a {what}; write {wanted}"))
    }
}

/// What stands before the fraction of a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum DecimalMark {
    /// `1,234.5`
    #[n(0)]
    Point,
    /// `1.234,5`
    #[n(1)]
    Comma,
}

impl fmt::Display for DecimalMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Point => "point",
            Self::Comma => "comma",
        })
    }
}

impl FromStr for DecimalMark {
    type Err = FileOptionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "point" | "." => Ok(Self::Point),
            "comma" | "," => Ok(Self::Comma),
            _ => Err(FileOptionError::unlike("decimal mark", text, "`point` or `comma`")),
        }
    }
}

/// The order of a date whose year is last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum DateOrder {
    /// `31/01/2024`, written `dmy`.
    #[n(0)]
    DayFirst,
    /// `01/31/2024`, written `mdy`.
    #[n(1)]
    MonthFirst,
}

impl fmt::Display for DateOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DayFirst => "dmy",
            Self::MonthFirst => "mdy",
        })
    }
}

impl FromStr for DateOrder {
    type Err = FileOptionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "dmy" => Ok(Self::DayFirst),
            "mdy" => Ok(Self::MonthFirst),
            _ => Err(FileOptionError::unlike(
                "date order",
                text,
                "`dmy` for 31/01/2024, or `mdy` for 01/31/2024",
            )),
        }
    }
}
