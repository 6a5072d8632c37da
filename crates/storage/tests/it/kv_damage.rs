//! Interrupted, truncated and damaged files of the key-value store. It opens with the applied batches, or is
//! quarantined.

use std::{fs, os::unix::fs::FileExt, path::Path};

use lineate_storage::{
    Error, SeededRng,
    kv::{KvBatch, OrderedKv, SledKv},
};

use crate::{
    kv_conformance::{put, scan, small_options},
    kv_model::strays,
};

/// The batch with this number: a counter, a new row, and a value that is replaced by every batch.
fn batch(number: u64) -> KvBatch {
    let mut batch = KvBatch::new();
    let bytes = number.to_be_bytes();
    batch.put(*b"\x00applied", bytes).put([&b"row"[..], &bytes].concat(), vec![number as u8; 500]);
    batch.put(*b"latest", vec![number as u8; if number.is_multiple_of(7) { 60_000 } else { 50 }]);
    batch
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("makes");
    for entry in fs::read_dir(from).expect("lists") {
        let entry = entry.expect("lists");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("copies");
        }
    }
}

/// Returns the number of batches in a store, and checks that they are a prefix.
fn applied(kv: &dyn OrderedKv) -> u64 {
    let Some(bytes) = kv.get("group", b"\x00applied").expect("reads") else {
        assert_eq!(scan(kv, "group", b""), []);
        return 0;
    };
    let last = u64::from_be_bytes(bytes.try_into().expect("a number"));
    let rows = scan(kv, "group", b"row");
    assert_eq!(rows.len() as u64, last);
    for (number, (key, value)) in (1_u64..).zip(rows) {
        assert_eq!(key, [&b"row"[..], &number.to_be_bytes()].concat());
        assert_eq!(value, vec![number as u8; 500]);
    }
    let latest = kv.get("group", b"latest").expect("reads").expect("is there");
    assert_eq!(latest, vec![last as u8; if last.is_multiple_of(7) { 60_000 } else { 50 }]);
    last
}

#[test]
fn killed_process_leaves_a_prefix_with_all_synced_batches() {
    let directory = tempfile::tempdir().expect("a directory");
    let (live, image) = (directory.path().join("kv"), directory.path().join("image"));
    let kv = SledKv::open(&live, &small_options()).expect("opens");
    let mut synced = 0;
    for number in 1..=60 {
        kv.apply("group", batch(number)).expect("applies");
        if number % 10 == 0 {
            kv.sync().expect("syncs");
            synced = number;
        }
        // Right after a sync, and a few batches later.
        if number % 10 == 0 || number % 12 == 5 {
            copy(&live, &image);
            let (found, report) = SledKv::open_or_quarantine(&image, &small_options()).expect("opens");
            assert_eq!(report.quarantined, None, "{:?}", report.reason);
            let found = applied(&found);
            assert!((synced..=number).contains(&found), "{found} of {number}, {synced} synced");
            fs::remove_dir_all(&image).expect("removes");
        }
    }
}

#[test]
fn store_opens_after_an_interrupted_snapshot() {
    let directory = tempfile::tempdir().expect("a directory");
    let kv = SledKv::open(directory.path(), &small_options()).expect("opens");
    kv.apply("group", batch(1)).expect("applies");
    kv.sync().expect("syncs");
    drop(kv);
    fs::write(directory.path().join("snap.0000000000000FFF.generating"), b"half").expect("writes");
    let (kv, report) = SledKv::open_or_quarantine(directory.path(), &small_options()).expect("opens");
    assert_eq!(report.quarantined, None, "{:?}", report.reason);
    assert_eq!(applied(&kv), 1);
}

