//! Erasures of the rows of entity keys (`docs/design/erasure-and-backup.md#erasing-rows`).
//!
//! A key is only known by its tag. Invariants:
//! - a command that writes rows is refused if an erasure began after it was made, because its writer left out rows by an earlier state;
//! - an erasure stays known after it is done, so that rows of that time are not written again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Hash, Hasher, HistoryId, Name, TimestampUs, limits};
use minicbor::{Decode, Encode};

use super::{
    ErasedPeriod, Exclusion, ExclusionState, ReadLog, Rows, SealedRun, erased_periods::StoredErasedRows,
    erasure_requests::ErasureRequests, layout, layout::Numbers,
};
use crate::{
    Error, Position, PreparedWrite, Refusal, Result, codec,
    command::{ErasedSegment, HistoryErasure},
    scan::scan_kind,
};

const CONTEXT: &str = "lineate 2026 erased keys v1";

/// Returns the tags of the keys of an entity. They can only be computed with the secret of the store.
#[derive(Debug, Clone)]
pub struct KeyTags(Hasher);

impl KeyTags {
    /// The tags of an entity's keys.
    pub fn of_entity(secret: &[u8; 32], project: &Name, entity: &Name) -> Self {
        let mut hasher = Hasher::new_keyed(Hash::in_domain(CONTEXT, secret).as_bytes());
        hasher.update(format!("{project}/{entity}/").as_bytes());
        Self(hasher)
    }

    /// Returns the tag of a key, given in the encoding of entity keys.
    pub fn of(&self, key: &[u8]) -> Hash {
        let mut hasher = self.0.clone();
        hasher.update(key);
        Hash::finish(&hasher)
    }
}

/// An erasure of the rows of some keys.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RowErasure {
    /// The tags of the keys, each with the time of its erasure. Rows with a later event time can be written again.
    #[n(0)]
    pub keys: BTreeMap<Hash, TimestampUs>,
    /// The commit time at which it began. All earlier rows of the keys are erased.
    #[n(1)]
    pub began: TimestampUs,
    /// The agent that asked for it.
    #[n(2)]
    pub agent: Hash,
    /// The commitment to the order or the reason.
    #[n(3)]
    pub order: Hash,
    /// The commit time from which no segment had such rows.
    #[n(4)]
    pub rows_gone: Option<TimestampUs>,
    /// Whether the training sets do not have such rows either.
    #[n(5)]
    pub is_done: bool,
}

impl RowErasure {
    /// The only tag of a placeholder: an erasure without keys, which ends in place of one that waits for lost segments.
    pub const NO_KEY: Hash = Hash::from_bytes([0; 32]);

    /// Returns which rows of a key it erases. `None` if none.
    pub fn key(&self, tag: &Hash) -> Option<ErasedKey> {
        self.keys.get(tag).map(|until| ErasedKey { until: *until, began: self.began, is_for_good: false })
    }
}

/// Which rows of a key are erased.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErasedKey {
    /// The time of the erasure.
    pub until: TimestampUs,
    /// The commit time at which it began.
    pub began: TimestampUs,
    /// Whether the key is kept out at all times, until it is admitted again.
    pub is_for_good: bool,
}

impl ErasedKey {
    /// Whether a stored row is erased.
    pub fn covers(&self, event_time: TimestampUs, commit_time: TimestampUs) -> bool {
        commit_time <= self.began || self.covers_late(event_time)
    }

    /// Whether a row must not be written any more.
    pub fn covers_late(&self, event_time: TimestampUs) -> bool {
        self.is_for_good || event_time <= self.until
    }

    /// Whether an event with this created time was known before the erasure. It is then an old one, whatever its event time.
    pub fn follows(&self, created_time: TimestampUs) -> bool {
        created_time < self.until
    }
}

/// All erasures of rows, by their numbers, which start at 1.
#[derive(Debug, Clone, Default)]
pub struct RowErasures {
    /// Shared, like `keys`: the task that erases holds the earlier state, so each of its steps copies this struct.
    erasures: BTreeMap<u64, Arc<RowErasure>>,
    /// All keys of the erasures, by their tags. Derived from `erasures` and `exclusions`.
    keys: Arc<BTreeMap<Hash, ErasedKey>>,
    /// See [`Self::last_placeholder`]. Derived, too.
    last_placeholder: u64,
    /// Shared, so that a step of an erasure does not copy them.
    pub(super) requests: Arc<ErasureRequests>,
    /// The keys that were ever to be erased for good, by their tags. Shared, too.
    exclusions: Arc<BTreeMap<Hash, Exclusion>>,
}

