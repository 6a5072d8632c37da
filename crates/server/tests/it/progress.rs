//! Recalls, evidence, removals and opening report their progress. Clients of earlier releases get the answers that they know.

use std::sync::Mutex;

use futures::TryStreamExt;
use lineate_client::{Client, UploadSource};
use lineate_evidence::SigningOptions;
use lineate_proto::v1::{
    CollectRequest, CreateDatasetRequest, EvidencePart, Progress, RecallRequest, RemoveRequest,
    ledger_client::LedgerClient, lineage_client::LineageClient,
};
use lineate_server::{Bounds, Embedded};

use crate::served::{Served, lines};

const DATASET: &str = "dataset:labels@v1";

/// A server with a training set, and with rows that were loaded after it.
async fn shop() -> (Served, Client) {
    let served = Served::start(Bounds::default()).await;
    let client = Client::connect(&served.address).await.expect("connects");
    load(&served, 1).await;
    let path = served.directory.path().join("labels.csv");
    std::fs::write(&path, "sku,event_timestamp\ns1,2014-01-01T00:00:00Z\n").expect("writes");
    let spine = client.upload(UploadSource::File(path), |_| ()).await.expect("uploads");
    let request =
        CreateDatasetRequest { name: "labels".into(), service: "shelf".into(), ..Default::default() };
    client.create_dataset(request, spine, |_| ()).await.expect("joins");
    load(&served, 2).await;
    (served, client)
}

async fn load(served: &Served, rows: usize) {
    let upload = served.upload(&lines(rows)).await;
    served.ingest(upload).await.expect("begins").try_collect::<Vec<_>>().await.expect("loads");
}

fn phases(steps: &[Progress]) -> Vec<&str> {
    let mut phases: Vec<&str> = steps.iter().map(|step| step.phase.as_str()).collect();
    phases.dedup();
    phases
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_reports_progress_and_has_the_same_result_without() {
    let (served, client) = shop().await;
    let mut steps = Vec::new();
    let recalled = client.recall("view:sales", None, |step| steps.push(step)).await.expect("compares");
    // Later events can be dropped, if this client is slow.
    assert_eq!(phases(&steps).first(), Some(&"finding late rows"));
    assert_eq!((recalled.rows, recalled.datasets.len()), (2, 1));

    let request = RecallRequest { node: "view:sales".into(), since_us: None };
    let plain = LineageClient::new(served.channel.clone()).recall(request).await.expect("compares");
    assert_eq!(plain.into_inner().datasets, recalled.datasets);
    drop(client);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn evidence_has_progress_only_if_it_is_requested() {
    let (served, client) = shop().await;
    let mut steps = Vec::new();
    let files = client.evidence(DATASET, false, |step| steps.push(step)).await.expect("collects");
    assert_eq!(phases(&steps), ["finding records", "reading records", "exporting the graph", "downloading"]);
    let bytes: u64 = files.iter().map(|(_, content)| content.len() as u64).sum();
    assert_eq!(steps.last().map(|step| (step.done, step.total)), Some((bytes, Some(bytes))));

    let request = CollectRequest { node: DATASET.into(), ..CollectRequest::default() };
    let plain = LedgerClient::new(served.channel.clone()).collect(request).await.expect("begins");
    let parts: Vec<EvidencePart> = plain.into_inner().try_collect().await.expect("collects");
    assert!(parts.iter().all(|part| part.progress.is_none()));
    assert_eq!(parts.iter().filter(|part| !part.file.is_empty()).count(), files.len());
    drop(client);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_counts_its_files() {
    let (served, client) = shop().await;
    let mut steps = Vec::new();
    let request = RemoveRequest { node: DATASET.into(), ..RemoveRequest::default() };
    let removal = client.remove_with_progress(request, |step| steps.push(step)).await.expect("removes");
    assert_eq!(removal.removed, ["dataset:shop/labels@v1"]);
    assert_eq!(phases(&steps), ["waiting for compaction", "marking files", "recording", "deleting files"]);
    assert!(steps.last().is_some_and(|step| step.total > Some(0)), "{steps:?}");
    drop(client);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opening_a_store_reports_the_entries_that_are_replayed() {
    static STEPS: Mutex<Vec<Progress>> = Mutex::new(Vec::new());
    let note: fn(Progress) = |step| STEPS.lock().expect("is not poisoned").push(step);
    let directory = tempfile::tempdir().expect("a directory");
    let signing = SigningOptions::default();
    let opening = Embedded::open(directory.path().join("store"), true, &signing, None, None, note);
    opening.await.expect("opens").close().await.expect("closes");
    let steps = STEPS.lock().expect("is not poisoned").clone();
    assert_eq!(phases(&steps), ["replaying the log", ""]);
    assert!(steps[0].total.is_some_and(|total| steps[0].done <= total), "{steps:?}");
}
