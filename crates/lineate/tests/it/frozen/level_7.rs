//! A program against commit `86c990c0`: it upgrades definitions in an embedded store and on a server. Never edit it.

use std::{error::Error, path::Path, sync::Arc};

use lineate_client::{Client, v1::DefinitionFile};
use lineate_server::{Bounds, Embedded, Opened, ServeOptions, Server, SigningOptions};
use lineate_types::{ErrorKind, HasKind};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views: [{name: sales, entity: customer, event_time: sold_at, features: [{name: amount, type: int64}]}]
";

pub async fn main(directory: &Path) -> Result<()> {
    let store_id = Box::pin(embed(&directory.join("embedded"))).await?;
    let options = ServeOptions {
        data_dir: directory.join("served"),
        listen: "127.0.0.1:0".parse()?,
        resp: None,
        insecure: false,
        tls: None,
        cache_bytes: None,
        log_bytes: None,
        bounds: Bounds::default(),
        cluster: None,
        signing: SigningOptions::default(),
        sql: None,
        tasks: None,
        objects: None,
    };
    let server = Server::bind_with_progress(options, |_| ()).await?.with_keep_for_backups(None);
    let address = server.local_address().to_string();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = tokio::spawn(server.run(async { _ = stopped.await }));

    let client = Client::connect(&address).await?;
    assert_ne!(client.status().await?.store_id, store_id);
    Box::pin(upgrade(&client)).await?;
    drop((client, stop));
    Ok(serving.await??)
}

async fn embed(data_dir: &Path) -> Result<String> {
    let signing = SigningOptions::default();
    let embedded = Arc::new(Embedded::open(data_dir.into(), true, &signing, None, None, |_| ()).await?);
    let Opened { store_id, created } = embedded.opened().clone();
    assert!(created);
    let pipes = embedded.clone();
    let client = Client::over(move || {
        let pipes = pipes.clone();
        async move { pipes.connect().await }
    });
    Box::pin(upgrade(&client)).await?;
    drop(client);
    embedded.close().await?;
    Ok(store_id)
}

async fn upgrade(client: &Client) -> Result<()> {
    client.apply_with_progress(files(), None, |_| ()).await?;
    let plan = client.plan_upgrade(files(), |_| ()).await?;
    assert!(plan.latest_revision >= 2);
    client.apply_upgrade(files(), Some(&plan), |_| ()).await?;
    assert!(!client.list_definitions("shop").await?.definitions.is_empty());
    let refusal = client.show_model("missing").await.err().ok_or("a missing model was found")?;
    assert_eq!(refusal.kind(), ErrorKind::NotFound);
    Ok(())
}

/// Only compiled, since it needs SQL.
async fn refresh(client: &Client) -> Result<usize> {
    Ok(client.refresh_outdated(None, |_| ()).await?.refreshes.len())
}

fn files() -> Vec<DefinitionFile> {
    vec![DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() }]
}
