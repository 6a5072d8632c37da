//! Records requests to erase rows before a deadline, and begins their sweeps (`docs/design/erasure-and-backup.md#sweeps`).

use std::collections::{BTreeMap, BTreeSet};

use lineate_replica::system;
use lineate_state::{
    command::{Command, Reply, RowErasureStep, TagsByEntity},
    rows::WaitingKey,
};
use lineate_types::{DurationUs, Hash, Requester, TimestampUs};

use super::erasures::ErasuresHandle;
use crate::{
    Error, Result,
    api::{EntityKeys, ErasureTerm},
};

/// The order of a sweep. It serves all projects, so it must not quote the orders of its requests.
const SWEEP_ORDER: &str = "a sweep of the requests in system.erasures";
/// The order of a request that a restore repeats. A manifest has no erasable texts.
const RESTORED_ORDER: &str = "requested before this store was restored from a backup";

impl ErasuresHandle<'_> {
    /// Records keys for a sweep. Returns the record and the deadline; for a retry, those of the first attempt.
    ///
    /// # Errors
    /// This node does not lead, or there are too many keys.
    pub async fn request(
        self,
        requester: &Requester,
        keys: &EntityKeys,
        order: &str,
        within: DurationUs,
        term: ErasureTerm,
    ) -> Result<(Hash, TimestampUs)> {
        let replica = &self.node.inner.replica;
        let keys = self.tags_of(keys).await?;
        let step = move |order| match term {
            ErasureTerm::Ordinary => RowErasureStep::Request { keys, order, within, requested: None },
            ErasureTerm::ForGood => RowErasureStep::RequestForGood { keys, order, within },
        };
        let reply = self.propose_step(requester, order, step).await?;
        let erasures = replica.rows().erasures().clone();
        if let Reply::Recorded { record } = &reply
            && let Some((_, made)) =
                erasures.requests().starting_at(0).rfind(|(_, one)| one.record == *record)
        {
            return Ok((*record, made.deadline));
        }
        Err(Error::Internal(format!("unexpected reply {reply:?}")))
    }

    /// Repeats the requests that a restored store lacks. Call it after the later erasures were repeated. Returns the number of keys that
    /// wait afterwards.
    ///
    /// # Errors
    /// A write fails.
    pub async fn request_again(self, listed: BTreeSet<WaitingKey>) -> Result<usize> {
        let replica = &self.node.inner.replica;
        let mut missing: BTreeMap<(TimestampUs, TimestampUs), TagsByEntity> = BTreeMap::new();
        {
            let rows = replica.rows();
            let known = rows.erasures().requests().waiting_keys();
            for key in listed.difference(&known) {
                // An earlier backup also lists keys that were swept since.
                if rows.erasures().key(&key.tag).is_none_or(|erased| erased.until < key.requested) {
                    let of_request = missing.entry((key.requested, key.deadline)).or_default();
                    of_request.entry((key.project.clone(), key.entity.clone())).or_default().insert(key.tag);
                }
            }
        }
        let requester = Requester::from(&system());
        for ((requested, deadline), keys) in missing {
            let within = DurationUs(deadline.0.saturating_sub(requested.0));
            let step =
                move |order| RowErasureStep::Request { keys, order, within, requested: Some(requested) };
            self.propose_step(&requester, RESTORED_ORDER, step).await?;
        }
        Ok(replica.rows().erasures().requests().waiting_keys().len())
    }

    /// Whether a waiting request needs its sweep now.
    pub fn is_sweep_due(self) -> bool {
        let next = self.node.inner.replica.rows().erasures().requests().next_sweep();
        next.is_some_and(|next| next <= self.node.time().now())
    }

    /// Begins a sweep if one is due. It is then completed like an interrupted erasure. The caller holds the turn of the eraser.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn begin_due_sweep(self) -> Result<()> {
        if self.is_sweep_due() {
            self.begin_sweep().await?;
        }
        Ok(())
    }

    /// Begins sweeps of all waiting requests, whether or not they are due. The caller holds the turn of the eraser.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn begin_all_sweeps(self) -> Result<()> {
        let waiting = || self.node.inner.replica.rows().erasures().requests().count_waiting();
        // Each sweep serves at least one request, so new ones cannot keep this going.
        for _ in 0..waiting() {
            if waiting() == 0 {
                break;
            }
            self.begin_sweep().await?;
        }
        Ok(())
    }

    async fn begin_sweep(self) -> Result<()> {
        let requester = Requester::from(&system());
        self.propose_step(&requester, SWEEP_ORDER, |order| RowErasureStep::Sweep { order }).await?;
        Ok(())
    }

    pub(super) async fn tags_of(self, keys: &EntityKeys) -> Result<TagsByEntity> {
        let mut tags = TagsByEntity::new();
        for ((project, entity), keys) in keys {
            let of_entity = self.node.inner.replica.key_tags(project, entity).await?;
            let tagged = keys.iter().map(|key| of_entity.of(key.as_bytes())).collect();
            tags.insert((project.clone(), entity.clone()), tagged);
        }
        Ok(tags)
    }

    /// Stores an order, and proposes the step that has the commitment to it.
    pub(super) async fn propose_step(
        self,
        requester: &Requester,
        order: &str,
        step: impl FnOnce(Hash) -> RowErasureStep,
    ) -> Result<Reply> {
        let replica = &self.node.inner.replica;
        let texts = replica.commands.store_texts(&requester.principal, &[order.as_bytes()]).await?;
        let [order] = *texts.commitments() else {
            return Err(Error::Internal("a text has no commitment".into()));
        };
        let command = Command::EraseRows(step(order));
        Ok(replica.commands.propose_with_texts(texts, requester.position, command).await?.reply)
    }
}
