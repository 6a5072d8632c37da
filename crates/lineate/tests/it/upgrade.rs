//! `lineate upgrade`, on the fixture of format 2: a store of three shards whose server was killed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex},
};

use lineate_harness::Tmpfs;
use lineate_types::Hash;
use lineate_upgrade::{OnProgress, Progress};
use serde_json::Value;

use crate::{
    program::{serve, spawn_in},
    released::{EMBEDDED, Fixture},
};

/// The hash of each file below a directory.
type Contents = BTreeMap<PathBuf, Hash>;

fn files(directory: &Path) -> Vec<PathBuf> {
    let children = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    children.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn contents(directory: &Path) -> Contents {
    let hashed = |path: PathBuf| {
        (path.strip_prefix(directory).expect("below").to_owned(), Hash::of(&fs::read(&path).expect("reads")))
    };
    files(directory).into_iter().map(hashed).collect()
}

/// Copies a directory. Files that are deleted meanwhile are left out.
fn copy(from: &Path, to: &Path) {
    Command::new("cp").arg("-RT").args([from, to]).output().expect("runs cp");
}

fn old_blob(fixture: &Fixture, start: &[u8]) -> PathBuf {
    let mut blobs = files(&fixture.path("store/blobs")).into_iter();
    blobs.find(|blob| fs::read(blob).expect("reads").starts_with(start)).expect("there is such a blob")
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).expect("reads");
    bytes[offset] ^= 1;
    fs::write(path, bytes).expect("writes");
}

/// Checks that a store has the rows and the training sets of the fixture.
fn check_upgraded(fixture: &Fixture, target: &str) {
    assert_eq!(fixture.json(target, "verify model:shop/churn@staging")["verified"], true);
}

/// Checks that the upgrade fails for a reason, and changes nothing.
fn check_refused(fixture: &Fixture, store: &Path, kind: &str, reason: &str) {
    let before = contents(store);
    let (found, message) = fixture.run(&format!("--data-dir {}", store.display()), "upgrade", "").error();
    assert!(found == kind && message.contains(reason), "{found}: {message}");
    assert_eq!(contents(store), before);
    assert!(!store.join("upgrading").exists() && !store.with_extension("format-2").exists());
}

/// The edges of a trace, between what its nodes say. Seals are joined by the upgrade, so only their kind counts.
fn edges(trace: &Value) -> BTreeSet<String> {
    let described = |id: &Value| {
        let mut nodes = trace["nodes"].as_array().expect("nodes").iter();
        let node = nodes.find(|node| node["id"] == *id).expect("a node");
        match node["kind"].as_str() {
            Some("seal") => "seal".to_owned(),
            Some("agent") => format!("{} {}", node["id"], node["note"]),
            _ => format!("{} {} {} {}", node["title"], node["commit_time"], node["rows"], node["note"]),
        }
    };
    let edges = trace["edges"].as_array().expect("edges").iter();
    let edges =
        edges.map(|edge| format!("{} {} {}", described(&edge["from"]), edge["role"], described(&edge["to"])));
    // Format 2 did not attribute streamed rows.
    edges.filter(|edge| !edge.starts_with("seal \"was_attributed_to\"")).collect()
}

/// A trace without the edges that no record states, and without the records that only these lead to. Format 2 did not follow them.
fn without_inferred(mut trace: Value, is_down: bool) -> Value {
    let (near, far) = if is_down { ("to", "from") } else { ("from", "to") };
    let mut reached = vec![trace["start"].clone()];
    let mut left = trace["edges"].as_array().expect("edges").clone();
    let mut kept = Vec::new();
    while let Some(place) =
        left.iter().position(|edge| edge["link"] != edge["from"] && reached.contains(&edge[near]))
    {
        reached.push(left[place][far].clone());
        kept.push(left.remove(place));
    }
    trace["edges"] = kept.into();
    trace
}

