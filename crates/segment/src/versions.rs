//! Which version of an event counts (`docs/windows.md`). All readers and writers take the rule from here.
//!
//! Rows are versions of one event if they have the same key, event time and [id](EventIds). The visible version that is greatest in
//! [`RowOrder::Events`] counts, unless it is a tombstone. A lookup returns the greatest visible row of a key, whatever its id.
//!
//! Invariant: runs are always sorted in [`RowOrder::Stored`], so view versions of all revisions can read one history. The two orders only
//! differ among the rows of one key and event time.

use std::iter;

use arrow::{
    array::ArrayRef,
    buffer::NullBuffer,
    datatypes::Field,
    row::{RowConverter, Rows, SortField},
};
use lineate_types::{ClockCorrections, EventIdentity, Name, Revision, ViewDefinition};

use crate::{Rank, Result, schema::arrow_field};

/// How the rows of one key are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RowOrder {
    /// By [`Rank`]: a missing created time is lowest.
    Stored,
    /// A missing created time is the commit time. So a correction that is pushed without one replaces a version that was loaded with one.
    Events,
}

/// All that the revisions disagree on when they rank events.
#[derive(Debug, Clone, Copy)]
pub struct Ranking {
    /// The order of lookups, training sets and the SQL table of the view.
    plain_reads: RowOrder,
    /// Whether windows correct a commit time that stands for a created time.
    corrects_clock: bool,
    /// Whether `last_k` orders the events of one time by their ids and values, instead of by rank.
    pub breaks_ties_by_value: bool,
}

/// The ids of some rows.
#[derive(Debug)]
pub struct EventIds {
    /// `None` if the identity has no columns.
    bytes: Option<Rows>,
    /// Null if any column is.
    nulls: Option<NullBuffer>,
}

impl Ranking {
    /// The rules of a revision.
    pub fn of(revision: Revision) -> Self {
        let ranks_by_commit = revision.ranks_undated_events_by_commit();
        Self {
            plain_reads: if ranks_by_commit { RowOrder::Events } else { RowOrder::Stored },
            corrects_clock: ranks_by_commit,
            breaks_ties_by_value: revision.breaks_ties_by_value(),
        }
    }

    /// Returns what windows compare a row by.
    #[inline]
    pub fn window_key(self, rank: Rank, clock: &ClockCorrections) -> Rank {
        match self.corrects_clock {
            true => RowOrder::Events.key(rank, clock),
            false => RowOrder::Events.key(rank, &ClockCorrections::default()),
        }
    }
}

impl RowOrder {
    /// The order in which lookups and training sets read a view version.
    pub fn of(view: &ViewDefinition) -> Self {
        Self::in_revision(view, view.revision)
    }

    /// The order of the rows of a view under the rules of a revision. It is [`Self::Stored`] if the orders cannot differ.
    pub fn in_revision(view: &ViewDefinition, revision: Revision) -> Self {
        if view.created_time.is_none() {
            return Self::Stored;
        }
        if view.identity.is_some() {
            return Ranking::of(revision).plain_reads;
        }
        // Live rows have no created time, and must outrank the history that they correct.
        if view.can_be_live() && view.copy().is_none() {
            return Self::Events;
        }
        // A computed view takes no corrections, and with a delay every row has a created time.
        if revision.ranks_undated_rows_by_commit()
            && view.computation.is_none()
            && view.known_after().is_none()
        {
            Self::Events
        } else {
            Self::Stored
        }
    }

    /// Returns what a row is compared by. Its visibility must be decided with `rank` itself.
    ///
    /// Created times are times of day, so a commit time is corrected before it stands for one.
    #[inline]
    pub fn key(self, rank: Rank, clock: &ClockCorrections) -> Rank {
        match self {
            Self::Stored => rank,
            Self::Events => Rank {
                created_time: rank.created_time.or_else(|| Some(clock.time_of(rank.commit_time))),
                ..rank
            },
        }
    }

    /// Takes the rows of a key in a run from the last to the first, and returns them in descending order. Reads ahead by the rows of one
    /// event time.
    pub fn descending<T>(
        self,
        last_first: impl Iterator<Item = T>,
        clock: &ClockCorrections,
        rank: impl Fn(&T) -> Rank,
    ) -> impl Iterator<Item = T> {
        let (mut rest, mut tied) = (last_first.peekable(), Vec::new());
        iter::from_fn(move || {
            if self == Self::Stored {
                return rest.next();
            }
            if tied.is_empty() {
                let first = rest.next()?;
                let time = rank(&first).event_time;
                tied.extend(iter::from_fn(|| rest.next_if(|row| rank(row).event_time == time)));
                if tied.is_empty() {
                    return Some(first);
                }
                tied.push(first);
                tied.sort_by_key(|row| self.key(rank(row), clock));
            }
            tied.pop()
        })
    }
}

impl EventIds {
    /// Takes the columns of [`id_fields`].
    ///
    /// # Errors
    /// The values of a column cannot be compared.
    pub fn of(columns: &[ArrayRef]) -> Result<Self> {
        let nulls = columns.iter().fold(None, |all, column| NullBuffer::union(all.as_ref(), column.nulls()));
        Ok(Self { bytes: (!columns.is_empty()).then(|| sort_keys(columns)).transpose()?, nulls })
    }

    /// Returns the id of a row, or `None` if the row is an event of its own. Ids of different batches with the same types can be compared.
    #[inline]
    pub fn get(&self, row: usize) -> Option<&[u8]> {
        let has_id = self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        has_id.then(|| self.bytes.as_ref().map_or(&[][..], |bytes| bytes.row(row).data()))
    }
}

/// Whether the rows of a view can be [late changes](crate::late_changes) under the rules of a revision. A view that can be live has none,
/// since its writers date every change.
pub fn has_late_changes(view: &ViewDefinition, revision: Revision) -> bool {
    let has_versions = matches!(view.identity, None | Some(EventIdentity::Columns(_)));
    revision.dates_late_changes()
        && has_versions
        && !view.can_be_live()
        && view.derived().is_none()
        && view.known_after().is_some()
}

/// The stored columns that identify an event beside its key and time. All are nullable, and there may be none. Returns `None` if the rows
/// are not events, or if every row is one.
pub fn id_fields(view: &ViewDefinition) -> Option<Vec<Field>> {
    let Some(EventIdentity::Columns(ids)) = &view.identity else { return None };
    let feature = |column: &Name| view.features.iter().find(|feature| feature.column == *column);
    let features = ids.iter().filter_map(feature);
    Some(features.map(|feature| arrow_field(feature.column.as_str(), &feature.data_type, true)).collect())
}

/// Returns bytes for each row that compare as its values do, column by column. Nulls are lowest, and floats have their total order. The
/// bytes must not be stored.
///
/// # Errors
/// The values of a column cannot be compared.
pub fn sort_keys(columns: &[ArrayRef]) -> Result<Rows> {
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone()));
    Ok(RowConverter::new(fields.collect())?.convert_columns(columns)?)
}
