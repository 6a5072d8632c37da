//! `POST /write-to-online-store` and `POST /push`: rows of a view. Feast's two stores are the same rows here, so they go to both.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Extension,
    body::Body,
    extract::Path,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use lineate_intake::{Intake, TYPED_LINE};
use lineate_node::{InputRows, RequestMemory, api::Reading};
use lineate_service::{App, Error, Result, blocking, catalog, http::HttpError, trace, writes::push};
use lineate_types::{Name, NodeKind, VersionedName, ViewDefinition, limits};
use serde::{Deserialize, de::IgnoredAny};

use super::{
    name, project, read, tags,
    values::{self, Encoding, Raw},
};

/// The most bytes of the lines of one request, each of which repeats the names of the columns. A body of single digits under the longest
/// names of features fits.
const LINES_BYTES: usize = limits::MESSAGE_BYTES / 2 * (limits::NAME_BYTES + 5);

/// Lists of values. They are parsed one at a time, since a parsed value takes many times the memory of a digit.
type Columns = BTreeMap<String, Raw>;

/// A column whose values are decoded.
struct DecodedColumn {
    /// As a string of JSON.
    name: String,
    rows: usize,
    /// The JSON of each value, one a line.
    values: String,
}

/// The rows that a client writes.
#[derive(Deserialize)]
struct Sent {
    feature_view_name: Option<String>,
    /// A push source, or else a view.
    push_source_name: Option<String>,
    df: Columns,
}