#[test]
fn damaged_files_open_with_all_synced_data_or_are_quarantined() {
    let directory = tempfile::tempdir().expect("a directory");
    let good = directory.path().join("good");
    let kv = SledKv::open(&good, &small_options()).expect("opens");
    for number in 1..=40 {
        kv.apply("group", batch(number)).expect("applies");
    }
    kv.sync().expect("syncs");
    drop(kv);
    let length = fs::metadata(good.join("db")).expect("is there").len();
    let written = {
        let bytes = fs::read(good.join("db")).expect("reads");
        bytes.iter().rposition(|byte| *byte != 0).expect("holds data") as u64
    };
    let (mut seed, mut quarantined) = (SeededRng::new(5), 0);
    for attempt in 0..40 {
        let parent = directory.path().join(format!("attempt-{attempt}"));
        let image = parent.join("kv");
        copy(&good, &image);
        let mut bytes = fs::read(image.join("db")).expect("reads");
        match attempt % 4 {
            0 => bytes.truncate(seed.below(length) as usize),
            1 => bytes.truncate(seed.below(written) as usize),
            _ => bytes[seed.below(written) as usize] ^= 1 << seed.below(8),
        }
        fs::write(image.join("db"), bytes).expect("writes");
        let (kv, report) = SledKv::open_or_quarantine(&image, &small_options()).expect("opens either way");
        let found = applied(&kv);
        match report.quarantined {
            None => assert_eq!(found, 40, "everything was synced"),
            Some(moved) => {
                assert_eq!((moved, found), (parent.join("quarantine-1"), 0));
                quarantined += 1;
            }
        }
        kv.apply("group", batch(found + 1)).expect("the store is usable");
        drop(kv);
        fs::remove_dir_all(&parent).expect("removes");
    }
    assert!(quarantined >= 20, "damage must be detected: {quarantined} of 40");
}

#[test]
fn verify_files_detects_damage_without_false_alarms() {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, scratch) = (directory.path().join("kv"), directory.path().join("scratch"));
    let kv = SledKv::open(&path, &small_options()).expect("opens");
    assert_eq!(kv.verify_files(&scratch).expect("is whole"), 0);
    std::thread::scope(|scope| {
        let writer =
            scope.spawn(|| (1..=200).for_each(|number| kv.apply("group", batch(number)).expect("applies")));
        while !writer.is_finished() {
            kv.verify_files(&scratch).expect("is whole");
        }
    });
    assert!(kv.verify_files(&scratch).expect("is whole") > 200);
    let file = fs::File::options().read(true).write(true).open(path.join("db")).expect("opens");
    let bytes = fs::read(path.join("db")).expect("reads");
    let written = bytes.iter().rposition(|byte| *byte != 0).expect("holds data");
    let mut detected = 0;
    for start in (0..written).step_by(written / 10) {
        let end = (start + 4_096).min(bytes.len());
        file.write_all_at(&vec![0; end - start], start as u64).expect("damages");
        match kv.verify_files(&scratch) {
            Err(Error::Corrupt { .. }) => detected += 1,
            // Data that has been replaced is not read.
            other => assert!(other.is_ok(), "{other:?}"),
        }
        assert!(!scratch.exists());
        file.write_all_at(&bytes[start..end], start as u64).expect("repairs");
    }
    assert!(detected > 0, "damage must be detected");
    kv.verify_files(&scratch).expect("is whole again");
    assert_eq!(applied(&kv), 200);
}

#[test]
fn second_quarantine_has_a_new_name() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("kv");
    for number in 1..=2 {
        drop(SledKv::open(&path, &small_options()).expect("opens"));
        fs::write(path.join("conf"), b"not a configuration").expect("writes");
        let (kv, report) = SledKv::open_or_quarantine(&path, &small_options()).expect("opens");
        assert_eq!(report.quarantined, Some(directory.path().join(format!("quarantine-{number}"))));
        assert!(report.reason.is_some_and(|reason| !reason.is_empty()));
        kv.apply("group", put(b"a", b"b")).expect("applies");
    }
}

#[test]
fn no_page_leaves_the_log_even_with_the_largest_keys_and_values() {
    let directory = tempfile::tempdir().expect("a directory");
    let kv = SledKv::open(directory.path(), &small_options()).expect("opens");
    let mut seed = SeededRng::new(9);
    for round in 0_u32..12 {
        let mut batch = KvBatch::new();
        for _ in 0..60 {
            let number = seed.below(100_000).to_be_bytes();
            // The keys only differ at the end, so the index cannot shorten them.
            let key = [&vec![b'k'; 6 * 1024 - 8][..], &number].concat();
            batch.put(key, vec![round as u8; 48 * 1024]);
        }
        kv.apply("group", batch).expect("applies");
        kv.sync().expect("syncs");
        assert_eq!(strays(directory.path()), 0, "round {round}");
    }
    let mut count = 0;
    kv.scan("group", b"", &mut |_, _| {
        count += 1;
        Ok(())
    })
    .expect("scans");
    assert!(count > 600);
}

