//! Decides what a change must write, given the versions that the view has of its row.
//!
//! A view ranks versions by their times, while a topic of changes means that the last one counts. These rules make the two agree.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use lineate_replica::read::dating::{Sender, has_mark, marked_time, time_of_change};
use lineate_types::TimestampUs;

use crate::messages::{ChangeKind, RowChange};

/// The most event times that are kept of one row. Earlier ones are forgotten.
const MOST_TIMES: usize = 64;
/// The same if they were in the future when they were written or deleted, and for those of deletions. A change that needs more is refused.
const MOST_FUTURE_TIMES: usize = 1_024;
/// The same for the times at which an event may still count.
const MOST_EVENT_TIMES: usize = 65_536;
/// How far the clocks of producers may differ before a state counts as dated ahead.
const CLOCK_SKEW_US: i64 = 60_000_000;
/// The times of messages are whole milliseconds.
const MILLISECOND: i64 = 1_000;
/// How far before a late upsert its key is searched for a deletion, after which rows can have the times of their messages.
pub(super) const DELETION_MARGIN_US: i64 = 86_400_000_000;

/// The times of one version of a row, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RowVersion {
    pub(super) event_time: i64,
    /// `None` if the view has none, or if the row is known from its commit.
    pub(super) created_time: Option<i64>,
    pub(super) is_deleted: bool,
}

/// What tells whether a version of a state comes before a change from Debezium.
#[derive(Debug, Clone, Copy)]
pub(super) struct TopicOrder {
    /// The timestamp of the message in Kafka. All earlier messages of its key were made by then, whatever their `source.ts_ms` is.
    pub(super) sent_at: Option<TimestampUs>,
    /// Whether event times are those of the changes.
    pub(super) is_timed_by_source: bool,
    pub(super) now: TimestampUs,
}

impl TopicOrder {
    /// The latest time that an earlier message of its key can have.
    fn sent_until(self, change: RowChange) -> i64 {
        self.sent_at.unwrap_or(self.now).max(change.made_at).0.saturating_add(CLOCK_SKEW_US)
    }

    /// When a version was made, as far as its times tell.
    pub(super) fn made_at(self, version: RowVersion) -> i64 {
        let created = version.created_time.filter(|_| !self.is_timed_by_source);
        created.map_or(version.event_time, |created| created.min(version.event_time))
    }
}

/// The versions of one entity's state, or of one event.
#[derive(Debug, Default)]
pub(super) struct RowVersions {
    /// By event time, the version that counts, with its commit time.
    counting: BTreeMap<i64, (RowVersion, i64)>,
    /// By event time, the latest created time of a deletion, even if a row has replaced it.
    deletions: BTreeMap<i64, Option<i64>>,
    /// The event times that have both a row and a deletion, as when a row was deleted before its time.
    cancelled: BTreeSet<i64>,
    /// The latest event time that was forgotten.
    forgotten_until: Option<i64>,
    /// When the first deletion was made that is about to be written.
    deleted_at: Option<i64>,
}

impl RowVersions {
    /// Keeps the versions that a deletion at this time may have to replace. Call this before any is added.
    pub(super) fn expect_deletion(&mut self, made_at: TimestampUs) {
        self.deleted_at = Some(self.deleted_at.map_or(made_at.0, |first| first.min(made_at.0)));
    }

    /// The order inside a commit is not known, so a tie is taken for a row that is still there.
    fn rank_stored(&mut self, version: RowVersion, commit_time: i64) {
        self.note_deletion(version);
        let rank = |(version, commit): (RowVersion, i64)| {
            (version.created_time.unwrap_or(commit), commit, !version.is_deleted)
        };
        let known = self.counting.entry(version.event_time).or_insert((version, commit_time));
        if rank(*known) < rank((version, commit_time)) {
            *known = (version, commit_time);
        }
    }

    /// Adds a stored version of an event. Only deleted times can be forgotten safely, since the event can have moved backwards.
    pub(super) fn add_stored_event(&mut self, version: RowVersion, commit_time: i64) {
        // A deletion must stay while the other versions of its time are read.
        while self.deletions.len() > MOST_TIMES
            && self.at(version.event_time).is_none()
            && let Some((time, _)) = self.deletions.pop_first()
        {
            if self.at(time).is_some_and(|known| known.is_deleted) {
                self.counting.remove(&time);
                self.cancelled.remove(&time);
            }
        }
        self.rank_stored(version, commit_time);
        if self.counting.len() > MOST_EVENT_TIMES {
            self.forget_first();
        }
    }

