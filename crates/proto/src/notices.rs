//! Notices and actions on the wire.

use lineate_types::{Action, Notice, NoticeCode, Phrase, Severity};

use crate::v1::{self, notice::Kind};

/// The messages of the actions that a text names.
pub fn actions<'a>(actions: impl IntoIterator<Item = &'a Action>) -> Vec<v1::Action> {
    actions.into_iter().map(v1::Action::from).collect()
}

/// A text of the wire with its actions. An action of a later release stays in the text.
pub fn phrase(text: &str, actions: &[v1::Action]) -> Phrase {
    let known = actions.iter().filter_map(|action| {
        Action::from_parts(&action.name, |parameter| action.arguments.get(parameter).cloned())
    });
    Phrase::with_actions(text, known)
}

impl From<&Action> for v1::Action {
    fn from(action: &Action) -> Self {
        let arguments =
            action.arguments().into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self { name: action.name().to_owned(), arguments: arguments.collect(), text: action.text() }
    }
}

impl From<Notice> for v1::Notice {
    fn from(Notice { code, file, column, message, cause, rows }: Notice) -> Self {
        let severity = match code.severity() {
            Severity::Note => v1::notice::Severity::Note,
            Severity::Warning => v1::notice::Severity::Warning,
        };
        Self {
            kind: kind_of(code).into(),
            file,
            column,
            message: message.to_string(),
            rows,
            code: code.as_str().to_owned(),
            severity: severity.into(),
            cause: cause.unwrap_or_default(),
            actions: actions(message.actions()),
        }
    }
}

impl v1::Notice {
    /// Its code. `None` if that is of a later release.
    pub fn known_code(&self) -> Option<NoticeCode> {
        NoticeCode::from_name(&self.code)
    }
}

/// The group of a code. The JSON API shows it, and clients of 0.19 decide by it.
fn kind_of(code: NoticeCode) -> Kind {
    match code {
        NoticeCode::ColumnIgnored | NoticeCode::PartIgnored | NoticeCode::FileSkipped => Kind::Ignored,
        NoticeCode::ColumnRenamed => Kind::Renamed,
        NoticeCode::Converted
        | NoticeCode::NanKept
        | NoticeCode::NullKeptAsText
        | NoticeCode::KeptAsText
        | NoticeCode::DoubtfulMark
        | NoticeCode::DoubtfulValues
        | NoticeCode::FutureYears
        | NoticeCode::StatedDelay
        | NoticeCode::KnownLater => Kind::Converted,
        NoticeCode::Absent
        | NoticeCode::AbsentFromFile
        | NoticeCode::FieldMayBeRenamed
        | NoticeCode::NullInDeletion
        | NoticeCode::NoRows
        | NoticeCode::NoCreatedTime
        | NoticeCode::FeaturesNull
        | NoticeCode::NoMatch
        | NoticeCode::ExpressionFailed => Kind::Empty,
        NoticeCode::RowsReplaced | NoticeCode::Outranked => Kind::Replaced,
        NoticeCode::RemovedByRetention | NoticeCode::Erased => Kind::Removed,
        NoticeCode::RuleBroken => Kind::Broken,
        NoticeCode::RowsHeld => Kind::Held,
        NoticeCode::Redefined => Kind::Redefined,
        _ => Kind::Unspecified,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_comes_back_as_it_was_sent() {
        for action in Action::examples() {
            let sent = Phrase::from(action);
            assert_eq!(phrase(&sent, &actions(sent.actions())), sent);
        }
    }
}
