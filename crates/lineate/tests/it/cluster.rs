//! Three servers that are one store, while some of them die.

mod alerts;
mod backups;
mod disks;
mod hostile;
mod joins;
mod operation;
mod spread;

use std::{
    collections::BTreeMap,
    fs,
    io::{Read, Write},
    net::TcpStream,
    process::{Child, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use lineate_harness::{Cluster, DEADLINE, Deadline, ReservedPorts, Serial, Signal, eventually};
use serde_json::{Value, json};

use crate::{
    erase::is_kept,
    program::{Place, Run, command, run_in, spawn_in},
};

const DEFINITIONS: &str = "\
project: p
entities: [{name: u, keys: [{name: k, type: string}]}]
views: [{name: v, entity: u, event_time: ts, features: [{name: x, type: int64}]}]
services: [{name: s, features: [\"v.*\"]}]
";
/// A setting with which a busy machine does not replace the leader.
pub(crate) const STEADY_LEADER: (&str, &str) = ("LINEATE_ELECTION_TIMEOUT", "4s");

/// A cluster, usually of three nodes, and files for it.
pub(crate) struct Three {
    place: Place,
    pub(crate) cluster: Cluster,
    _serial: Serial,
}

impl Three {
    fn new() -> Self {
        Self::with(&[("LINEATE_LOG", "info,lineate_consensus=debug")])
    }

    /// With settings of the servers in the environment.
    fn with(settings: &[(&str, &str)]) -> Self {
        Self::of(3, settings)
    }

    /// With so many nodes.
    fn of(nodes: u16, settings: &[(&str, &str)]) -> Self {
        let (serial, place) = (Serial::acquire(), Place::new());
        let program = crate::program::path();
        let mut cluster = Cluster::new(program, place.path(), nodes).expect("free ports");
        for number in cluster.numbers() {
            cluster.command(number).envs([STEADY_LEADER]).envs(settings.iter().copied());
            cluster.start(number).expect("starts");
        }
        Self { place, cluster, _serial: serial }
    }

    /// With the definitions applied.
    pub(crate) fn founded() -> Self {
        Self::new().found()
    }

    /// Like [`Self::founded`], with the default election timeout, for tests that lose their leader.
    fn for_elections() -> Self {
        Self::with(&[("LINEATE_LOG", "info,lineate_consensus=debug"), (STEADY_LEADER.0, "")]).found()
    }

    fn found(self) -> Self {
        self.run(&["cluster", "found"]).json();
        self.place.write("v.yaml", DEFINITIONS);
        self.run(&["apply", "v.yaml"]).json();
        self
    }

    /// What a server printed.
    fn output(&self, number: usize) -> String {
        self.place.read(&format!("node-{number}.log"))
    }

    /// Waits until a node says that it is ready.
    fn wait_until_ready(&mut self, number: usize) {
        let deadline = Deadline::start();
        loop {
            let ready = self.cluster.server(number).expect("runs").get("/health/ready").expect("answers");
            if ready.status == 200 {
                return;
            }
            deadline.pause(format!("node {number}: {}", ready.body));
        }
    }

    fn run_on(&self, address: &str, arguments: &[&str], input: &str) -> Run {
        let all: Vec<&str> =
            arguments.iter().chain(&["--addr", address, "--format", "json"]).copied().collect();
        run_in(self.place.path(), &all, input)
    }

    /// Runs the program with all addresses.
    fn run(&self, arguments: &[&str]) -> Run {
        self.run_on(&self.cluster.addresses(), arguments, "")
    }

    fn status(&self, number: usize) -> Value {
        self.run_on(self.cluster.address(number), &["cluster", "status"], "").json()
    }

    pub(crate) fn leader(&self) -> usize {
        let deadline = Deadline::start();
        loop {
            for number in self.cluster.numbers() {
                let status = self.run_on(self.cluster.address(number), &["cluster", "status"], "");
                if status.code == Some(0) && status.json()["log"]["leads"] == true {
                    return number;
                }
            }
            deadline.pause("no node leads");
        }
    }

    /// Waits until a node has as many rows.
    fn wait_for_rows(&self, number: usize, expected: u64) {
        let deadline = Deadline::start();
        loop {
            let status = self.status(number);
            let rows = |name: &str| status[name].as_u64().expect("a number");
            let found = rows("open_rows") + rows("sealed_rows");
            if found == expected {
                return;
            }
            assert!(found < expected, "node {number} has {found} rows, and {expected} were written");
            deadline.pause(format!("node {number} has {found} rows of {expected}"));
        }
    }

    /// Waits until the metrics of a node have as many lines with this beginning and this value.
    fn wait_for_metrics(&mut self, number: usize, count: usize, name: &str, value: &str) {
        let deadline = Deadline::start();
        loop {
            let page = self.cluster.server(number).expect("runs").get("/metrics").expect("answers").body;
            let is_meant = |line: &&str| line.starts_with(name) && line.ends_with(&format!(" {value}"));
            if page.lines().filter(is_meant).count() == count {
                return;
            }
            deadline.pause(page);
        }
    }

    /// Waits until a metric of a node has a wanted value, and returns it. The name includes the labels.
    fn wait_for_metric(&mut self, number: usize, name: &str, is_wanted: impl Fn(f64) -> bool) -> f64 {
        let deadline = Deadline::start();
        loop {
            let page = self.cluster.server(number).expect("runs").get("/metrics").expect("answers").body;
            let value =
                page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
            if let Some(value) = value.filter(|value| is_wanted(*value)) {
                return value;
            }
            deadline.pause(format!("{name}: {page}"));
        }
    }

    /// Waits until the status says that every node is well.
    fn wait_until_fine(&self) {
        let deadline = Deadline::start();
        loop {
            let status = self.run(&["cluster", "status"]).json();
            if status["cluster"]["state"] == "fine" {
                return;
            }
            deadline.pause(status);
        }
    }

    /// Begins a push that reads rows from its standard input.
    fn push(&self) -> Child {
        let addresses = self.cluster.addresses();
        let mut push = command(self.place.path(), &["push", "v", "--addr", &addresses, "--format", "json"]);
        push.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("starts")
    }
}

fn row(number: u64) -> String {
    format!("{{\"k\":\"k{number}\",\"ts\":\"2024-01-01T00:00:00Z\",\"x\":{number}}}\n")
}

#[test]
fn any_node_answers_and_a_push_outlives_the_leader() {
    let mut three = Three::for_elections();
    hostile::check_that_attacks_are_counted(&mut three, 1);
    let mut push = three.push();
    let mut input = push.stdin.take().expect("piped");
    const ROWS: u64 = 3_000;
    for number in 0..ROWS {
        input.write_all(row(number).as_bytes()).expect("the push reads");
        if number == ROWS / 3 || number == 2 * ROWS / 3 {
            let leader = three.leader();
            three.cluster.kill(leader).expect("did not panic");
            assert_ne!(three.leader(), leader);
            three.cluster.start(leader).expect("starts again");
        }
    }
    drop(input);
    let output = push.wait_with_output().expect("ends");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let pushed: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(pushed["rows"], ROWS);
    for number in three.cluster.numbers() {
        three.wait_for_rows(number, ROWS);
        let address = three.cluster.address(number);
        let got = three.run_on(address, &["get", "s", "--entity", "k=k2999"], "").json();
        assert_eq!(got["entities"][0]["features"]["v__x"]["value"], 2_999, "node {number}: {got}");
    }
}

#[test]
fn every_node_answers_redis_clients_with_what_was_just_written() {
    let mut three = Three::with(&[("LINEATE_RESP", "127.0.0.1:0")]).found();
    let mut nodes = Vec::new();
    for number in three.cluster.numbers() {
        three.wait_until_ready(number);
        nodes.push(three.cluster.server(number).expect("runs").resp_address().expect("listens"));
    }
    for x in 0..5 {
        let row = format!("{{\"k\":\"k\",\"ts\":\"2024-01-01T00:00:0{x}Z\",\"x\":{x}}}\n");
        three.run_on(&three.cluster.addresses(), &["push", "v"], &row).json();
        for node in &nodes {
            let mut stream = TcpStream::connect(node).expect("connects");
            stream.set_read_timeout(Some(DEADLINE)).expect("a time");
            stream.write_all(b"HGET s:k v__x\r\nQUIT\r\n").expect("sends");
            let mut answer = String::new();
            stream.read_to_string(&mut answer).expect("answers");
            assert_eq!(answer, format!("$1\r\n{x}\r\n+OK\r\n"), "{node}");
        }
    }
}

#[test]
fn a_leader_that_hangs_holds_up_no_push_for_long() {
    let mut three = Three::for_elections();
    let leader = three.leader();
    let others = three.cluster.numbers().filter(|number| *number != leader);
    let order: Vec<&str> =
        [leader].into_iter().chain(others).map(|node| three.cluster.address(node)).collect();
    let addresses = order.join(",");
    let mut push = command(three.place.path(), &["push", "v", "--addr", &addresses, "--format", "json"]);
    push.env("LINEATE_LOG", "lineate_client=debug");
    let mut push =
        push.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("starts");
    let mut input = push.stdin.take().expect("piped");
    input.write_all(row(0).as_bytes()).expect("the push reads");
    three.wait_for_rows(leader, 1);
    three.cluster.server(leader).expect("runs").process.signal(Signal::STOP).expect("runs");
    input.write_all(row(1).as_bytes()).expect("the push reads");
    drop(input);
    let output = push.wait_with_output().expect("ends");
    three.cluster.server(leader).expect("runs").process.signal(Signal::CONT).expect("runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    // The probe of the node ends each attempt on the leader, and not the connection, which gives up only after 30 s.
    let failures: Vec<&str> = stderr.lines().filter(|line| line.contains("an attempt failed")).collect();
    assert!(!failures.is_empty(), "{stderr}");
    let mut unanswered =
        failures.iter().filter(|line| line.contains("address_index=0") && !line.contains("error=Refused"));
    assert!(unanswered.all(|line| line.contains("the server does not answer")), "{stderr}");
    three.wait_for_rows(leader, 2);
}

#[test]
fn files_are_on_every_node_and_training_sets_verify_there() {
    let mut three = Three::for_elections();
    let rows: String = (0..500).map(row).collect();
    three.place.write("rows.ndjson", &rows);
    three.place.write("labels.csv", "event_timestamp,k\n2024-01-02T00:00:00Z,k7\n2024-01-02T00:00:00Z,k8\n");
    assert_eq!(three.run(&["ingest", "v", "rows.ndjson"]).json()["rows"], 500);
    three
        .run(&["dataset", "create", "d", "--spine", "labels.csv", "--service", "s", "--split", "key:50,50"])
        .json();
    three.run(&["model", "register", "m", "--dataset", "d", "--artifact", "rows.ndjson"]).json();
    for number in three.cluster.numbers() {
        let (address, directory) = (three.cluster.address(number), format!("m{number}"));
        three.run_on(address, &["model", "pull", "m", "--output", &directory], "").json();
        assert_eq!(three.place.read(&format!("{directory}/rows.ndjson")), rows);
        let batch = ["get", "model:m", "--all", "--output", &format!("{directory}/all.csv")];
        assert_eq!(three.run_on(address, &batch, "").json()["rows"], 500);
    }
    let stored = |number: usize| {
        let (address, file) = (three.cluster.address(number), format!("d{number}.parquet"));
        three.run_on(address, &["dataset", "verify", "d"], "").json();
        three.run_on(address, &["dataset", "pull", "d", "--output", &file], "").json();
        fs::read(three.place.path().join(file)).expect("was written")
    };
    let first = stored(1);
    assert!((2..=3).all(|number| stored(number) == first), "every node has the same file");
    // Each node has to answer alone with the one that follows it.
    for number in three.cluster.numbers() {
        let leader = three.leader();
        three.cluster.kill(leader).expect("did not panic");
        let next = three.leader();
        let verified = three.run_on(three.cluster.address(next), &["dataset", "verify", "d"], "");
        assert_eq!(
            verified.code,
            Some(0),
            "round {number}, node {next}: {}{}",
            verified.stdout,
            verified.stderr
        );
        three.cluster.start(leader).expect("starts again");
        three.wait_for_rows(leader, 500);
    }

    // A follower answers the query and the trace, and passes the changes on.
    let leader = three.leader();
    let follower = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    let ask = |arguments: &[&str]| three.run_on(three.cluster.address(follower), arguments, "");
    assert_eq!(ask(&["ingest", "v", "--sql", "SELECT k, ts, x FROM v WHERE x = 7"]).json()["load_id"], 2);
    assert!(ask(&["trace", "load:l2"]).json().to_string().contains("load:p/l1"));
    assert_eq!(ask(&["retire", "service:s", "--yes"]).json()["retired"][0], "service:p/s@v1");
    assert!(ask(&["get", "s", "--entity", "k=k7"]).error().1.contains("is retired"));
    assert_eq!(ask(&["dataset", "verify", "d"]).json()["verified"], true);
    assert_eq!(ask(&["remove", "view:v", "--cascade", "--yes"]).json()["removed"][3], "model:p/m@v1");
}

#[test]
fn the_last_node_goes_on_when_the_others_are_lost_for_good() {
    let mut three = Three::founded();
    let rows: String = (0..500).map(row).collect();
    three.place.write("rows.ndjson", &rows);
    three.run(&["ingest", "v", "rows.ndjson"]).json();
    three.wait_until_fine();
    let leader = three.leader();
    let left = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    three.wait_for_rows(left, 500);
    let recover = |three: &Three, more: &[&str]| {
        let directory = three.cluster.data_dir(left).display().to_string();
        let arguments = ["cluster", "recover", "--data-dir", &directory, "--format", "json"];
        run_in(three.place.path(), &[&arguments[..], more].concat(), "")
    };
    let (_, message) = recover(&three, &["--yes"]).error();
    assert!(message.contains("is in use"), "{message}");
    for number in three.cluster.numbers() {
        three.cluster.stop(number).expect("stops");
    }
    let (_, message) = recover(&three, &[]).error();
    assert!(message.contains("--yes"), "{message}");
    assert_eq!(recover(&three, &["--yes"]).json()["node"], left);
    for number in three.cluster.numbers().filter(|number| *number != left) {
        fs::remove_dir_all(three.cluster.data_dir(number)).expect("removes");
    }
    for number in three.cluster.numbers() {
        three.cluster.start(number).expect("starts again");
    }
    let written = three.run_on(three.cluster.address(left), &["push", "v"], &row(500)).json();
    assert_eq!(written["rows"], 1);
    for number in three.cluster.numbers().filter(|number| *number != left) {
        let address = three.cluster.address(left);
        three.run_on(address, &["cluster", "replace", &number.to_string()], "").json();
        three.wait_for_rows(number, 501);
    }
    three.wait_until_fine();
}

#[test]
fn a_trial_cluster_starts_without_a_node_that_lost_its_disk() {
    let _serial = Serial::acquire();
    let place = Place::new();
    // Each node takes ports from a range of ten.
    let ports = ReservedPorts::new(30).expect("free ports");
    let port = ports.first().to_string();
    let arguments = ["cluster", "up", "--data-dir", "trial", "--port", &port, "--format", "json"];
    // It is stopped before anything is checked, so that no node is left over.
    let start = |wanted: &str| {
        let mut process = spawn_in(place.path(), &arguments);
        let found = process.wait_until(|output| output.contains(wanted).then_some(()));
        process.stop().expect("ends in order");
        found.expect("starts");
    };
    start("\"store_id\"");
    fs::remove_dir_all(place.path().join("trial/node-2")).expect("removes");
    start("`lineate cluster replace 2` lets it in");
}

#[test]
fn three_of_four_nodes_have_each_file_and_all_of_them_answer() {
    // Without a hot table, every lookup reads files.
    let mut four = Three::of(4, &[("LINEATE_CACHE_BYTES", "0")]).found();
    let rows: String = (0..5_000).map(row).collect();
    four.place.write("rows.ndjson", &rows);
    four.place.write("labels.csv", "event_timestamp,k\n2024-01-02T00:00:00Z,k7\n2024-01-02T00:00:00Z,k8\n");
    four.run(&["ingest", "v", "rows.ndjson"]).json();
    let wait_for_copies = |four: &Three| {
        let deadline = Deadline::start();
        loop {
            let status = four.run(&["cluster", "status"]).json();
            let members = status["members"].as_array().expect("nodes");
            let held: u64 = members.iter().filter_map(|member| member["held_bytes"].as_u64()).sum();
            if held > 0 && Some(held) == status["segment_bytes"].as_u64().map(|bytes| 3 * bytes) {
                return;
            }
            deadline.pause(status);
        }
    };
    wait_for_copies(&four);
    let status = four.run(&["cluster", "status"]).json();
    let lacks_files = |member: &&Value| member["held_bytes"] == 0;
    let member = status["members"].as_array().and_then(|members| members.iter().find(lacks_files));
    let without = member.expect("a node without the segment")["node"].to_string();

    let leader = four.leader();
    let gone = four.cluster.numbers().find(|number| *number != leader).expect("a follower");
    four.cluster.kill(gone).expect("did not panic");
    assert_eq!(four.run(&["cluster", "remove", &gone.to_string()]).json()["changed"], true);
    wait_for_copies(&four);

    four.run(&["dataset", "create", "d", "--spine", "labels.csv", "--service", "s"]).json();
    four.cluster.start(gone).expect("starts again");
    assert_eq!(four.run(&["cluster", "replace", &gone.to_string()]).json()["changed"], true);
    for number in four.cluster.numbers() {
        let address = four.cluster.address(number);
        let got = four.run_on(address, &["get", "s", "--entity", "k=k4999"], "").json();
        assert_eq!(got["entities"][0]["features"]["v__x"]["value"], 4_999, "node {number}: {got}");
        four.run_on(address, &["dataset", "verify", "d"], "").json();
    }
    four.wait_until_fine();

    // The segment belongs on the same nodes as in the beginning, so the other one lets them join.
    four.run(&["cluster", "lead", &without]).json();
    let create = ["dataset", "create", "d", "--spine", "labels.csv", "--service", "s", "--explain"];
    let made = four.run(&create).json();
    let elsewhere = made["costs"][0]["ranges_elsewhere"].as_array().expect("a list");
    assert!(!elsewhere.is_empty(), "node {without}: {made}");
}

#[test]
fn three_of_four_nodes_have_each_entity_in_memory_and_all_of_them_find_it() {
    const ROWS: u64 = 500;
    let mut four = Three::of(4, &[]).found();
    four.place.write("rows.ndjson", &(0..ROWS).map(row).collect::<String>());
    four.run(&["ingest", "v", "rows.ndjson"]).json();
    let deadline = Deadline::start();
    loop {
        let status = four.run(&["cluster", "status"]).json();
        let members = status["members"].as_array().expect("nodes");
        let cached: u64 = members.iter().filter_map(|member| member["cached_keys"].as_u64()).sum();
        if cached == 3 * ROWS {
            break;
        }
        deadline.pause(status);
    }

    let keys: Vec<String> = (0..ROWS).map(|number| format!("k=k{number}")).collect();
    let entities = keys.iter().flat_map(|key| ["--entity", key.as_str()]);
    let lookup: Vec<&str> = ["get", "s"].into_iter().chain(entities).collect();
    for number in four.cluster.numbers() {
        // Nodes that are too slow on a busy machine are not asked again for a while.
        loop {
            let got = four.run_on(four.cluster.address(number), &lookup, "").json();
            let found = got["entities"].as_array().expect("entities").iter();
            let found: Vec<_> = found.map(|entity| entity["features"]["v__x"]["value"].as_u64()).collect();
            assert_eq!(found, (0..ROWS).map(Some).collect::<Vec<_>>(), "node {number}");
            let page = four.cluster.server(number).expect("runs").get("/metrics").expect("answers").body;
            let asked = page.lines().find_map(|line| line.strip_prefix("lineate_cache_remote_hits_total "));
            if asked.expect("a metric") != "0" {
                break;
            }
            deadline.pause(format!("node {number} asks no other one"));
        }
    }
}

#[test]
fn a_node_is_taken_out_and_the_leader_hands_over_first() {
    let mut three = Three::founded();
    let leader = three.leader();
    let number = leader.to_string();
    assert_eq!(three.run(&["cluster", "remove", &number]).json()["changed"], true);
    assert_eq!(three.run(&["cluster", "remove", &number]).json()["changed"], false);
    let next = three.leader();
    assert_ne!(next, leader);
    let written = three.run_on(three.cluster.address(next), &["push", "v"], &row(1)).json();
    assert_eq!(written["rows"], 1);
    // The node that is out says so, although nothing told it.
    let said = format!("lineate cluster replace {leader}");
    eventually!(
        three.cluster.server(leader).expect("runs").get("/health").expect("answers").body.contains(&said),
        "it does not know that it is out"
    );
    // Lookups take another way than other requests.
    let (_, message) =
        three.run_on(three.cluster.address(leader), &["get", "s", "--entity", "k=k1"], "").error();
    assert!(message.contains(&said), "{message}");
    // It comes back with what it has.
    assert_eq!(three.run(&["cluster", "replace", &number]).json()["changed"], true);
    three.wait_for_rows(leader, 1);
}

#[test]
fn nodes_without_a_vote_answer_and_a_leader_is_chosen_among_the_others() {
    let three = Three::founded();
    three.place.write("rows.ndjson", &(0..50).map(row).collect::<String>());
    three.place.write("labels.csv", "event_timestamp,k\n2024-01-02T00:00:00Z,k7\n");
    three.run(&["ingest", "v", "rows.ndjson"]).json();
    three.run(&["dataset", "create", "d", "--spine", "labels.csv", "--service", "s"]).json();
    let leader = three.leader();
    let mut others = three.cluster.numbers().filter(|number| *number != leader);
    let (learner, next) = (others.next().expect("a follower"), others.next().expect("another follower"));
    let changed = |arguments: &[&str]| three.run(arguments).json()["changed"] == true;

    let without_vote =
        |number: usize| changed(&["cluster", "replace", &number.to_string(), "--without-vote"]);
    assert!(without_vote(learner) && !without_vote(learner));
    assert!(changed(&["cluster", "lead", &next.to_string()]));
    assert_eq!(three.leader(), next);
    let (_, message) = three.run(&["cluster", "lead", &learner.to_string()]).error();
    assert!(message.contains("has no vote"), "{message}");
    // It leads, so it lets the last other voter lead first.
    assert!(without_vote(next));
    assert_eq!(three.leader(), leader);

    assert_eq!(three.run_on(three.cluster.address(learner), &["push", "v"], &row(50)).json()["rows"], 1);
    for number in three.cluster.numbers() {
        let address = three.cluster.address(number);
        let got = three.run_on(address, &["get", "s", "--entity", "k=k50"], "").json();
        assert_eq!(got["entities"][0]["features"]["v__x"]["value"], 50, "node {number}: {got}");
        three.run_on(address, &["dataset", "verify", "d"], "").json();
    }
    // The only vote moves to another node and back, and leadership with it.
    for (taker, giver) in [(next, leader), (leader, next)] {
        assert!(changed(&["cluster", "replace", &taker.to_string(), "--vote-of", &giver.to_string()]));
        assert_eq!(three.leader(), taker);
    }
    assert!(changed(&["cluster", "replace", &learner.to_string()]), "it votes again");
    three.wait_until_fine();
}

#[test]
fn a_cluster_is_backed_up_by_any_node_and_grows_again_from_a_restored_one() {
    let mut three = Three::founded();
    let rows: String = (0..500).map(row).collect();
    three.place.write("rows.ndjson", &rows);
    three.run(&["ingest", "v", "rows.ndjson"]).json();
    let leader = three.leader();
    let follower = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    three.run_on(three.cluster.address(leader), &["push", "v"], &row(500)).json();
    three.run_on(three.cluster.address(follower), &["backup", "backups"], "").json();
    for number in three.cluster.numbers() {
        three.cluster.kill(number).expect("did not panic");
        fs::remove_dir_all(three.cluster.data_dir(number)).expect("removes");
    }

    let restore = ["restore", "backups", "--data-dir", "node-1", "--node", "1", "--no-later-erasures"];
    run_in(three.place.path(), &restore, "").text();
    for number in three.cluster.numbers() {
        three.cluster.start(number).expect("starts");
    }
    for number in ["2", "3"] {
        let replaced = three.run_on(three.cluster.address(1), &["cluster", "replace", number], "");
        assert_eq!(replaced.json()["changed"], true, "node {number}");
    }
    three.run_on(three.cluster.address(3), &["push", "v"], &row(501)).json();
    for number in three.cluster.numbers() {
        three.wait_for_rows(number, 502);
    }
    three.wait_until_fine();
}

#[test]
fn a_node_that_is_left_alone_still_answers_lookups_that_may_be_old() {
    let mut three = Three::founded();
    three.run_on(&three.cluster.addresses(), &["push", "v"], &row(7)).json();
    let leader = three.leader();
    let alone = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    three.place.write("labels.csv", "event_timestamp,k\n2024-01-02T00:00:00Z,k7\n");
    three.run(&["dataset", "create", "d", "--spine", "labels.csv", "--service", "s"]).json();
    three.run(&["model", "register", "m", "--dataset", "d"]).json();
    let get = |three: &Three, more: &[&str]| {
        let arguments: Vec<&str> = ["get", "--entity", "k=k7"].iter().chain(more).copied().collect();
        let got = three.run_on(three.cluster.address(alone), &arguments, "").json();
        got["entities"][0]["features"]["v__x"]["value"].clone()
    };
    assert_eq!(get(&three, &["s"]), 7, "a follower answers, too");
    let metrics = three.cluster.server(alone).expect("runs").get("/metrics").expect("answers").body;
    let reads = metrics.lines().find_map(|line| line.strip_prefix("lineate_follower_reads_total "));
    assert!(reads.is_some_and(|reads| reads != "0"), "{metrics}");
    for other in three.cluster.numbers().filter(|number| *number != alone) {
        three.cluster.kill(other).expect("did not panic");
    }
    for wanted in ["s", "model:m"] {
        assert_eq!(get(&three, &[wanted, "--stale", "1h"]), 7, "{wanted}");
    }
}

#[test]
fn without_a_majority_commands_say_so_and_the_node_stops() {
    let mut three = Three::for_elections();
    three.run_on(&three.cluster.addresses(), &["push", "v"], &row(7)).json();
    let leader = three.leader();
    let left = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    let address = three.cluster.address(left).to_owned();
    let get = ["get", "s", "--entity", "k=k7"];
    three.run_on(&address, &get, "").json();
    let others: Vec<usize> = three.cluster.numbers().filter(|number| *number != left).collect();
    let send = |three: &mut Three, signal: Signal| {
        for other in &others {
            three.cluster.server(*other).expect("runs").process.signal(signal).expect("runs");
        }
    };
    // They hang, which takes longer to notice than if they had ended.
    send(&mut three, Signal::STOP);
    for arguments in [&["push", "v"][..], &get, &["dataset", "list"]] {
        // A request that ran into its timeout would have another message.
        let (kind, message) = three.run_on(&address, arguments, &row(8)).error();
        assert!(kind == "unavailable" && message.contains("2 of 3 nodes"), "{arguments:?}: {message}");
    }
    let old = three.run_on(&address, &[&get[..], &["--stale", "1h"]].concat(), "").json();
    assert_eq!(old["entities"][0]["features"]["v__x"]["value"], 7, "{old}");
    three.cluster.stop(left).expect("stops while the others hang");
    send(&mut three, Signal::CONT);
}

/// A cluster with a stopped node that lacks entries which the others no longer have. Returns its number, and the number of rows.
fn with_a_node_far_behind() -> (Three, usize, u64) {
    let settings = [("LINEATE_LOG_BYTES", "512KiB"), ("LINEATE_LOG", "info,lineate_node=debug")];
    let mut three = Three::with(&settings).found();
    let leader = three.leader();
    let away = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    three.cluster.stop(away).expect("stops");
    let mut rows = 0;
    let deadline = Deadline::start();
    let others = || three.cluster.numbers().filter(|number| *number != away);
    while !others().all(|number| three.output(number).contains("log truncated")) {
        let more: String = (rows..rows + 5_000).map(row).collect();
        three.run_on(&three.cluster.addresses(), &["push", "v"], &more).json();
        rows += 5_000;
        deadline.pause("the log is never truncated");
    }
    (three, away, rows)
}

#[test]
fn a_node_that_gets_a_checkpoint_while_it_stops_ends_well() {
    // On a busy machine a node can end before the checkpoint has arrived, which shows nothing.
    eventually!(stop_a_node_that_is_far_behind(), "no checkpoint arrives while a node stops");
}

/// Checks that it ends well and catches up later. Returns whether it got a checkpoint while it stopped.
fn stop_a_node_that_is_far_behind() -> bool {
    let (mut three, away, rows) = with_a_node_far_behind();
    let others: Vec<usize> = three.cluster.numbers().filter(|number| *number != away).collect();
    let send = |three: &mut Three, numbers: &[usize], signal| {
        for number in numbers {
            three.cluster.server(*number).expect("runs").process.signal(signal).expect("signals");
        }
    };
    send(&mut three, &others, Signal::STOP);
    three.cluster.start(away).expect("starts again");
    // The server waits for this request while parts of its body arrive.
    let mut request = TcpStream::connect(three.cluster.address(away)).expect("connects");
    let head = "POST /get-online-features HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                Content-Length: 99999\r\nExpect: 100-continue\r\n\r\n";
    request.write_all(head.as_bytes()).expect("writes");
    let mut answer = [0; 12];
    request.read_exact(&mut answer).expect("reads");
    assert_eq!(String::from_utf8_lossy(&answer), "HTTP/1.1 100");
    send(&mut three, &[away], Signal::TERM);
    send(&mut three, &others, Signal::CONT);
    let process = &mut three.cluster.server(away).expect("runs").process;
    let arrived = process.wait_until(|text| {
        drop(request.write_all(b" "));
        text.contains("begins again from a checkpoint").then_some(())
    });
    drop(request);
    let status = process.wait(DEADLINE).expect("waits");
    assert!(status.is_some_and(|status| status.success()), "{status:?}: {}", three.output(away));
    three.cluster.start(away).expect("starts again");
    three.wait_for_rows(away, rows);
    arrived.is_ok()
}

#[test]
fn a_node_that_was_away_for_too_long_begins_from_a_checkpoint_and_follows_on() {
    let (mut three, away, rows) = with_a_node_far_behind();
    three.cluster.start(away).expect("starts again");
    three.wait_for_rows(away, rows);
    assert!(three.output(away).contains("copying a checkpoint"), "it lacked entries that are gone");
    three.run_on(&three.cluster.addresses(), &["push", "v"], &row(rows)).json();
    three.wait_for_rows(away, rows + 1);
}

#[test]
fn an_erased_person_is_on_no_node_and_leaves_one_that_was_away_later() {
    let mut three = Three::founded();
    let (first, second) = ("zq-heliotrope-17", "jxw-umbrella-4");
    let rows = |of: &str| format!("{{\"k\":\"{of}\",\"ts\":\"2024-01-01T00:00:00Z\",\"x\":1}}\n");
    three.place.write("rows.ndjson", &(rows(first) + &rows(second) + &row(8)));
    let label = |of: &str| format!("2024-01-02T00:00:00Z,{of}\n");
    let labels = ["event_timestamp,k\n".to_owned(), label(first), label(second), label("k8")].concat();
    three.place.write("labels.csv", &labels);
    three.run(&["ingest", "v", "rows.ndjson"]).json();
    three.run(&["dataset", "create", "d", "--spine", "labels.csv", "--service", "s"]).json();
    three.run_on(&three.cluster.addresses(), &["push", "v"], &rows(first)).json();
    let erase = |three: &Three, key: &str| {
        let erased = three.run(&["erase", "--entity", &format!("u={key}"), "--order", "case-7", "--yes"]);
        let erased = erased.json();
        assert_eq!(erased["datasets"], json!([{"name": "p/d@v1", "rows": 1}]), "{erased}");
        (erased["rows"].clone(), erased["left"].clone())
    };
    for number in three.cluster.numbers() {
        three.wait_for_rows(number, 4);
        assert!(is_kept(three.cluster.data_dir(number), first), "node {number}");
    }
    assert_eq!(erase(&three, first), (json!(2), json!([])));
    for number in three.cluster.numbers() {
        assert!(!is_kept(three.cluster.data_dir(number), first), "node {number}");
        let got =
            three.run_on(three.cluster.address(number), &["get", "s", "--entity", &format!("k={first}")], "");
        assert_eq!(got.json()["entities"][0]["features"]["v__x"]["value"], Value::Null, "node {number}");
        assert_eq!(three.run_on(three.cluster.address(number), &["verify"], "").json()["verified"], true);
    }

    let leader = three.leader();
    let away = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    three.cluster.stop(away).expect("stops");
    let (rows, left) = erase(&three, second);
    assert!(rows == 1 && left[0].to_string().contains(&format!("node {away} cannot be reached")), "{left}");
    assert!(is_kept(three.cluster.data_dir(away), second));
    three.cluster.start(away).expect("starts again");
    eventually!(!is_kept(three.cluster.data_dir(away), second), "node {away} keeps the rows");
}

#[test]
fn all_nodes_are_restarted_in_turn_without_a_failed_request() {
    let mut three = Three::founded();
    let (directory, addresses) = (three.place.path().to_owned(), three.cluster.addresses());
    let is_over = Arc::new(AtomicBool::new(false));
    let is_done = is_over.clone();
    let requests = thread::spawn(move || {
        let run = |arguments: &[&str], input: &str| {
            let everywhere = ["--addr", &addresses, "--format", "json"];
            let all: Vec<&str> = arguments.iter().chain(&everywhere).copied().collect();
            run_in(&directory, &all, input).json()
        };
        let mut number = 0;
        while !is_done.load(Ordering::Relaxed) {
            number += 1;
            assert_eq!(run(&["push", "v"], &row(number))["rows"], 1);
            let got = run(&["get", "s", "--entity", &format!("k=k{number}")], "");
            assert_eq!(got["entities"][0]["features"]["v__x"]["value"], number, "{got}");
        }
        number
    });
    let mut heads = BTreeMap::new();
    for number in three.cluster.numbers() {
        three.cluster.stop(number).expect("stops");
        three.cluster.start(number).expect("starts again");
        three.wait_until_ready(number);
        three.run(&["run", "start", "job"]).json();
        for node in three.cluster.numbers() {
            let head = three.run_on(three.cluster.address(node), &["ledger", "checkpoint"], "").json();
            let known = heads.entry(head["size"].to_string()).or_insert_with(|| head.clone());
            assert_eq!(*known, head, "a size of the ledger has one root, whichever node led");
        }
    }
    assert!(heads.len() >= 3, "{heads:?}");
    is_over.store(true, Ordering::Relaxed);
    let rows = requests.join().expect("no request failed");
    assert!(rows > 0);
    three.wait_for_rows(1, rows);
}
