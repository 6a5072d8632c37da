//! Chooses the key that signs checkpoints.

use lineate_ledger::{Record, record};
use lineate_storage::kv::KvBatch;
use lineate_types::Hash;

use super::ledger_state::erasable;
use crate::{
    Error, Position, Refusal, Result,
    command::{Reply, SigningKeyDraft},
    meta::Meta,
};

impl Meta {
    /// Records the key that signs checkpoints from now on. Its signature is verified by readers of the ledger, not here.
    pub(crate) fn use_signing_key(
        &mut self,
        at: Position,
        agent: Hash,
        draft: SigningKeyDraft,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let SigningKeyDraft { key, previous, signature } = draft;
        let current = self.ledger.signing_key();
        if current.map(|(record, _)| record) != previous {
            return Err(Refusal::SigningKeyChanged.into());
        }
        if current.is_some_and(|(_, current)| current == key) {
            return Err(Error::Conflict("this key already signs the checkpoints".into()));
        }
        let record = record::SigningKey { key, previous, signature, principal: erasable(agent) };
        let record = self.ledger.append(&Record::SigningKey(record), at.commit_time, batch)?;
        Ok(Reply::Recorded { record })
    }
}
