//! The replica of the log inside the raft thread: the core, and the requests that wait for it.
//!
//! Commands are processed in order. If there is no leader, or if the clock must advance first, the first command stays
//! at the head of the queue for up to [`Options::patience`](crate::Options::patience).

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use lineate_storage::{blob::BlobInfo, log::GroupBatch};
use lineate_types::{HasKind, TimestampUs};

use super::{
    applier::{Due, Job},
    event::{CheckpointRest, CutSteps, Read, Responder, Waiter},
    following::{ASK_AHEAD, Following},
    gate::Gate,
};
use crate::{
    Clock, Error, LogPosition, Options, Result,
    core::{
        Committed, CutPlace, Draft, Effects, Follower, Group, GroupStatus, Install, Members, Moment,
        NoMajority, Outgoing, PeerMessage, Persist, Question, ReadBatch, ReadMessage, Refusal, Ticket,
    },
};

/// How often to check the clock while a request waits for it. The clock may step, so one long sleep is not enough.
const CLOCK_POLL: Duration = Duration::from_millis(10);

/// The inputs and outputs of one round.
pub(super) struct Round<'a> {
    pub(super) now: TimestampUs,
    pub(super) instant: Instant,
    pub(super) options: &'a Options,
    pub(super) gate: &'a Gate,
    pub(super) disk_full: bool,
    pub(super) stopping: bool,
    pub(super) out: &'a mut Out,
}

/// Work for the other threads, and messages to peers.
#[derive(Default)]
pub(super) struct Out {
    pub(super) writes: VecDeque<Write>,
    pub(super) jobs: Vec<Job>,
    pub(super) messages: Vec<Outgoing>,
    pub(super) checkpoints: Vec<CheckpointRest>,
}

/// A write to the log.
pub(super) struct Write {
    /// The number to report to the core when it is durable; `None` for a truncation.
    pub(super) number: Option<u64>,
    pub(super) batch: GroupBatch,
}

/// This node's replica of the log.
pub(super) struct Replica {
    core: Group,
    drafts: VecDeque<(Draft, Waiter)>,
    /// Proposed and uncommitted commands, ordered by term and index.
    proposed: VecDeque<(Ticket, Waiter)>,
    new_reads: Vec<Read>,
    /// Questions of followers for the next batch of reads, at most one per peer and kind. Each comes with the term of its sender.
    questions: Vec<(Question, u64)>,
    /// When a quorum was last asked to confirm reads.
    quorum_asked: Option<Instant>,
    /// Reads that wait for the confirmation of a quorum.
    reads: BTreeMap<ReadBatch, Batch>,
    /// Reads while another peer leads.
    following: Following,
    cut: Cutting,
    /// Bytes that the apply thread has not reported as applied yet.
    backlog_bytes: usize,
    /// When to check for requests that have timed out.
    review: Option<Instant>,
    /// The clock time that a request waits for.
    waits_until: Option<TimestampUs>,
}

/// Reads that a quorum confirms together.
struct Batch {
    /// When it was begun. Its read point includes everything that was acknowledged before. `None` if the questions were the confirmation:
    /// they may have been sent long ago.
    since: Option<Instant>,
    reads: Vec<Read>,
    questions: Vec<Question>,
}

/// The state of a truncation. The checkpoint is begun, then finished, and then the log is truncated.
#[derive(Default)]
struct Cutting {
    waiting: Vec<Responder<GroupStatus>>,
    /// What the waiting callers have asked for.
    steps: CutSteps,
    running: bool,
    /// A finished checkpoint up to which the log is truncated on request.
    prepared: Option<(CutPlace, BlobInfo)>,
    /// The position at which the checkpoint was begun.
    place: Option<CutPlace>,
    /// The finished checkpoint.
    checkpoint: Option<BlobInfo>,
    /// Whether it is complete, and its callers can be answered.
    ended: bool,
}

