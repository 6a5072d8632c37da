//! The tables of clusters.

use super::{
    Idle, Load, Outages,
    cluster::NODES,
    goals,
    scaling::{Lookups, share_percent, under_way},
};
use crate::{
    report::{Goal, Section, Table, cell, figure, ratio, whole},
    workload::Bench,
};

pub(super) fn section(bench: &Bench, goals: Vec<Goal>, tables: Vec<Table>) -> Section {
    let batch_rows = whole(bench.scale.cluster_batch_rows);
    let (percent, under_way) = (share_percent(&bench.scale), under_way(&bench.scale));
    Section {
        title: "Replication".into(),
        paragraphs: vec![
            format!(
                "Clusters of {NODES} nodes on this machine. Each client has one request under way; 16 of them share a \
                 connection, and connections take turns at the nodes, the leader first. *Writes* put a value of 256 bytes \
                 at a key of 8: in Lineate a row with an integer as key and a text. *Batches* write {batch_rows} keys at \
                 once, in etcd as a transaction. *Reads* return one key with everything that was acknowledged before. \
                 *Reads that may be old* are answered by any node alone; those of Lineate lack at most the last second. All \
                 nodes sync every write and have their default settings."
            ),
            format!(
                "*With more nodes*, clients know all addresses, {under_way} lookups are under way for each node, and the clusters take turns. \
                 All nodes share the processors of this machine, so lookups get no faster. So they are \
                 also counted while each node has *its share*: {percent} % of one processor, and no more."
            ),
        ],
        goals,
        tables,
        notes: Vec::new(),
        skipped: bench
            .etcd
            .as_ref()
            .err()
            .map(|skip| skip.of("etcd beside replication"))
            .into_iter()
            .collect(),
    }
}

pub(super) fn outages(bench: &Bench, outages: &[Outages]) -> Section {
    Section {
        title: "Leaders that are killed".into(),
        paragraphs: vec![format!(
            "The time from the last write that was acknowledged before the leader of {NODES} nodes was killed (SIGKILL) to the \
             next one, for clients of the other nodes. A write is sent every 10 ms, and none waits for another. Both elect a \
             leader after hearing of none for one to two seconds."
        )],
        goals: outages.first().map(goals::of_outages).into_iter().collect(),
        tables: vec![without_writes(outages)],
        notes: Vec::new(),
        skipped: bench.etcd.as_ref().err().map(|skip| skip.of("kills of etcd")).into_iter().collect(),
    }
}

pub(super) fn requests(loads: &[Load]) -> Table {
    let columns =
        ["requests", "clients", "of", "per second", "Lineate is", "p50 ms", "p99 ms", "CPU us per request"];
    let mut table = Table::new("Small requests, each client with one under way", &columns);
    for Load { request, clients, clusters } in loads {
        let ours = clusters.first().map_or(0.0, |lineate| lineate.per_second.median);
        for cluster in clusters {
            table.row([
                request.name().to_owned(),
                whole(*clients as u64),
                cluster.title(),
                cell(cluster.per_second),
                ratio(ours, cluster.per_second.median),
                cell(cluster.p50_ms),
                cell(cluster.p99_ms),
                figure(cluster.cpu_us.median),
            ]);
        }
    }
    table
}

fn without_writes(outages: &[Outages]) -> Table {
    let mut table = Table::new(
        "Without writes, when the leader is killed",
        &["of", "kills", "p50 s", "p95 s", "longest s"],
    );
    for Outages { name, times } in outages {
        let seconds = |share| figure(times.quantile_ms(share) / 1_000.0);
        table.row([(*name).to_owned(), whole(times.count()), seconds(0.5), seconds(0.95), seconds(1.0)]);
    }
    table
}

pub(super) fn idle(idle: &[Idle]) -> Table {
    let mut table =
        Table::new("Nodes without requests", &["of", "processor time of a node, % of one processor"]);
    for Idle { name, percent } in idle {
        table.row([(*name).to_owned(), cell(*percent)]);
    }
    table
}

pub(super) fn lookups(lookups: &[Lookups]) -> Table {
    let columns = [
        "nodes",
        "lookups",
        "per second here",
        "p50 ms",
        "p99 ms",
        "CPU us per lookup",
        "p50 ms of one at a time",
        "per second, each node with its share",
    ];
    let mut table = Table::new("Lookups of Lineate with more nodes", &columns);
    for Lookups { nodes, ways, alone, with_shares } in lookups {
        for (place, way) in ways.iter().enumerate() {
            let with_share = with_shares.get(place).filter(|way| way.failed == 0);
            table.row([
                whole(u64::from(*nodes)),
                way.title(),
                cell(way.per_second),
                cell(way.p50_ms),
                cell(way.p99_ms),
                figure(way.cpu_us.median),
                alone.get(place).map_or_else(|| "-".to_owned(), |way| cell(way.p50_ms)),
                with_share.map_or_else(|| "-".to_owned(), |way| cell(way.per_second)),
            ]);
        }
    }
    table
}
