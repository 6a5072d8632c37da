//! Tells which rows of a batch can have other versions, without reading a row of a segment. Fresh rows have none.

use std::hash::BuildHasher;

use foldhash::HashSet;
use lineate_segment::{
    Rank,
    run::{HashedKey, KeyRef, KeyedRow, OpenRun, PreparedRows, RowSource},
    segment::SegmentInfo,
    versions::id_fields,
};
use lineate_types::TimestampUs;

use super::{
    Dater, Sender, Sending,
    search::{HASHING, searched_views},
};
use crate::{
    Result,
    read::pending::stored_versions::{event_ids, stated_time},
};

/// So many rows of a key in memory are compared with an event time. If all are later, the row is sought like a sealed one.
const COMPARED_ROWS: usize = 32;
/// The rows that are looked up while the runs in memory are locked.
const LOCKED_ROWS: usize = 1_024;

/// The rows of a batch with their events.
pub struct BatchEvents {
    rows: PreparedRows,
    /// The hash of the event of each row. `None` if the row is an event of its own.
    events: Vec<Option<u64>>,
}

/// A row whose created time another version could change.
struct DoubtedRow<'b> {
    key: KeyRef<'b>,
    event: u64,
    event_time: TimestampUs,
    /// Versions that were known before this time do not matter. `None` if all do.
    since: Option<TimestampUs>,
}

/// How to tell whether a segment has a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeyTest {
    /// By its range of buckets, which never blocks.
    Buckets,
    /// By its key index. History that is pushed in the order of its keys overlaps all segments, but has none of their keys.
    Index,
}

impl Dater<'_> {
    /// Hashes the events of some rows.
    ///
    /// # Errors
    /// The rows are not those of the view.
    pub fn events_of(&self, rows: &PreparedRows) -> Result<BatchEvents> {
        let ids = event_ids(rows.batch(), &id_fields(self.view).unwrap_or_default())?;
        let event = |(position, row): (usize, KeyedRow<'_>)| {
            let own_time = if self.has_unique_ids { 0 } else { row.event_time.0 };
            Some(HASHING.hash_one((row.key, ids.get(position)?, own_time)))
        };
        Ok(BatchEvents { events: all_rows(rows).enumerate().map(event).collect(), rows: rows.clone() })
    }
}

fn all_rows(rows: &PreparedRows) -> impl Iterator<Item = KeyedRow<'_>> {
    rows.keyed_rows(0..rows.rows()).into_iter().flatten()
}

impl BatchEvents {
    /// A hash for each event that can have versions. It must not be stored.
    pub fn hashes(&self) -> impl Iterator<Item = u64> {
        self.events.iter().flatten().copied()
    }

    /// For each row, whether it must be compared with other versions.
    ///
    /// # Errors
    /// A key index is missing or damaged.
    pub fn contested(
        &self,
        dater: &Dater<'_>,
        sending: impl Fn(usize) -> Sending,
        key_test: KeyTest,
    ) -> Result<Vec<bool>> {
        if dater.has_unique_ids {
            return Ok(self.events.iter().map(Option::is_some).collect());
        }
        let rows = || all_rows(&self.rows).zip(self.events.iter().copied());
        let doubts = rows().enumerate().filter_map(|(position, (row, event))| {
            let (sent, sender) = sending(position);
            let since = match row.created_time {
                Some(created) if dater.looks_dated(created, sent) => None,
                Some(created) if created < sent && dater.is_delay(row.event_time, created) => None,
                Some(created) => Some((created < sent || sender == Sender::Copy).then_some(created)?),
                None if !dater.view.can_be_live() || sender == Sender::Copy => return None,
                None if sender == Sender::Repair => None,
                // A live row only yields to a version that states a later time, so a view without such a column searches nothing.
                None => Some(stated_time(self.rows.batch(), dater.schema, position)?),
            };
            let key = KeyRef { bucket: row.bucket, bytes: row.key };
            Some(DoubtedRow { key, event: event?, event_time: row.event_time, since })
        });
        let mut doubts: Vec<DoubtedRow<'_>> = doubts.collect();

        // Keep the doubts that the view or the batch may have again.
        let mut contested = stored_events(dater, &mut doubts, key_test)?;
        if self.events.len() > 1 && !doubts.is_empty() {
            let mut met = HashSet::with_capacity_and_hasher(self.events.len(), Default::default());
            let repeated: HashSet<u64> = self.hashes().filter(|event| !met.insert(*event)).collect();
            contested.extend(doubts.iter().map(|doubt| doubt.event).filter(|event| repeated.contains(event)));
        }
        if contested.is_empty() {
            return Ok(vec![false; self.events.len()]);
        }

        // The key of a deleted event with an id can have its new row, too.
        let has_ids = id_fields(dater.view).is_some_and(|ids| !ids.is_empty());
        let is_contested = |event: Option<u64>| event.is_some_and(|event| contested.contains(&event));
        let deletions = rows().filter(|(row, event)| has_ids && row.deleted && is_contested(*event));
        let moving: HashSet<&[u8]> = deletions.map(|(row, _)| row.key).collect();
        Ok(rows().map(|(row, event)| is_contested(event) || moving.contains(row.key)).collect())
    }
}