impl Replica {
    /// See [`Following::new`] for `first_question`.
    pub(super) fn new(core: Group, first_question: u64) -> Self {
        Self {
            core,
            drafts: VecDeque::new(),
            proposed: VecDeque::new(),
            new_reads: Vec::new(),
            questions: Vec::new(),
            quorum_asked: None,
            reads: BTreeMap::new(),
            following: Following::new(first_question),
            cut: Cutting::default(),
            backlog_bytes: 0,
            review: None,
            waits_until: None,
        }
    }

    pub(super) fn core(&self) -> &Group {
        &self.core
    }

    pub(super) fn ticks(&self) -> bool {
        self.core.ticks()
    }

    pub(super) fn tick(&mut self) -> Result<()> {
        self.core.tick()
    }

    /// See [`Group::followers`].
    pub(super) fn followers(&self) -> Vec<Follower> {
        self.core.followers()
    }

    /// See [`Group::no_majority`].
    pub(super) fn no_majority(&self, tick: Duration) -> Option<NoMajority> {
        self.core.no_majority(tick)
    }

    pub(super) fn step(&mut self, message: PeerMessage) -> Result<()> {
        self.core.step(message)
    }

    /// Takes a message about reads. Returns false if it is about something else.
    pub(super) fn take_read_message(&mut self, message: &PeerMessage) -> bool {
        match self.core.read_message(message) {
            Some(ReadMessage::Question(question)) => {
                let same =
                    |known: &Question| (known.from, known.is_ahead) == (question.from, question.is_ahead);
                self.questions.retain(|(known, _)| !same(known));
                self.questions.push((question, message.message.term));
            }
            Some(ReadMessage::Answer(answer)) => self.following.take_answer(answer),
            None => return false,
        }
        true
    }

    pub(super) fn needed_checkpoint(&self, message: &PeerMessage) -> Option<Install> {
        self.core.needed_checkpoint(message)
    }

    pub(super) fn install(&self, install: Install) -> Option<GroupBatch> {
        self.core.install(install)
    }

    /// See [`Group::set_leaving`].
    pub(super) fn set_leaving(&mut self, is_leaving: bool) {
        self.core.set_leaving(is_leaving);
    }

    /// Checks whether the clock can be trusted.
    pub(super) fn check_clock(&mut self, clock: &dyn Clock) -> Result<()> {
        self.core.set_clock_fault(clock.fault(self.core.status().latest))
    }

    pub(super) fn propose(&mut self, draft: Draft, waiter: Waiter) {
        self.drafts.push_back((draft, waiter));
    }

    /// See [`Group::let_lead`].
    pub(super) fn let_lead(&mut self, peer: u64) -> Result<()> {
        self.core.let_lead(peer)
    }

    pub(super) fn change_members(&mut self, known: &Members, wanted: Members, waiter: Waiter) -> Result<()> {
        if self.core.leads() && self.core.members() != known {
            waiter.reply.refuse(Error::MembersChanged);
            return Ok(());
        }
        match self.core.propose_members(&wanted)? {
            Ok(ticket) => self.proposed.push_back((ticket, waiter)),
            Err(Refusal::NotLeader { leader }) => waiter.reply.refuse(Error::NotLeader { leader }),
            Err(Refusal::NotOneMember) => {
                waiter.reply.refuse(Error::Members { wanted, members: self.core.members().clone() });
            }
            Err(_) => waiter.reply.refuse(Error::NoQuorum { waited_for: "an earlier change of the members" }),
        }
        Ok(())
    }

    pub(super) fn read(&mut self, read: Read) {
        self.new_reads.push(read);
    }

    /// Whether new reads must wait for the end of a confirmation, which causes a round.
    pub(super) fn awaits_confirmation(&self) -> bool {
        self.core.is_confirming() || self.following.is_asking()
    }

    pub(super) fn cut(&mut self, steps: CutSteps, reply: Responder<GroupStatus>) {
        if steps != self.cut.steps && !self.cut.waiting.is_empty() {
            reply.refuse(Error::NoQuorum { waited_for: "an earlier truncation of the log" });
            return;
        }
        self.cut.steps = steps;
        self.cut.waiting.push(reply);
    }

