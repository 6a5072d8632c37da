//! What a correction does to earlier labels.

use std::{fmt, str::FromStr};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// From when a correction or deletion counts if it leaves its created time alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(index_only)]
#[serde(try_from = "String", rename_all = "lowercase")]
pub enum Past {
    /// It counts from when it is written, so earlier labels keep their values.
    #[n(0)]
    Keep,
    /// It replaces the old row for earlier labels too.
    #[n(1)]
    Restate,
}

impl Past {
    /// `keep` or `restate`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Keep => "keep",
            Self::Restate => "restate",
        }
    }
}

impl fmt::Display for Past {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Past {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = [Self::Keep, Self::Restate].into_iter().find(|past| past.as_str() == text);
        known.ok_or_else(|| format!("`past` is `keep` or `restate`, and not `{text}`"))
    }
}

impl TryFrom<String> for Past {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}
