//! The options of consensus.

use std::time::Duration;

use lineate_types::{DurationUs, limits};

use crate::{Error, Result};

/// The options of consensus. The defaults suit both a single node and a cluster in one region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// The length of a tick. A single voter has no ticks.
    pub tick: Duration,
    /// Ticks between two heartbeats of a leader.
    pub heartbeat_ticks: usize,
    /// The minimum election timeout, in ticks. Peers that heard from a leader more recently than that do not vote for another one.
    pub election_ticks_min: usize,
    /// The maximum election timeout, in ticks, exclusive. Elections are deterministic if this is the minimum plus one. With three peers, it
    /// determines how long most elections take, while the minimum determines how often there are needless ones.
    pub election_ticks_max: usize,
    /// The maximum number of unacknowledged commands.
    pub proposals_in_flight: usize,
    /// The maximum size of unacknowledged commands, in bytes.
    pub proposal_bytes_in_flight: usize,
    /// The maximum number of waiting reads.
    pub reads_in_flight: usize,
    /// How far ahead of the clock a leader reserves commit times. After a crash the next leader starts above the
    /// reserved times, so this is also the longest wait for its first command.
    pub ceiling: DurationUs,
    /// How long after the last command or read a leader keeps reserving times, so that reads need not wait for a sync.
    pub warm: DurationUs,
    /// The timeout of a request that waits, for example for a leader or for disk space.
    pub patience: Duration,
    /// The maximum size of the committed entries that are queued for the state machine, in bytes.
    pub apply_backlog_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            tick: Duration::from_millis(100),
            heartbeat_ticks: 3,
            election_ticks_min: 10,
            election_ticks_max: 17,
            proposals_in_flight: limits::PROPOSALS_IN_FLIGHT,
            proposal_bytes_in_flight: limits::PROPOSAL_BYTES_IN_FLIGHT,
            reads_in_flight: limits::READS_IN_FLIGHT,
            ceiling: DurationUs(2_000_000),
            warm: DurationUs(10_000_000),
            patience: Duration::from_secs(5),
            apply_backlog_bytes: limits::PROPOSAL_BYTES_IN_FLIGHT,
        }
    }
}

impl Options {
    /// The same options for a node of a cluster: a new leader waits until the time has passed that its predecessor reserved,
    /// so that is as long as an election takes at least.
    #[must_use]
    pub fn in_cluster(self) -> Self {
        let ticks = u32::try_from(self.election_ticks_min).unwrap_or(u32::MAX);
        let shortest = self.tick.saturating_mul(ticks).as_micros();
        Self { ceiling: DurationUs(i64::try_from(shortest).unwrap_or(self.ceiling.0)), ..self }
    }

    /// How long voters wait at most for a leader before they elect another.
    pub(crate) fn longest_election(&self) -> Duration {
        self.tick.saturating_mul(u32::try_from(self.election_ticks_max).unwrap_or(u32::MAX))
    }

    /// Checks that the options are consistent.
    ///
    /// # Errors
    /// [`Error::Options`] if they are not.
    pub fn check(&self) -> Result<()> {
        let wrong = |reason: &str| Err(Error::Options { reason: reason.to_owned() });
        if self.tick.is_zero() || self.heartbeat_ticks == 0 {
            return wrong("the tick and the heartbeat interval must be greater than zero");
        }
        if self.election_ticks_min <= self.heartbeat_ticks {
            return wrong("an election timeout must be longer than the heartbeat interval");
        }
        if self.election_ticks_max <= self.election_ticks_min {
            return wrong("the maximum election timeout must be greater than the minimum");
        }
        if self.proposals_in_flight == 0 || self.proposal_bytes_in_flight == 0 || self.reads_in_flight == 0 {
            return wrong("at least one proposal and one read must be allowed in flight");
        }
        if self.ceiling.0 <= 0 || self.warm.0 < 0 {
            return wrong("the ceiling must be above zero, and the warm time must not be negative");
        }
        if self.apply_backlog_bytes == 0 {
            return wrong("at least one byte of backlog is needed");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ceilings_of_a_cluster_reach_as_far_as_the_shortest_election() {
        assert_eq!(Options::default().in_cluster().ceiling, DurationUs(1_000_000));
        let fast = Options { tick: Duration::from_millis(20), election_ticks_min: 5, ..Options::default() };
        assert_eq!(fast.in_cluster().ceiling, DurationUs(100_000));
    }
}
