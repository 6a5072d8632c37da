//! Garbage collection while blobs are read and written.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use lineate_storage::{
    Error, SeededRng,
    blob::{BlobStore, GarbageCollector, MemBlobs, PendingBlobs},
    disk::{DiskFault, MemDisk},
};
use lineate_types::Hash;

use crate::blob_conformance::{list, on_disk};

/// The number of references to each blob, as in manifests.
#[derive(Default, Clone)]
struct Manifest(Arc<Mutex<BTreeMap<Hash, usize>>>);

impl Manifest {
    fn add(&self, blob: Hash) {
        *self.0.lock().expect("locks").entry(blob).or_default() += 1;
    }

    /// Drops one reference: to the first blob whose hash is at least `above`.
    fn drop_one(&self, above: Hash) -> Option<Hash> {
        let mut referenced = self.0.lock().expect("locks");
        let (blob, count) = referenced.range_mut(above..).next()?;
        let blob = *blob;
        *count -= 1;
        if *count == 0 {
            referenced.remove(&blob);
        }
        Some(blob)
    }

    fn referenced(&self) -> BTreeSet<Hash> {
        self.0.lock().expect("locks").keys().copied().collect()
    }
}

/// A collector that keeps its markers on `disk`.
fn collector_of(blobs: &Arc<dyn BlobStore>, disk: &MemDisk) -> GarbageCollector {
    let pending = PendingBlobs::open_on(Arc::new(disk.clone()), Path::new("blobs")).expect("opens");
    GarbageCollector::new(blobs.clone(), pending, || {})
}

fn collect(collector: &GarbageCollector, referenced: impl IntoIterator<Item = Hash>) -> Vec<Hash> {
    let mut deleted = Vec::new();
    collector.collect(|| referenced.into_iter().collect(), |blob| deleted.push(*blob)).expect("removes");
    deleted
}

#[test]
fn garbage_is_deleted_even_if_there_is_always_a_reader() {
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let collector = collector_of(&blobs, &MemDisk::new());
    let mut reading = collector.pin();
    for number in 0..100_u8 {
        let unused = blobs.put(&[number]).expect("stores").hash;
        collector.add_candidates([unused]);
        // The reader may be about to open it.
        assert_eq!(collect(&collector, []), []);
        // The next reader starts before this one ends, so there is always one.
        reading = collector.pin();
        assert_eq!(collect(&collector, []), [unused]);
    }
    drop(reading);
    assert_eq!(list(blobs.as_ref()), []);
    assert!(!collector.has_candidates());
}

#[test]
fn pinned_blobs_can_be_opened_and_open_ones_do_not_delay_deletion() {
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let collector = collector_of(&blobs, &MemDisk::new());
    let found = blobs.put(b"a segment").expect("stores").hash;
    let pin = collector.pin();
    collector.add_candidates([found]);
    assert_eq!(collect(&collector, []), []);
    let open = blobs.open(&found).expect("opens");
    drop(pin);
    assert_eq!(collect(&collector, []), [found]);
    assert_eq!(open.read_at(0, 9).expect("reads"), "a segment");
}

#[test]
fn kept_blobs_delay_the_deletion_of_no_others() {
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let collector = collector_of(&blobs, &MemDisk::new());
    let [kept, other] = [&b"kept"[..], b"other"].map(|bytes| blobs.put(bytes).expect("stores").hash);
    let pin = collector.pin();
    let keeper = collector.keep(Arc::new(BTreeSet::from([kept])));
    drop(pin);
    collector.add_candidates([kept, other]);
    assert_eq!(collect(&collector, []), [other]);
    assert_eq!(collector.kept_among(&BTreeSet::from([kept, other])), BTreeSet::from([kept]));
    assert!(collector.wait_for_readers(Duration::ZERO), "it may last for hours");
    drop(keeper);
    assert_eq!(collect(&collector, []), [kept]);
}

#[test]
fn garbage_that_is_written_again_is_kept() {
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let collector = collector_of(&blobs, &MemDisk::new());
    let pin = collector.pin();
    let blob = blobs.put(b"content").expect("stores").hash;
    collector.add_candidates([blob]);
    assert_eq!(collect(&collector, []), [], "the reader may open it");
    let lease = collector.lease();
    assert_eq!(lease.put(b"content").expect("stores").hash, blob);
    drop(pin);
    assert_eq!(collect(&collector, []), []);
    lease.mark_in_flight();
    lease.mark_referenced();
    collector.add_candidates([blob]);
    assert_eq!(collect(&collector, [blob]), [], "it is referenced");
    collector.add_candidates([blob]);
    assert_eq!(collect(&collector, []), [blob]);
}

