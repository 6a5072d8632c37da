//! Reads all rows of a view, as of a commit time.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_node::{
    Error as NodeError, RowRange, ViewRows, WantedRows, api::Freshness, history_schema,
    ranked_history_schema, recorded_schema,
};
use lineate_state::LoadId;
use lineate_types::{HistoryId, TimestampUs, ViewDefinition, ViewId};

use crate::{
    App, Result,
    reads::Action,
    streams::{RowStream, read_rows},
};

/// The columns in which rows are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Columns {
    /// The user-facing columns.
    Shown,
    /// The same, and the position of each row in its commit.
    Ranked,
    /// Those to which the records of loads and seals commit.
    Recorded,
}

impl Columns {
    /// The columns for a view.
    pub fn schema(self, view: &ViewDefinition) -> SchemaRef {
        match self {
            Self::Shown => history_schema(view),
            Self::Ranked => ranked_history_schema(view),
            Self::Recorded => recorded_schema(view),
        }
    }
}

/// Some rows of a view.
pub struct ViewPart {
    /// The version of the view.
    pub view: Arc<ViewDefinition>,
    /// Its commit times and buckets.
    pub rows: RowRange,
    /// The columns in which they are read.
    pub columns: Columns,
}

/// The version of a view with this id, if there is one. The role of the caller is checked when its rows are read.
pub fn view_by_id(app: &App, view: ViewId) -> Option<ViewDefinition> {
    app.node().meta().read().catalog().view_by_id(view).filter(|view| view.copy().is_none()).cloned()
}

/// Checks that the caller may read the rows of a view.
///
/// # Errors
/// The caller lacks the role in its project, or the view has aggregates instead of rows.
pub fn check_readable(app: &App, view: &ViewDefinition) -> Result<()> {
    app.check_project(&view.project)?;
    Ok(app.node().meta().read().catalog().check_has_rows(view).map_err(NodeError::from)?)
}

/// Seals the streamed rows of a view. Returns the commit time up to which all are sealed, and their number if it is known.
///
/// # Errors
/// The caller lacks the role in its project, or the rows cannot be sealed.
pub async fn snapshot(app: &App, view: &ViewDefinition) -> Result<(TimestampUs, Option<i64>)> {
    check_readable(app, view)?;
    let up_to = app.node().reads().snapshot(None, &[view.history]).await?.at();
    Ok((up_to, rows_up_to(app, view.history, up_to)))
}

/// Streams what `convert` makes of the rows of a view that are committed by now. It gets them opened, on a blocking thread, and hands over
/// batches with this schema.
///
/// # Errors
/// The caller lacks the role in its project, a segment is missing or damaged, or too much is being read.
pub async fn converted(
    app: &App,
    view: ViewDefinition,
    wanted: WantedRows,
    schema: SchemaRef,
    convert: impl FnOnce(ViewRows, &mut dyn FnMut(RecordBatch) -> Result<(), NodeError>) -> Result<()>
    + Send
    + 'static,
) -> Result<RowStream> {
    check_readable(app, &view)?;
    let permit = app.stream_permit_for(Some(view.project.clone()))?;
    let up_to = app.node().lookups().lookup_time(None, Freshness::default()).await?.read_point();
    app.record_scan_of_view(Action::Download, &view).await?;
    let opened = app.node().reads().open_rows(Arc::new(view), up_to, wanted, Arc::default()).await?;
    Ok(read_rows(app, permit, schema, move |send| convert(opened, send)))
}

/// Streams a column of the rows that `held` still holds for a view. `column` is a position in its history.
///
/// # Errors
/// Those of [`converted`].
pub async fn still_held(
    app: &App,
    held: ViewDefinition,
    view: ViewDefinition,
    column: usize,
) -> Result<RowStream> {
    check_readable(app, &held)?;
    let permit = app.stream_permit()?;
    let schema = Arc::new(history_schema(&held).project(&[column]).map_err(NodeError::from)?);
    let up_to = app.node().lookups().lookup_time(None, Freshness::default()).await?.read_point();
    // Pages only count by the rules that the rows have broken.
    app.note_summary(&held.project, &format!("view:{}/{held}", held.project));
    let opened = app.node().reads().open_held(held, view, up_to).await?;
    Ok(read_rows(app, permit, schema, move |send| Ok(opened.read_waiting(&[column], send)?)))
}

