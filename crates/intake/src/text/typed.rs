//! Typed JSON: values of a programming language, which have kinds that JSON lacks (`docs/formats/typed-lines.md`).
//!
//! In a file, a string stands for everything that JSON has no syntax for. Here a string is text, so it means what text means in an Arrow
//! column, and bytes, decimals, durations, NaN and infinities have tags. All other values are read as in any JSON.

use std::collections::BTreeSet;

use lineate_types::{DataType, NoticeCode, phrase};

use super::{
    builder::{Builder, Column, ValueError},
    duration::SECONDS_ADVICE,
    json::{string, unlike},
    value,
};
use crate::{Intake, Result, conversion_error::excerpt, dialect::Change};

/// The first character of a line of typed JSON. JSON does not allow it, so no other line has it.
pub const TYPED_LINE: char = '\u{c}';
/// Can end a typed line that has tags. The Python package of 0.19 sends it.
pub(super) const TAGS_MARK: char = '\u{b}';
/// The notice about a NaN of Python in a column of floats.
pub(crate) const NAN_IS_KEPT: &str =
    "NaN is kept, although it is a missing value in a pandas data frame; write None for one";

/// A tag is `{"__lineate": "KIND:CONTENT"}`, with exactly this spacing. Inside of a string, its quotes would be escaped.
const TAG_START: &str = r#"{"__lineate": ""#;
const TAG_END: &str = r#""}"#;

/// The notice about text for bytes. Many words are valid base64, too.
const TEXT_IS_BASE64: &str = "text is read as base64; to store the text itself, encode it as bytes";

/// How a JSON value is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Json {
    /// As in a file.
    Plain,
    /// As in a file, but NaN and infinities were written without quotes, and have tags now.
    BareNan,
    /// With tags, in a typed line. Text for bytes is base64, as in other lines.
    TypedLine,
    /// With tags, in a wrapped column. Text for bytes is refused, as in other columns.
    TypedColumn,
}

impl Json {
    /// Whether the values are those of a programming language.
    pub(super) fn is_typed(self) -> bool {
        matches!(self, Self::TypedLine | Self::TypedColumn)
    }
}

/// Whether a JSON value is a tag.
pub(super) fn is_tag(json: &str) -> bool {
    json.starts_with(TAG_START)
}

/// The tag of NaN or an infinity.
pub(super) fn float_tag(float: f64) -> String {
    format!("{TAG_START}float:{:x}{TAG_END}", float.to_bits())
}

/// The float of such a tag.
pub(super) fn tagged_float(json: &str) -> Option<f64> {
    let tagged = Tagged::of(json.strip_prefix(TAG_START)?.strip_suffix(TAG_END)?).ok()?;
    if let Tagged::Float(float) = tagged { Some(float) } else { None }
}

