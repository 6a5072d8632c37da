//! Training sets in parts, and the many files of a stored one.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray},
    compute::concat,
    ipc::writer::StreamWriter,
};
use bytes::Bytes;
use lineate_node::{
    Node,
    api::{EntityKeys, ErasureTerm},
};
use lineate_state::meta::DatasetState;
use lineate_training::{
    DatasetFile, DatasetReport, DatasetRequest, DatasetRows, Error, JoinedPart, PartsRequest, PartsToCommit,
    Result, Targets, Ticket, begin_parts, commit_parts, join_part, list_parts, plan_erasure, verify,
    verify_part,
};
use lineate_types::{EntityKey, Hash, KeyValue, Requester, VersionedName, limits};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use crate::store::{definitions, erase_rows, ingest, open, quiet, tester, upload};

const WEATHER: &str = r#"
{"origin":"JFK","event_timestamp":"2013-06-01T10:00:00Z","created_timestamp":"2013-06-01T10:15:00Z","temp":20.5,"wind_dir":180}
{"origin":"LGA","event_timestamp":"2013-06-01T11:00:00Z","created_timestamp":"2013-06-01T11:15:00Z","temp":19.0,"wind_dir":90}
"#;
/// It would change the features of most labels.
const LATE: &str = r#"
{"origin":"JFK","event_timestamp":"2013-06-01T11:00:00Z","created_timestamp":"2013-06-01T11:15:00Z","temp":30.0,"wind_dir":10}
"#;
const SPLIT: &str = "key=origin:80,10,10";
/// The only label with LGA. It is in the second file of a large training set.
const OF_LGA: i64 = 70_000;
/// The labels of three parts.
const PARTS: [Range<i64>; 3] = [OF_LGA - 10..OF_LGA - 3, OF_LGA - 3..OF_LGA + 1, OF_LGA + 1..OF_LGA + 10];

/// Labels with these numbers, as an Arrow stream. Every third one is too late for any row.
fn labels(numbers: Range<i64>) -> Bytes {
    let time = |number: i64| (1_370_085_600 + if number % 3 == 0 { 86_400 } else { 0 }) * 1_000_000;
    let origin = |number: i64| if number == OF_LGA { "LGA" } else { "JFK" };
    let times = TimestampMicrosecondArray::from_iter_values(numbers.clone().map(time)).with_timezone("UTC");
    let columns: [(&str, ArrayRef); 4] = [
        ("event_timestamp", Arc::new(times)),
        ("origin", Arc::new(StringArray::from_iter_values(numbers.clone().map(origin)))),
        ("dest", Arc::new(StringArray::from_iter_values(numbers.clone().map(|_| "JFK")))),
        ("label", Arc::new(Int64Array::from_iter_values(numbers))),
    ];
    let batch = RecordBatch::try_from_iter(columns).expect("a batch");
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema()).expect("begins");
    writer.write(&batch).expect("writes");
    writer.into_inner().expect("ends").into()
}

fn lga() -> EntityKeys {
    let (project, entity) = ("flights".parse().expect("a name"), "airport".parse().expect("a name"));
    let key = EntityKey::encode(&[KeyValue::String("LGA")]).expect("short");
    [((project, entity), [key].into())].into()
}

async fn store_with_weather() -> (tempfile::TempDir, Node) {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    ingest(&node, "weather", WEATHER).await.expect("loads");
    (directory, node)
}

fn state(node: &Node, name: &str) -> DatasetState {
    let name: VersionedName = name.parse().expect("a name");
    node.records().dataset(&"flights".parse().expect("a name"), &name).expect("exists")
}

/// Creates the training set `whole` in the store.
async fn create_whole(node: &Node, numbers: Range<i64>, split: Option<&str>) -> DatasetState {
    let request = DatasetRequest {
        project: None,
        name: "whole".parse().expect("a name"),
        service: "delay_model".parse().expect("a name"),
        spine: upload(node, labels(numbers)).await,
        spine_path: "labels".into(),
        time_column: "event_timestamp".into(),
        mode: None,
        snapshot: None,
        run: None,
        window_rows: limits::TRAINING_WINDOW_ROWS,
    };
    let labels = lineate_training::LabelOptions { split: split.map(str::to_owned), ..Default::default() };
    lineate_training::create(node, &tester(), request, labels, quiet()).await.expect("joins");
    state(node, "whole")
}

