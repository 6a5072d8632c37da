//! `lineate dataset show`, and how every command shows a training set.

use clap::Args;
use lineate_client::{Client, v1::Dataset};
use lineate_types::{DurationUs, SPLIT_PARTS};
use serde_json::{Value, json};

use super::super::Outcome;
use crate::{
    error::Error,
    output::{
        Output, Page, Report, number,
        table::{Side, Table},
    },
};

/// Shows a training set: its inputs, its columns and their hashes
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The training set: [project/]name[@vN]
    #[arg(value_name = "NAME[@vN]")]
    name: String,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    output.report(&client.show_dataset(&arguments.name).await?)?;
    Ok(Outcome::Done)
}

impl Report for Dataset {
    fn text(&self, page: &mut Page) {
        let size = format!(
            "{} × {}",
            number::counted(self.rows, "row"),
            number::counted(self.columns.len() as u64, "column")
        );
        page.title(&format!("dataset {}/{}@v{}", self.project, self.name, self.version), &size);
        facts(page, self);
        page.gap();
        matches(page, self);
        columns(page, self);
        for warning in &self.warnings {
            page.note(warning);
        }
    }

    fn json(&self) -> Value {
        document(self)
    }
}

/// What the join found in each view.
pub(super) fn matches(page: &mut Page, dataset: &Dataset) {
    if dataset.matches.is_empty() {
        return;
    }
    let mut table = Table::new([
        ("VIEW", Side::Left),
        ("MODE", Side::Left),
        ("FILLED", Side::Right),
        ("NULL", Side::Right),
        ("EXPIRED", Side::Right),
    ]);
    for found in &dataset.matches {
        table.row([
            found.alias.clone(),
            found.mode.clone(),
            number::count(found.filled),
            number::count(found.null),
            number::count(found.expired),
        ]);
    }
    page.table(&table);
    page.gap();
}

/// The inputs of a training set.
pub(super) fn facts(page: &mut Page, dataset: &Dataset) {
    let bytes: u64 = dataset.files.iter().map(|file| file.bytes).sum();
    let (files, location, sample) = match &dataset.parts {
        None => {
            let files = format!("{} · {}", number::count(dataset.files.len() as u64), number::bytes(bytes));
            (files, "", String::new())
        }
        Some(parts) => (
            format!(
                "{} outside the store · {}",
                number::counted(parts.files, "part"),
                number::bytes(parts.bytes)
            ),
            if parts.location.is_empty() { "(erased)" } else { parts.location.as_str() },
            format!("{} in the store, for monitors", number::counted(parts.sample_rows, "row")),
        ),
    };
    let mode = if dataset.mode.is_empty() { "each view's default" } else { &dataset.mode };
    let parts = SPLIT_PARTS.iter().zip(&dataset.split_rows);
    let mut parts: Vec<String> =
        parts.map(|(part, rows)| format!("{} {part}", number::count(*rows))).collect();
    let in_gap = dataset.rows.saturating_sub(dataset.split_rows.iter().sum());
    if !parts.is_empty() && in_gap > 0 {
        parts.push(format!("{} gap", number::count(in_gap)));
    }
    let targets = dataset.targets.iter();
    let targets: Vec<String> = targets
        .map(|target| format!("{}={}+{}", target.name, target.feature, DurationUs(target.after_us)))
        .collect();
    page.facts([
        ("service", dataset.service.clone()),
        ("views", dataset.views.join(", ")),
        ("mode", mode.to_owned()),
        ("snapshot", number::time(dataset.snapshot_us)),
        ("targets", targets.join(", ")),
        ("complete until", dataset.complete_until_us.map(number::time).unwrap_or_default()),
        ("split", dataset.split.clone()),
        (if dataset.parts.is_some() { "split rows" } else { "parts" }, parts.join(" · ")),
        ("files", files),
        ("location", location.to_owned()),
        ("sample", sample),
        ("record", dataset.record.clone()),
    ]);
}

