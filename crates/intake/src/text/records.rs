//! Reads the records of a CSV text, according to RFC 4180.
//!
//! Beyond the RFC: lines can have any end, blank ones are skipped, the [`Layout`] says what separates and pads fields, a quote can stand
//! inside an unquoted field, and backslashes can escape quotes, as Spark writes them. They do so in a whole file or not at all.

use std::{collections::VecDeque, mem};

use lineate_types::phrase;

use super::{
    Layout,
    lines::{Lines, utf8},
    value,
    western::{self, Charset},
};
use crate::{Error, Result, dialect::Change, files::SHEET_BREAKS};

/// Opens the text once more.
pub(crate) type Reopen = Box<dyn Fn() -> Result<Lines> + Send>;

/// Whether backslashes escape inside quotes.
enum Escapes {
    Known(bool),
    /// No line has needed an answer.
    Unknown(Reopen),
}

/// Reads records one by one.
pub(crate) struct Records {
    lines: Lines,
    escapes: Escapes,
    layout: Layout,
    fields: Fields,
    /// The number of fields of the first record.
    width: Option<usize>,
    /// The first line of the current record.
    line: u64,
    charset: Charset,
    /// How many records at the end are left out, and as many that follow the current one, with their lines.
    footer: usize,
    ahead: VecDeque<(u64, Fields)>,
}

/// The fields of the current record.
#[derive(Debug, Default)]
struct Fields {
    /// Their text without quotes, with a separator after each but the last.
    text: Vec<u8>,
    spans: Vec<Span>,
    /// What was needed to read them.
    change: Option<Change>,
    /// Whether they have a backslash.
    has_backslash: bool,
}

#[derive(Debug, Clone, Copy)]
struct Span {
    start: usize,
    end: usize,
    is_quoted: bool,
}

/// A record with its first line number.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Record<'a> {
    text: &'a str,
    spans: &'a [Span],
    /// The line number, counted from 1.
    pub line: u64,
}

impl<'a> Record<'a> {
    /// Returns the text of each field, and whether it was quoted.
    pub(crate) fn fields(self) -> impl Iterator<Item = (&'a str, bool)> {
        self.spans
            .iter()
            .map(move |span| (self.text.get(span.start..span.end).unwrap_or_default(), span.is_quoted))
    }

    /// Returns the number of fields.
    pub(crate) fn len(self) -> usize {
        self.spans.len()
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
    /// In the spaces after a quoted field.
    Closed,
}

impl Records {
    pub(crate) fn new(lines: Lines, layout: Layout, charset: Charset, reopen: Reopen) -> Self {
        let escapes = if layout.is_sheet { Escapes::Known(false) } else { Escapes::Unknown(reopen) };
        Self { charset, ..Self::with(lines, layout, escapes) }
    }

    fn with(lines: Lines, layout: Layout, escapes: Escapes) -> Self {
        let (fields, charset, ahead) = (Fields::default(), Charset::Utf8, VecDeque::new());
        Self { lines, escapes, layout, fields, width: None, line: 0, charset, footer: 0, ahead }
    }

    /// Leaves out so many records at the end.
    pub(crate) fn skip_footer(&mut self, records: u32) {
        self.footer = records as usize;
    }

    /// Reads the next record, and returns whether it is regular. `None` at the end.
    fn advance_regularly(&mut self) -> Result<Option<bool>> {
        let has_record = self.advance()?;
        let is_whole = Some(self.fields.spans.len()) == self.width;
        Ok(has_record.then_some(is_whole && self.fields.change != Some(Change::BareQuotes)))
    }

    /// Reads the next record. Returns false at the end.
    ///
    /// # Errors
    /// The text is not valid CSV or in a doubtful encoding, or a record is too long.
    pub(crate) fn advance(&mut self) -> Result<bool> {
        while self.ahead.len() < self.footer && self.read()? {
            self.ahead.push_back((self.line, mem::take(&mut self.fields)));
        }
        if !self.read()? {
            return Ok(false);
        }
        if let Some((line, fields)) = self.ahead.pop_front() {
            self.ahead
                .push_back((mem::replace(&mut self.line, line), mem::replace(&mut self.fields, fields)));
        }
        if self.layout.is_sheet {
            self.fields.restore_breaks();
        }
        if self
            .charset
            .see(&self.fields.text)
            .map_err(|why| Error::Format(phrase!("line {} {why}", self.line; why = why)))?
        {
            self.fields.decode_western();
        }
        Ok(true)
    }

