//! Finds the rows of entity keys in memory and in segments.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_replica::{ErasedEntities, ForeignKey, Replica};
use lineate_segment::{
    Rank,
    run::{HashedKey, KeyRef, RowSource, RunKeys},
    segment::{Segment, SegmentInfo},
};
use lineate_state::rows::ErasedKey;
use lineate_types::{Bucket, EntityKey, HistoryId, TimestampUs, ViewDefinition};

use super::referring_rows::{RanksByKey, WantedReferences, runs_of};
use crate::{
    Result,
    api::{CountedRows, EntityKeys, RowsOfView},
    background::WantedKeys,
};

/// The rows of one entity to find.
#[derive(Clone)]
pub(super) enum RowsToErase {
    /// Rows of these keys. Reads little of a segment.
    Listed(Arc<BTreeMap<Vec<u8>, ErasedKey>>),
    /// The rows of an erasure whose keys are only known by their tags. Reads all keys.
    Tagged(ErasedEntities, u64),
}

/// The rows of a view to find.
#[derive(Clone)]
pub(super) struct WantedInView {
    /// By the view's own key.
    own: Option<RowsToErase>,
    /// By its foreign keys.
    references: WantedReferences,
}

/// The rows that were found in a segment.
#[derive(Debug, Clone, Default)]
pub(super) struct RowsOfKeys {
    /// Their keys, and which rows of each key to erase or count.
    keys: BTreeMap<Vec<u8>, ErasedKey>,
    /// Those that were found by a foreign key.
    referring: RanksByKey,
    /// The number of rows with each commit time.
    pub(super) commits: BTreeMap<TimestampUs, u64>,
}

impl RowsOfKeys {
    pub(super) fn rows(&self) -> u64 {
        self.commits.values().sum()
    }

    /// Adds the rows that were found in another segment.
    pub(super) fn add(&mut self, other: &Self) {
        self.keys.extend(other.keys.iter().map(|(key, erased)| (key.clone(), *erased)));
        for (key, ranks) in &other.referring {
            self.referring.entry(key.clone()).or_default().extend(ranks);
        }
        for (time, rows) in &other.commits {
            *self.commits.entry(*time).or_default() += rows;
        }
    }

    /// Whether a row is one of them.
    pub(super) fn contains(&self, key: &[u8], rank: &Rank) -> bool {
        self.keys.get(key).is_some_and(|erased| erased.covers(rank.event_time, rank.commit_time))
            || self.referring.get(key).is_some_and(|ranks| ranks.contains(rank))
    }
}

impl WantedInView {
    /// Returns `None` if the view cannot have such rows.
    pub(super) fn of(replica: &Replica, view: &ViewDefinition, wanted: &WantedKeys) -> Option<Self> {
        let own = wanted.of_entity(&view.project, &view.entity).map(|entity| entity.0);
        let references = WantedReferences::of(replica, view, wanted);
        (own.is_some() || !references.is_empty()).then_some(Self { own, references })
    }

    /// Whether a lost segment may have such rows.
    pub(super) fn may_be_in(&self, lost: &SegmentInfo) -> bool {
        !self.references.is_empty() || self.own.as_ref().is_some_and(|own| own.may_be_in(lost))
    }

    /// Finds the rows in a segment.
    ///
    /// # Errors
    /// The segment is damaged.
    pub(super) fn find(&self, segment: &Segment) -> Result<RowsOfKeys> {
        let mut found = self.own.as_ref().map(|own| own.find(segment)).transpose()?.unwrap_or_default();
        for (key, ranks) in self.references.find(segment, segment.info().rows)? {
            for rank in ranks {
                if !found.contains(&key, &rank) {
                    *found.commits.entry(rank.commit_time).or_default() += 1;
                    found.referring.entry(key.clone()).or_default().insert(rank);
                }
            }
        }
        Ok(found)
    }

    /// Counts the rows of a history that are in memory, and returns the segments that it has at the same moment. All rows of the keys
    /// count, which must be listed.
    fn count_unsealed(&self, replica: &Replica, history: HistoryId) -> Result<(u64, Vec<SegmentInfo>)> {
        let own = || {
            let listed = self.own.iter().filter_map(|own| match own {
                RowsToErase::Listed(keys) => Some(keys.keys()),
                RowsToErase::Tagged(..) => None,
            });
            listed.flatten()
        };
        if self.references.is_empty() {
            let rows = replica.rows();
            let Some(history) = rows.history(history) else { return Ok((0, Vec::new())) };
            let unsealed = history
                .unsealed()
                .flat_map(|(_, run)| own().map(move |key| run.rows.descending(HashedKey::of(key)).count()));
            let segments = history.sealed.values().map(|run| run.segment.clone());
            return Ok((unsealed.sum::<usize>() as u64, segments.collect()));
        }
        let ((unsealed, segments), mut count) = (runs_of(replica, history), 0);
        for run in unsealed {
            let run = run.sort()?;
            let (keys, mut referring) = (run.run_keys(), self.references.find(&run, run.rows() as u64)?);
            for key in own() {
                let position = keys.keys().find(KeyRef { bucket: Bucket::of_key(key), bytes: key });
                count += position.map_or(0, |position| keys.rows_of(position).len());
                referring.remove(key);
            }
            count += referring.values().map(BTreeSet::len).sum::<usize>();
        }
        Ok((count as u64, segments))
    }
}