impl RowErasures {
    /// The number of erasures. It is also the number of the last one.
    pub fn begun(&self) -> u64 {
        self.erasures.len() as u64
    }

    /// A counter that is incremented when an erasure begins, and when its rows are gone from all segments.
    pub fn changes(&self) -> u64 {
        self.begun() + self.erasures.values().filter(|erasure| erasure.rows_gone.is_some()).count() as u64
    }

    /// The number of the last [placeholder](RowErasure::NO_KEY), or 0. Copies of segments from before it can have erased rows, although
    /// the segments were not replaced.
    pub fn last_placeholder(&self) -> u64 {
        self.last_placeholder
    }

    /// The requests to erase rows before a deadline.
    pub fn requests(&self) -> &ErasureRequests {
        &self.requests
    }

    /// The state of a key, if it was ever to be erased for good.
    pub fn exclusion(&self, tag: &Hash) -> Option<&Exclusion> {
        self.exclusions.get(tag)
    }

    /// All keys that were ever to be erased for good.
    pub fn exclusions(&self) -> impl Iterator<Item = &Exclusion> {
        self.exclusions.values()
    }

    /// Call it after the erasures of the key were inserted.
    pub(super) fn insert_exclusion(&mut self, exclusion: Exclusion) {
        if let Some(key) = Arc::make_mut(&mut self.keys).get_mut(&exclusion.tag) {
            key.is_for_good = exclusion.state == ExclusionState::KeptOut;
        }
        Arc::make_mut(&mut self.exclusions).insert(exclusion.tag, exclusion);
    }

    /// Returns an erasure.
    pub fn get(&self, erasure: u64) -> Option<&RowErasure> {
        self.erasures.get(&erasure).map(Arc::as_ref)
    }

    /// The erasures that are not done, oldest first.
    pub fn unfinished(&self) -> impl Iterator<Item = (u64, &RowErasure)> {
        self.erasures
            .iter()
            .filter(|(_, erasure)| !erasure.is_done)
            .map(|(number, erasure)| (*number, erasure.as_ref()))
    }

    /// Returns which rows of a key are erased by any erasure. `None` if none are.
    pub fn key(&self, tag: &Hash) -> Option<&ErasedKey> {
        self.keys.get(tag)
    }

    /// The tags of all keys with erased rows.
    pub fn keys(&self) -> impl Iterator<Item = (&Hash, &ErasedKey)> {
        self.keys.iter()
    }

    pub(super) fn insert(&mut self, number: u64, erasure: RowErasure) {
        for (tag, until) in &erasure.keys {
            let erased = ErasedKey { until: *until, began: erasure.began, is_for_good: false };
            if self.keys.get(tag).is_some_and(|key| key.until >= erased.until && key.began >= erased.began) {
                continue;
            }
            let key = Arc::make_mut(&mut self.keys).entry(*tag).or_insert(erased);
            key.until = key.until.max(erased.until);
            key.began = key.began.max(erased.began);
        }
        if erasure.keys.keys().all(|tag| *tag == RowErasure::NO_KEY) {
            self.last_placeholder = self.last_placeholder.max(number);
        }
        self.erasures.insert(number, Arc::new(erasure));
    }

    /// Checks that a command was built with all erasures known.
    ///
    /// # Errors
    /// [`Refusal::RowsErased`] if it did not.
    pub(crate) fn check_begun(&self, known: u64) -> Result<()> {
        if known == self.begun() { Ok(()) } else { Err(Refusal::RowsErased.into()) }
    }

    /// Checks that the rows of no erasure have gone since a command was made. `known` is [`Self::changes`] at that time.
    ///
    /// # Errors
    /// [`Refusal::RowsErased`] if some have.
    pub(crate) fn check_changes(&self, known: u64) -> Result<()> {
        if known == self.changes() { Ok(()) } else { Err(Refusal::RowsErased.into()) }
    }
}

/// The last erasure of rows in a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ErasedRows {
    /// Its commit time.
    #[n(0)]
    pub at: TimestampUs,
    /// The manifest number for the next sealed run at that time, because the segments with the last numbers may be gone.
    #[n(1)]
    pub(super) next_sealed: u64,
}