#[test]
fn second_instance_is_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let kv = SledKv::open(directory.path(), &small_options()).expect("opens");
    let second = SledKv::open(directory.path(), &small_options());
    assert!(matches!(second, Err(Error::Locked { .. })), "{second:?}");
    drop(kv);
    assert!(SledKv::open(directory.path(), &small_options()).is_ok());
}

/// With several segments, sled does not return to an older state. It opens with missing and stale pages.
#[test]
fn damage_in_old_segments_is_harmless_or_quarantined() {
    let directory = tempfile::tempdir().expect("a directory");
    let good = directory.path().join("good");
    let kv = SledKv::open(&good, &small_options()).expect("opens");
    for number in 1..=160_u64 {
        let mut batch = batch(number);
        for key in (0..20).map(|row| (number * 20 + row) % 1_500) {
            batch.put([&b"bulk"[..], &key.to_be_bytes()].concat(), vec![number as u8; 4_000]);
        }
        kv.apply("group", batch).expect("applies");
    }
    kv.sync().expect("syncs");
    let expected = scan(&kv, "group", b"");
    drop(kv);
    let length = fs::metadata(good.join("db")).expect("is there").len();
    assert!(length > 2 * 8 * 1024 * 1024, "several segments");
    let (mut seed, mut quarantined) = (SeededRng::new(11), 0);
    for attempt in 0..16 {
        let parent = directory.path().join(format!("attempt-{attempt}"));
        let image = parent.join("kv");
        copy(&good, &image);
        let mut bytes = fs::read(image.join("db")).expect("reads");
        let start = seed.below(length) as usize;
        if attempt % 2 == 0 {
            bytes[start] ^= 1 << seed.below(8);
        } else {
            let end = (start + 4_096).min(bytes.len());
            bytes[start..end].fill(0);
        }
        fs::write(image.join("db"), bytes).expect("writes");
        let (kv, report) = SledKv::open_or_quarantine(&image, &small_options()).expect("opens either way");
        match report.quarantined {
            None => assert!(scan(&kv, "group", b"") == expected, "byte {start}"),
            Some(_) => quarantined += 1,
        }
        drop(kv);
        fs::remove_dir_all(&parent).expect("removes");
    }
    assert!(quarantined > 0);
}

/// The same, but deterministic: a missing, a stale, an extra and a damaged pair are written directly to sled.
#[test]
fn store_with_a_missing_stale_or_extra_pair_is_quarantined() {
    type Tamper = fn(&sled::Tree, &[u8]);
    fn flip(tree: &sled::Tree, byte: usize) {
        let mut stored = tree.get(b"\x01a").expect("reads").expect("is there").to_vec();
        stored[byte] ^= 2;
        tree.insert(b"\x01a", stored).expect("puts");
    }
    let tampers: [(&str, Tamper); 5] = [
        ("a damaged version", |tree, _| flip(tree, 0)),
        ("a damaged payload", |tree, _| flip(tree, 6)),
        ("a hole", |tree, _| assert!(tree.remove(b"\x01a").expect("removes").is_some())),
        ("a stale value", |tree, stale| assert!(tree.insert(b"\x01a", stale).expect("puts").is_some())),
        ("a pair too many", |tree, stale| assert!(tree.insert(b"\x01c", stale).expect("puts").is_none())),
    ];
    for (what, tamper) in tampers {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("kv");
        // The previous instance may not have released its lock yet.
        let raw = || {
            let config = sled::Config::new().path(&path).segment_size(8 * 1024 * 1024).flush_every_ms(None);
            let db = (0..1_000).find_map(|_| config.open().ok()).expect("opens");
            db.open_tree("group").expect("opens")
        };
        let reopen = || SledKv::open_or_quarantine(&path, &small_options()).expect("opens").1;
        let kv = SledKv::open(&path, &small_options()).expect("opens");
        kv.apply("group", put(b"a", b"old")).expect("applies");
        kv.sync().expect("syncs");
        drop(kv);
        let stale = raw().get(b"\x01a").expect("reads").expect("is there").to_vec();
        let kv = SledKv::open(&path, &small_options()).expect("opens");
        kv.apply("group", put(b"a", b"new")).expect("applies");
        kv.apply("group", put(b"b", b"new")).expect("applies");
        kv.sync().expect("syncs");
        drop(kv);
        assert_eq!(reopen().quarantined, None, "as it was left it verifies");
        let tree = raw();
        tamper(&tree, &stale);
        tree.flush().expect("flushes");
        drop(tree);
        // A reader can get a stale value, fail, or panic. None of this may be seen.
        let read = |kv: &dyn OrderedKv| kv.get("group", b"a").expect("reads").expect("is there");
        let (kv, report, value) = SledKv::open_and_read(&path, &small_options(), read).expect("opens");
        let reason = report.reason.unwrap_or_default();
        assert!(reason.contains("does not match") && reason.contains("its checksum"), "{what}: {reason}");
        assert_eq!((value, applied(&kv)), (None, 0), "{what}");
    }
}

