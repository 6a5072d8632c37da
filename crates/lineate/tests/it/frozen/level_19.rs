//! A program against version 0.19.0: a mirror stops for its drift, and that is accepted. Never edit it.

use std::{collections::BTreeMap, error::Error, fs, path::Path, time::Duration};

use lineate_client::{
    Client, ConnectOptions,
    v1::{DefinitionFile, ResumeSourceRequest},
};
use lineate_server::{Bounds, ListenAddress, ServeOptions, Server, SigningOptions};
use lineate_sources::{Connection, Connections, Sources, System};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: int64}]}]
views:
  - name: accounts
    entity: customer
    event_time: seen_at
    from: {seen_at: __timestamp}
    source: {connection: lake, files: '*.csv', changes: mirror, max_drift: 0.3}
    features: [{name: spend, type: int64}]
";
const VIEW: &str = "shop/accounts";
const PATIENCE: Option<Duration> = Some(Duration::from_secs(120));

pub async fn main(directory: &Path) -> Result<()> {
    let lake = directory.join("lake");
    fs::create_dir(&lake)?;
    export(&lake, 200)?;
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
    let file = DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() };
    Box::pin(client.apply(vec![file])).await?;
    Box::pin(stop_and_accept(&client, &lake)).await?;
    drop((client, stop));
    Ok(serving.await??)
}

async fn stop_and_accept(client: &Client, lake: &Path) -> Result<()> {
    client.wait_for_source(VIEW, PATIENCE, |_| ()).await?;
    export(lake, 80)?;
    assert!(client.wait_for_source(VIEW, PATIENCE, |_| ()).await.is_err());
    assert_eq!(client.list_sources(Some(VIEW)).await?.sources[0].state, "stopped");

    let request = ResumeSourceRequest { view: VIEW.into(), accept_gap: true, ..Default::default() };
    assert!(client.resume_source(request).await?.gap.is_some());
    assert_eq!(client.wait_for_source(VIEW, PATIENCE, |_| ()).await?.state, "following");
    Ok(())
}

fn export(lake: &Path, customers: u32) -> Result<()> {
    let rows: String = (0..customers).map(|customer| format!("{customer},10\n")).collect();
    fs::write(lake.join("part"), format!("customer,spend\n{rows}"))?;
    Ok(fs::rename(lake.join("part"), lake.join("accounts.csv"))?)
}