/// The events of those `doubts` of which a run may have a version.
fn stored_events(
    dater: &Dater<'_>,
    doubts: &mut [DoubtedRow<'_>],
    key_test: KeyTest,
) -> Result<HashSet<u64>> {
    let mut found = HashSet::default();
    let Some(earliest) = doubts.iter().map(|doubt| doubt.event_time).min() else { return Ok(found) };
    let histories: Vec<_> =
        searched_views(&dater.replica.meta(), dater.view).map(|view| view.history).collect();
    // With a delay or in a live view, a version can count from its commit.
    let counts_commits = dater.delay.is_some() || dater.live_since().is_some();
    let last_known = |created: Option<TimestampUs>, committed: Option<TimestampUs>| {
        created.max(committed.filter(|_| counts_commits))
    };

    // The runs in memory come first, so that none is missed if it is sealed meanwhile.
    for doubts in doubts.chunks(LOCKED_ROWS) {
        let stored = dater.replica.rows();
        let unsealed =
            histories.iter().filter_map(|history| stored.history(*history)).flat_map(|it| it.unsealed());
        for (_, run) in unsealed.filter(|(_, run)| run.rows.latest_event_time() >= Some(earliest)) {
            let has_rival = |doubt: &&DoubtedRow<'_>| {
                let is_rival =
                    |rank: Rank| doubt.since <= last_known(rank.created_time, Some(rank.commit_time));
                may_have_row(&run.rows, doubt.key.bytes, doubt.event_time, is_rival)
            };
            found.extend(doubts.iter().filter(has_rival).map(|doubt| doubt.event));
        }
    }

    // A segment is only opened for the rows that are within its times and buckets.
    let _opening = (key_test == KeyTest::Index).then(|| dater.replica.blobs.pin());
    let mut segments: Vec<SegmentInfo> = Vec::new();
    let stored = dater.replica.rows();
    for history in histories.iter().filter_map(|history| stored.history(*history)) {
        let sealed = history.sealed.values().map(|run| &run.segment);
        segments.extend(sealed.filter(|segment| segment.event_times.max >= earliest).cloned());
    }
    drop(stored);
    if key_test == KeyTest::Index && !segments.is_empty() {
        doubts.sort_unstable_by_key(|doubt| doubt.key);
    }
    for segment in segments {
        let known =
            last_known(segment.created_times.map(|it| it.max), segment.commit_times().map(|it| it.max));
        let is_within = |doubt: &&DoubtedRow<'_>| {
            (segment.event_times.min..=segment.event_times.max).contains(&doubt.event_time)
                && (segment.first_bucket..=segment.last_bucket).contains(&doubt.key.bucket)
                && doubt.since <= known
        };
        let mut within: Vec<&DoubtedRow<'_>> = doubts.iter().filter(is_within).collect();
        if key_test == KeyTest::Index && !within.is_empty() {
            let run = dater.replica.blobs.open_segment(&segment)?;
            let mut keys: Vec<KeyRef<'_>> = within.iter().map(|doubt| doubt.key).collect();
            keys.dedup();
            let keys = run.possible_keys(&keys);
            let rows = run.key_rows(&keys)?;
            within.retain(|doubt| {
                keys.binary_search(&doubt.key).is_ok_and(|position| !rows[position].is_empty())
            });
        }
        found.extend(within.iter().map(|doubt| doubt.event));
    }
    Ok(found)
}

/// Whether a run in memory may have a rival with a key and an event time.
fn may_have_row(run: &OpenRun, key: &[u8], event_time: TimestampUs, is_rival: impl Fn(Rank) -> bool) -> bool {
    run.latest_event_time() >= Some(event_time)
        && run
            .descending(HashedKey::of(key))
            .take_while(|row| row.rank.event_time >= event_time)
            .enumerate()
            .any(|(compared, row)| {
                (row.rank.event_time == event_time && is_rival(row.rank)) || compared == COMPARED_ROWS
            })
}