    /// Whether the records so far were read as Windows-1252.
    pub(crate) fn is_western(&self) -> bool {
        self.charset == Charset::Western
    }

    /// Gives the current record so many fields. Returns whether it had more.
    pub(crate) fn resize(&mut self, fields: usize) -> bool {
        let has_more = self.fields.spans.len() > fields;
        self.fields.spans.resize(fields, Span { start: 0, end: 0, is_quoted: false });
        has_more
    }

    /// Replaces the text of a field of the current record.
    pub(crate) fn replace(&mut self, field: usize, text: &str) {
        let Fields { text: all, spans, .. } = &mut self.fields;
        if let Some(span) = spans.get_mut(field) {
            (span.start, span.end) = (all.len(), all.len() + text.len());
            all.extend_from_slice(text.as_bytes());
        }
    }

    /// Splits the next record of the text. Returns false at the end.
    fn read(&mut self) -> Result<bool> {
        self.fields.clear();
        let mut state = State::Start;
        loop {
            let Some((line, number)) = self.lines.next()? else {
                return match state {
                    State::Start => Ok(false),
                    _ => Err(Error::Format(phrase!(
                        "line {}: a quoted field has no closing quote; the file may be truncated",
                        self.line
                    ))),
                };
            };
            let ends = line.iter().rev().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
            let (body, end) = line.split_at(line.len() - ends);
            if state == State::Start {
                let is_blank = |byte: &u8| byte.is_ascii_whitespace() && *byte != self.layout.separator;
                if number <= self.layout.above || body.iter().all(is_blank) {
                    continue;
                }
                self.line = number;
                if memchr::memchr2(b'"', b'\\', body).is_none() {
                    self.fields.split_plain(body, self.layout.separator);
                    break;
                }
            }
            let has_backslash = memchr::memchr(b'\\', body).is_some();
            self.fields.has_backslash |= has_backslash;
            let may_escape = has_backslash && (state == State::Quoted || body.contains(&b'"'));
            if let Escapes::Unknown(reopen) = &self.escapes
                && may_escape
                && (body.ends_with(b"\\")
                    || body.windows(2).any(|pair| matches!(pair, [b'\\', b'"' | b'\\'])))
            {
                self.escapes = Escapes::Known(has_escapes(reopen, self.layout)?);
            }
            let split = self.fields.split(body, self.layout, &mut state, self.escapes.are_known());
            split.map_err(|why| Error::Format(phrase!("line {number}: {why}")))?;
            if state != State::Quoted {
                break;
            }
            // Inside quotes, a line break is part of the value.
            self.fields.text.extend_from_slice(end);
            value::check_line(self.fields.text.len())
                .map_err(|why| Error::Format(phrase!("line {}: {why}", self.line)))?;
        }
        self.fields.trim(self.layout);
        self.width.get_or_insert(self.fields.spans.len() + usize::from(self.layout.has_row_names));
        Ok(true)
    }

    /// The current record.
    ///
    /// # Errors
    /// It is not UTF-8.
    pub(crate) fn current(&self) -> Result<Record<'_>> {
        Ok(Record { text: utf8(&self.fields.text, self.line)?, spans: &self.fields.spans, line: self.line })
    }

    /// The bytes of the fields of the current record.
    pub(crate) fn bytes(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.fields.spans.iter().map(|span| self.fields.text.get(span.start..span.end).unwrap_or_default())
    }

    /// Whether the current record has backslashes outside quotes that may be escapes, as databases write them between tabs.
    pub(crate) fn may_have_escapes(&self) -> bool {
        let is_escaped = |(field, span): (&[u8], &Span)| {
            let is_escape = |pair: &[u8]| matches!(pair, [b'\\', b'\\' | b'n' | b't' | b'r']);
            !span.is_quoted && field != b"\\\\N" && field.windows(2).any(is_escape)
        };
        self.fields.has_backslash
            && (self.layout.separator == b'\t' || self.escapes.are_known())
            && self.bytes().zip(&self.fields.spans).any(is_escaped)
    }

