//! `lineate recall --predictions --changed`. The server sends a table, which is written to a file, or printed without its values.

use std::pin::pin;

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::TimestampMicrosecondType,
};
use futures::{Stream, StreamExt, TryStreamExt};
use lineate_client::{
    Client, ipc,
    v1::{ChangedPredictionsPart, RecalledPredictions, recalled_predictions::Prediction},
};
use lineate_types::TimestampUs;
use serde_json::json;

use super::{Listed, SEARCHING, Totals, ended_early, print};
use crate::{
    error::Error,
    output::{
        Format, Output,
        file::{OutputFile, RowFile},
        formulas::Formulas,
        progress::Bar,
    },
};

const FINDING: &str = "would have had other values";

/// A message, and the rows that it has completed.
type Received = (RecalledPredictions, Option<RecordBatch>);

pub(in crate::command) async fn run(
    nodes: &[&str],
    since: Option<TimestampUs>,
    file: Option<OutputFile>,
    client: &Client,
    output: &mut Output,
) -> Result<(), Error> {
    if let Some(file) = &file {
        file.check(None)?;
    }
    let bar = Bar::saying(SEARCHING);
    let parts = client.changed_predictions(nodes, since.map(|since| since.0)).await?;
    let mut bytes = Vec::new();
    let parts = parts.map(move |part| -> Result<Received, Error> { receive(part?, &mut bytes) });
    match file {
        Some(file) => write(parts, file, bar, output).await,
        None => print(parts.map(with_lists), FINDING, bar, output).await,
    }
}

/// `bytes` keeps the pieces of rows that are not complete yet.
fn receive(part: ChangedPredictionsPart, bytes: &mut Vec<u8>) -> Result<Received, Error> {
    let ChangedPredictionsPart { rows, progress, summary } = part;
    let piece = rows.unwrap_or_default();
    bytes.extend_from_slice(&piece.data);
    let rows = if piece.is_last { Some(ipc::decode(&std::mem::take(bytes))?) } else { None };
    Ok((RecalledPredictions { progress, summary, ..RecalledPredictions::default() }, rows))
}

async fn write(
    parts: impl Stream<Item = Result<Received, Error>>,
    file: OutputFile,
    mut bar: Bar,
    output: &mut Output,
) -> Result<(), Error> {
    let mut parts = pin!(parts);
    let mut formulas = Formulas::escaped_in(file.format()?);
    let mut writer: Option<RowFile> = None;
    let (mut sure, mut undecided, mut summary) = (0, 0, None);
    while let Some((part, rows)) = parts.try_next().await? {
        if let Some(rows) = rows {
            let changed = rows.column_by_name("reason").ok_or_else(other_columns)?.null_count();
            sure += changed as u64;
            undecided += (rows.num_rows() - changed) as u64;
            let mut open = match writer.take() {
                Some(open) => open,
                None => RowFile::create(file.clone(), &formulas.header(rows.schema()))?,
            };
            open.write(&formulas.rows(rows))?;
            writer = Some(open);
        }
        if let Some(progress) = part.progress {
            bar.show(&progress);
        }
        summary = part.summary;
    }
    drop(bar);
    let (summary, writer) = summary.zip(writer).ok_or_else(ended_early)?;
    writer.finish()?;
    let (totals, path) = (Totals { sure, undecided, summary }, file.path().display().to_string());
    if output.format() == Format::Json {
        return output.document(&json!({
            "output": path,
            "changed": sure,
            "undecided": undecided,
            "searched": totals.summary.searched,
            "incomplete": totals.summary.incomplete,
            "warnings": totals.summary.warnings,
            "all_clear": totals.is_all_clear(),
        }));
    }
    output.text(totals.page(FINDING, &format!("written to {path}")).as_str())
}

/// Moves the rows into the two lists of their message.
fn with_lists(received: Result<Received, Error>) -> Result<Listed, Error> {
    let (mut part, rows) = received?;
    let mut undecided_features = Vec::new();
    let Some(rows) = rows else { return Ok((part, undecided_features)) };
    for (row, prediction) in predictions(&rows).ok_or_else(other_columns)?.into_iter().enumerate() {
        if prediction.reason.is_empty() {
            part.predictions.push(prediction);
            undecided_features.push(names(&rows, "undecided_features", row).unwrap_or_default());
        } else {
            part.undecided.push(prediction);
        }
    }
    Ok((part, undecided_features))
}

/// A cell of a column with lists of features.
fn names(rows: &RecordBatch, column: &str, row: usize) -> Option<Vec<String>> {
    let names = rows.column_by_name(column)?.as_list_opt::<i32>()?.value(row);
    Some(names.as_string_opt::<i32>()?.iter().flatten().map(str::to_owned).collect())
}

fn predictions(rows: &RecordBatch) -> Option<Vec<Prediction>> {
    let texts = |name: &str| rows.column_by_name(name)?.as_string_opt::<i32>();
    let (ids, models, reasons) = (texts("prediction_id")?, texts("model")?, texts("reason")?);
    let times = rows.column_by_name("as_of")?.as_primitive_opt::<TimestampMicrosecondType>()?;
    let mut all = Vec::new();
    for (row, reason) in reasons.iter().enumerate() {
        all.push(Prediction {
            prediction_id: ids.value(row).to_owned(),
            as_of_us: times.value(row),
            model: models.value(row).to_owned(),
            features: names(rows, "features", row)?,
            reason: reason.unwrap_or_default().to_owned(),
        });
    }
    Some(all)
}

fn other_columns() -> Error {
    Error::Input("the list of predictions lacks a column; use the same release as the server".to_owned())
}
