//! Requests of Feast's clients, and some that they would not send.

use std::sync::Arc;

use arrow::{
    array::{
        ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray,
    },
    datatypes::Int64Type,
};
use arrow_flight::{
    FlightData, FlightDescriptor, PutResult, decode::FlightRecordBatchStream,
    flight_service_client::FlightServiceClient, utils::batches_to_flight_data,
};
use futures::{TryStreamExt, stream};
use lineate_server::Bounds;
use serde_json::{Value, json};
use tonic::Status;

use crate::served::{Served, batch, send};

/// The status and the body of an answer.
async fn post(served: &Served, path: &str, body: &Value) -> (u16, Value) {
    let answer = send(&served.address, "POST", path, "", &body.to_string()).await;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{answer}"));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), serde_json::from_str(body).unwrap_or_default())
}

/// A server with two rows of `sales`, as Feast's client writes them.
async fn with_rows() -> Served {
    let served = Served::start(Bounds::default()).await;
    let df = json!({
        "sku": ["a", "b"],
        "event_timestamp": ["2013-06-01T10:00:00", "2013-06-01T11:00:00"],
        "created": [null, null],
        "sold": [3, null],
        "note": ["x", "y"],
    });
    let rows = json!({"feature_view_name": "Sales", "df": df, "allow_registry_cache": false});
    assert_eq!(post(&served, "/write-to-online-store", &rows).await.0, 200);
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_is_answered_as_by_the_server_of_feast() {
    let served = with_rows().await;
    let entities = json!({"sku": ["a", "b", "c"], "other": [1, 2, 3]});
    let never = "1970-01-01T00:00:00Z";
    let expected = json!({
        "metadata": {"feature_names": ["sku", "sold"]},
        "results": [
            {
                "values": ["a", "b", "c"],
                "statuses": ["PRESENT", "PRESENT", "PRESENT"],
                "event_timestamps": [never, never, never],
            },
            {
                "values": [3, null, null],
                "statuses": ["PRESENT", "NULL_VALUE", "NOT_FOUND"],
                "event_timestamps": ["2013-06-01T10:00:00.000000Z", "2013-06-01T11:00:00.000000Z", never],
            },
        ],
    });
    let question = json!({"features": ["sales:sold"], "entities": entities, "full_feature_names": false});
    for path in ["/get-online-features", "/feast/shop/get-online-features"] {
        assert_eq!(post(&served, path, &question).await, (200, expected.clone()), "{path}");
    }
    let question = json!({"feature_service": "shelf", "entities": entities, "full_feature_names": true});
    let (_, answer) = post(&served, "/get-online-features", &question).await;
    assert_eq!(answer["metadata"]["feature_names"], json!(["sku", "sales__sold", "sales__note"]));
    assert_eq!(answer["results"][2]["values"], json!(["x", "y", null]));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_says_what_is_wrong_in_the_form_that_feast_reads() {
    let served = with_rows().await;
    let rows = served.rows().await;
    let entities = json!({"sku": ["a"]});
    let (lookup, push) = ("/get-online-features", "/push");
    let many = vec!["a"; 10_001];
    for (path, body, status, why) in [
        (lookup, json!({"features": ["sales:solt"], "entities": entities}), 400, "did you mean `sold`?"),
        (lookup, json!({"features": ["sale:sold"], "entities": entities}), 404, "sales"),
        (lookup, json!({"features": [], "entities": entities}), 400, "at least one"),
        (lookup, json!({"features": ["sales:sold"], "entities": {"skew": ["a"]}}), 400, "`sku`"),
        (lookup, json!({"features": ["sales:sold"], "entities": {"sku": many}}), 400, "too many"),
        (lookup, json!({"features": "sales:sold"}), 400, "not what Feast sends"),
        (
            "/feast/depot/get-online-features",
            json!({"feature_service": "shelf", "entities": {}}),
            404,
            "depot",
        ),
        (push, json!({"push_source_name": "sale", "df": {"sku": ["a"]}}), 404, "sales"),
        (
            push,
            json!({"push_source_name": "sales", "df": {"sku": ["a"], "sold": []}}),
            400,
            "column `sold` has 0",
        ),
        (push, json!({"push_source_name": "sales", "df": {"sku": ["a"]}}), 400, "`at`"),
    ] {
        let (found, error) = post(&served, path, &body).await;
        let error: Value = serde_json::from_str(error.as_str().expect("a text")).expect("an object");
        assert_eq!((found, &error["module"]), (status, &json!("feast.errors")), "{error}");
        assert!(error["message"].as_str().is_some_and(|message| message.contains(why)), "{why}: {error}");
    }
    assert_eq!(served.rows().await, rows);
    served.stop().await;
}

/// A command, and the rows that follow it.
fn messages(command: &Value, rows: &RecordBatch) -> Vec<FlightData> {
    let mut messages = batches_to_flight_data(&rows.schema(), [rows]).expect("encodes");
    let descriptor = FlightDescriptor::new_cmd(command.to_string());
    messages.first_mut().expect("a schema").flight_descriptor = Some(descriptor);
    messages
}

/// Sends a command that returns no rows.
async fn put(served: &Served, command: &Value, rows: &RecordBatch) -> Result<Vec<PutResult>, Status> {
    let mut client = FlightServiceClient::new(served.channel.clone());
    client.do_put(stream::iter(messages(command, rows))).await?.into_inner().try_collect().await
}

/// What a client gets for a command and an entity data frame.
async fn exchange(
    served: &Served,
    command: &Value,
    entities: &RecordBatch,
) -> Result<Vec<RecordBatch>, Status> {
    let mut client = FlightServiceClient::new(served.channel.clone());
    let answers = client.do_exchange(stream::iter(messages(command, entities))).await?.into_inner();
    let answers: Vec<FlightData> = answers.try_collect().await?;
    let batches = FlightRecordBatchStream::new_from_flight_data(stream::iter(answers.into_iter().map(Ok)));
    Ok(batches.try_collect().await.expect("reads"))
}

#[tokio::test(flavor = "multi_thread")]
async fn historical_features_are_a_training_set_with_the_names_of_feast() {
    let served = with_rows().await;
    let times = TimestampMicrosecondArray::from(vec![1_370_170_800_000_000; 3]).with_timezone("UTC");
    let columns: [(&str, ArrayRef); 3] = [
        ("SKU", Arc::new(StringArray::from(vec!["b", "c", "a"]))),
        ("event_timestamp", Arc::new(times)),
        ("label", Arc::new(StringArray::from(vec!["1", "2", "3"]))),
    ];
    let entities = RecordBatch::try_from_iter(columns).expect("a batch");
    let command = |api: &str| {
        json!({
            "command_id": "1", "api": api, "project": "shop", "feature_view_names": ["sales"],
            "name_aliases": [null], "feature_refs": ["sales:sold"], "full_feature_names": true,
        })
    };
    for _ in 0..2 {
        let found = exchange(&served, &command("get_historical_features"), &entities).await.expect("answers");
        let [found] = found.as_slice() else { panic!("{found:?}") };
        let names: Vec<&str> =
            found.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
        assert_eq!(names, ["SKU", "event_timestamp", "label", "sales__sold"]);
        let sold: Vec<Option<i64>> = found.column(3).as_primitive::<Int64Type>().iter().collect();
        assert_eq!(sold, [None, None, Some(3)]);
    }
    let refused = exchange(&served, &command("pull_nothing"), &entities).await;
    let why = refused.expect_err("is refused").message().to_owned();
    assert!(why.contains("`pull_nothing` of Feast is not answered"), "{why}");
    served.until("no upload is left", |served| served.waiting_files().is_empty()).await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pulled_rows_are_those_that_a_lookup_would_choose() {
    let served = Served::start(Bounds::default()).await;
    let seconds = [1, 2, 2, 9, 1, 3, 0].map(|second: i64| second * 1_000_000);
    let columns: [(&str, ArrayRef); 5] = [
        ("sku", Arc::new(StringArray::from(vec!["a", "a", "a", "a", "b", "b", "c"]))),
        ("at", Arc::new(TimestampMicrosecondArray::from(seconds.to_vec()).with_timezone("UTC"))),
        ("sold", Arc::new(Int64Array::from_iter_values(1..=7))),
        ("note", Arc::new(StringArray::from(vec!["x"; 7]))),
        ("__deleted", Arc::new(BooleanArray::from(vec![false, false, false, false, false, true, false]))),
    ];
    let rows = RecordBatch::try_from_iter(columns).expect("a batch");
    let write = json!({"api": "offline_write_batch", "feature_view_names": ["Sales"], "progress": null});
    put(&served, &write, &rows).await.expect("writes");

    let all = vec![("a", Some(1)), ("a", Some(3)), ("b", None), ("b", Some(5))];
    let latest = vec![("a", Some(3)), ("b", None)];
    for (api, expected) in
        [("pull_all_from_table_or_query", all), ("pull_latest_from_table_or_query", latest)]
    {
        let command = json!({
            "api": api, "data_source_name": "sales", "join_key_columns": ["SKU"], "feature_name_columns": ["sold"],
            "timestamp_field": "at", "created_timestamp_column": null,
            "start_date": "1970-01-01T00:00:01+00:00", "end_date": "1970-01-01T00:00:03",
        });
        let batches = exchange(&served, &command, &rows).await.expect("answers");
        let mut found: Vec<(&str, Option<i64>)> = Vec::new();
        for pulled in &batches {
            let keys = pulled.column_by_name("SKU").expect("the key").as_string::<i32>().iter().flatten();
            found.extend(keys.zip(pulled.column(1).as_primitive::<Int64Type>().iter()));
        }
        found.sort_unstable();
        assert_eq!(found, expected, "{api}");
    }
    served.stop().await;
}

/// Each spelling would be another copy of the values in the memory of the server.
#[tokio::test(flavor = "multi_thread")]
async fn a_pull_cannot_multiply_a_column_by_spelling_it_in_many_ways() {
    let served = with_rows().await;
    let command = json!({
        "api": "pull_all_from_table_or_query", "data_source_name": "sales", "join_key_columns": ["sku"],
        "feature_name_columns": ["note", "Note", "note!"], "timestamp_field": "at",
    });
    let refused = exchange(&served, &command, &batch(1)).await.expect_err("is refused");
    assert!(refused.message().contains("names stand for the column `note`"), "{refused}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_server_lacks_for_a_command_of_feast_is_named() {
    let served = with_rows().await;
    let rows = batch(1);
    let source = |name: &str| json!({"name": name}).to_string();
    let valid = json!({"api": "validate_data_source", "data_source_proto": source("sales")});
    put(&served, &valid, &rows).await.expect("is valid");
    for (command, why) in [
        (json!({"api": "validate_data_source", "data_source_proto": source("s3")}), "`feast_source: s3`"),
        (json!({"api": "write_logged_features", "feature_service_name": "shelf"}), "no view `shelf_log`"),
        (json!({"api": "persist", "retrieve_func": "pull_all"}), "not the result of `pull_all`"),
        (json!({"api": "get_historical_features"}), "not answered with DoPut"),
    ] {
        let refused = put(&served, &command, &rows).await.expect_err("is refused");
        assert!(refused.message().contains(why), "{refused}");
    }
    served.stop().await;
}