#[test]
fn garbage_that_another_process_reads_is_deleted_when_it_has_finished() {
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let collector = collector_of(&blobs, &MemDisk::new());
    let [read, unread] = [&b"read"[..], b"unread"].map(|bytes| blobs.put(bytes).expect("stores").hash);
    collector.add_candidates([read, unread]);
    let collect_while_read = |referenced: BTreeSet<Hash>| {
        let mut asked = BTreeSet::new();
        let used = |unreferenced: &[Hash]| {
            asked = unreferenced.iter().copied().collect();
            BTreeSet::from([read])
        };
        let look_up = || {
            assert!(collector.has_candidates(), "they may still be deleted");
            referenced
        };
        collector.collect_unless_used(look_up, used, |_| {}).expect("removes");
        asked
    };
    assert_eq!(collect_while_read(BTreeSet::new()), BTreeSet::from([read, unread]));
    assert_eq!(list(blobs.as_ref()).len(), 1);
    assert_eq!(collect_while_read(BTreeSet::new()), BTreeSet::from([read]));
    assert!(collector.has_candidates());
    // A command may refer to it again in the meantime.
    assert_eq!(collect_while_read(BTreeSet::from([read])), BTreeSet::new());
    assert!(!collector.has_candidates());
    collector.add_candidates([read]);
    assert_eq!(collect(&collector, []), [read]);
}

#[test]
fn a_copy_is_deleted_although_it_is_referenced_but_not_while_it_is_leased() {
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let collector = collector_of(&blobs, &MemDisk::new());
    let lease = collector.lease();
    let blob = lease.put(b"a segment").expect("stores").hash;
    assert!(!collector.delete_copy(&blob, || true).expect("is left"));
    blobs.verify(&blob).expect("is there");
    lease.mark_in_flight();
    lease.mark_referenced();
    assert!(!collector.delete_copy(&blob, || false).expect("is left"), "it is nowhere else");
    blobs.verify(&blob).expect("is there");
    assert!(collector.delete_copy(&blob, || true).expect("deletes"));
    assert_eq!(list(blobs.as_ref()), []);
    assert!(!collector.has_candidates());
}

#[test]
fn waiting_for_readers_ends_even_if_there_is_always_one() {
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let collector = collector_of(&blobs, &MemDisk::new());
    let mut reading = collector.pin();
    assert!(!collector.wait_for_readers(Duration::ZERO));
    thread::scope(|scope| {
        let waiting = scope.spawn(|| collector.wait_for_readers(Duration::from_secs(60)));
        while !waiting.is_finished() {
            // The next reader starts before this one ends.
            reading = collector.pin();
            thread::yield_now();
        }
        assert!(waiting.join().expect("no panic"));
    });
    drop(reading);
    assert!(collector.wait_for_readers(Duration::ZERO));
}

/// A command whose outcome is unknown can still be committed, and refer to its blobs after a restart.
#[test]
fn released_blobs_are_deleted_and_those_with_unknown_outcome_are_kept() {
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let collector = collector_of(&blobs, &MemDisk::new());
    let dropped = collector.lease().put(b"never sent").expect("stores").hash;
    let lease = collector.lease();
    let refused = lease.put(b"refused").expect("stores").hash;
    lease.mark_in_flight();
    lease.release();
    let mut deleted = collect(&collector, []);
    deleted.sort();
    let mut expected = [dropped, refused];
    expected.sort();
    assert_eq!(deleted, expected);

    let lease = collector.lease();
    let unknown = lease.put(b"sent").expect("stores").hash;
    lease.mark_in_flight();
    drop(lease);
    collector.add_candidates([unknown]);
    assert_eq!(collect(&collector, []), []);
    assert!(!collector.has_candidates(), "it is not a candidate");
    blobs.verify(&unknown).expect("is there");
}

#[test]
fn failed_deletions_are_retried() {
    let disk = MemDisk::new();
    let blobs: Arc<dyn BlobStore> = Arc::new(on_disk(&disk));
    let collector = collector_of(&blobs, &MemDisk::new());
    let unused: Vec<Hash> = (0..3_u8).map(|byte| blobs.put(&[byte]).expect("stores").hash).collect();
    collector.add_candidates(unused.clone());
    disk.inject([DiskFault::None, DiskFault::Fails]);
    assert!(matches!(collector.collect(BTreeSet::new, |_| {}), Err(Error::Io { .. })));
    assert!(collector.has_candidates());
    assert_eq!(list(blobs.as_ref()).len(), 2);
    assert_eq!(collect(&collector, []).len(), 2);
    assert_eq!(list(blobs.as_ref()), []);
}

/// Blobs are named by their content, so cleaning up after a failed write could remove one that is in use.
#[test]
fn existing_blob_survives_any_failure_to_write_it_again() {
    for operation in 0..12 {
        let disk = MemDisk::new();
        let blobs = on_disk(&disk);
        let needed = blobs.put(b"needed").expect("stores").hash;
        disk.inject((0..operation).map(|_| DiskFault::None).chain([DiskFault::Fails]));
        let _ = blobs.put(b"needed");
        blobs.verify(&needed).unwrap_or_else(|error| panic!("operation {operation} failed: {error}"));
        disk.crash(&mut SeededRng::new(operation));
        on_disk(&disk).verify(&needed).unwrap_or_else(|error| panic!("operation {operation}: {error}"));
    }
}

