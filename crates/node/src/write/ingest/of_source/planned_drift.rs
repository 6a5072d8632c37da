//! The drift of a source's load. Its segments are written as for the load, measured, and removed again.

use std::sync::Arc;

use lineate_replica::{Cancellation, Replica, read::PendingLoad, system};
use lineate_types::{Hash, Requester, ViewDefinition};

use super::{
    super::{Loading, asked_for, drift, plan::widest_version},
    IDENTITY_DOMAIN, SourceRows, request_for,
};
use crate::{
    Result,
    api::{Freshness, KeyTest, OnProgress, Progress, ValueDrift},
    write::{Receiver, RecentNotices},
};

impl SourceRows {
    /// How far these rows would move each version that gets some. Commits nothing.
    ///
    /// If the source has new conditions, `is_in_table` says whether its table has a row for a key, whatever the conditions make of that row.
    /// Keys that come are then left out, and so are those that go although the table has them.
    ///
    /// # Errors
    /// A file does not fit, the disk is full, or a segment is damaged.
    pub async fn drift(
        &self,
        replica: &Replica,
        notices: &RecentNotices,
        receivers: &[Receiver],
        is_in_table: Option<Arc<KeyTest>>,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<Vec<(ViewDefinition, ValueDrift)>> {
        let unique = Hash::in_domain(IDENTITY_DOMAIN, b"a load that is only measured");
        let of_receivers = self.sources(replica, receivers, unique, cancellation).await?;
        let (requester, request) =
            (Requester::from(&system()), request_for(&asked_for(receivers)?.view, &[]));
        let loading = Loading {
            replica,
            notices,
            requester: &requester,
            request: &request,
            replaced: None,
            route: self.route(),
            run: None,
            erased: replica.erased_keys().await?,
            progress,
            cancellation,
        };

        let (mut measured, mut stopped) = (Vec::new(), None);
        for (receiver, sources) in receivers.iter().zip(&of_receivers) {
            // The rules of the view hold the same rows as in the load.
            let Some(sources) = sources else { continue };
            stopped = self.judged_for(receiver, unique).or(stopped);
            let (read, known) = loading.missing(receiver, sources).await?;
            let sender = loading.sender(&receiver.view, &read, &known);
            replica.commands.check_space()?;
            let written = loading.write_dated(receiver, sources, &read, false, sender, &mut stopped).await?;
            if written.own.segments.is_empty() {
                continue;
            }

            let up_to = replica.commands.read_present(Freshness::default()).await?;
            let view = widest_version(replica.meta().catalog(), &receiver.view);
            let (replica, progress, cancellation) = (replica.clone(), progress.clone(), cancellation.clone());
            let is_in_table = is_in_table.clone();
            let measuring = tokio::task::spawn_blocking(move || {
                let load = PendingLoad {
                    replica: &replica,
                    view: &view,
                    segments: &written.own.segments,
                    stored_rows_stay: true,
                    up_to,
                    cancellation: &cancellation,
                };
                let on_keys = |done| {
                    progress(Progress { phase: "measuring drift", done, total: None, unit: "rows", rows: 0 })
                };
                let drift = drift::measure(&load, is_in_table.as_deref(), on_keys);
                drop(written);
                drift.map(|drift| (view, drift))
            });
            measured.push(measuring.await??);
        }
        Ok(measured)
    }
}
