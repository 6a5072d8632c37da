//! What operators do, and that the advice of `cluster status` works.

use std::{
    collections::BTreeMap,
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use lineate_harness::eventually;
use serde_json::Value;

use super::{DEFINITIONS, Three, row};
use crate::program::run_in;

const SUM: &str = "SELECT count(DISTINCT k) AS keys, sum(x) AS total FROM v__history";

fn load(three: &Three, rows: u64) {
    three.place.write("rows.ndjson", &(0..rows).map(row).collect::<String>());
    three.run(&["ingest", "v", "rows.ndjson"]).json();
}

fn ask(three: &Three, number: usize, arguments: &[&str]) -> Value {
    three.run_on(three.cluster.address(number), arguments, "").json()
}

/// The files below a directory, with their content.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).expect("lists").map(|entry| entry.expect("an entry").path());
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => fs::read(&path).map(|bytes| (path, bytes)).into_iter().collect(),
    };
    paths.flat_map(read).collect()
}

fn empty_disk(three: &mut Three, number: usize) {
    three.cluster.kill(number).expect("did not panic");
    fs::remove_dir_all(three.cluster.data_dir(number)).expect("removes");
}

#[test]
fn a_single_server_grows_into_a_cluster_and_keeps_its_id() {
    let mut three = Three::new();
    empty_disk(&mut three, 1);
    let directory = three.cluster.data_dir(1).display().to_string();
    let place = three.place.path().to_owned();
    let alone = |arguments: &[&str], input: &str| {
        run_in(&place, &[arguments, &["--data-dir", &directory, "--format", "json"]].concat(), input)
    };
    three.place.write("v.yaml", DEFINITIONS);
    three.place.write("rows.ndjson", &(0..100).map(row).collect::<String>());
    assert_eq!(alone(&["cluster", "grow"], "").error().0, "not_found");
    alone(&["apply", "v.yaml"], "").json();
    alone(&["ingest", "v", "rows.ndjson"], "").json();
    alone(&["push", "v"], &row(100)).json();
    let id = alone(&["cluster", "status"], "").json()["store_id"].clone();
    alone(&["backup", "backups"], "").json();
    let log = files(&three.cluster.data_dir(1).join("log"));
    let high_water = fs::read(three.cluster.data_dir(1).join("HIGH_WATER")).expect("reads");

    let grown = alone(&["cluster", "grow"], "").json();
    assert_eq!((&grown["store_id"], &grown["changed"]), (&id, &Value::Bool(true)));
    assert_eq!(alone(&["cluster", "grow"], "").json()["changed"], false);
    assert!(alone(&["cluster", "grow", "--node", "2"], "").error().1.contains("belongs to node 1"));
    // As if the command had been killed before it wrote to the log.
    fs::remove_dir_all(three.cluster.data_dir(1).join("log")).expect("removes");
    fs::create_dir(three.cluster.data_dir(1).join("log")).expect("creates");
    log.iter().for_each(|(path, bytes)| fs::write(path, bytes).expect("writes"));
    fs::write(three.cluster.data_dir(1).join("HIGH_WATER"), high_water).expect("writes");

    three.cluster.start(1).expect("starts");
    for number in ["2", "3"] {
        ask(&three, 1, &["cluster", "replace", number]);
    }
    three.wait_until_fine();
    assert_eq!(three.run(&["cluster", "compare"]).json()["equal"], true);
    empty_disk(&mut three, 1);
    three.run_on(&three.cluster.addresses(), &["push", "v"], &row(101)).json();
    assert_eq!(three.status(3)["store_id"], id);
    assert_eq!(ask(&three, 2, &["sql", SUM])["total"], (0..=101).sum::<u64>());
    ask(&three, 3, &["verify"]);
    ask(&three, 3, &["backup", "backups"]);
    run_in(&place, &["backup", "verify", "backups", "--format", "json"], "").json();
}