/// The columns of a training set with their hashes. Those of a set in parts have none.
fn columns(page: &mut Page, dataset: &Dataset) {
    let hashes = dataset.parts.is_none().then_some(("LOGICAL HASH", Side::Left));
    let mut table = Table::new([("COLUMN", Side::Left), ("TYPE", Side::Left)].into_iter().chain(hashes));
    for column in &dataset.columns {
        table.row([column.name.clone(), column.r#type.clone(), number::short_hash(&column.logical_hash)]);
    }
    page.table(&table);
}

/// Where the rows of a training set in parts are. Null for any other.
fn parts_document(dataset: &Dataset) -> Value {
    dataset.parts.as_ref().map_or(Value::Null, |parts| {
        json!({
            "location": number::text_or_null(&parts.location),
            "files": parts.files,
            "bytes": parts.bytes,
            "sample_rows": parts.sample_rows,
        })
    })
}

/// A training set as JSON.
pub(crate) fn document(dataset: &Dataset) -> Value {
    let columns: Vec<Value> = dataset
        .columns
        .iter()
        .map(|column| {
            json!({
                "name": column.name,
                "type": column.r#type,
                "from_spine": column.from_spine,
                "logical_hash": column.logical_hash,
            })
        })
        .collect();
    let files: Vec<Value> = dataset
        .files
        .iter()
        .map(|file| json!({"hash": file.hash, "bytes": file.bytes, "rows": file.rows}))
        .collect();
    let matches: Vec<Value> = dataset
        .matches
        .iter()
        .map(|found| {
            json!({
                "alias": found.alias,
                "view": found.view,
                "mode": found.mode,
                "filled": found.filled,
                "null": found.null,
                "expired": found.expired,
            })
        })
        .collect();
    let parts = SPLIT_PARTS.iter().zip(&dataset.split_rows);
    let parts: Value = parts.map(|(part, rows)| (*part, *rows)).collect();
    let split = (!dataset.split.is_empty()).then(|| json!({"rule": dataset.split, "rows": parts}));
    let targets = dataset.targets.iter().map(|target| {
        json!({
            "name": target.name,
            "feature": target.feature,
            "after": DurationUs(target.after_us).to_string(),
            "complete_until": dataset.complete_until_us.map(number::time),
        })
    });
    let targets: Vec<Value> = targets.collect();
    json!({
        "project": dataset.project,
        "name": dataset.name,
        "version": dataset.version,
        "record": dataset.record,
        "service": dataset.service,
        "views": dataset.views,
        "mode": number::text_or_null(&dataset.mode),
        "snapshot": number::time(dataset.snapshot_us),
        "contract_version": dataset.contract_version,
        "rows": dataset.rows,
        "rows_removed": dataset.rows_removed_us.map(number::time),
        "time_column": dataset.time_column,
        "split": split,
        "targets": targets,
        "spine_hash": dataset.spine_hash,
        "commit_time": number::time_or_null(dataset.commit_time_us),
        "columns": columns,
        "files": files,
        "download_hash": number::text_or_null(&dataset.download_hash),
        "parts": parts_document(dataset),
        "inputs": dataset.inputs,
        "matches": matches,
        "warnings": dataset.warnings,
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use lineate_client::v1::{DatasetColumn, DatasetFile, ViewMatches};

    use super::*;

    #[test]
    fn a_training_set_shows_what_it_pins() {
        let dataset = Dataset {
            project: "flights".into(),
            name: "delays".into(),
            version: 2,
            record: "b3:77".into(),
            service: "delay_model@v1".into(),
            views: vec!["weather@v1".into(), "route_log@v1".into()],
            snapshot_us: 1_370_088_000_000_000,
            rows: 1_000,
            columns: vec![DatasetColumn {
                name: "weather__temp".into(),
                r#type: "float64".into(),
                logical_hash: "b3:6437b3ac38465133ffb6".into(),
                from_spine: false,
            }],
            files: vec![DatasetFile { hash: "b3:01".into(), bytes: 2_048, rows: 1_000 }],
            matches: vec![ViewMatches {
                alias: "weather".into(),
                view: "weather@v1".into(),
                mode: "known".into(),
                filled: 900,
                null: 99,
                expired: 1,
            }],
            ..Default::default()
        };
        let mut page = Page::default();
        dataset.text(&mut page);
        expect![[r#"
            dataset flights/delays@v2  1,000 rows × 1 column
              service   delay_model@v1
              views     weather@v1, route_log@v1
              mode      each view's default
              snapshot  2013-06-01T12:00:00.000000Z
              files     1 · 2.0 KiB
              record    b3:77

              VIEW      MODE    FILLED   NULL   EXPIRED
              weather   known      900     99         1

              COLUMN          TYPE      LOGICAL HASH
              weather__temp   float64   b3:6437b3ac3846
        "#]]
        .assert_eq(page.as_str());
        assert_eq!(dataset.json()["mode"], Value::Null);
    }
}