/// Begins the training set `parted`.
async fn begin(node: &Node) -> Ticket {
    let request = PartsRequest {
        project: None,
        name: "parted".parse().expect("a name"),
        service: "delay_model".parse().expect("a name"),
        labels: labels(0..1),
        time_column: "event_timestamp".into(),
        mode: None,
        snapshot: None,
        split: Some(SPLIT.into()),
        targets: Targets::default(),
    };
    Ticket::open(node, &begin_parts(node, request).await.expect("begins").ticket).expect("is from this store")
}

async fn join_all(node: &Node, ticket: &Ticket) -> Vec<JoinedPart> {
    let mut parts = Vec::new();
    for numbers in PARTS {
        parts.push(join_part(node, ticket.clone(), labels(numbers), quiet()).await.expect("joins"));
    }
    parts
}

/// Records parts. The sample is the first of [`PARTS`], so it lacks LGA.
async fn commit<'p>(
    node: &Node,
    ticket: &Ticket,
    parts: impl IntoIterator<Item = &'p JoinedPart>,
) -> Result<DatasetReport> {
    let receipts = parts.into_iter().map(|part| Bytes::from(part.receipt.clone())).collect();
    let [first, ..] = PARTS;
    let sample = upload(node, labels(first)).await;
    let parts = PartsToCommit {
        ticket: ticket.clone(),
        receipts,
        location: "s3://sets/parted".into(),
        sample,
        run: None,
    };
    commit_parts(node, Requester::from(&tester()), parts, quiet()).await
}

fn batches_of(file: Bytes) -> Vec<RecordBatch> {
    let batches = ParquetRecordBatchReaderBuilder::try_new(file).expect("is Parquet").build().expect("reads");
    batches.map(|batch| batch.expect("is intact")).collect()
}

/// The names and the values of the columns of some batches.
fn columns(batches: &[RecordBatch]) -> Vec<(String, ArrayRef)> {
    let schema = batches[0].schema();
    let column = |position: usize| {
        let pieces: Vec<&dyn Array> = batches.iter().map(|batch| batch.column(position).as_ref()).collect();
        (schema.field(position).name().clone(), concat(&pieces).expect("have one type"))
    };
    (0..schema.fields().len()).map(column).collect()
}

