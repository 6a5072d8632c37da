//! Records that the explanation of a prediction was exported.

use lineate_ledger::{
    Record,
    record::{Assertion, Kind},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, Name};

use super::ledger_state::erasable;
use crate::{
    Position, Result,
    command::Reply,
    level::Level,
    meta::{Meta, unrecorded},
};

impl Meta {
    /// `hash` is the commitment to the text with the salted hash of the explanation.
    pub(crate) fn record_explanation(
        &mut self,
        at: Position,
        agent: Hash,
        model: Hash,
        hash: Hash,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.check_level(Level::GOVERNANCE, "recording an explanation")?;
        self.record_of_kind(&model, Kind::Model, "model")?;
        let record = Record::Assertion(Assertion {
            project: self.ledger.project_of(&model).ok_or_else(|| unrecorded(format!("model {model}")))?,
            about: model,
            predicate: Name::new(Assertion::EXPLANATION).expect("invariant: lowercase letters are a name"),
            value: Some(erasable(hash)),
            replaces: None,
            principal: erasable(agent),
            foreign: None,
            review: None,
        });
        Ok(Reply::Recorded { record: self.ledger.append(&record, at.commit_time, batch)? })
    }
}
