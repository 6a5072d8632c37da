//! Local reads: a single voter can grant its callers permission to answer reads without involving the raft thread.
//!
//! To answer a read, a peer must know that there is no other leader, and up to which time it may answer. A cluster
//! asks a quorum. A single voter knows both by itself, and hands out this knowledge as a [`ReadGrant`]. The holder of
//! the grant answers reads under a lock, even while commands are applied. Before a command gets its commit time, or a
//! read is answered in another way, the grant is taken back under the same lock, with its last answer
//! ([`Group::take_back`]).
//!
//! The lock covers the grant and not the whole group, or readers would wait for whole rounds of the raft thread, which
//! may read the log. Atomics would not do, because the times of a grant and its last answer must change together.
//!
//! A read is answered at the later of two times:
//! - the limit of the grant: the current time, but at most the committed ceiling, and below every command that was
//!   unapplied when the grant was created;
//! - [`Moment::applied`], the commit time of the last applied command. The apply thread updates it before it
//!   acknowledges a command, long before the raft thread learns about it and creates a new grant.
//!
//! Why such a read is linearizable:
//! - **There is no other leader.** A leader needs votes from a majority. This peer is the only voter, votes only for
//!   itself, and only one process can open its log. While the log has an unapplied change of the voters, there is no
//!   grant, and reads use Raft's ReadIndex.
//! - **It sees every acknowledged command.** A command is acknowledged after `applied` reached its commit time, and
//!   the answer is at or above `applied`. Commands of earlier terms were applied before there was a grant, which
//!   requires an applied entry of the current term.
//! - **It never sees part of a later command.** No command at or below the answer is unapplied. For the limit of the
//!   grant this holds by construction. For `applied` it holds because commit times strictly increase, and commands are
//!   applied in order.
//! - **No later command is committed at or below it.** Later commit times are assigned after the grant was returned
//!   with its last answer, and above that. After a crash the next leader starts above the last ceiling and the last
//!   commit time in the log. The log contains the ceiling of the grant, which is committed, or a higher one. It also
//!   contains the command with the time `applied`, preceded by a ceiling at or above that time.
//! - **Answers never go back.** An answer is at or above all earlier ones of this leader: the grant keeps the
//!   greatest, and both its limit and `applied` only increase. It is also at or above those of earlier leaders, which
//!   are at most the last ceiling or commit time in the log that this leader started with.
//!
//! A failed node has no grant, and rejects reads before it looks for one.

use lineate_types::TimestampUs;

use super::{effects::ReadPoint, group::Group, reads::Moment};

/// Permission to answer reads, until it is taken back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadGrant {
    /// At or above the time of every answered read, and every commit time that the group knows to be applied.
    latest: TimestampUs,
    /// The committed ceiling.
    ceiling: TimestampUs,
    /// Below the commit time of every command that was unapplied when the grant was created.
    fully_applied: TimestampUs,
    /// The clock time of the last answer.
    used: Option<TimestampUs>,
}

impl ReadGrant {
    /// Answers a read at or above a time. Returns `None` if the read needs the raft thread, because a ceiling must be
    /// appended first, or because the clock or unapplied commands keep the answer below `wanted`.
    pub fn answer(&mut self, moment: Moment, wanted: TimestampUs) -> Option<ReadPoint> {
        let allowed = moment.now.max(self.latest).min(self.fully_applied);
        let as_of = allowed.max(moment.applied);
        if allowed > self.ceiling || as_of < wanted {
            return None;
        }
        self.latest = self.latest.max(as_of);
        self.used = Some(moment.now);
        Some(ReadPoint { as_of })
    }
}

impl Group {
    /// Creates a grant, if this peer is a single voter, leads, and is ready to answer.
    pub fn grant(&self) -> Option<ReadGrant> {
        let leads_alone =
            self.is_only_voter() && self.check_leads().is_ok() && !self.node.raft.has_pending_conf();
        (leads_alone && self.has_applied_own_term()).then(|| ReadGrant {
            latest: self.times.present(TimestampUs::MIN),
            ceiling: self.times.readable(self.committed()),
            fully_applied: self.times.fully_applied(),
            used: None,
        })
    }

    /// Takes a grant back. Must be called before a command gets its commit time, a read is answered by
    /// [`Group::reads_done`], or the ceiling is lowered.
    pub fn take_back(&mut self, grant: ReadGrant) {
        if let Some(now) = grant.used {
            self.times.note_answered(grant.latest);
            self.note_used(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRANT: ReadGrant = ReadGrant {
        latest: TimestampUs(100),
        ceiling: TimestampUs(200),
        fully_applied: TimestampUs(150),
        used: None,
    };

    fn answers(now: i64, applied: i64, wanted: i64) -> Option<i64> {
        let mut grant = GRANT;
        let moment = Moment { now: TimestampUs(now), applied: TimestampUs(applied) };
        let point = grant.answer(moment, TimestampUs(wanted));
        assert_eq!(point.is_some(), grant != GRANT, "what is not answered leaves no trace");
        point.map(|point| point.as_of.0)
    }

    #[test]
    fn an_answer_lies_at_the_clock_and_below_what_is_not_applied() {
        assert_eq!(answers(120, 100, 0), Some(120));
        assert_eq!(answers(90, 100, 0), Some(100), "a clock that stepped back");
        assert_eq!(answers(180, 100, 0), Some(150), "a command at 151 is not applied");
    }

    #[test]
    fn an_answer_is_at_or_above_the_last_applied_command() {
        assert_eq!(answers(180, 151, 0), Some(151), "the command at 151 was applied since");
        assert_eq!(answers(180, 160, 0), Some(160));
        assert_eq!(answers(120, 100, 0), Some(120));
    }

    #[test]
    fn what_needs_a_ceiling_or_a_later_time_goes_the_ordinary_way() {
        let mut idle = ReadGrant { fully_applied: TimestampUs::MAX, ..GRANT };
        let at = |now| Moment { now: TimestampUs(now), applied: TimestampUs(100) };
        assert_eq!(idle.answer(at(201), TimestampUs::MIN), None);
        assert_eq!(idle.answer(at(200), TimestampUs::MIN), Some(ReadPoint { as_of: TimestampUs(200) }));
        assert_eq!(answers(180, 100, 150), Some(150));
        assert_eq!(answers(180, 100, 151), None);
        assert_eq!(answers(120, 100, 121), None, "the clock is not there yet");
    }
}
