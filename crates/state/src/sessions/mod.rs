//! Sessions remember the replies to recent requests, so that a retry after a lost reply is not applied again.
//!
//! A session is an ordered stream of requests of one agent. Invariants:
//! - session ids are never reused, so a request of an evicted session is rejected instead of joining a new session;
//! - in each epoch, the sequence numbers of requests begin at 1 and have no gaps. Requests that are rejected before
//!   they reach the log, or because their command is outdated ([`Refusal::is_outdated`]), use up no number;
//! - a session remembers its last [`limits::SESSION_REQUESTS`] replies. A retry of an older request is rejected, and
//!   not applied again;
//! - an agent has at most one session with a key. So two attempts of a request that has only this key compete for the same position;
//! - memory is bounded ([`Bounds`]): if a limit is exceeded, the least recently used session is evicted.

mod restore;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use lineate_types::{Fingerprint, Hash, SessionId, SessionPosition, TimestampUs, limits};

use crate::Refusal;

/// How the key of a request with predictions begins. Other keys are hashes.
const OF_PREDICTIONS: [u8; 5] = [0xff; 5];

type Uses = BTreeSet<(TimestampUs, SessionId)>;

/// All open sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sessions {
    bounds: Bounds,
    sessions: BTreeMap<SessionId, Session>,
    /// The sessions by the time of their last use: those without a key, those of pushes, and those of predictions. Each kind is opened far
    /// more often than the one before it, and must not evict it.
    uses: [Uses; 3],
    /// The sessions that have a key, by their agent and this key.
    keyed: BTreeMap<(Hash, [u8; 16]), SessionId>,
    last_issued: SessionId,
    /// The number of replies that all sessions remember together.
    replies: usize,
    changes: Changes,
}

/// The limits of what is remembered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The number of sessions without a key, of those for predictions, and of the others.
    pub sessions: usize,
    /// The number of replies per session.
    pub replies_per_session: usize,
    /// The number of replies of all sessions together.
    pub replies: usize,
}

/// One session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// The agent that opened it: the commitment to the principal's name.
    pub agent: Hash,
    /// Its current epoch.
    pub epoch: u32,
    /// The sequence number of the last applied request in this epoch, or 0.
    pub last_sequence: u64,
    /// The commit time of its last request, or of its opening.
    pub last_used: TimestampUs,
    /// The last replies, oldest first. The last one belongs to `last_sequence`.
    replies: VecDeque<Remembered>,
    /// What its agent finds it by, if not by its id.
    key: Option<Fingerprint>,
}

/// An applied request.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Remembered {
    fingerprint: Fingerprint,
    /// The encoded reply.
    reply: Bytes,
}

/// The result of checking a request against its session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// It is the next request. Apply it, then remember the reply.
    Next,
    /// It is a retry of an applied request, which had this reply.
    Repeated(Bytes),
}

/// The changes since sessions were last stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Changes {
    changed: BTreeSet<SessionId>,
    /// Whether `last_issued` changed.
    issued: bool,
}

impl Session {
    const fn new(agent: Hash, epoch: u32, at: TimestampUs) -> Self {
        Self { agent, epoch, last_sequence: 0, last_used: at, replies: VecDeque::new(), key: None }
    }

    fn uses_among<'u>(&self, [unkeyed, keyed, of_predictions]: &'u mut [Uses; 3]) -> &'u mut Uses {
        match self.key {
            None => unkeyed,
            Some(key) if key.0.starts_with(&OF_PREDICTIONS) => of_predictions,
            Some(_) => keyed,
        }
    }
}

impl Default for Sessions {
    fn default() -> Self {
        Self::with_bounds(Bounds {
            sessions: limits::SESSIONS,
            replies_per_session: limits::SESSION_REQUESTS,
            replies: limits::SESSION_REPLIES,
        })
    }
}

impl Sessions {
    /// Creates an empty set of sessions with these limits.
    pub const fn with_bounds(bounds: Bounds) -> Self {
        Self {
            bounds,
            sessions: BTreeMap::new(),
            uses: [const { BTreeSet::new() }; 3],
            keyed: BTreeMap::new(),
            last_issued: SessionId(0),
            replies: 0,
            changes: Changes { changed: BTreeSet::new(), issued: false },
        }
    }

    /// Marks a key as that of a request with predictions. Only for stores of level 9.
    pub fn key_of_predictions(mut key: Fingerprint) -> Fingerprint {
        key.0.iter_mut().zip(OF_PREDICTIONS).for_each(|(byte, mark)| *byte = mark);
        key
    }

    /// Returns a session, unless it was evicted.
    pub fn get(&self, session: SessionId) -> Option<&Session> {
        self.sessions.get(&session)
    }

