//! The findings of `lineate dataset leaks` that a view or a service accepts (`docs/reference/leaks.md`).
//!
//! Each is a watch of its own. So it makes no version, and the record of its last change says since when it is accepted.

use std::{fmt, str::FromStr};

use lineate_types::{Hash, Name};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Catalog, watches::Watch};

/// A finding that neither warns nor fails. Since level 18.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AcceptedLeak {
    /// Whether a view or a service accepts it.
    #[n(0)]
    pub acceptor: Acceptor,
    /// The name of that view or service.
    #[n(1)]
    pub name: Name,
    /// The rule.
    #[n(2)]
    pub kind: LeakKind,
    /// A feature of the view, or a column of the service. `None` for all of them.
    #[n(3)]
    pub feature: Option<String>,
    /// The reason.
    #[n(4)]
    pub why: String,
}

/// What accepts a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
#[allow(missing_docs)]
pub enum Acceptor {
    #[n(0)]
    View,
    #[n(1)]
    Service,
}

/// A rule that finds leaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(index_only)]
#[serde(try_from = "String", rename_all = "snake_case")]
pub enum LeakKind {
    /// A time in a row is after the label, and records the past.
    #[n(0)]
    LaterTime,
    /// Labels read the row of a day, week or month that is not over.
    #[n(1)]
    OpenPeriod,
    /// A later write has changed a value under its old times.
    #[n(2)]
    Restated,
    /// A scheduled refresh had not been made.
    #[n(3)]
    MissingRefresh,
    /// One feature tells the label.
    #[n(4)]
    TellsLabel,
    /// Training knows the outcomes of the test.
    #[n(5)]
    SharedSplit,
}

impl Acceptor {
    /// `view` or `service`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Service => "service",
        }
    }

    /// How the names of the watches of one view or service begin.
    fn watch_prefix(self, name: &Name) -> String {
        format!("accept:{}:{name}:", self.as_str())
    }
}

impl AcceptedLeak {
    /// The name of its watch, such as `accept:view:users:later_time:country`.
    pub(super) fn watch_name(&self) -> String {
        let feature = self.feature.as_deref().unwrap_or("*");
        format!("{}{}:{feature}", self.acceptor.watch_prefix(&self.name), self.kind)
    }
}

/// For people: `accept later_time for country: it never changes`.
impl fmt::Display for AcceptedLeak {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "accept {}", self.kind)?;
        self.feature.iter().try_for_each(|feature| write!(f, " for {feature}"))?;
        write!(f, ": {}", self.why)
    }
}

impl LeakKind {
    /// All of them, in the order of the manual.
    pub const ALL: [Self; 6] = [
        Self::LaterTime,
        Self::OpenPeriod,
        Self::Restated,
        Self::MissingRefresh,
        Self::TellsLabel,
        Self::SharedSplit,
    ];

    /// Its name, such as `later_time`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::LaterTime => "later_time",
            Self::OpenPeriod => "open_period",
            Self::Restated => "restated",
            Self::MissingRefresh => "missing_refresh",
            Self::TellsLabel => "tells_label",
            Self::SharedSplit => "shared_split",
        }
    }
}

impl fmt::Display for LeakKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for LeakKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == text).ok_or_else(|| {
            format!("`{text}` is not a kind of leak; write one of {}", Self::ALL.map(Self::as_str).join(", "))
        })
    }
}

impl TryFrom<String> for LeakKind {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl Catalog {
    /// What all versions of a view or service accept, each with the record of its last change.
    pub fn accepted_leaks(
        &self,
        project: &Name,
        acceptor: Acceptor,
        name: &Name,
    ) -> impl Iterator<Item = (&AcceptedLeak, Hash)> + use<'_> {
        let first = (project.clone(), acceptor.watch_prefix(name));
        let following = self.watches.range(first.clone()..);
        let own = following
            .take_while(move |((project, name), _)| *project == first.0 && name.starts_with(&first.1));
        own.filter_map(|(_, defined)| match &defined.watch {
            Watch::Accept(accepted) => Some((accepted, defined.record)),
            _ => None,
        })
    }
}
