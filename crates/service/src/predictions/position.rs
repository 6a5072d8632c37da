//! Tells apart the rows that have the same id of a prediction.

use std::{fmt, str::FromStr};

use lineate_types::{Name, TimestampUs};

use crate::{Error, Result};

/// The position of a row among all that a project has logged. Written `COMMITTED.ORDINAL.VIEW`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowPosition {
    /// When it was logged.
    pub committed: TimestampUs,
    /// Its position in that commit.
    pub(super) ordinal: i64,
    /// The log, or the view with its held rows. One commit can write to both.
    pub(super) view: Name,
}

impl fmt::Display for RowPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.committed.0, self.ordinal, self.view)
    }
}

impl FromStr for RowPosition {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parse = |(committed, rest): (&str, &str)| {
            let (ordinal, view) = rest.split_once('.')?;
            Some(Self {
                committed: TimestampUs(committed.parse().ok()?),
                ordinal: ordinal.parse().ok()?,
                view: Name::new(view).ok()?,
            })
        };
        text.split_once('.')
            .and_then(parse)
            .ok_or_else(|| Error::Invalid("this is not the position of a row".into()))
    }
}
