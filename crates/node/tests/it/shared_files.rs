//! Loads with files that the view already contains, or that concurrent loads contain, too.

use std::sync::Arc;

use futures::future::join_all;
use lineate_node::{
    Node,
    api::{LoadFile, LoadReport, LoadRequest},
};
use lineate_types::{Fingerprint, Requester, SessionPosition, limits};

use crate::store::{line, look, open, tester, values};

/// The row of a file. Each file has its own key.
fn row(file: usize) -> String {
    line(&format!("key-{file}"), 1)
}

async fn request(node: &Node, files: &[usize], again: bool) -> LoadRequest {
    let mut uploads = Vec::new();
    for file in files {
        let mut sink = node.writes().upload().await.expect("uploads");
        sink.write(row(*file).into()).await.expect("writes");
        let path = format!("file-{file}.ndjson");
        let upload = sink.finish().await.expect("finishes").id;
        uploads.push(LoadFile { path, upload, hash: None });
    }
    LoadRequest {
        project: None,
        view: "counters".parse().expect("a name"),
        files: uploads,
        again,
        run: None,
        reading: Default::default(),
    }
}

async fn load(node: &Node, files: &[usize], again: bool) -> LoadReport {
    let request = request(node, files, again).await;
    node.writes().ingest(&tester(), request, Arc::new(|_| ())).await.expect("loads")
}

fn skipped(report: &LoadReport) -> Vec<bool> {
    report.files.iter().map(|file| file.skipped).collect()
}

fn rows(node: &Node) -> u64 {
    node.health().status().open_rows + node.health().status().sealed_rows
}

#[tokio::test(flavor = "multi_thread")]
async fn known_files_are_skipped_and_the_others_loaded_together() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let first = load(&node, &[0], false).await;
    let second = load(&node, &[0, 1, 2, 1], false).await;
    assert_eq!((second.rows, second.already_loaded), (2, false));
    assert_eq!(skipped(&second), [true, false, false, true]);
    let records: Vec<_> = second.files.iter().map(|file| file.record).collect();
    assert_eq!(records, [first.record, second.record, second.record, second.record]);
    assert!(second.files.iter().all(|file| file.rows == 1), "{second:?}");
    assert_eq!(second.files[0].commit_time, first.commit_time);
    // All files are known, so nothing is loaded, whatever their order.
    let third = load(&node, &[2, 0, 1], false).await;
    assert_eq!((third.rows, third.already_loaded, third.record), (0, true, second.record));
    assert_eq!((skipped(&third), rows(&node)), (vec![true; 3], 3));
    let again = load(&node, &[0, 0], true).await;
    assert_eq!((again.rows, skipped(&again), rows(&node)), (2, vec![false; 2], 5));
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_loads_of_the_same_files_load_each_file_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    const FILES: usize = 8;
    for round in 0..6 {
        let (before, offset) = (rows(&node), round * FILES);
        let all: Vec<usize> = (offset..offset + FILES).collect();
        let mut requests = Vec::new();
        // Loads that overlap in some files, and one load of all files.
        for pair in all.windows(3).chain([all.as_slice()]) {
            requests.push(request(&node, pair, false).await);
        }
        let loads = requests.into_iter().map(|request| {
            let node = node.clone();
            tokio::spawn(async move { node.writes().ingest(&tester(), request, Arc::new(|_| ())).await })
        });
        let reports = join_all(loads).await.into_iter().map(|load| load.expect("no panic").expect("loads"));
        let reports: Vec<LoadReport> = reports.collect();
        assert_eq!(reports.iter().map(|report| report.rows).sum::<u64>(), FILES as u64, "{reports:?}");
        let read = reports.iter().flat_map(|report| &report.files).filter(|file| !file.skipped).count();
        assert_eq!((read, rows(&node) - before), (FILES, FILES as u64));
        let ids: Vec<String> = all.iter().map(|file| format!("key-{file}")).collect();
        assert_eq!(values(&look(&node, &ids).await), [Some(1); FILES]);
    }
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_load_of_equal_files_in_partitions_gets_its_report() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let request = async |keys: &[&str]| {
        let mut request = request(&node, &[], false).await;
        for key in keys {
            let mut sink = node.writes().upload().await.expect("uploads");
            sink.write(line("", 1).replace(r#""id": "", "#, "").into()).await.expect("writes");
            let info = sink.finish().await.expect("finishes");
            request.files.push(LoadFile {
                path: format!("id={key}/part"),
                upload: info.id,
                hash: Some(info.hash),
            });
        }
        request
    };
    node.writes().ingest(&tester(), request(&["c"]).await, Arc::new(|_| ())).await.expect("loads");
    let (session, epoch) = node.writes().open_session(&tester(), None).await.expect("a session");
    let position = Some(SessionPosition { session, epoch, sequence: 1, fingerprint: Fingerprint::default() });
    let (requester, request) = (Requester { principal: tester(), position }, request(&["a", "b", "c"]).await);
    for is_repeated in [false, true] {
        let report =
            node.writes().ingest(requester.clone(), request.clone(), Arc::new(|_| ())).await.expect("loads");
        assert_eq!(
            (report.repeated, report.rows, skipped(&report)),
            (is_repeated, 2, vec![false, false, true])
        );
    }
}
