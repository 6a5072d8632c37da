//! A program against version 0.13.0: it makes and verifies a training set in parts, and checks the hash of a download. Never edit it.

use std::{collections::BTreeMap, error::Error, path::Path, sync::Arc};

use arrow::array::{ArrayRef, RecordBatch, StringArray, TimestampMicrosecondArray};
use bytes::Bytes;
use futures::{TryStreamExt, stream};
use hyper_util::rt::TokioIo;
use lineate_client::{
    Client, IntoView, UploadSource, Uploaded, ipc,
    v1::{
        BeginDatasetRequest, CommitDatasetRequest, CreateDatasetEvent, CreateDatasetRequest, DefinitionFile,
        JoinPartRequest, JoinedPart, Piece, ShowDatasetRequest, VerifyDatasetEvent, VerifyPartRequest,
        create_dataset_event, join_part_event, parts_client::PartsClient, verify_dataset_event,
    },
};
use lineate_server::{Embedded, SigningOptions};
use lineate_types::Hash;
use prost::Message;
use tonic::transport::{Channel, Endpoint, Uri};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views: [{name: sales, entity: customer, event_time: sold_at, features: [{name: amount, type: int64}]}]
services: [{name: churn, features: [sales.amount]}]
";
const LOADED: &str = "customer,sold_at,amount\nann,2024-01-01T00:00:00Z,10\n";
/// 2024-01-02.
const LABEL_TIME_US: i64 = 1_704_153_600_000_000;

pub async fn main(directory: &Path) -> Result<()> {
    let signing = SigningOptions::default();
    let embedded = Arc::new(Embedded::open(directory.join("store"), true, &signing, None, None, |_| ()).await?);
    let pipes = embedded.clone();
    let client = Client::over(move || {
        let pipes = pipes.clone();
        async move { pipes.connect().await }
    });
    let pipes = embedded.clone();
    let connector = tower::service_fn(move |_: Uri| {
        let pipes = pipes.clone();
        async move { pipes.connect().await.map(TokioIo::new) }
    });
    let mut parts = PartsClient::new(Endpoint::from_static("http://embedded").connect_with_connector_lazy(connector));
    Box::pin(load(&client)).await?;
    let files = Box::pin(make(&client, &mut parts)).await?;
    Box::pin(verify(&mut parts, files)).await?;
    Box::pin(download(&client)).await?;
    drop((client, parts));
    Ok(embedded.close().await?)
}

async fn upload(client: &Client, name: &str, bytes: Bytes) -> Result<Uploaded> {
    Ok(client.upload(UploadSource::Bytes { name: name.into(), bytes }, |_| ()).await?)
}

async fn load(client: &Client) -> Result<()> {
    let file = DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() };
    client.apply(vec![file]).await?;
    let into = IntoView { view: "sales".into(), columns: BTreeMap::new(), strict: true };
    client.ingest(into, vec![upload(client, "rows.csv", LOADED.into()).await?], false, |_| ()).await?;
    Ok(())
}

fn labels(customers: &[&str]) -> Result<Bytes> {
    let keys: ArrayRef = Arc::new(StringArray::from(customers.to_vec()));
    let times = TimestampMicrosecondArray::from(vec![LABEL_TIME_US; customers.len()]).with_timezone("UTC");
    let times: ArrayRef = Arc::new(times);
    Ok(ipc::encode(&RecordBatch::try_from_iter([("customer", keys), ("event_timestamp", times)])?)?)
}

fn one_piece(request: &impl Message) -> Vec<Piece> {
    vec![Piece { data: request.encode_to_vec().into(), is_last: true, ..Default::default() }]
}

async fn join(parts: &mut PartsClient<Channel>, request: JoinPartRequest) -> Result<(JoinedPart, Bytes)> {
    let mut events = parts.join(stream::iter(one_piece(&request))).await?.into_inner();
    let (mut joined, mut content) = (None, Vec::new());
    while let Some(event) = events.message().await? {
        match event.event {
            Some(join_part_event::Event::Data(data)) => content.extend_from_slice(&data),
            Some(join_part_event::Event::Part(part)) => joined = Some(part),
            _ => {}
        }
    }
    Ok((joined.ok_or("the join has no end")?, content.into()))
}

async fn make(client: &Client, parts: &mut PartsClient<Channel>) -> Result<Vec<Bytes>> {
    let begin = BeginDatasetRequest {
        name: "shop/wide".into(),
        service: "shop/churn".into(),
        labels: labels(&[])?,
        ..Default::default()
    };
    let ticket = parts.begin(begin).await?.into_inner().ticket;
    let (mut receipts, mut files) = (Vec::new(), Vec::new());
    for labels in [labels(&["ann", "bob"])?, labels(&["ann"])?] {
        let (joined, content) = join(parts, JoinPartRequest { ticket: ticket.clone(), labels, ..Default::default() }).await?;
        assert_eq!(joined.file.ok_or("the part has no file")?.hash, Hash::of(&content).to_string());
        receipts.push(joined.receipt);
        files.push(content);
    }

    let sample_upload_id = upload(client, "sample.arrow", labels(&["ann"])?).await?.upload_id;
    let location = "s3://sets/wide".into();
    let commit = CommitDatasetRequest { ticket, receipts, location, sample_upload_id, ..Default::default() };
    let mut events: Vec<CreateDatasetEvent> = parts.commit(commit).await?.into_inner().try_collect().await?;
    let Some(create_dataset_event::Event::Dataset(made)) = events.pop().and_then(|last| last.event) else {
        return Err("the commit has no end".into());
    };
    assert_eq!((made.version, made.rows), (1, 3));
    let outside = client.show_dataset("wide").await?.parts.ok_or("it is not in parts")?;
    assert_eq!((outside.location.as_str(), outside.files, outside.sample_rows), ("s3://sets/wide", 2, 1));
    Ok(files)
}

async fn verify(parts: &mut PartsClient<Channel>, files: Vec<Bytes>) -> Result<()> {
    let listing = parts.list(ShowDatasetRequest { dataset: "shop/wide".into(), ..Default::default() }).await?.into_inner();
    assert_eq!(listing.parts.iter().map(|part| part.rows).collect::<Vec<u64>>(), [2, 1]);
    for (part, content) in (0u32..).zip(files) {
        let request = VerifyPartRequest { dataset: listing.dataset.clone(), part, content, ..Default::default() };
        let events = parts.verify(stream::iter(one_piece(&request))).await?.into_inner();
        let mut events: Vec<VerifyDatasetEvent> = events.try_collect().await?;
        let last = events.pop().and_then(|last| last.event);
        assert!(matches!(last, Some(verify_dataset_event::Event::Report(report)) if report.verified));
    }
    Ok(())
}

async fn download(client: &Client) -> Result<()> {
    let spine = upload(client, "labels.arrow", labels(&vec!["ann"; 70_000])?).await?;
    let request = CreateDatasetRequest { name: "long".into(), service: "churn".into(), ..Default::default() };
    client.create_dataset(request, spine, |_| ()).await?;
    let (mut file, mut content) = (client.download_dataset("long").await?, Vec::new());
    while let Some(bytes) = file.next().await? {
        content.extend_from_slice(&bytes);
    }
    assert_eq!(client.show_dataset("long").await?.download_hash, Hash::of(&content).to_string());
    Ok(())
}
