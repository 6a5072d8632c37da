//! `lineate ledger`: signed checkpoints and proofs, and what is never signed.

use std::{fs, process::Command};

use base64::{Engine, engine::general_purpose::STANDARD};
use lineate_evidence::{Checkpoint, note::Verifier};
use lineate_harness::{Cluster, Deadline, Serial};
use serde_json::Value;

use crate::program::{Place, Run, command, run_command, run_in, serve_with};

/// Runs a command on the store with these keys to sign with.
fn signing(place: &Place, keys: &str, line: &str) -> Run {
    let arguments = ["--data-dir", "store", "--format", "json"].into_iter().chain(line.split(' '));
    let arguments: Vec<&str> = arguments.collect();
    run_command(command(place.path(), &arguments).env("LINEATE_SIGNING_KEY", keys), "")
}

fn new_key(place: &Place, file: &str) {
    assert_eq!(run_in(place.path(), &["ledger", "new-key", file], "").code, Some(0));
}

/// The head in a document of `ledger checkpoint`, whose signature is verified.
fn verified(document: &Value) -> Checkpoint {
    let field = |name: &str| document[name].as_str().expect(name).to_owned();
    let verifier: Verifier = field("verifier").parse().expect("a key");
    let note = field("checkpoint");
    let text = verifier.open(&note).expect("verifies");
    let checkpoint = Checkpoint::read(&note).expect("a checkpoint");
    assert_eq!((checkpoint.to_string().as_str(), &document["size"]), (text, &Value::from(checkpoint.size)));
    checkpoint
}

/// The files that contain some bytes, one in each line.
fn holding(place: &Place, bytes: &[u8]) -> String {
    // `grep` looks at lines, so the longest part without a line feed has to do.
    let part = bytes.split(|byte| *byte == b'\n').max_by_key(|part| part.len()).expect("a part");
    let pattern: String = part.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    let mut grep = Command::new("grep");
    let found = grep.env("LC_ALL", "C").args(["-rlaP", &pattern, "."]).current_dir(place.path()).output();
    String::from_utf8(found.expect("looks").stdout).expect("paths")
}

#[test]
fn a_checkpoint_covers_what_was_acknowledged() {
    let place = Place::new();
    place.prepare();
    let unsigned = place.embedded(&["ledger", "checkpoint", "--format", "json"]);
    assert_eq!(unsigned.json()["verifier"], Value::Null);
    new_key(&place, "key.pem");
    let first = verified(&signing(&place, "key.pem", "ledger checkpoint").json());
    assert_eq!(verified(&signing(&place, "key.pem", "ledger checkpoint").json()), first);
    place.json("dataset create d --spine labels.csv --service delay_model");
    let next = verified(&signing(&place, "key.pem", "ledger checkpoint").json());
    let entries = place.json("cluster status")["ledger_entries"].as_u64();
    assert!(next.size > first.size && entries == Some(next.size), "{next:?}");
    // Neither the store nor a backup has a trace of the key.
    place.json("backup backups");
    let secret = fs::read_to_string(place.path().join("key.pem")).expect("reads");
    let line = secret.lines().nth(1).expect("Base64");
    assert_eq!(holding(&place, line.as_bytes()), "./key.pem\n");
    // PKCS #8 ends with the seed. A copy of it shows that the search finds such bytes.
    let der = STANDARD.decode(line).expect("Base64");
    let seed = der.last_chunk::<32>().expect("a seed");
    fs::write(place.path().join("seed"), seed).expect("writes");
    assert_eq!(holding(&place, seed), "./seed\n");
    let twice = run_in(place.path(), &["ledger", "new-key", "key.pem", "--format", "json"], "");
    assert_eq!(twice.error().0, "already_exists");
}

#[test]
fn an_older_copy_of_the_store_is_not_signed() {
    let place = Place::new();
    place.prepare();
    new_key(&place, "key.pem");
    signing(&place, "key.pem", "ledger checkpoint").json();
    let copy = |from: &str, to: &str| {
        let copied = Command::new("cp").args(["-r", from, to]).current_dir(place.path()).status();
        assert!(copied.expect("runs").success());
    };
    copy("store", "older");
    place.json("dataset create d --spine labels.csv --service delay_model");
    signing(&place, "key.pem", "ledger checkpoint").json();
    fs::rename(place.path().join("store"), place.path().join("newest")).expect("renames");
    copy("older", "store");
    let refused = signing(&place, "key.pem", "ledger checkpoint").error();
    assert!(refused.1.contains("older copy"), "{refused:?}");
    // The copy gets other entries with the same numbers.
    for name in ["e", "f", "g"] {
        place.json(&format!("dataset create {name} --spine labels.csv --service delay_model"));
    }
    let refused = signing(&place, "key.pem", "ledger checkpoint").error();
    assert_eq!(refused.0, "corrupt", "{refused:?}");
    fs::remove_dir_all(place.path().join("store")).expect("removes");
    fs::rename(place.path().join("newest"), place.path().join("store")).expect("renames");
    verified(&signing(&place, "key.pem", "ledger checkpoint").json());
}

