//! Long requests and opening report their progress. Clients of earlier releases get the answers that they know.

use std::sync::Mutex;

use futures::TryStreamExt;
use lineate_client::{Client, UploadSource};
use lineate_evidence::SigningOptions;
use lineate_proto::v1::{
    CollectRequest, CreateDatasetRequest, DefinitionFile, DiffRequest, EvidencePart, IngestFile,
    IngestRequest, Progress, RecallRequest, RemoveRequest, ledger_client::LedgerClient,
    lineage_client::LineageClient,
};
use lineate_server::{Bounds, Embedded};

use crate::served::{Served, lines};

const DATASET: &str = "dataset:labels@v1";

/// A server with a training set, and with rows that were loaded after it.
async fn shop() -> (Served, Client) {
    let served = Served::start(Bounds::default()).await;
    let client = Client::connect(&served.address).await.expect("connects");
    load(&served, 1).await;
    create_dataset(&served, &client, "s1").await;
    load(&served, 2).await;
    (served, client)
}

/// Creates a version of the training set, with one label.
async fn create_dataset(served: &Served, client: &Client, sku: &str) {
    let path = served.directory.path().join("labels.csv");
    std::fs::write(&path, format!("sku,event_timestamp\n{sku},2014-01-01T00:00:00Z\n")).expect("writes");
    let spine = client.upload(UploadSource::File(path), |_| ()).await.expect("uploads");
    let request =
        CreateDatasetRequest { name: "labels".into(), service: "shelf".into(), ..Default::default() };
    client.create_dataset(request, spine, |_| ()).await.expect("joins");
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
async fn a_diff_counts_records_and_labels() {
    let (served, client) = shop().await;
    create_dataset(&served, &client, "s2").await;
    let (mut steps, other) = (Vec::new(), "dataset:labels@v2");
    let diff = client.diff(DATASET, other, |step| steps.push(step)).await.expect("compares");
    assert_eq!(phases(&steps), ["finding records", "comparing labels"]);
    assert_eq!(steps.last().map(|step| (step.done, step.total)), Some((2, Some(2))));
    let request = DiffRequest { left: DATASET.into(), right: other.into() };
    let at_once = LineageClient::new(served.channel.clone()).diff(request).await.expect("compares");
    assert_eq!(diff.changed, at_once.into_inner().changed);
    drop(client);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_counts_the_rows_that_it_reads() {
    let served = Served::start(Bounds::default()).await;
    let client = Client::connect(&served.address).await.expect("connects");
    let definitions = |retention: &str| {
        let view = "name: visits, entity: item, event_time: at, ttl: 1d, features: [{name: n, type: int64}]";
        let yaml = format!("project: shop\nviews: [{{{view}, retention: {retention}}}]\n");
        vec![DefinitionFile { name: "visits.yaml".into(), yaml }]
    };
    client.apply(definitions("36500d")).await.expect("applies");
    // One segment, with a row that will be too old and one that will not.
    let upload_id = served.upload(b"sku,at,n\ns,2013-06-01T00:00:00Z,1\ns,2200-01-01T00:00:00Z,2\n").await;
    let file = IngestFile { upload_id, name: "visits.csv".into(), ..IngestFile::default() };
    let request = IngestRequest { view: "visits".into(), files: vec![file], ..IngestRequest::default() };
    let events = served.store().ingest(request).await.expect("begins").into_inner();
    events.try_collect::<Vec<_>>().await.expect("loads");

    let (mut steps, files) = (Vec::new(), definitions("30d"));
    let plan = client
        .plan_with_progress(files.clone(), lineate_client::ApplyOptions::default(), |step| steps.push(step))
        .await
        .expect("plans");
    assert_eq!(phases(&steps), ["counting old rows"]);
    assert_eq!((steps[0].total, plan.old_rows[0].rows), (Some(2), 1));
    assert_eq!(plan, client.plan(files).await.expect("plans"));
    drop(client);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opening_a_store_reports_the_entries_that_are_replayed() {
    static STEPS: Mutex<Vec<Progress>> = Mutex::new(Vec::new());
    let note: fn(Progress) = |step| STEPS.lock().expect("is not poisoned").push(step);
    let directory = tempfile::tempdir().expect("a directory");
    let signing = SigningOptions::default();
    let opening = Embedded::open(directory.path().join("store"), true, &signing, None, None, note, None);
    opening.await.expect("opens").close().await.expect("closes");
    let steps = STEPS.lock().expect("is not poisoned").clone();
    assert_eq!(phases(&steps), ["replaying the log", ""]);
    assert!(steps[0].total.is_some_and(|total| steps[0].done <= total), "{steps:?}");
}
