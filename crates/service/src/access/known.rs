//! Finds callers by their tokens and names.
//!
//! The state knows callers by their agents, whose names are erasable texts. They are read once, when access changes.

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
    time::{Duration, Instant},
};

use lineate_ledger::Commitment;
use lineate_node::{Node, OpenedText};
use lineate_signin::Identity;
use lineate_state::access::{CallerAccess, Callers};
use lineate_types::{Hash, Principal, TimestampUs};

use super::Caller;
use crate::{Result, blocking};

/// How long a name that cannot be read is left out.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The most signed tokens whose roles are remembered.
const SIGNED_CALLERS: usize = 16_384;

/// The callers that a store knows.
#[derive(Default)]
pub(crate) struct KnownCallers(RwLock<Arc<Index>>);

/// Callers, indexed by token and by certificate name.
#[derive(Default)]
pub(crate) struct Index {
    /// The access list that this index was built from.
    callers: Arc<Callers>,
    names: BTreeMap<Hash, String>,
    by_token: BTreeMap<Hash, Arc<Caller>>,
    by_name: BTreeMap<String, Arc<Caller>>,
    /// The agents of users and groups of identity providers.
    signed_in: BTreeMap<String, Hash>,
    /// The callers of signed tokens that were sent lately, by the hashes of these. A change of access begins a new index without them.
    by_signed_token: RwLock<BTreeMap<Hash, Arc<Caller>>>,
    /// Set if a name could not be read.
    retry_at: Option<Instant>,
}

impl KnownCallers {
    /// The callers as the node knows them now.
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub(crate) async fn newest(&self, node: &Node, callers: Arc<Callers>) -> Result<Arc<Index>> {
        let before = self.0.read().unwrap_or_else(PoisonError::into_inner).clone();
        let is_due = before.retry_at.is_some_and(|at| at <= Instant::now());
        if Arc::ptr_eq(&before.callers, &callers) && !is_due {
            return Ok(before);
        }
        let node = node.clone();
        let index = blocking(move || Ok(Arc::new(Index::new(&node, callers, &before)))).await?;
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = index.clone();
        Ok(index)
    }
}

impl Index {
    /// Reads the names that are not known from before. Blocks.
    fn new(node: &Node, callers: Arc<Callers>, before: &Self) -> Self {
        let mut index = Self { callers: callers.clone(), ..Self::default() };
        for (agent, access) in callers.iter() {
            let name = match before.names.get(agent) {
                Some(name) => name.clone(),
                None => match node.texts().open_text(Commitment(*agent)) {
                    Ok(OpenedText::Text(name)) => String::from_utf8_lossy(&name).into_owned(),
                    // No caller can have this access without its name.
                    Ok(OpenedText::Erased) => continue,
                    Err(error) => {
                        tracing::warn!(%error, "the name of a caller cannot be read, its requests are refused");
                        index.retry_at = Some(Instant::now() + RETRY_PAUSE);
                        continue;
                    }
                },
            };
            index.add(*agent, name, access);
        }
        index
    }

    fn add(&mut self, agent: Hash, name: String, access: &CallerAccess) {
        self.names.insert(agent, name.clone());
        if access.is_signed_in() {
            self.signed_in.insert(name, agent);
            return;
        }
        let caller = |access| Arc::new(Caller::granted(Principal(name.clone()), agent, access));
        if let Some(token) = access.token {
            self.by_token.insert(token, caller(access.clone()));
        }
        self.by_name.insert(name.clone(), caller(CallerAccess { token: None, ..access.clone() }));
    }

    /// The caller with a token, given by its hash.
    pub(crate) fn with_token(&self, token: Hash) -> Option<&Arc<Caller>> {
        self.by_token.get(&token)
    }

    /// The caller with a certificate for this name.
    pub(crate) fn with_name(&self, name: &str) -> Option<&Arc<Caller>> {
        self.by_name.get(name)
    }

    /// The caller with a signed token, given by its hash and by what its verification found. It has no roles if nothing was granted to it.
    pub(crate) fn with_identity(&self, token: Hash, identity: &Identity, now: TimestampUs) -> Arc<Caller> {
        let known = self.by_signed_token.read().unwrap_or_else(PoisonError::into_inner).get(&token).cloned();
        if let Some(caller) = known.filter(|caller| !caller.has_expired(now)) {
            return caller;
        }
        let agent_of = |name: &str| self.signed_in.get(name).copied();
        let caller = Arc::new(Caller::signed_in(token, identity, &self.callers, agent_of, now));
        let mut remembered = self.by_signed_token.write().unwrap_or_else(PoisonError::into_inner);
        // Most of them have expired by then, and finding the others again is cheap.
        if remembered.len() >= SIGNED_CALLERS {
            remembered.clear();
        }
        remembered.insert(token, caller.clone());
        caller
    }

    /// Whether a user or group of an identity provider has a grant that has not expired.
    pub(crate) fn has_grant(&self, name: &str, now: TimestampUs) -> bool {
        let access = self.signed_in.get(name).and_then(|agent| self.callers.get(agent));
        access.is_some_and(|access| !access.has_expired(now))
    }
}