    /// A write is durable.
    pub(super) fn persisted(&mut self, number: Option<u64>, out: &mut Out) -> Result<()> {
        match number {
            Some(number) => out.messages.extend(self.core.persisted(number)?),
            None => self.cut.ended = true,
        }
        Ok(())
    }

    /// The state machine has applied everything up to a position.
    pub(super) fn applied(&mut self, at: LogPosition, bytes: usize) -> Result<()> {
        self.backlog_bytes = self.backlog_bytes.saturating_sub(bytes);
        self.core.applied(at)
    }

    /// The state machine has begun a checkpoint at the position it last reported.
    ///
    /// The checkpoint is awaited even if there is nothing to truncate. The callers release its file when they are answered, and a file
    /// that is written later would stay in use until the next truncation.
    pub(super) fn checkpoint_begun(&mut self, rest: CheckpointRest, out: &mut Out) {
        self.cut.place = self.core.cut_place();
        out.checkpoints.push(rest);
    }

    /// The checkpoint is durable, or failed.
    pub(super) fn checkpointed(&mut self, outcome: lineate_storage::Result<BlobInfo>) {
        match outcome {
            // There is nothing to truncate, so the checkpoint is not needed.
            _ if self.cut.place.is_none() => self.cut.ended = true,
            Ok(checkpoint) if self.cut.steps == CutSteps::Prepare => {
                self.cut.prepared = self.cut.place.take().map(|place| (place, checkpoint));
                self.cut.ended = true;
            }
            Ok(checkpoint) => self.cut.checkpoint = Some(checkpoint),
            Err(error) => {
                let (reason, kind) = (error.to_string(), error.kind());
                let failed = || Error::Checkpoint { reason: reason.clone(), kind };
                self.cut.waiting.drain(..).for_each(|reply| reply.refuse(failed()));
                self.cut.place = None;
                self.cut.ended = true;
            }
        }
    }

    /// Truncates the log up to a finished checkpoint, as soon as the other peers have the entries to be removed.
    fn truncate(&mut self, out: &mut Out) {
        let Some(place) =
            self.cut.place.clone().filter(|place| self.cut.checkpoint.is_some() && self.core.may_cut(place))
        else {
            return;
        };
        self.cut.place = None;
        match self.cut.checkpoint.take().and_then(|checkpoint| self.core.cut(place, checkpoint)) {
            Some(batch) => out.writes.push_back(Write { number: None, batch }),
            None => self.cut.ended = true,
        }
    }

    /// Rejects waiting requests, and lowers the ceiling so that the next leader need not wait.
    pub(super) fn release(&mut self, gate: &Gate) {
        self.drafts.drain(..).for_each(|(_, waiter)| waiter.reply.refuse(Error::Stopped));
        let following = self.following.take_reads();
        self.new_reads.drain(..).chain(following).for_each(|read| read.reply.refuse(Error::Stopped));
        self.close(gate);
        self.core.release();
    }

    /// Whether nothing is in flight, or nothing can complete now, because there is no leader.
    pub(super) fn is_idle(&self) -> bool {
        let status = self.core.status();
        let is_done =
            self.proposed.is_empty() && self.reads.is_empty() && status.applied == status.last_index;
        is_done || status.leader.is_none()
    }

    /// Runs one round: does everything that is possible now.
    pub(super) fn run(&mut self, round: &mut Round<'_>) -> Result<()> {
        self.close(round.gate);
        if self.core.leads() {
            self.new_reads.append(&mut self.following.take_reads());
        }
        let answers_reads =
            !self.new_reads.is_empty() || !self.questions.is_empty() || !self.reads.is_empty();
        if self.drafts.is_empty() && !answers_reads {
            // This round assigns no commit time and answers no read, so local reads can continue.
            self.open(round);
        }
        self.waits_until = None;
        if !round.stopping {
            self.serve_commands(round)?;
            self.serve_reads(round);
            if !round.disk_full {
                self.core.keep_warm(round.now, round.options.warm);
            }
        }
        loop {
            self.core.set_apply_full(self.backlog_bytes >= round.options.apply_backlog_bytes);
            let Some(effects) = self.core.ready()? else { break };
            self.carry_out(effects, round.out);
        }
        self.finish_reads(round)?;
        self.following.run(&self.core, round)?;
        self.begin_cut(round);
        self.truncate(round.out);
        self.review(round);
        self.close(round.gate);
        self.open(round);
        self.finish_cut();
        Ok(())
    }

