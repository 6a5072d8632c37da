//! Reads the records of a CSV text, according to RFC 4180. A misplaced quote is an error.
//!
//! Extensions to the RFC: lines may end in LF alone, lines of blanks between records are skipped, a byte order mark
//! may come first, and fields may be separated by semicolons, tabs or bars. The first line tells which.

use std::io::Read;

use super::{
    lines::{Lines, utf8},
    value,
};
use crate::{Error, Result};

/// Reads records one by one.
#[derive(Debug)]
pub(crate) struct Records {
    lines: Lines,
    /// The text of all fields of the current record, without quotes.
    text: Vec<u8>,
    fields: Vec<(usize, bool)>,
    /// What separates fields; known after the first line.
    separator: Option<u8>,
}

/// What may separate fields. Of those that occur equally often in the first line, the first one does.
const SEPARATORS: [u8; 4] = *b",;\t|";
/// A first line that names the separator, as Excel writes and reads it.
const NAMED_SEPARATOR: &[u8] = b"sep=";

/// A record with its first line number.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Record<'a> {
    text: &'a str,
    /// The end of each field in the text, and whether it was quoted.
    fields: &'a [(usize, bool)],
    /// The line number, counted from 1.
    pub line: u64,
}

impl<'a> Record<'a> {
    /// Returns the text of each field, and whether it was quoted.
    pub(crate) fn fields(self) -> impl Iterator<Item = (&'a str, bool)> {
        let mut start = 0;
        self.fields.iter().map(move |(end, quoted)| {
            let field = self.text.get(start..*end).unwrap_or_default();
            start = *end;
            (field, *quoted)
        })
    }

    /// Returns the number of fields.
    pub(crate) fn len(self) -> usize {
        self.fields.len()
    }
}

/// The state of the parser after a byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Unquoted,
    Quoted,
    /// After a quote inside a quoted field. It either ends the field or is the first of two.
    Quote,
}

impl Records {
    pub(crate) fn new(text: Box<dyn Read + Send>) -> Self {
        Self { lines: Lines::new(text), text: Vec::new(), fields: Vec::new(), separator: None }
    }

    /// What separates the fields; a comma before the first record.
    pub(crate) fn separator(&self) -> u8 {
        self.separator.unwrap_or(b',')
    }

    /// Returns the next record, or `None` at the end.
    ///
    /// # Errors
    /// The text is not valid CSV or UTF-8, or a record is too long.
    pub(crate) fn next(&mut self) -> Result<Option<Record<'_>>> {
        self.text.clear();
        self.fields.clear();
        let mut state = State::Start;
        let mut begins: Option<u64> = None;
        loop {
            let Some((line, number)) = self.lines.next()? else {
                return match begins {
                    Some(line) => Err(Error::Format(format!(
                        "line {line}: a quoted field has no closing quote; the file may be truncated"
                    ))),
                    None => Ok(None),
                };
            };
            let begin = *begins.get_or_insert(number);
            let body = line.strip_suffix(b"\n").map(|body| body.strip_suffix(b"\r").unwrap_or(body));
            let body = body.unwrap_or(line);
            let is_blank = |byte: &u8| byte.is_ascii_whitespace() && Some(*byte) != self.separator;
            if state == State::Start && body.iter().all(is_blank) {
                begins = None;
                continue;
            }
            if let Some([separator]) = body.strip_prefix(NAMED_SEPARATOR).filter(|_| self.separator.is_none())
            {
                self.separator = Some(*separator);
                begins = None;
                continue;
            }
            let separator = *self.separator.get_or_insert_with(|| separator_of(body));
            // Inside quotes, a line break is part of the value.
            let (text, fields) = (&mut self.text, &mut self.fields);
            let ended = split(line, body.len(), separator, &mut state, text, fields)
                .map_err(|why| Error::Format(format!("line {number}: {why}")))?;
            value::check_line(self.text.len())
                .map_err(|why| Error::Format(format!("line {begin}: {why}")))?;
            if ended {
                let text = utf8(&self.text, begin)?;
                check_boundaries(text, &self.fields, begin)?;
                return Ok(Some(Record { text, fields: &self.fields, line: begin }));
            }
        }
    }
}

