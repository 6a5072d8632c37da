//! Arrays, bytes and infinite times, as PostgreSQL and DuckDB write them to CSV.

use lineate_types::phrase;

use super::{
    builder::{Builder, Column, ValueError},
    value::{self, Parsed},
};
use crate::{conversion_error::excerpt, dialect::Change, spelled::words};

type ReadBytes = fn(&str) -> Option<Vec<u8>>;

/// The spellings of bytes: base64, PostgreSQL's and DuckDB's.
const BYTES: [ReadBytes; 3] = [|text| value::bytes(text).ok(), hex_bytes, escaped_bytes];

/// Which of the spellings read all bytes of a column so far as they were read.
#[derive(Debug, Clone, Copy)]
pub(super) struct ByteSpellings([bool; 3]);

impl Default for ByteSpellings {
    fn default() -> Self {
        Self([true; 3])
    }
}

impl Builder {
    /// Appends `infinity` or `-infinity` to times or dates, with the values that DuckDB writes to Parquet. Returns whether it did.
    pub(super) fn push_infinity(&mut self, text: &str) -> Result<bool, ValueError> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let sign = if unsigned.len() < text.len() { -1 } else { 1 };
        match &mut self.column {
            _ if !unsigned.eq_ignore_ascii_case("infinity") => return Ok(false),
            Column::Timestamp(values) => values.append_value(i64::from(sign) * i64::MAX),
            Column::Date(values) => values.append_value(sign * i32::MAX),
            _ => return Ok(false),
        }
        self.options.change(Change::InfiniteTimes, text)?;
        Ok(true)
    }

    /// Appends a field of a file to bytes. A text such as `abcd` has several readings, so a column keeps to one spelling. Returns false if
    /// the text has none.
    pub(super) fn push_bytes(&mut self, text: &str) -> Result<bool, ValueError> {
        let Self { column: Column::Bytes(values), options, .. } = self else { return Ok(false) };
        // `\N` has a backslash, too. `NULL` is valid base64.
        if words::null(text).is_some() && (!options.byte_spellings.0[0] || value::bytes(text).is_err()) {
            return self.push_spelled(text, String::new().into()).map(|()| true);
        }
        let ByteSpellings(possible) = options.byte_spellings;
        // Any word is valid for DuckDB, so its spelling needs an escape in this value or an earlier one.
        let may_be = [possible[0], possible[1], possible[2] && (!possible[0] || text.contains('\\'))];
        let readings = [0, 1, 2].map(|at| may_be[at].then(|| BYTES[at](text)).flatten());
        let Some(bytes) = readings.iter().flatten().next() else {
            let is_escaped = text.contains('\\') && escaped_bytes(text).or_else(|| hex_bytes(text)).is_some();
            if is_escaped || !possible[0] {
                return Err(format!(
                    "{} is not spelled like the earlier bytes of the column; write all as base64, in DuckDB with `to_base64`",
                    excerpt(text)
                )
                .into());
            }
            return Ok(false);
        };
        if readings[0].is_none() {
            options.change(Change::EscapedBytes, text)?;
        }
        options.byte_spellings =
            ByteSpellings(readings.each_ref().map(|reading| reading.as_ref() == Some(bytes)));
        values.append_value(bytes);
        Ok(true)
    }

    /// Appends an array that is not JSON to lists or vectors: `{1,NULL}`, `[a b, c]`, `['a', None]`, or to vectors `[0.1 0.2]`.
    /// Returns whether it is one.
    pub(super) fn push_array(&mut self, text: &str) -> Result<bool, ValueError> {
        let is_list = matches!(self.column, Column::List { .. } | Column::Vector { .. });
        let may_be = is_list && (text.starts_with('{') || value::check_json(text).is_err());
        let Some(mut items) = may_be.then(|| items(text)).flatten() else { return Ok(false) };
        self.options.change(Change::Arrays, text)?;
        let elements = match &mut self.column {
            Column::List { elements, lengths, .. } => {
                lengths.check_room(items.len(), elements)?;
                lengths.push(items.len());
                elements
            }
            Column::Vector { length, elements, nulls, .. } => {
                // NumPy writes no commas. Only the length of a vector tells that from a number with spaces between its thousands.
                if let [Some(only)] = items.as_slice() {
                    items = only.split_ascii_whitespace().map(|number| Some(number.to_owned())).collect();
                }
                check_vector(&items, *length)?;
                nulls.append_non_null();
                elements
            }
            _ => return Ok(false),
        };
        for (at, item) in items.iter().enumerate() {
            elements.push_item(item.as_deref()).map_err(|error| error.inside(&format!("[{at}]")))?;
        }
        Ok(true)
    }

    fn push_item(&mut self, item: Option<&str>) -> Result<(), ValueError> {
        match item {
            None => self.push_null(),
            // NumPy writes `[100 200]`, which is not one number with a space between its thousands.
            Some(text) if self.is_integer().is_some() || self.is_text() => self.push_cell(text, true)?,
            Some(text) => self.push_field(text, true)?,
        }
        Ok(())
    }
}

