//! What holds on every system. The workflow `wheels` runs these tests on macOS and Windows, too.

use std::{
    fs::{self, File, TryLockError},
    io::{ErrorKind, Write},
};

use lineate_os::{Directory, FileExt};

#[test]
fn bytes_are_read_where_they_were_written() {
    let file = tempfile::tempfile().expect("creates");
    file.write_all_at(b"later", 3).expect("writes");
    file.write_all_at(b"a", 0).expect("writes");
    let mut read = [9; 5];
    file.read_exact_at(&mut read, 0).expect("reads");
    assert_eq!(&read, b"a\0\0la");
    assert_eq!(file.read_exact_at(&mut read, 4).expect_err("is too short").kind(), ErrorKind::UnexpectedEof);
}

#[test]
fn a_locked_file_can_be_read_but_not_locked_again() {
    let directory = tempfile::tempdir().expect("creates");
    let path = directory.path().join("LOCK");
    let lock = lineate_os::open_locked(&path).expect("opens").expect("locks");
    lock.write_all_at(b"pid 7", 0).expect("writes");
    assert!(matches!(lineate_os::open_locked(&path), Ok(Err(TryLockError::WouldBlock))));
    assert_eq!(fs::read(&path).expect("reads"), b"pid 7");
    drop(lock);
    lineate_os::open_locked(&path).expect("opens").expect("locks");
}

#[test]
fn processes_take_turns_in_a_directory() {
    let directory = tempfile::tempdir().expect("creates");
    let open = || lineate_os::open_directory_lock(directory.path()).expect("opens");
    let first = open();
    first.lock().expect("locks");
    assert!(matches!(open().try_lock(), Err(TryLockError::WouldBlock)));
}

#[test]
fn the_owner_can_write_sync_and_rename_what_is_private() {
    let parent = tempfile::tempdir().expect("creates");
    let (old, new) = (parent.path().join("old"), parent.path().join("new"));
    lineate_os::create_private_directory(&old).expect("creates");
    let key = old.join("key");
    lineate_os::create_private_file(&key).expect("creates").write_all(b"secret").expect("writes");
    assert_eq!(lineate_os::create_private_file(&key).expect_err("exists").kind(), ErrorKind::AlreadyExists);
    lineate_os::open_to_sync(&key).expect("opens").sync_all().expect("syncs");
    Directory::open(&old).expect("opens").sync().expect("syncs");
    lineate_os::rename_closed(&old, &new).expect("renames");
    assert_eq!(fs::read(new.join("key")).expect("reads"), b"secret");
    assert!(!lineate_os::is_world_accessible(&fs::metadata(&new).expect("exists")));
}

#[test]
fn directories_are_exchanged_or_left_alone() {
    let parent = tempfile::tempdir().expect("creates");
    let (one, other) = (parent.path().join("one"), parent.path().join("other"));
    for directory in [&one, &other] {
        fs::create_dir(directory).expect("creates");
    }
    File::create(one.join("file")).expect("creates");
    let is_exchanged = lineate_os::exchange_directories(&one, &other).expect("does not fail");
    assert_eq!((one.join("file").exists(), other.join("file").exists()), (!is_exchanged, is_exchanged));
}

#[test]
fn a_file_is_recognized_by_another_path() {
    let directory = tempfile::tempdir().expect("creates");
    let path = |name: &str| directory.path().join(name);
    fs::create_dir(path("inner")).expect("creates");
    for name in ["one", "other"] {
        File::create(path(name)).expect("creates");
    }
    assert!(lineate_os::is_same_file(&path("one"), &path("inner/../one")));
    assert!(!lineate_os::is_same_file(&path("one"), &path("other")));
    assert!(!lineate_os::is_same_file(&path("missing"), &path("missing")));
}
