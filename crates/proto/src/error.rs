//! Errors for invalid messages.

use lineate_types::{ErrorKind, HasKind};

/// A message cannot be converted to the types of `lineate-types`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A field has an invalid value.
    #[error("field `{field}`: {why}")]
    Field {
        /// The field, as the `.proto` file names it.
        field: &'static str,
        /// What was wrong and what would be right.
        why: String,
    },
    /// A required field is missing.
    #[error("field `{field}` is missing")]
    Missing {
        /// The field, as the `.proto` file names it.
        field: &'static str,
    },
}

impl Error {
    /// A field has an invalid value.
    pub fn field(field: &'static str, why: impl ToString) -> Self {
        Self::Field { field, why: why.to_string() }
    }
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        ErrorKind::Invalid
    }
}
