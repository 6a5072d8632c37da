//! `lineate dataset list`.

use std::collections::BTreeSet;

use clap::Args;
use lineate_client::{
    Client,
    v1::{Dataset, DatasetListing},
};
use serde_json::{Value, json};

use super::super::Outcome;
use crate::{
    error::Error,
    output::{
        Output, Page, Report, number,
        table::{Side, Table},
    },
};

/// Lists the newest version of each training set
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Show all versions, not only the newest
    #[arg(long)]
    all: bool,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    output.report(&client.list_datasets("", arguments.all).await?)?;
    Ok(Outcome::Done)
}

impl Report for DatasetListing {
    fn text(&self, page: &mut Page) {
        if self.datasets.is_empty() {
            page.line("there are no training sets; create one with `lineate dataset create`");
            return;
        }
        let has_parts = self.datasets.iter().any(|dataset| dataset.parts.is_some());
        let columns = [
            ("DATASET", Side::Left),
            ("ROWS", Side::Right),
            ("SERVICE", Side::Left),
            ("MODE", Side::Left),
            ("MADE", Side::Left),
            ("RECORD", Side::Left),
        ];
        let mut table = Table::new(columns.into_iter().chain(has_parts.then_some(("PARTS", Side::Right))));
        for dataset in &self.datasets {
            let cells = [
                format!("{}/{}@v{}", dataset.project, dataset.name, dataset.version),
                if dataset.rows_removed_us.is_some() {
                    "removed".to_owned()
                } else {
                    number::count(dataset.rows)
                },
                dataset.service.clone(),
                if dataset.mode.is_empty() { "default".to_owned() } else { dataset.mode.clone() },
                number::time(dataset.commit_time_us),
                number::short_hash(&dataset.record),
            ];
            table
                .row(cells.into_iter().chain(dataset.parts.as_ref().map(|parts| number::count(parts.files))));
        }
        page.table(&table);
        let names: BTreeSet<_> = self.datasets.iter().map(|one| (&one.project, &one.name)).collect();
        if names.len() == self.datasets.len() && self.datasets.iter().any(|one| one.version > 1) {
            page.note("`--all` also lists earlier versions");
        }
    }

    fn json(&self) -> Value {
        let datasets: Vec<Value> = self.datasets.iter().map(summary).collect();
        json!({"datasets": datasets})
    }
}

fn summary(dataset: &Dataset) -> Value {
    json!({
        "project": dataset.project,
        "name": dataset.name,
        "version": dataset.version,
        "record": dataset.record,
        "service": dataset.service,
        "mode": number::text_or_null(&dataset.mode),
        "rows": dataset.rows,
        "rows_removed": dataset.rows_removed_us.map(number::time),
        "parts": dataset.parts.as_ref().map(|parts| json!({"files": parts.files, "bytes": parts.bytes})),
        "snapshot": number::time(dataset.snapshot_us),
        "commit_time": number::time_or_null(dataset.commit_time_us),
    })
}
