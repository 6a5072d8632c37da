//! A rule for the new rows of a view.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::Name;

/// A condition that each new row must meet.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// The name.
    #[n(0)]
    pub name: Name,
    /// The condition, in SQL. Null passes.
    #[n(1)]
    pub check: String,
    /// What happens to a row that breaks it.
    #[n(2)]
    #[serde(rename = "else", default)]
    pub otherwise: Action,
}

/// What happens to a row that breaks a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(try_from = "String", rename_all = "lowercase")]
#[cbor(index_only)]
pub enum Action {
    /// It is written, with a notice.
    #[n(0)]
    #[default]
    Warn,
    /// Its load or batch is refused.
    #[n(1)]
    Reject,
    /// It is written to the view with held rows instead.
    #[n(2)]
    Hold,
}

impl Action {
    /// Its name in a definition.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Warn => "warn",
            Self::Reject => "reject",
            Self::Hold => "hold",
        }
    }
}

impl TryFrom<String> for Action {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut all = [Self::Warn, Self::Reject, Self::Hold].into_iter();
        all.find(|action| action.as_str().eq_ignore_ascii_case(&text))
            .ok_or_else(|| format!("`else` is `warn`, `reject` or `hold`, and not `{text}`"))
    }
}