#[test]
fn concurrent_writers_and_readers_lose_no_blob_and_leave_no_garbage() {
    const ROUNDS: u8 = 250;
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let collector = collector_of(&blobs, &MemDisk::new());
    let manifest = Manifest::default();
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let workers: Vec<_> = (0..4_u8)
            .map(|worker| {
                let (collector, manifest, blobs) = (&collector, &manifest, &blobs);
                scope.spawn(move || {
                    for round in 0..ROUNDS {
                        // There are few different contents, so writers often recreate blobs that are being deleted.
                        let lease = collector.lease();
                        let content = round.wrapping_mul(7).wrapping_add(worker) % 5;
                        let written = lease.put(&[content]).expect("stores").hash;
                        lease.mark_in_flight();
                        manifest.add(written);
                        lease.mark_referenced();
                        let pin = collector.pin();
                        let found = manifest.referenced();
                        thread::yield_now();
                        for blob in &found {
                            blobs.open(blob).expect("referenced blobs exist");
                        }
                        drop(pin);
                        collector.add_candidates(manifest.drop_one(Hash::of(&[round])));
                    }
                })
            })
            .collect();
        let garbage_collection = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                collector.collect(|| manifest.referenced(), |_| {}).expect("removes");
            }
        });
        workers.into_iter().for_each(|worker| worker.join().expect("ends well"));
        is_done.store(true, Ordering::Relaxed);
        garbage_collection.join().expect("ends well");
    });
    collector.collect(|| manifest.referenced(), |_| {}).expect("removes");
    let left: BTreeSet<Hash> = list(blobs.as_ref()).into_iter().map(|(blob, _)| blob).collect();
    assert_eq!(left, manifest.referenced());
}

#[test]
fn restart_deletes_pending_garbage_and_no_other_blobs() {
    let disk = MemDisk::new();
    let blobs: Arc<dyn BlobStore> = Arc::new(on_disk(&disk));
    let collector = collector_of(&blobs, &disk);
    let unknown = blobs.put(b"of a newer state").expect("stores").hash;
    let write = |bytes: &[u8]| {
        let lease = collector.lease();
        let written = lease.put(bytes).expect("stores").hash;
        lease.mark_in_flight();
        (lease, written)
    };
    let [(first, referenced), (second, replaced), (_, committed), (_, rejected)] =
        [&b"referenced"[..], b"replaced", b"committed", b"never committed"].map(write);
    first.mark_referenced();
    second.mark_referenced();
    let _retired = collector.retire([referenced, replaced]).expect("is marked");
    assert_eq!(
        collector.list_pending().expect("lists"),
        BTreeSet::from([referenced, replaced, committed, rejected])
    );

    disk.crash(&mut SeededRng::new(1));
    let blobs: Arc<dyn BlobStore> = Arc::new(on_disk(&disk));
    let collector = collector_of(&blobs, &disk);
    collector.collect_leftovers(|| BTreeSet::from([referenced, committed])).expect("removes");
    let left: BTreeSet<Hash> = list(blobs.as_ref()).into_iter().map(|(blob, _)| blob).collect();
    assert!(left.is_superset(&BTreeSet::from([referenced, committed, unknown])), "{left:?}");
    assert!(!left.contains(&replaced), "its marker was durable before the command was proposed");
    assert!(!left.contains(&rejected));
    assert_eq!(collector.list_pending().expect("lists"), BTreeSet::new());
}

#[test]
fn referenced_and_deleted_blobs_are_not_pending() {
    let disk = MemDisk::new();
    let blobs: Arc<dyn BlobStore> = Arc::new(on_disk(&disk));
    let collector = collector_of(&blobs, &disk);
    let pending = || collector.list_pending().expect("lists");
    let [first, second] = [collector.lease(), collector.lease()];
    let blob = first.put(b"content").expect("stores").hash;
    assert_eq!(second.put(b"content").expect("stores").hash, blob);
    first.mark_referenced();
    assert_eq!(pending(), BTreeSet::new(), "a crash cannot make it garbage");
    second.release();
    assert_eq!(collect(&collector, [blob]), []);
    assert_eq!(pending(), BTreeSet::new());
    collector.retire([blob]).expect("is marked").release();
    assert_eq!(collect(&collector, []), [blob]);
    assert_eq!(pending(), BTreeSet::new());
}

#[test]
fn leftovers_are_kept_while_a_referenced_blob_is_missing() {
    let disk = MemDisk::new();
    let blobs: Arc<dyn BlobStore> = Arc::new(on_disk(&disk));
    let lease = collector_of(&blobs, &disk).lease();
    let pending = lease.put(b"perhaps of another store").expect("stores").hash;
    let collector = collector_of(&blobs, &disk);
    let missing = Hash::of(b"missing");
    collector.collect_leftovers(|| BTreeSet::from([missing])).expect("leaves it");
    blobs.verify(&pending).expect("is there");
    collector.collect_leftovers(BTreeSet::new).expect("removes");
    assert_eq!(list(blobs.as_ref()), []);
}
