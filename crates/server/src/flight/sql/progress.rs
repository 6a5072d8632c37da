//! The progress of a query, between the messages of its result. Drivers never get it, because they do not ask for it
//! (`docs/design/apis.md#every-request-has-an-end`).

use std::{sync::Arc, time::Duration};

use arrow_flight::FlightData;
use futures::{StreamExt, stream};
use lineate_node::sql::ScannedRows;
use lineate_service::{messages::progress_message, streams::Events};
use prost::Message;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::Status;

/// The time between two reports.
const PAUSE: Duration = Duration::from_millis(200);

struct Reporting {
    data: Events<FlightData>,
    scanned: Arc<ScannedRows>,
    reports: Interval,
}

/// Adds messages that say how many rows were read. They do not pile up if the caller reads slowly.
pub(super) fn between(data: Events<FlightData>, scanned: Arc<ScannedRows>) -> Events<FlightData> {
    let mut reports = interval_at(Instant::now() + PAUSE, PAUSE);
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
    stream::unfold(Reporting { data, scanned, reports }, Reporting::next).fuse().boxed()
}

impl Reporting {
    async fn next(mut self) -> Option<(Result<FlightData, Status>, Self)> {
        // Without a bias, so that neither rows nor reports hold up the others.
        let next = tokio::select! {
            next = self.data.next() => next?,
            _ = self.reports.tick() => {
                let progress = progress_message(self.scanned.progress());
                Ok(FlightData::new().with_app_metadata(progress.encode_to_vec()))
            }
        };
        Some((next, self))
    }
}
