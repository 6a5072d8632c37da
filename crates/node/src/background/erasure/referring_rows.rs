//! Finds the rows that have wanted keys in their foreign keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::datatypes::{FieldRef, Schema};
use lineate_replica::{ForeignKey, Replica};
use lineate_segment::{
    Rank,
    matcher::{RemainingEvents, Visibility},
    run::{KeyRef, RowSource, UnsortedRun, WantedTimes},
    segment::SegmentInfo,
    versions::RowOrder,
};
use lineate_state::rows::ErasedKey;
use lineate_types::{Bucket, HistoryId, TimestampUs, ViewDefinition};

use super::rows_of_keys::RowsToErase;
use crate::{Result, background::WantedKeys};

/// The number of rows whose foreign keys are read at a time.
const ROWS_AT_ONCE: usize = 16_384;
/// The same for rejected messages, each of which can be as large as a row may be.
const MESSAGES_AT_ONCE: usize = 256;

/// Ranks of rows, by the view's own key.
pub(super) type RanksByKey = BTreeMap<Vec<u8>, BTreeSet<Rank>>;

/// The foreign keys of a view that refer to wanted entities.
#[derive(Clone)]
pub(super) struct WantedReferences(Arc<[(ForeignKey, RowsToErase)]>);

/// The keys of a view that have rows which refer to wanted entities.
#[derive(Debug, Default)]
pub struct ReferringRows {
    referring: RanksByKey,
    /// The other rows of these keys, except tombstones.
    others: RanksByKey,
    /// Their other tombstones.
    tombstones: RanksByKey,
}

