//! The duties of every load, and the answers that a route can give to each.
//!
//! None of these types has a default or a constructor. So a new field of [`LoadPolicy`] does not compile until every route has answered it.

use lineate_replica::{
    ErasedEntities, ErasedKeys, Replica,
    read::dating::{Edits, Sending},
};
use lineate_state::command::WriteTiming;
use lineate_types::{ViewDefinition, Withdrawals};

use crate::Screen;

/// What a writer does with the rows of a route before it stores them.
pub struct LoadPolicy<'a> {
    /// Keeps erased keys out of the view.
    pub erased: ErasedRows<'a>,
    /// Applies the rules of the view.
    pub rules: RuleCheck<'a>,
    /// From when the rows count. [`WriteTiming::Live`] empties each created time that is not ahead, before the rows are dated. This has
    /// no effect on a view that cannot be live.
    pub timing: WriteTiming,
    /// Gives corrections the time from which they count.
    pub dating: Dating<'a>,
}

/// What becomes of the rows of erased keys.
#[derive(Clone, Copy)]
pub enum ErasedRows<'a> {
    /// A row is left out if its key or one of its foreign keys is erased.
    LeaveOut(&'a ErasedKeys),
    /// A row is left out if its own key is erased. This is for rows that lack some columns of their view, and so maybe its foreign keys.
    LeaveOutByOwnKey(&'a ErasedKeys),
    /// The route has no such rows.
    Absent,
}

/// How the rules of the view judge the rows.
pub enum RuleCheck<'a> {
    /// The rows come from files, so a breach names its position in its file.
    OfFiles(Screen),
    /// The rows are copies of stored ones, so a breach has no position.
    OfCopies(Screen),
    /// The route has judged held rows itself. It passes a deletion for each released row to [`RowWriter::write_side`](super::RowWriter::write_side).
    Releasing {
        /// The view that has held the rows, and gets the deletions.
        held: &'a ViewDefinition,
    },
    /// No rule judges the rows.
    Skipped,
}

/// Which created times the rows get (`docs/design/definitions.md#dating-changes`).
pub enum Dating<'a> {
    /// The rows keep the times that the route has given them.
    Kept,
    /// The rows were dated before. But an event with a unique id is deleted at its old time, if a row gives it another one.
    MoveEvents,
    /// The rows are changed by their positions, as a comparison of the same rows with the stored ones has decided.
    Edited {
        /// The changes. They are empty while the rows are written for that comparison.
        edits: &'a Edits,
        /// Dates the rows that rules hold, since the comparison does not see them. With `None`, they keep their times.
        /// For [`WriteTiming::Inherited`], it has the arrival of the replaced load.
        sending: Option<Sending>,
        /// The commits that are withdrawn with the load. No held row counts as a correction of their rows.
        replaced: Withdrawals,
    },
}

impl ErasedRows<'_> {
    /// The keys to leave out of a view, if there can be any.
    pub(super) fn keys_of(self, replica: &Replica, view: &ViewDefinition) -> Option<ErasedEntities> {
        match self {
            Self::LeaveOut(erased) => Some(erased.of_view(replica, view)),
            Self::LeaveOutByOwnKey(erased) => Some(erased.of_entity(&view.project, &view.entity)),
            Self::Absent => None,
        }
    }
}

impl RuleCheck<'_> {
    pub(super) const fn screen(&self) -> Option<&Screen> {
        match self {
            Self::OfFiles(screen) | Self::OfCopies(screen) => Some(screen),
            Self::Releasing { .. } | Self::Skipped => None,
        }
    }

    /// The view with held rows, if the load can write to it.
    pub(super) fn side_view(&self) -> Option<&ViewDefinition> {
        match self {
            Self::OfFiles(screen) | Self::OfCopies(screen) => screen.held.as_ref().map(|held| &held.view),
            Self::Releasing { held } => Some(*held),
            Self::Skipped => None,
        }
    }
}