    fn forget_first(&mut self) {
        let Some((time, _)) = self.counting.pop_first() else { return };
        self.cancelled.remove(&time);
        self.forgotten_until = self.forgotten_until.max(Some(time));
    }

    /// Whether a time was forgotten that may count.
    pub(super) fn is_incomplete(&self) -> bool {
        self.forgotten_until.is_some()
    }

    /// Adds a stored version of a state.
    pub(super) fn add_stored(&mut self, version: RowVersion, commit_time: i64) {
        self.rank_stored(version, commit_time);
        if self.is_overfull() {
            self.forget_first();
        }
        // A deletion that is forgotten looks new when it is delivered again, and is then refused.
        if self.deletions.len() > MOST_FUTURE_TIMES {
            self.deletions.pop_first();
        }
    }

    /// Whether to forget the first version. Future versions are needed, and so is the last one before them.
    fn is_overfull(&self) -> bool {
        let is_superseded = || {
            self.counting.iter().nth(1).is_some_and(|(time, (_, commit))| {
                time <= commit && self.deleted_at.is_none_or(|deleted| *time <= deleted)
            })
        };
        self.counting.len() > MOST_FUTURE_TIMES || (self.counting.len() > MOST_TIMES && is_superseded())
    }

    /// Call this before the version is added.
    fn note_deletion(&mut self, version: RowVersion) {
        if self.at(version.event_time).is_some_and(|known| known.is_deleted != version.is_deleted) {
            self.cancelled.insert(version.event_time);
        }
        if version.is_deleted {
            let created = self.deletions.entry(version.event_time).or_default();
            *created = version.created_time.max(*created);
        }
    }

    /// Adds a version that is about to be written.
    pub(super) fn add_new(&mut self, version: RowVersion) {
        self.note_deletion(version);
        let known = self.counting.entry(version.event_time).or_insert((version, i64::MAX));
        if version.created_time.is_none() || known.0.created_time <= version.created_time {
            known.0 = version;
        }
    }

    pub(super) fn latest(&self) -> Option<RowVersion> {
        self.counting.last_key_value().map(|(_, (version, _))| *version)
    }

    /// Whether versions from an event time on were forgotten that count at or after the time of a change.
    pub(super) fn lacks_versions_ahead(&self, event_time: i64, made_at: TimestampUs) -> bool {
        self.forgotten_until >= Some(event_time) && self.counting.range(..=made_at.0).next().is_none()
    }

    /// Whether the last version that a change has written loses to an earlier one that was dated ahead of that change. A message
    /// that is late or delivered again loses rightly.
    pub(super) fn hides(&self, written: RowVersion, made_at: TimestampUs, now: TimestampUs) -> bool {
        let Some((_, &(latest, commit))) = self.counting.last_key_value() else { return false };
        let after_change = made_at.0.saturating_add(MILLISECOND);
        latest.event_time > written.event_time.max(made_at.0.saturating_add(CLOCK_SKEW_US))
            && !(latest.is_deleted && written.is_deleted)
            && (commit < after_change || self.was_made_before(latest, after_change, now))
    }

    /// The versions that keep a state deleted from the time of `deletion` until a later one.
    pub(super) fn deletions_until(&self, deletion: RowVersion, end: i64) -> Vec<RowVersion> {
        let start = deletion.event_time;
        let present = self.counting.range(..=start).next_back().map(|(_, (version, _))| *version);
        let ahead = self.later_than(start).take_while(|known| known.event_time < end);
        // Of two versions with the same times, the later commit wins.
        let ended = |known: RowVersion| {
            if known.event_time < start { deletion } else { RowVersion { is_deleted: true, ..known } }
        };
        present.into_iter().chain(ahead).filter(|known| !known.is_deleted).map(ended).collect()
    }

