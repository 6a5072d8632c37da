//! The handle of a running driver. Cheap to clone, and can be used from any task.

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use bytes::Bytes;
use crossbeam_channel::Sender;
use lineate_types::{TimestampUs, limits};
use tokio::sync::oneshot;

use super::{
    budget::{Budget, Permit},
    event::{CutSteps, Event, Freshness, Permits, Read, Responder, Waiter},
    gate::{Counts, Gate},
    health::{Failure, Health},
    new_reads::ReadSender,
};
use crate::{
    Clock, Error, Local, Result,
    core::{Draft, Follower, GroupStatus, Members, NoMajority, ReadPoint},
};

/// How often to check whether another peer leads.
const HAND_OVER_PAUSE: Duration = Duration::from_millis(5);

/// The answer to a command: durable on a quorum and applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// Its commit time, unique in the log.
    pub commit_time: TimestampUs,
    /// Its index in the log.
    pub index: u64,
    /// The reply of the state machine.
    pub body: Bytes,
}

/// A command in flight. Resolves when the command is durable on a quorum and applied. Dropping it does not cancel the
/// command.
///
/// # Errors
/// After [`Error::OutcomeUnknown`], [`Error::Stopped`] and [`Error::Failed`] the outcome is unknown. After any other
/// error the command had no effect.
#[must_use = "whether the command was applied is known only when this resolves"]
pub struct Submitted(Pin<Box<dyn Future<Output = Result<Reply>> + Send>>);

