//! Erases keys for good, and admits them again (`docs/design/erasure-and-backup.md#erasures-for-good`).

use lineate_replica::system;
use lineate_state::{
    command::{Command, Reply, RowErasureStep},
    rows::Exclusion,
};
use lineate_types::{Hash, Requester, limits};

use super::erasures::ErasuresHandle;
use crate::{Error, Result, api::EntityKeys};

/// The keys in one command of a restore. Each has two names beside its tag.
const RESTORED_AT_ONCE: usize = limits::ERASED_KEYS / 16;

impl ErasuresHandle<'_> {
    /// Begins an erasure that keeps its keys out until they are admitted, and returns its number. The caller holds the turn of the eraser.
    ///
    /// # Errors
    /// This node does not lead, or there are too many keys.
    pub async fn begin_for_good(self, requester: &Requester, keys: &EntityKeys, order: &str) -> Result<u64> {
        let keys = self.tags_of(keys).await?;
        match self
            .propose_step(requester, order, |order| RowErasureStep::BeginForGood { keys, order })
            .await?
        {
            Reply::RowErasureBegun { erasure } => Ok(erasure),
            other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
        }
    }

    /// Lets new rows of keys in again that were erased for good. Returns the record.
    ///
    /// # Errors
    /// This node does not lead, or a key is not kept out.
    pub async fn admit(self, requester: &Requester, keys: &EntityKeys, order: &str) -> Result<Hash> {
        let keys = self.tags_of(keys).await?;
        match self.propose_step(requester, order, |order| RowErasureStep::Admit { keys, order }).await? {
            Reply::Recorded { record } => Ok(record),
            other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
        }
    }

    /// Gives the keys of a restored store the states that they got later. Call it after the later erasures were repeated.
    ///
    /// # Errors
    /// A write fails.
    pub async fn exclude_again(self, mut listed: Vec<Exclusion>) -> Result<()> {
        let replica = &self.node.inner.replica;
        let known = replica.rows().erasures().clone();
        listed.retain(|key| known.exclusion(&key.tag).is_none_or(|known| known.changed < key.changed));
        for keys in listed.chunks(RESTORED_AT_ONCE) {
            let command = Command::EraseRows(RowErasureStep::ExcludeAgain(keys.to_vec()));
            replica.commands.propose(&system(), None, command).await?;
        }
        Ok(())
    }

    /// How many of some keys are kept out now. Blocks.
    ///
    /// # Errors
    /// The secret of the store cannot be read at the moment.
    pub fn count_kept_out(self, keys: &EntityKeys) -> Result<u64> {
        let (erased, mut count) = (self.read_erased_keys()?, 0);
        for ((project, entity), keys) in keys {
            let of_entity = erased.of_entity(project, entity);
            let found = keys.iter().filter_map(|key| of_entity.get(key.as_bytes()));
            count += found.filter(|erased| erased.is_for_good).count() as u64;
        }
        Ok(count)
    }
}
