//! One group: drives raft-rs and processes its readies.

use std::{collections::VecDeque, sync::Arc};

use lineate_storage::{
    blob::BlobInfo,
    log::{Cut, GroupBatch, HardState, RaftLog},
};
use lineate_types::GroupId;
use raft::{
    Progress, ProgressState, RawNode, SnapshotStatus, StateRole,
    eraftpb::{Entry, HardState as RaftHardState, Message, MessageType},
};

use super::{
    effects::{Committed, Effects, Follower, GroupStatus, Outgoing, Persist},
    heard::Heard,
    install::Install,
    journal,
    leader::Staged,
    majority::Contacts,
    membership::Members,
    reads::Reads,
    survey::{self, Survey},
    times::{LogTimes, Mark, Times},
    view::{self, LogView},
};
use crate::{
    ClockFault, Error, LogPosition, Options, Result,
    codec::{
        envelope::{self, Envelope},
        message::{self, PeerMessage},
        record::{self, Record},
    },
};

/// Bytes of entries of one message, unless a single entry has more.
const MESSAGE_ENTRY_BYTES: u64 = 1024 * 1024;
/// Messages with entries in flight to one peer.
const MESSAGES_IN_FLIGHT: usize = 256;
/// Bytes of committed entries returned at a time, unless a single entry is larger.
const APPLY_BYTES: u64 = 16 * 1024 * 1024;
/// A peer with more committed but unapplied entries does not campaign, because raft-rs would read them all at once.
const CAMPAIGN_GAP: u64 = 256;
/// Election timeouts between two attempts to transfer leadership. Each one can hold up requests for one timeout.
const PAUSE_TIMEOUTS: usize = 4;
/// Election timeouts that other voters get to receive entries before they are truncated.
const CUT_TIMEOUTS: usize = 4;
/// Entries that a voter may lack without counting as far behind.
const BEHIND: u64 = 4_096;
/// Bytes of applied entries that it may lack. A log of large entries is full long before it has [`BEHIND`] of them.
const BEHIND_BYTES: u64 = 16 * 1024 * 1024;
/// Election timeouts for which a peer neither votes nor campaigns after a leader knew of entries that it does not have.
const LOSS_TIMEOUTS: usize = 4;
/// How far the term of a message may be ahead. No peer misses so many elections, and a wrong term cannot use up all terms.
const TERM_GAP: u64 = 1 << 24;

/// One group of one peer. See the [module](super) for how to drive it.
pub struct Group {
    pub(super) id: GroupId,
    pub(super) peer: u64,
    pub(super) node: RawNode<LogView>,
    pub(super) times: Times,
    pub(super) staged: Staged,
    pub(super) reads: Reads,
    /// Why commands cannot get a commit time now, if so.
    pub(super) clock_fault: Option<ClockFault>,
    /// Whether this peer should not lead ([`Group::set_leaving`]).
    is_leaving: bool,
    search: Search,
    /// The state machine is so far behind that it gets no more entries now.
    is_apply_full: bool,
    record: Record,
    /// The times in the entries that were handed out.
    given_out: LogTimes,
    applied: LogPosition,
    /// The size in the log of all applied entries after the cut.
    applied_bytes: u64,
    /// The last index and the size of the entries handed out with each ready.
    unapplied: VecDeque<(u64, u64)>,
    /// Readies whose messages wait for a write, oldest first.
    awaiting: VecDeque<Awaiting>,
    /// The term and vote that are durable or being written.
    written: (u64, u64),
    /// Ticks since it was opened.
    pub(super) ticks: usize,
    /// Ticks until this peer takes part in elections again. See [`Group::refuse_commit`].
    abstains: usize,
    /// Whether a leader knew of entries here that the log did not have, since it was opened.
    has_lost_entries: bool,
    elections_won: u64,
    heard: Heard,
    pub(super) contacts: Contacts,
    /// The members after the entries that were handed out.
    pub(super) members: Members,
    /// The members before unapplied changes that were handed out, with the index of the change.
    pub(super) applied_members: VecDeque<(u64, Members)>,
    /// Entries that change the members and were not handed out yet.
    pub(super) changes: VecDeque<u64>,
}

