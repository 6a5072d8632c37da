//! Delays appends that only carry the commit index, because the next entry carries it too
//! (`docs/design/log-and-time.md#reads-on-followers`).
//!
//! Invariants:
//! - messages keep their order, and none is delayed for longer than [`DELAY`];
//! - a message is only dropped if it has no entries, and a later append to the same peer replaces it;
//! - while any node reads, messages pass unchanged.
//!
//! So Raft sees only what a network may do anyway: a short delay, or a lost message. The first read after a time of only writes can wait
//! up to `DELAY` for a follower. With `skip_bcast_commit` of raft-rs, a read on a follower could wait for the next heartbeat, because
//! it can need an entry that is committed after the heartbeat that confirms it.

use std::{
    mem,
    time::{Duration, Instant},
};

use crate::{
    codec::message::{is_append, is_empty_append},
    core::Outgoing,
};

/// How long the commit index waits for the next entry. Enough for a client nearby to get its answer and write again.
const DELAY: Duration = Duration::from_millis(2);
/// How long nothing is delayed after [`CommitDelay::suspend`]. Longer than it takes a node to renew its point for reads that may be old.
const SUSPENSION: Duration = Duration::from_millis(250);

/// The messages that wait for the next entry.
#[derive(Default)]
pub(super) struct CommitDelay {
    /// Appends without entries: for each peer, those of one round.
    held: Vec<Outgoing>,
    /// When they must be sent.
    due: Option<Instant>,
    suspended_until: Option<Instant>,
}

impl CommitDelay {
    /// Delays nothing for a while, because a request may wait for a follower to apply entries.
    pub(super) fn suspend(&mut self, now: Instant) {
        self.suspended_until = Some(now + SUSPENSION);
    }

    /// When [`CommitDelay::pass`] must be called again; `None` if no message waits.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Takes the messages of a round. Returns those to send now, in order.
    pub(super) fn pass(&mut self, messages: &mut Vec<Outgoing>, now: Instant) -> Vec<Outgoing> {
        self.held.retain(|held| !messages.iter().any(|later| later.to == held.to && is_append(&later.frame)));
        self.held.append(messages);
        let due = self.due.take().unwrap_or(now + DELAY);
        let may_wait = now < due
            && self.suspended_until.is_none_or(|until| until <= now)
            && self.held.iter().all(|held| is_empty_append(&held.frame));
        if may_wait && !self.held.is_empty() {
            self.due = Some(due);
            return Vec::new();
        }
        mem::take(&mut self.held)
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::GroupId;
    use raft::eraftpb::{Entry, Message, MessageType};

    use super::*;
    use crate::codec::message::encode;

    fn outgoing(msg_type: MessageType, to: u64, commit: u64, entries: Vec<Entry>) -> Outgoing {
        let message = Message { msg_type, to, commit, entries: entries.into(), ..Message::default() };
        Outgoing { to, frame: encode(GroupId(1), &message).expect("encodes") }
    }

    fn commit(to: u64, index: u64) -> Outgoing {
        outgoing(MessageType::MsgAppend, to, index, Vec::new())
    }

    #[test]
    fn the_next_entry_replaces_the_commit_index_for_its_peer_only() {
        let (mut delay, now) = (CommitDelay::default(), Instant::now());
        assert!(delay.pass(&mut vec![commit(2, 7), commit(3, 7)], now).is_empty());
        let entry = outgoing(MessageType::MsgAppend, 2, 7, vec![Entry::default()]);
        assert_eq!(delay.pass(&mut vec![entry.clone()], now), [commit(3, 7), entry]);
        assert_eq!(delay.due(), None);
    }

    #[test]
    fn a_later_commit_index_does_not_prolong_the_delay() {
        let (mut delay, now) = (CommitDelay::default(), Instant::now());
        assert!(delay.pass(&mut vec![commit(2, 7)], now).is_empty());
        assert!(delay.pass(&mut vec![commit(2, 8)], now + DELAY / 2).is_empty());
        assert_eq!(delay.due(), Some(now + DELAY));
        assert_eq!(delay.pass(&mut Vec::new(), now + DELAY), [commit(2, 8)]);
        assert_eq!(delay.due(), None);
    }

    #[test]
    fn no_message_overtakes_the_commit_index() {
        let (mut delay, now) = (CommitDelay::default(), Instant::now());
        assert!(delay.pass(&mut vec![commit(2, 7)], now).is_empty());
        let heartbeat = outgoing(MessageType::MsgHeartbeat, 2, 7, Vec::new());
        assert_eq!(delay.pass(&mut vec![heartbeat.clone()], now), [commit(2, 7), heartbeat]);
    }

    #[test]
    fn nothing_is_delayed_during_a_suspension() {
        let (mut delay, now) = (CommitDelay::default(), Instant::now());
        assert!(delay.pass(&mut vec![commit(2, 7)], now).is_empty());
        delay.suspend(now);
        assert_eq!(delay.pass(&mut vec![commit(3, 7)], now), [commit(2, 7), commit(3, 7)]);
        assert!(delay.pass(&mut vec![commit(2, 8)], now + SUSPENSION).is_empty());
    }
}
