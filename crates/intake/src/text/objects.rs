//! Cuts JSON into the texts of its rows: the lines of NDJSON, or the objects of an array.

use std::{
    fmt,
    io::{BufRead, BufReader},
};

use lineate_types::phrase;

use super::{
    Json, Lines, TYPED_LINE,
    json::string,
    ndjson::visit_object,
    typed::{TAGS_MARK, float_tag},
    value,
};
use crate::{
    Error, ForeignFile, Notices, Result,
    conversion_error::RowNumbers,
    date_and_time::{DateAndTime, joined},
    dialect::{Change, Dialect},
    files::{Packing, Stream, spans_lines, unreadable},
    paths::JsonFlattener,
};

/// The size of the read buffer in bytes.
const CHUNK: usize = 256 * 1024;
/// The bytes that tell an array from lines.
const HEAD: usize = 4_096;
/// The same if the first line is longer, since another object can follow in it.
const LONG_HEAD: usize = 1024 * 1024;
/// What to do about a table that is one document.
const ORIENT: &str = "write one object a line or an array of objects, in pandas with `orient=\"records\"`";

/// The rows of JSON.
pub(crate) struct Objects {
    source: Source,
    /// The current row, if its NaN and infinities had to be tagged.
    tagged: String,
    /// Whether the next row is the first one of a file.
    is_first: bool,
    /// If dates are joined with their times.
    joining: Option<Joining>,
    /// If columns have paths.
    flattener: Option<JsonFlattener>,
}

/// Joins the date and the time of each row.
struct Joining {
    dialect: Dialect,
    notices: Notices,
    is_noted: bool,
    /// The current row, if it has changed.
    text: String,
}

enum Source {
    Lines(Lines),
    Elements(Elements),
}

/// The text of one row, which should be an object.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Object<'a> {
    pub(crate) text: &'a str,
    pub(crate) place: Place,
    pub(crate) json: Json,
}

/// Where a row is, counted from 1.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    pub(crate) number: u64,
    /// An array often has only one line, so its rows are counted.
    is_line: bool,
}

impl Place {
    pub(crate) fn line(number: u64) -> Self {
        Self { number, is_line: true }
    }

    /// Its number, if it is a line.
    pub(crate) fn as_line(self) -> Option<u64> {
        self.is_line.then_some(self.number)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", if self.is_line { "line" } else { "row" }, self.number)
    }
}

impl Objects {
    /// The rows of a stream.
    pub(crate) fn of_lines(lines: Lines, dialect: &Dialect, notices: &Notices) -> Self {
        let joining = Joining::of(dialect, notices);
        Self {
            source: Source::Lines(lines),
            tagged: String::new(),
            is_first: false,
            joining,
            flattener: JsonFlattener::of(dialect, notices),
        }
    }

    /// The rows of a file. Records how it is packed.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(crate) fn open(file: &ForeignFile, dialect: &Dialect, notices: &Notices) -> Result<Self> {
        let packing = Packing::of(file)?;
        packing.record(notices);
        let mut head = packing.head(file, HEAD)?;
        if head.len() >= HEAD && !head.contains(&b'\n') && !spans_lines(&head) {
            head = packing.head(file, LONG_HEAD)?;
        }
        let text = packing.open(file)?;
        let source = if spans_lines(&head) {
            notices.record("json", "not in lines");
            let text = BufReader::with_capacity(CHUNK, text);
            Source::Elements(Elements { text, element: Vec::new(), number: 0, state: Between::Start })
        } else {
            Source::Lines(Lines::new(text))
        };
        Ok(Self {
            source,
            tagged: String::new(),
            is_first: true,
            joining: Joining::of(dialect, notices),
            flattener: JsonFlattener::of(dialect, notices),
        })
    }

    /// How errors name rows that had these numbers.
    pub(crate) fn row_numbers<'a>(&self, numbers: &'a [u64]) -> RowNumbers<'a> {
        match self.source {
            Source::Lines(_) => RowNumbers::Lines(numbers),
            Source::Elements(_) => RowNumbers::From(numbers.first().map_or(0, |first| first - 1)),
        }
    }

    /// Returns the next row, or `None` at the end.
    ///
    /// # Errors
    /// The text cannot be read or is not UTF-8, a row is too long, or the whole table is one object.
    pub(crate) fn next(&mut self) -> Result<Option<Object<'_>>> {
        let is_first = std::mem::take(&mut self.is_first);
        let place = self.source.advance().map_err(|cause| match cause {
            Error::LineTooLong { place, why } if is_first => {
                Error::LineTooLong { place, why: format!("{why}; {ORIENT}") }
            }
            cause => cause,
        })?;
        let Some(place) = place else { return Ok(None) };
        let bytes = match &self.source {
            Source::Lines(lines) => lines.current(),
            Source::Elements(elements) => &elements.element,
        };
        let text = super::lines::utf8_at(bytes, place)?;
        if text.starts_with(TYPED_LINE) {
            let text = text.trim_ascii();
            let text = text.strip_suffix(TAGS_MARK).unwrap_or(text);
            let text = flattened(self.flattener.as_mut(), text, place)?;
            return Joining::apply(&mut self.joining, Object { text, place, json: Json::TypedLine })
                .map(Some);
        }
        let (text, json) = match tag_floats(text, &mut self.tagged) {
            true => (self.tagged.trim_ascii(), Json::BareNan),
            false => (text.trim_ascii(), Json::Plain),
        };
        let text = flattened(self.flattener.as_mut(), text, place)?;
        if is_first && is_table(text) {
            return Err(Error::Format(phrase!(
                "the file is one json document that holds a whole table; {ORIENT}"
            )));
        }
        Joining::apply(&mut self.joining, Object { text, place, json }).map(Some)
    }
}

