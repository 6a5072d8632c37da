//! How a stored message keeps its actions. Since level 20.

use std::collections::BTreeMap;

use lineate_types::{Action, Phrase};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// An [`Action`] as it is stored beside the text that names it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct StoredAction {
    #[n(0)]
    name: String,
    /// By the names of their parameters.
    #[n(1)]
    arguments: BTreeMap<String, String>,
}

impl StoredAction {
    /// The actions of a message.
    pub fn all_of(message: &Phrase) -> Vec<Self> {
        message.actions().iter().map(Self::new).collect()
    }

    /// Puts a stored message together again. `actions` is `None` in a record that was written without them. An action of a later release
    /// stays in the text.
    pub fn restore(text: &str, actions: Option<&[Self]>) -> Phrase {
        match actions {
            Some(actions) => Phrase::with_actions(text, actions.iter().filter_map(Self::to_action)),
            None => Phrase::from_stored(text),
        }
    }

    fn new(action: &Action) -> Self {
        let arguments =
            action.arguments().into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self { name: action.name().to_owned(), arguments: arguments.collect() }
    }

    fn to_action(&self) -> Option<Action> {
        Action::from_parts(&self.name, |parameter| self.arguments.get(parameter).cloned())
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::phrase;

    use super::*;

    #[test]
    fn only_a_record_without_actions_is_read_by_its_words() {
        let message = phrase!("`--strict` is no number; run {retry}"; retry = Action::retry_source("sales"));
        let stored = StoredAction::all_of(&message);
        assert_eq!(StoredAction::restore(&message, Some(stored.as_slice())), message);
        assert_eq!(
            StoredAction::restore(&message, None).actions(),
            [Action::option_strict(), Action::retry_source("sales")]
        );
    }
}
