//! Proposes commands to the log, and obtains times at which the state can be read.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use lineate_consensus::Counts as LogCounts;
use lineate_consensus::{
    self as consensus, Clock, Failure, Follower, GroupStatus, Handle, Local, ReadPoint, Submitted,
};
use lineate_segment::segment::SegmentInfo;
use lineate_state::{
    Answer, PreparedStep, PreparedWrite, Refusal, codec,
    command::{Command, Reply, Request, TextBlob},
    level::Release,
    meta::Meta,
};
use lineate_storage::blob::Lease;
use lineate_types::{ClockCorrections, Hash, PeerId, Principal, SessionPosition, TimestampUs};
use tracing::{Instrument, Span, field::Empty};

use super::agents::Agents;
use crate::{
    Error, Result,
    api::{Answered, ClockStatus, Freshness},
    blobs::{Blobs, DiskReserve, ErasableTexts, NewTexts},
    peers::Members,
    replica::{
        Shared, WorkingLevel,
        clock::StoreClock,
        files::named_blobs::{files_placed_by, places_of, space_for},
    },
};

/// How long a node that does not lead waits until it can be read at a time that has already passed.
const READ_AT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between two attempts.
const TIME_PAUSE: Duration = Duration::from_millis(5);
/// How long a node waits until it has applied what another one has applied, and how often it looks.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
const LOG_PAUSE: Duration = Duration::from_millis(1);
/// How long a command that replaces files waits at least for the last nodes to get the new ones, after a majority has them.
const LAST_COPIES_WAIT_MIN: Duration = Duration::from_secs(1);

/// Proposes commands and obtains read times. Clones share it.
#[derive(Clone)]
pub struct Commands {
    consensus: Handle,
    release: Release,
    clock: Arc<StoreClock>,
    blobs: Blobs,
    texts: ErasableTexts,
    pub(crate) agents: Agents,
    meta: Shared<Meta>,
    reserve: DiskReserve,
    pub(crate) working_level: WorkingLevel,
}

/// Erasable texts of a command, and the agent that proposes it.
pub struct CommandTexts {
    agent: Hash,
    texts: NewTexts,
    /// The leases of other blobs that the command names.
    leases: Vec<Lease>,
    /// See [`Request::erasures`].
    erasures: u64,
}

impl CommandTexts {
    pub(crate) fn new(agent: Hash, texts: NewTexts) -> Self {
        Self { agent, texts, leases: Vec::new(), erasures: 0 }
    }

    /// For a command that also names the blobs of a lease.
    pub fn with(mut self, lease: &Lease) -> Self {
        self.leases.push(lease.clone());
        self
    }

    /// For a command that writes rows, and was built with these erasures known ([`Request::erasures`]).
    pub fn knowing(self, erasures: u64) -> Self {
        Self { erasures, ..self }
    }

    /// The commitments to the texts, in order.
    pub fn commitments(&self) -> &[Hash] {
        &self.texts.commitments
    }
}

impl Commands {
    pub(crate) fn new(
        consensus: Handle,
        release: Release,
        clock: Arc<StoreClock>,
        blobs: Blobs,
        meta: Shared<Meta>,
        reserve: DiskReserve,
        working_level: WorkingLevel,
    ) -> Self {
        let (texts, agents) = (ErasableTexts::new(blobs.clone()), Agents::default());
        Self { consensus, release, clock, blobs, texts, agents, meta, reserve, working_level }
    }

    /// Proposes a command and waits until it is applied.
    ///
    /// # Errors
    /// Returns an error if the command is rejected or cannot be replicated, or if the disk is nearly full and the
    /// command would take more data.
    pub async fn propose(
        &self,
        principal: &Principal,
        position: Option<SessionPosition>,
        command: Command,
    ) -> Result<Answered> {
        let agent = self.agent(principal).await?;
        self.send(Request { agent, position, command, texts: None, erasures: None }, Vec::new()).await
    }

