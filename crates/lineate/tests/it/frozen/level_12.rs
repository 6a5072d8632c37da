//! A program against version 0.12.0: it governs a project, explains and recalls a prediction, and grants the new roles. Never edit it.

use std::{collections::BTreeMap, error::Error, path::Path, sync::Arc};

use arrow::array::{ArrayRef, Float64Array, RecordBatch, StringArray};
use futures::TryStreamExt;
use lineate_client::{
    Client, GrantToken, IntoView, Predictions, UploadSource,
    v1::{DefinitionFile, RecalledPredictions, RegisterModelRequest},
};
use lineate_server::{Embedded, SigningOptions};
use lineate_types::{AccessRole, DurationUs, GrantedRole, Name};
use serde_json::{Value, json};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views: [{name: sales, entity: customer, event_time: sold_at, features: [{name: amount, type: int64}]}]
services: [{name: churn, features: [sales.amount]}]
";
const LOADED: &str = "customer,sold_at,amount\nann,2024-01-01T00:00:00Z,10\n";

pub async fn main(directory: &Path) -> Result<()> {
    let signing = SigningOptions::default();
    let embedded = Arc::new(Embedded::open(directory.join("store"), true, &signing, None, None, |_| ()).await?);
    let pipes = embedded.clone();
    let client = Client::over(move || {
        let pipes = pipes.clone();
        async move { pipes.connect().await }
    });
    Box::pin(load(&client)).await?;
    Box::pin(predict(&client)).await?;
    Box::pin(explain(&client)).await?;
    Box::pin(grant(&client)).await?;
    drop(client);
    Ok(embedded.close().await?)
}

async fn load(client: &Client) -> Result<()> {
    let file = DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() };
    client.apply(vec![file]).await?;
    assert!(client.govern("shop", Some(DurationUs(400 * 86_400_000_000))).await?.is_defined);
    let into = IntoView { view: "sales".into(), columns: BTreeMap::new(), strict: true };
    let rows = UploadSource::Bytes { name: "rows.csv".into(), bytes: LOADED.into() };
    client.ingest(into, vec![client.upload(rows, |_| ()).await?], false, |_| ()).await?;
    Ok(())
}

async fn predict(client: &Client) -> Result<()> {
    client.register_model(RegisterModelRequest { name: "risk".into(), ..Default::default() }, Vec::new()).await?;
    let approval = client.approve_for("model:risk@v1", "production", "report 12").await?;
    assert_eq!(approval.recorded.ok_or("the server is too old")?.alias, "production");

    let keys: ArrayRef = Arc::new(StringArray::from(vec!["ann", "bob"]));
    let entities = RecordBatch::try_from_iter([("customer", keys)])?;
    let answer = client.get_features_of("churn", &entities, None).await?;
    let outputs: ArrayRef = Arc::new(Float64Array::from(vec![0.875, 0.25]));
    let mut predictions = Predictions::of_lookup(&entities, &answer, outputs, vec!["p1".into(), "p2".into()])?;
    predictions.model = "risk@v1".into();
    client.log_predictions(&predictions).await?;
    Ok(())
}

async fn explain(client: &Client) -> Result<()> {
    let explanation: Value = serde_json::from_str(&client.explain("p1", None).await?)?;
    let amount = &explanation["features"]["sales__amount"];
    assert_eq!((&amount["value"], &amount["matches"]), (&json!(10), &json!(true)));
    assert_eq!(amount["loads"], json!(["load:shop/l1"]));
    assert_eq!(explanation["approvals"][0]["note"], "report 12");
    let files = client.explanation_archive("p1", Some("risk"), |_| ()).await?;
    assert!(files.iter().any(|(name, _)| name == "explanation.json"));

    let parts: Vec<RecalledPredictions> = client.recall_predictions("load:l1", None).await?.try_collect().await?;
    let ids: Vec<&str> = parts.iter().flat_map(|part| &part.predictions).map(|one| one.prediction_id.as_str()).collect();
    assert_eq!(ids, ["p1"]);
    assert_eq!(parts.last().and_then(|part| part.summary.as_ref()).ok_or("the list has no end")?.searched, 2);
    Ok(())
}

async fn grant(client: &Client) -> Result<()> {
    client.grant_access("admin", AccessRole::Operate, GrantToken::New, None).await?;
    let in_shop = client.clone().in_project(Some(Name::new("shop")?));
    let services = ["churn".to_owned()];
    let (scorer, undefined) = in_shop.grant_role("scorer", GrantedRole::Serve, &services, GrantToken::New, None).await?;
    assert!(scorer.token.is_some() && undefined.is_empty());
    let (group, _) = in_shop.grant_role("group:corp:risk", GrantedRole::Audit, &[], GrantToken::IfMissing, None).await?;
    assert!(group.token.is_none() && group.caller.signed_in);
    assert_eq!(client.list_callers().await?.governed[0].project, "shop");
    Ok(())
}