/// What separates the fields of a first line: what occurs most often outside quotes.
fn separator_of(line: &[u8]) -> u8 {
    let mut is_quoted = false;
    let mut counts = [0_usize; SEPARATORS.len()];
    for byte in line {
        is_quoted ^= *byte == b'"';
        let position = SEPARATORS.iter().position(|separator| separator == byte).filter(|_| !is_quoted);
        if let Some(count) = position.and_then(|position| counts.get_mut(position)) {
            *count += 1;
        }
    }
    let most = counts.into_iter().max().unwrap_or(0);
    SEPARATORS
        .into_iter()
        .zip(counts)
        .find(|(_, count)| *count == most)
        .map_or(b',', |(separator, _)| separator)
}

/// Splits a line into fields. `body` is its length without the line break. Returns true if the record is complete.
fn split(
    line: &[u8],
    body: usize,
    separator: u8,
    state: &mut State,
    text: &mut Vec<u8>,
    fields: &mut Vec<(usize, bool)>,
) -> std::result::Result<bool, &'static str> {
    for byte in line.get(..body).unwrap_or_default() {
        *state = match (*state, *byte) {
            (State::Start, b'"') => State::Quoted,
            (State::Start | State::Unquoted, byte) if byte == separator => {
                fields.push((text.len(), false));
                State::Start
            }
            (State::Quote, byte) if byte == separator => {
                fields.push((text.len(), true));
                State::Start
            }
            (State::Unquoted, b'"') => return Err("a quote inside an unquoted field"),
            (State::Start | State::Unquoted, b'\r') => return Err("a carriage return without a line feed"),
            (State::Start | State::Unquoted, byte) => {
                text.push(byte);
                State::Unquoted
            }
            (State::Quoted, b'"') => State::Quote,
            (State::Quoted, byte) => {
                text.push(byte);
                State::Quoted
            }
            (State::Quote, b'"') => {
                text.push(b'"');
                State::Quoted
            }
            (State::Quote, _) => return Err("text after the closing quote of a field"),
        };
    }
    match *state {
        State::Quoted => {
            text.extend_from_slice(line.get(body..).unwrap_or_default());
            Ok(false)
        }
        State::Start | State::Unquoted => {
            fields.push((text.len(), false));
            Ok(true)
        }
        State::Quote => {
            fields.push((text.len(), true));
            Ok(true)
        }
    }
}

/// Checks that no field ends inside a character. This can happen even if the whole text is valid UTF-8.
fn check_boundaries(text: &str, fields: &[(usize, bool)], line: u64) -> Result<()> {
    match fields.iter().all(|(end, _)| text.is_char_boundary(*end)) {
        true => Ok(()),
        false => Err(Error::Format(format!("line {line} is not UTF-8"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(text: &str) -> std::result::Result<Vec<Vec<String>>, String> {
        let mut records = Records::new(Box::new(std::io::Cursor::new(text.as_bytes().to_vec())));
        let mut all = Vec::new();
        while let Some(record) = records.next().map_err(|cause| cause.to_string())? {
            all.push(
                record
                    .fields()
                    .map(|(text, quoted)| if quoted { format!("'{text}'") } else { text.into() })
                    .collect(),
            );
        }
        Ok(all)
    }

    #[test]
    fn records_are_split_according_to_rfc_4180() {
        let text = "a,b\r\n1,\"x, \"\"y\"\"\r\nz\"\n\n\"\",\r\n,é";
        let expected = [["a", "b"], ["1", "'x, \"y\"\r\nz'"], ["''", ""], ["", "é"]];
        assert_eq!(records(text), Ok(expected.map(|record| record.map(String::from).to_vec()).to_vec()));
    }

    #[test]
    fn the_first_line_tells_what_separates_fields() {
        for (text, fields) in [
            ("a;b\n1,5;2", vec![vec!["a", "b"], vec!["1,5", "2"]]),
            ("a\tb\n\t\n \n", vec![vec!["a", "b"], vec!["", ""]]),
            ("a|b\n1|2", vec![vec!["a", "b"], vec!["1", "2"]]),
            ("sep=;\na;b,c,d", vec![vec!["a", "b,c,d"]]),
            ("\"a,b\";c", vec![vec!["'a,b'", "c"]]),
            ("a\n1;2", vec![vec!["a"], vec!["1;2"]]),
        ] {
            assert_eq!(
                records(text),
                Ok(fields
                    .iter()
                    .map(|record| record.iter().map(|field| (*field).into()).collect())
                    .collect()),
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_csv_is_rejected_with_its_line() {
        for (text, expected) in [
            ("a\n\"b", "line 2: a quoted field has no closing quote"),
            ("a\nb\"c", "line 2: a quote inside"),
            ("a\n\"b\"c", "line 2: text after the closing quote"),
            ("a\rb", "line 1: a carriage return"),
        ] {
            let error = records(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
