//! Maps principals to agents, the commitments to their names.
//!
//! A principal is the same agent on all nodes. The state finds the agent by a tag, which is a hash of the name with a
//! secret of the store. This secret is the salt of an erasable text that the first record of the ledger commits to.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use lineate_ledger::{Commitment, SealedText};
use lineate_state::{
    command::Command,
    meta::{agent_tag, import_tag},
};
use lineate_types::{ErrorKind, HasKind, Hash, Principal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::commands::CommandTexts;
use crate::{Error, Result, api::ForeignName, replica::Replica, replica::erasure::texts::blob_of};

/// Maps principals to agents. Clones share the state.
#[derive(Clone)]
pub(crate) struct Agents {
    /// `None` until it was read. A node reads it at the latest when it becomes the leader.
    secret: watch::Sender<Option<[u8; 32]>>,
    known: Arc<RwLock<Known>>,
}

/// Agents that were looked up while this node led.
#[derive(Default)]
struct Known {
    /// The term in which they were looked up. Between two terms of this node, another leader may have erased some.
    term: u64,
    by_name: BTreeMap<String, Hash>,
}

/// How long a request waits for a new leader to read the secret.
const SECRET_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Derives a secret from the commitment to the one that was lost.
const LOST_SECRET_DOMAIN: &str = "lineate 2026 lost secret of a store v1";

/// The interval at which a node that is not prepared to lead checks whether it leads.
const LEADING_PAUSE: Duration = Duration::from_millis(50);

impl Default for Agents {
    fn default() -> Self {
        Self { secret: watch::Sender::new(None), known: Arc::default() }
    }
}

impl Agents {
    /// Returns the agent of a principal if it was looked up in this term.
    pub(crate) fn get(&self, principal: &Principal, term: u64) -> Option<Hash> {
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        known.by_name.get(&principal.0).copied().filter(|_| known.term == term)
    }

    /// Notes an agent that was looked up in a term.
    pub(super) fn learn(&self, principal: &Principal, agent: Hash, term: u64) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        if known.term != term {
            *known = Known { term, by_name: BTreeMap::new() };
        }
        known.by_name.insert(principal.0.clone(), agent);
    }

    /// Returns the tag of a principal.
    ///
    /// # Errors
    /// This node is not the leader, or has only just become it.
    pub(super) async fn tag(&self, principal: &Principal) -> Result<Hash> {
        Ok(agent_tag(&self.secret().await?, &principal.0))
    }

    /// Returns the secret of the store.
    ///
    /// # Errors
    /// This node is not the leader, or has only just become it.
    pub(crate) async fn secret(&self) -> Result<[u8; 32]> {
        let mut secret = self.secret.subscribe();
        let known = tokio::time::timeout(SECRET_READ_TIMEOUT, secret.wait_for(Option::is_some)).await;
        let known = known.ok().and_then(|known| known.ok().and_then(|secret| *secret));
        known.ok_or(Error::NotReady)
    }

    /// Removes erased agents. If their principals return, they become new agents.
    pub(crate) fn forget(&self, erased: &BTreeSet<Hash>) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        known.by_name.retain(|_, agent| !erased.contains(agent));
    }
}

impl Replica {
    /// Adds the first record to the ledger if it has none, with the key that signs checkpoints, and reads the secret of the store. To be
    /// called when this node leads and has applied the log, before it serves as the leader.
    ///
    /// # Errors
    /// Returns an error if the record cannot be committed, or if the secret cannot be read at the moment.
    pub async fn initialize_ledger(&self, store: Uuid, signing_key: Option<[u8; 32]>) -> Result<()> {
        if self.meta().ledger().size() == 0 {
            let texts = self.commands.texts().store(&[b""]).await?;
            let [secret] = texts.commitments[..] else {
                return Err(Error::Internal("a text has no commitment".into()));
            };
            let signing_key = signing_key.map(Into::into);
            let found = Command::CreateGenesis { identity: store.into_bytes(), signing_key };
            self.commands.propose_with_texts(CommandTexts::new(secret, texts), None, found).await?;
        }
        let replica = self.clone();
        let secret = tokio::task::spawn_blocking(move || replica.secret()).await??;
        self.commands.agents.secret.send_replace(Some(secret));
        Ok(())
    }