    /// The versions that a change of an event writes. Unless `ids_are_unique`, an id can have other events at other times.
    pub(super) fn of_event(
        &self,
        row: RowVersion,
        change: RowChange,
        ids_are_unique: bool,
    ) -> Vec<RowVersion> {
        let is_there = self.at(row.event_time).is_some_and(|known| !known.is_deleted);
        let mut written = Vec::new();
        if change.may_have_moved && (ids_are_unique || !is_there) {
            // A tombstone has the time of its message as its event time. The delay of that says nothing about the event that it deletes.
            let is_undated = row.is_deleted && change.has_delay;
            let created_time =
                row.created_time.map(|own| if is_undated { own.min(change.made_at.0) } else { own });
            for (known, _) in self
                .counting
                .values()
                .filter(|(known, _)| !known.is_deleted && known.event_time != row.event_time)
            {
                let deletion = RowVersion { event_time: known.event_time, created_time, is_deleted: true };
                written.push(deletion.replacing(Some(*known), change));
            }
        }
        if row.is_deleted && !is_there && (change.kind == ChangeKind::Leave || !written.is_empty()) {
            return written;
        }
        // A moved event appears when its old place is given up.
        let moved_at = written.iter().filter_map(|deletion| deletion.created_time).max();
        let row = RowVersion { created_time: row.created_time.max(moved_at), ..row };
        let replaced = self.at(row.event_time).or(if ids_are_unique { self.latest() } else { None });
        written.push(row.replacing(replaced, change));
        written
    }

    /// When the latest version was committed. One that is about to be written has the greatest time.
    pub(super) fn latest_commit(&self) -> Option<TimestampUs> {
        self.counting.last_key_value().map(|(_, (_, commit))| TimestampUs(*commit))
    }

    /// The versions that the last change of a primary key writes to a state, and the time from which it counts.
    ///
    /// It wins against all that its topic can have brought before. A version that was made after it was sent is from a load or a push.
    pub(super) fn of_last_change(
        &self,
        mut row: RowVersion,
        mut change: RowChange,
        order: TopicOrder,
    ) -> (Vec<RowVersion>, TimestampUs) {
        let sent_until = order.sent_until(change);

        // A change was not made before the one that it follows.
        let times = self.later_than(row.event_time).map(|known| order.made_at(known));
        if let Some(followed) = times.filter(|time| *time <= sent_until.min(order.now.0)).max()
            && followed > change.made_at.0
        {
            change.made_at = TimestampUs(followed);
            row.created_time = row.created_time.map(|created| created.max(followed));
        }

        let precedes =
            |known: RowVersion| order.made_at(known) <= sent_until || known.event_time > order.now.0;
        let must_count = |known: RowVersion| !order.is_timed_by_source || precedes(known);
        let mut written = self.state_versions(row, change, order.now, must_count, precedes);
        for version in &mut written {
            let replaced = self.at(version.event_time).filter(|known| precedes(*known));
            let known_since = replaced.and_then(|known| known.created_time).min(Some(order.now.0));
            version.created_time = version.created_time.max(known_since);
        }
        (written, change.made_at)
    }

    /// When the last version of an event became known that its topic can have brought before a change.
    pub(super) fn last_known_before(&self, change: RowChange, order: TopicOrder) -> Option<i64> {
        let until = order.sent_until(change).min(order.now.0);
        self.counting.values().filter_map(|(known, _)| known.created_time).filter(|time| *time <= until).max()
    }

    /// The versions that another change of a state writes. `must_count` says whether it has to win against one with a later time.
    pub(super) fn of_state(
        &self,
        row: RowVersion,
        change: RowChange,
        now: TimestampUs,
        must_count: impl Fn(RowVersion) -> bool,
    ) -> Vec<RowVersion> {
        self.state_versions(row, change, now, must_count, |_| false)
    }

