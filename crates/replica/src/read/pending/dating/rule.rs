//! From when a row counts, given the other versions of its event (`docs/time.md#when-a-change-counts`).
//!
//! The result is stored as the row's created time, so readers need no rule. `docs/design/definitions.md#dating-changes` has the reasons.

use lineate_types::TimestampUs;

/// The times of messages are whole milliseconds.
const MILLISECOND: i64 = 1_000;
/// The microseconds in which a time ends if the store has put it in the place of a stated one.
const REPLACED_MARK: i64 = 7;
/// The same if the store has put it in the place of the delay.
const DELAY_MARK: i64 = 6;

/// The route by which a row comes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A push or a load that keeps the past.
    Writer,
    /// Such a load of several files, each of which can be withdrawn by itself.
    SeveralFiles,
    /// A push or a load that restates the past.
    Repair,
    /// A watched file. It repeats its unchanged rows when it is rewritten.
    File,
    /// A topic without `changes`. Its messages can be delivered again.
    Message,
    /// A topic of changes. Only the time of a message shows that it is old.
    Upsert,
    /// The present row of a table.
    Table,
    /// A row that was dated before, such as a held one.
    Copy,
}

/// Where the time of a version comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeOrigin {
    /// The row has stated it, or counts from its commit.
    Stated,
    /// The row has stated none, in a view with a delay.
    Delay,
    /// The row has stated an earlier one.
    Replaced,
}

/// A version of an event or a state.
#[derive(Debug, Clone, Copy)]
pub(super) struct Version {
    pub(super) event_time: TimestampUs,
    pub(super) counts_from: TimestampUs,
    pub(super) origin: TimeOrigin,
    /// The time that orders it among live versions. `None` if the view names no column for that.
    pub(super) stated: Option<TimestampUs>,
    /// Whether it counts from its arrival in a live view, or from that of a row which it stands for.
    pub(super) is_arrival: bool,
    /// The hash of its features. `None` for a deletion.
    pub(super) values: Option<u64>,
    pub(super) is_held: bool,
    /// `None` if it is not stored yet.
    pub(super) commit_time: Option<TimestampUs>,
}

/// A row that is about to be written.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewRow {
    /// Its position in its write.
    pub(super) position: i64,
    pub(super) event_time: TimestampUs,
    /// The created time that it states or that its delay gives it.
    pub(super) created: Option<TimestampUs>,
    /// Its value in the column that its view names as the created time, if that is kept beside it.
    pub(super) stated: Option<TimestampUs>,
    /// Whether it counts from an arrival, and is left out if another version states a later time.
    pub(super) is_ordered: bool,
    pub(super) has_delay: bool,
    pub(super) values: Option<u64>,
    pub(super) sent: TimestampUs,
    pub(super) sender: Sender,
    /// Whether its created time would pass for one that the store has set.
    pub(super) looks_dated: bool,
}

/// The created time that a row gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It keeps its own.
    Own(TimestampUs),
    /// It equals the version that counts, and gets the time of that.
    Repeat(TimestampUs),
    /// It equals a version that a later one has replaced, and gets the time of that.
    Old(TimestampUs),
    /// It changes a version that a later one has replaced, so it could only count by restating.
    Overtaken,
    /// It is a change that counts from when it was sent.
    Dated(TimestampUs),
}

impl Verdict {
    pub(super) fn time(self) -> Option<TimestampUs> {
        match self {
            Self::Own(time) | Self::Repeat(time) | Self::Old(time) | Self::Dated(time) => Some(time),
            Self::Overtaken => None,
        }
    }
}

impl TimeOrigin {
    /// What the microseconds of a time say.
    pub(super) fn by_mark(time: TimestampUs) -> Self {
        match time.0.rem_euclid(MILLISECOND) {
            REPLACED_MARK => Self::Replaced,
            DELAY_MARK => Self::Delay,
            _ => Self::Stated,
        }
    }
}

impl Version {
    /// A deletion that states a time, and is not stored.
    pub(super) const fn at(counts_from: TimestampUs) -> Self {
        Self {
            event_time: TimestampUs::MIN,
            counts_from,
            origin: TimeOrigin::Stated,
            stated: None,
            is_arrival: false,
            values: None,
            is_held: false,
            commit_time: None,
        }
    }
}

impl NewRow {
    pub(super) fn equals(&self, version: &Version) -> bool {
        self.values == version.values && (self.values.is_none() || self.event_time == version.event_time)
    }

    /// The time from which the row counts if the store dates it.
    pub(super) fn dated_time(&self) -> TimestampUs {
        match self.sender {
            Sender::Upsert | Sender::Table => self.sent,
            _ => next_with_mark(self.sent, if self.has_delay { DELAY_MARK } else { REPLACED_MARK }),
        }
    }
}

