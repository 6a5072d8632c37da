//! Backups into one directory while the log of the store changes hands: each restores to the rows that the store had.

use std::{fs, path::Path, process::Command};

use lineate_harness::eventually;
use lineate_storage::log::{LogEntry, decode_part, encode_part};
use lineate_types::Hash;
use serde_json::{Value, json};

use super::Three;
use crate::program::{Place, Run, run_in};

const DEFINITIONS: &str = "\
project: p
entities: [{name: u, keys: [{name: k, type: string}]}]
views: [{name: notes, entity: u, event_time: ts, features: [{name: note, type: string}]}]
";
const KEYS: &str = "SELECT k FROM notes__history ORDER BY k";
/// So many rows of [`NOTE_BYTES`] fill more than one part of a copied log.
const PART_ROWS: usize = 18;
const NOTE_BYTES: usize = 1_000_000;

fn rows(prefix: &str, count: usize, note_bytes: usize) -> String {
    let note = "x".repeat(note_bytes);
    (0..count)
        .map(|row| {
            format!("{{\"k\":\"{prefix}{row}\",\"ts\":\"2024-01-01T00:00:00Z\",\"note\":\"{note}\"}}\n")
        })
        .collect()
}

/// Runs a line of arguments, none of which has a blank.
fn run(place: &Place, line: &str, input: &str) -> Run {
    let arguments: Vec<&str> = line.split(' ').chain(["--format", "json"]).collect();
    run_in(place.path(), &arguments, input)
}

/// The keys of all rows. `store` is the option that names it.
fn keys(place: &Place, store: &str) -> String {
    let arguments: Vec<&str> = ["sql", KEYS, "--csv"].into_iter().chain(store.split(' ')).collect();
    run_in(place.path(), &arguments, "").text()
}

fn back_up(place: &Place, store: &str) -> String {
    run(place, &format!("backup backups {store}"), "").json()["backup"].as_str().expect("a name").to_owned()
}

/// Restores the newest backup, and compares it with the store.
fn compare(place: &Place, store: &str, after: &str) {
    run(place, "restore backups --data-dir restored --no-later-erasures", "").json();
    assert_eq!(keys(place, "--data-dir restored"), keys(place, store), "after {after}");
    fs::remove_dir_all(place.path().join("restored")).expect("removes");
}

/// The backups that `backup verify` rejects.
fn rejected(place: &Place) -> Vec<String> {
    let verified = run(place, "backup verify backups", "");
    let report: Value = serde_json::from_str(&verified.stdout).expect("JSON");
    let problems = report["problems"].as_array().expect("problems");
    assert_eq!(verified.code, Some(i32::from(!problems.is_empty())), "{report}");
    problems.iter().map(|problem| problem["backups"][0].as_str().expect("a name").to_owned()).collect()
}

fn blob(hash: &str) -> String {
    let hex = hash.trim_start_matches("b3:");
    format!("backups/blobs/{}/{hex}", &hex[..2])
}

/// The parts of the log of a backup.
fn log_of(place: &Place, backup: &str) -> Vec<Vec<LogEntry>> {
    let manifest = place.read(&format!("backups/backups/{backup}"));
    let hashes = manifest.lines().filter_map(|line| line.strip_prefix("log ")?.split(' ').next());
    let read =
        |hash| decode_part(fs::read(place.path().join(blob(hash))).expect("reads").into()).expect("decodes");
    hashes.map(read).collect()
}

/// Gives a backup another log, with all hashes right.
fn set_log(place: &Place, backup: &str, parts: &[&[LogEntry]]) {
    let path = format!("backups/backups/{backup}");
    let mut log = String::new();
    for part in parts.iter().map(|entries| encode_part(entries)) {
        let hash = Hash::of(&part).to_string();
        let file = place.path().join(blob(&hash));
        fs::create_dir_all(file.parent().expect("a directory")).expect("is made");
        fs::write(file, &part).expect("writes");
        log.push_str(&format!("log {hash} {}\n", part.len()));
    }
    let mut text = String::new();
    for line in place.read(&path).lines().filter(|line| !line.starts_with("hash ")) {
        let kept = if line.starts_with("log ") { std::mem::take(&mut log) } else { format!("{line}\n") };
        text.push_str(&kept);
    }
    place.write(&path, &format!("{text}hash {}\n", Hash::of(text.as_bytes())));
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-r").args([from, to]).status().expect("runs").success());
}