    /// The first line of the current record, and what was needed to read it.
    pub(crate) fn change(&self) -> (u64, Option<Change>) {
        (self.line, self.fields.change)
    }
}

impl Escapes {
    fn are_known(&self) -> bool {
        matches!(self, Self::Known(true))
    }
}

/// Reads a text in both ways, up to the first record that is regular in only one. If there is none, backslashes are text.
fn has_escapes(reopen: &Reopen, layout: Layout) -> Result<bool> {
    let mut plain = Records::with(reopen()?, layout, Escapes::Known(false));
    let mut escaped = Records::with(reopen()?, layout, Escapes::Known(true));
    loop {
        match (plain.advance_regularly(), escaped.advance_regularly()) {
            (Ok(Some(one)), Ok(Some(other))) if one == other => {}
            (Err(_) | Ok(Some(false)), Ok(Some(true))) => return Ok(true),
            _ => return Ok(false),
        }
    }
}

impl Fields {
    fn clear(&mut self) {
        self.text.clear();
        self.spans.clear();
        (self.change, self.has_backslash) = (None, false);
    }

    /// Puts back the line breaks in the cells of a sheet.
    fn restore_breaks(&mut self) {
        for byte in self.text.iter_mut().filter(|byte| !byte.is_ascii()) {
            *byte = SHEET_BREAKS.iter().find(|(_, stand_in)| stand_in == byte).map_or(*byte, |(end, _)| *end);
        }
    }

    fn decode_western(&mut self) {
        let encoded = mem::take(&mut self.text);
        for span in &mut self.spans {
            let field = western::decoded(encoded.get(span.start..span.end).unwrap_or_default());
            (span.start, span.end) = (self.text.len(), self.text.len() + field.len());
            self.text.extend_from_slice(field.as_bytes());
        }
    }

    /// Splits a line that has no quotes.
    fn split_plain(&mut self, body: &[u8], separator: u8) {
        self.text.extend_from_slice(body);
        let mut start = 0;
        for end in memchr::memchr_iter(separator, body).chain([body.len()]) {
            self.spans.push(Span { start, end, is_quoted: false });
            start = end + 1;
        }
    }

