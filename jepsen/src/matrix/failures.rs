//! Checks that no client saw an error that a retry could have hidden.
//!
//! Every request of a trial can be repeated: reads change nothing, changes have a session, and uploads come from memory. So a request may
//! only fail if the client has retried it for as long as it promises, and the cluster was out of service for a part of that time.
//!
//! The limits are lower bounds. A slow machine makes requests and the gaps between writes longer, and both excuse a failure.

use std::{fmt, time::Duration};

use super::{
    fault::Fault,
    operations::{Failure, Operations},
};

/// How long clients retry at least. Their pauses add up to a little more.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long they retry at least if a node says that the majority is gone.
const MAJORITY_PATIENCE: Duration = Duration::from_secs(1);
/// If no write is acknowledged for this long, the cluster counts as out of service. This is the shortest election timeout.
const GAP: Duration = Duration::from_secs(1);

/// Why a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// The fault had left no majority.
    NoMajority,
    /// The fault had left a majority, but writes stopped for a while, as they can on a busy machine.
    Stalled,
    /// The client did not retry for as long as it promises.
    GaveUpEarly,
    /// The cluster served other clients all the time.
    OthersWereServed,
    /// Nodes were only restarted in turn, which clients must not notice.
    RollingRestart,
}

impl Cause {
    fn is_finding(self) -> bool {
        !matches!(self, Self::NoMajority | Self::Stalled)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoMajority => "the fault left no majority",
            Self::Stalled => "a majority was left, but writes stalled",
            Self::GaveUpEarly => "the client gave up early",
            Self::OthersWereServed => "other clients were served all the time",
            Self::RollingRestart => "nodes were only restarted in turn",
        })
    }
}

/// The failed requests of a trial with these faults, each with its cause.
pub(super) fn explain(operations: &Operations, faults: &[Fault]) -> Vec<(Cause, Failure)> {
    let explained = |failure: &Failure| (cause_of(failure, operations, faults), failure.clone());
    operations.failures.iter().map(explained).collect()
}

/// Checks that every failure has a cause that excuses it.
///
/// # Errors
/// Describes the first one that has none.
pub(super) fn check(failures: &[(Cause, Failure)]) -> Result<(), String> {
    let mut findings = failures.iter().filter(|(cause, _)| cause.is_finding());
    let Some((cause, first)) = findings.next() else { return Ok(()) };
    Err(format!(
        "a request ({}) failed after {:.1?}, and {cause}: {} (further findings: {})",
        first.request,
        first.took(),
        first.message,
        findings.count()
    ))
}

fn cause_of(failure: &Failure, operations: &Operations, faults: &[Fault]) -> Cause {
    if faults == [Fault::Restart] {
        return Cause::RollingRestart;
    }
    let mut outages = operations.without_majority.iter();
    let lacked_majority = outages.any(|outage| outage.start <= failure.ended && failure.begun <= outage.end);
    let patience = if lacked_majority || failure.names_missing_nodes { MAJORITY_PATIENCE } else { PATIENCE };
    if failure.took() < patience {
        Cause::GaveUpEarly
    } else if lacked_majority {
        Cause::NoMajority
    } else if longest_gap(failure, operations) < GAP {
        Cause::OthersWereServed
    } else {
        Cause::Stalled
    }
}

/// The longest time in which no write was acknowledged, while a request was retried.
fn longest_gap(failure: &Failure, operations: &Operations) -> Duration {
    let acks = operations.writes.iter().filter_map(|write| write.ack).map(|ack| ack.ended);
    let mut moments: Vec<_> = acks.filter(|ack| (failure.begun..failure.ended).contains(ack)).collect();
    moments.extend([failure.begun, failure.ended]);
    moments.sort_unstable();
    let gaps = moments.iter().zip(moments.iter().skip(1)).map(|(earlier, later)| later - earlier);
    Duration::from_micros(gaps.max().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::matrix::operations::{Ack, Write};

    /// A lookup that failed. The times are in milliseconds.
    fn failure(begun: u64, ended: u64) -> Failure {
        let (begun, ended) = (begun * 1_000, ended * 1_000);
        Failure { request: "lookup", begun, ended, names_missing_nodes: false, message: "gone".into() }
    }

    /// Ten writes a second for the first 10 s, and then none. There is no majority from 30 s to 35 s.
    fn operations() -> Operations {
        let mut operations = Operations::default();
        for number in 0..100 {
            let ack = Some(Ack { ended: number * 100_000, commit_us: 0 });
            operations.writes.push(Write { begun: 0, ack, values: BTreeMap::new() });
        }
        operations.without_majority.push(30_000_000..35_000_000);
        operations
    }

    #[test]
    fn a_request_may_only_fail_after_all_retries_and_in_an_outage() {
        let told = |begun, ended| Failure { names_missing_nodes: true, ..failure(begun, ended) };
        for (failed, expected) in [
            (failure(29_000, 31_000), Cause::NoMajority),
            (told(34_500, 35_600), Cause::NoMajority),
            (told(31_000, 31_500), Cause::GaveUpEarly),
            (failure(36_000, 40_000), Cause::GaveUpEarly),
            (failure(7_000, 12_200), Cause::Stalled),
            (told(20_000, 21_100), Cause::Stalled),
            (failure(1_000, 6_200), Cause::OthersWereServed),
            (told(1_000, 2_100), Cause::OthersWereServed),
        ] {
            assert_eq!(cause_of(&failed, &operations(), &[Fault::Membership]), expected, "{failed:?}");
        }
    }

    #[test]
    fn no_request_may_fail_in_a_rolling_restart() {
        let mut operations = operations();
        operations.failures.push(failure(7_000, 12_200));
        assert_eq!(check(&explain(&operations, &[Fault::Kill])), Ok(()));
        let finding = check(&explain(&operations, &[Fault::Restart])).expect_err("it is a finding");
        assert!(finding.contains("(lookup) failed after 5.2s, and nodes were only restarted"), "{finding}");
    }
}