    /// When the next round is due if there is no event.
    pub(super) fn wake(&self, round: &Round<'_>) -> Option<Instant> {
        let until = |at: TimestampUs| {
            let micros = at.0.saturating_sub(round.now.0).max(1_000);
            round.instant + Duration::from_micros(u64::try_from(micros).unwrap_or(1_000))
        };
        let clock = self.waits_until.map(|at| until(at).min(round.instant + CLOCK_POLL));
        let warm = (!round.stopping)
            .then(|| self.core.warm_due(round.now, round.options.warm))
            .flatten()
            .map(|due| until(due).min(round.instant + round.options.patience));
        [clock, warm, self.review].into_iter().flatten().min()
    }

    /// Only rejects requests that have timed out, and does not read the log. Returns when to call this again.
    pub(super) fn time_out(&mut self, round: &Round<'_>) -> Option<Instant> {
        self.review(round);
        self.review
    }

    /// Stops local reads, and notes their last answer.
    fn close(&mut self, gate: &Gate) {
        if let Some(grant) = gate.close() {
            self.core.take_back(grant);
        }
    }

    /// Publishes the current status, and allows local reads if possible.
    fn open(&self, round: &Round<'_>) {
        let mut status = self.core.status();
        status.commit = status.commit.max(self.following.committed());
        round.gate.open(status, self.core.members(), self.core.grant().filter(|_| !round.stopping));
    }

    fn serve_commands(&mut self, round: &Round<'_>) -> Result<()> {
        while let Some((draft, waiter)) = self.drafts.pop_front() {
            let GroupStatus { term, leader, .. } = self.core.status();
            if waiter.term.is_some_and(|only_in| only_in != term) {
                waiter.reply.refuse(Error::NotLeader { leader });
                continue;
            }
            match self.core.propose(round.now, draft)? {
                Ok(ticket) => self.proposed.push_back((ticket, waiter)),
                Err((Refusal::NotLeader { leader: leader @ Some(_) }, _)) => {
                    waiter.reply.refuse(Error::NotLeader { leader });
                }
                Err((Refusal::Clock(fault), _)) => waiter.reply.refuse(fault.into()),
                Err((refusal, draft)) => {
                    if let Refusal::Wait { until } = refusal {
                        self.wait_until(until);
                    }
                    self.drafts.push_front((draft, waiter));
                    break;
                }
            }
        }
        Ok(())
    }

    /// Answers the reads that found the gate closed, if this is a single voter. This bypasses Raft, which would delay
    /// them while the state machine has a full backlog.
    fn answer_alone(&mut self, moment: Moment) {
        let Some(mut grant) = self.core.grant() else { return };
        for read in std::mem::take(&mut self.new_reads) {
            match grant.answer(moment, read.wanted) {
                Some(point) => read.reply.answer(Ok(point)),
                None => self.new_reads.push(read),
            }
        }
        self.core.take_back(grant);
    }

