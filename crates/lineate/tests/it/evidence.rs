//! `lineate evidence`: an archive that proves without the store what a node was made from.

use std::fs;

use crate::program::Place;

/// A store with a model that was trained, approved and evaluated.
fn prepared() -> Place {
    let place = Place::new();
    place.prepare();
    place.json("dataset create d --spine labels.csv --service delay_model");
    place.json("model register m --dataset d --code zq-revision --param seed=zq-seed");
    place.json("approve model:m --note zq-approval");
    place
}

fn archive(place: &Place, line: &str) -> Vec<u8> {
    place.json(format!("evidence model:m --force --output m.zip {line}").trim_end());
    fs::read(place.path().join("m.zip")).expect("reads")
}

fn has(archive: &[u8], text: &str) -> bool {
    archive.windows(text.len()).any(|part| part == text.as_bytes())
}

#[test]
fn the_same_ledger_makes_the_same_archive() {
    let place = prepared();
    let first = archive(&place, "");
    assert_eq!(archive(&place, ""), first);
    for text in ["index.html", "verify.py", "cyclonedx.json", "zq-revision", "zq-seed", "zq-approval"] {
        assert!(has(&first, text), "{text}");
    }
    place.json("approve model:m --note again");
    assert_ne!(archive(&place, ""), first, "it has one more approval");
}

#[test]
fn texts_are_left_out_if_they_were_erased_or_nobody_wants_them() {
    let place = prepared();
    let without = archive(&place, "--without-texts");
    assert!(["zq-revision", "zq-seed", "zq-approval"].iter().all(|text| !has(&without, text)));
    place.json("erase model:m --what code --yes");
    let erased = archive(&place, "");
    assert!(!has(&erased, "zq-revision") && has(&erased, "zq-approval"));
}

#[test]
fn a_certificate_has_the_data_and_what_checks_it() {
    let place = prepared();
    let certified = place.json("dataset certify d --output d");
    assert_eq!((certified["dataset"].as_str(), certified["rows"].as_u64()), (Some("flights/d@v1"), Some(4)));
    for file in
        ["evidence.cbor", "rows.parquet", "verify.py", "leaks.py", "hashes.py", "views/weather@v1.parquet"]
    {
        assert!(place.path().join("d").join(file).is_file(), "{file}");
    }
    assert!(place.read("d/README.txt").contains("leaks.py"));
    let text = place.embedded(&["dataset", "certify", "d", "--output", "e"]).text();
    assert!(text.contains("not whether these times are true"), "{text}");
    assert!(text.contains("python e/leaks.py") && text.contains("pip install blake3 cbor2"), "{text}");
    let again = place.embedded(&["dataset", "certify", "d", "--output", "d", "--format", "json"]);
    assert!(again.error().1.contains("name a new directory"));
}

#[test]
fn a_file_that_is_there_is_kept() {
    let place = prepared();
    place.write("m.zip", "mine");
    let refused = place.embedded(&["evidence", "model:m", "--output", "m.zip", "--format", "json"]);
    assert_eq!((refused.error().0.as_str(), place.read("m.zip").as_str()), ("already_exists", "mine"));
    let unknown = place.embedded(&["evidence", "model:n", "--output", "n.zip", "--format", "json"]);
    assert_eq!(unknown.error().0, "not_found");
    assert!(!place.path().join("n.zip").exists());
}

#[test]
fn an_archive_without_a_signature_is_pointed_out() {
    let text = prepared().embedded(&["evidence", "model:m", "--output", "m.zip"]).text();
    assert!(text.contains("not signed"), "{text}");
}

#[test]
fn trace_show_and_evidence_say_that_a_model_was_removed() {
    let place = prepared();
    let commands: [&[&str]; 3] = [
        &["trace", "model:m@v1"],
        &["show", "model:m@v1"],
        &["evidence", "model:m@v1", "--force", "--output", "m.zip"],
    ];
    let say_removed = || {
        commands.map(|command| {
            place.embedded(command).text().lines().take(2).any(|line| line.contains("removed"))
        })
    };
    assert_eq!(say_removed(), [false; 3]);
    place.json("remove model:m --yes");
    assert_eq!(say_removed(), [true; 3]);
}
