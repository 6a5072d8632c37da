//! Serves all rows of a view, as of the time at which they are asked for. Each range of buckets has its own endpoint.

use std::{collections::BTreeMap, sync::Arc};

use arrow::datatypes::SchemaRef;
use arrow_flight::{FlightData, FlightDescriptor, FlightEndpoint, FlightInfo, Ticket};
use lineate_node::{RowRange, api::Freshness, history_schema, ranked_history_schema, recorded_schema};
use lineate_proto::v1::{self, ViewTicket};
use lineate_state::LoadId;
use lineate_types::{BucketRange, HistoryId, TimestampUs, ViewDefinition, ViewId};
use prost::Message;

use super::{get::streamed, named};
use crate::{
    Error, Result,
    app::App,
    grpc::{Events, view_named},
    reader, trace,
};

/// The columns in which rows are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Columns {
    /// The user-facing columns.
    Shown,
    /// The same, and the position of each row in its commit.
    Ranked,
    /// Those to which the records of loads and seals commit.
    Recorded,
}

impl Columns {
    /// What a path begins with.
    const fn word(self) -> &'static str {
        match self {
            Self::Shown | Self::Ranked => "view",
            Self::Recorded => "recorded_view",
        }
    }

    fn schema(self, view: &ViewDefinition) -> SchemaRef {
        match self {
            Self::Shown => history_schema(view),
            Self::Ranked => ranked_history_schema(view),
            Self::Recorded => recorded_schema(view),
        }
    }
}

/// Some rows of a view.
pub(super) struct Part {
    view: Arc<ViewDefinition>,
    rows: RowRange,
    columns: Columns,
}

/// The view that a path names, and in which columns. None if the path names something else.
pub(super) fn wanted(descriptor: &FlightDescriptor) -> Option<(Columns, &str)> {
    let both = [Columns::Shown, Columns::Recorded];
    both.into_iter().find_map(|columns| Some((columns, named(descriptor, columns.word()).ok()?)))
}

/// Describes the rows of a view that are committed by now.
///
/// # Errors
/// The view does not exist, or its streamed rows cannot be sealed.
pub(super) async fn info(app: &App, columns: Columns, name: &str) -> Result<FlightInfo> {
    let view = view_named(app, name)?;
    trace::about("view", name);
    let up_to = app.node().snapshot(None, &[view.history]).await?.at();
    let path = vec![columns.word().to_owned(), format!("{}/{view}", view.project)];
    let mut info = FlightInfo::new()
        .try_with_schema(&columns.schema(&view))
        .map_err(|cause| Error::Segment(cause.into()))?
        .with_descriptor(FlightDescriptor::new_path(path))
        .with_total_records(rows_up_to(app, view.history, up_to).unwrap_or(-1));
    for buckets in BucketRange::all().map(BucketRange::buckets) {
        let rows = v1::RowRange {
            after_us: TimestampUs::MIN.0,
            up_to_us: up_to.0,
            first_bucket: buckets.start.into(),
            end_bucket: buckets.end.into(),
        };
        let recorded = columns == Columns::Recorded;
        let ticket = ViewTicket { view: view.id.0, rows: Some(rows), with_ordinals: false, recorded };
        info = info.with_endpoint(FlightEndpoint::new().with_ticket(Ticket::new(ticket.encode_to_vec())));
    }
    Ok(info)
}

/// The number of rows of a history up to a commit time. `None` if a segment also has later ones.
fn rows_up_to(app: &App, history: HistoryId, up_to: TimestampUs) -> Option<i64> {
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

/// The columns of the rows of a view.
///
/// # Errors
/// The view does not exist.
pub(super) fn schema(app: &App, columns: Columns, name: &str) -> Result<SchemaRef> {
    Ok(columns.schema(&view_named(app, name)?))
}

/// The loads of a history by the commit time of their rows.
fn loads(app: &App, history: HistoryId) -> BTreeMap<TimestampUs, LoadId> {
    let meta = app.node().meta().read();
    let loads = meta.loads().filter(|(_, load)| load.history == history);
    loads.map(|(id, load)| (load.commit_time, id)).collect()
}

impl Part {
    /// The rows that a ticket stands for; none if it is a ticket for something else.
    ///
    /// # Errors
    /// There is no such view or range.
    pub(super) fn of_ticket(app: &App, ticket: &Ticket) -> Option<Result<Self>> {
        let ViewTicket { view, rows, with_ordinals, recorded } =
            ViewTicket::decode(ticket.ticket.as_ref()).ok()?;
        if view == 0 {
            return None;
        }
        let columns = match (recorded, with_ordinals) {
            (true, _) => Columns::Recorded,
            (false, true) => Columns::Ranked,
            (false, false) => Columns::Shown,
        };
        let view = app.node().meta().read().catalog().view_by_id(ViewId(view)).cloned();
        let foreign =
            || Error::Invalid("the ticket is not from this server; get one with GetFlightInfo".into());
        let part = view.zip(rows).ok_or_else(foreign).and_then(|(view, rows)| {
            Ok(Self { view: Arc::new(view), rows: reader::row_range(&rows)?, columns })
        });
        Some(part)
    }

    /// Streams its rows.
    ///
    /// # Errors
    /// The range ends in the future, a segment is missing or damaged, or too much is being read.
    pub(super) async fn rows(self, app: &App) -> Result<Events<FlightData>> {
        let Self { view, rows: range, columns } = self;
        app.check_project(&view.project)?;
        let permit = app.reading()?;
        // A node of a cluster may not have all of these rows yet.
        app.node().lookup_time(None, Freshness { seen: range.up_to, ..Freshness::default() }).await?;
        let (schema, loads) = (columns.schema(&view), loads(app, view.history));
        let upgraded_until = app.node().meta().read().ledger().upgraded_until();
        let rows = app.node().open_row_range(view, &range).await?;
        let all: Vec<usize> = (0..schema.fields().len()).collect();
        Ok(streamed(app, permit, schema, move |send| match columns {
            Columns::Shown | Columns::Ranked => Ok(rows.read(range.buckets, &all, None, send)?),
            Columns::Recorded => {
                Ok(rows.read_recorded_of_upgraded(range.buckets, &loads, upgraded_until, send)?)
            }
        }))
    }
}