impl WantedReferences {
    pub(super) fn of(replica: &Replica, view: &ViewDefinition, wanted: &WantedKeys) -> Self {
        let keys = replica.foreign_keys(view);
        let with_rows = |key: &ForeignKey| {
            let entity = wanted.of_entity(&key.project, &key.entity)?;
            let key = key.narrowed_to(entity.listed());
            Some((key, entity.0))
        };
        Self(keys.iter().filter_map(with_rows).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Finds the rows in a run, which has `rows` of them. Reads the foreign keys of all.
    ///
    /// # Errors
    /// The run cannot be read.
    pub(super) fn find(&self, run: &dyn RowSource, rows: u64) -> Result<RanksByKey> {
        let mut found = RanksByKey::new();
        self.visit(run, rows, |key, rank, _| {
            found.entry(key.to_vec()).or_default().insert(rank);
        })?;
        Ok(found)
    }

    /// Like [`Self::find`], but calls `found` with the key and the rank of each row, and with the erased key that first took it.
    pub(super) fn visit(
        &self,
        run: &dyn RowSource,
        rows: u64,
        mut found: impl FnMut(&[u8], Rank, &ErasedKey),
    ) -> Result<()> {
        let matches = self.matches(run, rows)?;
        if matches.is_empty() {
            return Ok(());
        }
        let keys = run.keys()?;
        for (position, key) in keys.keys().iter().enumerate() {
            for entry in keys.rows_of(position) {
                let Some(erased) = matches.get(&keys.row_number(position, entry)) else { continue };
                let rank = keys.rank(entry);
                let covering =
                    erased.iter().filter(|erased| erased.covers(rank.event_time, rank.commit_time));
                if let Some(first) = covering.min_by_key(|erased| erased.until) {
                    found(key.bytes, rank, first);
                }
            }
        }
        Ok(())
    }

    /// Returns the wanted keys in each row that has some, by the number of the row.
    fn matches(&self, run: &dyn RowSource, rows: u64) -> Result<BTreeMap<u32, Vec<ErasedKey>>> {
        let mut matches: BTreeMap<u32, Vec<ErasedKey>> = BTreeMap::new();
        if self.is_empty() {
            return Ok(matches);
        }
        let fields = self.0.iter().flat_map(|(key, _)| key.fields());
        let fields: BTreeMap<&String, &FieldRef> = fields.map(|field| (field.name(), field)).collect();
        let schema = Arc::new(Schema::new(fields.into_values().cloned().collect::<Vec<_>>()));
        let rows = u32::try_from(rows).expect("invariant: the row numbers of a run fit in 32 bits");
        let has_messages = self.0.iter().any(|(key, _)| key.is_in_messages());
        let at_once = if has_messages { MESSAGES_AT_ONCE } else { ROWS_AT_ONCE };
        for first in (0..rows).step_by(at_once) {
            let numbers: Vec<u32> = (first..rows).take(at_once).collect();
            let batch = run.gather(&numbers, &schema)?;
            for (foreign_key, wanted) in self.0.iter() {
                foreign_key.visit(&batch, |row, key| {
                    if let Some((number, erased)) = numbers.get(row).zip(wanted.get(key)) {
                        matches.entry(*number).or_default().push(erased);
                    }
                })?;
            }
        }
        Ok(matches)
    }
}

impl ReferringRows {
    /// Searches all runs and segments of a view's history, except lost ones.
    ///
    /// # Errors
    /// A segment is damaged.
    pub(super) fn of(replica: &Replica, view: &ViewDefinition, wanted: &WantedKeys) -> Result<Self> {
        let (mut found, references) = (Self::default(), WantedReferences::of(replica, view, wanted));
        if references.is_empty() {
            return Ok(found);
        }
        let _opening = replica.blobs.pin();
        let (unsealed, segments) = runs_of(replica, view.history);
        let each_run = |visit: &mut dyn FnMut(&dyn RowSource, u64) -> Result<()>| -> Result<()> {
            for run in &unsealed {
                visit(&run.sort()?, run.rows() as u64)?;
            }
            for info in &segments {
                if let Some(segment) = replica.blobs.open_unless_lost(info)? {
                    visit(&*segment, info.rows)?;
                }
            }
            Ok(())
        };
        each_run(&mut |run, rows| {
            for (key, ranks) in references.find(run, rows)? {
                found.referring.entry(key).or_default().extend(ranks);
            }
            Ok(())
        })?;
        if !found.referring.is_empty() {
            each_run(&mut |run, _| found.add_others(run))?;
        }
        Ok(found)
    }

    fn add_others(&mut self, run: &dyn RowSource) -> Result<()> {
        let wanted = self.referring.keys().map(|key| KeyRef { bucket: Bucket::of_key(key), bytes: key });
        let mut wanted: Vec<KeyRef<'_>> = wanted.collect();
        wanted.sort_unstable();
        let keys = run.keys_for(&wanted, WantedTimes::All)?;
        for (position, key) in keys.keys().iter().enumerate() {
            let Some(referring) = self.referring.get(key.bytes) else { continue };
            for (is_deleted, found) in [(false, &mut self.others), (true, &mut self.tombstones)] {
                let entries = keys.rows_of(position).filter(|entry| keys.is_deleted(*entry) == is_deleted);
                let ranks = entries.map(|entry| keys.rank(entry)).filter(|rank| !referring.contains(rank));
                found.entry(key.bytes.to_vec()).or_default().extend(ranks);
            }
        }
        Ok(())
    }

    /// Whether no row refers to a wanted entity.
    pub fn is_empty(&self) -> bool {
        self.referring.is_empty()
    }

    /// The keys that have such rows.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.referring.keys().map(Vec::as_slice)
    }

    /// Whether the row that wins for a key at a time may refer to a wanted entity.
    pub fn has_winner(
        &self,
        key: &[u8],
        at: TimestampUs,
        visibility: &Visibility,
        view: &ViewDefinition,
    ) -> bool {
        let order = RowOrder::of(view);
        let winner = |of: &RanksByKey| {
            let visible = of.get(key)?.iter().rev().filter(|rank| visibility.admits(rank, at));
            let clock = &visibility.corrections;
            order.descending(visible, clock, |rank| **rank).next().map(|rank| order.key(*rank, clock))
        };
        let (referring, other, tombstone) =
            (winner(&self.referring), winner(&self.others), winner(&self.tombstones));
        // If the latest event is deleted, an earlier one wins. Only ids would tell which, so any of them counts.
        if tombstone > other && RemainingEvents::of(view).is_some() {
            return referring.is_some();
        }
        referring > other.max(tombstone)
    }

    /// Whether a label with the id of a prediction is about a wanted entity: all rows of the key refer to one, or the row that wins at the
    /// time of the label does.
    pub fn has_label(&self, key: &[u8], at: TimestampUs, visibility: &Visibility) -> bool {
        let Some(referring) = self.referring.get(key) else { return false };
        let winner = |ranks: &BTreeSet<Rank>| ranks.iter().rfind(|rank| visibility.admits(rank, at)).copied();
        let others = self.others.get(key).filter(|others| !others.is_empty());
        others.is_none_or(|others| winner(referring) > winner(others))
    }
}

/// The runs in memory and the segments of a history, at one moment.
pub(super) fn runs_of(replica: &Replica, history: HistoryId) -> (Vec<UnsortedRun>, Vec<SegmentInfo>) {
    let rows = replica.rows();
    let Some(history) = rows.history(history) else { return Default::default() };
    let unsealed = history.unsealed().map(|(_, run)| run.rows.unsorted());
    (unsealed.collect(), history.sealed.values().map(|run| run.segment.clone()).collect())
}