#[test]
fn the_first_read_of_a_damaged_file_has_the_right_answer() {
    const ROWS: u64 = 3_000;
    let mut three = Three::founded();
    let leader = three.leader();
    let damaged = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    let blobs = three.cluster.data_dir(damaged).join("blobs");
    load(&three, ROWS);
    let labels: String = (0..ROWS).map(|key| format!("2024-06-01T00:00:00Z,k{key}\n")).collect();
    three.place.write("labels.csv", &format!("event_timestamp,k\n{labels}"));
    three.run(&["dataset", "create", "d", "--spine", "labels.csv", "--service", "s"]).json();
    three.run(&["model", "register", "m", "--dataset", "d", "--artifact", "rows.ndjson"]).json();
    three.wait_for_rows(damaged, ROWS);
    eventually!(
        files(&blobs).len() >= files(&three.cluster.data_dir(leader).join("blobs")).len(),
        "it lacks files"
    );
    let mut intact = files(&blobs);
    intact.retain(|_, bytes| {
        ["PAR1", "LNTKEYIX", "{\"k\""].iter().any(|start| bytes.starts_with(start.as_bytes()))
    });
    assert!(
        intact.len() >= 5,
        "a segment, its key index, labels, a training set and a model: {}",
        intact.len()
    );

    type Damage = fn(&mut Vec<u8>);
    fn flip(bytes: &mut [u8], share: usize) {
        bytes[(bytes.len() - 1) * share / 100] ^= 1;
    }
    // With a limit, another process reads the segments.
    let limited =
        "SELECT count(DISTINCT k) AS keys, sum(x) AS total FROM (SELECT * FROM v__history LIMIT 5000)";
    let rounds: [(Damage, &str); 5] = [
        (|bytes| flip(bytes, 25), SUM),
        (|bytes| flip(bytes, 25), limited),
        (
            |bytes| {
                if bytes.starts_with(b"PAR1") {
                    flip(bytes, 10)
                }
            },
            SUM,
        ),
        (|bytes| flip(bytes, 100), SUM),
        (|bytes| bytes.truncate(100), limited),
    ];
    for (round, (damage, query)) in rounds.into_iter().enumerate() {
        three.cluster.stop(damaged).expect("stops");
        for (path, bytes) in &intact {
            let mut bytes = bytes.clone();
            damage(&mut bytes);
            fs::write(path, bytes).expect("writes");
        }
        three.cluster.start(damaged).expect("starts");
        let found = ask(&three, damaged, &["sql", query]);
        assert_eq!(
            (&found["keys"], &found["total"]),
            (&ROWS.into(), &(0..ROWS).sum::<u64>().into()),
            "{round}"
        );
        let rows = format!("rows-{round}.csv");
        ask(&three, damaged, &["dataset", "pull", "d", "--output", &rows]);
        let values = three.place.read(&rows);
        let values = values.lines().skip(1).map(|line| line.rsplit(',').next()?.parse::<u64>().ok());
        assert_eq!(values.collect::<Option<Vec<_>>>(), Some((0..ROWS).collect()), "{round}");
        let model = format!("model-{round}");
        ask(&three, damaged, &["model", "pull", "m", "--output", &model]);
        assert_eq!(three.place.read(&format!("{model}/rows.ndjson")), three.place.read("rows.ndjson"));
        three.wait_for_metric(damaged, "lineate_repaired_files_total", |files| files >= 2.0);
    }
}

