//! What the rows and deletions of events must have.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, Int64Array, RecordBatch, StringArray};
use lineate_intake::Intake;
use lineate_types::{EventIdentity, ViewDefinition};

use crate::{NOON_US, foreign, name, table, times, weather};

fn intake(identity: Option<EventIdentity>) -> Intake {
    Intake::new(&ViewDefinition { identity, ..weather(&[("id", "int64"), ("temp", "int64")]) })
}

fn by_id() -> Intake {
    intake(Some(EventIdentity::Columns(vec![name("id")])))
}

/// Reads one row with its key, its event time, and more fields.
fn read(intake: &Intake, fields: &str) -> Result<RecordBatch, String> {
    let line = format!(r#"{{"origin": "JFK", "at": "2013-06-01T12:00:00Z", {fields}}}"#);
    intake.rows_of_ndjson(line.into(), 0).map(|rows| rows.into_batch()).map_err(|error| error.to_string())
}

fn number(value: i64) -> ArrayRef {
    Arc::new(Int64Array::from(vec![value]))
}

#[test]
fn only_pushed_events_can_lack_their_created_time() {
    let fields = r#""id": 1, "temp": 2"#;
    let origin: ArrayRef = Arc::new(StringArray::from(vec!["JFK"]));
    let batch = table(vec![
        ("origin", origin),
        ("at", times(vec![Some(NOON_US)])),
        ("id", number(1)),
        ("temp", number(2)),
    ]);
    let pushed = by_id().for_pushes();
    for rows in [read(&pushed, fields).expect("fits"), pushed.convert(&batch, 0).expect("fits")] {
        assert!(rows.column_by_name("known").expect("is there").is_null(0));
    }
    for other in [by_id(), intake(None).for_pushes()] {
        assert!(read(&other, fields).expect_err("is refused").contains("`known`"));
        assert!(other.convert(&batch, 0).expect_err("is refused").to_string().contains("`known`"));
    }
}

#[test]
fn the_deletion_of_an_event_needs_all_columns_and_its_id() {
    let deletion = |fields: &str| read(&by_id(), &format!(r#""known": null, "__deleted": true, {fields}"#));
    let whole = deletion(r#""id": 1, "temp": 2"#).expect("fits");
    assert_eq!(
        [whole.column_by_name("id"), whole.column_by_name("temp")],
        [Some(&number(1)), Some(&number(2))]
    );
    let refused = deletion(r#""id": 1"#).expect_err("lacks a feature");
    assert!(refused.contains("`temp`") && refused.contains("the deletion of an event"), "{refused}");
    let refused = deletion(r#""id": null, "temp": 2"#).expect_err("lacks the id");
    assert!(refused.contains("`id`") && refused.contains("must not be null in a deletion"), "{refused}");
    read(&by_id(), r#""known": null, "id": null, "temp": 2"#).expect("an event needs no id");

    let batch = foreign(vec![("id", number(1)), ("__deleted", Arc::new(BooleanArray::from(vec![true])))]);
    let refused = by_id().convert(&batch, 0).expect_err("lacks a feature").to_string();
    assert!(refused.contains("the deletion of an event"), "{refused}");
    intake(None).convert(&batch, 0).expect("other deletions need no features");
}

#[test]
fn nothing_can_be_deleted_if_every_row_is_an_event() {
    let intake = intake(Some(EventIdentity::Row));
    let refused = read(&intake, r#""known": null, "__deleted": true"#).expect_err("is refused");
    assert!(refused.contains("`identity: row`"), "{refused}");
    read(&intake, r#""known": null, "id": 1, "temp": 2, "__deleted": false"#).expect("is no deletion");
}
