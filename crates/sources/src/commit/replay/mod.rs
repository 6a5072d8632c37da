//! Reads a source again, and repairs its view (`docs/design/sources.md#replays`).
//!
//! A stored row does not say which message it was. So each message is converted by every version of the view (`reading`), and paired with
//! the row that equals one of the results (`pairing`). Its new row takes the time from which that one counts (`decisions`).

mod candidates;
mod debezium_order;
mod decisions;
mod history;
mod pairing;
mod partitions;
mod plan;
mod present_states;
mod reading;
mod summaries;

use lineate_state::LoadId;

pub(crate) use history::HistoryReplay;
pub(crate) use present_states::StateReplay;

/// What a replay may do.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReplayOptions {
    /// Older messages, files, cursor values or events of a whole table are left alone.
    pub since: Option<lineate_types::TimestampUs>,
    /// Whether it only counts.
    pub is_plan: bool,
    /// Whether it commits although it [needs a confirmation](ReplayedRows::needs_confirmation).
    pub is_confirmed: bool,
}

/// What a replay does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplayedRows {
    /// Rows that get other values, keys or times.
    pub replaced: u64,
    /// Rows that the newest version lacked.
    pub added: u64,
    /// Rows that were withdrawn.
    pub returned: u64,
    /// Rows that are as the source has them.
    pub unchanged: u64,
    /// Rows that stay without having been read again.
    pub kept: u64,
    /// Rows that only an earlier version has.
    pub left_behind: u64,
    /// Messages that do not fit the view or its rules.
    pub unfit: u64,
    /// Rows whose messages `where` leaves out now.
    pub removed: u64,
    /// Messages in a topic with updates or deletions whose rows were not found.
    pub skipped: u64,
    /// Replaced rows without an id that may be other events than their messages.
    pub guessed: u64,
    /// Kept rows that may be added ones with another form of their keys, id or time.
    pub doubled: u64,
    /// Added rows that may have gone with an erased version which the source no longer has.
    pub revived: u64,
    /// Kept rows of a table or mirror that may differ from what the definition would have stored.
    pub outdated: u64,
    /// Rows in which a value becomes null.
    pub emptied: u64,
    /// The features that are null in all that was read.
    pub empty_features: Vec<String>,
    /// The messages or files that wait for a retry.
    pub rejected: u64,
    /// Whether its load takes the place of earlier commits.
    pub rewrites: bool,
    /// Its load, once that is committed.
    pub load: Option<LoadId>,
}

impl ReplayedRows {
    /// Whether withdrawn or replaced rows could return, or rows could be lost, stay wrong or count twice.
    pub fn needs_confirmation(&self) -> bool {
        let lost = self.skipped + self.guessed + self.removed + self.emptied;
        let doubtful = self.returned + self.revived + self.doubled + self.outdated;
        self.load.is_none() && (lost + doubtful > 0 || (self.left_behind > 0 && self.added > 0))
    }

    fn is_to_commit(&self, options: ReplayOptions) -> bool {
        let has_changes = self.replaced + self.added + self.returned > 0 || self.rewrites;
        has_changes && !options.is_plan && (options.is_confirmed || !self.needs_confirmation())
    }
}