/// The same row with a field for each path.
fn flattened<'a>(flattener: Option<&'a mut JsonFlattener>, text: &'a str, place: Place) -> Result<&'a str> {
    let Some(flattener) = flattener else { return Ok(text) };
    flattener
        .apply(text.trim_ascii_end())
        .map_err(|why| Error::Row { place: place.to_string(), why: why.into() })
}

impl Joining {
    fn of(dialect: &Dialect, notices: &Notices) -> Option<Self> {
        dialect.stated.date_and_time.as_ref()?;
        Some(Self {
            dialect: dialect.clone(),
            notices: notices.clone(),
            is_noted: false,
            text: String::new(),
        })
    }

    /// The same row, whose date has its time. What is not an object stays, and is refused later.
    fn apply<'a>(joining: &'a mut Option<Self>, object: Object<'a>) -> Result<Object<'a>> {
        let Some(Self { dialect, notices, is_noted, text }) = joining else { return Ok(object) };
        let (mut names, mut values) = (Vec::new(), Vec::new());
        let visited = visit_object(object.text, |name, raw| {
            names.push(name.to_owned());
            values.push(raw.get());
        });
        let found = DateAndTime::among(&names, dialect).filter(|_| visited.is_ok());
        let found = found.and_then(|at| Some((names.get(at.date)?, *values.get(at.date)?, at.time)));
        let Some((name, date, time)) = found else { return Ok(object) };
        let time = time.and_then(|at| values.get(at).copied()).unwrap_or_default();
        let refused = |why| Error::Value {
            place: object.place.to_string(),
            line: object.place.as_line(),
            column: name.clone(),
            why,
        };
        let [day, time] = [date, time].map(|json| string(json, "").unwrap_or(json.into()));
        let Some(both) = joined(&day, &time, dialect).map_err(refused)? else { return Ok(object) };
        if !std::mem::replace(is_noted, true) {
            dialect.change(notices, name, Change::Joined).map_err(refused)?;
        }
        // The value is a part of the text.
        let start = date.as_ptr().addr() - object.text.as_ptr().addr();
        object.text.clone_into(text);
        text.replace_range(start..start + date.len(), &serde_json::Value::from(both).to_string());
        Ok(Object { text, ..object })
    }
}

impl Source {
    fn advance(&mut self) -> Result<Option<Place>> {
        match self {
            Self::Lines(lines) => {
                while let Some((line, number)) = lines.next()? {
                    if !matches!(line.trim_ascii(), [] | [0x0b]) {
                        return Ok(Some(Place::line(number)));
                    }
                }
                Ok(None)
            }
            Self::Elements(elements) => {
                Ok(elements.advance()?.then_some(Place { number: elements.number, is_line: false }))
            }
        }
    }
}

/// Whether an object has only objects and arrays, as the other layouts of pandas do. A row has a key or a time.
fn is_table(text: &str) -> bool {
    let (mut fields, mut nested) = (0, 0);
    let visited = visit_object(text, |_, raw| {
        fields += 1;
        nested += usize::from(raw.get().starts_with(['{', '[']) && !super::typed::is_tag(raw.get()));
    });
    visited.is_ok() && fields > 0 && fields == nested
}

