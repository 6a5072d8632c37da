//! The shared state with which callers can read the status, and answer reads, without involving the raft thread.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use lineate_types::TimestampUs;

use super::budget::Budget;
use crate::{
    Clock, Options,
    core::{Follower, GroupStatus, Members, Moment, NoMajority, ReadGrant, ReadPoint},
};

/// A reused point is renewed in the background at this age, so that reads that allow staleness are rarely stale.
const RENEWAL: Duration = Duration::from_millis(100);

/// The limits on requests in flight, the status of the group, and the grant for local reads.
#[derive(Debug)]
pub(crate) struct Gate {
    pub(crate) proposals: Arc<Budget>,
    pub(crate) proposal_bytes: Arc<Budget>,
    pub(crate) reads: Arc<Budget>,
    /// The commit time of the last applied command, in microseconds.
    applied_us: AtomicI64,
    /// The index of the last applied entry. The status learns of it later.
    applied_index: AtomicU64,
    /// The index of the last command that the state machine was given.
    begun_index: AtomicU64,
    follower_reads: AtomicU64,
    confirmations: AtomicU64,
    refused_messages: AtomicU64,
    has_lost_entries: AtomicBool,
    inside: Mutex<Inside>,
}

/// Events since the driver was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Reads that were answered while another peer led.
    pub follower_reads: u64,
    /// Messages of other peers that were rejected, or dropped because too many were queued.
    pub refused_messages: u64,
}

#[derive(Debug)]
struct Inside {
    status: GroupStatus,
    members: Members,
    /// As of the last tick.
    followers: Vec<Follower>,
    /// As of the last tick.
    no_majority: Option<NoMajority>,
    /// Permits answering reads here.
    grant: Option<ReadGrant>,
    recent: Option<RecentPoint>,
    /// When `recent` was last renewed in the background.
    renewed: Option<Instant>,
}

/// A point at which the state of this peer can be read, whichever peer leads.
#[derive(Debug, Clone, Copy)]
struct RecentPoint {
    as_of: TimestampUs,
    /// It includes everything that was acknowledged before this instant.
    from: Instant,
}

impl Gate {
    pub(crate) fn new(status: GroupStatus, members: &Members, options: &Options) -> Self {
        Self {
            proposals: Budget::new("commands", options.proposals_in_flight),
            proposal_bytes: Budget::new("bytes of commands", options.proposal_bytes_in_flight),
            reads: Budget::new("reads", options.reads_in_flight),
            applied_us: AtomicI64::new(i64::MIN),
            applied_index: AtomicU64::new(status.applied),
            begun_index: AtomicU64::new(status.applied),
            follower_reads: AtomicU64::new(0),
            confirmations: AtomicU64::new(0),
            refused_messages: AtomicU64::new(0),
            has_lost_entries: AtomicBool::new(false),
            inside: Mutex::new(Inside {
                status,
                members: members.clone(),
                followers: Vec::new(),
                no_majority: None,
                grant: None,
                recent: None,
                renewed: None,
            }),
        }
    }

    pub(crate) fn status(&self) -> GroupStatus {
        self.lock().status
    }

    pub(crate) fn members(&self) -> Members {
        self.lock().members.clone()
    }

    pub(crate) fn followers(&self) -> Vec<Follower> {
        self.lock().followers.clone()
    }

    /// Whether there is no leader, and too few voters can be reached to elect one.
    pub(crate) fn no_majority(&self) -> Option<NoMajority> {
        let inside = self.lock();
        inside.no_majority.clone().filter(|_| inside.status.leader.is_none())
    }

    /// Notes what is known of the other peers after a tick.
    pub(crate) fn set_others(&self, followers: Vec<Follower>, no_majority: Option<NoMajority>) {
        let mut inside = self.lock();
        (inside.followers, inside.no_majority) = (followers, no_majority);
    }

    /// Updates the status, and allows local reads if there is a grant.
    pub(crate) fn open(&self, status: GroupStatus, members: &Members, grant: Option<ReadGrant>) {
        let mut inside = self.lock();
        (inside.status, inside.grant) = (status, grant);
        if inside.members != *members {
            inside.members = members.clone();
        }
    }