    /// As [`Self::propose`], but only if this node leads in a term.
    ///
    /// # Errors
    /// As [`Self::propose`], or the term is over.
    pub async fn propose_in(&self, term: u64, principal: &Principal, command: Command) -> Result<()> {
        let agent = self.agent(principal).await?;
        let request = Request { agent, position: None, command, texts: None, erasures: None };
        answered(self.submit(Some(term), self.encode(&request)?, None)?).await.map(drop)
    }

    /// As [`Self::propose`], by an agent that is known, with a blob of the texts that the command commits to. The command names
    /// the blobs of a lease. If it is rejected or was already applied, they become garbage.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub async fn propose_naming(
        &self,
        lease: &Lease,
        agent: Hash,
        position: Option<SessionPosition>,
        command: Command,
        texts: Option<TextBlob>,
    ) -> Result<Answered> {
        self.send(Request { agent, position, command, texts, erasures: None }, vec![lease.clone()]).await
    }

    /// Copies the files of a lease to the other nodes of a cluster, among them those of some segments. To be called before the texts of
    /// their command are stored: this can take minutes, and while erasable texts wait for their command, no text can be erased, and then no
    /// further ones can be stored.
    ///
    /// # Errors
    /// Too many nodes cannot be reached, or their disks are full.
    pub async fn copy_files(&self, lease: &Lease, segments: &[SegmentInfo]) -> Result<()> {
        self.copy_files_within(lease, segments, None).await
    }

    /// Like [`Self::copy_files`], for files that replace others. A node removes the old ones soon after the command. So all nodes
    /// that are to hold the new ones get them first, and not only a majority, unless they fail or are slow.
    ///
    /// # Errors
    /// As [`Self::copy_files`].
    pub async fn copy_replacements(&self, lease: &Lease, segments: &[SegmentInfo]) -> Result<()> {
        self.copy_files_within(lease, segments, Some(LAST_COPIES_WAIT_MIN)).await
    }

    async fn copy_files_within(
        &self,
        lease: &Lease,
        segments: &[SegmentInfo],
        grace_period: Option<Duration>,
    ) -> Result<()> {
        self.blobs.set_members(&self.members());
        let places = places_of(lease.blobs(), segments);
        self.blobs.spread_ahead(&places, self.status().term, grace_period).await
    }

    /// Stores erasable texts for a command ([`Self::propose_with_texts`]).
    ///
    /// # Errors
    /// Returns an error if a text is too long, or if it cannot be written.
    pub async fn store_texts(&self, principal: &Principal, texts: &[&[u8]]) -> Result<CommandTexts> {
        // This may store the name of the principal. It must come first, since `ErasableTexts::store` must not be nested.
        let agent = self.agent(principal).await?;
        Ok(CommandTexts::new(agent, self.texts.store(texts).await?))
    }

    /// Like [`Self::propose`], for a command with erasable texts. If the command is rejected, its texts become garbage.
    ///
    /// # Errors
    /// Returns the errors of [`Self::propose`].
    pub async fn propose_with_texts(
        &self,
        stored: CommandTexts,
        position: Option<SessionPosition>,
        command: Command,
    ) -> Result<Answered> {
        let CommandTexts { agent, texts, mut leases, erasures } = stored;
        leases.extend(texts.lease().cloned());
        let erasures = Some(erasures).filter(|known| *known > 0);
        self.send(Request { agent, position, command, texts: texts.blob(), erasures }, leases).await
    }

    /// Forgets erased agents. If their principals return, they become new agents.
    pub fn forget_agents(&self, erased: &BTreeSet<Hash>) {
        self.agents.forget(erased);
    }

    /// Encodes a request, unless the level of the store is too low for it.
    fn encode(&self, request: &Request) -> Result<Bytes> {
        self.working_level.check_command(&request.command)?;
        Ok(codec::encode(request).into())
    }

    /// Proposes a request that names the blobs of some leases.
    async fn send(&self, request: Request, leases: Vec<Lease>) -> Result<Answered> {
        if !request.command.may_use_disk_reserve() {
            self.check_space()?;
        }
        let command = self.encode(&request)?;
        if leases.is_empty() {
            return answered(self.submit(None, command, None)?).await;
        }
        self.blobs.set_members(&self.members());
        let placed = files_placed_by(&request.command);
        let space = space_for(&request.command);
        let term = self.blobs.spread(&leases, &placed, space, self.status().term).await?;
        leases.iter().for_each(Lease::mark_in_flight);
        let outcome = match self.submit(term, command, None) {
            Ok(submitted) => answered(submitted).await,
            Err(refused) => Err(refused),
        };
        self.blobs.end_leases(leases, term, &outcome).await;
        outcome
    }

    /// Returns the agent of a principal: the commitment to its name, which represents it in commands, sessions and
    /// records. A principal has the same agent until its name is erased. After that, it becomes a new one.
    ///
    /// # Errors
    /// Returns an error if the principal is new and its agent cannot be committed.
    pub async fn agent(&self, principal: &Principal) -> Result<Hash> {
        let GroupStatus { term, applied_term, .. } = self.status();
        if let Some(known) = self.agents.get(principal, term) {
            return Ok(known);
        }
        let tag = self.agents.tag(principal).await?;
        let known = self.meta.read().agents().get(&tag).copied();
        let agent = match known {
            Some(agent) => agent,
            None => {
                // Not cancelled if the caller disconnects, so that the erasable name is either committed or removed.
                let (commands, principal) = (self.clone(), principal.clone());
                tokio::spawn(async move { commands.introduce(&principal, tag).await }).await??
            }
        };
        // Until a new leader has applied an entry of its own term, its state may have agents that an earlier leader erased.
        if applied_term == term {
            self.agents.learn(principal, agent, term);
        }
        Ok(agent)
    }

    /// Creates the agent of a principal. If a concurrent request on any node was faster, returns the agent that it
    /// created.
    async fn introduce(&self, principal: &Principal, tag: Hash) -> Result<Hash> {
        let texts = self.texts.store(&[principal.0.as_bytes()]).await?;
        let [agent] = texts.commitments[..] else {
            return Err(Error::Internal("a text has no commitment".into()));
        };
        let introduce = Command::RegisterAgent { tag };
        match self.propose_with_texts(CommandTexts::new(agent, texts), None, introduce).await {
            Ok(_) => Ok(agent),
            Err(Error::Refused(Refusal::AgentExists { agent })) => Ok(agent),
            Err(error) => Err(error),
        }
    }

    /// Queues a write in the log, and returns a future for its answer. `command` is the encoded request.
    ///
    /// # Errors
    /// Returns an error if too many commands are in flight. Then nothing is queued.
    pub fn submit_write(
        &self,
        command: Bytes,
        write: PreparedWrite,
    ) -> Result<impl Future<Output = Result<Answered>> + Send + use<>> {
        Ok(answered(self.submit_prepared(None, command, Box::new(write))?))
    }

    /// Like [`Self::submit_write`], but only if this node leads in a term.
    ///
    /// # Errors
    /// Returns an error if too many commands are in flight. Then nothing is queued.
    pub fn submit_write_in(
        &self,
        term: u64,
        command: Bytes,
        write: PreparedWrite,
    ) -> Result<impl Future<Output = Result<Answered>> + Send + use<>> {
        Ok(answered(self.submit_prepared(Some(term), command, Box::new(write))?))
    }

    /// Like [`Self::submit_write`], for the write of a source.
    ///
    /// # Errors
    /// Returns an error if too many commands are in flight. Then nothing is queued.
    pub fn submit_step(
        &self,
        command: Bytes,
        step: PreparedStep,
    ) -> Result<impl Future<Output = Result<Answered>> + Send + use<>> {
        Ok(answered(self.submit_prepared(None, command, Box::new(step))?))
    }

    /// Queues rows that were prepared here, unless the level of the store is too low for them.
    fn submit_prepared(&self, term: Option<u64>, command: Bytes, prepared: Local) -> Result<PendingCommand> {
        self.working_level.check()?;
        self.submit(term, command, Some(prepared))
    }

    /// Queues a command; with a term, for that term only.
    fn submit(&self, term: Option<u64>, command: Bytes, local: Option<Local>) -> Result<PendingCommand> {
        let command = self.release.write(command, || self.meta.read().level());
        // OpenTelemetry has signed numbers; unsigned ones would become texts.
        let bytes = command.len() as i64;
        let span =
            tracing::debug_span!("propose", term = Empty, bytes, index = Empty, commit_time_us = Empty);
        if !span.is_disabled() {
            span.record("term", self.consensus.status().term.cast_signed());
        }
        Ok(PendingCommand { submitted: self.consensus.submit_in(term, command, local)?, span })
    }

    /// Returns a time at which the store can be read. It is at or above all acknowledged commits, and nothing will be
    /// committed at or below it.
    ///
    /// # Errors
    /// Returns an error if this node is not the leader, or if no quorum answers.
    pub async fn read(&self) -> Result<TimestampUs> {
        let ReadPoint { as_of, .. } = self.consensus.read().await?;
        Ok(as_of)
    }

    /// Returns a time at which the state of this node can be read, whether it leads or not.
    ///
    /// # Errors
    /// Returns an error if the leader cannot be reached and no earlier time is fresh enough, or if no answer was ever as
    /// new as the caller says.
    pub async fn read_within(&self, freshness: Freshness) -> Result<TimestampUs> {
        let Freshness { max_staleness, seen } = freshness;
        let ReadPoint { as_of } = self.consensus.read_within(max_staleness, seen).await?;
        if as_of < seen {
            return Err(Error::Invalid(format!(
                "the request says that it has seen an answer as of {seen}, but this store is only at {as_of}; it was \
                 another store, or a newer copy of this one"
            )));
        }
        Ok(as_of)
    }

    /// Like [`Self::read_within`], for requests about the current time.
    ///
    /// # Errors
    /// Returns the errors of [`Self::read_within`], or an error if commit times are far ahead of the clock of the leader.
    /// Then the clock is wrong now, or was wrong earlier.
    pub async fn read_present(&self, freshness: Freshness) -> Result<TimestampUs> {
        let as_of = self.read_within(freshness).await?;
        match self.clock.check_present(as_of) {
            // In a cluster, a node with a wrong clock does not lead. It answers by the clock of the leader.
            Err(fault) if self.status().leads => Err(consensus::Error::from(fault).into()),
            _ => Ok(as_of),
        }
    }

    /// Like [`Self::read`], but not before the current time, so that every command committed by now is completely
    /// applied. If the log has no disk space, it accepts no commands and cannot reserve times. Then this is the same as
    /// [`Self::read`].
    ///
    /// # Errors
    /// Returns the errors of [`Self::read`].
    pub async fn read_now(&self) -> Result<TimestampUs> {
        if self.consensus.is_disk_full() {
            return self.read().await;
        }
        Ok(self.consensus.read_at(self.clock.now()).await?.as_of)
    }

    /// Like [`Self::read_within`], but not before the commit time that corresponds to the time of day `at`.
    ///
    /// # Errors
    /// Returns the errors of [`Self::read_within`], or an error if `at` is in the future.
    pub async fn read_at(&self, what: &str, at: TimestampUs, freshness: Freshness) -> Result<TimestampUs> {
        let as_of = self.read_within(freshness).await?;
        let wanted = self.clock.corrections().commit_time_at(at);
        if wanted <= as_of {
            return Ok(as_of);
        }
        let now = self.clock.time();
        if at > now {
            return Err(Error::Invalid(format!("{what} {at} is in the future; the current time is {now}")));
        }
        if self.status().leads {
            return Ok(self.consensus.read_at(wanted).await?.as_of);
        }
        self.follow_to(wanted).await
    }

    /// Waits until this node can be read at a time that has passed by its own clock. That of the leader may be a little
    /// behind.
    async fn follow_to(&self, wanted: TimestampUs) -> Result<TimestampUs> {
        let since = Instant::now();
        loop {
            let as_of = self.read_within(Freshness::default()).await?;
            if as_of >= wanted {
                return Ok(as_of);
            }
            if since.elapsed() > READ_AT_TIMEOUT {
                let waited_for = "the clock of the leader to reach the time of a read";
                return Err(consensus::Error::NoQuorum { waited_for }.into());
            }
            tokio::time::sleep(TIME_PAUSE).await;
        }
    }

    /// The index of the last entry that is applied here. After a read point was returned, other nodes that have applied the log up to
    /// this index can be read there, too. Never waits.
    #[inline]
    pub fn applied_index(&self) -> u64 {
        self.consensus.applied_index()
    }

    /// Whether [`Self::applied_index`] includes every command whose effects the caller can have seen so far.
    pub fn is_between_commands(&self) -> bool {
        self.consensus.is_between_commands()
    }

    /// Waits until this node has applied the log up to an index that another node has applied. Usually it has.
    ///
    /// # Errors
    /// Returns an error if that takes too long.
    pub async fn apply_to(&self, index: u64) -> Result<()> {
        let since = Instant::now();
        while self.applied_index() < index {
            if since.elapsed() > CATCH_UP_TIMEOUT {
                return Err(
                    consensus::Error::NoQuorum { waited_for: "this node to catch up with the log" }.into()
                );
            }
            tokio::time::sleep(LOG_PAUSE).await;
        }
        Ok(())
    }

    /// Writes a checkpoint of the state and truncates the log up to it.
    ///
    /// # Errors
    /// Returns an error if the checkpoint cannot be written.
    pub(crate) async fn cut(&self) -> Result<GroupStatus> {
        Ok(self.consensus.cut().await?)
    }

    /// The first half of [`Self::cut`]: writes a checkpoint.
    pub(crate) async fn prepare_cut(&self) -> Result<GroupStatus> {
        Ok(self.consensus.prepare_cut().await?)
    }

    /// The second half of [`Self::cut`]: truncates the log up to that checkpoint.
    pub(crate) async fn finish_cut(&self) -> Result<GroupStatus> {
        Ok(self.consensus.finish_cut().await?)
    }

    /// The status of the log. Never waits.
    #[inline]
    pub fn status(&self) -> GroupStatus {
        self.consensus.status()
    }

    /// The other nodes, if this one leads. Never waits.
    pub fn followers(&self) -> Vec<Follower> {
        self.consensus.followers()
    }

    /// Checks that there is a leader, or that enough nodes can be reached to elect one soon. Never waits.
    ///
    /// # Errors
    /// Returns an error that names the missing nodes.
    #[inline]
    pub fn check_majority(&self) -> Result<()> {
        self.consensus.no_majority().map_or(Ok(()), |missing| Err(consensus::Error::from(missing).into()))
    }

    /// Whether the log lacked entries that it had acknowledged, since this node was opened. Never waits.
    pub fn has_lost_entries(&self) -> bool {
        self.consensus.has_lost_entries()
    }

    /// Counts events of the log since this node was opened. Never waits.
    pub fn counts(&self) -> LogCounts {
        self.consensus.counts()
    }

    /// How often other nodes were asked to confirm reads.
    pub fn read_confirmations(&self) -> u64 {
        self.consensus.read_confirmations()
    }

    /// The nodes of the cluster. Never waits.
    pub fn members(&self) -> Members {
        self.consensus.members().into()
    }

    /// Records which nodes the cluster is to have, and which of them are to vote.
    ///
    /// # Errors
    /// This node does not lead, the change is not allowed, or the members are not the `known` ones any more.
    pub async fn change_members(&self, known: &Members, members: &Members) -> Result<()> {
        let current = self.consensus.members();
        if Members::from(current.clone()) != *known {
            return Err(consensus::Error::MembersChanged.into());
        }
        let first_step = current.towards(&members.wanted());
        Ok(self.consensus.change_members(current, first_step).await?)
    }

    /// Transfers leadership to a node, and waits for that up to a limit. Returns whether it leads then.
    pub async fn let_lead(&self, peer: PeerId, within: Duration) -> bool {
        self.consensus.let_lead(peer.0, within).await
    }

    /// Transfers leadership to any other node, and waits for that up to a limit.
    pub async fn hand_over(&self, within: Duration) {
        self.consensus.hand_over(within).await;
    }

    /// Waits until the node must stop, and returns the reason.
    pub async fn failed(&self) -> Failure {
        self.consensus.failed().await
    }

    /// The current time.
    #[inline]
    pub fn now(&self) -> TimestampUs {
        self.clock.time()
    }

    /// The corrections that convert commit times to times of day.
    #[inline]
    pub fn clock_corrections(&self) -> ClockCorrections {
        self.clock.corrections()
    }

    /// The current time, and whether the clock can be trusted. Never waits.
    pub fn clock_status(&self) -> ClockStatus {
        let fault = self.clock.fault(self.status().latest);
        ClockStatus { now: self.clock.time(), system: self.clock.system(), fault }
    }

    /// Trusts the current setting of the system clock.
    ///
    /// # Errors
    /// Returns an error if the setting cannot be stored.
    pub async fn accept_clock(&self) -> Result<()> {
        let clock = self.clock.clone();
        tokio::task::spawn_blocking(move || clock.accept()).await?
    }

    /// Records that commit times are ahead of the current time, `time`.
    ///
    /// # Errors
    /// Returns the errors of [`Self::propose`].
    pub async fn correct_clock(&self, principal: &Principal, time: TimestampUs) -> Result<()> {
        let _correcting = self.clock.correct();
        self.propose(principal, None, Command::CorrectClock { time }).await.map(|_| ())
    }

    /// Stores the setting of the system clock for the next start. If this fails, the next call retries it.
    pub async fn store_clock_setting(&self) {
        let clock = self.clock.clone();
        let remembered = tokio::task::spawn_blocking(move || clock.remember()).await;
        if let Err(error) = remembered.map_err(Error::from).flatten() {
            tracing::warn!(%error, "failed to store the setting of the system clock");
        }
    }

    /// The erasable texts.
    pub fn texts(&self) -> &ErasableTexts {
        &self.texts
    }

    /// Checks that more data may be accepted. When the disk is nearly full, the remaining space is reserved for
    /// finishing work in progress.
    ///
    /// # Errors
    /// Returns an error if the free space is below the reserve or cannot be determined, or if the log could not be
    /// written and has not been written again since.
    pub fn check_space(&self) -> Result<()> {
        if self.consensus.is_disk_full() {
            return Err(consensus::Error::DiskFull.into());
        }
        self.reserve.grant(0).map(|_| ())
    }
}

/// A command in flight, with its span.
struct PendingCommand {
    submitted: Submitted,
    span: Span,
}

async fn answered(PendingCommand { submitted, span }: PendingCommand) -> Result<Answered> {
    let reply = submitted.instrument(span.clone()).await?;
    span.record("index", reply.index.cast_signed()).record("commit_time_us", reply.commit_time.0);
    match Answer::decode(&reply.body)? {
        (_, Reply::Refused(refusal)) => Err(refusal.into()),
        (repeated, reply) => Ok(Answered { reply, repeated }),
    }
}
