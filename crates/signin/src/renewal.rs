//! Renews sign-ins with their providers. The token of a sign-in never changes, so its clients take no part in this.
//!
//! A token holds the first [`Session`] of its sign-in. Later ones are only in the memory of the nodes.
//!
//! A provider can accept each refresh token only once. So only the leader of a cluster renews, one attempt at a time for each sign-in.
//! It asks the other nodes for a newer session before an attempt, and sends them the result.

use std::{collections::HashMap, pin::Pin, sync::Arc, time::Duration};

use lineate_types::{Hash, TimestampUs};
use parking_lot::RwLock;
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    task::JoinHandle,
    time::timeout,
};

use crate::{Identity, Refusal, browser::Console, session::Session};

/// The most sign-ins that are renewed, in all and for one user. Further ones end with their first ID token.
const SIGN_INS: usize = 10_000;
const SIGN_INS_PER_USER: usize = 100;
/// The most renewals that begin together without a request.
const ROUTINE_RENEWALS: usize = 64;
/// The least time between two attempts to renew the same session.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a request waits for a renewal. The renewal goes on without it.
const WAIT_TIMEOUT: Duration = Duration::from_secs(4);
/// The generation after a sign-out. It is the greatest, so that no renewal replaces it, not even one that is under way.
const SIGNED_OUT: u32 = u32::MAX;

/// The other nodes of a cluster.
pub trait Cluster: Send + Sync {
    /// Whether this node is the leader.
    fn leads(&self) -> bool;

    /// Calls [`Providers::receive`](crate::Providers::receive) on other nodes, and returns the answers that arrive in time.
    fn send(&self, shared: SharedSignIn) -> Pin<Box<dyn Future<Output = Vec<String>> + Send + '_>>;
}

/// What one node knows of a sign-in. It has no `Debug`, so that it cannot get into a log.
#[derive(Clone)]
pub struct SharedSignIn {
    /// The token that its clients send.
    pub token: String,
    /// Its newest session, sealed.
    pub session: String,
    /// If true, the message goes to the leader, which renews the sign-in if that is due. If false, it goes to all other nodes.
    pub wants_renewal: bool,
}

/// The renewable sign-ins that this node has seen.
#[derive(Default)]
pub(crate) struct Renewals {
    by_token: RwLock<HashMap<Hash, Arc<SignIn>>>,
    cluster: RwLock<Option<Arc<dyn Cluster>>>,
}

pub(crate) struct SignIn {
    console: Console,
    token: String,
    ends: TimestampUs,
    newest: RwLock<Session>,
    /// Locked during an attempt, so there is one at a time.
    last: Arc<Mutex<Option<Attempt>>>,
}

#[derive(Clone, Copy)]
struct Attempt {
    began: TimestampUs,
    /// That of the session to renew.
    generation: u32,
}

impl Renewals {
    pub(crate) fn set_cluster(&self, cluster: Arc<dyn Cluster>) {
        *self.cluster.write() = Some(cluster);
    }

    pub(crate) fn get(&self, token_hash: Hash) -> Option<Arc<SignIn>> {
        self.by_token.read().get(&token_hash).cloned()
    }

    /// The sign-in of a token, which is renewed from now on. Returns `None` if it cannot be renewed.
    pub(crate) fn track(
        &self,
        console: &Console,
        token: &str,
        first: &Session,
        now: TimestampUs,
    ) -> Option<Arc<SignIn>> {
        let ends = first.ends();
        if first.refresh.is_none() || ends <= now {
            return None;
        }
        let (hash, mut all) = (Hash::of(token.as_bytes()), self.by_token.write());
        if let Some(known) = all.get(&hash) {
            return Some(known.clone());
        }
        let of_user = all.values().filter(|other| other.newest.read().user == first.user);
        if all.len() >= SIGN_INS || of_user.count() >= SIGN_INS_PER_USER {
            return None;
        }
        let sign_in = Arc::new(SignIn {
            console: console.clone(),
            token: token.to_owned(),
            ends,
            newest: RwLock::new(first.clone()),
            last: Arc::default(),
        });
        all.insert(hash, sign_in.clone());
        Some(sign_in)
    }

    /// Begins the renewals that are due. They do not wait for a request, since an unused refresh token expires and a stream sends none.
    pub(crate) fn refresh(&self, now: TimestampUs) -> Vec<JoinHandle<()>> {
        self.by_token.write().retain(|_, sign_in| now < sign_in.ends);
        let all = self.by_token.read();
        let mut idle: Vec<_> = all
            .values()
            .filter_map(|sign_in| Some((sign_in, sign_in.last.clone().try_lock_owned().ok()?)))
            .collect();
        // The longest wait goes first, so that the retries for a provider that is down cannot take every turn.
        idle.sort_by_key(|(_, last)| (**last).map(|attempt| attempt.began));
        idle.into_iter()
            .filter_map(|(sign_in, last)| self.begin(sign_in, last, now))
            .take(ROUTINE_RENEWALS)
            .collect()
    }

    /// Stops renewing a sign-in, and tells the other nodes. A leader that misses this learns it when it asks before its next renewal.
    pub(crate) async fn end(&self, sign_in: &SignIn) {
        sign_in.merge(Session { generation: SIGNED_OUT, refresh: None, ..sign_in.session() });
        if let Some(cluster) = self.cluster() {
            sign_in.share(cluster.as_ref(), false).await;
        }
    }