/// A position up to which the log can be truncated, and what must be remembered about the entries up to there.
#[derive(Debug, Clone)]
pub struct CutPlace {
    at: LogPosition,
    times: LogTimes,
    bytes: u64,
    /// The ticks of the group then.
    ticks: usize,
    members: Members,
}

/// The search for a voter to transfer leadership to.
#[derive(Default)]
struct Search {
    /// The last voter that was asked.
    asked: u64,
    /// Ticks until the next one is asked.
    pause: usize,
}

struct Awaiting {
    number: u64,
    writes: bool,
    messages: Vec<Message>,
}

impl Group {
    /// Opens an existing group for a state machine at position `applied`.
    ///
    /// # Errors
    /// [`Error::UnknownGroup`] if it does not exist, [`Error::CorruptLog`] if the log contradicts itself or the state
    /// machine, [`Error::Options`] if `peer` is not a voter.
    pub fn open(
        log: Arc<dyn RaftLog>,
        id: GroupId,
        peer: u64,
        applied: LogPosition,
        options: &Options,
    ) -> Result<Self> {
        let survey = Survey::of(&*log, id, applied)?;
        Self::open_surveyed(log, peer, survey, options)
    }

    /// Opens the group of a survey. Its log must not have changed since.
    ///
    /// # Errors
    /// [`Error::Options`] if `peer` is not a voter.
    pub fn open_surveyed(
        log: Arc<dyn RaftLog>,
        peer: u64,
        survey: Survey,
        options: &Options,
    ) -> Result<Self> {
        let Survey { group: id, hard_state, record, cut, last_index, applied, times, applied_bytes, .. } =
            survey;
        let (members, changes) = (survey.members, survey.changes);
        let times = times.within(options.ceiling);
        let found = view::Found {
            hard_state: to_raft(hard_state),
            members: members.conf_state(),
            cut,
            snapshot: message::snapshot(cut, &record),
            last_index,
            applied: applied.index,
        };
        let view = LogView::new(id, log, found);
        let config = raft_config(peer, applied.index, options);
        let node = RawNode::new(&config, view, &journal::logger()).map_err(Error::Raft)?;
        let given_out = times.applied();
        Ok(Self {
            id,
            peer,
            node,
            times,
            staged: Staged::default(),
            reads: Reads::default(),
            clock_fault: None,
            is_leaving: false,
            search: Search::default(),
            is_apply_full: false,
            record,
            given_out,
            applied,
            applied_bytes,
            unapplied: VecDeque::new(),
            awaiting: VecDeque::new(),
            written: (hard_state.term, hard_state.vote),
            ticks: 0,
            abstains: 0,
            has_lost_entries: false,
            elections_won: 0,
            heard: Heard::default(),
            contacts: Contacts::default(),
            members,
            applied_members: VecDeque::new(),
            changes,
        })
    }

    /// Whether this group needs ticks. A single peer does not.
    pub fn ticks(&self) -> bool {
        !self.is_alone()
    }

    /// Advances the logical clock of Raft by one tick.
    ///
    /// # Errors
    /// Any error is fatal.
    pub fn tick(&mut self) -> Result<()> {
        self.flush()?;
        self.ticks += 1;
        self.abstains = self.abstains.saturating_sub(1);
        self.repeat_snapshots();
        if self.leads() {
            self.heard.note(&self.node.raft);
        }
        if self.leads() || (self.is_caught_up() && !self.is_leaving && self.abstains == 0) {
            self.node.tick();
            self.refresh();
        } else {
            // It must not campaign. Yet it notices that its leader is gone, and votes for others.
            let raft = &mut self.node.raft;
            raft.election_elapsed = (raft.election_elapsed + 1).min(raft.election_timeout());
        }
        self.forget_silent_leader();
        if self.leader().is_some() {
            self.contacts.know_leader(self.ticks);
        }
        self.supervise()?;
        self.ask_another_to_lead();
        self.leave_leading()
    }

    /// Forgets a leader as soon as this peer would vote for another one. raft-rs only does so when it campaigns, and until then requests
    /// would be sent to a leader that is gone.
    fn forget_silent_leader(&mut self) {
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Follower && raft.election_elapsed >= raft.election_timeout() {
            raft.leader_id = raft::INVALID_ID;
        }
    }