    fn serve_reads(&mut self, round: &Round<'_>) {
        if self.core.warm_due(round.now, round.options.warm).is_none() {
            self.questions.retain(|(question, _)| !question.is_ahead);
        }
        self.serve_confirming_questions(round);
        // All that arrives during a confirmation shares the next one.
        if self.core.is_confirming() || (self.new_reads.is_empty() && self.questions.is_empty()) {
            return;
        }
        let moment = round.gate.moment(round.now);
        self.answer_alone(moment);
        let (core, leads) = (&self.core, self.core.leads());
        let can_be_asked = |read: &mut Read| !leads || core.reaches(moment, read.wanted);
        let reads: Vec<Read> = self.new_reads.extract_if(.., can_be_asked).collect();
        if let Some(wanted) = self.new_reads.iter().map(|read| read.wanted).min()
            && wanted > round.now
        {
            self.wait_until(wanted);
        }
        if reads.is_empty() && self.questions.is_empty() {
            return;
        }
        let is_ahead = reads.is_empty() && self.questions.iter().all(|(question, _)| question.is_ahead);
        let begun = match is_ahead {
            true => self.core.read_ahead(round.now, round.disk_full),
            false => self.core.read(round.now, round.disk_full),
        };
        match begun {
            Ok(batch) => {
                let questions = self.questions.drain(..).map(|(question, _)| question).collect();
                self.quorum_asked = Some(round.instant);
                self.reads.insert(batch, Batch { since: self.quorum_asked, reads, questions });
                if !is_ahead {
                    round.gate.count_confirmation();
                }
            }
            Err(Refusal::NotLeader { leader: leader @ Some(_) }) => {
                self.questions.drain(..).for_each(|_| round.gate.count_refused_message());
                self.redirect(reads, leader);
            }
            Err(_) => self.new_reads.extend(reads),
        }
    }

    /// Serves the questions that need no other peer, because their sender and this leader are a quorum.
    fn serve_confirming_questions(&mut self, round: &Round<'_>) {
        // Their points are of no use for reads here. So a quorum is still asked from time to time, for reads that may be old.
        if self.quorum_asked.is_none_or(|asked| round.instant.duration_since(asked) >= ASK_AHEAD) {
            return;
        }
        let Self { questions, core, reads, .. } = self;
        questions.retain(|(question, term)| {
            let Some(batch) = core.read_confirmed_by(*question, *term, round.now, round.disk_full) else {
                return true;
            };
            reads.insert(batch, Batch { since: None, reads: Vec::new(), questions: vec![*question] });
            false
        });
    }

    /// Takes reads that this peer cannot answer as the leader.
    fn redirect(&mut self, reads: Vec<Read>, leader: Option<u64>) {
        for read in reads {
            match read.on_follower {
                Some(_) => self.following.push(read),
                None => read.reply.refuse(Error::NotLeader { leader }),
            }
        }
    }

    fn wait_until(&mut self, at: TimestampUs) {
        self.waits_until = Some(self.waits_until.map_or(at, |earlier| earlier.min(at)));
    }

    fn carry_out(&mut self, effects: Effects, out: &mut Out) {
        let Effects { send, persist, apply } = effects;
        out.messages.extend(send);
        if let Some(Persist { number, batch }) = persist {
            out.writes.push_back(Write { number: Some(number), batch });
        }
        if apply.is_empty() {
            return;
        }
        let due = |entry: Committed| Due { waiter: self.take_waiter(&entry), entry };
        let entries: Vec<Due> = apply.into_iter().map(due).collect();
        self.backlog_bytes += entries.iter().map(Due::bytes).sum::<usize>();
        out.jobs.push(Job::Apply(entries));
    }

    /// Removes and returns the caller that waits for an entry. Entries are committed in order of term and index, so
    /// all earlier proposals that are still uncommitted were replaced.
    fn take_waiter(&mut self, entry: &Committed) -> Option<Waiter> {
        let at = (entry.term, entry.index);
        while let Some((ticket, waiter)) =
            self.proposed.pop_front_if(|(ticket, _)| (ticket.term, ticket.index) <= at)
        {
            if (ticket.term, ticket.index) == at {
                return Some(waiter);
            }
            waiter.reply.refuse(Error::NotLeader { leader: self.core.status().leader });
        }
        None
    }

    fn finish_reads(&mut self, round: &mut Round<'_>) -> Result<()> {
        if self.reads.is_empty() {
            return Ok(());
        }
        let done = self.core.reads_done(round.gate.moment(round.now), round.disk_full);
        for (batch, point) in done.answered {
            let Some(Batch { since, reads, questions }) = self.reads.remove(&batch) else { continue };
            if let Some(since) = since {
                round.gate.set_recent(since, point);
            }
            for question in questions {
                round.out.messages.push(self.core.answer(question, point)?);
            }
            for read in reads {
                if point.as_of >= read.wanted {
                    read.reply.answer(Ok(point));
                } else {
                    self.new_reads.push(read);
                    self.wait_until(round.now);
                }
            }
        }
        let leader = self.core.status().leader;
        for batch in done.lost {
            let lost = self.reads.remove(&batch).map_or_else(Vec::new, |batch| batch.reads);
            self.redirect(lost, leader);
        }
        Ok(())
    }