    /// `precedes` says whether a version is known to come before the change.
    fn state_versions(
        &self,
        mut row: RowVersion,
        change: RowChange,
        now: TimestampUs,
        must_count: impl Fn(RowVersion) -> bool,
        precedes: impl Fn(RowVersion) -> bool,
    ) -> Vec<RowVersion> {
        if change.kind == ChangeKind::Leave && self.latest().is_none_or(|latest| latest.is_deleted) {
            return Vec::new();
        }
        let after_change = change.made_at.0.saturating_add(MILLISECOND);
        // A deletion that is stored already is only delivered again.
        let own_millisecond = row.event_time..row.event_time.saturating_add(MILLISECOND);
        let is_new_deletion = row.is_deleted && self.deletions.range(own_millisecond).next().is_none();
        let own_time = row.event_time;
        let is_ahead = |known: RowVersion| {
            known.event_time >= after_change
                && (precedes(known)
                    || is_new_deletion
                    || self.was_made_before(known, after_change, now)
                    || (self.cancelled.contains(&known.event_time) && self.is_new(own_time, change)))
        };

        // Replace the version that counts at the time of the change. One that follows a deletion may have been moved to its time, as
        // this one is about to be, so it yields like the deletion.
        let is_past = |known: &RowVersion| known.event_time < after_change;
        let last = self.later_than(row.event_time).rfind(|known| !is_ahead(*known)).filter(is_past);
        let followed = || self.later_than(own_time).filter(is_past).rfind(|known| precedes(*known));
        if let Some(present) = last.or_else(followed)
            && must_count(RowVersion {
                is_deleted: self.was_deleted_around(own_time, present.event_time),
                ..present
            })
        {
            row.event_time = present.event_time.max(change.made_at.0);
            row.created_time = row.created_time.max(present.created_time);
        }
        let mut written = vec![row.replacing(self.at(row.event_time), change)];

        // Replace the versions that are dated ahead, or they would undo the change when their time comes.
        for known in self.later_than(row.event_time) {
            // A row that has replaced such a deletion is only a copy, and yields like the deletion.
            let is_deleted = self.deletions.contains_key(&known.event_time);
            if !is_ahead(known) || !must_count(RowVersion { is_deleted, ..known }) {
                break;
            }
            if !(row.is_deleted && known.is_deleted) {
                let created_time = row.created_time.max(known.created_time);
                let copy = RowVersion { event_time: known.event_time, created_time, ..row };
                written.push(copy.replacing(Some(known), change));
            }
        }
        written
    }

    /// Whether there is a deletion between two event times, or shortly before. Only some batches have read earlier ones.
    fn was_deleted_around(&self, first: i64, last: i64) -> bool {
        let since = first.saturating_sub(DELETION_MARGIN_US);
        self.deletions.range(since..).next().is_some_and(|(time, _)| *time <= last)
    }

    /// Whether a change cannot be stored yet. It would be at its event time, or at the time of the change if it follows a deletion.
    fn is_new(&self, event_time: i64, change: RowChange) -> bool {
        let made_at = change.made_at.0;
        let follows_deletion =
            self.deletions.range(event_time..).next().is_some_and(|(time, _)| *time < made_at);
        let time = if follows_deletion { made_at } else { event_time };
        let may_be_forgotten =
            self.counting.len() >= MOST_TIMES && self.counting.range(..time).next().is_none();
        let is_stored =
            |start: i64| self.counting.range(start..start.saturating_add(MILLISECOND)).next().is_some();
        !(may_be_forgotten || is_stored(time) || is_stored(made_at))
    }

    /// Whether a version was made before a time, although its event time is later.
    fn was_made_before(&self, known: RowVersion, time: i64, now: TimestampUs) -> bool {
        let is_made_since = known.created_time.is_some_and(|created| (time..=now.0).contains(&created));
        let deleted_at = self.deletions.get(&known.event_time).copied().flatten();
        !is_made_since && (known.event_time > now.0 || deleted_at.is_some_and(|deleted| deleted < time))
    }

    fn later_than(&self, event_time: i64) -> impl DoubleEndedIterator<Item = RowVersion> {
        self.counting.range((Bound::Excluded(event_time), Bound::Unbounded)).map(|(_, (version, _))| *version)
    }

    fn at(&self, event_time: i64) -> Option<RowVersion> {
        self.counting.get(&event_time).map(|(version, _)| *version)
    }
}