    /// Sets whether this peer should not lead, because its log cannot be written or its process is about to end. Meanwhile a
    /// follower does not campaign, and a leader asks other voters to lead. It keeps leading until one of them takes over.
    pub fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving && !self.is_only_voter();
        if !self.wants_successor() {
            self.search = Search::default();
        }
    }

    /// Sets whether the backlog of the state machine is full. While it is, [`Group::ready`] returns no entries to apply;
    /// everything else goes on, so that the other voters still hear from this one.
    pub fn set_apply_full(&mut self, is_full: bool) {
        self.is_apply_full = is_full;
    }

    /// Sets or clears a clock fault. During a fault this peer rejects commands, and leaves leadership to other voters,
    /// whose clocks may be right. A single voter remains the leader, so that it can serve reads.
    ///
    /// # Errors
    /// Any error is fatal.
    pub fn set_clock_fault(&mut self, fault: Option<ClockFault>) -> Result<()> {
        self.clock_fault = fault;
        self.leave_leading()
    }

    /// Processes a message from another peer.
    ///
    /// # Errors
    /// [`Error::Refused`] if the message was dropped, because it is not for this peer, or not from a member. Any other
    /// error is fatal.
    pub fn step(&mut self, message: PeerMessage) -> Result<()> {
        self.flush()?;
        let PeerMessage { group, message } = message;
        let refuse = |reason: String| Err(Error::Refused { reason });
        if group != self.id || message.to != self.peer {
            return refuse(format!("it is for peer {} of group {group}", message.to));
        }
        if self.members.contains(message.from) {
            self.contacts.hear(message.from, self.ticks);
        }
        if message.term > self.term().saturating_add(TERM_GAP) {
            return refuse(format!("its term is {}, and that here is {}", message.term, self.term()));
        }
        let last_index = self.node.raft.raft_log.last_index();
        match message.msg_type {
            MessageType::MsgReadIndex | MessageType::MsgReadIndexResp => {
                return refuse("it is about reads, and malformed".to_owned());
            }
            MessageType::MsgHeartbeat if message.commit > last_index && message.term >= self.term() => {
                return self.refuse_commit(&message);
            }
            MessageType::MsgAppendResponse if !message.reject && message.index > last_index => {
                // Otherwise the peer would get no more entries, and this one would count on entries that do not exist.
                return refuse(format!(
                    "it acknowledges entry {}, and the last one is {last_index}",
                    message.index
                ));
            }
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote | MessageType::MsgTimeoutNow
                if self.abstains > 0 =>
            {
                return refuse("this peer may have lost entries, and takes no part in elections".to_owned());
            }
            _ => {}
        }
        if message.msg_type == MessageType::MsgTimeoutNow {
            if !self.is_caught_up() {
                return refuse("this peer is not caught up enough to lead".to_owned());
            }
            if let Some(fault) = self.clock_fault {
                return refuse(fault.to_string());
            }
            if self.is_leaving {
                return refuse("this peer cannot lead now".to_owned());
            }
        }
        if message.msg_type == MessageType::MsgSnapshot && !self.reaches_to(position_of(&message)) {
            return refuse("it needs a checkpoint first".to_owned());
        }
        let stepped = self.node.step(message);
        self.give_up_campaign();
        self.refresh();
        match stepped {
            Ok(()) => Ok(()),
            Err(raft::Error::StepPeerNotFound | raft::Error::StepLocalMsg) => {
                refuse("raft does not know its sender or its type".to_owned())
            }
            Err(source) => Err(Error::Raft(source)),
        }
    }

    /// Drops a heartbeat with a commit index beyond the end of the log. A leader only sends indexes that the recipient
    /// has acknowledged. So either the sender is wrong, or the disk of this peer has lost entries. A log that is opened
    /// notices most losses, but a disk can hide them. Because this peer may count for entries that it no longer has, it
    /// takes no part in elections for a while, and other peers elect a leader that has them.
    fn refuse_commit(&mut self, message: &Message) -> Result<()> {
        let last_index = self.node.raft.raft_log.last_index();
        let reason = format!(
            "peer {} knows that this one held entry {}, but its log ends at {last_index}",
            message.from, message.commit
        );
        if self.abstains == 0 {
            tracing::error!(%reason, "one of the two peers is wrong; if this log has lost entries, replace this node");
        }
        self.abstains = LOSS_TIMEOUTS * self.node.raft.election_timeout();
        self.has_lost_entries = true;
        Err(Error::Refused { reason })
    }

    /// See [`Self::refuse_commit`].
    pub(crate) fn has_lost_entries(&self) -> bool {
        self.has_lost_entries
    }

    /// Returns the next effects to carry out, if there are any.
    ///
    /// # Errors
    /// Any error is fatal.
    pub fn ready(&mut self) -> Result<Option<Effects>> {
        self.flush()?;
        self.campaign_alone()?;
        if !self.node.has_ready() {
            return Ok(None);
        }
        self.node.mut_store().set_withheld(self.is_apply_full);
        let mut ready = self.node.ready();
        self.node.mut_store().set_withheld(false);
        let number = ready.number();
        for state in ready.take_read_states() {
            self.reads.confirm(&state.request_ctx);
        }
        let entries = ready.take_entries();
        self.note_entries(&entries)?;
        self.node.mut_store().append(number, &entries);
        let send = self.frames(ready.take_messages())?;
        let messages = ready.take_persisted_messages();
        let committed = ready.take_committed_entries();
        let persist = self.persist(number, &entries);
        self.node.advance_append_async(ready);
        let mut effects = Effects { send, persist, apply: self.give_out(committed)? };
        if effects.persist.is_none() && self.awaiting.is_empty() {
            self.node.on_persist_ready(number);
            effects.send.extend(self.frames(messages)?);
        } else {
            self.awaiting.push_back(Awaiting { number, writes: effects.persist.is_some(), messages });
        }
        // raft-rs is ready as long as there are entries to apply.
        let is_done = self.is_apply_full && effects.send.is_empty() && effects.persist.is_none();
        Ok((!is_done).then_some(effects))
    }

    /// Notes that the batches up to this number are durable. Returns the messages that waited for them.
    ///
    /// # Errors
    /// Any error is fatal.
    pub fn persisted(&mut self, number: u64) -> Result<Vec<Outgoing>> {
        self.flush()?;
        let mut done = number;
        let mut messages = Vec::new();
        let passed = |done: u64| move |next: &mut Awaiting| next.number <= done || !next.writes;
        while let Some(next) = self.awaiting.pop_front_if(passed(done)) {
            done = done.max(next.number);
            messages.extend(next.messages);
        }
        self.node.mut_store().set_persisted(done);
        self.node.on_persist_ready(done);
        self.frames(messages)
    }

    /// The last position of the state machine that was reported to this group.
    pub fn position(&self) -> LogPosition {
        self.applied
    }

    /// Notes that the state machine has applied the entries up to this position.
    ///
    /// # Errors
    /// Any error is fatal.
    pub fn applied(&mut self, reached: LogPosition) -> Result<()> {
        self.flush()?;
        let index = reached.index;
        self.node.advance_apply_to(index);
        self.applied = reached;
        while self.applied_members.pop_front_if(|(change, _)| *change <= index).is_some() {}
        self.times.apply_to(index);
        while let Some((_, bytes)) = self.unapplied.pop_front_if(|(last, _)| *last <= index) {
            self.applied_bytes += bytes;
        }
        Ok(())
    }

    /// The current status of the group.
    pub fn status(&self) -> GroupStatus {
        let raft = &self.node.raft;
        GroupStatus {
            group: self.id,
            peer: self.peer,
            leader: self.leader(),
            leads: self.leads(),
            term: raft.term,
            commit: raft.raft_log.committed,
            applied: self.applied.index,
            applied_term: self.applied.term,
            last_index: raft.raft_log.last_index(),
            latest: self.times.appended().floor(),
            cut: self.node.store().cut().index,
            log_bytes: self.applied_bytes,
            checkpoint: self.record.checkpoint,
            is_awaited: self.is_awaited(),
            elections_won: self.elections_won,
        }
    }

    /// The other peers, as this leader knows them; none if this peer does not lead.
    pub fn followers(&self) -> Vec<Follower> {
        if self.leads() { self.heard.followers(self.peer, &self.node.raft) } else { Vec::new() }
    }

    /// The position up to which the log can be truncated now, which is the last applied one. `None` if there is
    /// nothing to truncate.
    pub fn cut_place(&self) -> Option<CutPlace> {
        let can_be_cut = self.applied.index > self.node.store().cut().index;
        let (at, times, bytes) = (self.applied, self.times.applied(), self.applied_bytes);
        // Changes that are handed out and not applied do not count yet.
        let members = self.applied_members.front().map_or(&self.members, |(_, before)| before).clone();
        can_be_cut.then_some(CutPlace { at, times, bytes, ticks: self.ticks, members })
    }

    /// Whether the log can be truncated at a place without forcing other peers to restart from a checkpoint, because they are
    /// a little behind. They get some time for that.
    pub fn may_cut(&self, place: &CutPlace) -> bool {
        let waited = self.ticks - place.ticks;
        let patience = CUT_TIMEOUTS * self.node.raft.election_timeout();
        let is_behind = |follower: &Follower| follower.is_alive && follower.matched < place.at.index;
        // A follower does not know what the others have, and may have to lead them soon.
        let is_needed = !self.leads() || self.followers().iter().any(is_behind);
        self.is_alone() || waited >= patience || !is_needed
    }

    /// Whether another peer is alive and far behind, so that truncating the log would force it to restart from a checkpoint.
    fn is_awaited(&self) -> bool {
        self.followers().iter().any(|follower| follower.is_alive && self.is_far_behind(follower.matched))
    }

    /// Whether a peer whose log ends at an index needs the checkpoint, or lacks many entries or bytes. The bytes are estimated from the
    /// average size of an entry.
    pub(super) fn is_far_behind(&self, matched: u64) -> bool {
        let (cut, applied) = (self.node.store().cut().index, self.applied.index);
        let entry_bytes = self.applied_bytes.checked_div(applied.saturating_sub(cut)).unwrap_or(0);
        let lacking_bytes = applied.saturating_sub(matched).saturating_mul(entry_bytes);
        matched < cut
            || matched + BEHIND < self.node.raft.raft_log.last_index()
            || lacking_bytes > BEHIND_BYTES
    }

    /// The checkpoint from which this peer must restart, if a message brings one and its log does not reach that far. Other
    /// messages are for [`Group::step`].
    pub fn needed_checkpoint(&self, message: &PeerMessage) -> Option<Install> {
        let PeerMessage { group, message } = message;
        let is_ours = *group == self.id && message.to == self.peer;
        if message.msg_type != MessageType::MsgSnapshot || !is_ours || message.term < self.term() {
            return None;
        }
        let (snapshot, cut) = (message.get_snapshot(), position_of(message));
        if self.reaches_to(cut) {
            return None;
        }
        let record = record::decode(snapshot.data.clone()).ok()?;
        let checkpoint = record.checkpoint?;
        Some(Install { cut, record, checkpoint, replaced: self.record.checkpoint })
    }

    /// Whether the log holds the entry at a committed position, or held it.
    fn reaches_to(&self, cut: Cut) -> bool {
        let log = &self.node.raft.raft_log;
        cut.index <= log.committed || log.match_term(cut.index, cut.term)
    }

    /// The batch that replaces the whole log by a checkpoint, which must be here. After it the group must be opened again. `None` if the
    /// log has reached the checkpoint in the meantime. The record of the checkpoint would not fit a log that was truncated after it.
    pub fn install(&self, Install { cut, record, .. }: Install) -> Option<GroupBatch> {
        let batch =
            GroupBatch { conf: Some(record::encode(&record)), cut: Some(cut), ..GroupBatch::new(self.id) };
        (!self.reaches_to(cut)).then_some(batch)
    }

    /// Returns the batch that truncates the log up to a position, after a checkpoint became durable. `None` if the log
    /// was already truncated there. The checkpoint must be of exactly this position. From this call on the truncated
    /// entries are not read any more, and [`Group::status`] returns the new checkpoint. The earlier one must be kept until
    /// the batch is durable.
    pub fn cut(&mut self, place: CutPlace, checkpoint: BlobInfo) -> Option<GroupBatch> {
        let CutPlace { at, times, bytes, members, .. } = place;
        let cut = Cut { index: at.index, term: at.term };
        if cut.index <= self.node.store().cut().index {
            return None;
        }
        self.record.times = times;
        self.record.members = members;
        self.record.chain = at.chain;
        self.record.checkpoint = Some(checkpoint);
        self.applied_bytes = self.applied_bytes.saturating_sub(bytes);
        self.node.mut_store().set_cut(cut, message::snapshot(cut, &self.record));
        let conf = Some(record::encode(&self.record));
        Some(GroupBatch { conf, cut: Some(cut), ..GroupBatch::new(self.id) })
    }

    /// Whether this peer leads.
    pub fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    pub(super) fn leader(&self) -> Option<u64> {
        Some(self.node.raft.leader_id).filter(|leader| *leader != 0)
    }

    pub(super) fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// The last index that is known to be committed.
    pub(super) fn committed(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Whether an entry of the current term is applied, and so everything that was committed in earlier terms.
    pub(super) fn has_applied_own_term(&self) -> bool {
        self.applied.term == self.term()
    }

    /// Whether no other peer gets the log.
    fn is_alone(&self) -> bool {
        self.is_only_voter() && self.members.learners().is_empty()
    }

    /// Whether this peer may campaign. It must know all committed changes of the voters, or two peers could win by different
    /// majorities.
    fn is_caught_up(&self) -> bool {
        self.knows_members() && self.committed() <= self.applied.index + CAMPAIGN_GAP
    }

    /// A single voter becomes the leader as soon as its state machine has caught up.
    fn campaign_alone(&mut self) -> Result<()> {
        let idle = self.node.raft.state == StateRole::Follower;
        if idle && self.is_only_voter() && self.committed() == self.applied.index {
            self.node.campaign().map_err(Error::Raft)?;
            self.refresh();
        }
        Ok(())
    }

    /// Steps down, or aborts a campaign. The peer continues to count ticks. Otherwise it would never notice a lost
    /// leader, and would not vote for others.
    fn leave_leading(&mut self) -> Result<()> {
        let is_follower = self.node.raft.state == StateRole::Follower;
        if self.clock_fault.is_some() && !self.is_only_voter() && !is_follower {
            self.flush()?;
            self.node.raft.become_follower(self.term(), raft::INVALID_ID);
            self.refresh();
        }
        Ok(())
    }

    /// Sends entries again to peers that were sent a snapshot and did not answer. A peer that installed it takes them. Another one
    /// rejects them, and is sent a snapshot again: the first one may not have arrived, or its checkpoint may be gone.
    fn repeat_snapshots(&mut self) {
        if !self.leads() || !self.ticks.is_multiple_of(2 * self.node.raft.election_timeout()) {
            return;
        }
        let waits = |at: &Progress| at.state == ProgressState::Snapshot;
        let waiting: Vec<u64> =
            self.node.raft.prs().iter().filter(|(_, at)| waits(at)).map(|(peer, _)| *peer).collect();
        for peer in waiting {
            self.node.report_snapshot(peer, SnapshotStatus::Finish);
        }
    }

    /// Whether another voter should lead instead of this one.
    fn wants_successor(&self) -> bool {
        self.is_leaving || self.is_outgoing()
    }

    /// Asks the most up-to-date voter to lead, but not the same one twice in a row.
    fn ask_another_to_lead(&mut self) {
        if !self.leads() || !self.wants_successor() {
            return;
        }
        if self.search.pause > 0 {
            self.search.pause -= 1;
            return;
        }
        let raft = &self.node.raft;
        let voters = self.members.voters();
        let others = raft.prs().iter().filter(|(peer, _)| **peer != self.peer && voters.contains(*peer));
        let best = others
            .max_by_key(|(peer, at)| (at.recent_active, **peer != self.search.asked, at.matched, **peer))
            .map(|(peer, _)| *peer);
        if let Some(peer) = best {
            self.search = Search { asked: peer, pause: PAUSE_TIMEOUTS * raft.election_timeout() };
            self.node.transfer_leader(peer);
        }
    }

    /// Must be called after anything that may change the leader.
    pub(super) fn refresh(&mut self) {
        if self.leads() && !self.times.is_leading() {
            self.elections_won += 1;
            if !self.is_alone() {
                tracing::info!(term = self.term(), "this node leads");
            }
        }
        self.times.set_leading(self.leads());
        if !self.leads() {
            self.staged.forget_ceiling();
        }
    }

    /// Notes the times of new entries. A leader notes its own entries when it proposes them.
    fn note_entries(&mut self, entries: &[Entry]) -> Result<()> {
        if self.leads() {
            return Ok(());
        }
        for entry in entries {
            let envelope = envelope::decode(&entry.data)?;
            self.times.append(entry.index, Mark::of(&envelope));
            // What it replaces is gone.
            while self.changes.pop_back_if(|change| *change >= entry.index).is_some() {}
            if let Envelope::Members(_) = envelope {
                self.changes.push_back(entry.index);
            }
        }
        Ok(())
    }

    /// The write that a ready needs. A new commit index alone needs none, because it can be recovered.
    fn persist(&mut self, number: u64, entries: &[Entry]) -> Option<Persist> {
        let RaftHardState { term, vote, commit, .. } = self.node.raft.hard_state();
        if entries.is_empty() && self.written == (term, vote) {
            return None;
        }
        self.written = (term, vote);
        let hard_state = Some(HardState { term, vote, commit });
        let batch = GroupBatch { hard_state, entries: view::stored(entries), ..GroupBatch::new(self.id) };
        Some(Persist { number, batch })
    }

    /// Decodes and checks committed entries.
    fn give_out(&mut self, entries: Vec<Entry>) -> Result<Vec<Committed>> {
        if let Some(last) = entries.last() {
            self.node.mut_store().set_handed_out(last.index);
            let bytes = entries.iter().map(|entry| survey::log_bytes(&entry.data)).sum();
            self.unapplied.push_back((last.index, bytes));
        }
        entries.into_iter().map(|entry| self.give_out_one(entry)).collect()
    }

    fn give_out_one(&mut self, entry: Entry) -> Result<Committed> {
        let envelope = envelope::decode(&entry.data)?;
        let before = self.given_out;
        self.given_out.take(Mark::of(&envelope));
        let Entry { index, term, data, .. } = entry;
        let command = match envelope {
            Envelope::Command { commit_time, .. }
                if commit_time <= before.commit || commit_time > before.ceiling =>
            {
                return Err(Error::corrupt(format!(
                    "entry {index} has commit time {commit_time}; it must be above {} and at most {}",
                    before.commit, before.ceiling
                )));
            }
            Envelope::Command { commit_time, payload } => Some((commit_time, payload)),
            Envelope::Ceiling { .. } | Envelope::Empty => None,
            Envelope::Members(members) => {
                self.change_members(index, members)?;
                None
            }
        };
        Ok(Committed { index, term, data, command })
    }

    fn frames(&self, messages: Vec<Message>) -> Result<Vec<Outgoing>> {
        let frame = |message: Message| {
            let frame = message::encode(self.id, &message)?;
            Ok(Outgoing { to: message.to, frame })
        };
        messages.into_iter().map(frame).collect()
    }
}