#[test]
fn a_key_hands_over_to_the_next_one() {
    let place = Place::new();
    place.prepare();
    new_key(&place, "old.pem");
    new_key(&place, "new.pem");
    let old = signing(&place, "old.pem", "ledger checkpoint").json()["verifier"].clone();
    let unknown = signing(&place, "new.pem", "ledger checkpoint").error();
    assert!(unknown.1.contains("replace-key"), "{unknown:?}");
    let replaced = signing(&place, "new.pem,old.pem", "ledger replace-key").json();
    let head = signing(&place, "new.pem", "ledger checkpoint").json();
    verified(&head);
    assert!(head["verifier"] == replaced["verifier"] && head["verifier"] != old, "{head}");
    let key = place.json(&format!("show {}", replaced["record"].as_str().expect("an id")));
    assert!(key["fields"]["signature"].is_string() && !key["fields"]["previous"].is_null(), "{key}");
    new_key(&place, "another.pem");
    assert!(signing(&place, "another.pem", "ledger replace-key").code != Some(0), "the old key is missing");
    let lost = signing(&place, "another.pem", "ledger replace-key --lost").json();
    let key = place.json(&format!("show {}", lost["record"].as_str().expect("an id")));
    assert_eq!(key["fields"]["signature"], Value::Null);
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn a_new_store_names_its_key_in_the_first_record() {
    let place = Place::new();
    new_key(&place, "old.pem");
    new_key(&place, "new.pem");
    place.json("init --signing-key old.pem");
    let first = signing(&place, "old.pem", "ledger checkpoint").json();
    assert_eq!(verified(&first).size, 1, "the key needs no record of its own");
    let replaced = signing(&place, "new.pem,old.pem", "ledger replace-key").json();
    let key = place.json(&format!("show {}", replaced["record"].as_str().expect("an id")));
    assert!(key["fields"]["signature"].is_string(), "{key}");
    let genesis = place.json(&format!("show {}", key["fields"]["previous"]["id"].as_str().expect("an id")));
    let public = genesis["fields"]["signing_key"].as_str().expect("a key");
    let verifier: Verifier = first["verifier"].as_str().expect("a key").parse().expect("a key");
    let digits = hex::encode(verifier.key());
    assert_eq!(public, digits);
    verified(&signing(&place, "new.pem", "ledger checkpoint").json());
    assert_eq!(place.json("verify")["verified"], true);
}

#[test]
fn proofs_lead_to_the_signed_head() {
    let place = Place::new();
    place.prepare();
    new_key(&place, "key.pem");
    let proof = signing(&place, "key.pem", "ledger prove view:weather --receipt weather.cose").json();
    assert_eq!(proof["node"]["title"], "view:flights/weather@v1");
    let text = proof["proof"].as_str().expect("text");
    assert!(text.starts_with("c2sp.org/tlog-proof@v1\nextra "), "{text}");
    assert!(text.contains("\n\nlineate.dev/log/"), "{text}");
    let receipt = fs::read(place.path().join("weather.cose")).expect("was written");
    assert!(receipt.starts_with(&[0xd2, 0x84]), "it is COSE_Sign1");
    let since = signing(&place, "key.pem", "ledger prove --since 1").json();
    assert!(since["old"].as_str().expect("a head").starts_with("1:"), "{since}");
    let beyond = signing(&place, "key.pem", "ledger prove --since 1000").error();
    assert!(beyond.1.contains("outside a log"), "{beyond:?}");
}

#[test]
fn a_server_signs_with_its_key() {
    let place = Place::new();
    place.prepare();
    let unsigned = serve_with(place.path(), &["--data-dir", "store", "--listen", "127.0.0.1:0"]);
    let page = unsigned.get("/ledger/checkpoint").expect("answers");
    assert!(page.status == 404 && page.body.contains("--signing-key"), "{page:?}");
    unsigned.process.stop().expect("ends in order");
    new_key(&place, "key.pem");
    let options = ["--data-dir", "store", "--listen", "127.0.0.1:0", "--signing-key", "key.pem"];
    let serving = serve_with(place.path(), &options);
    let page = serving.get("/ledger/checkpoint").expect("answers");
    let arguments = ["ledger", "checkpoint", "--addr", &serving.address, "--format", "json"];
    let head = run_in(place.path(), &arguments, "").json();
    assert_eq!((page.status, Value::from(page.body)), (200, head["checkpoint"].clone()));
    verified(&head);
}

/// Founds a cluster of three nodes that have the same key.
fn signing_cluster(place: &Place) -> Cluster {
    new_key(place, "key.pem");
    let program = crate::program::path();
    let mut cluster = Cluster::new(program, place.path(), 3).expect("free ports");
    for number in cluster.numbers() {
        // Each node keeps its last signed checkpoint beside its key.
        let directory = place.path().join(format!("keys-{number}"));
        fs::create_dir(&directory).expect("creates");
        fs::copy(place.path().join("key.pem"), directory.join("key.pem")).expect("copies");
        cluster
            .command(number)
            .envs([crate::cluster::STEADY_LEADER])
            .env("LINEATE_SIGNING_KEY", directory.join("key.pem"));
        cluster.start(number).expect("starts");
    }
    ask(place, &cluster.addresses(), "cluster found").json();
    cluster
}

fn ask(place: &Place, address: &str, line: &str) -> Run {
    let arguments: Vec<&str> = line.split(' ').chain(["--addr", address, "--format", "json"]).collect();
    run_in(place.path(), &arguments, "")
}

/// Waits for a node that leads, or for one that does not.
fn node_that(place: &Place, cluster: &Cluster, leads: bool) -> usize {
    let is_wanted = |number: &usize| {
        let status = ask(place, cluster.address(*number), "cluster status");
        status.code == Some(0) && status.json()["log"]["leads"] == leads
    };
    let deadline = Deadline::start();
    loop {
        if let Some(number) = cluster.numbers().find(is_wanted) {
            return number;
        }
        deadline.pause(format!("no node has `leads: {leads}`"));
    }
}

/// Waits until a node signs a checkpoint itself. It covers everything that was acknowledged.
fn signed_by(cluster: &mut Cluster, number: usize) -> String {
    let deadline = Deadline::start();
    loop {
        match cluster.server(number).expect("runs").get("/ledger/checkpoint") {
            Ok(page) if page.status == 200 => return page.body,
            other => deadline.pause(format!("node {number}: {other:?}")),
        }
    }
}

#[test]
fn a_follower_signs_before_the_leader_is_asked_to() {
    let _serial = Serial::acquire();
    let place = Place::new();
    let mut cluster = signing_cluster(&place);
    let follower = node_that(&place, &cluster, false);
    let note = signed_by(&mut cluster, follower);
    let head = ask(&place, &cluster.addresses(), "ledger checkpoint").json();
    verified(&head);
    assert_eq!(head["checkpoint"], note);
}

#[test]
fn a_size_has_one_signed_root_although_leaders_are_killed() {
    let _serial = Serial::acquire();
    let place = Place::new();
    let mut cluster = signing_cluster(&place);
    let addresses = cluster.addresses();
    ask(&place, &addresses, "apply weather.yaml").json();
    let mut note = signed_by(&mut cluster, 1);
    for _ in 0..2 {
        let leader = node_that(&place, &cluster, true);
        assert_eq!(signed_by(&mut cluster, leader), note);
        cluster.kill(leader).expect("did not panic");
        let others: Vec<usize> = cluster.numbers().filter(|number| *number != leader).collect();
        for number in others {
            assert_eq!(signed_by(&mut cluster, number), note, "node {number} after {leader} was killed");
        }
        // The ledger grows without the old leader, and still begins with what that one signed.
        ask(&place, &addresses, "run start job").json();
        let before = Checkpoint::read(&note).expect("a checkpoint");
        let head = ask(&place, &addresses, "ledger checkpoint").json();
        assert!(verified(&head).size > before.size, "{head}");
        let proof = ask(&place, &addresses, &format!("ledger prove --since {}", before.size)).json();
        assert_eq!(proof["old"], format!("{}:{}", before.size, before.root));
        note = head["checkpoint"].as_str().expect("a note").to_owned();
        cluster.start(leader).expect("starts again");
        for number in cluster.numbers() {
            assert_eq!(signed_by(&mut cluster, number), note, "node {number} after {leader} returned");
        }
    }
}
