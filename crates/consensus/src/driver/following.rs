//! Reads while another peer leads. Passing whole lookups on would leave all their work to the leader, however many nodes there are.
//!
//! One question to the leader is in flight at a time. Its answer serves all reads that waited when it was sent, and later
//! ones that need not be newer. See [`Group::ask`] for why such a read is correct.
//!
//! While no read waits, the leader is asked ahead. So reads that may be old are answered even when the leader is lost.

use std::time::{Duration, Instant};

use super::{event::Read, replica::Round};
use crate::{
    Error, Result,
    core::{FollowerPoint, Group},
};

/// How long to wait for an answer before the question is sent again, since messages can be lost.
const ASK_AGAIN: Duration = Duration::from_millis(300);
/// How often to ask while no read waits. An election takes longer.
pub(super) const ASK_AHEAD: Duration = Duration::from_millis(500);

/// The reads of a peer that does not lead.
pub(super) struct Following {
    /// Reads for the next question.
    waiting: Vec<Read>,
    asked: Option<Asked>,
    /// The number of the next question.
    next: u64,
    /// The index that the last answer named. It is committed, although the log here may end before it.
    committed: u64,
    /// The last question that no read waited for.
    ahead: Option<Ahead>,
    /// The point of such a question, until it is applied here, and when it was asked for.
    next_point: Option<(Instant, FollowerPoint)>,
}

/// A question that no read waits for.
#[derive(Clone, Copy)]
struct Ahead {
    number: u64,
    since: Instant,
}

/// A question in flight.
struct Asked {
    number: u64,
    /// When it was sent first. The answer includes everything that was acknowledged before.
    since: Instant,
    /// When it was sent last.
    sent: Instant,
    /// To which peer.
    to: u64,
    reads: Vec<Read>,
    answer: Option<FollowerPoint>,
}

impl Following {
    /// `next` is the number of the first question. It must be random, so that no answer to an earlier process fits.
    pub(super) fn new(next: u64) -> Self {
        Self { waiting: Vec::new(), asked: None, next, committed: 0, ahead: None, next_point: None }
    }

