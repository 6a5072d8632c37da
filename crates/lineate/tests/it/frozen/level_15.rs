//! A program against version 0.15.0: it follows a folder, adds a nested field as a feature, and replays the source. Never edit it.

use std::{collections::BTreeMap, error::Error, fs, path::Path, sync::Arc, time::Duration};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, StringArray},
    datatypes::Int64Type,
};
use lineate_client::{
    Client, ConnectOptions,
    v1::{DefinitionFile, ReplaySourceRequest},
};
use lineate_server::{Bounds, ListenAddress, ServeOptions, Server, SigningOptions};
use lineate_sources::{Connection, Connections, Sources, System};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views:
  - name: sales
    entity: customer
    event_time: sold_at
    source: {connection: lake, files: '*.ndjson', changes: append}
    features:
      - {name: amount, type: int64, from: price.amount}
";
const ADDED: &str = "
      - {name: tax, type: int64, from: price.tax}
services: [{name: churn, features: [sales.tax]}]
";
const SOLD: &str = r#"{"customer": "ann", "sold_at": "2024-01-01T00:00:00Z", "price": {"amount": 10, "tax": 2}}"#;

pub async fn main(directory: &Path) -> Result<()> {
    let lake = directory.join("lake");
    fs::create_dir(&lake)?;
    fs::write(lake.join("sold.ndjson"), format!("{SOLD}\n"))?;
    let connection = Connection {
        name: "lake".parse()?,
        projects: vec!["shop".parse()?],
        system: System::Objects { url: format!("file://{}", lake.display()) },
        allow: Vec::new(),
        options: BTreeMap::new(),
        secret_files: BTreeMap::new(),
    };
    let sources = Sources::new(Connections::new(vec![connection])?, None);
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
    let server = Server::bind(options).await?.with_sources(sources);
    let address = match server.local_address() {
        ListenAddress::Tcp(address) => address.to_string(),
        ListenAddress::Unix(path) => format!("unix:{}", path.display()),
    };
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = tokio::spawn(server.run(async { _ = stopped.await }));

    let client = Client::connect_with(&address, &ConnectOptions { tls: None, token: None }).await?;
    Box::pin(follow(&client, DEFINITIONS.to_owned())).await?;
    Box::pin(follow(&client, format!("{DEFINITIONS}{ADDED}"))).await?;
    Box::pin(replay(&client)).await?;
    drop((client, stop));
    Ok(serving.await??)
}

async fn follow(client: &Client, yaml: String) -> Result<()> {
    client.apply(vec![DefinitionFile { name: "shop.yaml".into(), yaml, ..Default::default() }]).await?;
    client.wait_for_source("shop/sales", Some(Duration::from_secs(120)), |_| ()).await?;
    Ok(())
}

async fn replay(client: &Client) -> Result<()> {
    for plan in [true, false] {
        let request = ReplaySourceRequest { view: "shop/sales".into(), plan, ..Default::default() };
        let report = client.replay_source(request, |_| ()).await?;
        assert_eq!(report.replaced, 1);
        assert_eq!(report.load.is_none(), plan);
    }
    let keys: ArrayRef = Arc::new(StringArray::from(vec!["ann"]));
    let entities = RecordBatch::try_from_iter([("customer", keys)])?;
    let found = client.get_features_of("churn", &entities, None).await?;
    assert_eq!(found.features["sales__tax"].as_primitive::<Int64Type>().value(0), 2);
    Ok(())
}
