//! A program against version 0.16.0: it erases two customers in one sweep, and removes the rows of a training set. Never edit it.

use std::{collections::BTreeMap, error::Error, path::Path, sync::Arc};

use arrow::array::RecordBatch;
use futures::TryStreamExt;
use lineate_client::{
    Client, IntoView, UploadSource,
    v1::{CreateDatasetRequest, DefinitionFile, RemoveRequest, ScheduleErasureRequest, erase_rows_request::EntityKey},
};
use lineate_server::{Embedded, SigningOptions};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DAY_US: i64 = 86_400_000_000;
const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views: [{name: sales, entity: customer, event_time: sold_at, features: [{name: amount, type: int64}]}]
services: [{name: churn, features: [sales.amount]}]
";
const LOADED: &str = "customer,sold_at,amount
ann,2024-01-01T00:00:00Z,1
bob,2024-01-01T00:00:00Z,2
eve,2024-01-01T00:00:00Z,3
";
const LABELS: &str = "customer,event_timestamp
ann,2024-01-02T00:00:00Z
bob,2024-01-02T00:00:00Z
eve,2024-01-02T00:00:00Z
";

pub async fn main(directory: &Path) -> Result<()> {
    let signing = SigningOptions::default();
    let embedded = Arc::new(Embedded::open(directory.join("store"), true, &signing, None, None, |_| ()).await?);
    let pipes = embedded.clone();
    let client = Client::over(move || {
        let pipes = pipes.clone();
        async move { pipes.connect().await }
    });
    Box::pin(load(&client)).await?;
    Box::pin(train(&client)).await?;
    Box::pin(erase(&client)).await?;
    Box::pin(remove_rows(&client)).await?;
    drop(client);
    Ok(embedded.close().await?)
}

async fn load(client: &Client) -> Result<()> {
    let file = DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() };
    assert_eq!(client.apply(vec![file]).await?.project, "shop");
    let into = IntoView { view: "sales".into(), columns: BTreeMap::new(), strict: false };
    client.ingest(into, vec![client.upload(csv(LOADED), |_| ()).await?], false, |_| ()).await?;
    Ok(())
}

async fn train(client: &Client) -> Result<()> {
    let request = CreateDatasetRequest {
        name: "labelled".into(),
        service: "churn".into(),
        time_column: "event_timestamp".into(),
        ..Default::default()
    };
    client.create_dataset(request, client.upload(csv(LABELS), |_| ()).await?, |_| ()).await?;
    Ok(())
}

async fn erase(client: &Client) -> Result<()> {
    for (customer, within_us, rows_left) in [("ann", 28 * DAY_US, 3), ("bob", 0, 1)] {
        let key = EntityKey { entity: "customer".into(), values: vec![customer.into()], ..Default::default() };
        let request =
            ScheduleErasureRequest { entities: vec![key], order: "request".into(), within_us, ..Default::default() };
        assert_eq!(client.schedule_erasure(request, |_| ()).await?.keys, 1);
        assert_eq!(count_rows(client).await?, rows_left);
    }
    Ok(())
}

async fn remove_rows(client: &Client) -> Result<()> {
    client.remove(RemoveRequest { node: "rows:dataset:labelled".into(), ..Default::default() }).await?;
    assert!(count_rows(client).await.is_err());
    let files = client.folded_evidence("dataset:labelled", false, |_| ()).await?;
    assert!(files.iter().any(|(name, _)| name == "evidence.cbor"));
    Ok(())
}

async fn count_rows(client: &Client) -> Result<usize> {
    let batches: Vec<RecordBatch> = client.pull_dataset("labelled").await?.try_collect().await?;
    Ok(batches.iter().map(RecordBatch::num_rows).sum())
}

fn csv(text: &'static str) -> UploadSource {
    UploadSource::Bytes { name: "rows.csv".into(), bytes: text.into() }
}
