//! The data directory: locking, creation and opening.

use std::{fs, io::Write, os::unix::fs::PermissionsExt, path::Path};

use expect_test::expect;
use lineate_storage::{DataDir, Error, OpenMode, is_world_accessible, verify_format};
use uuid::Uuid;

const STORE_ID: Uuid = Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
const CREATE: OpenMode = OpenMode::Create { store_id: STORE_ID };

fn error(path: &Path, mode: OpenMode) -> Error {
    DataDir::open(path, mode).expect_err("is refused")
}

/// The empty directory of a mounted disk is usually open to other users, and a new node must start in it.
#[test]
fn open_directory_without_a_store_exposes_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let open = |path: &Path| fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("sets");
    open(directory.path());
    assert!(!is_world_accessible(directory.path()).expect("checks"));
    let store = DataDir::open(directory.path(), CREATE).expect("makes");
    open(directory.path());
    open(&store.kv_dir());
    assert!(is_world_accessible(directory.path()).expect("checks"));
}

#[test]
fn store_is_created_once_and_keeps_its_id() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("new/store");
    assert!(matches!(error(&path, OpenMode::Existing), Error::NoStore { .. }));
    assert!(!path.exists(), "looking for a store makes nothing");
    let made = DataDir::open(&path, CREATE).expect("makes");
    assert_eq!((made.created(), made.store_id()), (true, STORE_ID));
    for part in [made.log_dir(), made.kv_dir(), made.blobs_dir(), made.tmp_dir()] {
        assert!(part.is_dir() && part.starts_with(made.path()), "{}", part.display());
    }
    drop(made);
    let other = OpenMode::Create { store_id: Uuid::nil() };
    for mode in [other, OpenMode::Existing] {
        let opened = DataDir::open(&path, mode).expect("opens");
        assert_eq!((opened.created(), opened.store_id()), (false, STORE_ID));
    }
    expect![[r"
        lineate store
        format 4
        id 01234567-89ab-cdef-0123-456789abcdef
        log new
    "]]
    .assert_eq(&fs::read_to_string(path.join("FORMAT")).expect("reads"));
}

#[test]
fn store_records_that_its_log_was_founded() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    let mut made = DataDir::open(&path, CREATE).expect("makes");
    assert!(!made.is_founded());
    made.set_founded().expect("writes");
    assert!(made.is_founded());
    drop(made);
    let opened = DataDir::open(&path, OpenMode::Existing).expect("opens");
    assert!(opened.is_founded());
    let text = fs::read_to_string(path.join("FORMAT")).expect("reads");
    assert!(text.ends_with("\nlog founded\n"), "{text}");
}

#[test]
fn a_format_that_changed_while_the_store_is_in_use_is_found() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    let mut made = DataDir::open(&path, CREATE).expect("makes");
    made.set_founded().expect("writes");
    fs::write(made.high_water_file(), "a log writes it").expect("writes");
    verify_format(&path, STORE_ID).expect("is intact");
    let format = path.join("FORMAT");
    let text = fs::read_to_string(&format).expect("reads");
    let cut = text[..40].to_owned();
    for changed in [text.replace("01234567", "11234567"), text.replace("founded", "new"), cut] {
        fs::write(&format, &changed).expect("writes");
        assert!(matches!(verify_format(&path, STORE_ID), Err(Error::Corrupt { .. })), "{changed}");
    }
    fs::remove_file(&format).expect("removes");
    assert!(matches!(verify_format(&path, STORE_ID), Err(Error::Corrupt { .. })));
}

#[test]
fn locked_store_reports_its_owner_and_what_to_do() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    let held = DataDir::open(&path, CREATE).expect("makes");
    let described = |error: Error| {
        let text = error.to_string();
        assert!(matches!(error, Error::Locked { .. }), "{text}");
        text.replace(&path.display().to_string(), "DIR").replace(&std::process::id().to_string(), "PID")
    };
    expect![
        "DIR is in use by process PID; wait until it ends, or if it is a server, connect to it with `--addr`"
    ]
    .assert_eq(&described(error(&path, OpenMode::Existing)));
    held.set_address("127.0.0.1:7401").expect("writes");
    expect![
        "DIR is in use by process PID at 127.0.0.1:7401; use `--addr 127.0.0.1:7401` instead, or stop it"
    ]
    .assert_eq(&described(error(&path, CREATE)));
    assert!(matches!(held.set_address("two\nlines"), Err(Error::Invalid { .. })));
    drop(held);
    DataDir::open(&path, OpenMode::Existing).expect("the lock goes with its holder");
}