#[test]
fn upgraded_store_answers_as_the_old_release_did() {
    let fixture = Fixture::of(2);
    let (said, before) = (fixture.said("store"), contents(&fixture.path("store")));
    for line in ["show", "init", "serve --listen 127.0.0.1:0"] {
        let (_, message) = fixture.run(EMBEDDED, line, "").error();
        assert!(message.contains("`lineate upgrade --data-dir store`"), "{line}: {message}");
    }

    let report = fixture.place.embedded(&["upgrade"]).text();
    assert!(
        report.contains("store.format-2") && report.contains("`lineate erase` does not reach it"),
        "{report}"
    );
    assert_eq!(contents(&fixture.path("store.format-2")), before);
    fixture.check_erased("store");
    let upgraded = contents(&fixture.path("store"));
    assert_eq!(fixture.json(EMBEDDED, "upgrade")["upgraded"], false);
    assert_eq!(contents(&fixture.path("store")), upgraded);

    let server = serve(fixture.place.path());
    assert_eq!(fixture.json(EMBEDDED, "upgrade")["upgraded"], false);
    let target = format!("--addr {}", server.address);
    let mut of_each_kind = BTreeMap::new();
    for (line, old) in said["traces"].as_object().expect("traces") {
        let (old_edges, new_edges) =
            (edges(old), edges(&without_inferred(fixture.json(&target, line), line.ends_with("--down"))));
        // Rows that were unsealed have a seal now.
        let is_expected = |edge: &String| old_edges.contains(edge) || edge.starts_with("seal ");
        assert!(
            !old_edges.is_empty() && old_edges.is_subset(&new_edges),
            "{line}: {old_edges:#?} {new_edges:#?}"
        );
        assert!(new_edges.iter().all(is_expected), "{line}: {old_edges:#?} {new_edges:#?}");
        of_each_kind.extend(
            old["nodes"].as_array().expect("nodes").iter().map(|node| (node["kind"].to_string(), node)),
        );
    }
    assert!(of_each_kind.len() >= 12, "{:?}", of_each_kind.keys());
    for (old, length) in of_each_kind.into_values().zip([67, 15].into_iter().cycle()) {
        let id = &old["id"].as_str().expect("an id")[..length];
        let field = if old["kind"] == "seal" { "kind" } else { "title" };
        assert_eq!(fixture.json(&target, &format!("show {id}"))[field], old[field]);
    }
    let file = &fixture.json(&target, "model list --all")["models"][0]["files"][0];
    assert_eq!(file["blake3"], said["models"][0]["artifact"]["hash"]);
    fixture.check_answers("store", &target);
    fixture.check_use(&target);
}

#[test]
fn genesis_names_the_old_ledger() {
    let fixture = Fixture::of(2);
    let converted = &fixture.json(EMBEDDED, "upgrade")["converted"];
    let query = ["sql", "SELECT id FROM system.lineage_nodes WHERE kind = 'genesis'", "--format", "json"];
    let genesis = fixture.place.embedded(&query).json();
    let shown = fixture.json(EMBEDDED, &format!("show {}", genesis["id"].as_str().expect("an id")));
    let (said, previous) = (fixture.said("store"), &shown["fields"]["previous"]);
    let old = &said["traces"]["trace model:shop/churn@staging"];
    assert_eq!((&previous["size"], &previous["root"]), (&old["size"], &old["root"]));
    assert_eq!(previous["identity"], converted["upgraded_from"].as_str().expect("an id").replace('-', ""));
}

#[test]
fn store_without_its_kv_is_upgraded_through_a_link() {
    let fixture = Fixture::of(2);
    fs::remove_dir_all(fixture.path("store/kv")).expect("removes");
    fixture.place.write("store/notes.txt", "mine");
    fixture.place.write("store.format-2", "taken");
    symlink("store", fixture.path("link")).expect("links");
    let original = fixture.json("--data-dir link", "upgrade")["original"].clone();
    assert!(original.as_str().expect("a path").ends_with("/store.format-2.2"), "{original}");
    assert!(fixture.path("link").is_symlink());
    assert_eq!(fixture.place.read("store/notes.txt") + &fixture.place.read("store.format-2"), "minetaken");
    check_upgraded(&fixture, "--data-dir link");
    // Erasing rows needs seals whose commit times do not overlap.
    let planned = fixture.json(EMBEDDED, "erase --entity customer=7 --plan");
    let erased = fixture.json(EMBEDDED, "erase --entity customer=7 --order request --yes");
    assert!(planned["rows"].as_u64() > Some(0));
    assert_eq!(erased["rows"], planned["rows"]);
}

