//! Records the hashes of the rows that erasures leave of loads and sealed runs (`docs/design/erasure-and-backup.md#hashes-of-the-remaining-rows`).
//!
//! Invariant: unless a row table lists it, a load or sealed run has at most one hash that is not erased, and it covers no erased row.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Record,
    graph::{At, Direction},
    record::{Assertion, Kind, Role},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, HistoryId, Name};

use crate::{
    Error, Position, Result,
    command::{HistoryErasure, RemainingRows},
    level::Level,
    meta::{Meta, ledger::ledger_state::erasable},
    rows::RowErasure,
};

/// The hash of the rows that a load or sealed run has now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowsHash {
    /// The commitment to it: that of the record, or of the last assertion about its remaining rows.
    Sealed(Commitment),
    /// It was erased, and nothing has replaced it.
    Erased,
    /// An erasure found that the rows did not match it. They never get another one.
    Changed,
}

impl Meta {
    /// Returns the hash of the rows that a load or sealed run has now.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub fn hash_of_rows(&self, id: &Hash) -> Result<RowsHash> {
        let sealed = match self.last_about_rows(id)? {
            Some((_, last)) if last.is_hash_of_rows() => last.value,
            Some(_) => return Ok(RowsHash::Changed),
            None => self.ledger.record(id)?.as_ref().and_then(Record::hashes),
        };
        let sealed = sealed.filter(|sealed| !self.ledger.erased().contains(sealed));
        Ok(sealed.map_or(RowsHash::Erased, RowsHash::Sealed))
    }

    /// Returns how many rows of a load or sealed run were not erased.
    pub fn remaining_rows(&self, id: &Hash) -> u64 {
        let recorded = self.ledger.graph().node(*id).and_then(|node| node.rows);
        recorded.unwrap_or_default().saturating_sub(self.erased_rows(id))
    }

    /// Whether an operator has recorded a hash of a load or sealed run without comparing its rows.
    pub fn was_rehashed(&self, id: &Hash) -> bool {
        let graph = self.ledger.graph();
        let mut nodes = graph.assertions_about(id).filter_map(|entry| graph.node(entry.record));
        nodes.any(|node| node.detail.as_deref() == Some(Assertion::UNVERIFIED_ROWS))
    }

    /// Returns the records of the wanted loads and sealed runs, by history.
    pub fn records_by_history(
        &self,
        is_wanted: impl Fn(HistoryId, &Hash) -> bool,
    ) -> BTreeMap<HistoryId, Vec<Hash>> {
        let loads = self.loads.values().map(|load| (load.history, load.record));
        let seals = self.seals.iter().map(|(run, (record, _))| (run.history, *record));
        let mut found: BTreeMap<HistoryId, Vec<Hash>> = BTreeMap::new();
        for (history, record) in loads.chain(seals).filter(|(history, record)| is_wanted(*history, record)) {
            found.entry(history).or_default().push(record);
        }
        found
    }

    /// Returns the loads and sealed runs that a training set has read, without those that they were made from.
    pub fn rows_read_by(&self, dataset: Hash) -> BTreeSet<Hash> {
        let (mut unvisited, mut found) = (vec![dataset], BTreeSet::new());
        while let Some(id) = unvisited.pop() {
            let edges = self.ledger.graph().edges(id, Direction::Up, At::Newest);
            for edge in edges.filter(|edge| matches!(edge.role, Role::WasDerivedFrom | Role::HadMember)) {
                match self.ledger.entry(&edge.target).map(|entry| entry.kind) {
                    Some(Kind::Collection) => unvisited.push(edge.target),
                    Some(Kind::Load | Kind::Seal) => found.extend([edge.target]),
                    _ => {}
                }
            }
        }
        found
    }

    /// Records that loads and sealed runs have lost rows, erases their hashes, and records those of the remaining rows.
    ///
    /// # Errors
    /// The numbers of rows do not match, or the blobs with the hashes have changed since they were read. Then nothing is changed.
    pub(crate) fn erase_from_history(
        &mut self,
        at: Position,
        erasure: &RowErasure,
        step: &HistoryErasure,
        batch: &mut KvBatch,
    ) -> Result<()> {
        let remaining = step.remaining.as_deref().unwrap_or_default();
        let assertions = self.check_remaining(erasure.agent, remaining, |one| {
            let left = self.remaining_rows(&one.record).checked_sub(*step.records.get(&one.record)?);
            match one.rows {
                None => Some(Assertion::CHANGED_ROWS),
                rows => (rows == left).then_some(Assertion::REMAINING_ROWS),
            }
        })?;
        self.replace_row_table(at, erasure.agent, step.history, step.table.as_ref(), batch)?;
        self.record_erased_rows(at, erasure, &step.records, &step.rewritten, batch)?;
        assertions.iter().try_for_each(|record| self.ledger.append(record, at.commit_time, batch).map(drop))
    }

    /// Records hashes of rows that erasures have left without one.
    ///
    /// # Errors
    /// Some of the rows have a hash, or were erased since they were hashed. Then nothing is changed.
    pub(crate) fn rehash(
        &mut self,
        at: Position,
        agent: Hash,
        remaining: &[RemainingRows],
        batch: &mut KvBatch,
    ) -> Result<()> {
        let mut unhashed = BTreeSet::new();
        for RemainingRows { record, .. } in remaining {
            if self.erased_rows(record) > 0 && self.hash_of_rows(record)? == RowsHash::Erased {
                unhashed.insert(*record);
            }
        }
        let assertions = self.check_remaining(agent, remaining, |one| {
            let fits = unhashed.contains(&one.record) && one.rows == Some(self.remaining_rows(&one.record));
            fits.then_some(Assertion::UNVERIFIED_ROWS)
        })?;
        assertions.iter().try_for_each(|record| self.ledger.append(record, at.commit_time, batch).map(drop))
    }

    /// Returns the assertions about remaining rows. `predicate` has none for those that do not fit the state.
    fn check_remaining(
        &self,
        agent: Hash,
        remaining: &[RemainingRows],
        predicate: impl Fn(&RemainingRows) -> Option<&'static str>,
    ) -> Result<Vec<Record>> {
        let mut seen = BTreeSet::new();
        let assertion = |one: &RemainingRows| {
            self.check_level(Level::REMAINING_ROWS, "a hash of the remaining rows")?;
            let kind = self.ledger.entry(&one.record).map(|entry| entry.kind);
            let is_new = matches!(kind, Some(Kind::Load | Kind::Seal)) && seen.insert(one.record);
            let predicate = predicate(one).filter(|_| is_new).ok_or_else(|| {
                Error::Conflict(format!(
                    "the rows of {} or their hash changed while they were hashed; run the command again",
                    one.record
                ))
            })?;
            Ok(Record::Assertion(Assertion {
                project: self.project_of(&one.record)?,
                about: one.record,
                predicate: Name::new(predicate).expect("invariant: every predicate about rows is a name"),
                value: Some(erasable(one.text)),
                replaces: self.last_about_rows(&one.record)?.map(|(id, _)| id),
                principal: erasable(agent),
                foreign: None,
                review: None,
            }))
        };
        remaining.iter().map(assertion).collect()
    }

    /// The last assertion about the remaining rows of a record, with its id.
    fn last_about_rows(&self, id: &Hash) -> Result<Option<(Hash, Assertion)>> {
        let graph = self.ledger.graph();
        let predicates = [Assertion::REMAINING_ROWS, Assertion::UNVERIFIED_ROWS, Assertion::CHANGED_ROWS];
        let nodes = graph.assertions_about(id).filter_map(|entry| graph.node(entry.record));
        let last =
            nodes.filter(|node| node.detail.as_deref().is_some_and(|said| predicates.contains(&said))).last();
        let Some(last) = last else { return Ok(None) };
        Ok(match self.ledger.record(&last.id)? {
            Some(Record::Assertion(assertion)) => Some((last.id, assertion)),
            _ => None,
        })
    }
}
