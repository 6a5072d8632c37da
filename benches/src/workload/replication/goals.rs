//! The goals for clusters.

use super::{
    Idle, Load, Outages, Request,
    scaling::{Lookups, READS_OF_100},
};
use crate::{
    load::Spread,
    report::{Goal, whole},
    workload::measure::Measured,
};

/// The time after which the other nodes elect a leader, at least.
const ELECTION_TIMEOUT_S: f64 = 1.0;

/// At least as many requests as etcd, which take no longer, and twice as many default reads.
pub(super) fn of_requests(loads: &[Load]) -> impl Iterator<Item = Goal> {
    loads.iter().flat_map(|Load { request, clients, clusters }| {
        let [ours, etcd] = clusters.as_slice() else { return Vec::new() };
        let plural = if *clients == 1 { "" } else { "s" };
        let what = format!("{}, {} client{plural}", request.name(), whole(*clients as u64));
        let rate = ours.per_second.over(etcd.per_second);
        let p99 = ours.p99_ms.over(etcd.p99_ms);
        let wanted = if matches!(request, Request::Read) { 2.0 } else { 1.0 };
        vec![
            Goal::at_least(wanted, "x", format!("{what}: requests/s, times etcd"), rate),
            Goal::at_most(1.0, "x", format!("{what}: p99, times etcd"), p99),
        ]
    })
}

/// What idle nodes cost, that reads that may be old are as fast on three nodes as on one, and that others take one round trip more.
pub(super) fn of_nodes(idle: &[Idle], lookups: &[Lookups]) -> impl Iterator<Item = Goal> {
    let idle = idle.first().map(|idle| {
        Goal::at_most(1.0, " %", "processor time of an idle node, of one processor", idle.percent)
    });
    let old_reads = |nodes: u16| {
        let ways = &lookups.iter().find(|lookups| lookups.nodes == nodes)?.ways;
        let old = |way: &&Measured| way.name == Request::OldRead.name();
        Some(ways.iter().find(old)?.per_second)
    };
    let of_three = old_reads(3).zip(old_reads(1)).map(|(three, one): (Spread, Spread)| {
        let what = "lookups/s that may be old, of three nodes, times one node on the same processors";
        Goal::at_least(0.9, "x", what, three.over(one))
    });
    let alone = |nodes: u16| {
        let ways = &lookups.iter().find(|lookups| lookups.nodes == nodes)?.alone;
        Some(ways.iter().find(|way| way.name == Request::Read.name())?.p50_ms)
    };
    let round_trips = alone(3).zip(alone(1)).map(|(three, one): (Spread, Spread)| {
        // On one node, a lookup takes hardly more than the round trip to it.
        let what = "one lookup at a time: p50 on three nodes, which takes a round trip more, times one node";
        Goal::at_most(2.0, "x", what, three.over(one))
    });
    idle.into_iter().chain(of_three).chain(round_trips).chain(with_shares(lookups))
}

/// If each node has its share of the processors, more nodes answer more default lookups.
fn with_shares(lookups: &[Lookups]) -> impl Iterator<Item = Goal> {
    let rate = |nodes: u16, name: &str| {
        let ways = &lookups.iter().find(|lookups| lookups.nodes == nodes)?.with_shares;
        Some(ways.iter().find(|way| way.name == name && way.failed == 0)?.per_second)
    };
    let single = Request::Read.name();
    let (one, three) = ((1, "one node"), (3, "three nodes"));
    let wanted = [
        (single, 3, one, 1.0),
        (single, 5, one, 1.0),
        (READS_OF_100, 3, one, 2.0),
        (READS_OF_100, 5, three, 1.0),
    ];
    wanted.into_iter().filter_map(move |(name, nodes, (fewer, in_words), least)| {
        let what = format!("{name} per second on {nodes} nodes, each with its share, times {in_words}");
        Some(Goal::at_least(least, "x", what, rate(nodes, name)?.over(rate(fewer, name)?)))
    })
}

/// At most two timeouts without writes, in nearly all cases.
pub(super) fn of_outages(outages: &Outages) -> Goal {
    let p95_s = Spread::of([outages.times.quantile_ms(0.95) / 1_000.0]);
    let what = format!("without writes after a kill of the leader, p95 of {}", whole(outages.times.count()));
    Goal::at_most(2.0 * ELECTION_TIMEOUT_S, " s", what, p95_s)
}
