//! From when the rows of a view or a write count.

use std::{fmt, str::FromStr};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Overrules the default, by which history counts from its own times, and a row of a live view from its arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(index_only)]
#[serde(try_from = "String", rename_all = "snake_case")]
pub enum CountsFrom {
    /// The rows are history: each counts from its created time, however late it is written.
    #[n(0)]
    OwnTime,
    /// No row counts before it is written.
    #[n(1)]
    Arrival,
}

impl CountsFrom {
    /// `own_time` or `arrival`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::OwnTime => "own_time",
            Self::Arrival => "arrival",
        }
    }
}

impl fmt::Display for CountsFrom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for CountsFrom {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = [Self::OwnTime, Self::Arrival].into_iter().find(|known| known.as_str() == text);
        known.ok_or_else(|| format!("`counts_from` is `own_time` or `arrival`, and not `{text}`"))
    }
}

impl TryFrom<String> for CountsFrom {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}
