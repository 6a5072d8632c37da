//! Serves all rows of a view, as of the time at which they are asked for. Each range of buckets has its own endpoint.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use arrow_flight::{FlightDescriptor, FlightEndpoint, FlightInfo, Ticket};
use lineate_proto::v1::{self, ViewTicket};
use lineate_service::{
    App, Error, Result,
    catalog::view_named,
    messages::parse,
    trace,
    views::rows::{self, Columns, ViewPart},
};
use lineate_types::{BucketRange, TimestampUs, ViewId};
use prost::Message;

use super::named;

/// The view that a path names, and in which columns. None if the path names something else.
pub(super) fn wanted(descriptor: &FlightDescriptor) -> Option<(Columns, &str)> {
    let both = [Columns::Shown, Columns::Recorded];
    both.into_iter().find_map(|columns| Some((columns, named(descriptor, word(columns)).ok()?)))
}

/// Describes the rows of a view that are committed by now.
///
/// # Errors
/// The view does not exist, or its streamed rows cannot be sealed.
pub(super) async fn info(app: &App, columns: Columns, name: &str) -> Result<FlightInfo> {
    let view = view_named(app, name)?;
    trace::about("view", name);
    let (up_to, total) = rows::snapshot(app, &view).await?;
    let path = vec![word(columns).to_owned(), format!("{}/{view}", view.project)];
    let mut info = FlightInfo::new()
        .try_with_schema(&columns.schema(&view))
        .map_err(|cause| Error::Segment(cause.into()))?
        .with_descriptor(FlightDescriptor::new_path(path))
        .with_total_records(total.unwrap_or(-1));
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

/// The columns of the rows of a view.
///
/// # Errors
/// The view does not exist, or has aggregates instead of rows.
pub(super) fn schema(app: &App, columns: Columns, name: &str) -> Result<SchemaRef> {
    let view = view_named(app, name)?;
    rows::check_readable(app, &view)?;
    Ok(columns.schema(&view))
}

/// The rows that a ticket stands for; none if it is a ticket for something else.
///
/// # Errors
/// There is no such view or range.
pub(super) fn of_ticket(app: &App, ticket: &Ticket) -> Option<Result<ViewPart>> {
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
    let view = rows::view_by_id(app, ViewId(view));
    let foreign = || Error::Invalid("the ticket is not from this server; get one with GetFlightInfo".into());
    let part = view.zip(rows).ok_or_else(foreign).and_then(|(view, rows)| {
        Ok(ViewPart { view: Arc::new(view), rows: parse::row_range(&rows)?, columns })
    });
    Some(part)
}

/// What the path for some columns begins with.
const fn word(columns: Columns) -> &'static str {
    match columns {
        Columns::Shown | Columns::Ranked => "view",
        Columns::Recorded => "recorded_view",
    }
}