    /// Who has a sign-in. It waits for a renewal only if the newest session has expired.
    pub(crate) async fn identify(
        &self,
        sign_in: &Arc<SignIn>,
        now: TimestampUs,
    ) -> Result<Identity, Refusal> {
        if sign_in.session().expires_us <= now.0 {
            self.renew(sign_in, now).await;
        }
        let (session, provider) = (sign_in.session(), sign_in.console.provider());
        if now.0 < session.expires_us {
            return Ok(sign_in.console.identity(&session));
        }
        Err(match session.refresh {
            Some(_) => Refusal::Unavailable(format!(
                "the sign-in could not be renewed yet, which needs the provider `{provider}` and, in a cluster, the leader; \
                 retry later, or sign in again at /signin"
            )),
            None if session.generation == SIGNED_OUT => {
                Refusal::Invalid("you have signed out; sign in again at /signin".to_owned())
            }
            None => Refusal::Invalid(format!(
                "the sign-in has expired, and the provider `{provider}` does not renew it; sign in again at /signin"
            )),
        })
    }

    /// Answers another node with the newest session, sealed.
    pub(crate) async fn receive(
        &self,
        sign_in: &Arc<SignIn>,
        shared: &SharedSignIn,
        now: TimestampUs,
    ) -> Option<String> {
        sign_in.merge_sealed(&shared.session);
        if shared.wants_renewal && self.cluster().is_none_or(|cluster| cluster.leads()) {
            self.renew(sign_in, now).await;
        }
        sign_in.sealed()
    }

    fn cluster(&self) -> Option<Arc<dyn Cluster>> {
        self.cluster.read().clone()
    }

    async fn renew(&self, sign_in: &Arc<SignIn>, now: TimestampUs) {
        let renewing = async {
            let last = sign_in.last.clone().lock_owned().await;
            if let Some(task) = self.begin(sign_in, last, now) {
                let _ = task.await;
            }
        };
        let _ = timeout(WAIT_TIMEOUT, renewing).await;
    }

    /// Begins an attempt if one is due. It runs in a task, so that a caller that disconnects does not lose the next refresh token.
    fn begin(
        &self,
        sign_in: &Arc<SignIn>,
        mut last: OwnedMutexGuard<Option<Attempt>>,
        now: TimestampUs,
    ) -> Option<JoinHandle<()>> {
        let generation = sign_in.due(now)?.generation;
        let failed = (*last).filter(|attempt| attempt.generation == generation);
        if failed.is_some_and(|attempt| Duration::from_micros(now.0.abs_diff(attempt.began.0)) < RETRY_PAUSE)
        {
            return None;
        }
        *last = Some(Attempt { began: now, generation });
        let (sign_in, cluster) = (sign_in.clone(), self.cluster());
        Some(tokio::spawn(async move {
            if let Err(why) = sign_in.attempt(cluster, now).await
                && failed.is_none()
            {
                tracing::warn!(provider = sign_in.console.provider(), %why, "a sign-in cannot be renewed yet");
            }
            drop(last);
        }))
    }
}

impl SignIn {
    pub(crate) fn session(&self) -> Session {
        self.newest.read().clone()
    }

    /// Whether the provider still vouches for the user and for these groups, given by their full names.
    pub(crate) fn keeps(&self, groups: &[String], now: TimestampUs) -> bool {
        let newest = self.newest.read();
        // `group:PROVIDER:GROUP`, and only the last part can have a colon.
        let mut names = groups.iter().map(|group| group.splitn(3, ':').nth(2));
        now.0 < newest.expires_us
            && names.all(|name| newest.groups.iter().any(|own| Some(own.as_str()) == name))
    }

    /// The newest session, if it is time to renew it.
    fn due(&self, now: TimestampUs) -> Option<Session> {
        let newest = self.newest.read();
        newest.refresh.as_ref().is_some_and(|refresh| refresh.due_us <= now.0).then(|| newest.clone())
    }

    async fn attempt(&self, cluster: Option<Arc<dyn Cluster>>, now: TimestampUs) -> Result<(), Refusal> {
        if let Some(cluster) = &cluster {
            let follows = !cluster.leads();
            self.share(cluster.as_ref(), follows).await;
            // Another node may have become the leader meanwhile, and would use the same refresh token.
            if follows || !cluster.leads() {
                return Ok(());
            }
        }
        let Some(session) = self.due(now) else { return Ok(()) };
        self.merge(self.console.renew(session, now).await?);
        if let Some(cluster) = &cluster {
            self.share(cluster.as_ref(), false).await;
        }
        Ok(())
    }

    async fn share(&self, cluster: &dyn Cluster, wants_renewal: bool) {
        let Some(session) = self.sealed() else { return };
        for answer in cluster.send(SharedSignIn { token: self.token.clone(), session, wants_renewal }).await {
            self.merge_sealed(&answer);
        }
    }

    /// The token is the context of the seal, so the result fits no other sign-in and is not a token itself.
    fn sealed(&self) -> Option<String> {
        self.console.sessions.seal(&self.session(), &self.token).ok()
    }

    fn merge_sealed(&self, sealed: &str) {
        if let Some(session) = self.console.sessions.open(sealed, &self.token) {
            self.merge(session);
        }
    }

    /// Keeps the newer session. If an old and a new leader have both tried to renew, a success wins over a refusal.
    fn merge(&self, session: Session) {
        let mut newest = self.newest.write();
        if (session.generation, session.expires_us) > (newest.generation, newest.expires_us) {
            *newest = session;
        }
    }
}
