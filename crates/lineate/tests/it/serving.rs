//! The Rust client looks up by model, and logs predictions.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, Float64Array, RecordBatch, StringArray},
    compute::concat_batches,
};
use futures::{TryStreamExt, stream};
use lineate_client::{Client, Predictions};
use lineate_intake::values;
use lineate_types::{MatchMode, PastTime, TimestampUs};

use crate::program::{Place, serve};

#[tokio::test]
async fn predictions_of_a_lookup_and_of_a_batch_are_logged_with_their_values() {
    let place = Place::new();
    place.prepare();
    place.json("dataset create d --spine labels.csv --service delay_model");
    place.json("model register m --dataset d");
    place.json("model promote m@v1 production");
    let server = serve(place.path());
    let project = Some("flights".parse().expect("a name"));
    let client = Client::connect(&server.address).await.expect("connects").in_project(project);
    let texts = |texts: [&str; 2]| Arc::new(StringArray::from(texts.to_vec())) as ArrayRef;
    let entities = [("origin", texts(["JFK", "LGA"])), ("dest", texts(["LGA", "JFK"]))];
    let entities = RecordBatch::try_from_iter(entities).expect("equal lengths");
    let scores = |scores: &[f64]| Arc::new(Float64Array::from(scores.to_vec())) as ArrayRef;

    // The second answer comes without its schema.
    for _ in 0..2 {
        let answer = client.get_features_of("model:m@production", &entities, None).await.expect("answers");
        assert_eq!((answer.model(), answer.service.as_str()), (Some("flights/m@v1"), "delay_model@v1"));
    }
    let time: TimestampUs = "2013-06-01T11:30:00Z".parse().expect("a time");
    let at = Some(PastTime { time, mode: Some(MatchMode::Known) });
    // The log must have the feature, and not what was sent under its name.
    let (origin, dest) = (entities.column(0).clone(), entities.column(1).clone());
    let sent = [("origin", origin), ("dest", dest), ("dest__temp", scores(&[1.0, 2.0]))];
    let sent = RecordBatch::try_from_iter(sent).expect("equal lengths");
    let answer = client.get_features_of("model:m@v1", &sent, at).await.expect("answers");
    let mut shown = Predictions::of_lookup(&sent, &answer, scores(&[0.25]), vec!["a".into()]).expect("fits");
    assert!(
        client.log_predictions(&shown).await.is_err_and(|error| error.to_string().contains("2 entities"))
    );
    (shown.rows, shown.request_id) = (Some(vec![1]), Some("r-17".into()));
    // Without the time of its lookup, the prediction would be logged as one of now.
    let mut timeless = shown.clone();
    assert_eq!(timeless.at.take(), Some(time));
    let refusal = client.log_predictions(&timeless).await.expect_err("has no time");
    assert!(refusal.to_string().contains("set `at`"), "{refusal}");
    assert_eq!(client.log_predictions(&shown).await.expect("logs").view, "m_predictions");

    let batch = client.get_batch_of("model:m@v1", stream::iter([Ok(entities)]), at).await.expect("answers");
    let rows = batch.rows.try_collect::<Vec<_>>().await.expect("arrive").pop().expect("one batch");
    let (model, ids) = (batch.model.expect("is named"), vec!["b".into(), "c".into()]);
    let all = Predictions::of_batch(&model, &batch.origin, rows, scores(&[0.5, 0.75]), ids);
    assert_eq!(client.log_predictions(&all).await.expect("logs").rows, 2);

    let log = client.pull_view("m_predictions").await.expect("exists");
    let schema = log.schema.clone();
    let log =
        concat_batches(&schema, &log.try_collect::<Vec<_>>().await.expect("arrive")).expect("one schema");
    let names =
        ["prediction_id", "request_id", "model", "as_of", "origin", "weather_temp", "dest_temp", "output"];
    let cell = |name: &str, row| {
        values::text(schema.field_with_name(name).expect(name), log.column_by_name(name).expect(name), row)
    };
    let mut lines: Vec<String> =
        (0..log.num_rows()).map(|row| names.map(|name| cell(name, row)).join(" ")).collect();
    lines.sort();
    let expected = [
        format!("a r-17 flights/m@v1 {time} LGA null 21.5 0.25"),
        format!("b null flights/m@v1 {time} JFK 21.5 null 0.5"),
        format!("c null flights/m@v1 {time} LGA null 21.5 0.75"),
    ];
    assert_eq!(lines, expected);
}