    fn begin_cut(&mut self, round: &mut Round<'_>) {
        if self.cut.running || round.stopping || self.cut.waiting.is_empty() {
            return;
        }
        self.cut.running = true;
        match (self.cut.steps, self.cut.prepared.take()) {
            (CutSteps::Both | CutSteps::Prepare, _) => round.out.jobs.push(Job::Checkpoint),
            (CutSteps::Finish, None) => self.cut.ended = true,
            (CutSteps::Finish, prepared) => (self.cut.place, self.cut.checkpoint) = prepared.unzip(),
        }
    }

    /// Answers the callers of a complete truncation. The new status is already published.
    fn finish_cut(&mut self) {
        if std::mem::take(&mut self.cut.ended) {
            self.cut.running = false;
            let status = self.core.status();
            self.cut.waiting.drain(..).for_each(|reply| reply.answer(Ok(status)));
        }
    }

    /// Rejects requests that have timed out. Without a majority, all of them are rejected at once.
    fn review(&mut self, round: &Round<'_>) {
        let is_waiting = !self.drafts.is_empty()
            || !self.new_reads.is_empty()
            || !self.reads.is_empty()
            || !self.following.is_empty()
            || self.proposed.iter().any(|(_, waiter)| waiter.reply.is_awaited());
        if !is_waiting {
            self.review = None;
            return;
        }
        let no_majority = self.core.no_majority(round.options.tick);
        let is_due = self.review.is_some_and(|at| at <= round.instant);
        if is_due || no_majority.is_some() {
            self.give_up(round, no_majority.as_ref());
        }
        if is_due || self.review.is_none() {
            self.review = Some(round.instant + round.options.patience / 4);
        }
    }

    fn give_up(&mut self, round: &Round<'_>, no_majority: Option<&NoMajority>) {
        let patience = round.options.patience;
        let is_late =
            |since: Instant| no_majority.is_some() || round.instant.duration_since(since) >= patience;
        let refusal = |waited_for: &'static str| match no_majority {
            Some(no_majority) => Error::NoMajority(no_majority.clone()),
            None => Error::NoQuorum { waited_for },
        };
        let waited_for = if self.core.leads() { "the clock to pass times in use" } else { "a leader" };
        while let Some((_, waiter)) = self.drafts.pop_front_if(|(_, waiter)| is_late(waiter.since)) {
            waiter.reply.refuse(refusal(waited_for));
        }
        let why = if round.disk_full { "the raft log cannot be written" } else { "no quorum confirmed it" };
        for (_, waiter) in self.proposed.iter_mut().filter(|(_, waiter)| is_late(waiter.since)) {
            waiter.reply.dismiss(Error::OutcomeUnknown { why });
        }
        for read in self.new_reads.extract_if(.., |read| is_late(read.since)) {
            let waited_for = what_keeps(&self.core, round, read.wanted);
            read.reply.refuse(refusal(waited_for));
        }
        for batch in self.reads.values_mut() {
            for read in batch.reads.extract_if(.., |read| is_late(read.since)) {
                read.reply.refuse(refusal("a quorum"));
            }
        }
        self.reads.retain(|_, batch| !batch.reads.is_empty() || !batch.questions.is_empty());
        self.following.give_up(is_late, refusal);
    }
}

/// The reason why a read is still waiting.
fn what_keeps(core: &Group, round: &Round<'_>, wanted: TimestampUs) -> &'static str {
    if !core.leads() {
        "a leader"
    } else if wanted > round.now {
        "the clock to reach the time of a read"
    } else if round.disk_full {
        "the raft log to be writable"
    } else if !core.reaches(round.gate.moment(round.now), wanted) {
        "commands to be applied"
    } else {
        "a quorum"
    }
}