    /// Prepares a node of a cluster for leading, whenever it begins to: a leader needs the secret of the store, and the first
    /// one adds the first record to the ledger. Runs until the secret is known, or the node stops.
    pub async fn prepare_to_lead(self, store: Uuid, signing_key: Option<[u8; 32]>, stop: CancellationToken) {
        while self.commands.agents.secret.borrow().is_none() {
            self.read_secret_ahead().await;
            // Only a leader that has applied the log answers a read.
            if self.leads() && self.commands.read().await.is_ok() {
                match self.initialize_ledger(store, signing_key).await {
                    Ok(()) => return,
                    Err(error) => tracing::warn!(%error, "not ready to lead yet, will retry"),
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(LEADING_PAUSE) => {}
            }
        }
    }

    /// Reads the secret of the store if it is on this node. So most nodes know it before they lead.
    async fn read_secret_ahead(&self) {
        let genesis = self.meta().ledger().genesis().map(|genesis| genesis.secret);
        let Some(secret) = genesis else { return };
        let replica = self.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let blob = replica.meta().texts().blob_of(&secret.0).ok()??;
            // A leader also looks for it on the other nodes.
            replica.blobs.open_here(&blob).ok()?;
            replica.open_erasable(secret).ok()?.map(|erasable| *erasable.salt())
        });
        if let Ok(Some(secret)) = reading.await {
            self.commands.agents.secret.send_replace(Some(secret));
        }
    }

    /// Returns the agent of a principal, if it has one. May read from disk.
    ///
    /// # Errors
    /// Returns an error if the secret of the store cannot be read at the moment.
    pub fn agent(&self, principal: &Principal) -> Result<Option<Hash>> {
        let tag = agent_tag(&self.known_secret()?, &principal.0);
        Ok(self.meta().agents().get(&tag).copied())
    }

    /// Like [`Self::agent`], but never waits. Also returns `None` if it would have to.
    pub fn agent_at_hand(&self, principal: &Principal) -> Option<Hash> {
        let secret = (*self.commands.agents.secret.borrow())?;
        let tag = agent_tag(&secret, &principal.0);
        self.state.meta.try_read(|meta| meta.agents().get(&tag).copied())?
    }

    /// Returns the secret of the store. May read from disk.
    ///
    /// # Errors
    /// Returns an error if it cannot be read at the moment.
    pub(crate) fn known_secret(&self) -> Result<[u8; 32]> {
        let known = *self.commands.agents.secret.borrow();
        known.map_or_else(|| self.secret(), Ok)
    }

    /// Returns a key for one purpose that only the nodes of this store know. May read from disk.
    ///
    /// # Errors
    /// The secret of the store cannot be read at the moment.
    pub fn derived_key(&self, purpose: &'static str) -> Result<Hash> {
        Ok(Hash::in_domain(purpose, &self.known_secret()?))
    }

    /// Returns the tags of names in other systems, by which the state finds what was imported.
    ///
    /// # Errors
    /// This node is not the leader, or has only just become it.
    pub async fn import_tags(&self, names: &[ForeignName]) -> Result<Vec<Hash>> {
        let secret = self.commands.agents.secret().await?;
        Ok(names.iter().map(|name| import_tag(&secret, &name.texts())).collect())
    }

    fn secret(&self) -> Result<[u8; 32]> {
        let secret = self.meta().ledger().genesis().map(|genesis| genesis.secret);
        let secret = secret.ok_or_else(|| Error::Corrupt("the ledger has no genesis record".into()))?;
        match self.open_or_repair(secret) {
            Ok(Some(erasable)) => return Ok(*erasable.salt()),
            Ok(None) => {}
            // Other errors may be temporary, and the secret may still be readable later.
            Err(error) if !matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) => {
                return Err(error);
            }
            Err(error) => {
                tracing::error!(%error, "the secret of the store is lost; all principals become new agents");
            }
        }
        // The same on all nodes and after each start. But a reader of the ledger can check whether a tag is that of a name.
        Ok(*Hash::in_domain(LOST_SECRET_DOMAIN, secret.0.as_bytes()).as_bytes())
    }

    /// Reads an erasable text. If it is damaged here, the copy of another node replaces it first.
    ///
    /// # Errors
    /// [`ErrorKind::Corrupt`] and [`ErrorKind::NotFound`] only if no node has an intact copy. Otherwise a retry may help.
    fn open_or_repair(&self, text: Commitment) -> Result<Option<SealedText>> {
        let damage = match self.open_erasable(text) {
            Err(error) if error.kind() == ErrorKind::Corrupt => error,
            opened => return opened,
        };
        let Some(blob) = blob_of(&self.meta(), text)? else { return Err(damage) };
        match self.blobs.repair(&blob) {
            Ok(()) => {
                self.commands.texts().forget(&[blob]);
                self.open_erasable(text)
            }
            // There is no other node, or none has a copy.
            Err(error) if matches!(error.kind(), ErrorKind::Invalid | ErrorKind::NotFound) => Err(damage),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name of the principal may have been erased while another node led.
    #[test]
    fn an_agent_is_looked_up_again_in_a_later_term() {
        let (agents, principal, agent) = (Agents::default(), Principal("p".into()), Hash::of(b"agent"));
        agents.learn(&principal, agent, 3);
        assert_eq!(agents.get(&principal, 3), Some(agent));
        // Another node led in term 4, and may have erased it.
        assert_eq!(agents.get(&principal, 5), None);
        agents.learn(&Principal("q".into()), agent, 5);
        assert_eq!(agents.get(&principal, 5), None);
        agents.forget(&BTreeSet::from([agent]));
        assert_eq!(agents.get(&Principal("q".into()), 5), None);
    }
}