impl Rows {
    /// All erasures of rows. They can be kept without a lock.
    pub fn erasures(&self) -> &Arc<RowErasures> {
        &self.erasures
    }

    /// Checks that all views of a write exist, that its writer knew all erasures, and that it has no history for a live view.
    pub(crate) fn check_write(&self, write: &PreparedWrite) -> Result<()> {
        // In the order in which other nodes find the errors. They prepare the rows with the views first.
        write.parts.iter().try_for_each(|part| self.schema(part.view).map(|_| ()))?;
        self.erasures.check_begun(write.erasures)?;
        write.parts.iter().try_for_each(|part| self.check_timing(part.view, part.timing))
    }

    /// Begins an erasure. Returns its number.
    pub(crate) fn begin_erasure(&mut self, erasure: RowErasure, batch: &mut KvBatch) -> Result<u64> {
        check_key_count(erasure.keys.len())?;
        let number = self.erasures.begun() + 1;
        self.put_erasure(number, erasure, batch);
        Ok(number)
    }

    /// Changes an erasure, if it exists.
    pub(crate) fn change_erasure(
        &mut self,
        number: u64,
        change: impl FnOnce(&mut RowErasure),
        batch: &mut KvBatch,
    ) {
        if let Some(mut erasure) = self.erasures.get(number).cloned() {
            change(&mut erasure);
            self.put_erasure(number, erasure, batch);
        }
    }

    fn put_erasure(&mut self, number: u64, erasure: RowErasure, batch: &mut KvBatch) {
        batch.put(layout::row_erasure(number), codec::encode(&erasure));
        Arc::make_mut(&mut self.erasures).insert(number, erasure);
    }

    /// Checks a replacement of segments by those without the erased rows. Returns the erasure.
    ///
    /// # Errors
    /// The manifest has other segments, or the numbers of rows do not match.
    pub(crate) fn check_history_erasure(&self, step: &HistoryErasure) -> Result<RowErasure> {
        let HistoryErasure { erasure, history: id, inputs, outputs, records, .. } = step;
        let sealed = self.history(*id).map(|history| &history.sealed);
        let rows_of = |input: &ErasedSegment| {
            let SealedRun { segment, .. } = sealed?.get(&input.number)?;
            ((segment.segment, segment.key_index) == (input.segment, input.key_index)).then_some(segment.rows)
        };
        let numbers: BTreeSet<u64> = inputs.iter().map(|input| input.number).collect();
        let before: Option<u64> = inputs.iter().map(rows_of).sum();
        let before = before.filter(|_| !inputs.is_empty() && numbers.len() == inputs.len());
        let before = before.ok_or(Refusal::SegmentsReplaced { history: *id })?;
        let (after, erased): (u64, u64) =
            (outputs.iter().map(|output| output.rows).sum(), records.values().sum());
        // A copy of events has no records: those of its original name the rows. Nor has a log of reads.
        let fits = match self.copies.contains_key(id) || ReadLog::owns(*id) {
            true => records.is_empty() && after < before,
            false => erased > 0 && after + erased == before,
        };
        if !fits {
            return Err(Error::Conflict(format!(
                "rows of history {id} cannot be erased: of {before} rows, the new segments have {after}, and {erased} are named"
            )));
        }
        self.erasures.get(*erasure).cloned().ok_or_else(|| no_erasure(*erasure))
    }

    /// Replaces segments by those without the erased rows. The command was checked by [`Self::check_history_erasure`].
    pub(crate) fn erase(&mut self, at: Position, step: HistoryErasure, batch: &mut KvBatch) {
        let HistoryErasure { erasure, history: id, inputs, outputs, of_other_keys, .. } = step;
        for segment in outputs {
            self.add(id, SealedRun { segment, load: None }, batch);
        }
        let Some(history) = self.histories.get_mut(&id) else { return };
        let erased = ErasedRows { at: at.commit_time, next_sealed: history.next_sealed() };
        let period = of_other_keys.map(|rows| ErasedPeriod { erasure: Some(erasure), at: erased.at, rows });
        let periods = period.map(|period| history.erased_periods_with(period));
        let stored = StoredErasedRows { at: erased.at, next_sealed: erased.next_sealed, periods };
        batch.put(layout::erased(id), codec::encode(&stored));
        history.erased_periods = stored.periods;
        history.erased = Some(erased);
        self.remove_segments(id, inputs.into_iter().map(|input| input.number), batch);
        self.generation += 1;
    }

