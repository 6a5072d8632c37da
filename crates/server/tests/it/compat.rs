//! Requests to the routes of other tools that their own clients would not send.

use lineate_proto::v1::{ListRunsRequest, runs_client::RunsClient};
use lineate_server::Bounds;
use serde_json::{Value, json};

use crate::served::{Served, send};

/// The status and the body of an answer of MLflow's routes.
async fn mlflow(served: &Served, method: &str, call: &str, body: &str) -> (u16, Value) {
    let answer = send(&served.address, method, &format!("/api/2.0/mlflow/{call}"), "", body).await;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{answer}"));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (
        status.expect("a status"),
        serde_json::from_str(body).unwrap_or_else(|cause| panic!("{cause}: {answer}")),
    )
}

async fn made(served: &Served, call: &str, body: &Value) -> Value {
    let (status, answer) = mlflow(served, "POST", call, &body.to_string()).await;
    assert_eq!(status, 200, "{call} {body}: {answer}");
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_lacks_something_is_refused_and_spoils_nothing() {
    let served = Served::start(Bounds::default()).await;
    let create = "experiments/create?name=fraud";
    assert_eq!(mlflow(&served, "POST", create, "").await.0, 400);
    let experiment = made(&served, "experiments/create", &json!({"name": "fraud"})).await;
    // Some clients use ids as numbers.
    let number: u64 = experiment["experiment_id"].as_str().expect("a text").parse().expect("a number");
    let run = made(&served, "runs/create", &json!({"experiment_id": number})).await["run"]["info"].clone();
    assert_eq!(run["experiment_id"], experiment["experiment_id"]);
    let id = run["run_id"].as_str().expect("an id");

    let get = format!("runs/get?run_id={id}");
    let before = mlflow(&served, "GET", &get, "").await;
    assert_eq!(before.0, 200, "{}", before.1);
    for (call, fields) in [
        ("runs/create", json!([])),
        ("runs/log-metric", json!({"run_id": id, "key": "auc", "timestamp": 1})),
        ("runs/log-metric", json!({"run_id": id, "key": "auc", "value": "high", "timestamp": 1})),
        ("runs/log-metric", json!({"run_id": id, "value": 1})),
        ("runs/log-batch", json!({"run_id": id, "metrics": [{"key": "auc", "value": 1}, 5]})),
        ("runs/log-parameter", json!({"run_id": id, "key": "depth"})),
        ("runs/set-tag", json!({"run_id": id, "value": "a"})),
        ("runs/update", json!({"run_id": id, "status": "DONE"})),
        ("runs/search", json!({"experiment_ids": [number], "filter": "atributes.status = 'RUNNING'"})),
        ("runs/search", json!({"experiment_ids": [number], "filter": "stat = 'RUNNING'"})),
    ] {
        let (status, answer) = mlflow(&served, "POST", call, &fields.to_string()).await;
        assert_eq!(
            (status, &answer["error_code"]),
            (400, &json!("INVALID_PARAMETER_VALUE")),
            "{call} {fields}"
        );
    }
    assert_eq!(mlflow(&served, "GET", &get, "").await, before);

    made(&served, "runs/log-parameter", &json!({"run_id": id, "key": "depth", "value": 4})).await;
    made(&served, "runs/log-metric", &json!({"run_id": id, "key": "auc", "value": "NaN", "timestamp": "7"}))
        .await;
    made(&served, "experiments/delete", &json!({"experiment_id": number})).await;
    let (_, found) = mlflow(&served, "GET", &get, "").await;
    let data = &found["run"]["data"];
    assert_eq!(data["params"], json!([{"key": "depth", "value": "4"}]));
    assert_eq!(data["metrics"], json!([{"key": "auc", "value": "NaN", "timestamp": 7, "step": null}]));
    let late = json!({"experiment_id": number}).to_string();
    let (status, refused) = mlflow(&served, "POST", "runs/create", &late).await;
    assert!(
        status == 400 && refused["message"].as_str().is_some_and(|why| why.contains("restore")),
        "{refused}"
    );
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_status_of_mlflow_is_a_state_of_the_run() {
    let served = Served::start(Bounds::default()).await;
    let experiment = made(&served, "experiments/create", &json!({"name": "fraud"})).await;
    let run = made(&served, "runs/create", &experiment).await;
    let id = &run["run"]["info"]["run_id"];
    for (status, state) in [
        ("SCHEDULED", "started"),
        ("RUNNING", "running"),
        ("FINISHED", "completed"),
        ("FAILED", "failed"),
        ("KILLED", "aborted"),
    ] {
        let updated = made(&served, "runs/update", &json!({"run_id": id, "status": status})).await;
        assert_eq!(updated["run_info"]["status"], status);
        let mut client = RunsClient::new(served.channel.clone());
        let runs = client.list(ListRunsRequest::default()).await.expect("lists").into_inner().runs;
        let states: Vec<&str> = runs.iter().map(|run| run.state.as_str()).collect();
        assert_eq!(states, [state], "{status}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_in_a_browser_changes_nothing() {
    let served = Served::start(Bounds::default()).await;
    let event = r#"{
        "eventTime": "2026-03-01T10:00:00Z", "eventType": "COMPLETE", "producer": "https://example.com",
        "run": {"runId": "0191f0a1-2b3c-4d5e-8f90-a1b2c3d4e5f6"}, "job": {"namespace": "n", "name": "j"}
    }"#;
    for (headers, expected) in [("Origin: https://example.com\r\n", "403"), ("", "201")] {
        let answer = send(&served.address, "POST", "/api/v1/lineage", headers, event).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {expected}")), "{answer}");
    }
    let read = send(&served.address, "GET", "/api/v1/jobs", "Origin: https://example.com\r\n", "").await;
    assert!(read.starts_with("HTTP/1.1 200"), "{read}");
    served.stop().await;
}
