//! Records the replacements of a load that were not committed with its withdrawal.

use lineate_ledger::{
    Record,
    record::{Assertion, Kind},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, Name};

use super::ledger_state::erasable;
use crate::{
    LoadId, Position, Result,
    command::Reply,
    level::Level,
    meta::{Meta, unrecorded},
};

const REPLACEMENT: &str = "replacement";

impl Meta {
    /// `note` is the commitment to the text that names the replacing loads.
    pub(crate) fn record_replacement(
        &mut self,
        at: Position,
        agent: Hash,
        load: Hash,
        note: Hash,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.check_level(Level::SHARES, "recording a replacement")?;
        self.record_of_kind(&load, Kind::Load, "load")?;
        let record = Record::Assertion(Assertion {
            project: self.ledger.project_of(&load).ok_or_else(|| unrecorded(format!("load {load}")))?,
            about: load,
            predicate: Name::new(REPLACEMENT).expect("invariant: lowercase letters are a name"),
            value: Some(erasable(note)),
            replaces: None,
            principal: erasable(agent),
            foreign: None,
            review: None,
        });
        Ok(Reply::Recorded { record: self.ledger.append(&record, at.commit_time, batch)? })
    }

    /// The assertions that name replacements of a load, in any version of its view.
    ///
    /// # Errors
    /// There is no such load, or a record is damaged.
    pub fn replacement_records(&self, id: LoadId) -> Result<Vec<Hash>> {
        let mut records = Vec::new();
        for (_, load) in self.loads_with(id)? {
            for (entry, assertion) in self.ledger.assertions_about(&load.record)? {
                if assertion.predicate.as_str() == REPLACEMENT {
                    records.push(entry.record);
                }
            }
        }
        Ok(records)
    }
}