impl RowVersion {
    /// The same version with the created time from which it takes the place of another one.
    fn replacing(self, replaced: Option<Self>, change: RowChange) -> Self {
        let Some((own, other)) = self.created_time.zip(replaced.and_then(|it| it.created_time)) else {
            return self;
        };
        // A deletion without its row cannot have the created time of that, so it is never taken for an old message.
        let sender =
            if change.kind.deletes() && change.may_have_moved { Sender::Table } else { Sender::Upsert };
        let (own, other) = (TimestampUs(own), TimestampUs(other));
        let time_if_sent = |sent: TimestampUs| time_of_change(own, change.has_delay, other, sent, sender);

        // A message that is older than the stored version keeps its time, and loses. But a marked version does not tell when its message
        // was sent, so the order of the topic decides.
        let is_next = time_if_sent(change.made_at) >= other || has_mark(other);
        let is_backdated = is_next && change.made_at < change.read_until;
        let sent = if is_backdated { marked_time(change.read_until) } else { change.made_at };
        let time = time_if_sent(sent);
        Self { created_time: Some(time.0), ..self }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Stores a change without a created time long after it was made. Returns the event times that it writes. All are milliseconds.
    fn read_late(versions: &mut RowVersions, kind: ChangeKind, time: i64, made_at: i64) -> Vec<i64> {
        let row =
            RowVersion { event_time: time * MILLISECOND, created_time: None, is_deleted: kind.deletes() };
        let change = RowChange::new(kind, TimestampUs(made_at * MILLISECOND));
        let now = TimestampUs((1_000 + made_at) * MILLISECOND);
        let written = versions.of_state(row, change, now, |known| row.is_deleted || known.is_deleted);
        for version in &written {
            versions.add_stored(*version, now.0);
        }
        written.iter().map(|version| version.event_time / MILLISECOND).collect()
    }

    #[test]
    fn a_key_that_comes_back_replaces_a_deletion_ahead_whose_time_has_passed() {
        for time in [1, 4] {
            let mut versions = RowVersions::default();
            read_late(&mut versions, ChangeKind::Upsert, 1, 1);
            read_late(&mut versions, ChangeKind::Upsert, 9, 2);
            assert_eq!(read_late(&mut versions, ChangeKind::Delete, 3, 3), [3, 9]);
            assert_eq!(read_late(&mut versions, ChangeKind::Upsert, 1, 1), [1]);
            assert_eq!(read_late(&mut versions, ChangeKind::Upsert, time, 4), [4, 9]);
            assert_eq!(read_late(&mut versions, ChangeKind::Upsert, 5, 5), [5, 9]);
            assert_eq!(read_late(&mut versions, ChangeKind::Delete, 3, 3), [3]);
        }
    }

    #[test]
    fn a_deletion_that_is_delivered_again_spares_many_later_rows() {
        let mut versions = RowVersions::default();
        read_late(&mut versions, ChangeKind::Delete, 1, 1);
        for time in 2..200 {
            read_late(&mut versions, ChangeKind::Upsert, time, time);
        }
        assert_eq!(read_late(&mut versions, ChangeKind::Delete, 1, 1), [1]);
    }

    #[test]
    fn a_deletion_that_is_read_late_has_all_rows_ahead_or_knows_that_it_lacks_some() {
        for (count, is_lacking) in [(1_024, false), (1_025, true)] {
            let mut versions = RowVersions::default();
            versions.expect_deletion(TimestampUs(0));
            for event_time in 1..=count {
                versions.add_stored(RowVersion { event_time, created_time: None, is_deleted: false }, count);
            }
            assert_eq!(versions.lacks_versions_ahead(0, TimestampUs(0)), is_lacking);
        }
    }

    #[test]
    fn a_deletion_long_ago_does_not_make_a_late_upsert_win() {
        let later = 2 * DELETION_MARGIN_US / MILLISECOND;
        let mut versions = RowVersions::default();
        read_late(&mut versions, ChangeKind::Delete, 1, 1);
        read_late(&mut versions, ChangeKind::Upsert, later + 1, later + 1);
        assert_eq!(read_late(&mut versions, ChangeKind::Upsert, later, later + 2), [later]);
    }

    #[test]
    fn an_event_that_has_moved_backwards_many_times_gives_up_its_last_time() {
        let version =
            |event_time: i64, is_deleted: bool| RowVersion { event_time, created_time: None, is_deleted };
        let mut stored = vec![(version(1, false), 1)];
        for time in 2..200 {
            stored.extend([(version(time, false), 1), (version(time, true), 2)]);
        }
        let change = RowChange { may_have_moved: true, ..RowChange::new(ChangeKind::Upsert, TimestampUs(3)) };
        for _ in 0..2 {
            let mut versions = RowVersions::default();
            for (one, commit) in &stored {
                versions.add_stored_event(*one, *commit);
            }
            assert_eq!(
                versions.of_event(version(0, false), change, true),
                [version(1, true), version(0, false)]
            );
            assert!(!versions.is_incomplete());
            stored.reverse();
        }
    }

    #[test]
    fn the_tombstone_of_an_event_does_not_wait_for_a_second_delay() {
        let tombstone = RowVersion { event_time: 50_000, created_time: Some(70_000), is_deleted: true };
        let change = RowChange::new(ChangeKind::Delete, TimestampUs(50_000));
        let change = RowChange { may_have_moved: true, has_delay: true, ..change };
        // The event is history, is live, or does not count yet.
        for (created_time, deleted_at) in [(Some(20_000), 50_000), (None, 50_000), (Some(60_000), 60_000)] {
            let mut versions = RowVersions::default();
            versions.add_stored_event(RowVersion { event_time: 0, created_time, is_deleted: false }, 1);
            let deletion = RowVersion { event_time: 0, created_time: Some(deleted_at), is_deleted: true };
            assert_eq!(versions.of_event(tombstone, change, true), [deletion]);
        }
    }

    #[test]
    fn a_change_is_not_dated_before_its_source_had_read_everything() {
        let row = RowVersion { event_time: 0, created_time: Some(0), is_deleted: false };
        let correct = |stored: RowVersion, made_at: i64, read_until: i64| {
            let change = RowChange::new(ChangeKind::Upsert, TimestampUs(made_at));
            row.replacing(Some(stored), RowChange { read_until: TimestampUs(read_until), ..change })
        };
        let first = correct(row, 0, 5_000);
        assert_eq!(first.created_time, Some(5_007));
        assert_eq!(correct(first, 0, 9_000).created_time, Some(9_007));

        // A message that is delivered again still loses to one with a timestamp of its own.
        let stamped = correct(row, 6_000, 5_000);
        assert_eq!((stamped.created_time, correct(stamped, 0, 9_000)), (Some(6_000), row));
    }

    proptest! {
        /// The oracle is the last change. Rows have any earlier times, and several changes are made in one millisecond.
        #[test]
        fn the_last_change_counts_from_when_it_was_made(
            is_event in any::<bool>(),
            steps in prop::collection::vec((any::<bool>(), 0..3_i64, 0..2_i64), 1..20),
        ) {
            let mut versions = RowVersions::default();
            let mut written: Vec<(RowVersion, usize)> = Vec::new();
            let mut now = 10 * MILLISECOND;
            for (step, (is_deleted, time, pause)) in steps.into_iter().enumerate() {
                now += pause * MILLISECOND;
                let kind = if is_deleted { ChangeKind::Delete } else { ChangeKind::Upsert };
                let change = RowChange { may_have_moved: true, ..RowChange::new(kind, TimestampUs(now)) };
                let (event_time, created_time) = if is_deleted { (now, now) } else { (time, 5) };
                let row = RowVersion { event_time, created_time: Some(created_time), is_deleted };
                let new = if is_event {
                    versions.of_event(row, change, true)
                } else {
                    versions.of_state(row, change, TimestampUs(now), |_| true)
                };
                for version in new {
                    let replaces = written.iter().any(|(old, _)| old.event_time == version.event_time);
                    prop_assert!(!replaces || version.created_time == Some(now));
                    versions.add_new(version);
                    written.push((version, step));
                }
                written.sort_by_key(|(version, _)| (version.event_time, version.created_time));
                let rivals = written.chunk_by(|one, next| !is_event || one.0.event_time == next.0.event_time);
                let counting = rivals.filter_map(|all| all.last()).filter(|(version, _)| !version.is_deleted);
                let served: Vec<usize> = counting.map(|(_, step)| *step).collect();
                let expected = Vec::from_iter((!is_deleted).then_some(step));
                prop_assert_eq!(served, expected);
            }
        }
    }
}
