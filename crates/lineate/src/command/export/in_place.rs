//! Asks the store for a Delta table in its data directory.

use std::time::Instant;

use lineate_client::{
    Client,
    v1::{LinkDeltaTableRequest, LinkedDeltaTable},
};
use serde_json::{Value, json};

use super::super::Outcome;
use crate::{
    error::Error,
    output::{Output, Page, Report, number},
};

pub(super) async fn run(
    client: &Client,
    request: LinkDeltaTableRequest,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let started = Instant::now();
    let table = client.link_delta_table(&request).await?;
    output.report(&Linked { request, table, took: number::elapsed(started.elapsed()) })?;
    Ok(Outcome::Done)
}

struct Linked {
    request: LinkDeltaTableRequest,
    table: LinkedDeltaTable,
    took: String,
}

impl Report for Linked {
    fn text(&self, page: &mut Page) {
        let Self { request: LinkDeltaTableRequest { view, stop }, table, took } = self;
        if *stop {
            page.verdict(true, &format!("{view} has no table in {} now", table.directory), took);
            return;
        }
        let title = format!("{} of {view} in {}", number::counted(table.rows, "row"), table.directory);
        page.verdict(true, &title, &format!("the store keeps it up to date · {took}"));
        page.facts([("version", table.version.to_string()), ("up to", number::time(table.time_us))]);
    }

    fn json(&self) -> Value {
        let Self { request: LinkDeltaTableRequest { view, stop }, table, .. } = self;
        if *stop {
            return json!({"view": view, "directory": table.directory, "stopped": true});
        }
        json!({
            "view": view,
            "directory": table.directory,
            "version": table.version,
            "up_to": number::time(table.time_us),
            "rows": table.rows,
        })
    }
}