    /// Restores the stored erasures.
    pub(super) fn restore_erasures(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        let erasures = Arc::make_mut(&mut self.erasures);
        scan_kind(kv, tree, layout::ROW_ERASURE, |key, value| {
            erasures.insert(Numbers(key).u64()?, codec::decode("erasure of rows", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::EXCLUSION, |_, value| {
            erasures.insert_exclusion(codec::decode("key that was erased for good", value)?);
            Ok(())
        })?;
        let requests = Arc::make_mut(&mut erasures.requests);
        scan_kind(kv, tree, layout::ERASURE_REQUEST, |key, value| {
            requests.insert(Numbers(key).u64()?, codec::decode("request to erase rows", value)?);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::ERASED, |key, value| {
            let history = Numbers(key).history()?;
            let stored: StoredErasedRows = codec::decode("erasure in a history", value)?;
            let history = self.histories.entry(history).or_default();
            history.erased = Some(ErasedRows { at: stored.at, next_sealed: stored.next_sealed });
            history.erased_periods = stored.periods;
            Ok(())
        })
    }

    /// Forgets the last erasure in a history that was removed.
    pub(super) fn forget_erased(&mut self, id: HistoryId, batch: &mut KvBatch) {
        if let Some(history) = self.histories.get_mut(&id)
            && history.erased.take().is_some()
        {
            history.erased_periods = None;
            batch.delete(layout::erased(id));
        }
    }
}

/// Checks that one erasure can have so many keys.
pub(crate) fn check_key_count(keys: usize) -> Result<()> {
    if keys == 0 || keys > limits::ERASED_KEYS {
        return Err(Error::Invalid(format!(
            "an erasure has 1 to {} entity keys, not {keys}; use several commands",
            limits::ERASED_KEYS
        )));
    }
    Ok(())
}

/// The error for an erasure that never began.
pub(crate) fn no_erasure(erasure: u64) -> Error {
    Error::NotFound { what: "erasure".into(), name: erasure.to_string(), hint: String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn erasure(tag: &Hash, time: i64) -> RowErasure {
        RowErasure {
            keys: [(*tag, TimestampUs(time))].into(),
            began: TimestampUs(time + 5),
            agent: Hash::of(b"agent"),
            order: Hash::of(b"order"),
            rows_gone: None,
            is_done: false,
        }
    }

    #[test]
    fn tags_depend_on_secret_entity_and_key() {
        let name = |text: &str| text.parse::<Name>().expect("a name");
        let tags = |secret: u8, project: &str, entity: &str| {
            KeyTags::of_entity(&[secret; 32], &name(project), &name(entity))
        };
        let tag = tags(1, "p", "e").of(b"k");
        assert_eq!(tag, tags(1, "p", "e").of(b"k"));
        let others = [tags(2, "p", "e").of(b"k"), tags(1, "q", "e").of(b"k"), tags(1, "p", "f").of(b"k")];
        assert!(!others.contains(&tag) && tags(1, "p", "e").of(b"l") != tag);
    }

    #[test]
    fn a_later_step_of_an_erasure_copies_no_keys() {
        let tag = Hash::of(b"tag");
        let mut erasures = RowErasures::default();
        erasures.insert(1, erasure(&tag, 100));
        let held = erasures.clone();
        erasures.insert(1, RowErasure { is_done: true, ..erasure(&tag, 100) });
        assert!(Arc::ptr_eq(&held.keys, &erasures.keys));
        assert_eq!((held.unfinished().count(), erasures.unfinished().count()), (1, 0));
    }

    #[test]
    fn the_last_erasure_of_a_key_counts() {
        let tag = Hash::of(b"tag");
        let mut erasures = RowErasures::default();
        erasures.insert(1, erasure(&tag, 100));
        erasures.insert(2, erasure(&tag, 50));
        let key = erasures.key(&tag).expect("is erased");
        assert_eq!(*key, ErasedKey { until: TimestampUs(100), began: TimestampUs(105), is_for_good: false });
        assert!(key.covers(TimestampUs(900), TimestampUs(105)), "a row from before the erasure");
        assert!(key.covers(TimestampUs(100), TimestampUs(106)) && key.covers_late(TimestampUs(100)));
        assert!(!key.covers(TimestampUs(101), TimestampUs(106)), "the person is back");
        assert_eq!(erasures.key(&Hash::of(b"another")), None);
    }
}
