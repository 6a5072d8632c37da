//! A program against version 0.8.0: it erases a person, checks the remaining rows, and revokes a role. Never edit it.

use std::{collections::BTreeMap, error::Error, path::Path, sync::Arc};

use lineate_client::{
    Client, GrantToken, IntoView, UploadSource, Uploaded,
    v1::{CreateDatasetRequest, DefinitionFile, EraseRowsRequest, erase_rows_request::EntityKey},
};
use lineate_server::{Embedded, SigningOptions};
use lineate_types::{AccessRole, Name};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views: [{name: sales, entity: customer, event_time: sold_at, features: [{name: amount, type: int64}]}]
services: [{name: churn, features: [sales.amount]}]
";
const LOADED: &str = "customer,sold_at,amount\nann,2024-01-01T00:00:00Z,10\nbob,2024-01-01T00:00:00Z,20\n";
const LABELS: &str = "customer,event_timestamp\nann,2024-01-02T00:00:00Z\n";

pub async fn main(directory: &Path) -> Result<()> {
    let signing = SigningOptions::default();
    let embedded = Arc::new(Embedded::open(directory.join("store"), true, &signing, None, None, |_| ()).await?);
    let pipes = embedded.clone();
    let client = Client::over(move || {
        let pipes = pipes.clone();
        async move { pipes.connect().await }
    });
    Box::pin(erase(&client)).await?;
    Box::pin(check(&client)).await?;
    Box::pin(revoke(&client)).await?;
    drop(client);
    Ok(embedded.close().await?)
}

async fn erase(client: &Client) -> Result<()> {
    let file = DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() };
    client.apply(vec![file]).await?;
    let into = IntoView { view: "sales".into(), columns: BTreeMap::new(), strict: true };
    client.ingest(into, vec![upload(client, LOADED).await?], false, |_| ()).await?;

    let bob = EntityKey { entity: "customer".into(), values: vec!["bob".into()], ..Default::default() };
    let request = EraseRowsRequest { entities: vec![bob], order: "request".into(), ..Default::default() };
    assert_eq!(client.erase_rows(request, |_| ()).await?.incomplete, "");
    assert_eq!(client.rehash("sales", |_| ()).await?.records, 0);
    Ok(())
}

async fn check(client: &Client) -> Result<()> {
    let request = CreateDatasetRequest {
        name: "labelled".into(),
        service: "churn".into(),
        time_column: "event_timestamp".into(),
        mode: "event".into(),
        ..Default::default()
    };
    client.create_dataset(request, upload(client, LABELS).await?, |_| ()).await?;
    let hashed = client.check_row_hashes("labelled", |_| ()).await?.ok_or("the server is too old")?;
    assert_eq!((hashed.records, hashed.rows, hashed.problems.len()), (1, 1, 0));
    assert!(client.describe_column("view:sales", "amount").await?.column_trace.is_some());
    Ok(())
}

async fn revoke(client: &Client) -> Result<()> {
    client.grant_access("admin", AccessRole::Operate, GrantToken::New, None).await?;
    for project in ["shop", "other"] {
        let in_project = client.clone().in_project(Some(Name::new(project)?));
        in_project.grant_access("reader", AccessRole::Read, GrantToken::IfMissing, None).await?;
    }
    let reader = client.revoke_role("reader", "other").await?.ok_or("all access has ended")?;
    assert!(reader.projects.keys().eq(["shop"]));
    Ok(())
}

async fn upload(client: &Client, text: &'static str) -> lineate_client::Result<Uploaded> {
    client.upload(UploadSource::Bytes { name: "rows.csv".into(), bytes: text.into() }, |_| ()).await
}
