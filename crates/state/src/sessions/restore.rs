//! Stores and restores sessions. Each session is one value, which is rewritten when the session changes.

use std::collections::VecDeque;

use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Fingerprint, Hash, SessionId, TimestampUs};
use minicbor::{Decode, Encode, bytes::ByteVec};

use super::{Changes, Remembered, Session, Sessions};
use crate::{Error, Result, codec, scan::scan_kind};

/// `x` session → its state.
const SESSION: u8 = b'x';
/// `i` → the last issued session id.
const ISSUED: u8 = b'i';

/// A session as it is stored.
#[derive(Encode, Decode)]
struct Stored {
    #[n(0)]
    agent: Hash,
    #[n(1)]
    epoch: u32,
    #[n(2)]
    last_sequence: u64,
    #[n(3)]
    last_used: TimestampUs,
    #[n(4)]
    replies: Vec<(Fingerprint, ByteVec)>,
    /// Since level 5.
    #[n(5)]
    key: Option<Fingerprint>,
}

impl Sessions {
    /// Adds the changes since the previous call to `batch`.
    pub fn store(&mut self, batch: &mut KvBatch) {
        let Changes { changed, issued } = std::mem::take(&mut self.changes);
        for id in changed {
            match self.sessions.get(&id) {
                Some(session) => batch.put(key(id), codec::encode(&Stored::of(session))),
                None => batch.delete(key(id)),
            };
        }
        if issued {
            batch.put([ISSUED], codec::encode(&self.last_issued));
        }
    }

    /// Restores the sessions that are stored in a tree.
    ///
    /// # Errors
    /// The stored sessions are damaged, or another release wrote them.
    pub fn restore(kv: &dyn OrderedKv, tree: &str) -> Result<Self> {
        let mut sessions = Self::default();
        scan_kind(kv, tree, SESSION, |key, value| {
            let id: [u8; 8] = key.try_into().map_err(|_| Error::Corrupt {
                what: "the key of a session".into(),
                why: "it has the wrong length".into(),
            })?;
            let stored: Stored = codec::decode("session", value)?;
            sessions.put(SessionId(u64::from_be_bytes(id)), stored.into());
            Ok(())
        })?;
        scan_kind(kv, tree, ISSUED, |_, value| {
            sessions.last_issued = codec::decode("last session", value)?;
            Ok(())
        })?;
        sessions.changes = Changes::default();
        Ok(sessions)
    }
}

impl Stored {
    fn of(session: &Session) -> Self {
        let replies = session.replies.iter().map(|seen| (seen.fingerprint, seen.reply.to_vec().into()));
        let Session { agent, epoch, last_sequence, last_used, key, .. } = *session;
        Self { agent, epoch, last_sequence, last_used, replies: replies.collect(), key }
    }
}

impl From<Stored> for Session {
    fn from(stored: Stored) -> Self {
        let Stored { agent, epoch, last_sequence, last_used, replies, key } = stored;
        let remembered = |(fingerprint, reply): (Fingerprint, ByteVec)| Remembered {
            fingerprint,
            reply: Vec::from(reply).into(),
        };
        let replies: VecDeque<Remembered> = replies.into_iter().map(remembered).collect();
        Self { agent, epoch, last_sequence, last_used, replies, key }
    }
}

fn key(session: SessionId) -> Vec<u8> {
    [&[SESSION][..], &session.0.to_be_bytes()].concat()
}
