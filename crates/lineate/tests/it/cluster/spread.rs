//! Lookups of one client that are sent at the same time.

use std::io;

use arrow::{array::AsArray, datatypes::Int64Type};
use futures::{future::join_all, stream};
use lineate_client::{
    Client, Rows, RowsPayload,
    v1::{EntityColumn, EntityColumns, entity_column},
};
use lineate_harness::{Cluster, Deadline, Partition, Serial, Signal};
use tokio::runtime::Runtime;

use super::{STEADY_LEADER, Three};
use crate::program::Place;

const ANSWERED: &str = "lineate_requests_total{method=\"/lineate.v1.Online/GetFeatures\",code=\"Ok\"}";
const CONFIRMATIONS: &str = "lineate_read_confirmations_total";
const AT_ONCE: usize = 48;

/// A cluster whose network can be cut, and clients of it.
struct Busy {
    nodes: Three,
    leader: usize,
    runtime: Runtime,
    /// Knows all nodes.
    reader: Client,
    /// Knows only the leader.
    writer: Client,
    written: i64,
}

impl Busy {
    fn start(count: u16) -> Self {
        let (serial, place) = (Serial::acquire(), Place::new());
        let program = crate::program::path();
        let mut cluster = Cluster::with_network(program, place.path(), count).expect("free ports");
        for number in cluster.numbers() {
            cluster.command(number).envs([STEADY_LEADER]);
            cluster.start(number).expect("starts");
        }
        let nodes = Three { place, cluster, _serial: serial }.found();
        let (leader, runtime) = (nodes.leader(), Runtime::new().expect("threads"));
        let connect = |address: &str| runtime.block_on(Client::connect(address)).expect("connects");
        let (reader, writer) = (connect(&nodes.cluster.addresses()), connect(nodes.cluster.address(leader)));
        Self { nodes, leader, runtime, reader, writer, written: 0 }
    }

    /// Writes a new value of all keys. Then looks up so many at once, and each lookup must find the new value.
    fn write_and_look_up(&mut self, lookups: usize) {
        self.written += 1;
        let row =
            |key| format!("{{\"k\":\"k{key}\",\"ts\":\"2024-01-01T00:00:00Z\",\"x\":{}}}\n", self.written);
        let payload = RowsPayload::Ndjson((0..AT_ONCE).map(row).collect::<String>().into());
        let rows = stream::iter([Ok::<_, io::Error>(Rows { payload, first_row: 0 })]);
        self.runtime.block_on(self.writer.push("v", rows, |_| ())).expect("pushes");
        let look_up = |key| {
            let values =
                Some(entity_column::Values::Texts(entity_column::Texts { values: vec![format!("k{key}")] }));
            self.reader.get_features(
                "s",
                EntityColumns { columns: vec![EntityColumn { name: "k".into(), values }] },
                None,
            )
        };
        for answer in self.runtime.block_on(join_all((0..lookups).map(look_up))) {
            let features = answer.expect("no lookup fails").features;
            assert_eq!(features.column(0).as_primitive::<Int64Type>().value(0), self.written);
        }
    }

    /// A counter of each node.
    fn counts(&mut self, name: &str) -> Vec<u64> {
        let numbers = self.nodes.cluster.numbers();
        let count = |number| {
            let page =
                self.nodes.cluster.server(number).expect("runs").get("/metrics").expect("answers").body;
            page.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
                .unwrap_or(0)
        };
        numbers.map(count).collect()
    }

    /// Writes and looks up until the growth of two counters of each node is as wanted, in one such round.
    fn repeat_until(&mut self, lookups: usize, names: [&str; 2], is_wanted: impl Fn(&[u64], &[u64]) -> bool) {
        let deadline = Deadline::start();
        loop {
            let before = names.map(|name| self.counts(name));
            self.write_and_look_up(lookups);
            let mut grown = names.map(|name| self.counts(name));
            grown
                .iter_mut()
                .flatten()
                .zip(before.iter().flatten())
                .for_each(|(count, before)| *count -= before);
            if is_wanted(&grown[0], &grown[1]) {
                return;
            }
            deadline.pause(format!("{names:?} grew by {grown:?}"));
        }
    }

    /// Until all nodes answer their share, each with fewer confirmations than lookups.
    fn expect_spread(&mut self) {
        self.repeat_until(AT_ONCE, [ANSWERED, CONFIRMATIONS], |answered, confirmations| {
            let is_shared =
                |(lookups, count): (&u64, &u64)| *lookups >= 4 && (1..=lookups / 2).contains(count);
            answered.iter().zip(confirmations).all(is_shared)
        });
    }
}

#[test]
fn all_nodes_share_the_load_and_a_node_in_trouble_fails_no_lookup() {
    let mut busy = Busy::start(3);
    busy.expect_spread();
    let leader = busy.leader;
    busy.repeat_until(1, [ANSWERED, CONFIRMATIONS], |answered, _| answered[leader - 1] == 1);

    let follower = leader % 3 + 1;
    busy.nodes.cluster.partition(Partition::apart(follower)).expect("has a network");
    (0..3).for_each(|_| busy.write_and_look_up(AT_ONCE));
    busy.nodes.cluster.partition(Partition::None).expect("has a network");
    busy.expect_spread();

    for signal in [Signal::STOP, Signal::CONT] {
        busy.nodes.cluster.server(follower).expect("runs").process.signal(signal).expect("runs");
        (0..3).for_each(|_| busy.write_and_look_up(AT_ONCE));
    }
    busy.expect_spread();

    busy.nodes.cluster.kill(follower).expect("did not panic");
    (0..3).for_each(|_| busy.write_and_look_up(AT_ONCE));
    busy.nodes.cluster.start(follower).expect("starts");
    busy.expect_spread();
}

#[test]
fn among_five_nodes_an_entity_goes_to_one_that_has_it() {
    let mut busy = Busy::start(5);
    // The first lookup of a round is alone, and so goes to the leader.
    busy.repeat_until(AT_ONCE, [ANSWERED, "lineate_cache_remote_hits_total"], |answered, of_others| {
        answered.iter().all(|lookups| *lookups > 0) && of_others.iter().sum::<u64>() <= 1
    });
}
