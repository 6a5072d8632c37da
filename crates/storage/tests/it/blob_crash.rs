//! Power failures and full disks while blobs are written. Finished blobs survive, and unfinished ones leave nothing
//! behind.

use std::{io::Write, thread};

use lineate_storage::{
    Error, SeededRng,
    blob::BlobStore,
    disk::{Disk, DiskFault, MemDisk},
};
use proptest::prelude::*;

use crate::blob_conformance::{list, on_disk};

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn finished_blobs_survive_and_unfinished_ones_are_complete_or_absent(
        sizes in prop::collection::vec(0_usize..5_000, 1..8),
        operation in 0_u64..40,
        fault in prop_oneof![Just(DiskFault::Full), Just(DiskFault::Fails)],
        seed in any::<u64>(),
    ) {
        let disk = MemDisk::new();
        let blobs = on_disk(&disk);
        disk.inject((0..operation).map(|_| DiskFault::None).chain([fault]));
        let mut finished = Vec::new();
        for (number, size) in sizes.into_iter().enumerate() {
            if let Ok(info) = blobs.put(&vec![number as u8; size]) {
                finished.push((info.hash, info.bytes));
            }
        }
        finished.sort();
        finished.dedup();
        disk.crash(&mut SeededRng::new(seed));
        let blobs = on_disk(&disk);
        let found = list(&blobs);
        for blob in &finished {
            prop_assert!(found.contains(blob), "{:?} was finished", blob);
        }
        for (hash, bytes) in found {
            prop_assert_eq!(blobs.verify(&hash).expect("is whole").bytes, bytes);
        }
        prop_assert_eq!(disk.list("tmp".as_ref()).expect("lists"), Vec::<String>::new());
    }
}

#[test]
fn failed_blob_on_a_full_disk_leaves_nothing_behind() {
    let disk = MemDisk::new();
    let blobs = on_disk(&disk);
    blobs.put(&[1; 1_000]).expect("stores");
    disk.set_capacity(Some(10_000));
    assert!(matches!(blobs.put(&[2; 20_000]), Err(Error::Full { .. })));
    assert_eq!(list(&blobs).len(), 1);
    assert_eq!(disk.list("tmp".as_ref()).expect("lists"), Vec::<String>::new());
    blobs.put(&[3; 5_000]).expect("a smaller one fits");
}

#[test]
fn blobs_that_are_written_and_finished_together_survive() {
    let disk = MemDisk::new();
    let blobs = on_disk(&disk);
    let mut writers: Vec<_> = (0..16).map(|_| blobs.writer().expect("begins")).collect();
    for (byte, writer) in (0_u8..).zip(&mut writers) {
        writer.write_all(&vec![byte; 1_500_000]).expect("writes");
    }
    let finishing: Vec<_> =
        writers.into_iter().map(|writer| thread::spawn(move || writer.finish())).collect();
    let finished: Vec<_> =
        finishing.into_iter().map(|one| one.join().expect("ends").expect("stores")).collect();
    disk.crash(&mut SeededRng::new(1));
    for info in finished {
        assert_eq!(on_disk(&disk).verify(&info.hash).expect("is whole"), info);
    }
}

#[test]
fn large_blobs_that_are_synced_in_parts_survive() {
    let disk = MemDisk::new();
    let bytes: Vec<u8> = (0..40 * 1024 * 1024_u32).map(|position| (position >> 12) as u8).collect();
    let info = on_disk(&disk).put(&bytes).expect("stores");
    disk.crash(&mut SeededRng::new(1));
    assert_eq!(on_disk(&disk).verify(&info.hash).expect("is whole"), info);
}
