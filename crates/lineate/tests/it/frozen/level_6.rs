//! A program against commit `e40d2716`: it serves a store, and takes rows from a file to a verified model. Never edit it.

use std::{collections::BTreeMap, error::Error, path::Path, sync::Arc, time::Duration};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, StringArray},
    datatypes::Int64Type,
};
use futures::{TryStreamExt, stream};
use lineate_client::{
    Client, ConnectOptions, Endpoint, IntoView, PushSummary, Rows, RowsPayload, UploadSource, Uploaded,
    v1::{CreateDatasetRequest, DefinitionFile, RegisterModelRequest},
};
use lineate_server::{Bounds, ListenAddress, ServeOptions, Server, SigningOptions};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views: [{name: sales, entity: customer, event_time: sold_at, features: [{name: amount, type: int64}]}]
services: [{name: churn, features: [sales.amount]}]
";
const LOADED: &str = "customer,sold_at,amount\nann,2024-01-01T00:00:00Z,10\n";
const PUSHED: &str = r#"{"customer": "ann", "sold_at": "2024-01-03T00:00:00Z", "amount": 30}"#;
const LABELS: &str = "customer,event_timestamp\nann,2024-01-02T00:00:00Z\n";

pub async fn main(directory: &Path) -> Result<()> {
    let minute = Duration::from_secs(60);
    let options = ServeOptions {
        data_dir: directory.join("store"),
        listen: ListenAddress::Tcp("127.0.0.1:0".parse()?),
        resp: None,
        insecure: false,
        tls: None,
        cache_bytes: None,
        log_bytes: None,
        bounds: Bounds {
            connections: 100,
            idle_timeout: minute,
            send_timeout: minute,
            query_timeout: minute,
            drain_timeout: Duration::from_secs(1),
        },
        cluster: None,
        signing: SigningOptions { keys: Vec::new(), command: None, last_signed: None },
        sql: None,
        tasks: None,
        objects: None,
    };
    let server = Server::bind(options).await?.with_allowed_hosts(Vec::new()).with_alerts(Vec::new());
    let address = match server.local_address() {
        ListenAddress::Tcp(address) => address.to_string(),
        ListenAddress::Unix(path) => format!("unix:{}", path.display()),
    };
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = tokio::spawn(server.run(async { _ = stopped.await }));

    let client = Client::connect_with(&address, &ConnectOptions { tls: None, token: None }).await?;
    match client.endpoint() {
        Endpoint::Address(reached) => assert!(reached.contains(&address)),
        Endpoint::Embedded => return Err("the client has no address".into()),
    }
    Box::pin(write(&client)).await?;
    Box::pin(look_up(&client)).await?;
    Box::pin(train(&client)).await?;
    drop((client, stop));
    Ok(serving.await??)
}

async fn write(client: &Client) -> Result<()> {
    let file = DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() };
    client.apply(vec![file]).await?;
    let into = IntoView { view: "sales".into(), columns: BTreeMap::new(), strict: true };
    assert_eq!(client.ingest(into, vec![upload(client, LOADED).await?], false, |_| ()).await?.rows, 1);

    let batch = Rows { payload: RowsPayload::Ndjson(PUSHED.into()), first_row: 1 };
    let PushSummary { session: _, batches, rows, duplicates, last_commit_us: _, notices: _ } =
        client.push("sales", stream::iter([Ok(batch)]), |_| ()).await?;
    assert_eq!((batches, rows, duplicates), (1, 1, 0));
    Ok(())
}

async fn look_up(client: &Client) -> Result<()> {
    let keys: ArrayRef = Arc::new(StringArray::from(vec!["ann"]));
    let entities = RecordBatch::try_from_iter([("customer", keys)])?;
    assert_eq!(amount(&client.get_features_of("churn", &entities, None).await?.features), 30);
    Ok(())
}

async fn train(client: &Client) -> Result<()> {
    let request = CreateDatasetRequest {
        name: "labelled".into(),
        service: "churn".into(),
        time_column: "event_timestamp".into(),
        mode: "event".into(),
        ..Default::default()
    };
    client.create_dataset(request, upload(client, LABELS).await?, |_| ()).await?;
    let batches: Vec<RecordBatch> = client.pull_dataset("labelled").await?.try_collect().await?;
    assert_eq!(amount(&batches[0]), 10);

    let request = RegisterModelRequest {
        name: "churn".into(),
        datasets: vec!["labelled".into()],
        ..Default::default()
    };
    assert_eq!(client.register_model(request, Vec::new()).await?.version, 1);
    assert!(client.verify(Some("model:churn"), None, |_| ()).await?.verified);
    Ok(())
}

async fn upload(client: &Client, text: &'static str) -> lineate_client::Result<Uploaded> {
    client.upload(UploadSource::Bytes { name: "rows.csv".into(), bytes: text.into() }, |_| ()).await
}

fn amount(rows: &RecordBatch) -> i64 {
    rows["sales__amount"].as_primitive::<Int64Type>().value(0)
}

/// These patterns stop compiling if a type gains a field or a variant.
mod exhaustive {
    use lineate_client::{Erased, GrantToken, Granted, RowsPayload, TlsFiles, UploadSource, Uploaded};
    use lineate_server::{ClusterOptions, TaskPlugin, TlsOptions};

    fn erased(Erased { texts, keys }: Erased) {}
    fn granted(Granted { caller, token }: Granted) {}
    fn tls_files(TlsFiles { authority, identity }: TlsFiles) {}
    fn uploaded(Uploaded { source, upload_id, hash, bytes }: Uploaded) {}
    fn cluster(ClusterOptions { node, nodes, listen, copies, remote_joins, release }: ClusterOptions) {}
    fn tasks(TaskPlugin { run, serve }: TaskPlugin) {}
    fn tls(TlsOptions { identity, authority }: TlsOptions) {}

    fn enums(token: GrantToken, payload: RowsPayload, source: UploadSource) {
        let (GrantToken::Never | GrantToken::IfMissing | GrantToken::New) = token;
        let (RowsPayload::Ndjson(_) | RowsPayload::ArrowIpc(_)) = payload;
        let (UploadSource::File(_)
        | UploadSource::NamedFile { path: _, name: _ }
        | UploadSource::Bytes { name: _, bytes: _ }) = source;
    }
}
