//! A text that knows which actions it names.

use std::{fmt, mem, ops::Deref};

use super::{Action, StoredMeaning, read_stored_text};

/// A message or a part of one. Its text contains [`Action::text`] of each of its actions.
///
/// `Display` and `Deref` return only the text. To keep the actions of a phrase in a longer one, use [`phrase!`](crate::phrase).
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Phrase {
    // Boxes keep the errors that hold a phrase small.
    text: Box<str>,
    actions: Box<[Action]>,
}

/// Like `format!`, but returns a [`Phrase`]. The named arguments after the semicolon are actions or phrases, and the result keeps their
/// actions.
///
/// ```text
/// phrase!("`{feature}` is null in {} until you run {replay}", view.name; replay = Action::replay_source(&view.name))
/// ```
#[macro_export]
macro_rules! phrase {
    ($format:literal $(, $value:expr)* ; $($name:ident = $part:expr),+ $(,)?) => {{
        $(let $name: $crate::Phrase = ::std::convert::Into::into($part);)+
        let text = ::std::format!($format $(, $value)* $(, $name = $name)+);
        $crate::Phrase::with_actions(text, [$($name.actions()),+].concat())
    }};
    ($format:literal $(, $value:expr)* $(,)?) => {
        $crate::Phrase::from(::std::format!($format $(, $value)*))
    };
}

impl Phrase {
    /// A phrase whose text is complete already. Keeps only the actions that the text names, each once.
    pub fn with_actions(text: impl Into<String>, actions: impl IntoIterator<Item = Action>) -> Self {
        let text: String = text.into();
        let mut named: Vec<Action> = Vec::new();
        for action in actions {
            if !named.contains(&action) && text.contains(&action.text()) {
                named.push(action);
            }
        }
        Self { text: text.into(), actions: named.into() }
    }

    /// Reads a text that was stored without its actions, as all were below level 20.
    pub fn from_stored(text: &str) -> Self {
        let actions = read_stored_text(text).into_iter().filter_map(|meaning| match meaning {
            StoredMeaning::Advice(action) => Some(action),
            _ => None,
        });
        Self::with_actions(text, actions)
    }

    /// The phrases in their order, with a separator between them.
    pub fn join(phrases: impl IntoIterator<Item = impl Into<Self>>, separator: &str) -> Self {
        let phrases: Vec<Self> = phrases.into_iter().map(Into::into).collect();
        let texts: Vec<&str> = phrases.iter().map(Self::as_str).collect();
        Self::with_actions(texts.join(separator), phrases.iter().flat_map(Self::actions).cloned())
    }

    /// The text, in the terms of the command line.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The actions that the text names.
    pub fn actions(&self) -> &[Action] {
        &self.actions
    }

    /// Appends a text, an action or another phrase.
    pub fn push(&mut self, more: impl Into<Self>) {
        *self = Self::join([mem::take(self), more.into()], "");
    }

    /// The same phrase for the owner of a source, who sets the options for reading files in the definition of the view.
    pub fn in_view(&self) -> Self {
        let mut text = self.as_str().to_owned();
        for action in self.actions() {
            if let Some(in_view) = action.text_in_view() {
                text = text.replace(&action.text(), &in_view);
            }
        }
        Self::with_actions(text, self.actions().to_vec())
    }
}

impl From<String> for Phrase {
    fn from(text: String) -> Self {
        Self { text: text.into(), actions: Box::default() }
    }
}

impl From<&String> for Phrase {
    fn from(text: &String) -> Self {
        Self::from(text.as_str())
    }
}

impl From<&str> for Phrase {
    fn from(text: &str) -> Self {
        Self { text: text.into(), actions: Box::default() }
    }
}

impl From<fmt::Arguments<'_>> for Phrase {
    fn from(text: fmt::Arguments<'_>) -> Self {
        Self::from(text.to_string())
    }
}

impl From<Action> for Phrase {
    fn from(action: Action) -> Self {
        Self { text: action.text().into(), actions: Box::new([action]) }
    }
}

impl From<&Action> for Phrase {
    fn from(action: &Action) -> Self {
        Self::from(action.clone())
    }
}

impl From<&Phrase> for Phrase {
    fn from(phrase: &Phrase) -> Self {
        phrase.clone()
    }
}

impl Deref for Phrase {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl PartialEq<str> for Phrase {
    fn eq(&self, text: &str) -> bool {
        self.as_str() == text
    }
}

impl PartialEq<&str> for Phrase {
    fn eq(&self, text: &&str) -> bool {
        self.as_str() == *text
    }
}

impl PartialEq<String> for Phrase {
    fn eq(&self, text: &String) -> bool {
        self.as_str() == text.as_str()
    }
}

impl fmt::Display for Phrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for Phrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_phrase_keeps_the_actions_of_its_parts() {
        let advice = phrase!("say {null}"; null = Action::null_text("n/a"));
        let whole = phrase!("line {}: {advice}, and run {retry}", 7; advice = advice, retry = Action::retry_source("sales"));
        assert_eq!(whole, "line 7: say `--null-text 'n/a'`, and run `lineate source retry sales`");
        assert_eq!(whole.actions(), [Action::null_text("n/a"), Action::retry_source("sales")]);

        let in_view = whole.in_view();
        assert_eq!(in_view, "line 7: say `files: {nulls: ['n/a']}`, and run `lineate source retry sales`");
        assert_eq!(in_view.actions(), [Action::retry_source("sales")]);
    }

    #[test]
    fn a_stored_text_gets_its_actions_back() {
        let stored = "`--` is no number; run `lineate source resume a`, `lineate source resume b --accept-gap` or `lineate ui`";
        let phrase = Phrase::from_stored(stored);
        assert_eq!(phrase, stored);
        assert_eq!(phrase.actions(), [Action::resume_source("a"), Action::accept_gap("b")]);
    }
}
