//! Says what a load would do. Its segments are written as for a load, compared with the rows of the view, and removed again.

use lineate_replica::{Cancellation, Replica, read::PendingLoad};
use lineate_state::catalog::Catalog;
use lineate_types::{HistoryId, Requester, ViewDefinition};

use super::{
    LoadRoute, Loading, Segments, Sources, Stopped,
    all_loads::{NewRows, StoredLoads, check_has_rows, compare},
    asked_for, drift, recognise,
};
use crate::{
    Result,
    api::{Freshness, LoadWithOptions, OnProgress, PlannedLoad, Progress},
    write::{
        RecentNotices, Replaced, Uploads,
        earlier_version::{EarlierVersion, Receiver, receivers},
        past::check_load,
    },
};

/// Returns what [`ingest`](super::ingest) or [`replace_all`](super::replace_all) would do to each version that gets the rows. Commits
/// nothing.
///
/// # Errors
/// Those of a load.
pub(crate) async fn plan(
    replica: &Replica,
    uploads: &Uploads,
    notices: &RecentNotices,
    requester: &Requester,
    (request, replaced): (&LoadWithOptions, Option<&Replaced>),
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> Result<Vec<PlannedLoad>> {
    let taken = request.files.iter().map(|file| uploads.take(file.upload)).collect();
    check_load(request.past, replaced.is_some())?;
    let receivers = receivers(replica, request.project.as_ref(), &request.view)?;
    let run = request.run.as_ref().map(|run| replica.run(run)).transpose()?;
    let sources = Sources::of(replica, request, &asked_for(&receivers)?.view, taken).await?;
    let (sources, assumed) = recognise(replica, sources, request, &receivers, replaced, cancellation).await?;
    let erased = replica.erased_keys().await?;
    let loading = Loading {
        replica,
        notices,
        requester,
        request,
        replaced,
        route: LoadRoute::of(request),
        run,
        erased,
        progress,
        cancellation,
    };
    let (mut planned, mut stopped) = (Vec::with_capacity(receivers.len()), None);
    let asked = asked_for(&receivers)?.view.history;
    for receiver in &receivers {
        planned.push(loading.plan(asked, receiver, &sources, &mut stopped).await?);
    }
    // A version that has these rows keeps its load, unless another version has to lose its own.
    if planned.iter().all(|(_, stored)| *stored != Some(StoredLoads::Different)) {
        for (version, _) in
            planned.iter_mut().filter(|(_, stored)| matches!(stored, Some(StoredLoads::Equal(_))))
        {
            (version.rows, version.skipped_files) = (0, sources.files.len() as u64);
        }
    }
    let mut planned: Vec<PlannedLoad> = planned.into_iter().map(|(version, _)| version).collect();
    if let Some(first) = planned.first_mut() {
        first.notices.extend(assumed);
    }
    Ok(planned)
}

impl Loading<'_> {
    /// For a replacement, also returns how the rows compare with the loads of the version.
    async fn plan(
        &self,
        asked: HistoryId,
        receiver: &Receiver,
        sources: &Sources,
        stopped: &mut Option<Stopped>,
    ) -> Result<(PlannedLoad, Option<StoredLoads>)> {
        let (read, known) = self.missing(receiver, sources).await?;
        let written = self
            .write_dated(
                receiver,
                sources,
                &read,
                self.is_for_features(&read, &known),
                self.sender(&receiver.view, &read, &known),
                stopped,
            )
            .await;
        let Segments { own, held, rows, .. } =
            written.map_err(|error| EarlierVersion::explain(receiver.earlier.as_ref(), error))?;
        let mut stored = None;
        if self.replaced.is_some() {
            check_has_rows(&receiver.view, &rows.source_rows)?;
            let (own, held) = (NewRows::of(&own), held.as_ref().map(NewRows::of));
            stored = Some(match self.replaced {
                Some(Replaced::All(all)) if all.pushed_rows > 0 => StoredLoads::Different,
                _ => compare(self.replica, asked, &receiver.view, own, held).await?,
            });
        }
        let up_to = self.replica.commands.read_present(Freshness::default()).await?;
        let view = widest_version(self.replica.meta().catalog(), &receiver.view);
        let features: Vec<String> = view.features.iter().map(|feature| feature.name.to_string()).collect();
        let (replica, progress, cancellation) =
            (self.replica.clone(), self.progress.clone(), self.cancellation.clone());
        let comparing = tokio::task::spawn_blocking(move || {
            let on_keys =
                |done| progress(Progress { phase: "comparing", done, total: None, unit: "rows", rows: 0 });
            let load = PendingLoad {
                replica: &replica,
                view: &view,
                segments: &own.segments,
                stored_rows_stay: stored.is_none(),
                up_to,
                cancellation: &cancellation,
            };
            let changes = load.changed_values(on_keys)?;
            let has_drift = view.identity.is_none() && !own.segments.is_empty();
            let drift = has_drift.then(|| drift::measure(&load, None, on_keys)).transpose()?;
            drop((own, held));
            Ok::<_, crate::Error>((changes, drift))
        });
        let (changes, drift) = comparing.await??;
        let changed_values = features.into_iter().zip(changes.of_features).filter(|(_, count)| *count > 0);
        let planned = PlannedLoad {
            view: receiver.view.to_string(),
            rows: rows.source_rows.iter().sum(),
            skipped_files: (sources.files.len() - read.len()) as u64,
            entities: changes.keys,
            changed_entities: changes.changed_keys,
            new_entities: changes.new_keys,
            changed_values: changed_values.collect(),
            removed_entities: changes.removed_keys,
            withdraws: stored == Some(StoredLoads::Different),
            drift,
            notices: rows.notices,
        };
        Ok((planned, stored))
    }
}

/// A version that returns all that those with the same rows return: it has the features of the newest one, and the longest TTL.
pub(super) fn widest_version(catalog: &Catalog, view: &ViewDefinition) -> ViewDefinition {
    let versions = || catalog.views().filter(|version| version.history == view.history);
    let ttls: Option<Vec<_>> = versions().map(|version| version.ttl).collect();
    let ttl = ttls.and_then(|ttls| ttls.into_iter().max());
    ViewDefinition { ttl, ..versions().last().unwrap_or(view).clone() }
}
