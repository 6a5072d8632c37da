//! The errors of this crate.

use lineate_types::{Action, ErrorCode, ErrorKind, ErrorReason, HasKind, Hash, KeyError, Phrase};

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A run, a segment or a foreign file cannot be written, read or converted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A limit was reached.
    #[error("{what}: {actual}, but the limit is {limit}")]
    LimitExceeded {
        /// The limited quantity.
        what: &'static str,
        /// The actual amount.
        actual: u64,
        /// The limit.
        limit: u64,
    },
    /// Stored data is damaged.
    #[error("segment {segment} is damaged: {why}")]
    Corrupt {
        /// The blob that is damaged: the Parquet file or its key index.
        segment: Hash,
        /// The problem.
        why: String,
    },
    /// A foreign table has an unexpected column.
    #[error("column `{column}` is not in {owner}{hint}")]
    UnknownColumn {
        /// The column.
        column: String,
        /// Where it was expected: a view version, a spine, a struct.
        owner: String,
        /// "did you mean" with the nearest name, or empty.
        hint: Phrase,
    },
    /// A foreign table has no such column.
    #[error("column `{column}` ({expected}) of {owner} is missing{hint}")]
    MissingColumn {
        /// The column.
        column: String,
        /// Its type.
        expected: String,
        /// What it belongs to: a view version, a spine, a struct. A `String` would make every `Result` above this crate larger.
        owner: Box<str>,
        /// Advice that begins with a semicolon, such as "did you mean" with the nearest existing name; or empty.
        hint: Phrase,
        /// `MissingColumn`, or what is missing if it is something special.
        code: ErrorCode,
    },
    /// An object of a foreign text file lacks a field.
    #[error(
        "{place}, column `{column}`: the field is missing; every row needs all columns, with null for unknown values{hint}"
    )]
    MissingField {
        /// The line, counted from 1.
        place: String,
        /// The column.
        column: String,
        /// "did you mean" with the nearest existing name, or empty.
        hint: Phrase,
    },
    /// The type of a foreign column cannot be converted without loss.
    #[error("column `{column}`: {why}")]
    ColumnType {
        /// The column, with the path inside it.
        column: String,
        /// What was expected and what was found.
        why: Phrase,
    },
    /// A foreign value cannot be converted without loss.
    #[error("{place}, column `{column}`: {why}")]
    Value {
        /// The row or line, counted from 1.
        place: String,
        /// The number of that line, if the place is one.
        line: Option<u64>,
        /// The column, with the path inside it.
        column: String,
        /// The problem, and what is expected.
        why: Phrase,
    },
    /// A foreign column, or a value in it, does not fit the type that its definition has.
    #[error("{cause}")]
    NotOfType {
        /// That type.
        expected: String,
        /// A [`Self::ColumnType`] or a [`Self::Value`].
        cause: Box<Error>,
    },
    /// A foreign row lacks a key or its time.
    #[error("{place}, column `{column}`: must not be null{hint}")]
    NullValue {
        /// The row or line, counted from 1.
        place: String,
        /// The number of that line, if the place is one.
        line: Option<u64>,
        /// The column.
        column: String,
        /// How the sentence goes on, with its punctuation; or empty.
        hint: Phrase,
    },
    /// A foreign row cannot be read as a whole.
    #[error("{place}: {why}")]
    Row {
        /// The row or line, counted from 1.
        place: String,
        /// The problem.
        why: Phrase,
    },
    /// A foreign row can be read, but its view cannot take it.
    #[error("{place} {predicate}")]
    UnfitRow {
        /// The row or line, counted from 1.
        place: String,
        /// The rest of the sentence, such as "takes 2000000 bytes".
        predicate: Phrase,
    },
    /// A foreign file or stream cannot be read.
    #[error("{0}")]
    Format(Phrase),
    /// A line or an object of a foreign text file exceeds the limit.
    #[error("{place}: {why}")]
    LineTooLong {
        /// The row or line, counted from 1.
        place: String,
        /// The limit, and advice.
        why: String,
    },
    /// No definition can be inferred from foreign files.
    #[error("{0}")]
    NoDefinition(Phrase),
    /// No definition can be inferred from foreign files, because no column has the time of its row.
    #[error("{0}")]
    NoTime(Phrase),
    /// A foreign file is invalid.
    #[error("{file}: {cause}")]
    InFile {
        /// The file's name.
        file: String,
        /// The problem.
        #[source]
        cause: Box<Error>,
    },
    /// An entity key is malformed or too long.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// Columns are inconsistent. This is a bug.
    #[error("columns are inconsistent: {0}")]
    Arrow(#[from] arrow::error::ArrowError),
    /// A blob cannot be read or written.
    #[error(transparent)]
    Storage(#[from] lineate_storage::Error),
}

impl Error {
    /// The row or line with which its message begins, such as `row 3`.
    pub fn place(&self) -> Option<&str> {
        match self {
            Self::MissingField { place, .. }
            | Self::Value { place, .. }
            | Self::NullValue { place, .. }
            | Self::Row { place, .. }
            | Self::UnfitRow { place, .. }
            | Self::LineTooLong { place, .. } => Some(place),
            Self::NotOfType { cause, .. } => cause.place(),
            _ => None,
        }
    }
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_)
            | Self::Key(_)
            | Self::UnknownColumn { .. }
            | Self::MissingColumn { .. }
            | Self::MissingField { .. }
            | Self::ColumnType { .. }
            | Self::Value { .. }
            | Self::NullValue { .. }
            | Self::Format(_)
            | Self::NotOfType { .. }
            | Self::Row { .. }
            | Self::UnfitRow { .. }
            | Self::LineTooLong { .. }
            | Self::NoDefinition(_)
            | Self::NoTime(_) => ErrorKind::Invalid,
            Self::InFile { cause, .. } => cause.kind(),
            Self::LimitExceeded { .. } => ErrorKind::ResourceExhausted,
            Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::Arrow(_) => ErrorKind::Internal,
            Self::Storage(cause) => cause.kind(),
        }
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        let (code, column) = match self {
            Self::MissingColumn { code, column, .. } => (*code, column),
            Self::MissingField { column, .. } => (ErrorCode::MissingColumn, column),
            Self::UnknownColumn { column, .. } => (ErrorCode::UnknownColumn, column),
            Self::ColumnType { column, .. } | Self::Value { column, .. } | Self::NullValue { column, .. } => {
                (ErrorCode::WrongType, column)
            }
            Self::NotOfType { expected, cause } => {
                return Some(ErrorReason { expected: Some(expected.as_str()), ..cause.reason()? });
            }
            Self::InFile { cause, .. } => return cause.reason(),
            Self::NoTime(_) => return Some(ErrorCode::NoTime.into()),
            _ => return None,
        };
        let expected = match self {
            Self::MissingColumn { expected, .. } => Some(expected.as_str()),
            Self::NullValue { .. } => Some("not null"),
            _ => None,
        };
        Some(ErrorReason { code, column: Some(column), expected })
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::UnknownColumn { hint: text, .. }
            | Self::MissingColumn { hint: text, .. }
            | Self::MissingField { hint: text, .. }
            | Self::ColumnType { why: text, .. }
            | Self::Value { why: text, .. }
            | Self::NullValue { hint: text, .. }
            | Self::Row { why: text, .. }
            | Self::UnfitRow { predicate: text, .. }
            | Self::Format(text)
            | Self::NoDefinition(text)
            | Self::NoTime(text) => text.actions().to_vec(),
            Self::NotOfType { cause, .. } | Self::InFile { cause, .. } => cause.actions(),
            Self::Storage(cause) => cause.actions(),
            _ => Vec::new(),
        }
    }
}

/// An error while writing to an open blob.
pub(crate) fn write_error(source: std::io::Error) -> Error {
    lineate_storage::Error::io("write a segment in", "the blob store", source).into()
}
