//! An error as data, for the errors that need no variant of their own.

use std::fmt;

use crate::{Action, ErrorCode, ErrorKind, ErrorReason, HasKind, Phrase};

/// An error whose text advises an [`Action`], or that clients recognise by an [`ErrorCode`].
///
/// The `Error` of each crate that raises one has a variant for it. An error that only people read can stay a `String`, and one that our
/// own code handles gets a variant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    kind: ErrorKind,
    code: Option<ErrorCode>,
    text: Phrase,
}

impl Problem {
    /// A problem without a code.
    pub fn new(kind: ErrorKind, text: impl Into<Phrase>) -> Self {
        Self { kind, code: None, text: text.into() }
    }

    /// A problem of the kind [`ErrorKind::Invalid`].
    pub fn invalid(text: impl Into<Phrase>) -> Self {
        Self::new(ErrorKind::Invalid, text)
    }

    /// A limit was reached only because of other requests.
    pub fn busy(text: impl Into<Phrase>) -> Self {
        Self::new(ErrorKind::ResourceExhausted, text).with_code(ErrorCode::Busy)
    }

    /// A stream of requests broke off before its end.
    pub fn interrupted(text: impl Into<Phrase>) -> Self {
        Self::invalid(text).with_code(ErrorCode::Interrupted)
    }

    /// The same problem with a code.
    #[must_use]
    pub fn with_code(self, code: ErrorCode) -> Self {
        Self { code: Some(code), ..self }
    }

    /// The same problem with its place before its text, as in "view `sales`: it has no window".
    #[must_use]
    pub fn within(self, place: &str) -> Self {
        Self { text: Phrase::join([Phrase::from(place), self.text], ": "), ..self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text.as_str())
    }
}

impl std::error::Error for Problem {}

impl HasKind for Problem {
    fn kind(&self) -> ErrorKind {
        self.kind
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        self.code.map(ErrorReason::from)
    }

    fn actions(&self) -> Vec<Action> {
        self.text.actions().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_keeps_the_code_and_the_actions() {
        let problem = Problem::busy(Action::command_check()).within("view `sales`");
        assert_eq!(problem.to_string(), "view `sales`: `lineate check`");
        assert_eq!(
            (problem.code(), problem.actions()),
            (Some(ErrorCode::Busy), vec![Action::command_check()])
        );
    }
}