fn check_vector(items: &[Option<String>], length: u32) -> Parsed<()> {
    match items.len() {
        _ if items.iter().flatten().any(|item| item == "...") => Err(
            "NumPy has written `...` for the middle of the vector; save the table as Parquet, or convert the arrays with `.tolist()`".into(),
        ),
        found if found != length as usize => Err(phrase!("expected {length} elements, found {found}")),
        _ if items.iter().any(|item| item.as_deref().is_none_or(str::is_empty)) => {
            Err("the elements of a vector must not be null".into())
        }
        _ => Ok(()),
    }
}

/// The elements of an array, without their quotes. Inner arrays stay text. `None` if the text is not an array.
fn items(text: &str) -> Option<Vec<Option<String>>> {
    let within = |[open, close]: [char; 2]| text.strip_prefix(open)?.strip_suffix(close);
    let is_postgres = text.starts_with('{');
    let (brackets, quotes): (_, &[char]) =
        if is_postgres { (['{', '}'], &['"']) } else { (['[', ']'], &['"', '\'']) };
    let (mut rest, mut items) = (within(brackets)?.trim(), Vec::new());
    // Python quotes every text, so its words for null stand out.
    let mut is_python = !is_postgres;
    while !rest.is_empty() {
        if !items.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
        let is_quoted = rest.starts_with(quotes);
        let (item, after) =
            if is_quoted { quoted(rest, is_postgres)? } else { bare(rest, brackets, quotes)? };
        is_python &= is_quoted || item == "None" || item.starts_with('[') || item.parse::<f64>().is_ok();
        items.push((item, is_quoted));
        rest = after.trim_start();
    }
    let is_null = |item: &str| item.eq_ignore_ascii_case("null") || is_python && item == "None";
    Some(items.into_iter().map(|(item, is_quoted)| (is_quoted || !is_null(&item)).then_some(item)).collect())
}

/// Takes an element that begins with a quote.
fn quoted(text: &str, is_postgres: bool) -> Option<(String, &str)> {
    let (mut characters, mut item) = (text.chars(), String::new());
    let quote = characters.next()?;
    loop {
        item.push(match characters.next()? {
            next if next == quote => return Some((item, characters.as_str())),
            '\\' => match characters.next()? {
                escaped if is_postgres || matches!(escaped, '\\' | '"' | '\'') => escaped,
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                _ => return None,
            },
            next => next,
        });
    }
}

/// Takes an element without quotes, up to the next comma outside of inner arrays.
fn bare<'a>(text: &'a str, [open, close]: [char; 2], quotes: &[char]) -> Option<(String, &'a str)> {
    let (mut rest, mut depth) = (text, 0_usize);
    while let Some(next) = rest.chars().next().filter(|next| *next != ',' || depth > 0) {
        // Quotes in the middle of an element are those of an object of JSON, or of a damaged array. An apostrophe is text.
        rest = match next {
            _ if quotes.contains(&next) && depth > 0 => quoted(rest, true)?.1,
            '"' => return None,
            _ => rest.get(next.len_utf8()..)?,
        };
        depth = (depth + usize::from(next == open)).checked_sub(usize::from(next == close))?;
    }
    let item = text.get(..text.len() - rest.len())?.trim_end();
    // NumPy leaves out the middle of a long array.
    (depth == 0 && !item.is_empty() && item != "...").then(|| (item.to_owned(), rest))
}

/// `\x616263`. In the text format of `COPY`, the backslash is doubled.
fn hex_bytes(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix("\\x").or_else(|| text.strip_prefix("\\\\x"))?;
    digits.as_bytes().chunks(2).map(hex_byte).collect()
}

/// `abc\x00\xFF`: printable characters stand for themselves.
fn escaped_bytes(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.is_ascii().then(|| text.split('\\'))?;
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, plain) = part.strip_prefix('x')?.as_bytes().split_at_checked(2)?;
        bytes.push(hex_byte(digits)?);
        bytes.extend(plain);
    }
    Some(bytes)
}

fn hex_byte(digits: &[u8]) -> Option<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let [high, low] = digits else { return None };
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}