/// Writes rows.
pub(super) async fn write(
    Extension(app): Extension<App>,
    path: Option<Path<String>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpError> {
    let app = app.for_writing()?;
    // Its columns stay text, and are counted one by one.
    let sent: Sent = read(&headers, body, |_| Ok(())).await?;
    let project = catalog::project(&app, project(path))?;
    let views = sent.views(&app, &project).await?;
    let df = Arc::new(sent.df);
    let mut written: Vec<String> = Vec::new();
    for view in views {
        match push(&app, &project, view.clone(), df.clone()).await {
            Ok(()) => written.push(format!("`{view}`")),
            Err(error) if written.is_empty() => return Err(HttpError(error)),
            Err(error) => {
                let written = written.join(", ");
                let why =
                    format!("the rows were written to {written}, but the push stopped at `{view}`: {error}");
                return Ok((HttpError(error).into_response().status(), why).into_response());
            }
        }
    }
    Ok(StatusCode::OK.into_response())
}

impl Sent {
    /// The views that get the rows.
    async fn views(&self, app: &App, project: &Name) -> Result<Vec<Name>> {
        match (&self.feature_view_name, &self.push_source_name) {
            (Some(view), None) => Ok(vec![name(view)]),
            (None, Some(source)) => {
                let views = tags::views_of_push_source(app, project, source).await?;
                Ok(if views.is_empty() { vec![name(source)] } else { views })
            }
            _ => Err(Error::Invalid(
                "the body is not what Feast sends: it needs either `feature_view_name` or `push_source_name`"
                    .to_owned(),
            )),
        }
    }
}

async fn push(app: &App, project: &Name, view: Name, mut df: Arc<Columns>) -> Result<()> {
    trace::about("view", view.as_str());
    let view = VersionedName { name: view, version: None };
    let definition = catalog::view(app, Some(project), &view)?;
    let (columns, intake) = (time_columns(&definition, &df), Intake::new(&definition));
    let mut reading = Reading { columns: columns.clone(), is_strict: false };
    if definition.is_timeless() {
        // Naming the column would let a row that was read and edited change earlier labels.
        // A feature with Feast's name for the time is no event time.
        reading.columns.retain(|column, sent| column != sent && definition.feature(sent).is_none());
    }
    for (column, spelling) in tags::spellings(app, NodeKind::View, project, &view.name).await? {
        let is_key = definition.keys.iter().any(|key| key.name.as_str() == column);
        let is_stored = is_key || definition.feature(&column).is_some();
        if !is_stored || !df.contains_key(&spelling) {
            continue;
        }
        if columns.values().any(|time| *time == spelling) {
            // A time that is also a feature is stored twice.
            let times = df[&spelling].clone();
            Arc::make_mut(&mut df).entry(column).or_insert(times);
        } else {
            reading.columns.insert(column, spelling);
        }
    }
    let pusher = push::open_view(app, Some(project.clone()), &view, &reading)?;
    let decoding = blocking(move || {
        let names: Vec<&str> = df.keys().map(String::as_str).collect();
        let types = intake.with_reading(reading).types_of(&names)?;
        let decoded = df.iter().zip(types).map(|((column, list), data_type)| {
            let values = values_of(column, list.get())?;
            let decoded: Vec<String> = match columns.values().any(|time| time == column) {
                true => values.iter().map(|time| with_zone(time.get())).collect(),
                false => values::decoded(&values, data_type.as_ref(), Encoding::TypedJson),
            };
            Ok(DecodedColumn::new(column, &decoded))
        });
        decoded.collect::<Result<Vec<_>>>()
    });
    let decoded = decoding.await?;
    let bytes = bytes_of_lines(&decoded)?;
    RequestMemory::current().reserve(bytes).await?;
    let rows = blocking(move || Ok(lines(&decoded, bytes))).await?;
    RequestMemory::current().shrink_to(bytes);
    push::write_batch(app, &pusher, InputRows::Ndjson(rows.into()), 0).await.map(drop)
}

/// The columns with the times of a view. Feast's own client has names for them that do not depend on the view.
fn time_columns(view: &ViewDefinition, df: &Columns) -> BTreeMap<String, String> {
    let created_time = view.written_created_time().filter(|_| view.known_after().is_none());
    let times = [(Some(&view.event_time), "event_timestamp"), (created_time, "created")];
    let sent = times.into_iter().filter_map(|(column, usual)| {
        let column = column?;
        let is_it = |sent: &&String| view.source_of(column) == Some(sent.as_str()) || name(sent) == *column;
        let sent = df.keys().find(is_it).or_else(|| df.keys().find(|sent| *sent == usual))?;
        Some((column.to_string(), sent.clone()))
    });
    sent.collect()
}

/// Counts the values of a column, and then parses them.
///
/// # Errors
/// They are no list, or too many.
fn values_of(column: &str, list: &str) -> Result<Vec<Raw>> {
    let wrong = |cause: serde_json::Error| {
        Error::Invalid(format!("the body is not what Feast sends: column `{column}`: {cause}"))
    };
    let rows = serde_json::from_str::<Vec<IgnoredAny>>(list).map_err(wrong)?.len();
    if rows > limits::BATCH_ROWS {
        return Err(too_many(rows, limits::BATCH_ROWS));
    }
    serde_json::from_str(list).map_err(wrong)
}

impl DecodedColumn {
    fn new(name: &str, decoded: &[String]) -> Self {
        let mut lines = String::new();
        for value in decoded {
            // In JSON, a line break can only be space between values.
            lines.push_str(&value.replace('\n', " "));
            lines.push('\n');
        }
        Self { name: values::string(name), rows: decoded.len(), values: lines }
    }
}

/// The length of the [`lines`] of some columns.
///
/// # Errors
/// The columns have different lengths, or the lines are too long.
fn bytes_of_lines(columns: &[DecodedColumn]) -> Result<usize> {
    let rows = columns.first().map_or(0, |column| column.rows);
    if let Some(other) = columns.iter().find(|column| column.rows != rows) {
        let (column, found) = (other.name.trim_matches('"'), other.rows);
        return Err(Error::Invalid(format!("column `{column}` has {found} values, and others have {rows}")));
    }
    let fields: usize =
        columns.iter().map(|column| rows * (column.name.len() + 1) + column.values.len()).sum();
    let bytes = fields + rows * "{}\n".len();
    if bytes > LINES_BYTES {
        return Err(too_many(rows, LINES_BYTES / bytes.div_ceil(rows)));
    }
    Ok(bytes)
}

fn too_many(rows: usize, most: usize) -> Error {
    Error::Invalid(format!("{rows} rows are too many for one request; send at most {most} of them at a time"))
}

/// The rows as lines of typed JSON, which have so many bytes.
fn lines(columns: &[DecodedColumn], bytes: usize) -> Vec<u8> {
    let mut unread: Vec<&str> = columns.iter().map(|column| column.values.as_str()).collect();
    let mut lines = String::with_capacity(bytes);
    for _ in 0..columns.first().map_or(0, |column| column.rows) {
        lines.push(TYPED_LINE);
        let mut before = "{";
        for (column, values) in columns.iter().zip(&mut unread) {
            let (value, rest) =
                values.split_once('\n').expect("invariant: each column has a line for each row");
            lines.extend([before, column.name.as_str(), ":", value]);
            (before, *values) = (",", rest);
        }
        lines.push_str("}\n");
    }
    lines.into_bytes()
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
        let column = |name: &str, values: &[&str]| {
            DecodedColumn::new(name, &values.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>())
        };
        let columns = [column("a\"", &["1", "-0"]), column("b", &["[\n1]", "null"])];
        let found = lines(&columns, 0);
        assert_eq!(bytes_of_lines(&columns).ok(), Some(found.len()));
        assert_eq!(found, b"\x0c{\"a\\\"\":1,\"b\":[ 1]}\n\x0c{\"a\\\"\":-0,\"b\":null}\n");
        assert!(bytes_of_lines(&[column("a", &["1"]), column("b", &[])]).is_err());
    }
}