/// The position of the snapshot in a message.
fn position_of(message: &Message) -> Cut {
    let metadata = message.get_snapshot().get_metadata();
    Cut { index: metadata.index, term: metadata.term }
}

fn to_raft(hard_state: HardState) -> RaftHardState {
    let mut raft = RaftHardState::default();
    (raft.term, raft.vote, raft.commit) = (hard_state.term, hard_state.vote, hard_state.commit);
    raft
}

fn raft_config(peer: u64, applied: u64, options: &Options) -> raft::Config {
    raft::Config {
        id: peer,
        applied,
        heartbeat_tick: options.heartbeat_ticks,
        election_tick: options.election_ticks_min,
        // The others do not vote earlier than `election_tick` after they heard a leader, and their ticks may be a little later than here.
        min_election_tick: (options.election_ticks_min + 1).min(options.election_ticks_max - 1),
        max_election_tick: options.election_ticks_max,
        max_size_per_msg: MESSAGE_ENTRY_BYTES,
        max_inflight_msgs: MESSAGES_IN_FLIGHT,
        check_quorum: true,
        pre_vote: true,
        // Proposals are limited before they get here. raft-rs must not reject one whose ticket was already issued.
        max_uncommitted_size: raft::NO_LIMIT,
        max_committed_size_per_ready: APPLY_BYTES,
        ..raft::Config::default()
    }
}