#[test]
fn lock_file_of_a_dead_process_does_not_block() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    drop(DataDir::open(&path, CREATE).expect("makes"));
    fs::write(path.join("LOCK"), "pid 1\naddress 10.0.0.1:1\n").expect("writes");
    drop(DataDir::open(&path, OpenMode::Existing).expect("opens"));
    let text = fs::read_to_string(path.join("LOCK")).expect("reads");
    assert_eq!(text, format!("pid {}\n", std::process::id()));
}

#[test]
fn lock_is_an_flock_on_the_lock_file() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    let held = DataDir::open(&path, CREATE).expect("makes");
    // An flock belongs to an open file, not to a process. So this test can stand in for another process.
    let other = fs::File::open(path.join("LOCK")).expect("opens");
    assert!(matches!(other.try_lock(), Err(fs::TryLockError::WouldBlock)));
    drop(held);
    other.try_lock().expect("the lock is free");
    assert!(matches!(error(&path, OpenMode::Existing), Error::Locked { .. }));
}

#[test]
fn a_store_whose_lock_file_was_deleted_is_still_in_use() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    let held = DataDir::open(&path, CREATE).expect("makes");
    fs::remove_file(path.join("LOCK")).expect("removes");
    fs::remove_dir_all(held.kv_dir()).expect("removes");
    for mode in [OpenMode::Existing, CREATE] {
        let text = error(&path, mode).to_string().replace(&path.display().to_string(), "DIR");
        expect!["DIR is in use by another process, although its file `LOCK` was deleted; stop that process first; `fuser` shows who uses the directory `log`"]
            .assert_eq(&text);
    }
    drop(held);
    DataDir::open(&path, OpenMode::Existing).expect("the lock goes with its holder");
}

#[test]
fn tmp_is_only_emptied_on_request() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    let made = DataDir::open(&path, CREATE).expect("makes");
    fs::write(made.tmp_dir().join("file"), "left").expect("writes");
    fs::create_dir_all(made.tmp_dir().join("deep/er")).expect("makes");
    drop(made);
    let opened = DataDir::open(&path, OpenMode::Existing).expect("opens");
    assert_eq!(fs::read_dir(opened.tmp_dir()).expect("lists").count(), 2);
    opened.empty_tmp().expect("empties it");
    assert_eq!(fs::read_dir(opened.tmp_dir()).expect("lists").count(), 0);
}

#[test]
fn directory_without_a_store_is_not_changed() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("photos");
    fs::create_dir(&path).expect("makes");
    assert!(matches!(error(&path, OpenMode::Existing), Error::NoStore { .. }));
    fs::write(path.join("holiday.jpg"), "x").expect("writes");
    let refused = error(&path, CREATE);
    assert!(matches!(refused, Error::Invalid { .. }), "{refused}");
    assert!(!path.join("log").exists());
}

#[test]
fn store_without_its_format_file_is_never_recreated() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    let made = DataDir::open(&path, CREATE).expect("makes");
    fs::write(made.log_dir().join("0000000000000001.log"), "x").expect("writes");
    drop(made);
    fs::remove_file(path.join("FORMAT")).expect("removes");
    for mode in [CREATE, OpenMode::Existing] {
        assert!(matches!(error(&path, mode), Error::Corrupt { .. }), "{mode:?}");
    }
}