fn download(node: &Node, set: &DatasetState) -> Bytes {
    let pieces: Vec<Bytes> =
        DatasetFile::open(node, set).expect("opens").map(|piece| piece.expect("is intact")).collect();
    pieces.concat().into()
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_equal_one_training_set_despite_a_later_load() {
    let (_directory, node) = store_with_weather().await;
    let whole = create_whole(&node, OF_LGA - 10..OF_LGA + 10, Some(SPLIT)).await;
    let ticket = begin(&node).await;
    ingest(&node, "weather", LATE).await.expect("loads");
    let parts = join_all(&node, &ticket).await;
    commit(&node, &ticket, &parts).await.expect("is recorded");

    let batches: Vec<RecordBatch> = parts.iter().flat_map(|part| batches_of(part.content.clone())).collect();
    assert_eq!(columns(&batches), columns(&batches_of(download(&node, &whole))));
    let parted = state(&node, "parted");
    let (draft, wanted) = (&parted.draft, &whole.draft);
    assert_eq!((draft.all_rows(), draft.rows), (20, 7));
    assert_eq!((&draft.columns, &draft.matches), (&wanted.columns, &wanted.matches));
    assert_eq!(draft.spine.split, wanted.spine.split);
    assert_eq!(
        list_parts(&node, &parted).expect("lists"),
        parts.iter().map(|one| one.part).collect::<Vec<_>>()
    );
    for (number, part) in parts.iter().enumerate() {
        let report = verify_part(&node, parted.clone(), number, part.content.clone(), quiet())
            .await
            .expect("compares");
        assert!(report.verified && report.columns.len() == draft.columns.len(), "{report:?}");
    }
    let other = verify_part(&node, parted.clone(), 0, parts[1].content.clone(), quiet()).await;
    assert!(!other.expect("compares").verified);

    // None of these takes the sample for the training set.
    assert!(matches!(DatasetRows::new(&node, &parted), Err(Error::InParts(_))));
    assert!(matches!(DatasetFile::open(&node, &parted), Err(Error::InParts(_))));
    let verified = verify(&node, None, &"parted".parse().expect("a name"), quiet()).await;
    assert!(matches!(verified, Err(Error::InParts(_))));

    // Without its sample, its parts still verify.
    let wanted = lineate_node::Removable::RowsOf("dataset:parted".parse().expect("a node"));
    node.definitions().remove(&tester(), &wanted, "old", quiet()).await.expect("removes");
    assert!(parted.files().all(|file| node.files().blobs().open(&file).is_err()));
    let report = verify_part(&node, state(&node, "parted"), 0, parts[0].content.clone(), quiet()).await;
    assert!(report.expect("compares").verified);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_that_do_not_belong_together_are_not_recorded() {
    let (_directory, node) = store_with_weather().await;
    let (ticket, other) = (begin(&node).await, begin(&node).await);
    let (parts, of_other) = (join_all(&node, &ticket).await, join_all(&node, &other).await);
    for (second, why) in [(&parts[0], "is named twice"), (&of_other[1], "another ticket")] {
        let error = commit(&node, &ticket, [&parts[0], second]).await.expect_err("is refused").to_string();
        assert!(error.contains(why), "{error}");
    }
    erase_rows(&node, &tester(), lga(), "order".into(), quiet()).await.expect("erases");
    let joined = join_part(&node, ticket.clone(), labels(0..1), quiet()).await.map(drop);
    for refused in [joined, commit(&node, &ticket, &parts).await.map(drop)] {
        let error = refused.expect_err("is refused").to_string();
        assert!(error.contains("rows were erased since"), "{error}");
    }
    assert_eq!(node.meta().read().datasets().count(), 0);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_names_parts_whose_sample_lacks_the_key() {
    let (_directory, node) = store_with_weather().await;
    let ticket = begin(&node).await;
    let parts = join_all(&node, &ticket).await;
    commit(&node, &ticket, &parts).await.expect("is recorded");
    let plan = plan_erasure(&node, None, lga(), ErasureTerm::Ordinary, quiet()).await.expect("plans");
    assert!(plan.rows.datasets.is_empty() && plan.incomplete.is_some(), "{plan:?}");
    let is_named = |(_, message): &(_, lineate_types::Phrase)| {
        message.contains("parted@v1") && message.contains("s3://sets/parted")
    };
    assert!(plan.copies.iter().any(is_named), "{plan:?}");

    erase_rows(&node, &tester(), lga(), "order".into(), quiet()).await.expect("erases");
    let verifying = |number: usize| {
        verify_part(&node, state(&node, "parted"), number, parts[number].content.clone(), quiet())
    };
    assert!(verifying(0).await.expect("has no erased row").verified);
    let with_key = verifying(1).await;
    assert!(matches!(with_key, Err(Error::EventsErased { .. })), "{with_key:?}");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_replaces_only_the_file_with_the_key_and_the_hash_of_the_download() {
    let (_directory, node) = store_with_weather().await;
    let before = create_whole(&node, 0..140_000, None).await;
    assert_eq!(before.draft.download, Some(Hash::of(&download(&node, &before))));
    erase_rows(&node, &tester(), lga(), "order".into(), quiet()).await.expect("erases");

    let after = state(&node, "whole");
    let rows = |set: &DatasetState| set.draft.files.iter().map(|file| file.rows).collect::<Vec<_>>();
    assert_eq!(rows(&before), [32_768, 32_768, 32_768, 32_768, 8_928]);
    assert_eq!(rows(&after), [32_768, 32_768, 32_767, 32_768, 8_928]);
    let are_kept: Vec<bool> =
        before.draft.files.iter().zip(&after.draft.files).map(|(old, new)| old == new).collect();
    assert_eq!(are_kept, [true, true, false, true, true]);
    let file = download(&node, &after);
    assert_eq!(after.draft.download, Some(Hash::of(&file)));
    let left: ArrayRef =
        Arc::new(Int64Array::from_iter_values((0..140_000).filter(|number| *number != OF_LGA)));
    assert!(columns(&batches_of(file)).contains(&("label".to_owned(), left)));
    node.shutdown().await.expect("stops");
}