#[test]
fn erasures_and_backups_do_not_copy_damage_and_a_node_without_a_copy_reads_an_intact_one() {
    const ROWS: u64 = 3_000;
    let three = Three::of(4, &[]).found();
    let leader = three.leader();
    load(&three, ROWS);
    let labels: String = (0..ROWS).map(|key| format!("2024-06-01T00:00:00Z,k{key}\n")).collect();
    three.place.write("labels.csv", &format!("event_timestamp,k\n{labels}"));
    three.run(&["dataset", "create", "d", "--spine", "labels.csv", "--service", "s"]).json();
    three
        .run(&["model", "register", "m", "--dataset", "d", "--artifact", "rows.ndjson", "--code", "abcdef"])
        .json();
    three.cluster.numbers().for_each(|number| three.wait_for_rows(number, ROWS));
    // Damages all copies of each file but one, which is not on the leader.
    let damage = |share: usize| {
        let mut copies: BTreeMap<_, Vec<_>> = BTreeMap::new();
        eventually!(
            {
                copies.clear();
                for number in three.cluster.numbers().filter(|number| *number != leader).chain([leader]) {
                    for (path, bytes) in files(&three.cluster.data_dir(number).join("blobs")) {
                        copies
                            .entry(path.file_name().map(ToOwned::to_owned))
                            .or_default()
                            .push((path, bytes));
                    }
                }
                copies.retain(|_, copies| copies.iter().all(|(_, bytes)| !bytes.is_empty()));
                copies.values().all(|copies| copies.len() >= 3)
            },
            "files are being copied"
        );
        for copies in copies.values() {
            // The first one is never damaged.
            for (path, _) in &copies[1..] {
                let mut bytes = copies[0].1.clone();
                let place = (bytes.len() - 1) * share / 100;
                bytes[place] ^= 1;
                // The file may have been removed meanwhile.
                if let Ok(mut file) = fs::OpenOptions::new().write(true).open(path) {
                    file.write_all(&bytes).expect("writes");
                }
            }
        }
    };
    let total = |number: usize| {
        ask(&three, number, &["sql", "SELECT sum(v__x) AS total FROM d__dataset"])["total"].clone()
    };
    damage(99);
    for number in three.cluster.numbers() {
        assert_eq!(total(number), (0..ROWS).sum::<u64>());
        assert_eq!(ask(&three, number, &["sql", SUM])["keys"], ROWS);
    }
    damage(60);
    three.run(&["erase", "model:m@v1", "--what", "code", "--yes"]).json();
    three.run(&["erase", "--entity", "u=k17", "--order", "r", "--yes"]).json();
    ask(&three, leader, &["backup", "backups"]);
    for number in three.cluster.numbers() {
        assert_eq!(total(number), (0..ROWS).sum::<u64>() - 17);
        ask(&three, number, &["model", "pull", "m", "--output", &format!("model-{number}")]);
    }
}

#[test]
fn the_advice_for_a_disk_that_forgot_and_for_two_empty_ones_works() {
    let mut three = Three::founded();
    load(&three, 10);
    three.run(&["cluster", "lead", "1"]).json();
    three.wait_until_fine();
    three.cluster.stop(3).expect("stops");
    let snapshot = three.place.path().join("snapshot");
    let copy =
        std::process::Command::new("cp").arg("-a").arg(three.cluster.data_dir(3)).arg(&snapshot).status();
    assert!(copy.expect("runs").success());
    three.cluster.start(3).expect("starts");
    three.run_on(&three.cluster.addresses(), &["push", "v"], &row(10)).json();
    three.wait_for_rows(3, 11);
    three.wait_for_metric(1, "lineate_replication_lag_entries{node=\"3\"}", |entries| entries == 0.0);
    empty_disk(&mut three, 3);
    fs::rename(&snapshot, three.cluster.data_dir(3)).expect("moves");
    three.cluster.start(3).expect("starts");
    let faults = |three: &Three| three.status(1)["members"][2]["faults"].to_string();
    eventually!(faults(&three).contains("`lineate cluster replace 3`"), "{}", faults(&three));
    assert_eq!(three.status(1)["cluster"]["state"], "degraded");
    empty_disk(&mut three, 3);
    three.cluster.start(3).expect("starts");
    three.run(&["cluster", "replace", "3"]).json();
    three.wait_until_fine();

    for number in [1, 2] {
        empty_disk(&mut three, number);
    }
    for number in [1, 2] {
        three.cluster.start(number).expect("starts");
    }
    let advice = "stop node 3 and run `lineate cluster recover` on it";
    eventually!(three.status(3)["cluster"]["outlook"].to_string().contains(advice), "{}", three.status(3));
    assert!(!three.status(3).to_string().contains("cluster replace"), "that needs a leader");
    three.cluster.stop(3).expect("stops");
    let directory = three.cluster.data_dir(3).display().to_string();
    let recover = ["cluster", "recover", "--yes", "--data-dir", &directory, "--format", "json"];
    run_in(three.place.path(), &recover, "").json();
    three.cluster.start(3).expect("starts");
    for number in ["1", "2"] {
        ask(&three, 3, &["cluster", "replace", number]);
    }
    three.wait_until_fine();
    assert_eq!(ask(&three, 1, &["sql", SUM])["total"], (0..=10).sum::<u64>());
}