/// The handle of a running [`Driver`](crate::Driver).
#[derive(Debug, Clone)]
pub struct Handle {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) mailbox: Sender<Event>,
    pub(crate) reads: ReadSender,
    pub(crate) health: Health,
    pub(crate) gate: Gate,
    pub(crate) frames: Arc<Budget>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Handle {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Queues a command behind all earlier ones, and returns a future for its reply. `local` is passed to the state
    /// machine of this node only.
    ///
    /// Commands of one caller enter the log in the order in which they were queued. If one of them is rejected later,
    /// for example because the leader changed, the following ones may still enter.
    ///
    /// The command is not copied if its bytes are not shared and their buffer has 10 bytes of spare capacity.
    ///
    /// # Errors
    /// Nothing was queued: the command is too large, there are too many in flight, the disk is full, or the node
    /// stopped.
    pub fn submit(&self, command: Bytes, local: Option<Local>) -> Result<Submitted> {
        self.submit_in(None, command, local)
    }

    /// Like [`Handle::submit`], but the command is rejected unless this node leads in the given term. For commands that
    /// rely on what other nodes promised to a leader of that term.
    ///
    /// # Errors
    /// Those of [`Handle::submit`].
    pub fn submit_in(&self, term: Option<u64>, command: Bytes, local: Option<Local>) -> Result<Submitted> {
        if command.len() > limits::COMMAND_BYTES {
            return Err(Error::CommandTooLarge { bytes: command.len(), limit: limits::COMMAND_BYTES });
        }
        self.check_alive()?;
        self.check_space()?;
        let gate = &self.shared.gate;
        let permits = [take(&gate.proposals, 1)?, take(&gate.proposal_bytes, command.len())?];
        let (sender, answer) = oneshot::channel();
        let since = self.shared.clock.instant();
        let waiter = Waiter { reply: Responder::new(sender, permits), since, local, term };
        self.send(Event::Propose { draft: Draft::new(command), waiter });
        Ok(Submitted(Box::pin(answered(Arc::clone(&self.shared), answer))))
    }

    /// Proposes a command and waits until it is durable on a quorum and applied.
    ///
    /// # Errors
    /// Those of [`Submitted`].
    pub async fn propose(&self, command: Bytes) -> Result<Reply> {
        self.submit(command, None)?.await
    }

    /// Returns a read point that includes every command acknowledged before this call. Never waits for commands that
    /// are being applied.
    ///
    /// A single voter answers locally. A cluster needs one round trip to a quorum, which concurrent reads share.
    /// Neither needs a sync of the log, unless the group was idle for a while ([`Options::warm`]).
    ///
    /// [`Options::warm`]: crate::Options::warm
    ///
    /// # Errors
    /// Those of any request. A read has no effects.
    pub async fn read(&self) -> Result<ReadPoint> {
        self.read_at(TimestampUs::MIN).await
    }

    /// Like [`Handle::read`], but returns a point at or above `wanted`. Waits until the clock has reached it and all
    /// commands below it are applied. Only use this for times that are in the past or close to now.
    ///
    /// # Errors
    /// [`Error::NoQuorum`] after [`Options::patience`](crate::Options::patience), and those of [`Handle::read`].
    pub async fn read_at(&self, wanted: TimestampUs) -> Result<ReadPoint> {
        self.check_alive()?;
        match self.answer_alone(wanted) {
            Some(point) => Ok(point),
            None => self.obtain_point(wanted, None).await,
        }
    }

    /// Returns a read point for the state of this node, whether it leads or not. Waits until it is applied here.
    ///
    /// The point includes everything that was acknowledged at least `max_staleness` before this call, and is at or above
    /// `seen`, which must be the time of an earlier point of any node. With `Duration::ZERO` the read is linearizable,
    /// and needs a round trip to the leader and its quorum, which concurrent reads share. Otherwise an earlier point may
    /// be returned at once, even if there is no leader.
    ///
    /// No clock decides how old a point is, only the monotonic time since it was requested. While points are used again, they
    /// are renewed in the background.
    ///
    /// # Errors
    /// Those of [`Handle::read`], but not [`Error::NotLeader`].
    pub async fn read_within(&self, max_staleness: Duration, seen: TimestampUs) -> Result<ReadPoint> {
        self.check_alive()?;
        if let Some(point) = self.answer_alone(TimestampUs::MIN) {
            return Ok(point);
        }
        if let Some((point, is_due)) = self.shared.gate.recent(max_staleness, seen, &*self.shared.clock) {
            if is_due {
                self.renew_recent();
            }
            return Ok(point);
        }
        self.obtain_point(TimestampUs::MIN, Some((max_staleness, seen))).await
    }

    /// Answers a read without the raft thread, if this is a single voter. It takes no permit, because it waits for nothing.
    fn answer_alone(&self, wanted: TimestampUs) -> Option<ReadPoint> {
        self.shared.gate.read(self.shared.clock.now(), wanted)
    }

    /// Obtains a new point for later reads. No caller waits for it.
    fn renew_recent(&self) {
        let Ok(permit) = take(&self.shared.gate.reads, 1) else { return };
        let (sender, _) = oneshot::channel();
        let since = self.shared.clock.instant();
        self.send_read(Read {
            reply: Responder::new(sender, [permit, None]),
            since,
            wanted: TimestampUs::MIN,
            on_follower: Some(Freshness { from: since, seen: TimestampUs::MIN }),
        });
    }

    /// Asks the raft thread for a point at or above `wanted`. A node that does not lead needs to know how old the point may
    /// be, and the last one that the caller has seen.
    async fn obtain_point(
        &self,
        wanted: TimestampUs,
        on_follower: Option<(Duration, TimestampUs)>,
    ) -> Result<ReadPoint> {
        let permit = take(&self.shared.gate.reads, 1)?;
        let since = self.shared.clock.instant();
        let on_follower = on_follower.map(|(max_staleness, seen)| Freshness {
            from: since.checked_sub(max_staleness).unwrap_or(since),
            seen,
        });
        let (sender, answer) = oneshot::channel();
        self.send_read(Read { reply: Responder::new(sender, [permit, None]), since, wanted, on_follower });
        answered(Arc::clone(&self.shared), answer).await
    }

    fn send_read(&self, read: Read) {
        if self.shared.reads.send(read) {
            self.send(Event::Reads);
        }
    }

    /// Writes a checkpoint, truncates the log up to it, and returns the new status. Other peers
    /// that are a little behind get some time to receive the entries first.
    ///
    /// # Errors
    /// [`Error::Checkpoint`] if the checkpoint cannot be written, and those of any request.
    pub async fn cut(&self) -> Result<GroupStatus> {
        self.ask_to_cut(CutSteps::Both).await
    }

    /// Writes a checkpoint for [`Self::finish_cut`], and leaves the log as it is. The checkpoint is not later than the applied entry of
    /// the returned status. A later checkpoint or a restart discards it.
    ///
    /// # Errors
    /// Those of [`Self::cut`].
    pub async fn prepare_cut(&self) -> Result<GroupStatus> {
        self.ask_to_cut(CutSteps::Prepare).await
    }

    /// Truncates the log up to the checkpoint of [`Self::prepare_cut`], if there is one, and returns the new status.
    ///
    /// # Errors
    /// Those of any request.
    pub async fn finish_cut(&self) -> Result<GroupStatus> {
        self.ask_to_cut(CutSteps::Finish).await
    }

    async fn ask_to_cut(&self, steps: CutSteps) -> Result<GroupStatus> {
        self.check_alive()?;
        self.check_space()?;
        self.ask([None, None], |reply| Event::Cut(steps, reply)).await
    }

    /// Delivers a frame that the peer `from` sent through its [`Outbox`](crate::Outbox). The transport must know the sender: a message in
    /// the name of another peer is dropped. Never waits. If too many frames are queued, it is dropped, as a network would do.
    pub fn deliver(&self, from: u64, frame: Bytes) {
        let Some(permit) = self.shared.frames.take(frame.len()) else {
            self.shared.gate.count_refused_message();
            tracing::debug!("dropped a frame from a peer, too many are queued");
            return;
        };
        self.send(Event::Frame { from, frame, _permit: permit });
    }

    /// Whether the last write to the log failed because the disk was full or there was no file descriptor. Until the
    /// log can be written again, the times of reads do not advance.
    pub fn is_disk_full(&self) -> bool {
        self.shared.health.disk_full()
    }

    /// The peers that get the log. Never waits.
    pub fn members(&self) -> Members {
        self.shared.gate.members()
    }

    /// Proposes other members ([`Members::towards`]), and waits until a quorum knows. If they plan other voters, whichever peer leads
    /// finishes that later. `known` are the members from which they were derived.
    ///
    /// # Errors
    /// Those of [`Submitted`], and [`Error::Members`] if nothing would change, or more than one voter, or this peer.
    /// [`Error::MembersChanged`] if the members are not the known ones any more: the proposal would undo another change.
    pub async fn change_members(&self, known: Members, members: Members) -> Result<()> {
        self.check_alive()?;
        let since = self.shared.clock.instant();
        let change = |reply| Event::ChangeMembers {
            known,
            members,
            waiter: Waiter { reply, since, local: None, term: None },
        };
        self.ask([None, None], change).await.map(drop)
    }

    /// Transfers leadership to another voter for a while, and waits until one takes over. Requests that are not answered by then fail with
    /// [`Error::NotLeader`] or an unknown outcome. Returns at once if this peer does not lead or is the only voter.
    pub async fn hand_over(&self, within: Duration) {
        let until = Instant::now() + within;
        if self.has_other_voters() {
            self.send(Event::HandOver { until });
        }
        while self.has_other_voters() && self.status().leads && Instant::now() < until {
            tokio::time::sleep(HAND_OVER_PAUSE).await;
        }
    }

    /// Transfers leadership to another voter, and waits until this peer knows that it does. Returns false if it does not within some time,
    /// because it is too far behind or cannot lead now, or if this peer does not lead either.
    pub async fn let_lead(&self, peer: u64, within: Duration) -> bool {
        let until = Instant::now() + within;
        self.send(Event::LetLead(peer));
        while self.status().leader != Some(peer) && Instant::now() < until {
            tokio::time::sleep(HAND_OVER_PAUSE).await;
        }
        self.status().leader == Some(peer)
    }

    fn has_other_voters(&self) -> bool {
        self.members().voters().len() > 1
    }

    /// The status of the group. Never waits.
    pub fn status(&self) -> GroupStatus {
        self.shared.gate.status()
    }

    /// The index of the last entry that is applied on this node. Never waits.
    ///
    /// After a read point was returned here, a node that has applied the log up to this index can be read at the point, too: everything
    /// at or below its time is applied here, and nothing is committed there later.
    pub fn applied_index(&self) -> u64 {
        self.shared.gate.applied_index()
    }

    /// Whether [`Self::applied_index`] includes every command whose effects the caller can have seen so far. Never waits.
    pub fn is_between_commands(&self) -> bool {
        self.shared.gate.is_between_commands()
    }

    /// The other peers as this leader knew them a moment ago; none if this peer does not lead. Never waits.
    pub fn followers(&self) -> Vec<Follower> {
        self.shared.gate.followers()
    }

    /// Whether too few voters can be reached to elect a leader. Then requests that need one fail at once. Never waits.
    pub fn no_majority(&self) -> Option<NoMajority> {
        self.shared.gate.no_majority()
    }

    /// Whether a leader knew of entries on this peer that its log did not have, since the driver was started. Never waits.
    pub fn has_lost_entries(&self) -> bool {
        self.shared.gate.has_lost_entries()
    }

    /// Counts events since the driver was started. Never waits.
    pub fn counts(&self) -> Counts {
        self.shared.gate.counts()
    }

    /// How often this peer had reads confirmed since the driver was started: by a quorum while it led, otherwise by the leader.
    pub fn read_confirmations(&self) -> u64 {
        self.shared.gate.confirmations()
    }

    /// Waits until the node fails. The process should then exit. Never resolves on a healthy node, even after its
    /// shutdown.
    pub async fn failed(&self) -> Failure {
        let mut failure = self.shared.health.watch();
        loop {
            if let Some(failure) = failure.borrow_and_update().clone() {
                return failure;
            }
            if failure.changed().await.is_err() {
                // `self.shared` owns the sender, so it exists as long as `self` is borrowed.
                std::future::pending::<()>().await;
            }
        }
    }

    fn check_alive(&self) -> Result<()> {
        self.shared.health.failure().map_or(Ok(()), |failure| Err(failure.error()))
    }

    fn check_space(&self) -> Result<()> {
        if self.shared.health.disk_full() { Err(Error::DiskFull) } else { Ok(()) }
    }

    async fn ask<T>(&self, permits: Permits, event: impl FnOnce(Responder<T>) -> Event) -> Result<T> {
        let (sender, answer) = oneshot::channel();
        self.send(event(Responder::new(sender, permits)));
        answered(Arc::clone(&self.shared), answer).await
    }

    fn send(&self, event: Event) {
        // If the raft thread has ended, the event and its responders are dropped.
        drop(self.shared.mailbox.send(event));
    }
}

impl Future for Submitted {
    type Output = Result<Reply>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context)
    }
}

impl fmt::Debug for Submitted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Submitted")
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("gate", &self.gate).finish_non_exhaustive()
    }
}

async fn answered<T>(shared: Arc<Shared>, answer: oneshot::Receiver<Result<T>>) -> Result<T> {
    match answer.await {
        Ok(answer) => answer,
        Err(_) => Err(shared.health.unanswered().await),
    }
}

fn take(budget: &Arc<Budget>, amount: usize) -> Result<Option<Permit>> {
    let busy = || Error::Busy { what: budget.what(), limit: budget.limit() };
    budget.take(amount).map(Some).ok_or_else(busy)
}
