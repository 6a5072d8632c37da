//! What the caller of a request should know, although the request has succeeded.

use super::{NoticeCode, Phrase};

/// Something that the caller should know. Its subject is a file, a column, both, or the whole request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Notice {
    /// Why there is a notice, and how severe it is. Clients filter by it, and show the notices of one cause together.
    pub code: NoticeCode,
    /// The file; empty if the rows did not come from one.
    pub file: String,
    /// The column, as the data names it; empty if the notice is about something else.
    pub column: String,
    /// What happened, and what to do about it.
    pub message: Phrase,
    /// The part of the message that comes from the rows, such as an example or a count. Notices that differ only in it say the same.
    pub cause: Option<String>,
    /// How many rows it is about, if the message does not say.
    pub rows: u64,
}

impl Notice {
    /// A notice about the whole request.
    pub fn new(code: NoticeCode, message: impl Into<Phrase>) -> Self {
        Self {
            code,
            file: String::new(),
            column: String::new(),
            message: message.into(),
            cause: None,
            rows: 0,
        }
    }

    /// The same notice about a file.
    pub fn in_file(self, file: impl Into<String>) -> Self {
        Self { file: file.into(), ..self }
    }

    /// The same notice about a column.
    pub fn in_column(self, column: impl Into<String>) -> Self {
        Self { column: column.into(), ..self }
    }

    /// The same notice about a number of rows.
    pub fn with_rows(self, rows: u64) -> Self {
        Self { rows, ..self }
    }

    /// Says which part of the message comes from the rows.
    pub fn with_cause(self, cause: impl Into<String>) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }

    /// The same notice with some words before its message, such as the name of its definition.
    pub fn after(self, words: &str) -> Self {
        Self { message: Phrase::join([Phrase::from(words), self.message], ""), ..self }
    }
}