/// A value that JSON has no syntax for.
#[derive(Debug, Clone, Copy)]
enum Tagged<'a> {
    /// In base64.
    Bytes(&'a str),
    /// Its digits.
    Decimal(&'a str),
    /// As text.
    Duration(&'a str),
    /// NaN or an infinity.
    Float(f64),
}

/// Returns bytes as typed JSON, given the content of a JSON string with their base64.
pub fn typed_bytes(base64: &str) -> String {
    format!("{TAG_START}bytes:{base64}{TAG_END}")
}

impl Intake {
    /// Returns the type of the view that each of these columns is read as; `None` if it is left out.
    ///
    /// # Errors
    /// A column is there twice. If the reading is strict, also if one is not in the view.
    pub fn types_of(&self, names: &[&str]) -> Result<Vec<Option<DataType>>> {
        let found = self.anew().find_columns(names, &BTreeSet::new(), false)?;
        let mut types = vec![None; names.len()];
        for (column, position) in self.columns().iter().zip(found.columns) {
            if let Some(slot) = position.and_then(|position| types.get_mut(position)) {
                *slot = Some(column.data_type.clone());
            }
        }
        Ok(types)
    }
}

impl Builder {
    /// Appends a value if its meaning is not that of plain JSON. Returns whether it did.
    pub(super) fn push_typed(&mut self, text: &str, json: Json) -> std::result::Result<bool, ValueError> {
        if let Some(content) = text.strip_prefix(TAG_START) {
            let content = content.strip_suffix(TAG_END).ok_or_else(|| unlike("a tag", text))?;
            if json == Json::BareNan {
                self.options.change(Change::BareNan, "NaN")?;
            }
            return self.push_tagged(Tagged::of(content)?).map(|()| true);
        }
        match &mut self.column {
            _ if json == Json::BareNan && text.starts_with('"') => return Ok(false),
            Column::Json(values) if text.starts_with('"') => {
                let document = string(text, "json")?;
                value::check_json(&document)
                    .map_err(|why| format!("{why}; `json.dumps` makes JSON of a text"))?;
                values.append_value(document);
            }
            Column::Json(values) if text.contains(TAG_START) => values.append_value(without_tags(text)?),
            Column::Bytes(values) if text.starts_with('"') && json == Json::TypedLine => {
                values.append_value(value::bytes(&string(text, "bytes")?)?);
                self.options.note(NoticeCode::Converted, TEXT_IS_BASE64);
            }
            Column::Bytes(_) if text.starts_with('"') => {
                return Err(format!("expected bytes, found the text {}; encode it", excerpt(text)).into());
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn push_tagged(&mut self, tagged: Tagged<'_>) -> std::result::Result<(), ValueError> {
        let Self { column, options, .. } = self;
        match (tagged, &mut *column) {
            (Tagged::Float(float), Column::Float32(_) | Column::Float64(_)) => {
                if float.is_nan() {
                    options.note(NoticeCode::NanKept, NAN_IS_KEPT);
                }
                return self.push_not_finite(float);
            }
            (Tagged::Float(float), _) if float.is_nan() => self.push_null(),
            (Tagged::Bytes(base64), Column::Bytes(values)) => values.append_value(value::bytes(base64)?),
            (Tagged::Bytes(base64), Column::Uuid(values)) => {
                let bytes = value::bytes(base64)?;
                let wrong = |_| format!("expected the 16 bytes of a uuid, found {}", bytes.len());
                values.append_value(&bytes).map_err(wrong)?;
            }
            (Tagged::Duration(text), Column::Duration(_)) => return self.push_cell(text, true),
            (Tagged::Duration(_), column) => {
                return Err(format!("expected {}, found durations; {SECONDS_ADVICE}", column.kind()).into());
            }
            (Tagged::Decimal(digits), Column::Int32(_) | Column::Int64(_) | Column::UInt64(_)) => {
                // Unlike a float, a decimal is exact at any size.
                let whole = value::decimal(digits, 38, 0).map(|whole| whole.to_string());
                return self.push_cell(whole.as_deref().unwrap_or(digits), true);
            }
            (
                Tagged::Decimal(digits),
                Column::Decimal { .. }
                | Column::Float32(_)
                | Column::Float64(_)
                | Column::String(_)
                | Column::Json(_),
            ) => return self.push_cell(digits, true),
            (tagged, column) => return Err(format!("expected {}, found {tagged}", column.kind()).into()),
        }
        Ok(())
    }

    /// Appends NaN or an infinity to a column of floats, with its sign and payload.
    pub(crate) fn push_not_finite(&mut self, float: f64) -> std::result::Result<(), ValueError> {
        match &mut self.column {
            Column::Float64(values) => values.append_value(float),
            Column::Float32(values) if f64::from(float as f32).to_bits() == float.to_bits() => {
                values.append_value(float as f32);
            }
            column => return Err(format!("{float} does not fit {}", column.kind()).into()),
        }
        Ok(())
    }
}

impl Column {
    /// The kind of its type, for errors.
    fn kind(&self) -> &'static str {
        match self {
            Self::Bool(_) => "bool",
            Self::Int32(_) => "int32",
            Self::Int64(_) => "int64",
            Self::UInt64(_) => "uint64",
            Self::Duration(_) => "duration",
            Self::Float32(_) => "float32",
            Self::Float64(_) => "float64",
            Self::String(_) => "string",
            Self::Json(_) => "json",
            Self::Bytes(_) => "bytes",
            Self::Timestamp(_) => "timestamp",
            Self::Date(_) => "date",
            Self::Uuid(_) => "uuid",
            Self::Decimal { .. } => "a decimal",
            Self::List { .. } => "a list",
            Self::Map { .. } => "a map",
            Self::Struct { .. } => "a struct",
            Self::Vector { .. } => "a vector",
        }
    }
}

impl<'a> Tagged<'a> {
    /// Parses `KIND:CONTENT`.
    fn of(tag: &'a str) -> value::Parsed<Self> {
        let is_digit = |byte: u8| byte.is_ascii_digit() || b"+-.eE".contains(&byte);
        let found = match tag.split_once(':') {
            Some(("bytes", base64)) => Some(Self::Bytes(base64)),
            Some(("decimal", digits)) if !digits.is_empty() && digits.bytes().all(is_digit) => {
                Some(Self::Decimal(digits))
            }
            Some(("duration", text)) if !text.is_empty() => Some(Self::Duration(text)),
            Some(("float", bits)) => {
                let float = u64::from_str_radix(bits, 16).ok().map(f64::from_bits);
                float.filter(|float| !float.is_finite()).map(Self::Float)
            }
            _ => None,
        };
        found.ok_or_else(|| phrase!("{} is not a tag of bytes, a decimal or a float", excerpt(tag)))
    }
}

impl std::fmt::Display for Tagged<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bytes(_) => f.write_str("bytes"),
            Self::Duration(_) => f.write_str("a duration"),
            Self::Decimal(digits) => write!(f, "the decimal {}", excerpt(digits)),
            Self::Float(float) => write!(f, "the float `{float}`"),
        }
    }
}

/// Returns a document as plain JSON. NaN is null, and a decimal is a string, which no reader rounds.
fn without_tags(document: &str) -> value::Parsed<String> {
    let mut parts = document.split(TAG_START);
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (tag, rest) = part.split_once(TAG_END).unwrap_or_default();
        match Tagged::of(tag)? {
            Tagged::Float(float) if float.is_nan() => plain.push_str("null"),
            Tagged::Decimal(digits) => plain.extend(["\"", digits, "\""]),
            other => return Err(phrase!("expected json, found {other} in it")),
        }
        plain.push_str(rest);
    }
    Ok(plain)
}
