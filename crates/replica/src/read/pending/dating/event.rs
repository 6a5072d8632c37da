//! Applies the rule to all rows that one write has of an event, and keeps an event with a unique id at one event time.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::TimestampUs;

use super::{
    edits::{Action, Edits},
    rule::{NewRow, Sender, TimeOrigin, Verdict, Version, decide},
};

/// Beyond so many versions of an event, those in the middle are forgotten.
const MOST_VERSIONS: usize = 128;
/// The earlier versions whose event times each version of a moved event deletes again.
const DELETED_AGAIN: usize = 8;

/// One event or state while a write is dated. With unique ids, its versions can have several event times.
pub(super) struct EventDating<'a> {
    /// In the order in which they count.
    pub(super) versions: Vec<Version>,
    pub(super) has_unique_id: bool,
    pub(super) edits: &'a mut Edits,
    /// The row of a push or a load with the latest stated time.
    pub(super) last_row: Option<NewRow>,
}

impl EventDating<'_> {
    /// Takes the rows in the order of their write.
    pub(super) fn date(mut self, rows: &mut [NewRow]) {
        // Each message is a write of its own.
        if rows.iter().any(|row| matches!(row.sender, Sender::Message | Sender::Upsert | Sender::Copy)) {
            for row in rows {
                self.date_row(row, None, false);
            }
            return;
        }

        // The rows of a push or a load are in the order of their stated times. With a delay, a row without one is the first version,
        // unless it follows all others and changes a stored event.
        let has_stated = rows.iter().any(|row| !row.has_delay);
        let is_new =
            |row: &&NewRow| !self.versions.is_empty() && !self.versions.iter().any(|it| row.equals(it));
        let last_change = rows
            .last()
            .filter(|row| row.has_delay && has_stated && row.sender != Sender::Repair)
            .filter(is_new)
            .map(|row| row.position);
        let stated = |row: &NewRow| match row.created {
            Some(_) if last_change == Some(row.position) => TimestampUs::MAX,
            Some(_) if row.has_delay => TimestampUs::MIN,
            created => created.unwrap_or(TimestampUs::MAX),
        };
        rows.sort_by_key(stated);
        self.last_row = rows.last().copied();
        let mut chunks = rows.chunk_by(|one, next| stated(one) == stated(next)).peekable();
        while let Some(tied) = chunks.next() {
            let next_stated = chunks.peek().map(|later| stated(&later[0]));
            match tied {
                [only] => drop(self.date_row(only, next_stated, false)),
                _ => self.date_tied_rows(tied, next_stated),
            }
        }
    }

    /// Of the rows that state the same time, the last one is the only version. The others get its time, and lose to it.
    fn date_tied_rows(&mut self, tied: &[NewRow], next_stated: Option<TimestampUs>) {
        let mut last_rows: BTreeMap<TimestampUs, &NewRow> = BTreeMap::new();
        last_rows.extend(tied.iter().map(|row| (row.event_time, row)));
        let with_values =
            last_rows.values().filter(|row| row.values.is_some()).max_by_key(|row| row.position);
        let deletions = last_rows.values().filter(|row| row.values.is_none());
        let mut times: BTreeMap<TimestampUs, (i64, Option<TimestampUs>)> = BTreeMap::new();
        for row in with_values.into_iter().chain(deletions) {
            times.insert(
                row.event_time,
                (row.position, self.date_row(row, next_stated, with_values.is_some())),
            );
        }
        for row in tied {
            match times.get(&row.event_time) {
                Some((position, _)) if *position == row.position => {}
                Some((_, Some(time))) => self.set_time(row, *time),
                _ => self.edits.leave_out(row.position),
            }
        }
    }

    /// Returns the time from which the row counts, unless it is left out. `next_stated` is that of the write's next row for this event.
    /// `is_moving` says that the write has values with the same stated time.
    fn date_row(
        &mut self,
        row: &NewRow,
        next_stated: Option<TimestampUs>,
        is_moving: bool,
    ) -> Option<TimestampUs> {
        // The deletion of a time that the event leaves, or has left, says nothing about its other times.
        let has_left = || {
            let live = self.live_times(TimestampUs::MAX);
            !live.is_empty()
                && !live.contains(&row.event_time)
                && self.versions.iter().any(|it| it.event_time == row.event_time)
        };
        let is_of_id = self.has_unique_id
            && (row.values.is_some() || !(is_moving || row.sender == Sender::Copy || has_left()));
        let mut rivals: Vec<Version> = match is_of_id {
            true => self.versions_of_id(),
            false => self.versions.iter().filter(|it| it.event_time == row.event_time).copied().collect(),
        };
        // A live version that states a later time than the row replaces it, as it would in history.
        for rival in
            rivals.iter_mut().filter(|it| it.is_arrival && row.stated.is_some() && it.stated > row.stated)
        {
            rival.origin = TimeOrigin::Stated;
        }
        let left_at = rivals.last().filter(|last| self.has_unique_id && !is_of_id && last.values.is_none());
        let verdict = match (row.created, left_at) {
            (None, _) => Verdict::Own(row.sent),
            (Some(_), Some(deletion)) => Verdict::Old(deletion.counts_from),
            (Some(own), None) => decide(&rivals, row, own),
        };
        self.note_overtaking(&rivals, row, verdict);

        // A row that never counts is left out if it would replace one that does.
        let loses_tie = |time: TimestampUs| {
            rivals.iter().rfind(|it| it.counts_from == time).is_some_and(|it| !row.equals(it))
        };
        let time = verdict.time().filter(|time| match verdict {
            Verdict::Old(_) => row.sender == Sender::Message || !loses_tie(*time),
            Verdict::Dated(_) => next_stated.is_none() || self.may_outlive_later_files(row),
            _ => true,
        });
        let Some(time) = time else {
            self.edits.leave_out(row.position);
            return None;
        };
        self.set_time(row, time);

        // Count what the writer should know, and write what must go with the row.
        if matches!(verdict, Verdict::Dated(_)) && row.created != Some(time) {
            self.edits.dated += 1;
            self.edits.last_dated = self.edits.last_dated.max(Some(time.min(row.dated_time())));
        }
        let counts_until = self.supersede(&rivals, row, (verdict, time), next_stated);
        let later = rivals.iter().find(|rival| !rival.is_held && rival.counts_from > counts_until);
        let is_outranked = later.is_some_and(|later| !(later.is_arrival && row.equals(later)));
        self.edits.outranked += u64::from(is_outranked && next_stated.is_none());
        let is_repeat = matches!(verdict, Verdict::Repeat(_) | Verdict::Old(_));
        if is_of_id {
            self.delete_other_times(row, time, is_repeat);
            match later {
                Some(later)
                    if row.values.is_some()
                        && later.event_time != row.event_time
                        && !is_repeat
                        && (later.values.is_some() || row.sender != Sender::Copy) =>
                {
                    self.add_row(row, row.event_time, later.counts_from, true);
                }
                // The event can have had several times before its id was declared unique.
                None if is_repeat => {
                    for other in
                        self.live_times(TimestampUs::MAX).into_iter().filter(|other| *other != row.event_time)
                    {
                        self.add_row(row, other, row.dated_time().max(time), true);
                    }
                }
                _ => {}
            }
        }
        let origin = match verdict {
            _ if row.has_delay => TimeOrigin::Delay,
            Verdict::Own(_) => TimeOrigin::Stated,
            Verdict::Dated(_) if row.created != Some(time) => TimeOrigin::Replaced,
            _ => rivals.iter().rfind(|it| it.counts_from == time).map_or(TimeOrigin::Stated, |it| it.origin),
        };
        self.add_version(row.event_time, time, origin, row.values);
        Some(time)
    }

    /// Notes the versions with later created times, if the row would have changed the event without them.
    fn note_overtaking(&mut self, rivals: &[Version], row: &NewRow, verdict: Verdict) {
        let is_lost_change = match verdict {
            Verdict::Overtaken => true,
            // It would have undone a change that has stated no later time.
            Verdict::Old(time) => rivals
                .iter()
                .rfind(|it| {
                    it.counts_from == time || (it.counts_from > time && it.origin != TimeOrigin::Stated)
                })
                .is_some_and(|it| !row.equals(it)),
            _ => false,
        };
        if is_lost_change {
            let later = rivals
                .iter()
                .filter(|it| Some(it.counts_from) > row.created && it.origin != TimeOrigin::Replaced);
            self.edits.overtaking.extend(later.filter_map(|it| it.commit_time));
        }
    }

    /// Whether a change is stored although a later row of its write replaces it. That row can be in a file that is withdrawn by itself.
    fn may_outlive_later_files(&self, row: &NewRow) -> bool {
        let is_new = !self.versions.iter().any(|version| row.equals(version));
        matches!(row.sender, Sender::File | Sender::SeveralFiles)
            && is_new
            && self.last_row.is_some_and(|last| {
                last.position > row.position
                    && self.versions.iter().all(|version| Some(version.counts_from) < last.created)
            })
    }

    /// The versions at all event times, without the deletions with which the event leaves one time for another.
    fn versions_of_id(&self) -> Vec<Version> {
        let mut versions = Vec::with_capacity(self.versions.len());
        let mut live = BTreeSet::new();
        for tied in self.versions.chunk_by(|one, next| one.counts_from == next.counts_from) {
            follow(&mut live, tied);
            let counts = |version: &&Version| match version.values {
                Some(_) => version.is_held || live.is_empty() || live.contains(&version.event_time),
                None => live.is_empty(),
            };
            versions.extend(tied.iter().filter(counts));
        }
        versions
    }

    /// Writes a row again at each version that only outranks it because the store has dated that. Counts a row that changes what earlier
    /// labels see. Returns the time of the last version that it supersedes.
    fn supersede(
        &mut self,
        rivals: &[Version],
        row: &NewRow,
        (verdict, time): (Verdict, TimestampUs),
        next_stated: Option<TimestampUs>,
    ) -> TimestampUs {
        let is_repair = row.sender == Sender::Repair;
        let mut counts_until = time;
        let mut is_restated = false;
        let mut follows_own = true;
        for tied in rivals.chunk_by(|one, next| one.counts_from == next.counts_from) {
            let version = tied[tied.len() - 1];
            let is_later = version.counts_from > time;
            // An arrival needs no mark to show that the store has set it.
            let has_mark =
                version.is_arrival || TimeOrigin::by_mark(version.counts_from) != TimeOrigin::Stated;
            let is_superseded = match (verdict, version.origin) {
                _ if version.counts_from == time => is_repair || row.sender == Sender::Copy,
                _ if row.sender == Sender::Copy
                    || next_stated.is_some_and(|next| next <= version.counts_from) =>
                {
                    false
                }
                (Verdict::Own(_), TimeOrigin::Delay) if row.has_delay => is_repair,
                (Verdict::Own(_), TimeOrigin::Delay | TimeOrigin::Replaced) => {
                    has_mark && is_later && follows_own
                }
                // These are ahead of the clock. After a message, they can also be the next ones of its topic.
                (Verdict::Dated(_) | Verdict::Repeat(_), TimeOrigin::Delay | TimeOrigin::Replaced) => {
                    is_later && !(has_mark && matches!(row.sender, Sender::Message | Sender::Upsert))
                }
                _ => false,
            };
            follows_own = is_superseded || !is_later;
            if !is_superseded {
                continue;
            }
            counts_until = counts_until.max(version.counts_from);
            let differs = !row.equals(&version);
            is_restated |= differs && !version.is_held && version.counts_from < row.sent;
            for other in
                tied.iter().filter(|it| it.event_time != row.event_time && it.values.is_some() && !it.is_held)
            {
                self.add_row(row, other.event_time, other.counts_from, true);
            }
            if differs && version.counts_from > time && (has_mark || version.event_time == row.event_time) {
                self.add_row(row, row.event_time, version.counts_from, row.values.is_none());
            }
        }
        self.edits.restated += u64::from(is_restated && is_repair);
        counts_until
    }

    /// The event times at which the view has the event at some time.
    fn live_times(&self, time: TimestampUs) -> BTreeSet<TimestampUs> {
        let mut live = BTreeSet::new();
        follow(&mut live, &self.versions[..self.versions.partition_point(|it| it.counts_from <= time)]);
        live
    }

    /// Deletes the event at its other event times, from when a row counts. The last times that it has left are deleted again, so that
    /// the event counts once if the write that has moved it is withdrawn.
    fn delete_other_times(&mut self, row: &NewRow, time: TimestampUs, is_repeat: bool) {
        let live = self.live_times(time);
        let earlier = self
            .versions
            .iter()
            .rev()
            .filter(|it| it.counts_from <= time && !it.is_held && it.values.is_some());
        let left = earlier.map(|version| version.event_time).filter(|other| !live.contains(other));
        let mut others: BTreeSet<TimestampUs> = left.take(DELETED_AGAIN).collect();
        others.extend(live.iter().filter(|_| !is_repeat));
        for event_time in others.into_iter().filter(|other| *other != row.event_time) {
            self.add_row(row, event_time, time, true);
        }
    }

    fn set_time(&mut self, row: &NewRow, time: TimestampUs) {
        if row.created.is_some_and(|own| own != time) {
            self.edits.push(row.position, Action::Date(time));
        }
    }

    /// Writes a copy of a row with other times. What goes with a row that counts from its commit does so, too.
    fn add_row(&mut self, row: &NewRow, event_time: TimestampUs, time: TimestampUs, is_deleted: bool) {
        let created = (row.created.is_some() || time > row.dated_time()).then_some(time);
        let added = (row.position, Action::Add { event_time, created, is_deleted });
        if self.edits.actions.iter().rev().take(2 * DELETED_AGAIN).any(|earlier| *earlier == added) {
            return;
        }
        self.edits.actions.push(added);
        self.add_version(event_time, time, TimeOrigin::by_mark(time), row.values.filter(|_| !is_deleted));
    }

    fn add_version(
        &mut self,
        event_time: TimestampUs,
        time: TimestampUs,
        origin: TimeOrigin,
        values: Option<u64>,
    ) {
        let position = self.versions.partition_point(|version| version.counts_from <= time);
        self.versions.insert(position, Version { event_time, origin, values, ..Version::at(time) });
        if self.versions.len() > MOST_VERSIONS {
            forget_middle(&mut self.versions, |version| (version.event_time, version.values.is_some()));
        }
    }
}

/// Updates the event times at which the view has an event.
fn follow(live: &mut BTreeSet<TimestampUs>, versions: &[Version]) {
    for version in versions.iter().filter(|version| !version.is_held) {
        match version.values {
            Some(_) => live.insert(version.event_time),
            None => live.remove(&version.event_time),
        };
    }
}

/// Keeps the first and the last of many versions, and those that still count at their event time. `describe` returns that time, and
/// whether a version has values.
pub(super) fn forget_middle<V>(versions: &mut Vec<V>, describe: impl Fn(&V) -> (TimestampUs, bool)) {
    let middle = MOST_VERSIONS / 4..versions.len().saturating_sub(MOST_VERSIONS / 4);
    let mut first_and_last: BTreeMap<TimestampUs, (usize, usize)> = BTreeMap::new();
    for (position, version) in versions.iter().enumerate() {
        first_and_last.entry(describe(version).0).or_insert((position, position)).1 = position;
    }
    let mut positions = 0..;
    versions.retain(|version| {
        let position = positions.next().unwrap_or_default();
        let (event_time, has_values) = describe(version);
        let (first, last) = first_and_last[&event_time];
        !middle.contains(&position) || (position == last && (has_values || first < middle.start))
    });
}
