//! The names of the tables of a project. Two underscores separate what a table shows from the name of the view or training set, which
//! never has two of them.

use std::{fmt, str::FromStr};

use lineate_types::VersionedName;

use crate::Error;

/// What a table shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shows {
    /// The rows of a view that lookups return.
    View,
    /// All versions of the rows of a view.
    History,
    /// The version that counts of each event of a view.
    Events,
    /// The rows of a training set.
    Dataset,
}

/// The name of a table in a project: `weather`, `weather@v1`, `weather__history` or `delays@v2__dataset`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TableName {
    pub(crate) of: VersionedName,
    pub(crate) shows: Shows,
}

const SUFFIXES: [(&str, Shows); 3] =
    [("__history", Shows::History), ("__events", Shows::Events), ("__dataset", Shows::Dataset)];

impl FromStr for TableName {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let with_suffix = |(suffix, shows): (&str, Shows)| Some((text.strip_suffix(suffix)?, shows));
        let (name, shows) = SUFFIXES.into_iter().find_map(with_suffix).unwrap_or((text, Shows::View));
        let of = name.parse::<VersionedName>().map_err(|cause| {
            Error::NotFound(format!("there is no table `{text}`: {cause}; `SHOW TABLES` lists them"))
        })?;
        Ok(Self { of, shows })
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = SUFFIXES.into_iter().find(|(_, shows)| *shows == self.shows);
        write!(f, "{}{}", self.of, suffix.map_or("", |(suffix, _)| suffix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_tables_are_written_and_read_back() {
        for (text, shows, version) in [
            ("weather", Shows::View, None),
            ("weather@v1", Shows::View, Some(1)),
            ("weather__history", Shows::History, None),
            ("payments@v2__events", Shows::Events, Some(2)),
            ("delays@v2__dataset", Shows::Dataset, Some(2)),
        ] {
            let name: TableName = text.parse().expect(text);
            assert_eq!((name.shows, name.of.version, name.to_string()), (shows, version, text.to_owned()));
        }
        for text in ["", "__history", "weather__temp", "Weather", "weather__history@v1"] {
            assert!(text.parse::<TableName>().is_err(), "{text}");
        }
    }
}
