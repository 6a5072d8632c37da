//! `POST /write-to-online-store` and `POST /push`: rows of a view. Feast's two stores are the same rows here, so they go to both.

use std::collections::BTreeMap;

use axum::{
    Extension,
    body::Body,
    extract::Path,
    http::{HeaderMap, StatusCode},
};
use lineate_intake::{Intake, TYPED_LINE};
use lineate_node::{InputRows, api::Reading};
use lineate_service::{App, Error, Result, blocking, catalog, http::HttpError, trace, writes::push};
use lineate_types::{Name, VersionedName, ViewDefinition, limits};
use serde::Deserialize;

use super::{
    name, project, read,
    values::{self, Encoding, Raw},
};

/// The most bytes of the names of columns in all lines of one request.
const NAMES_BYTES: usize = 8 * limits::PUSH_BYTES;

/// Columns of values.
type Columns = BTreeMap<String, Vec<Raw>>;

/// The rows that a client writes.
#[derive(Deserialize)]
struct Sent {
    /// A push source of Feast is not known here, so a push names the view instead.
    #[serde(rename = "feature_view_name", alias = "push_source_name")]
    view: String,
    df: Columns,
}

/// Writes rows.
pub(super) async fn write(
    Extension(app): Extension<App>,
    path: Option<Path<String>>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, HttpError> {
    let app = app.for_writing()?;
    let sent = read(&headers, body).await?;
    push(&app, project(path), sent).await?;
    Ok(StatusCode::OK)
}

async fn push(app: &App, project: Option<Name>, Sent { view, df }: Sent) -> Result<()> {
    trace::about("view", &view);
    let (project, view) = (app.project(project)?, VersionedName { name: name(&view), version: None });
    let definition = catalog::view(app, project.as_ref(), &view)?;
    let (columns, intake) = (time_columns(&definition, &df), Intake::new(&definition));
    let reading = Reading { columns: columns.clone(), is_strict: false };
    let pusher = push::open_view(app, project, &view, &reading)?;
    let rows = blocking(move || {
        let names: Vec<&str> = df.keys().map(String::as_str).collect();
        let types = intake.with_reading(reading).types_of(&names)?;
        let decoded = df.iter().zip(types).map(|((column, values), data_type)| {
            let decoded = match columns.values().any(|time| time == column) {
                true => values.iter().map(|time| with_zone(time.get())).collect(),
                false => values::decoded(values, data_type.as_ref(), Encoding::TypedJson),
            };
            (column.as_str(), decoded)
        });
        lines(&decoded.collect::<Vec<_>>())
    });
    let rows = rows.await?;
    push::write_batch(app, &pusher, InputRows::Ndjson(rows.into()), 0).await.map(drop)
}

/// The columns with the times of a view. Feast's own client has names for them that do not depend on the view.
fn time_columns(view: &ViewDefinition, df: &Columns) -> BTreeMap<String, String> {
    let created_time = view.created_time.as_ref().filter(|_| view.known_after().is_none());
    let times = [(Some(&view.event_time), "event_timestamp"), (created_time, "created")];
    let sent = times.into_iter().filter_map(|(column, usual)| {
        let column = column?;
        let is_it = |sent: &&String| view.source_of(column) == Some(sent.as_str()) || name(sent) == *column;
        let sent = df.keys().find(is_it).or_else(|| df.keys().find(|sent| *sent == usual))?;
        Some((column.to_string(), sent.clone()))
    });
    sent.collect()
}

/// The rows as lines of typed JSON, given the JSON of each value.
///
/// # Errors
/// The columns have different lengths.
fn lines(columns: &[(&str, Vec<String>)]) -> Result<Vec<u8>> {
    let rows = columns.first().map_or(0, |(_, values)| values.len());
    if let Some((column, values)) = columns.iter().find(|(_, values)| values.len() != rows) {
        let found = values.len();
        return Err(Error::Invalid(format!("column `{column}` has {found} values, and others have {rows}")));
    }
    // Each line repeats the names of the columns.
    let name_bytes: usize = columns.iter().map(|(column, _)| values::string(column).len()).sum();
    let most = limits::BATCH_ROWS.min(NAMES_BYTES / name_bytes.max(1));
    if rows > most {
        return Err(Error::Invalid(format!(
            "{rows} rows are too many for one request; send at most {most} of them at a time"
        )));
    }
    let mut lines = String::new();
    for row in 0..rows {
        let fields = columns.iter().filter_map(|(column, values)| Some((*column, values.get(row)?.as_str())));
        lines.push(TYPED_LINE);
        // In JSON, a line break can only be space between values.
        lines.push_str(&values::object(fields).replace('\n', " "));
        lines.push('\n');
    }
    Ok(lines.into_bytes())
}

/// The JSON of a time, with a zone if it is text. Times without a zone are UTC in Feast.
fn with_zone(time: &str) -> String {
    const DATE: usize = "2026-01-01".len();
    let lacks_zone = |text: &String| {
        text.get(DATE..).is_some_and(|rest| !rest.is_empty() && !rest.contains(['Z', 'z', '+', '-']))
    };
    match serde_json::from_str::<String>(time).ok().filter(lacks_zone) {
        Some(text) => values::string(&format!("{text}Z")),
        None => time.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_rows_have_a_zone() {
        assert_eq!(with_zone(r#""2026-01-01T10:00:00""#), r#""2026-01-01T10:00:00Z""#);
        for same in [r#""2026-01-01 10:00:00+02:00""#, r#""2026-01-01""#, "7", "null"] {
            assert_eq!(with_zone(same), same);
        }
    }

    #[test]
    fn columns_of_equal_length_become_lines() {
        let column = |name, values: &[&str]| (name, values.iter().map(|value| (*value).to_owned()).collect());
        let found = lines(&[column("a\"", &["1", "-0"]), column("b", &["[\n1]", "null"])]).expect("rows");
        assert_eq!(found, b"\x0c{\"a\\\"\":1,\"b\":[ 1]}\n\x0c{\"a\\\"\":-0,\"b\":null}\n");
        assert!(lines(&[column("a", &["1"]), column("b", &[])]).is_err());
    }
}
