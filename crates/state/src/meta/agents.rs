//! Registers agents, and creates the first record of the ledger, which commits to the secret that identifies
//! principals.

use lineate_ledger::{
    Record,
    record::{Algorithms, Genesis},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, Hasher};
use minicbor::bytes::ByteArray;

use super::{Meta, layout, ledger::ledger_state::erasable};
use crate::{Error, Position, Refusal, Result};

/// Returns the tag of a principal, which identifies it without its name. It can only be computed with the secret of the
/// store, and is deleted when the name is erased.
pub fn agent_tag(secret: &[u8; 32], name: &str) -> Hash {
    let mut hasher = Hasher::new_keyed(secret);
    hasher.update(name.as_bytes());
    Hash::finish(&hasher)
}

impl Meta {
    /// Adds the first record of the ledger. It names the key that signs checkpoints, if there is one.
    pub(crate) fn create_genesis(
        &mut self,
        at: Position,
        identity: [u8; 16],
        signing_key: Option<ByteArray<32>>,
        secret: Hash,
        batch: &mut KvBatch,
    ) -> Result<()> {
        if self.ledger.size() > 0 {
            return Err(Error::Conflict("the ledger already has its first record".into()));
        }
        let genesis = Genesis {
            identity,
            algorithms: Algorithms::Blake3Sha256,
            secret: erasable(secret),
            previous: None,
            signing_key,
        };
        self.ledger.append(&Record::Genesis(genesis), at.commit_time, batch).map(|_| ())
    }

    /// Registers an agent, unless the principal already has one.
    pub(crate) fn register_agent(&mut self, tag: Hash, agent: Hash, batch: &mut KvBatch) -> Result<()> {
        if let Some(known) = self.agents.get(&tag) {
            return Err(Refusal::AgentExists { agent: *known }.into());
        }
        self.agents.insert(tag, agent);
        batch.put(layout::agent(&tag), agent.as_bytes().to_vec());
        Ok(())
    }
}
