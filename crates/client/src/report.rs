//! Everything that a store has about one person.

use lineate_proto::v1::{ReportEvent, ReportRequest, report_event::Event};

use crate::{Client, Error, Result, connect::service, live::Live};

/// The events of a report.
pub struct ReportEvents(Live<ReportEvent>);

impl Client {
    /// Begins to export the rows of a person. An interrupted report cannot be resumed.
    ///
    /// # Errors
    /// An entity does not exist, the caller does not audit its project, or the server is unavailable.
    pub async fn report(&self, mut request: ReportRequest) -> Result<ReportEvents> {
        for entity in &mut request.entities {
            entity.entity = self.reference(&entity.entity);
        }
        let call = || {
            let (mut reports, request) = (service!(self, reports_client::ReportsClient), request.clone());
            async move { reports.report(request).await }
        };
        Ok(ReportEvents(self.retry().stream(call).await?))
    }
}

impl ReportEvents {
    /// The next event. The summary is the last one. Events that this release does not know are skipped.
    ///
    /// # Errors
    /// The server fails, or the stream ends before its summary.
    pub async fn next_event(&mut self) -> Result<Event> {
        while let Some(message) = self.0.next().await? {
            if let Some(event) = message.event {
                return Ok(event);
            }
        }
        Err(Error::lost("the server ended the report without its summary"))
    }
}
