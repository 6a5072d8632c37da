//! The last days, with a fault: they repeat days of the training set, but drivers report their delay in seconds.
//!
//! The views and the log of predictions are moved by the same time, so the log has what lookups would have returned.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, RecordBatch},
    compute::filter_record_batch,
    datatypes::{Float64Type, TimestampMicrosecondType},
    error::ArrowError,
};
use lineate_intake::values;
use lineate_types::TimestampUs;
use serde_json::json;

use super::{
    data::{DAY_US, MINUTE_US, START_US},
    model::Trained,
};

const FAULTY: &str = "recent_delay_min";
const KEYS: [&str; 3] = ["driver_id", "pickup_zone", "dropoff_zone"];
/// Two complete windows before the present one. So the fault is also found if midnight comes before the check.
const PAST_DAYS: i64 = 2;
/// About 500 a day.
const RIDES_A_WEEK: usize = 3_500;
/// The start of the day of the data that today repeats.
const FRIDAY_US: i64 = START_US + 4 * DAY_US;

/// A version of the model, and what it was made from.
pub(super) struct Deployed {
    /// Such as `late@v1`.
    pub(super) name: String,
    /// The version of its service.
    pub(super) service: String,
    pub(super) trained: Trained,
    /// The rows of its training set.
    pub(super) rides: RecordBatch,
}

/// The rows of a view for these days. They begin a day before the predictions, whose windows reach so far.
pub(super) fn recent_rows(week: &RecordBatch, now_us: i64) -> Result<RecordBatch, ArrowError> {
    let created = week.column_by_name("known_at").map_or("created_timestamp", |_| "known_at");
    in_seconds(&moved(week, created, PAST_DAYS + 1, now_us)?)
}

/// The predictions from the day before yesterday until now, as NDJSON.
pub(super) fn with_fault(model: &Deployed, now_us: i64) -> Result<String, ArrowError> {
    let week = model.rides.slice(0, model.rides.num_rows().min(RIDES_A_WEEK));
    let rides = in_seconds(&moved(&week, "event_timestamp", PAST_DAYS, now_us)?)?;
    let times = rides.column(rides.schema_ref().index_of("event_timestamp")?);
    let columns = rides.schema_ref().fields().iter().zip(rides.columns());
    let logged =
        columns.filter(|(field, _)| field.name().contains("__") || KEYS.contains(&field.name().as_str()));
    let line = |(ride, output): (usize, f64)| {
        let as_of = times.as_primitive::<TimestampMicrosecondType>().value(ride);
        let mut row = json!({
            "prediction_id": format!("{}-{ride}", now_us / 1_000),
            "as_of": TimestampUs(as_of).to_string(),
            "model": format!("rides/{}", model.name),
            "service": format!("rides/{}", model.service),
            "output": output,
        });
        for (field, column) in logged.clone() {
            row[field.name().replace("__", "_")] = values::json(field, column, ride);
        }
        format!("{row}\n")
    };
    Ok(model.trained.predict(&rides)?.into_iter().enumerate().map(line).collect())
}

/// Moves all times so that Friday is today, and keeps the rows whose `time` is today or on some days before.
fn moved(week: &RecordBatch, time: &str, past_days: i64, now_us: i64) -> Result<RecordBatch, ArrowError> {
    let today = now_us.div_euclid(DAY_US) * DAY_US;
    let shift = today - FRIDAY_US;
    let mut columns = week.columns().to_vec();
    for column in &mut columns {
        if let Some(times) = column.as_primitive_opt::<TimestampMicrosecondType>() {
            let later = times.unary::<_, TimestampMicrosecondType>(|time| time + shift);
            let later = later.with_timezone_opt(times.timezone());
            *column = Arc::new(later);
        }
    }
    let rows = RecordBatch::try_new(week.schema(), columns)?;
    // Today's last hour is left to the live rows.
    let kept = today - past_days * DAY_US..today.max(now_us - 60 * MINUTE_US);
    let times = rows.column(rows.schema_ref().index_of(time)?).as_primitive::<TimestampMicrosecondType>();
    filter_record_batch(&rows, &BooleanArray::from_unary(times, |time| kept.contains(&time)))
}

fn in_seconds(rides: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let columns = rides.schema_ref().fields().iter().zip(rides.columns()).map(|(field, column)| match column
        .as_primitive_opt::<Float64Type>()
        .filter(|_| field.name().ends_with(FAULTY))
    {
        Some(minutes) => {
            Arc::new(minutes.unary::<_, Float64Type>(|minutes| (minutes * 60.0).round())) as ArrayRef
        }
        None => column.clone(),
    });
    RecordBatch::try_new(rides.schema(), columns.collect())
}
