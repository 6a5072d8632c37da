//! Reads a text file line by line, with line numbers.

use std::io::{BufRead, BufReader};

use lineate_types::{Action, phrase};

use super::{Place, value};
use crate::{
    Error, Result,
    files::{Stream, unreadable},
};

/// The size of the read buffer in bytes.
const CHUNK: usize = 64 * 1024;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The lines of a text. Their length is limited.
pub(crate) struct Lines {
    text: BufReader<Stream>,
    line: Vec<u8>,
    number: u64,
    /// What ends a line beside LF.
    other_end: u8,
}

impl Lines {
    /// The lines of a file. They end with LF, CR LF, CR or CR CR LF.
    pub(crate) fn new(text: Stream) -> Self {
        Self { other_end: b'\r', ..Self::of_stream(text, 1) }
    }

    /// Reads a part of a stream, whose sender counts lines by LF. The first one has the number `first_line`, counted from 1.
    pub(super) fn of_stream(text: Stream, first_line: u64) -> Self {
        let number = first_line.saturating_sub(1);
        Self { text: BufReader::with_capacity(CHUNK, text), line: Vec::new(), number, other_end: b'\n' }
    }

    /// Returns the next line with its line break, and its number, counted from 1. The last line may have no line
    /// break. Returns `None` at the end.
    ///
    /// # Errors
    /// The line is longer than [`lineate_types::limits::INTAKE_LINE_BYTES`] or cannot be read.
    pub(crate) fn next(&mut self) -> Result<Option<(&[u8], u64)>> {
        self.line.clear();
        let number = self.number.saturating_add(1);
        while self.line.last() != Some(&b'\n') {
            let chunk = match self.text.fill_buf() {
                Ok(chunk) => chunk,
                Err(cause) if cause.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(cause) => return Err(unreadable(&cause)),
            };
            let taken = match chunk {
                _ if self.line.last() != Some(&self.other_end) => {
                    memchr::memchr2(b'\n', self.other_end, chunk).map_or(chunk.len(), |end| end + 1)
                }
                [b'\n', ..] => 1,
                [b'\r', b'\n', ..] => 2,
                _ => 0,
            };
            if taken == 0 {
                break;
            }
            self.line.extend_from_slice(chunk.get(..taken).unwrap_or_default());
            self.text.consume(taken);
            value::check_line(self.line.len()).map_err(|why| Error::LineTooLong {
                place: format!("line {number}"),
                why: why.to_string(),
            })?;
        }
        if self.line.is_empty() {
            return Ok(None);
        }
        self.number = number;
        if number == 1 && self.line.starts_with(BYTE_ORDER_MARK) {
            self.line.drain(..BYTE_ORDER_MARK.len());
        }
        Ok(Some((&self.line, number)))
    }

    /// The line that was returned last.
    pub(super) fn current(&self) -> &[u8] {
        &self.line
    }
}

impl std::fmt::Debug for Lines {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lines").field("number", &self.number).finish_non_exhaustive()
    }
}

/// Returns a record of CSV as text.
///
/// # Errors
/// The line is not valid UTF-8.
pub(super) fn utf8(bytes: &[u8], line: u64) -> Result<&str> {
    utf8_at(bytes, Place::line(line)).map_err(|error| {
        Error::Format(phrase!(
            "{error}; if all of it has another encoding, name that, such as {encoding}";
            encoding = Action::encoding("windows-1252")
        ))
    })
}

/// Like [`utf8`], for a line or a row.
pub(super) fn utf8_at(bytes: &[u8], place: Place) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|cause| {
        Error::Format(phrase!(
            "{place} is not valid UTF-8 at byte {}; save the file as UTF-8, in Excel as \"CSV UTF-8\"",
            cause.valid_up_to() + 1
        ))
    })
}
