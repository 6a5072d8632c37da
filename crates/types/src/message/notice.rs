//! What the caller of a request should know, although the request has succeeded.

use super::{NoticeCode, Phrase};

/// Something that the caller should know.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Notice {
    /// Why there is a notice. Clients filter by it, and show the notices of one code together.
    pub code: NoticeCode,
    /// How much attention it needs.
    pub severity: Severity,
    /// What it is about.
    pub subject: Subject,
    /// What happened, and what to do about it.
    pub text: Phrase,
    /// An error that has led to it. It may quote rows.
    pub cause: Option<String>,
    /// How many rows it is about, if the text does not say.
    pub rows: u64,
}

/// How much attention a notice needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// It says what was done, such as a conversion.
    Note,
    /// The result may not be what the caller wants.
    Warning,
}

/// What a notice is about. It is empty if the notice is about the whole request.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The file; empty if the rows did not come from one.
    pub file: String,
    /// The column, as the data names it; empty if the notice is about something else.
    pub column: String,
}

impl Notice {
    /// A notice that says what was done.
    pub fn note(code: NoticeCode, text: impl Into<Phrase>) -> Self {
        let (severity, subject) = (Severity::Note, Subject::default());
        Self { code, severity, subject, text: text.into(), cause: None, rows: 0 }
    }

    /// A notice that the result may not be what the caller wants.
    pub fn warning(code: NoticeCode, text: impl Into<Phrase>) -> Self {
        Self { severity: Severity::Warning, ..Self::note(code, text) }
    }

    /// The same notice about a file.
    pub fn in_file(mut self, file: impl Into<String>) -> Self {
        self.subject.file = file.into();
        self
    }

    /// The same notice about a column.
    pub fn in_column(mut self, column: impl Into<String>) -> Self {
        self.subject.column = column.into();
        self
    }

    /// The same notice about a number of rows.
    pub fn with_rows(self, rows: u64) -> Self {
        Self { rows, ..self }
    }

    /// The same notice with the error that has led to it.
    pub fn with_cause(self, cause: impl Into<String>) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }

    /// The text with its cause, for a reader who may see the rows.
    pub fn message(&self) -> Phrase {
        match &self.cause {
            Some(cause) => crate::phrase!("{text}: {cause}"; text = &self.text),
            None => self.text.clone(),
        }
    }
}
