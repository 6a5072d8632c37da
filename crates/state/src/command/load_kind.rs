//! What a load is (`docs/design/loads.md#kinds`).
//!
//! Every question about a kind is a `match` without a wildcard, so a new kind does not compile until it has answered each of them.

use lineate_types::TimestampUs;
use minicbor::{Decode, Encode};

use super::FilledFrom;

/// Where the rows of a load come from.
///
/// Commands state it since level 20. The kind of an earlier load is inferred, and is never `Remainder` or `Replay`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum LoadKind {
    /// The rows of files, which a caller or a source has loaded.
    #[default]
    #[n(0)]
    Files,
    /// The rows of the files that stayed when another file of their load was withdrawn. Before level 20, this is `Files`.
    #[n(1)]
    Remainder,
    /// Copies of the rows of an earlier version or of another view. In a view with held rows, the copies that a rule has held.
    #[n(2)]
    Fill(#[n(0)] FilledFrom),
    /// Copies of held rows that pass the rules now.
    #[n(3)]
    Release(#[n(0)] FilledFrom),
    /// The deletions with which a release removes its rows from the view that held them.
    #[n(4)]
    ReleaseDeletions(#[n(0)] FilledFrom),
    /// Copies of the view's own rows, with values from files.
    #[n(5)]
    Values(#[n(0)] FilledFrom),
    /// Copies of the view's own rows, as a replay or a comparison has repaired them. Before level 20, this is `Values`.
    #[n(6)]
    Replay(#[n(0)] FilledFrom),
    /// The result of a derived view's query for a time, or further tombstones of that result. Refreshes of level 2 do not say the time.
    #[n(7)]
    Refresh(#[n(0)] Option<TimestampUs>),
}

impl LoadKind {
    /// The stored rows that the load has copied. `None` if its rows are new to the store.
    pub const fn copied_from(self) -> Option<FilledFrom> {
        match self {
            Self::Fill(from)
            | Self::Release(from)
            | Self::ReleaseDeletions(from)
            | Self::Values(from)
            | Self::Replay(from) => Some(from),
            Self::Files | Self::Remainder | Self::Refresh(_) => None,
        }
    }

    /// Whether the load has copied stored rows.
    pub const fn is_copy(self) -> bool {
        self.copied_from().is_some()
    }

    /// The time for which the load has refreshed a derived view. `None` for other loads, and for refreshes of level 2.
    pub const fn refreshed_for(self) -> Option<TimestampUs> {
        match self {
            Self::Refresh(at) => at,
            Self::Files
            | Self::Remainder
            | Self::Fill(_)
            | Self::Release(_)
            | Self::ReleaseDeletions(_)
            | Self::Values(_)
            | Self::Replay(_) => None,
        }
    }

    /// Whether each row of the load is a row of one of its files, in their order.
    pub const fn has_rows_of_files(self) -> bool {
        match self {
            Self::Files | Self::Remainder => true,
            Self::Fill(_)
            | Self::Release(_)
            | Self::ReleaseDeletions(_)
            | Self::Values(_)
            | Self::Replay(_)
            | Self::Refresh(_) => false,
        }
    }

    /// Whether the load has set values from files in copies of its view's own rows. It does not have the rows of these files.
    pub const fn fills_values(self) -> bool {
        match self {
            Self::Values(_) | Self::Replay(_) => true,
            Self::Files
            | Self::Remainder
            | Self::Fill(_)
            | Self::Release(_)
            | Self::ReleaseDeletions(_)
            | Self::Refresh(_) => false,
        }
    }

    /// Whether the record of the load names files.
    pub const fn names_files(self) -> bool {
        self.has_rows_of_files() || self.fills_values()
    }
}