/// The number of rows of a history up to a commit time. `None` if a segment also has later ones, or if rows are withdrawn.
fn rows_up_to(app: &App, history: HistoryId, up_to: TimestampUs) -> Option<i64> {
    if !app.node().meta().read().withdrawn(history).is_empty() {
        return None;
    }
    let rows = app.node().rows().read();
    let mut total = 0;
    for run in rows.history(history).into_iter().flat_map(|history| history.sealed.values()) {
        let committed = run.segment.commit_times()?;
        if committed.max <= up_to {
            total += run.segment.rows;
        } else if committed.min <= up_to {
            return None;
        }
    }
    i64::try_from(total).ok()
}

/// The loads of a history by the commit time of their rows.
fn loads(app: &App, history: HistoryId) -> BTreeMap<TimestampUs, LoadId> {
    let meta = app.node().meta().read();
    let loads = meta.loads_of(history);
    loads.map(|(id, load)| (load.commit_time, id)).collect()
}

impl ViewPart {
    /// Streams its rows.
    ///
    /// # Errors
    /// The range ends in the future, a segment is missing or damaged, or too much is being read.
    pub async fn rows(self, app: &App) -> Result<RowStream> {
        let Self { view, rows: range, columns } = self;
        check_readable(app, &view)?;
        let permit = app.stream_permit_for(Some(view.project.clone()))?;
        // A node of a cluster may not have all of these rows yet.
        let present = app
            .node()
            .lookups()
            .lookup_time(None, Freshness { seen: range.up_to, ..Freshness::default() })
            .await?
            .read_point();
        app.record_scan_of_view(Action::Download, &view).await?;
        let (schema, loads) = (columns.schema(&view), loads(app, view.history));
        let upgraded_until = app.node().meta().read().ledger().upgraded_until();
        let withdrawn = app.node().meta().read().withdrawn(view.history);
        let whole = if columns == Columns::Ranked && ViewRows::are_dated_in_tables(&view) {
            let commits =
                RowRange { after: TimestampUs::MIN, up_to: present, buckets: range.buckets.clone() };
            Some(app.node().reads().open_row_range(view.clone(), &commits).await?)
        } else {
            None
        };
        let rows = app.node().reads().open_row_range(view, &range).await?;
        // A copy elsewhere asks for earlier ranges again, to lose the rows that were withdrawn since.
        let rows = if columns == Columns::Ranked { rows.without(withdrawn) } else { rows };
        let all: Vec<usize> = (0..schema.fields().len()).collect();
        Ok(read_rows(app, permit, schema, move |send| match columns {
            Columns::Shown => Ok(rows.read_dated(range.buckets, &all, send)?),
            Columns::Ranked => match &whole {
                Some(whole) => Ok(rows.read_for_table(whole, range.buckets, &all, None, send)?),
                None => Ok(rows.read(range.buckets, &all, None, send)?),
            },
            Columns::Recorded => Ok(rows.read_recorded(range.buckets, &loads, upgraded_until, send)?),
        }))
    }
}

/// The rows of each view version that the caller may see, by the name of its node. Versions may share rows.
pub fn totals(app: &App) -> BTreeMap<String, u64> {
    let rows: BTreeMap<HistoryId, u64> = {
        let rows = app.node().rows().read();
        let of = |history: &lineate_state::rows::History| {
            let sealed: u64 = history.sealed.values().map(|run| run.segment.rows).sum();
            sealed + history.unsealed().map(|(_, run)| run.rows.rows() as u64).sum::<u64>()
        };
        rows.histories().map(|(id, history)| (id, of(history))).collect()
    };
    let catalog = app.node().catalog();
    let count = |view: &lineate_types::ViewDefinition| rows.get(&view.history).copied().unwrap_or(0);
    catalog
        .views()
        .filter(|view| app.may_use(&view.project))
        .map(|view| (format!("view:{}/{view}", view.project), count(view)))
        .collect()
}
