//! A program against version 0.11.0: it previews a lifetime sum and a lag, and then trains on them with a target. Never edit it.

use std::{collections::BTreeMap, error::Error, path::Path, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::Int64Type,
};
use futures::TryStreamExt;
use lineate_client::{
    Client, IntoView, UploadSource,
    v1::{CreateDatasetRequest, DefinitionFile, PreviewRequest, Target},
};
use lineate_server::{Embedded, SigningOptions};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const EVENTS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views: [{name: sales, entity: customer, event_time: sold_at, identity: [], features: [{name: amount, type: int64}]}]
";
const WINDOWS: &str = "
project: shop
views:
  - name: stats
    entity: customer
    events: sales
    aggregates:
      - {name: spent, sum: amount, over: [all]}
      - {name: spent, sum: amount, over: [7d], offset: [0d, 7d]}
services: [{name: churn, features: [stats.spent_all, stats.spent_7d_before_7d]}]
";
const LOADED: &str =
    "customer,sold_at,amount\nann,2024-01-02T00:00:00Z,1\nann,2024-01-10T00:00:00Z,20\nann,2024-01-18T00:00:00Z,300\n";
const LABELS: &str = "customer,event_timestamp\nann,2024-01-15T00:00:00Z\n";

pub async fn main(directory: &Path) -> Result<()> {
    let signing = SigningOptions::default();
    let embedded = Arc::new(Embedded::open(directory.join("store"), true, &signing, None, None, |_| ()).await?);
    let pipes = embedded.clone();
    let client = Client::over(move || {
        let pipes = pipes.clone();
        async move { pipes.connect().await }
    });
    Box::pin(load(&client)).await?;
    Box::pin(preview(&client)).await?;
    Box::pin(train(&client)).await?;
    drop(client);
    Ok(embedded.close().await?)
}

async fn load(client: &Client) -> Result<()> {
    client.apply(files(EVENTS)).await?;
    let into = IntoView { view: "sales".into(), columns: BTreeMap::new(), strict: true };
    client.ingest(into, vec![client.upload(csv(LOADED), |_| ()).await?], false, |_| ()).await?;
    Ok(())
}

async fn preview(client: &Client) -> Result<()> {
    let request = PreviewRequest { definitions: files(WINDOWS), ..Default::default() };
    let preview = client.preview(request, &[csv(LABELS)], |_| ()).await?;
    assert_eq!(preview.features, 2);
    let batches: Vec<RecordBatch> = preview.rows.try_collect().await?;
    assert_eq!((first(&batches, "stats__spent_all"), first(&batches, "stats__spent_7d_before_7d")), (21, 1));
    assert!(client.describe("service:shop/churn").await.is_err());
    Ok(())
}

async fn train(client: &Client) -> Result<()> {
    client.apply(files(WINDOWS)).await?;
    let week_us = 7 * 86_400_000_000;
    let target = Target { name: "next".into(), feature: "stats.spent_7d".into(), after_us: week_us, ..Default::default() };
    let request = CreateDatasetRequest {
        name: "labelled".into(),
        service: "churn".into(),
        time_column: "event_timestamp".into(),
        targets: vec![target],
        ..Default::default()
    };
    client.create_dataset(request, client.upload(csv(LABELS), |_| ()).await?, |_| ()).await?;
    let batches: Vec<RecordBatch> = client.pull_dataset("labelled").await?.try_collect().await?;
    assert_eq!((first(&batches, "stats__spent_all"), first(&batches, "next")), (21, 300));
    Ok(())
}

fn files(yaml: &str) -> Vec<DefinitionFile> {
    vec![DefinitionFile { name: "shop.yaml".into(), yaml: yaml.into(), ..Default::default() }]
}

fn csv(text: &'static str) -> UploadSource {
    UploadSource::Bytes { name: "rows.csv".into(), bytes: text.into() }
}

fn first(batches: &[RecordBatch], column: &str) -> i64 {
    batches[0][column].as_primitive::<Int64Type>().value(0)
}
