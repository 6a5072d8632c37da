//! Reads on peers that do not lead.
//!
//! Such a peer asks the leader a [`Question`]. The leader obtains a read point as for its own reads, and answers with its
//! time and with the index of the last command at or below it. When the peer has applied the log up to that index, its
//! state can be read at that time:
//! - **No command at or below the time is missing.** The leader had applied all of them, so they are committed at this
//!   index or before. Committed entries are the same on all peers.
//! - **None is committed there later**, by this leader or another one. This holds for every time at which a leader
//!   answers ([`times`](super::times)).
//! - **Everything that was acknowledged before the question was sent is included**, because a quorum confirmed the
//!   leader after that ([`reads`](super::reads)).
//!
//! With up to three voters, the leader and a voter that asks are a quorum. Then a question with the leader's term is
//! the confirmation, and no third peer is asked. Both had this term after the question was made: its sender then, and
//! the leader when it arrives. Terms never fall, and a later leader needs the vote of one of them. So there was none
//! when the question was made, and all that was acknowledged before is in the point. This says nothing about later
//! moments, so the point serves only this question.
//!
//! An answer does not depend on a clock or on the current term. So it stays true if it arrives late, if the leader changes,
//! and if a process is paused. The peer knows how old an answer can be at most: as old as its question. Therefore the
//! numbers of questions must never repeat, not even after a restart.
//!
//! A peer also asks *ahead*, when no read waits ([`Group::ask_ahead`]). So it has a recent point for reads that may be old when the leader is
//! lost. These questions do not count as use: the leader answers them only while it is in use anyway, so an idle log does not grow.

use lineate_types::TimestampUs;
use raft::eraftpb::{Message, MessageType};

use super::{
    effects::{Outgoing, ReadPoint},
    group::Group,
};
use crate::{
    Result,
    codec::message::{self, PeerMessage},
};

/// A request for a read point, from a peer that does not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Question {
    /// The peer.
    pub from: u64,
    /// Identifies the question.
    pub number: u64,
    /// Whether no read waits for it.
    pub is_ahead: bool,
}

/// Marks a question that no read waits for.
const AHEAD: u8 = 1;

/// The answer of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerPoint {
    /// The number of the question.
    pub number: u64,
    /// The state can be read at this point when the log is applied up to `index`.
    pub point: ReadPoint,
    /// The index of a committed entry.
    pub index: u64,
}

/// A message about reads. It is not for [`Group::step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMessage {
    /// For the leader: obtain a read point, then send [`Group::answer`].
    Question(Question),
    /// For the peer that asked.
    Answer(FollowerPoint),
}

impl Group {
    /// Creates a question for the leader. Returns `None` if no other peer is known to lead.
    ///
    /// # Errors
    /// Any error is fatal.
    pub fn ask(&self, number: u64) -> Result<Option<Outgoing>> {
        self.ask_leader(number, &[])
    }

    /// Like [`Group::ask`], for a question that no read waits for. The leader need not answer it.
    ///
    /// # Errors
    /// Any error is fatal.
    pub fn ask_ahead(&self, number: u64) -> Result<Option<Outgoing>> {
        self.ask_leader(number, &[AHEAD])
    }

    fn ask_leader(&self, number: u64, kind: &[u8]) -> Result<Option<Outgoing>> {
        let Some(leader) = self.leader().filter(|leader| *leader != self.peer) else { return Ok(None) };
        let context = [&number.to_le_bytes()[..], kind].concat();
        self.read_message_to(leader, MessageType::MsgReadIndex, 0, &context).map(Some)
    }

    /// Creates the answer to a question. The read of the point must have begun after the question arrived.
    ///
    /// # Errors
    /// Any error is fatal.
    pub fn answer(&self, question: Question, point: ReadPoint) -> Result<Outgoing> {
        let Question { from, number, .. } = question;
        let index = self.times.last_command_at(point.as_of).unwrap_or(self.position().index);
        let context = [number.to_le_bytes(), point.as_of.0.to_le_bytes()];
        self.read_message_to(from, MessageType::MsgReadIndexResp, index, context.as_flattened())
    }

    /// Returns what a message says about reads, if it is for this peer and says anything.
    pub fn read_message(&self, message: &PeerMessage) -> Option<ReadMessage> {
        let PeerMessage { group, message } = message;
        if *group != self.id || message.to != self.peer {
            return None;
        }
        let (number, rest) = message.context.split_first_chunk::<8>()?;
        let number = u64::from_le_bytes(*number);
        match message.msg_type {
            MessageType::MsgReadIndex if rest.is_empty() || *rest == [AHEAD] => {
                let is_ahead = !rest.is_empty();
                Some(ReadMessage::Question(Question { from: message.from, number, is_ahead }))
            }
            MessageType::MsgReadIndexResp => {
                let as_of = TimestampUs(i64::from_le_bytes(rest.try_into().ok()?));
                let point = ReadPoint { as_of };
                Some(ReadMessage::Answer(FollowerPoint { number, point, index: message.index }))
            }
            _ => None,
        }
    }

    fn read_message_to(
        &self,
        to: u64,
        msg_type: MessageType,
        index: u64,
        context: &[u8],
    ) -> Result<Outgoing> {
        let (from, term, context) = (self.peer, self.term(), context.to_vec().into());
        let message = Message { msg_type, to, from, term, index, context, ..Message::default() };
        Ok(Outgoing { to, frame: message::encode(self.id, &message)? })
    }
}