#[test]
fn what_is_read_while_an_intact_store_is_verified_is_returned() {
    let directory = tempfile::tempdir().expect("a directory");
    let kv = SledKv::open(directory.path(), &small_options()).expect("opens");
    (1..=40).for_each(|number| kv.apply("group", batch(number)).expect("applies"));
    kv.sync().expect("syncs");
    drop(kv);
    let (kv, report, read) =
        SledKv::open_and_read(directory.path(), &small_options(), applied).expect("opens");
    assert_eq!((report.quarantined, read), (None, Some(40)));
    kv.apply("group", batch(41)).expect("applies");
}

/// The names of the files of long values, in ascending order.
fn long_values(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory.join("values")).expect("lists");
    let mut names: Vec<String> =
        entries.map(|entry| entry.expect("lists").file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[test]
fn file_of_a_replaced_value_is_kept_until_the_next_sync() {
    let directory = tempfile::tempdir().expect("a directory");
    let kv = SledKv::open(directory.path(), &small_options()).expect("opens");
    for (tree, byte) in [("group", 1), ("group", 2), ("other", 3)] {
        kv.apply(tree, put(b"long", &vec![byte; 60_000])).expect("applies");
    }
    assert_eq!(long_values(directory.path()), ["0", "1", "2"]);
    kv.sync().expect("syncs");
    assert_eq!(long_values(directory.path()), ["1", "2"]);
    kv.drop_tree("other").expect("drops");
    kv.sync().expect("syncs");
    assert_eq!(long_values(directory.path()), ["1"]);
    assert_eq!(kv.get("group", b"long").expect("reads"), Some(vec![2; 60_000]));
}

#[test]
fn file_of_a_lost_batch_is_deleted_and_its_number_not_used() {
    let directory = tempfile::tempdir().expect("a directory");
    let kv = SledKv::open(directory.path(), &small_options()).expect("opens");
    kv.apply("group", put(b"a", &vec![1; 60_000])).expect("applies");
    kv.sync().expect("syncs");
    drop(kv);
    fs::write(directory.path().join("values/1"), b"half").expect("writes");
    let (kv, report) = SledKv::open_or_quarantine(directory.path(), &small_options()).expect("opens");
    assert_eq!(report.quarantined, None, "{:?}", report.reason);
    kv.apply("group", put(b"b", &vec![2; 60_000])).expect("applies");
    kv.sync().expect("syncs");
    assert_eq!(long_values(directory.path()), ["0", "2"]);
}

#[test]
fn store_with_a_damaged_long_value_is_quarantined() {
    type Tamper = fn(&Path);
    let tampers: [(&str, Tamper); 4] = [
        ("is missing", |file| fs::remove_file(file).expect("removes")),
        ("does not match", |file| fs::write(file, vec![1; 59_999]).expect("writes")),
        ("does not match", |file| fs::write(file, vec![1; 60_001]).expect("writes")),
        ("does not match", |file| fs::write(file, vec![2; 60_000]).expect("writes")),
    ];
    for (found, tamper) in tampers {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("kv");
        let kv = SledKv::open(&path, &small_options()).expect("opens");
        kv.apply("group", put(b"a", &vec![1; 60_000])).expect("applies");
        kv.sync().expect("syncs");
        tamper(&path.join("values/0"));
        let verified = kv.verify_files(&directory.path().join("scratch"));
        assert!(matches!(verified, Err(Error::Corrupt { .. })), "{verified:?}");
        drop(kv);
        let (_, report) = SledKv::open_or_quarantine(&path, &small_options()).expect("opens");
        let reason = report.reason.unwrap_or_default();
        assert!(reason.contains("values/0") && reason.contains(found), "{reason}");
    }
}