/// A killed process leaves the files as they are at that moment. So a copy that is taken between two steps is what a kill there leaves.
#[tokio::test(flavor = "multi_thread")]
async fn upgrade_is_completed_after_a_kill_at_any_step() {
    let fixture = Fixture::of(2);
    let (store, before) = (fixture.path("store"), contents(&fixture.path("store")));
    let copies = tempfile::tempdir().expect("temporary directory");
    let steps: Arc<Mutex<Vec<&str>>> = Arc::default();
    let (from, into, seen) = (fixture.place.path().to_owned(), copies.path().to_owned(), steps.clone());
    let on_progress: OnProgress = Arc::new(move |Progress { phase, .. }| {
        let mut seen = seen.lock().expect("locks");
        let is_preparing = ["copying files", "hashing blobs"].contains(&phase) && !seen.contains(&phase);
        if is_preparing || phase.starts_with("switching") {
            copy(&from, &into.join(seen.len().to_string()));
            seen.push(phase);
        }
    });
    lineate_upgrade::upgrade(&store, on_progress).await.expect("upgrades");

    let (steps, upgraded) = (steps.lock().expect("locks").clone(), contents(&store));
    assert!(steps.len() >= 16, "{steps:?}");
    let mut refusals = BTreeSet::new();
    for (number, phase) in steps.iter().enumerate() {
        let killed = copies.path().join(number.to_string());
        let (store, target) = (killed.join("store"), format!("--data-dir {}/store", killed.display()));
        assert!(store.join("upgrading/new").exists(), "step {number} is not in the middle");
        if number + 1 < steps.len() {
            let (_, message) = fixture.run(&target, "init", "").error();
            assert!(message.contains("lineate upgrade"), "step {number}: {message}");
            refusals.insert(message.contains("interrupted"));
        }
        assert_eq!(fixture.json(&target, "upgrade")["upgraded"], true, "step {number}");
        assert_eq!(contents(&killed.join("store.format-2")), before, "step {number}");
        assert!(!store.join("upgrading").exists(), "step {number}");
        match phase.starts_with("switching") {
            true => assert_eq!(contents(&store), upgraded, "step {number}"),
            false => check_upgraded(&fixture, &target),
        }
    }
    assert_eq!(refusals.len(), 2);
    check_upgraded(&fixture, EMBEDDED);
}

#[test]
fn running_upgrade_excludes_others_and_can_be_killed() {
    let fixture = Fixture::of(2);
    let (before, artifact) = (contents(&fixture.path("store")), old_blob(&fixture, b"weights"));
    // Opening a named pipe blocks, so the upgrade cannot get beyond this file.
    fs::rename(&artifact, fixture.path("artifact")).expect("moves");
    assert!(Command::new("mkfifo").arg(&artifact).status().expect("runs mkfifo").success());
    let mut upgrade = spawn_in(fixture.place.path(), &["upgrade", "--data-dir", "store"]);
    upgrade.wait_until(|_| files(&fixture.path("store/upgrading/new/blobs")).pop()).expect("writes files");
    assert!(fixture.run(EMBEDDED, "upgrade", "").error().1.contains("in use"));
    upgrade.kill().expect("kills");
    fs::rename(fixture.path("artifact"), &artifact).expect("moves");
    assert!(fixture.path("store/upgrading/new/FORMAT").exists());
    assert_eq!(fixture.json(EMBEDDED, "upgrade")["upgraded"], true);
    assert_eq!(contents(&fixture.path("store.format-2")), before);
}

#[test]
fn locked_or_damaged_store_is_refused_and_unchanged() {
    let fixture = Fixture::of(2);
    let store = fixture.path("store");
    let lock = File::open(store.join("LOCK")).expect("opens");
    lock.lock().expect("locks");
    check_refused(&fixture, &store, "unavailable", "in use");
    lock.unlock().expect("unlocks");

    let log = files(&store.join("log")).into_iter().min().expect("a file");
    let damages = [
        (log, 600, "raft log"),
        (old_blob(&fixture, b"weights"), 0, "another hash"),
        (store.join("sealed/texts-000001"), 100, "texts are missing or damaged"),
    ];
    for (file, offset, reason) in damages {
        flip(&file, offset);
        check_refused(&fixture, &store, "corrupt", reason);
        flip(&file, offset);
    }
    assert_eq!(fixture.run("--data-dir missing", "upgrade", "").error().0, "not_found");
    assert!(!fixture.path("missing").exists());
}

#[test]
fn mount_point_is_upgraded_once_it_has_room() {
    // Not `eprintln`, because the test harness captures it.
    let skip = |cause| writeln!(io::stderr(), "skip[no-tmpfs]: no tmpfs can be mounted: {cause}");
    let Ok(disk) = Tmpfs::mount(256 << 20).map_err(skip) else { return };
    let fixture = Fixture::of(2);
    copy(&fixture.path("store"), disk.path());
    let before = contents(disk.path());
    let target = format!("--data-dir {}", disk.path().display());
    disk.fill().expect("fills");
    let (kind, message) = fixture.run(&target, "upgrade", "").error();
    assert!(kind == "resource_exhausted" && message.contains("nothing was changed"), "{kind}: {message}");
    disk.free().expect("frees");
    let mut after = contents(disk.path());
    after.remove(Path::new("filler"));
    assert_eq!(after, before);

    fixture.json(&target, "upgrade");
    assert_eq!(contents(&disk.path().join("format-2")), before);
    check_upgraded(&fixture, &target);
}
