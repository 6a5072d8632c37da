//! Counts rows of a view, for copies of it elsewhere.

use std::{fmt::Write, sync::Arc};

use arrow_flight::IpcMessage;
use lineate_node::{Error as NodeError, RowRange, ViewRows, api::Freshness, ranked_history_schema};
use lineate_proto::v1::{self, RowCounts};
use lineate_types::{Hash, TimestampUs, ViewDefinition, limits};

use crate::{
    App, Error, Result,
    catalog::view_named,
    lookup,
    messages::{parse, schema_message},
    trace,
};

/// The most ranges in a request.
const MOST_RANGES: usize = 65_536;

/// Counts the rows in some ranges. Those that end later are counted up to now.
///
/// # Errors
/// The view does not exist, a range is invalid, a segment is missing or damaged, or too much is being read.
pub async fn count(app: &App, name: &str, ranges: &[v1::RowRange]) -> Result<RowCounts> {
    if ranges.len() > MOST_RANGES {
        return Err(Error::Invalid(format!("there are {} ranges; the limit is {MOST_RANGES}", ranges.len())));
    }
    let _permit = app.stream_permit()?;
    // First, since a node of a cluster may not know the newest definitions and callers before.
    let up_to = lookup::time(app, None, Freshness::default()).await?.read_point();
    let view = view_named(app, name)?;
    trace::about("view", name);
    super::rows::check_readable(app, &view)?;
    let range = |sent: &v1::RowRange| -> Result<RowRange> {
        let range = parse::row_range(sent)?;
        Ok(RowRange { up_to: range.up_to.min(up_to), ..range })
    };
    let ranges = ranges.iter().map(range).collect::<Result<Vec<_>>>()?;
    app.note_summary(&view.project, &format!("view:{}/{view}", view.project));
    let rows = app.node().reads().count_rows(view.history, ranges).await?;
    let IpcMessage(schema) = schema_message(&ranked_history_schema(&view))?;
    let created_times = version_of_created_times(app, &view, up_to).await?;
    Ok(RowCounts {
        rows,
        up_to_us: up_to.0,
        time_us: app.time_us(up_to),
        store_id: app.node().store_id().to_string(),
        project: view.project.to_string(),
        view: view.name.to_string(),
        view_id: view.id.0,
        content: content(&view, app.node().time().clock_corrections().len(), &created_times),
        schema,
    })
}

/// Returns a text that changes with the created times that a table has for pushed corrections. It is empty if those are the stored ones.
async fn version_of_created_times(app: &App, view: &ViewDefinition, up_to: TimestampUs) -> Result<String> {
    if !ViewRows::are_dated_in_tables(view) {
        return Ok(String::new());
    }
    let everything = RowRange { after: TimestampUs::MIN, up_to, buckets: 0..limits::BUCKETS };
    let rows = app.node().reads().open_row_range(Arc::new(view.clone()), &everything).await?;
    // A withdrawal can make a correction the first version.
    let withdrawals = app.node().meta().read().withdrawn(view.history).spans().len();
    let searching = tokio::task::spawn_blocking(move || rows.checksum_of_table_times());
    let checksum = searching.await.map_err(NodeError::from)??;
    Ok(checksum.map(|checksum| format!(" {withdrawals} {checksum}")).unwrap_or_default())
}

/// Identifies what the rows of a view look like. Features can be renamed and added, and corrections of the clock change the commit times
/// that are shown.
fn content(view: &ViewDefinition, clock_corrections: usize, created_times: &str) -> String {
    let mut text = format!("{} {clock_corrections}{created_times}", view.history);
    for feature in &view.features {
        let written = write!(text, "\n{} {} {}", feature.name, feature.column, feature.data_type);
        written.expect("invariant: a string takes everything");
    }
    Hash::of(text.as_bytes()).to_string()
}