#[test]
fn a_backup_has_the_rows_of_the_store_after_a_failover_and_a_recovery() {
    let mut three = Three::founded();
    three.place.write("notes.yaml", DEFINITIONS);
    three.run(&["apply", "notes.yaml"]).json();
    let store = format!("--addr {}", three.cluster.addresses());
    let push = |three: &Three, rows: &str| run(&three.place, &format!("push notes {store}"), rows).json();
    push(&three, &rows("all", 3, 1));
    back_up(&three.place, &store);
    // Any node can make the next backup, plan a load, and fill values.
    three.place.write("none.ndjson", &rows("none", 2, 1));
    for number in three.cluster.numbers() {
        eventually!(three.cluster.data_dir(number).join("kept/MARK").exists(), "node {number} keeps nothing");
        let on_node = |line: &str| {
            run(&three.place, &format!("{line} --addr {}", three.cluster.address(number)), "").json()
        };
        assert_eq!(on_node("ingest notes none.ndjson --plan")["views"][0]["new_entities"], 2);
        assert_eq!(on_node("fill notes --values none.ndjson")["unmatched"], 2);
    }

    let survivor = three.leader();
    three.wait_for_rows(survivor, 3);
    three.cluster.kill(survivor).expect("did not panic");
    three.leader();
    push(&three, &rows("lost", PART_ROWS, NOTE_BYTES));
    let lost = back_up(&three.place, &store);
    compare(&three.place, &store, "a failover");

    for number in three.cluster.numbers().filter(|number| *number != survivor) {
        three.cluster.kill(number).expect("did not panic");
    }
    let directory = three.cluster.data_dir(survivor).display().to_string();
    run_in(three.place.path(), &["cluster", "recover", "--data-dir", &directory, "--yes"], "").text();
    three.cluster.start(survivor).expect("starts");
    three.wait_until_ready(survivor);
    let store = format!("--addr {}", three.cluster.address(survivor));
    let (place, lost) = (&three.place, log_of(&three.place, &lost));
    assert!(lost.len() > 1, "the lost log has a complete part");
    // The new log becomes as long as the lost one.
    for number in 0..lost.concat().len() / 2 {
        run(place, &format!("push notes {store}"), &rows(&format!("new{number}-"), 1, 1)).json();
    }
    let recovered = back_up(place, &store);
    assert!(log_of(place, &recovered).concat().len() >= lost.concat().len());
    compare(place, &store, "a recovery");
    assert_eq!(rejected(place), [""; 0]);
}

#[test]
fn a_backup_copies_only_the_parts_of_the_log_that_the_directory_lacks() {
    let place = Place::new();
    place.write("notes.yaml", DEFINITIONS);
    place.json("apply notes.yaml");
    run(&place, "push notes --data-dir store", &rows("a", PART_ROWS, NOTE_BYTES)).json();
    let first = log_of(&place, &back_up(&place, "--data-dir store"));
    assert!(first.len() > 1, "the log has a complete part");
    let copied = run(&place, "backup backups --data-dir store", "").json()["copied_bytes"].as_u64();
    let all: usize = first.iter().map(|part| encode_part(part).len()).sum();
    assert!(copied < Some((all - encode_part(&first[0]).len() / 2) as u64), "{copied:?} of {all}");
}

#[test]
fn a_backup_with_parts_of_two_logs_is_rejected_and_not_inherited() {
    let place = Place::new();
    place.write("notes.yaml", DEFINITIONS);
    place.json("apply notes.yaml");
    copy(&place.path().join("store"), &place.path().join("copy"));
    // Both go through the same terms.
    let [one, other] = [("store", 2), ("copy", 3)].map(|(store, pushes)| {
        for number in 0..pushes {
            run(&place, &format!("push notes --data-dir {store}"), &rows(&format!("{store}{number}-"), 1, 1))
                .json();
        }
        back_up(&place, &format!("--data-dir {store}"))
    });
    let (ours, theirs) = (log_of(&place, &one).concat(), log_of(&place, &other).concat());
    let fork = ours.iter().zip(&theirs).position(|(ours, theirs)| ours != theirs).expect("they differ");
    let restore = "restore backups --data-dir restored --no-later-erasures";

    // Each backup has its own log, wherever its parts end.
    for end in 1..ours.len() {
        set_log(&place, &one, &[&ours[..end], &ours[end..]]);
        set_log(&place, &other, &[&theirs[..end], &theirs[end..]]);
        assert_eq!(rejected(&place), [""; 0], "parts end at {end}");
    }
    compare(&place, "--data-dir copy", "a copy");

    // The later one has the first part of the earlier one. It ends with the first command after the fork.
    let is_command = |entry: &LogEntry| entry.payload.ends_with(&[1, 2]);
    let end = fork + ours[fork..].iter().position(is_command).expect("a command") + 1;
    set_log(&place, &one, &[&ours[..end], &ours[end..]]);
    set_log(&place, &other, &[&ours[..end], &theirs[end..]]);
    assert_eq!(rejected(&place), [other.as_str()]);
    let (kind, message) = run(&place, restore, "").error();
    assert!(kind == "corrupt" && message.contains("two different logs"), "{message}");
    assert_eq!(run(&place, "--data-dir restored verify", "").error().0, "not_found");

    for store in ["--data-dir copy", "--data-dir store"] {
        back_up(&place, store);
        compare(&place, store, "a damaged backup");
    }
    assert_eq!(rejected(&place), [other.as_str()]);
    assert_eq!(run(&place, "backup prune backups --keep 2", "").json()["removed"], json!([one, other]));
    assert_eq!(rejected(&place), [""; 0]);
}

#[test]
fn a_log_that_leads_to_another_ledger_is_not_restored() {
    let place = Place::new();
    place.write("notes.yaml", DEFINITIONS);
    place.json("apply notes.yaml");
    copy(&place.path().join("store"), &place.path().join("copy"));
    let [one, other] = ["store", "copy"].map(|store| {
        place.write("rows.ndjson", &rows(store, 1, 1));
        run(&place, &format!("ingest notes rows.ndjson --data-dir {store}"), "").json();
        back_up(&place, &format!("--data-dir {store}"))
    });
    set_log(&place, &other, &[&log_of(&place, &one).concat()]);
    let (kind, message) = run(&place, "restore backups --data-dir restored --no-later-erasures", "").error();
    assert!(kind == "corrupt" && message.contains("another ledger"), "{message}");
}
