//! A program against version 0.17.0: it pools the shared prices of what a customer bought, and revokes the share. Never edit it.

use std::{collections::BTreeMap, error::Error, path::Path, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::Int64Type,
};
use futures::TryStreamExt;
use lineate_client::{
    Client, GrantToken, IntoView, UploadSource,
    v1::{CreateDatasetRequest, DefinitionFile},
};
use lineate_server::{Embedded, SigningOptions};
use lineate_types::{AccessRole, GrantedRole};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const OWNER: &str = "
project: stock
entities: [{name: article, keys: [{name: article, type: string}]}]
views: [{name: articles, entity: article, event_time: at, features: [{name: price, type: int64}]}]
";
const CONSUMER: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views:
  - {name: sales, entity: customer, event_time: at, identity: row, features: [{name: article, type: string}]}
  - {name: stats, entity: customer, events: sales, aggregates: [{name: bought, count: '*', by: article, over: [7d]}]}
services:
  - name: churn
    features: [stats.bought_7d, {view: stock/articles, keys: {article: stats.bought_7d}, features: [price], pool: sum}]
";
const ARTICLES: &str = "article,at,price
tea,2024-01-01T00:00:00Z,1
pot,2024-01-01T00:00:00Z,30
";
const SALES: &str = "customer,at,article
ann,2024-01-02T00:00:00Z,tea
ann,2024-01-03T00:00:00Z,pot
ann,2024-01-04T00:00:00Z,tea
";
const LABELS: &str = "customer,event_timestamp
ann,2024-01-05T00:00:00Z
";

pub async fn main(directory: &Path) -> Result<()> {
    let signing = SigningOptions::default();
    let embedded = Arc::new(Embedded::open(directory.join("store"), true, &signing, None, None, |_| ()).await?);
    let pipes = embedded.clone();
    let client = Client::over(move || {
        let pipes = pipes.clone();
        async move { pipes.connect().await }
    });
    Box::pin(load(&client, OWNER, "stock/articles", ARTICLES)).await?;
    Box::pin(share(&client)).await?;
    Box::pin(load(&client, CONSUMER, "shop/sales", SALES)).await?;
    Box::pin(train(&client, "shop/labelled")).await?;
    Box::pin(unshare(&client)).await?;
    assert!(Box::pin(train(&client, "shop/refused")).await.is_err());
    Box::pin(pull(&client)).await?;
    Box::pin(grant(&client)).await?;
    drop(client);
    Ok(embedded.close().await?)
}

async fn load(client: &Client, yaml: &str, view: &str, rows: &'static str) -> Result<()> {
    client.apply(vec![DefinitionFile { name: "features.yaml".into(), yaml: yaml.into(), ..Default::default() }]).await?;
    let into = IntoView { view: view.into(), columns: BTreeMap::new(), strict: false };
    client.ingest(into, vec![client.upload(csv(rows), |_| ()).await?], false, |_| ()).await?;
    Ok(())
}

async fn share(client: &Client) -> Result<()> {
    let shared = client.share("stock/articles", "shop", &["price".to_owned()]).await?;
    assert_eq!(shared.features, ["price"]);
    assert_eq!(client.list_shares().await?.shares[0].consumer, "shop");
    Ok(())
}

async fn train(client: &Client, name: &str) -> Result<()> {
    let request = CreateDatasetRequest {
        name: name.into(),
        service: "shop/churn".into(),
        time_column: "event_timestamp".into(),
        ..Default::default()
    };
    client.create_dataset(request, client.upload(csv(LABELS), |_| ()).await?, |_| ()).await?;
    Ok(())
}

async fn unshare(client: &Client) -> Result<()> {
    let plan = client.plan_unshare("stock/articles", "shop", &[]).await?;
    assert_eq!(plan.services, ["service:shop/churn@v1"]);
    assert!(client.unshare("stock/articles", "shop", &[]).await?.applied);
    Ok(())
}

async fn pull(client: &Client) -> Result<()> {
    let batches: Vec<RecordBatch> = client.pull_dataset("shop/labelled").await?.try_collect().await?;
    assert_eq!(batches[0]["stats__bought_7d"].as_map().value_length(0), 2);
    assert_eq!(batches[0]["articles__price"].as_primitive::<Int64Type>().value(0), 32);
    Ok(())
}

async fn grant(client: &Client) -> Result<()> {
    let operate = GrantedRole::Ordered(AccessRole::Operate);
    for (caller, role) in [("admin", operate), ("job", GrantedRole::Backup), ("scraper", GrantedRole::Metrics)] {
        let (granted, _) = client.grant_role(caller, role, &[], GrantToken::IfMissing, None).await?;
        assert!(granted.token.is_some());
    }
    Ok(())
}

fn csv(text: &'static str) -> UploadSource {
    UploadSource::Bytes { name: "rows.csv".into(), bytes: text.into() }
}
