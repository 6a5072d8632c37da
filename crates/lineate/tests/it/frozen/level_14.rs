//! A program against version 0.14.0: it trains on whole days and a list with nulls, in a split with a gap. Never edit it.

use std::{collections::BTreeMap, error::Error, path::Path, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch},
    compute::{cast, concat_batches},
    datatypes::{DataType, Int64Type},
};
use futures::TryStreamExt;
use lineate_client::{
    Client, IntoView, UploadSource,
    v1::{CreateDatasetRequest, DefinitionFile},
};
use lineate_server::{Embedded, SigningOptions};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views:
  - name: days
    entity: customer
    event_time: date
    created_time: date + 1d
    identity: []
    features: [{name: spent, type: int64}, {name: refunded, type: int64}]
  - name: stats
    entity: customer
    events: days
    aggregates:
      - {name: spent, sum: spent, over: [2d], step: 1d}
      - {name: refunds, last_k: refunded, k: 2, nulls: keep, over: [2d], step: 1d}
services: [{name: churn, features: [stats.spent_2d, stats.refunds_2d]}]
";
const LOADED: &str = "customer,date,spent,refunded
ann,2024-01-01T00:00:00Z,1,5
ann,2024-01-02T00:00:00Z,20,
ann,2024-01-03T00:00:00Z,300,7
";
const LABELS: &str = "customer,event_timestamp
ann,2024-01-02T12:00:00Z
ann,2024-01-03T12:00:00Z
ann,2024-01-04T12:00:00Z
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
    drop(client);
    Ok(embedded.close().await?)
}

async fn load(client: &Client) -> Result<()> {
    let file = DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() };
    assert_eq!(client.apply(vec![file]).await?.project, "shop");
    let into = IntoView { view: "days".into(), columns: BTreeMap::new(), strict: false };
    client.ingest(into, vec![client.upload(csv(LOADED), |_| ()).await?], false, |_| ()).await?;
    Ok(())
}

async fn train(client: &Client) -> Result<()> {
    let request = CreateDatasetRequest {
        name: "labelled".into(),
        service: "churn".into(),
        time_column: "event_timestamp".into(),
        split: "time:2024-01-04T00:00:00Z,gap=1d".into(),
        ..Default::default()
    };
    client.create_dataset(request, client.upload(csv(LABELS), |_| ()).await?, |_| ()).await?;
    let batches: Vec<RecordBatch> = client.pull_dataset("labelled").await?.try_collect().await?;
    let rows = concat_batches(&batches[0].schema(), &batches)?;

    assert_eq!(rows["stats__spent_2d"].as_primitive::<Int64Type>().values().to_vec(), [1, 21, 320]);
    let refunds = rows["stats__refunds_2d"].as_list::<i32>().value(1);
    assert_eq!(refunds.as_primitive::<Int64Type>().iter().collect::<Vec<Option<i64>>>(), [None, Some(5)]);
    let parts = cast(&rows["split"], &DataType::Utf8)?;
    assert_eq!(parts.as_string::<i32>().iter().flatten().collect::<Vec<&str>>(), ["train", "gap", "test"]);
    Ok(())
}

fn csv(text: &'static str) -> UploadSource {
    UploadSource::Bytes { name: "rows.csv".into(), bytes: text.into() }
}