#[test]
fn interrupted_creation_is_completed_by_the_next_one() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    fs::create_dir_all(path.join("log")).expect("makes");
    fs::write(path.join("LOCK"), "").expect("writes");
    fs::write(path.join("FORMAT.tmp"), "lineate st").expect("writes");
    assert!(matches!(error(&path, OpenMode::Existing), Error::NoStore { .. }));
    assert!(DataDir::open(&path, CREATE).expect("makes").created());
}

#[test]
fn invalid_format_file_is_rejected() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    drop(DataDir::open(&path, CREATE).expect("makes"));
    let id = STORE_ID;
    for text in [
        String::new(),
        "something else\n".to_owned(),
        "lineate store\nformat x\n".to_owned(),
        format!("lineate store\nformat 4\nid {id}\n"),
        format!("lineate store\nformat 4\nid {id}\nlog old\n"),
        "lineate store\nformat 4\nid x\nlog new\n".to_owned(),
        format!("lineate store\nformat 4\nid {id}\nlog new\nmore\n"),
    ] {
        fs::write(path.join("FORMAT"), &text).expect("writes");
        assert!(matches!(error(&path, CREATE), Error::Corrupt { .. }), "{text:?}");
    }
    fs::write(path.join("FORMAT"), [0xff, 0xfe]).expect("writes");
    assert!(matches!(error(&path, CREATE), Error::Corrupt { .. }));
    for version in [3, 99] {
        fs::write(path.join("FORMAT"), format!("lineate store\nformat {version}\nanything\n"))
            .expect("writes");
        let refused = error(&path, CREATE);
        assert!(matches!(refused, Error::Version { found, known: 4, .. } if found == version), "{refused}");
    }
}

#[test]
fn usage_reports_each_directory_and_the_free_space() {
    let parent = tempfile::tempdir().expect("a directory");
    let directory = DataDir::open(&parent.path().join("store"), CREATE).expect("makes");
    let empty = directory.usage().expect("counts");
    assert!(empty.available_bytes > 0);
    let write = |below: &std::path::Path, bytes: usize| {
        fs::create_dir_all(below).expect("makes");
        let file = fs::File::create(below.join("file")).expect("creates");
        (&file).write_all(&vec![7; bytes]).expect("writes");
        // Some file systems only count blocks once they are written to disk.
        file.sync_all().expect("syncs");
    };
    write(&directory.blobs_dir().join("ab"), 100_000);
    let usage = directory.usage().expect("counts");
    assert!((100_000..200_000).contains(&(usage.blob_bytes - empty.blob_bytes)), "{usage:?}");
    assert_eq!((usage.log_bytes, usage.kv_bytes), (empty.log_bytes, empty.kv_bytes));
}

#[test]
fn usage_covers_everything_except_two_small_files() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("store");
    let directory = DataDir::open(&path, CREATE).expect("makes");
    let parts = ["log", "kv", "blobs/ab", "tmp", "quarantine-1/part", "quarantine-27"];
    for (number, part) in parts.into_iter().enumerate() {
        let below = path.join(part);
        fs::create_dir_all(&below).expect("makes");
        let file = fs::File::create(below.join("file")).expect("creates");
        (&file).write_all(&vec![7; 100_000 * (number + 1)]).expect("writes");
        file.sync_all().expect("syncs");
    }
    let usage = directory.usage().expect("counts");
    assert!((400_000..500_000).contains(&usage.tmp_bytes), "{usage:?}");
    assert!((1_100_000..1_200_000).contains(&usage.quarantine_bytes), "{usage:?}");
    let sum = usage.log_bytes + usage.kv_bytes + usage.blob_bytes + usage.tmp_bytes + usage.quarantine_bytes;
    let small: u64 = ["LOCK", "FORMAT"].map(|name| blocks(&path.join(name))).into_iter().sum();
    assert_eq!(sum + small, blocks(&path), "{usage:?}");
}

/// The allocated bytes of a file, or of all files in a directory.
fn blocks(path: &std::path::Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let metadata = fs::metadata(path).expect("there");
    match metadata.is_dir() {
        true => {
            fs::read_dir(path).expect("lists").map(|entry| blocks(&entry.expect("an entry").path())).sum()
        }
        false => metadata.blocks() * 512,
    }
}
