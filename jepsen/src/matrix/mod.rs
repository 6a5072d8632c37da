//! The matrix: clusters of three and five nodes, each under one kind of fault after the other, for as long as there is time.
//!
//! A `trial` is one cluster that is broken again and again. `inject` causes the faults, while `clients` write and read a few `registers`.
//! In the end, the `verdict` checks all `operations` against each other and against what the store has, and `failures` checks why
//! requests failed. A trial that finds something does not end the matrix.
//!
//! If this machine can have [hosts](lineate_harness::Hosts), each node is on one of its own, and partitions drop real packets. Otherwise
//! all nodes are on loopback, with proxies between them.

mod clients;
mod disk;
mod failures;
mod fault;
mod inject;
mod operations;
mod registers;
mod report;
mod trial;
mod verdict;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use lineate_harness::{Hosts, sandbox};

use self::trial::{Plan, Trial};
use crate::{Result, scenario::say};

pub use self::{fault::Fault, report::Report};

/// The sizes of clusters.
const SIZES: [u8; 2] = [3, 5];
/// How long a fault lasts, in milliseconds; in a short run and otherwise.
const SHORT_MS: (u64, u64) = (300, 1_000);
const LASTS_MS: (u64, u64) = (500, 6_000);
/// What a trial takes besides the faults: starting, and checking everything.
const OVERHEAD: Duration = Duration::from_secs(20);

/// What the matrix does.
#[derive(Debug, Clone)]
pub struct Options {
    /// How long to begin new trials. There is at least one.
    pub length: Duration,
    /// The seed of the first trial. Each further one has the next.
    pub seed: u64,
    /// Where to write the report after each trial.
    pub report: Option<PathBuf>,
    /// The sizes of clusters; empty means three and five nodes.
    pub nodes: Vec<u8>,
    /// The faults; empty means all.
    pub faults: Vec<Fault>,
    /// How long each cluster is broken.
    pub trial: Duration,
    /// Whether to inject all faults into one cluster of three nodes, once each.
    pub is_short: bool,
}

/// Runs trials.
///
/// # Errors
/// The report cannot be written, or the hosts cannot be made. What trials find is in the report.
pub async fn run(options: &Options) -> Result<Report> {
    let Options { length, seed, nodes, faults, .. } = options;
    let sizes = if nodes.is_empty() { &SIZES[..] } else { nodes };
    let most = sizes.iter().copied().max().unwrap_or_default();
    let hosts = sandbox::is_inside().then(|| Hosts::make(most)).transpose()?;
    let mut report = Report::new(hosts.is_some());
    let wanted = if faults.is_empty() { Fault::all() } else { faults };
    let mut possible = Vec::new();
    for fault in wanted {
        match fault.refusal(hosts) {
            Some(why) => report.skip(*fault, why),
            None => possible.push(*fault),
        }
    }
    let since = Instant::now();
    let plans = plans(options, sizes, &possible);
    for (number, (nodes, faults)) in (0..).zip(plans.iter().cycle()) {
        let ends = since.elapsed() + options.trial + OVERHEAD;
        if number > 0 && (options.is_short || ends > *length) {
            break;
        }
        let (length, lasts_ms) = match options.is_short {
            true => (Duration::ZERO, SHORT_MS),
            false => (options.trial, LASTS_MS),
        };
        let (nodes, faults) = (usize::from(*nodes), faults.clone());
        let checks_failures = !options.is_short;
        let plan = Plan { nodes, faults, seed: *seed + number, length, lasts_ms, hosts, checks_failures };
        say(&format!("\n{}", report::title(&plan)));
        let ended = Trial::run(plan.clone()).await;
        report.add(&plan, options, ended);
        report.write(options.report.as_deref())?;
    }
    Ok(report)
}

/// The trials of a matrix, in their order: the size of the cluster, and the faults.
fn plans(options: &Options, sizes: &[u8], faults: &[Fault]) -> Vec<(u8, Vec<Fault>)> {
    match (options.is_short, faults) {
        (_, []) => Vec::new(),
        (true, _) => sizes.iter().take(1).map(|nodes| (*nodes, faults.to_vec())).collect(),
        (false, _) => {
            let of_fault =
                |fault: &Fault| sizes.iter().map(|nodes| (*nodes, vec![*fault])).collect::<Vec<_>>();
            faults.iter().flat_map(of_fault).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(is_short: bool) -> Options {
        let (length, trial) = (Duration::ZERO, Duration::ZERO);
        Options { length, seed: 1, report: None, nodes: Vec::new(), faults: Vec::new(), trial, is_short }
    }

    #[test]
    fn each_size_of_cluster_meets_each_fault() {
        let all = plans(&options(false), &SIZES, Fault::all());
        assert_eq!(all.len(), 2 * Fault::all().len());
        assert_eq!(all[..2], [(3, vec![Fault::Kill]), (5, vec![Fault::Kill])]);
        assert_eq!(plans(&options(true), &SIZES, Fault::all()), [(3, Fault::all().to_vec())]);
        assert!(plans(&options(true), &SIZES, &[]).is_empty());
    }
}