    /// Whether no read waits.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.asked.is_none()
    }

    /// Whether new reads must wait for the end of a question.
    pub(super) fn is_asking(&self) -> bool {
        self.asked.is_some()
    }

    /// The last index that the leader has named.
    pub(super) fn committed(&self) -> u64 {
        self.committed
    }

    pub(super) fn push(&mut self, read: Read) {
        // If the clock shows the same instant, the read may have arrived after the question.
        let can_join = |asked: &&mut Asked| read.on_follower.is_some_and(|wanted| wanted.from < asked.since);
        match self.asked.as_mut().filter(can_join) {
            Some(asked) => asked.reads.push(read),
            None => self.waiting.push(read),
        }
    }

    /// Takes the answer of the leader, unless it is to an earlier question.
    pub(super) fn take_answer(&mut self, answer: FollowerPoint) {
        if let Some(asked) = self.asked.as_mut().filter(|asked| asked.number == answer.number) {
            self.committed = answer.index;
            asked.answer.get_or_insert(answer);
        } else if let Some(Ahead { since, .. }) = self.ahead.filter(|ahead| ahead.number == answer.number) {
            self.committed = answer.index;
            // A point that needs more entries does not replace the one before. Otherwise a peer that lags for longer than it takes to ask
            // again would never have a point.
            if self.next_point.is_none_or(|(_, known)| answer.index <= known.index) {
                self.next_point = Some((since, answer));
            }
        }
    }

    /// Answers the reads whose point is applied, and asks the leader for the others.
    pub(super) fn run(&mut self, core: &Group, round: &mut Round<'_>) -> Result<()> {
        self.finish(core, round);
        if round.stopping {
            return Ok(());
        }
        match &mut self.asked {
            None if self.waiting.is_empty() => self.ask_ahead(core, round)?,
            None => {
                let Some(question) = core.ask(self.next)? else { return Ok(()) };
                self.asked = Some(Asked {
                    number: self.next,
                    since: round.instant,
                    sent: round.instant,
                    to: question.to,
                    reads: std::mem::take(&mut self.waiting),
                    answer: None,
                });
                round.gate.count_confirmation();
                self.next = self.next.wrapping_add(1);
                round.out.messages.push(question);
            }
            Some(asked) if asked.answer.is_none() => {
                let is_late = round.instant.duration_since(asked.sent) >= ASK_AGAIN;
                if (is_late || core.status().leader != Some(asked.to))
                    && let Some(question) = core.ask(asked.number)?
                {
                    (asked.sent, asked.to) = (round.instant, question.to);
                    round.out.messages.push(question);
                }
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Asks for a point that no read waits for, from time to time.
    fn ask_ahead(&mut self, core: &Group, round: &mut Round<'_>) -> Result<()> {
        let is_due = |ahead: &Ahead| round.instant.duration_since(ahead.since) >= ASK_AHEAD;
        if self.ahead.as_ref().is_none_or(is_due)
            && let Some(question) = core.ask_ahead(self.next)?
        {
            self.ahead = Some(Ahead { number: self.next, since: round.instant });
            self.next = self.next.wrapping_add(1);
            round.out.messages.push(question);
        }
        Ok(())
    }

    fn finish(&mut self, core: &Group, round: &Round<'_>) {
        let applied = core.position().index;
        if let Some((since, answer)) = self.next_point.take_if(|(_, answer)| answer.index <= applied) {
            round.gate.set_recent(since, answer.point);
        }
        let is_applied = |asked: &mut Asked| asked.answer.is_some_and(|answer| answer.index <= applied);
        let Some(Asked { since, reads, answer: Some(FollowerPoint { point, .. }), .. }) =
            self.asked.take_if(is_applied)
        else {
            return;
        };
        round.gate.set_recent(since, point);
        let before = self.waiting.len();
        let all = reads.len();
        for read in reads {
            // A read that joined later may have seen a later point of another peer. A question that was sent after it
            // arrived is always enough.
            let is_enough =
                since >= read.since || read.on_follower.is_none_or(|wanted| wanted.seen <= point.as_of);
            if is_enough { read.reply.answer(Ok(point)) } else { self.waiting.push(read) }
        }
        round.gate.count_follower_reads(all - (self.waiting.len() - before));
    }

    /// Removes and returns all reads. For a peer that begins to lead, or stops.
    pub(super) fn take_reads(&mut self) -> Vec<Read> {
        let mut reads = self.asked.take().map_or_else(Vec::new, |asked| asked.reads);
        reads.append(&mut self.waiting);
        reads
    }

    /// Rejects the reads that have waited for too long.
    pub(super) fn give_up(
        &mut self,
        is_late: impl Fn(Instant) -> bool,
        refusal: impl Fn(&'static str) -> Error,
    ) {
        let waited_for = match &self.asked {
            Some(Asked { answer: Some(_), .. }) => "this node to catch up with the log",
            _ => "the leader",
        };
        let asked = self.asked.as_mut().map(|asked| &mut asked.reads);
        for reads in asked.into_iter().chain([&mut self.waiting]) {
            for read in reads.extract_if(.., |read| is_late(read.since)) {
                read.reply.refuse(refusal(waited_for));
            }
        }
        self.asked.take_if(|asked| asked.reads.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lineate_storage::log::{LogBatch, MemLog, RaftLog};
    use lineate_types::{GroupId, TimestampUs};
    use raft::eraftpb::{Entry, Message, MessageType};

    use super::*;
    use crate::{
        Clock, LogPosition, Options, ReadPoint,
        core::{PeerMessage, Persist, founding},
        driver::{
            gate::Gate,
            replica::{Out, Replica},
        },
    };

    const GROUP: GroupId = GroupId(1);

    /// Only its monotonic time is used.
    struct Monotonic;

    impl Clock for Monotonic {
        fn now(&self) -> TimestampUs {
            TimestampUs(0)
        }
    }

    /// Peer 2, which follows peer 1.
    struct Follower {
        log: Arc<MemLog>,
        core: Group,
        following: Following,
        gate: Gate,
        options: Options,
    }

    impl Follower {
        fn new() -> Self {
            let (log, options) = (Arc::new(MemLog::new()), Options::default());
            log.append(&LogBatch::of(founding(GROUP, &[1, 2, 3]))).expect("appends");
            let core = Group::open(log.clone(), GROUP, 2, LogPosition::NOTHING, &options).expect("opens");
            let gate = Gate::new(core.status(), core.members(), &options);
            Self { log, core, following: Following::new(0), gate, options }
        }

        /// Takes one more entry of the leader, and applies it.
        fn apply(&mut self, index: u64) {
            let (term, log_term) = (2, if index == 2 { 1 } else { 2 });
            let entries = vec![Entry { index, term, ..Entry::default() }].into();
            let (msg_type, from, to, commit) = (MessageType::MsgAppend, 1, 2, index);
            let index = index - 1;
            let message =
                Message { msg_type, from, to, term, log_term, index, commit, entries, ..Message::default() };
            self.core.step(PeerMessage { group: GROUP, message }).expect("steps");
            let mut at = self.core.position();
            while let Some(effects) = self.core.ready().expect("is ready") {
                if let Some(Persist { number, batch }) = effects.persist {
                    self.log.append(&LogBatch::of(batch)).expect("appends");
                    self.core.persisted(number).expect("is persisted");
                }
                at = effects.apply.iter().fold(at, |at, entry| at.after(entry));
            }
            self.core.applied(at).expect("is applied");
        }

        fn run(&mut self, instant: Instant) {
            let Self { core, following, gate, options, .. } = self;
            let (now, out) = (TimestampUs(0), &mut Out::default());
            let mut round = Round { now, instant, options, gate, disk_full: false, stopping: false, out };
            following.run(core, &mut round).expect("runs");
        }
    }

    #[test]
    fn a_peer_that_always_lags_has_a_recent_point_too() {
        let (mut peer, started) = (Follower::new(), Instant::now());
        peer.apply(2);
        for index in 3..6 {
            let instant = started + ASK_AHEAD * u32::try_from(index).expect("it is small");
            peer.run(instant);
            let number = peer.following.ahead.expect("it asks").number;
            let point = ReadPoint { as_of: TimestampUs(7) };
            // It has the entry before when it asks again.
            peer.following.take_answer(FollowerPoint { number, point, index: index + 1 });
            peer.apply(index);
            peer.run(instant);
        }
        let recent = peer.gate.recent(Duration::from_secs(3_600), TimestampUs::MIN, &Monotonic);
        assert_eq!(recent.map(|(point, _)| point.as_of), Some(TimestampUs(7)));
    }

    #[test]
    fn a_question_to_a_peer_that_does_not_lead_is_counted() {
        let mut peer = Follower::new();
        peer.apply(2);
        let mut replica = Replica::new(peer.core, 0);
        let (msg_type, context) = (MessageType::MsgReadIndex, vec![0_u8; 8].into());
        let message = Message { msg_type, from: 3, to: 2, term: 2, context, ..Message::default() };
        assert!(replica.take_read_message(&PeerMessage { group: GROUP, message }));
        let (now, instant, out) = (TimestampUs(0), Instant::now(), &mut Out::default());
        let (options, gate) = (&peer.options, &peer.gate);
        let mut round = Round { now, instant, options, gate, disk_full: false, stopping: false, out };
        replica.run(&mut round).expect("runs");
        assert_eq!(gate.counts().refused_messages, 1);
    }

    #[test]
    fn an_impossible_index_is_forgotten_with_the_next_answer() {
        let (mut peer, started) = (Follower::new(), Instant::now());
        peer.apply(2);
        for (asked, index) in [(1, 1 << 60), (2, 2)] {
            let instant = started + ASK_AHEAD * asked;
            peer.run(instant);
            let number = peer.following.ahead.expect("it asks").number;
            let point = ReadPoint { as_of: TimestampUs(7) };
            peer.following.take_answer(FollowerPoint { number, point, index });
            peer.run(instant);
        }
        assert_eq!(peer.following.committed(), 2);
        assert!(peer.gate.recent(Duration::from_secs(3_600), TimestampUs::MIN, &Monotonic).is_some());
    }
}