/// Dates a row with the created time `own`. `versions` are in the order in which they count.
pub(super) fn decide(versions: &[Version], row: &NewRow, own: TimestampUs) -> Verdict {
    // A first version counts from its created time. So does any row that may restate.
    if versions.is_empty() || row.sender == Sender::Copy {
        return Verdict::Own(own);
    }
    let has_version_at = |time: TimestampUs| versions.iter().any(|version| version.counts_from == time);
    let unmarked = next_with_mark(own, REPLACED_MARK + 1);
    let was_unmarked =
        TimeOrigin::by_mark(own) != TimeOrigin::Stated && !row.has_delay && has_version_at(unmarked);
    let own = if (row.looks_dated || was_unmarked) && !has_version_at(own) { unmarked } else { own };
    // So does history that has come late, if it comes again with its own time.
    let is_late_history = versions.iter().all(|version| version.is_arrival && row.equals(version));
    if row.sender == Sender::Repair || is_late_history {
        return Verdict::Own(own);
    }

    // A row that states a time of its own counts from that time. In a table, that must be the latest one.
    let is_current = matches!(row.sender, Sender::Upsert | Sender::Table);
    let has_own_time = |version: &Version| version.origin != TimeOrigin::Replaced && !is_current;
    let is_latest = versions.iter().all(|version| version.counts_from < own);
    if !row.has_delay && (is_latest || (!has_version_at(own) && versions.iter().any(has_own_time))) {
        return Verdict::Own(own);
    }

    // An old row does not undo a change that has stated a later time, or none. Only the time of a message shows that it is no old row.
    let end = match row.sender {
        Sender::Table => i64::MAX,
        _ => row.sent.max(own).0.saturating_add(MILLISECOND),
    };
    let by_then = &versions[..versions.partition_point(|version| version.counts_from.0 < end)];
    let overtakes = |version: &Version| match row.has_delay {
        true => row.sender == Sender::File && version.origin == TimeOrigin::Stated,
        false => has_own_time(version),
    };
    if by_then.iter().any(|version| version.counts_from > own && overtakes(version)) {
        let may_be_itself = |version: &&Version| {
            version.counts_from == own || (version.counts_from > own && !overtakes(version))
        };
        if let Some(same) = by_then.iter().filter(may_be_itself).find(|version| row.equals(version)) {
            return Verdict::Old(same.counts_from);
        }
        if !row.has_delay && row.sender != Sender::Message {
            return Verdict::Overtaken;
        }
    }

    // Any other change counts from when it was sent, and replaces what counted by then. So a topic can be read again.
    let mut equal = by_then.iter().rev().take_while(|version| row.equals(version));
    // With a delay, a stored repeat counts from its commit, so the first of the equal versions has the time.
    if let Some(same) = if row.has_delay { equal.last() } else { equal.next() } {
        return Verdict::Repeat(same.counts_from.max(own));
    }
    let least = by_then.last().map_or(own, |version| version.counts_from.max(own));
    Verdict::Dated(if row.sent <= own { least } else { row.dated_time().max(least) })
}

/// The created time of a row of a table or an upsert, which changes a version that counts from `replaced`. `has_delay` says that `own`
/// follows from the delay.
pub fn time_of_change(
    own: TimestampUs,
    has_delay: bool,
    replaced: TimestampUs,
    sent: TimestampUs,
    sender: Sender,
) -> TimestampUs {
    let version = Version::at(replaced);
    let created = Some(own);
    let row = NewRow {
        position: 0,
        event_time: version.event_time,
        created,
        stated: None,
        is_ordered: false,
        has_delay,
        values: Some(0),
        sent,
        sender,
        looks_dated: false,
    };
    decide(&[version], &row, own).time().unwrap_or(own)
}

/// Whether a created time ends like those that the store sets.
pub fn has_mark(time: TimestampUs) -> bool {
    TimeOrigin::by_mark(time) != TimeOrigin::Stated
}

/// The first later time that ends like one which the store has put in the place of a stated one.
pub fn marked_time(time: TimestampUs) -> TimestampUs {
    next_with_mark(time, REPLACED_MARK)
}

/// The time that stands for the commit of a row which readers hide until then, so that what is written at that time has a mark.
pub(super) fn time_of_late_change(committed: TimestampUs) -> TimestampUs {
    next_with_mark(committed, DELAY_MARK)
}

/// The first later time that ends in some microseconds.
fn next_with_mark(time: TimestampUs, mark: i64) -> TimestampUs {
    let distance = (mark - 1 - time.0.rem_euclid(MILLISECOND)).rem_euclid(MILLISECOND) + 1;
    TimestampUs(time.0.saturating_add(distance))
}
