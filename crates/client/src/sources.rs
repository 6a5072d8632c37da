//! The sources of views. Each request can be repeated, so none needs a session.

use std::time::{Duration, Instant};

use lineate_proto::v1::{
    ListSourcesRequest, PauseSourceRequest, Progress, ReplaySourceRequest, ReplayedSource,
    ResumeSourceRequest, ResumedSource, RetriedMessages, RetrySourceRequest, SourceListing, SourceStatus,
    WaitForSourceRequest,
};

use crate::{Client, Result, connect::service, work::follow_again};

impl Client {
    /// Returns what the source of a view is doing. Without a view, it returns those of the client's project, or of all projects if it has
    /// none.
    ///
    /// # Errors
    /// The view has no source, or the server is unavailable.
    pub async fn list_sources(&self, view: Option<&str>) -> Result<SourceListing> {
        self.retry()
            .read(|attempt| {
                let mut sources = service!(attempt, sources_client::SourcesClient);
                let request = ListSourcesRequest {
                    project: self.listed(""),
                    view: self.reference(view.unwrap_or_default()),
                };
                async move { sources.list(request).await }
            })
            .await
    }

    /// Waits until all that the source of a view has now is committed or rejected, and returns its status then.
    ///
    /// # Errors
    /// It has not caught up within `timeout`, it is paused or stopped, the store is embedded, or the server is unavailable.
    pub async fn wait_for_source(
        &self,
        view: &str,
        timeout: Option<Duration>,
        on_progress: impl FnMut(Progress),
    ) -> Result<SourceStatus> {
        let since = Instant::now();
        let wait = || {
            // The next leader gets the time that is left.
            let left = timeout.map(|timeout| timeout.saturating_sub(since.elapsed()));
            let timeout_us = left.map(|left| u64::try_from(left.as_micros()).unwrap_or(u64::MAX));
            let request = WaitForSourceRequest { view: self.reference(view), timeout_us };
            let mut sources = service!(self, sources_client::SourcesClient);
            async move { sources.wait(request).await }
        };
        follow_again(&self.retry().patient(), wait, on_progress).await
    }

    /// Stops reading the source of a view until it is resumed.
    ///
    /// # Errors
    /// The view has no source, or the server is unavailable.
    pub async fn pause_source(&self, view: &str) -> Result<SourceStatus> {
        self.retry()
            .patient()
            .read(|attempt| {
                let mut sources = service!(attempt, sources_client::SourcesClient);
                let request = PauseSourceRequest { view: self.reference(view) };
                async move { sources.pause(request).await }
            })
            .await
    }

    /// Lets a paused or stopped source go on.
    ///
    /// # Errors
    /// The view has no source, the caller may not accept a gap, or the server is unavailable.
    pub async fn resume_source(&self, mut request: ResumeSourceRequest) -> Result<ResumedSource> {
        request.view = self.reference(&request.view);
        self.retry()
            .patient()
            .read(|attempt| {
                let (mut sources, request) =
                    (service!(attempt, sources_client::SourcesClient), request.clone());
                async move { sources.resume(request).await }
            })
            .await
    }

    /// Reads what the source of a view still has with its present definition, and replaces the earlier rows in one commit. If the report
    /// has a `confirmation`, nothing was committed.
    ///
    /// # Errors
    /// The source does not run or cannot be read, rows could count twice, or the server is unavailable.
    pub async fn replay_source(
        &self,
        mut request: ReplaySourceRequest,
        on_progress: impl FnMut(Progress),
    ) -> Result<ReplayedSource> {
        request.view = self.reference(&request.view);
        let replay = || {
            let request = request.clone();
            let mut sources = service!(self, sources_client::SourcesClient);
            async move { sources.replay(request).await }
        };
        follow_again(&self.retry().patient(), replay, on_progress).await
    }

    /// Converts the rejected messages of the source of a view again.
    ///
    /// # Errors
    /// The view has no source, or the server is unavailable.
    pub async fn retry_source(
        &self,
        view: &str,
        on_progress: impl FnMut(Progress),
    ) -> Result<RetriedMessages> {
        let retry = || {
            let request = RetrySourceRequest { view: self.reference(view) };
            let mut sources = service!(self, sources_client::SourcesClient);
            async move { sources.retry(request).await }
        };
        follow_again(&self.retry().patient(), retry, on_progress).await
    }
}