    /// Splits a line without its end. The record goes on if the state is then [`State::Quoted`].
    fn split(
        &mut self,
        body: &[u8],
        layout: Layout,
        state: &mut State,
        has_backslashes: bool,
    ) -> std::result::Result<(), &'static str> {
        let mut bytes = body.iter().copied().peekable();
        while let Some(byte) = bytes.next() {
            *state = match (*state, byte) {
                (State::Quoted, b'"') => State::Quote,
                // At the end of a line, it escapes the line break.
                (State::Quoted, b'\\')
                    if has_backslashes && bytes.peek().is_none_or(|next| b"\"\\".contains(next)) =>
                {
                    self.text.extend(bytes.next());
                    self.change.get_or_insert(Change::Backslashes);
                    State::Quoted
                }
                (State::Quoted, _) => {
                    self.text.push(byte);
                    State::Quoted
                }
                (state, _) if byte == layout.separator => {
                    self.end_field(state);
                    self.text.push(byte);
                    State::Start
                }
                (State::Start, b'"') => State::Quoted,
                (State::Start, b' ') if layout.is_padded[0] => State::Start,
                (State::Start | State::Unquoted, _) => {
                    if byte == b'"' {
                        if self.text.get(self.start()..).is_some_and(|field| field.trim_ascii().is_empty()) {
                            return Err("a space before the opening quote of a field");
                        }
                        self.change = Some(Change::BareQuotes);
                    }
                    self.text.push(byte);
                    State::Unquoted
                }
                (State::Quote, b'"') if !has_backslashes => {
                    self.text.push(b'"');
                    State::Quoted
                }
                (State::Quote | State::Closed, b' ') if layout.is_padded[0] => State::Closed,
                (State::Quote | State::Closed, _) => {
                    return Err(
                        "text after the closing quote of a field; inside quotes, write a quote twice",
                    );
                }
            };
        }
        if *state != State::Quoted {
            self.end_field(*state);
        }
        Ok(())
    }

    /// Where the field begins that has not ended yet.
    fn start(&self) -> usize {
        self.spans.last().map_or(0, |before| before.end + 1)
    }

    fn end_field(&mut self, state: State) {
        let is_quoted = matches!(state, State::Quote | State::Closed);
        self.spans.push(Span { start: self.start(), end: self.text.len(), is_quoted });
    }

    /// Leaves out the padding of unquoted fields.
    fn trim(&mut self, Layout { is_padded: [begins, ends], .. }: Layout) {
        if !begins {
            return;
        }
        for span in self.spans.iter_mut().filter(|span| !span.is_quoted) {
            while span.start < span.end && self.text.get(span.start) == Some(&b' ') {
                span.start += 1;
            }
            while ends && span.start < span.end && self.text.get(span.end - 1) == Some(&b' ') {
                span.end -= 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::FileOptions;

    use super::*;

    /// The records, with bars between fields and apostrophes around quoted ones.
    fn records(text: &str) -> Result<Vec<String>> {
        let bytes = text.as_bytes().to_vec();
        let lines = move || Lines::new(Box::new(std::io::Cursor::new(bytes.clone())));
        let layout = Layout::find(lines(), &FileOptions::default(), false)?;
        let mut records = Records::new(lines(), layout, Charset::Open, Box::new(move || Ok(lines())));
        let mut all = Vec::new();
        while records.advance()? {
            let fields = records.current()?.fields();
            let shown = fields.map(|(text, quoted)| if quoted { format!("'{text}'") } else { text.into() });
            all.push(shown.collect::<Vec<_>>().join("|"));
        }
        Ok(all)
    }

    #[test]
    fn records_are_split_as_their_layout_says() {
        for (text, expected) in [
            ("a,b\r\n1,\"x, \"\"y\"\"\r\nz\"\n\n\"\",\r\n,é", &["a|b", "1|'x, \"y\"\r\nz'", "''|", "|é"][..]),
            ("a;b\n1,5;2", &["a|b", "1,5|2"]),
            ("a\tb\n\t\n \n", &["a|b", "|"]),
            ("sep=;\na;b,c,d", &["a|b,c,d"]),
            ("\"a,b\";c", &["'a,b'|c"]),
            ("a\n1;2", &["a", "1;2"]),
            ("a,b\r1,\"x\ry\"\r\r\n2,3\r", &["a|b", "1|'x\ry'", "2|3"]),
            ("a, b\n1,  \"x, y\" \n2, z ", &["a|b", "1|'x, y'", "2|z "]),
            ("a  | b\nx  | y ", &["a|b", "x|y"]),
            ("a,b\nx, y", &["a|b", "x| y"]),
            ("a\tb\n1\t5\" wide", &["a|b", "1|5\" wide"]),
            ("a,b\n1,\"C:\\\\\"\n2,\"5\\\", x\\\ny\"", &["a|b", "1|'C:\\'", "2|'5\", x\ny'"]),
            ("a,b\n1,\"x\\\\y\"\n2,\"C:\\\"", &["a|b", "1|'x\\\\y'", "2|'C:\\'"]),
            ("a,b\n1,\"x\\\\y\"", &["a|b", "1|'x\\\\y'"]),
            ("a,b\n1,\"\"\"x\\\"\"y\"\"\"", &["a|b", "1|'\"x\\\"y\"'"]),
            ("\"a\" \"b c\"\n1 \"x,y\"", &["'a'|'b c'", "1|'x,y'"]),
            ("Sales, by day\n# it's 5\"\n\na;b;c\n1;2;3", &["a|b|c", "1|2|3"]),
            ("Report:,Sales,\nMade:,2024-01-01,\n,,\na,b,c\n1,2,3", &["a|b|c", "1|2|3"]),
            ("a,b,c\n1,2024-01-01,2\nd,e,f,g\n1,2,3,4", &["a|b|c", "1|2024-01-01|2", "d|e|f|g", "1|2|3|4"]),
        ] {
            assert_eq!(records(text).expect(text), expected, "{text}");
        }
    }

    #[test]
    fn invalid_csv_is_rejected_with_its_line() {
        for (text, expected) in [
            ("a\n\"b", "line 2: a quoted field has no closing quote"),
            ("a,b\nx, \"c\"", "line 2: a space before the opening quote"),
            ("a\n\"b\"c", "line 2: text after the closing quote"),
        ] {
            let error = records(text).expect_err(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