impl RowsToErase {
    /// All rows of some keys.
    pub(super) fn all_of(keys: &BTreeSet<EntityKey>) -> Self {
        let all = ErasedKey { until: TimestampUs::MAX, began: TimestampUs::MAX };
        Self::Listed(Arc::new(keys.iter().map(|key| (key.as_bytes().to_vec(), all)).collect()))
    }

    /// The rows that an erasure covers of some of its keys.
    pub(super) fn of_erasure(erased: &ErasedEntities, erasure: u64, keys: &BTreeSet<EntityKey>) -> Self {
        let keys = keys.iter().filter_map(|key| {
            let key = key.as_bytes();
            Some((key.to_vec(), erased.in_erasure(erasure, key)?))
        });
        Self::Listed(Arc::new(keys.collect()))
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<ErasedKey> {
        match self {
            // All keys of a request are erased up to the same time.
            Self::Listed(keys) if key == ForeignKey::ANY => keys.values().next().copied(),
            Self::Listed(keys) => keys.get(key).copied(),
            Self::Tagged(erased, erasure) => erased.in_erasure(*erasure, key),
        }
    }

    /// Whether a lost segment may have such rows.
    fn may_be_in(&self, lost: &SegmentInfo) -> bool {
        let buckets = lost.first_bucket..=lost.last_bucket;
        match self {
            Self::Listed(keys) => keys.keys().any(|key| buckets.contains(&Bucket::of_key(key))),
            Self::Tagged(..) => true,
        }
    }

    /// Finds the rows in a segment.
    ///
    /// # Errors
    /// The segment is damaged.
    fn find(&self, segment: &Segment) -> Result<RowsOfKeys> {
        let run = self.keys_in(segment)?;
        let mut found = RowsOfKeys::default();
        for (position, key) in run.keys().iter().enumerate() {
            let Some(wanted) = self.get(key.bytes) else { continue };
            for entry in run.rows_of(position) {
                let commit_time = run.commit_time(entry);
                if wanted.covers(run.event_time(entry), commit_time) {
                    *found.commits.entry(commit_time).or_default() += 1;
                    found.keys.entry(key.bytes.to_vec()).or_insert(wanted);
                }
            }
        }
        Ok(found)
    }

    /// The keys of a segment, at least the wanted ones.
    fn keys_in(&self, segment: &Segment) -> lineate_segment::Result<Arc<RunKeys>> {
        let Self::Listed(keys) = self else { return segment.keys() };
        let keys = keys.keys().map(|key| KeyRef { bucket: Bucket::of_key(key), bytes: key });
        let mut keys: Vec<KeyRef<'_>> = keys.collect();
        keys.sort_unstable();
        segment.keys_of(keys)
    }
}

/// Counts the rows of some keys in each history, except in copies of events.
///
/// # Errors
/// A segment is damaged.
pub(super) fn count(replica: &Replica, keys: &EntityKeys) -> Result<CountedRows> {
    let _opening = replica.blobs.pin();
    let (mut counts, keys) = (CountedRows::default(), WantedKeys::all_of(keys));
    for view in views(replica).into_iter().filter(|view| view.copy().is_none()) {
        let Some(wanted) = WantedInView::of(replica, &view, &keys) else { continue };
        let (mut rows, segments) = wanted.count_unsealed(replica, view.history)?;
        for info in segments {
            match replica.blobs.open_unless_lost(&info)? {
                Some(segment) => rows += wanted.find(&segment)?.rows(),
                None if wanted.may_be_in(&info) => counts.lost.push(title_of(&info, &view)),
                None => {}
            }
        }
        if rows > 0 {
            counts.views.push(RowsOfView { view: format!("{}/{view}", view.project), rows });
        }
    }
    Ok(counts)
}

/// Names a segment of a view.
pub(super) fn title_of(segment: &SegmentInfo, view: &ViewDefinition) -> String {
    let copy = view.copy().map(|_| format!(", in its copy by {}", view.entity)).unwrap_or_default();
    format!("segment {} of view {}/{view}{copy}", segment.segment, view.project)
}

/// The newest view version of each history that has or had rows.
pub(super) fn views(replica: &Replica) -> Vec<Arc<ViewDefinition>> {
    let rows = replica.rows();
    let views = rows.histories().filter_map(|(history, _)| rows.newest_view(history));
    views.map(|view| view.definition.clone()).collect()
}