/// Copies a text with tags for `NaN`, `Infinity` and `-Infinity`, which Python writes although JSON lacks them. Returns whether it has any.
fn tag_floats(text: &str, tagged: &mut String) -> bool {
    const WORDS: [(&str, f64); 3] =
        [("NaN", f64::NAN), ("Infinity", f64::INFINITY), ("-Infinity", f64::NEG_INFINITY)];
    let word_at = |at: usize| {
        WORDS.into_iter().find(|(word, _)| text.get(at..).is_some_and(|rest| rest.starts_with(word)))
    };
    if !memchr::memchr2_iter(b'N', b'I', text.as_bytes()).any(|at| word_at(at).is_some()) {
        return false;
    }
    tagged.clear();
    let (mut strings, mut copied) = (Strings::default(), 0);
    for (at, byte) in text.bytes().enumerate() {
        if !strings.contain(byte)
            && at >= copied
            && let Some((word, float)) = word_at(at)
        {
            tagged.extend([text.get(copied..at).unwrap_or_default(), &float_tag(float)]);
            copied = at + word.len();
        }
    }
    tagged.push_str(text.get(copied..).unwrap_or_default());
    copied > 0
}

/// Follows the strings of a JSON text.
#[derive(Debug, Default)]
struct Strings {
    is_inside: bool,
    is_escaped: bool,
}

impl Strings {
    /// Whether the next byte belongs to a string.
    fn contain(&mut self, byte: u8) -> bool {
        let was_inside = self.is_inside;
        self.is_inside ^= byte == b'"' && !self.is_escaped;
        self.is_escaped = was_inside && byte == b'\\' && !self.is_escaped;
        was_inside || self.is_inside
    }
}

/// Reads one object after the other, of an array or of none.
struct Elements {
    text: BufReader<Stream>,
    element: Vec<u8>,
    number: u64,
    state: Between,
}

/// What was read last outside the objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Between {
    Start,
    /// The start of an array.
    Opened,
    Element,
    Comma,
    /// The end of an array, or an object outside of one.
    Outside,
}

impl Elements {
    /// Reads the next object. Returns false at the end.
    fn advance(&mut self) -> Result<bool> {
        self.element.clear();
        let row = self.number + 1;
        let (mut depth, mut strings) = (0_usize, Strings::default());
        loop {
            let chunk = self.text.fill_buf().map_err(|cause| unreadable(&cause))?;
            if chunk.is_empty() {
                return match self.state {
                    Between::Start | Between::Outside if depth == 0 => Ok(false),
                    _ => Err(Error::Format(phrase!(
                        "row {row}: the json ends too early; the file may be truncated"
                    ))),
                };
            }
            let (mut taken, mut is_whole) = (0, false);
            for byte in chunk.iter().copied() {
                taken += 1;
                if depth == 0 {
                    self.state = self.state.after(byte).ok_or_else(|| {
                        Error::Format(phrase!(
                            "row {row}: expected one JSON object, found `{}`",
                            byte.escape_ascii()
                        ))
                    })?;
                    if byte != b'{' {
                        continue;
                    }
                }
                self.element.push(byte);
                if !strings.contain(byte) {
                    depth = depth + usize::from(byte == b'{') - usize::from(byte == b'}');
                }
                is_whole = depth == 0;
                if is_whole {
                    break;
                }
            }
            self.text.consume(taken);
            value::check_line(self.element.len())
                .map_err(|why| Error::LineTooLong { place: format!("row {row}"), why: why.to_string() })?;
            if is_whole {
                self.number = row;
                return Ok(true);
            }
        }
    }
}

impl Between {
    /// The state after a byte outside the objects; `None` if it does not belong there.
    fn after(self, byte: u8) -> Option<Self> {
        Some(match (self, byte) {
            // The bytes of a byte order mark.
            (Self::Start, 0xef | 0xbb | 0xbf) => self,
            (_, byte) if byte.is_ascii_whitespace() => self,
            (Self::Start | Self::Outside, b'[') => Self::Opened,
            (Self::Start | Self::Outside, b'{') | (Self::Opened | Self::Element, b']') => Self::Outside,
            (Self::Opened | Self::Comma, b'{') => Self::Element,
            (Self::Element, b',') => Self::Comma,
            _ => return None,
        })
    }
}
