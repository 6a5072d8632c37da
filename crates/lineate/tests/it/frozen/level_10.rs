//! A program against version 0.10.0: it defines a source, pauses it and resumes it. Never edit it.

use std::{error::Error, path::Path, sync::Arc};

use lineate_client::{
    Client,
    v1::{DefinitionFile, ResumeSourceRequest},
};
use lineate_server::{Embedded, SigningOptions};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views:
  - name: sales
    entity: customer
    event_time: sold_at
    features: [{name: amount, type: int64}]
    source: {connection: lake, files: 'sales/*.csv'}
";

pub async fn main(directory: &Path) -> Result<()> {
    let signing = SigningOptions::default();
    let embedded = Arc::new(Embedded::open(directory.join("store"), true, &signing, None, None, |_| ()).await?);
    let pipes = embedded.clone();
    let client = Client::over(move || {
        let pipes = pipes.clone();
        async move { pipes.connect().await }
    });
    Box::pin(define(&client)).await?;
    drop(client);
    Ok(embedded.close().await?)
}

async fn define(client: &Client) -> Result<()> {
    let file = DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() };
    client.apply(vec![file]).await?;
    let paused = client.pause_source("shop/sales").await?;
    assert_eq!(client.list_sources(None).await?.sources, [paused.clone()]);
    client.resume_source(ResumeSourceRequest { view: "shop/sales".into(), ..Default::default() }).await?;
    let resumed = client.list_sources(Some("shop/sales")).await?.sources.pop().ok_or("it is not listed")?;
    assert_ne!(resumed.state, paused.state);
    Ok(())
}
