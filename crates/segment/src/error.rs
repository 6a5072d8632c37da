//! The errors of this crate.

use lineate_types::{ErrorCode, ErrorKind, ErrorReason, HasKind, Hash, KeyError};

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
        hint: String,
    },
    /// A foreign table has no such column.
    #[error("column `{column}` ({expected}) of {owner} is missing{hint}")]
    MissingColumn {
        /// The column.
        column: String,
        /// Its type.
        expected: String,
        /// What it belongs to: a view version, a spine, a struct.
        owner: String,
        /// Advice that begins with a semicolon, such as "did you mean" with the nearest existing name; or empty.
        hint: String,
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
        hint: String,
    },
    /// The type of a foreign column cannot be converted without loss.
    #[error("column `{column}`: {why}")]
    ColumnType {
        /// The column, with the path inside it.
        column: String,
        /// What was expected and what was found.
        why: String,
    },
    /// A foreign value cannot be converted without loss.
    #[error("{place}, column `{column}`: {why}")]
    Value {
        /// The row or line, counted from 1.
        place: String,
        /// The column, with the path inside it.
        column: String,
        /// The problem, and what is expected.
        why: String,
    },
    /// A foreign file or stream cannot be read.
    #[error("{0}")]
    Format(String),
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
            | Self::Format(_) => ErrorKind::Invalid,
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
            Self::ColumnType { column, .. } | Self::Value { column, .. } => (ErrorCode::WrongType, column),
            Self::InFile { cause, .. } => return cause.reason(),
            _ => return None,
        };
        Some(ErrorReason { code, column: Some(column) })
    }
}

/// An error while writing to an open blob.
pub(crate) fn write_error(source: std::io::Error) -> Error {
    lineate_storage::Error::io("write a segment in", "the blob store", source).into()
}