    /// Opens a new session, or starts the next epoch of an existing one. Requests of earlier epochs are rejected from
    /// then on.
    ///
    /// # Errors
    /// The session does not exist, belongs to another agent, or has no epochs left.
    pub(crate) fn open(
        &mut self,
        agent: Hash,
        resume: Option<SessionId>,
        at: TimestampUs,
    ) -> Result<(SessionId, u32), Refusal> {
        let (id, epoch) = match resume {
            Some(id) => {
                let epoch = self.of_agent(id, agent)?.epoch.checked_add(1);
                (id, epoch.ok_or(Refusal::UnknownSession { session: id })?)
            }
            None => (self.issue(), 1),
        };
        self.put(id, Session::new(agent, epoch, at));
        self.forget_oldest();
        Ok((id, epoch))
    }

    /// Returns the session of an agent with this key as it is. Opens one if there is none, or if it was unused for
    /// [`limits::IDEMPOTENCY_US`].
    pub(crate) fn open_keyed(&mut self, agent: Hash, key: Fingerprint, at: TimestampUs) -> (SessionId, u32) {
        if let Some(id) = self.keyed.get(&(agent, key.0)).copied() {
            match self.sessions.get(&id) {
                Some(session) if at.0.saturating_sub(session.last_used.0) < limits::IDEMPOTENCY_US => {
                    return (id, session.epoch);
                }
                _ => self.remove(id),
            }
        }
        let id = self.issue();
        self.put(id, Session { key: Some(key), ..Session::new(agent, 1, at) });
        self.forget_oldest();
        (id, 1)
    }

    /// Checks a request against its session.
    ///
    /// # Errors
    /// The request is neither the next one nor a retry of a remembered one.
    pub fn check(&self, agent: Hash, position: &SessionPosition) -> Result<Verdict, Refusal> {
        let SessionPosition { session: id, epoch, sequence, fingerprint } = *position;
        let session = self.of_agent(id, agent)?;
        if epoch != session.epoch {
            return Err(Refusal::WrongEpoch { session: id, epoch, current: session.epoch });
        }
        let expected = session.last_sequence + 1;
        if sequence == expected {
            return Ok(Verdict::Next);
        }
        if sequence > expected || sequence == 0 {
            return Err(Refusal::SequenceGap { session: id, sequence, expected });
        }
        let back = usize::try_from(session.last_sequence - sequence).unwrap_or(usize::MAX);
        let place = session.replies.len().checked_sub(1).and_then(|last| last.checked_sub(back));
        match place.and_then(|place| session.replies.get(place)) {
            Some(seen) if seen.fingerprint == fingerprint => Ok(Verdict::Repeated(seen.reply.clone())),
            Some(_) => Err(Refusal::SequenceReused { session: id, sequence }),
            None => Err(Refusal::ReplyEvicted { session: id, sequence }),
        }
    }

    /// Remembers the reply to a request for which [`Self::check`] returned [`Verdict::Next`].
    pub(crate) fn remember(&mut self, position: &SessionPosition, reply: Bytes, at: TimestampUs) {
        let id = position.session;
        // The request itself may have opened another session, which evicted this one.
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let uses = session.uses_among(&mut self.uses);
        uses.remove(&(session.last_used, id));
        uses.insert((at, id));
        (session.last_used, session.last_sequence) = (at, position.sequence);
        session.replies.push_back(Remembered { fingerprint: position.fingerprint, reply });
        self.replies += 1;
        if session.replies.len() > self.bounds.replies_per_session {
            session.replies.pop_front();
            self.replies -= 1;
        }
        self.changes.changed.insert(id);
        self.forget_oldest();
    }

    fn of_agent(&self, id: SessionId, agent: Hash) -> Result<&Session, Refusal> {
        match self.sessions.get(&id) {
            Some(session) if session.agent == agent => Ok(session),
            Some(_) => Err(Refusal::NotSessionOwner { session: id }),
            None => Err(Refusal::UnknownSession { session: id }),
        }
    }

    fn issue(&mut self) -> SessionId {
        self.last_issued = SessionId(self.last_issued.0 + 1);
        self.changes.issued = true;
        self.last_issued
    }

    /// Adds or replaces a session.
    fn put(&mut self, id: SessionId, session: Session) {
        self.remove(id);
        session.uses_among(&mut self.uses).insert((session.last_used, id));
        self.replies += session.replies.len();
        self.keyed.extend(session.key.map(|key| ((session.agent, key.0), id)));
        self.sessions.insert(id, session);
        self.changes.changed.insert(id);
    }

    fn remove(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.remove(&id) {
            session.uses_among(&mut self.uses).remove(&(session.last_used, id));
            self.replies -= session.replies.len();
            if let Some(key) = session.key {
                self.keyed.remove(&(session.agent, key.0));
            }
            self.changes.changed.insert(id);
        }
    }

    fn forget_oldest(&mut self) {
        loop {
            let is_over =
                |uses: &&BTreeSet<_>| uses.len() > self.bounds.sessions || self.replies > self.bounds.replies;
            let over = self.uses.iter().filter(is_over);
            let Some((_, oldest)) = over.filter_map(BTreeSet::first).min().copied() else { return };
            self.remove(oldest);
        }
    }
}

#[cfg(test)]
mod tests;