    /// Stops local reads and takes back the grant, which contains the last answer.
    pub(crate) fn close(&self) -> Option<ReadGrant> {
        self.lock().grant.take()
    }

    /// Notes that an entry is applied. Must be called before [`Self::set_applied`]: a read point that includes a command never comes
    /// with an earlier index.
    pub(crate) fn set_applied_index(&self, index: u64) {
        self.applied_index.store(index, Ordering::Release);
    }

    /// Notes that a command is about to be applied.
    pub(crate) fn set_begun_index(&self, index: u64) {
        self.begun_index.store(index, Ordering::Release);
    }

    pub(crate) fn is_between_commands(&self) -> bool {
        // In this order: a later command may begin meanwhile.
        self.begun_index.load(Ordering::Acquire) <= self.applied_index()
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    /// Notes that a command is applied. Must be called before it is acknowledged.
    pub(crate) fn set_applied(&self, commit_time: TimestampUs) {
        // Release: a read at this time must see the effects of the command. Only the apply thread stores, in ascending
        // order.
        self.applied_us.store(commit_time.0, Ordering::Release);
    }

    /// The current time for a read that was requested before this call.
    pub(crate) fn moment(&self, now: TimestampUs) -> Moment {
        Moment { now, applied: TimestampUs(self.applied_us.load(Ordering::Acquire)) }
    }

    /// Answers a read locally, if possible.
    pub(crate) fn read(&self, now: TimestampUs, wanted: TimestampUs) -> Option<ReadPoint> {
        let mut inside = self.lock();
        let grant = inside.grant.as_mut()?;
        // The lock ensures that answers never go back.
        grant.answer(self.moment(now), wanted)
    }

    /// Notes a point at which the state can be read from now on. It includes everything that was acknowledged before
    /// `from`.
    pub(crate) fn set_recent(&self, from: Instant, point: ReadPoint) {
        let mut inside = self.lock();
        let new = RecentPoint { as_of: point.as_of, from };
        // A later point includes all that an earlier one includes. So the greater values hold together.
        inside.recent = Some(inside.recent.map_or(new, |known| RecentPoint {
            as_of: known.as_of.max(new.as_of),
            from: known.from.max(new.from),
        }));
    }

    /// Returns the last known point if it is fresh enough, and whether the caller must renew it in the background.
    pub(crate) fn recent(
        &self,
        max_staleness: Duration,
        seen: TimestampUs,
        clock: &dyn Clock,
    ) -> Option<(ReadPoint, bool)> {
        if max_staleness.is_zero() {
            return None;
        }
        let mut inside = self.lock();
        let now = clock.instant();
        let age = |since: Instant| now.duration_since(since);
        let recent =
            inside.recent.filter(|recent| age(recent.from) <= max_staleness && recent.as_of >= seen)?;
        if !inside.status.leads {
            self.count_follower_reads(1);
        }
        let is_old = |since: Instant| age(since) >= RENEWAL;
        let is_due = is_old(recent.from) && inside.renewed.is_none_or(is_old);
        if is_due {
            inside.renewed = Some(now);
        }
        Some((ReadPoint { as_of: recent.as_of }, is_due))
    }

    pub(crate) fn count_follower_reads(&self, reads: usize) {
        self.follower_reads.fetch_add(reads as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_confirmation(&self) {
        self.confirmations.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn confirmations(&self) -> u64 {
        self.confirmations.load(Ordering::Relaxed)
    }

    pub(crate) fn count_refused_message(&self) {
        self.refused_messages.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set_lost_entries(&self, has_lost: bool) {
        self.has_lost_entries.store(has_lost, Ordering::Relaxed);
    }

    pub(crate) fn has_lost_entries(&self) -> bool {
        self.has_lost_entries.load(Ordering::Relaxed)
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            follower_reads: self.follower_reads.load(Ordering::Relaxed),
            refused_messages: self.refused_messages.load(Ordering::Relaxed),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inside> {
        // Every change under the lock is a single assignment, so a panic cannot leave it half done.
        self.inside.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
