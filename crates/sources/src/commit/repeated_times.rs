//! Gives the time of its message to a row of a topic without `changes` that changes an earlier version and repeats its created time.
//! Notices when that time is as old, also in a topic of upserts.

use std::{hash::BuildHasher, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray},
    compute::{filter_record_batch, min},
    datatypes::TimestampMicrosecondType,
};
use foldhash::{HashMap, HashSet, fast::RandomState};
use lineate_node::Result;
use lineate_segment::{
    run::{HashedKey, OpenRun},
    schema::{EntityKeys, ViewSchema},
    segment::SegmentInfo,
};
use lineate_state::catalog::sources::{Changes, is_timed_by_source};
use lineate_types::{EventIdentity, Hash, KeyType, TimestampUs, ViewDefinition};

use super::{
    SourceWriter,
    stored_values::{
        ValuedVersion, VersionGroup, VersionTimes, add_version, hash_of_values, uncommitted_rank,
        version_groups,
    },
};
use crate::messages::{ChangeKind, Converted};

/// The times of messages are whole milliseconds.
const MILLISECOND: i64 = 1_000;
/// The microseconds in which the created time of a further version ends if, and only if, it is that of its message.
/// `docs/design/sources.md` says why the stored row must show that.
const DATED_MARK: i64 = 7;
/// So many rows of a key in memory are compared with an event time. If all are later, the row is sought like a sealed one.
const COMPARED_ROWS: usize = 32;
/// How long a message may take to reach its topic before its timestamp counts as backdated.
const DELIVERY_US: i64 = 5_000_000;

