//! Notices and actions on the wire.

use lineate_types::{Action, Phrase};

use crate::v1;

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