impl SourceWriter<'_> {
    /// Dates those rows of a batch that would otherwise alter labels from before their messages. All earlier batches must be committed.
    pub(super) async fn date_repeated_times(&self, batch: &mut Converted) -> Result<()> {
        let Converted { rows: of_versions, positions, changes, message_times, .. } = batch;
        if message_times.is_empty() {
            return Ok(());
        }
        // Reconciling dates the messages that meet `deleted`.
        let time_of = |(row, position): (usize, &usize)| {
            let is_plain = changes.get(row).is_none_or(|change| change.kind == ChangeKind::Plain);
            if is_plain { message_times[*position] } else { TimestampUs::MIN }
        };
        let sent: Vec<TimestampUs> = positions.iter().enumerate().map(time_of).collect();
        for (receiver, rows) in self.targets.receivers.iter().zip(of_versions) {
            self.date_rows_of_version(&receiver.view, rows, &sent).await?;
        }
        Ok(())
    }

    /// Whether a completed batch changes a stored row under its old created time, because its message has no later one.
    ///
    /// Only times that the source had caught up with count. Others look like two changes in one millisecond, and searching for them
    /// would slow down a backlog.
    pub(super) async fn has_backdated_row(&self, batch: &Converted) -> Result<bool> {
        let view = &self.targets.newest;
        let schema = ViewSchema::of(view);
        let Some((rows, column)) = batch.rows.first().zip(schema.created_time()) else { return Ok(false) };
        if self.stored.source.changes == Some(Changes::Debezium)
            || is_timed_by_source(view)
            || view.known_after().is_some()
            || view.identity == Some(EventIdentity::Row)
        {
            return Ok(false);
        }
        let observed = self.node.sources().observation(&self.stored.project, &self.stored.source.view);
        let complete_until = observed.and_then(|seen| seen.complete_until).max(self.stored.complete_until);
        let Some(complete_until) = complete_until else { return Ok(false) };
        let fresh_since = complete_until.0.saturating_sub(DELIVERY_US);
        let created = rows.column(column).as_primitive::<TimestampMicrosecondType>();
        let mut is_old: Vec<bool> = Vec::with_capacity(rows.num_rows());
        for (row, time) in created.iter().enumerate() {
            let of_message = batch.positions.get(row).and_then(|position| batch.message_times.get(*position));
            let sent = batch.changes.get(row).map(|change| &change.made_at).or(of_message);
            is_old.push(time.zip(sent).is_some_and(|(time, sent)| (sent.0..fresh_since).contains(&time)));
        }
        if !is_old.contains(&true) {
            return Ok(false);
        }
        let in_view = self.mark_rivals(view, rows, created)?.in_view;
        let is_sought: Vec<bool> =
            is_old.into_iter().zip(in_view).map(|(old, stored)| old && stored).collect();
        let sought = filter_record_batch(rows, &BooleanArray::from(is_sought))?;

        // The last row of each group stands for it, since a change can begin with a deletion.
        let groups = version_groups(&sought, view, VersionTimes::Same)?;
        let last_rows: HashMap<VersionGroup, usize> =
            groups.into_iter().enumerate().filter_map(|(row, group)| Some((group?, row))).collect();
        let groups: HashSet<VersionGroup> = last_rows.keys().cloned().collect();
        let known = self.stored_values(view, groups, VersionTimes::Same).await?;
        let created = sought.column(column).as_primitive::<TimestampMicrosecondType>();
        let deleted = sought.column(schema.deleted()).as_boolean();
        Ok(last_rows.iter().any(|(group, &row)| {
            let time = Some(TimestampUs(created.value(row)));
            let replaced =
                known.get(group).and_then(|all| all.iter().rfind(|one| one.rank.created_time == time));
            replaced.is_some_and(|old| {
                let stays_deleted = old.is_deleted && deleted.value(row);
                !stays_deleted && old.values != hash_of_values(&sought, &schema, row)
            })
        }))
    }

    /// `sent` has the time of the message of each canonical row.
    async fn date_rows_of_version(
        &self,
        view: &ViewDefinition,
        rows: &mut RecordBatch,
        sent: &[TimestampUs],
    ) -> Result<()> {
        let schema = ViewSchema::of(view);
        let Some(column) = schema.created_time() else { return Ok(()) };
        let stated = rows.column(column).as_primitive::<TimestampMicrosecondType>();
        let may_change = stated
            .iter()
            .zip(sent)
            .any(|(time, sent)| time.is_some_and(|time| time < sent.0 || has_mark(TimestampUs(time))));
        // With a delay, readers keep corrections from earlier labels.
        if !may_change || view.known_after().is_some() || view.identity == Some(EventIdentity::Row) {
            return Ok(());
        }
        let RivalMarks { in_view, anywhere } = self.mark_rivals(view, rows, stated)?;
        if !anywhere.contains(&true) {
            return Ok(());
        }

        // Read the stored versions of the rows that can have any.
        let anywhere = BooleanArray::from(anywhere);
        let groups = version_groups(&filter_record_batch(rows, &anywhere)?, view, VersionTimes::Same)?;
        let marked: Vec<(usize, VersionGroup)> = anywhere
            .values()
            .set_indices()
            .zip(groups)
            .filter_map(|(row, group)| Some((row, group?)))
            .collect();
        let sought: HashSet<VersionGroup> =
            marked.iter().filter(|(row, _)| in_view[*row]).map(|(_, group)| group.clone()).collect();
        let mut known = self.stored_values(view, sought, VersionTimes::Same).await?;
        let mut met: HashSet<&VersionGroup> = HashSet::default();
        for (_, group) in &marked {
            if !met.insert(group) {
                known.entry(group.clone()).or_default();
            }
        }

        // Compare each row with those, and with the rows before it.
        let event_times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
        let deleted = rows.column(schema.deleted()).as_boolean();
        let mut times: Vec<Option<i64>> = stated.iter().collect();
        for (row, group) in marked.iter().filter(|(row, _)| stated.is_valid(*row)) {
            let Some(versions) = known.get_mut(group) else { continue };
            let values = hash_of_values(rows, &schema, *row);
            let created = known_at(versions, TimestampUs(stated.value(*row)), values, sent[*row]);
            times[*row] = Some(created.0);
            let rank = uncommitted_rank(TimestampUs(event_times.value(*row)), created, *row);
            add_version(versions, ValuedVersion { rank, values, is_deleted: deleted.value(*row) });
        }
        let mut columns = rows.columns().to_vec();
        columns[column] = Arc::new(TimestampMicrosecondArray::from(times).with_timezone("UTC"));
        *rows = RecordBatch::try_new(rows.schema(), columns)?;
        Ok(())
    }

    /// Finds the rows whose key and event time another row may have. Reads no segment.
    fn mark_rivals(
        &self,
        view: &ViewDefinition,
        rows: &RecordBatch,
        stated: &TimestampMicrosecondArray,
    ) -> Result<RivalMarks> {
        let columns: Vec<(&ArrayRef, KeyType)> =
            rows.columns().iter().zip(view.keys.iter().map(|key| key.key_type)).collect();
        let keys = EntityKeys::of_rows(&columns, rows.num_rows())?;
        let times = rows.column(ViewSchema::of(view).event_time()).as_primitive::<TimestampMicrosecondType>();
        let earliest = TimestampUs(min(times).unwrap_or(i64::MAX));

        // Fresh events are later than all segments, and than the last row that their key has in memory.
        let all_rows = self.node.rows().read();
        let mut sealed: Vec<&SegmentInfo> = Vec::new();
        let mut unsealed: Vec<&OpenRun> = Vec::new();
        if let Some(history) = all_rows.history(view.history) {
            sealed.extend(
                history
                    .sealed
                    .values()
                    .map(|run| &run.segment)
                    .filter(|segment| segment.event_times.max >= earliest),
            );
            unsealed.extend(history.unsealed().map(|(_, run)| &run.rows));
        }
        let mut in_view = vec![false; rows.num_rows()];
        let mut anywhere = in_view.clone();
        let hasher = RandomState::default();
        let mut last_rows: HashMap<u64, usize> =
            HashMap::with_capacity_and_hasher(rows.num_rows(), RandomState::default());
        let mut key: Vec<u8> = Vec::new();
        for (row, time) in times.values().iter().copied().map(TimestampUs).enumerate() {
            key.clear();
            keys.encode_into(row, &mut key)?;
            // A late event with a fresh created time repeats none that is sealed.
            let created = TimestampUs(stated.value(row));
            let may_be_sealed = sealed.iter().any(|segment| {
                (segment.event_times.min..=segment.event_times.max).contains(&time)
                    && (has_mark(created) || segment.created_times.is_some_and(|range| created <= range.max))
            });
            in_view[row] = may_be_sealed || unsealed.iter().any(|run| may_have_row(run, &key, time));
            anywhere[row] = in_view[row];
            if let Some(earlier) = last_rows.insert(hasher.hash_one((key.as_slice(), time.0)), row) {
                anywhere[earlier] = true;
                anywhere[row] = true;
            }
        }
        Ok(RivalMarks { in_view, anywhere })
    }
}

/// For each row of a batch, whether another one may have its key and event time.
struct RivalMarks {
    in_view: Vec<bool>,
    /// In the view or in the batch.
    anywhere: Vec<bool>,
}

/// Whether a run in memory may have a row with a key and an event time.
fn may_have_row(run: &OpenRun, key: &[u8], time: TimestampUs) -> bool {
    run.latest_event_time() >= Some(time)
        && run
            .descending(HashedKey::of(key))
            .take_while(|row| row.rank.event_time >= time)
            .enumerate()
            .any(|(compared, row)| row.rank.event_time == time || compared == COMPARED_ROWS)
}

fn has_mark(time: TimestampUs) -> bool {
    time.0.rem_euclid(MILLISECOND) == DATED_MARK
}

/// The created time of a row, given its earlier versions in ascending order of rank.
fn known_at(versions: &[ValuedVersion], stated: TimestampUs, values: Hash, sent: TimestampUs) -> TimestampUs {
    let first = versions.iter().min_by_key(|version| (version.rank.commit_time, version.rank.ordinal));
    let Some(first) = first else { return stated };
    let is_dated = |time: TimestampUs| has_mark(time) && first.rank.created_time != Some(time);
    // A time that a correction states must not look like that of its message.
    let stated = TimestampUs(stated.0.saturating_add(i64::from(is_dated(stated))));
    let dated =
        TimestampUs(sent.0.div_euclid(MILLISECOND).saturating_mul(MILLISECOND) + DATED_MARK).max(stated);

    // The versions that tie with the row or outrank it.
    let rivals = &versions[versions.partition_point(|version| version.rank.created_time < Some(stated))..];
    let Some(latest) = rivals.last() else { return stated };
    let time_of = |version: &ValuedVersion| version.rank.created_time.unwrap_or(stated);

    // A correction that states a later time wins. A message that is sent again then gets the time that it had.
    if rivals.iter().map(time_of).any(|time| time > stated && !is_dated(time)) {
        let mut outranked =
            rivals.iter().take_while(|version| time_of(version) == stated || is_dated(time_of(version)));
        if let Some(same) = outranked.find(|version| version.values == values) {
            return time_of(same);
        }
        // Unless it repeats a created time with new values, the message has only come late.
        if time_of(&rivals[0]) > stated {
            return stated;
        }
    }

    // Otherwise the last message counts.
    if latest.values == values {
        time_of(latest)
    } else if sent <= stated && time_of(latest) == stated {
        stated
    } else {
        dated
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn send(versions: &mut Vec<ValuedVersion>, value: u8, stated: i64, sent: i64) {
        let values = Hash::of(&[value]);
        let created = known_at(versions, TimestampUs(stated), values, TimestampUs(sent));
        let rank = uncommitted_rank(TimestampUs(0), created, versions.len());
        add_version(versions, ValuedVersion { rank, values, is_deleted: false });
    }

    fn seen_at(versions: &[ValuedVersion], label: i64) -> Option<Hash> {
        versions
            .iter()
            .rfind(|version| version.rank.created_time <= Some(TimestampUs(label)))
            .map(|version| version.values)
    }

    proptest! {
        #[test]
        fn each_label_sees_the_last_message_before_it(values in prop::collection::vec(0..3_u8, 1..30)) {
            let mut versions = Vec::new();
            for (step, value) in (1_i64..).zip(&values) {
                send(&mut versions, *value, 0, step * MILLISECOND);
            }
            for (step, value) in (1_i64..).zip(&values) {
                prop_assert_eq!(seen_at(&versions, (step + 1) * MILLISECOND - 1), Some(Hash::of(&[*value])));
            }
        }
    }

    #[test]
    fn a_message_that_is_sent_again_loses_to_a_correction_with_any_time_of_its_own() {
        for microseconds in 0..MILLISECOND {
            let mut versions = Vec::new();
            send(&mut versions, 1, microseconds, 1_000);
            send(&mut versions, 2, microseconds, 2_000);
            send(&mut versions, 3, 3_000 + microseconds, 5_000);
            for value in [1, 2] {
                send(&mut versions, value, microseconds, 6_000);
                assert_eq!(seen_at(&versions, 1_500), Some(Hash::of(&[1])));
                assert_eq!(seen_at(&versions, 7_000), Some(Hash::of(&[3])));
            }
        }
    }

    #[test]
    fn a_raised_created_time_wins_against_a_change_that_was_sent_late() {
        let mut versions = Vec::new();
        send(&mut versions, 1, 0, 5_000);
        send(&mut versions, 2, 0, 6_000);
        send(&mut versions, 3, 1_000, 7_000);
        assert_eq!(seen_at(&versions, 8_000), Some(Hash::of(&[3])));
    }
}
