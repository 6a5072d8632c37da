//! Says how far sources are, and what may be wrong with them (`docs/design/sources.md`).
//!
//! `lineate-sources` runs their tasks and commits their rows. It does that with the parts of the write path that [`self::write`] exports.

pub mod empty_rows;
pub mod filters;
pub mod findings;
pub mod held_rows;
mod leader;
pub mod rejected;

/// The parts of the write path that commit the rows of sources.
pub mod write {
    pub use crate::write::{
        CopyGuard, EarlierVersion, Receiver, ReplayLoad, RevivalPeriods, SourceLoad, SourceRows, Target,
        UploadedTable, is_read_without_ids, receivers,
    };
}

use std::{collections::BTreeMap, sync::atomic::Ordering};

use lineate_state::{
    catalog::sources::{Origin, Source},
    command::{SourceMode, SourceStep},
    meta::{Meta, StoredSource},
};
use lineate_types::{
    Action, DurationUs, Hash, Name, Phrase, Principal, TimestampUs, VersionedName, ViewId, phrase,
};

use crate::{
    Error, Node, Result,
    api::{ForeignName, SourceState, SourceStatus},
};
pub use crate::{
    work::{
        seen_fields,
        sources::{Observation, Observations},
    },
    write::{ComparedFile, SourceFile},
};
pub use findings::last_comparison;

/// The sources of views. Returned by [`Node::sources`].
#[derive(Clone, Copy)]
pub struct SourcesHandle<'a> {
    node: &'a Node,
}

impl Node {
    /// The sources of views.
    pub fn sources(&self) -> SourcesHandle<'_> {
        SourcesHandle { node: self }
    }
}

impl SourcesHandle<'_> {
    /// The sources of a project or of all, or the source of one view. Only the leader knows more than what is stored.
    async fn status(self, project: Option<&Name>, view: Option<&Name>) -> Result<Vec<SourceStatus>> {
        // Before the state is read, so that what an observation calls complete is in it.
        let observations = self.node.observations().lock().clone();
        let up_to = rejected::read_point(self.node).await?;
        let mut all = self.without_counts(project, view, &observations);
        for status in &mut all {
            status.rejected = rejected::count(self.node, &status.project, &status.view, up_to).await?;
            if status.doubt.is_none() {
                status.doubt = held_rows::doubt(self.node, &status.project, &status.view, up_to)
                    .await?
                    .map(Phrase::from);
            }
        }
        Ok(all)
    }

    /// All sources without their numbers of rejected messages, for metrics. Empty unless this node leads.
    pub fn of_leader(self) -> Vec<SourceStatus> {
        if !self.node.health().log().leads {
            return Vec::new();
        }
        let observations = self.node.observations().lock().clone();
        self.without_counts(None, None, &observations)
    }

    /// What is stored about the source of a view.
    ///
    /// # Errors
    /// The view does not exist, or has no source.
    pub fn stored(self, project: &Name, view: &Name) -> Result<StoredSource> {
        stored_in(&self.node.meta().read(), project, view).map(|(_, stored)| stored.clone())
    }

    /// What the task of a source has seen, if it runs here.
    pub fn observation(self, project: &Name, view: &Name) -> Option<Observation> {
        self.node.observations().lock().get(&(project.clone(), view.clone())).cloned()
    }

    /// Changes what the task of a source has seen.
    pub fn observe(self, project: &Name, view: &Name, change: impl FnOnce(&mut Observation)) {
        change(self.node.observations().lock().entry((project.clone(), view.clone())).or_default());
    }

    /// Forgets it, because the task has ended.
    pub fn forget(self, project: &Name, view: &Name) {
        self.node.observations().lock().remove(&(project.clone(), view.clone()));
    }

    /// The number of rows that sources have written since the last call, for the metrics.
    pub fn take_written_rows(self) -> u64 {
        self.node.observations().uncounted_rows.swap(0, Ordering::Relaxed)
    }

    /// Commits a step without rows. `gap` describes one that the principal accepts, for the ledger.
    ///
    /// # Errors
    /// The view has no source, the step is outdated, or this node does not lead.
    pub async fn step(
        self,
        principal: &Principal,
        (project, view): (&Name, &Name),
        step: SourceStep,
        gap: Option<&str>,
    ) -> Result<()> {
        let id = stored_in(&self.node.meta().read(), project, view)?.0;
        let (node, principal, gap) = (self.node.clone(), principal.clone(), gap.map(str::to_owned));
        let commit = |_| async move {
            let commands = &node.replica().commands;
            let texts =
                commands.store_texts(&principal, gap.as_deref().map(str::as_bytes).as_slice()).await?;
            let step = SourceStep { gap: texts.commitments().first().copied(), ..step };
            commands.propose_with_texts(texts, None, step.command(id, None)).await.map(drop)
        };
        self.node.tasks().work(commit).await
    }

    /// The tags under which the state knows texts about files. They can only be computed with the secret of the store.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn tags(self, texts: &[String]) -> Result<Vec<Hash>> {
        let names: Vec<_> =
            texts.iter().map(|text| ForeignName::new("file of a source", [text.as_str()])).collect();
        self.node.replica().import_tags(&names).await
    }

    fn without_counts(
        self,
        project: Option<&Name>,
        view: Option<&Name>,
        observations: &BTreeMap<(Name, Name), Observation>,
    ) -> Vec<SourceStatus> {
        let (now, leads) = (self.node.time().now(), self.node.health().log().leads);
        let meta = self.node.meta().read();
        let wanted = meta.catalog().sources().filter(|(of, _)| project.is_none_or(|project| project == *of));
        let wanted = wanted.filter(|(_, source)| view.is_none_or(|view| *view == source.view));
        let status = |(project, source): (&Name, &Source)| {
            let stored = meta.source(project, &source.view)?;
            let observed = observations.get(&(project.clone(), source.view.clone())).filter(|_| leads);
            Some(status_of(&meta, stored, observed, now))
        };
        wanted.filter_map(status).collect()
    }
}

/// The newest version of a view, and what is stored about its source.
///
/// # Errors
/// The view does not exist, or has no source.
pub fn stored_in<'m>(meta: &'m Meta, project: &Name, view: &Name) -> Result<(ViewId, &'m StoredSource)> {
    let id = meta.catalog().view(project, &VersionedName { name: view.clone(), version: None })?.id;
    match meta.source(project, view).filter(|_| meta.catalog().source(project, view).is_some()) {
        Some(stored) => Ok((id, stored)),
        None => Err(Error::NotFound(format!("view `{view}` has no source; add `source` to its definition"))),
    }
}

fn status_of(
    meta: &Meta,
    stored: &StoredSource,
    observed: Option<&Observation>,
    now: TimestampUs,
) -> SourceStatus {
    let StoredSource { project, source, mode, position, .. } = stored;
    let seen = observed.cloned().unwrap_or_default();
    let failure = seen.failure.filter(|_| *mode == SourceMode::Running);
    let (state, error) = match (mode, &failure) {
        (SourceMode::Paused, _) => (SourceState::Paused, None),
        (SourceMode::Stopped { .. }, _) => (SourceState::Stopped, mode.why_stopped()),
        (SourceMode::Running, Some((why, _))) => (SourceState::Retrying, Some(why.clone())),
        (SourceMode::Running, None) => (SourceState::Following, None),
    };
    let shown = position.as_ref().map(|position| position.shown.clone()).unwrap_or_default();
    let position = match (&source.origin, meta.files_of_source(project, &source.view).map(BTreeMap::len)) {
        (Origin::Files { .. }, Some(1)) if shown.is_empty() => "1 file".to_owned(),
        (Origin::Files { .. }, Some(files)) if shown.is_empty() => format!("{files} files"),
        _ => shown,
    };
    let microseconds = |since: std::time::Instant| {
        DurationUs(i64::try_from(since.elapsed().as_micros()).unwrap_or(i64::MAX))
    };
    let newest = stored_in(meta, project, &source.view).ok();
    let counted = seen.fields.as_ref().filter(|(start, _)| *start == stored.start);
    let fields = counted.map(|(_, fields)| fields).or(stored.fields.as_ref());
    let of_features = newest.and_then(|(newest, _)| {
        seen_fields::doubt(fields?, stored.fields.as_ref(), meta.catalog().view_by_id(newest)?)
    });
    // `--accept-gap` would end the doubt about fields, so that of the reader must not hide it.
    let of_fields = filters::doubt(fields, stored.fields.as_ref(), source).or(of_features);
    let shown_together = [seen.doubt, of_fields]
        .into_iter()
        .flatten()
        .reduce(|first, next| Phrase::join([first, next], "; also, "));
    SourceStatus {
        project: project.clone(),
        view: source.view.clone(),
        origin: source.to_string(),
        state,
        is_observed: observed.is_some(),
        position,
        behind: seen.behind.filter(|_| state == SourceState::Following),
        lag: seen
            .complete_until
            .max(stored.complete_until)
            .map(|time| DurationUs(now.0.saturating_sub(time.0).max(0))),
        rejected: 0,
        error,
        retrying_for: failure.map(|(_, since)| microseconds(since)),
        doubt: findings::doubt(stored)
            .or_else(|| doubt_of_unkeyed_deletions(stored))
            .or(shown_together)
            .or_else(|| empty_rows::doubt(stored.empty_rows).map(Phrase::from)),
        notices: [
            seen.of_reader,
            filters::notices(seen.skipped, fields, source).into_iter().map(Phrase::from).collect(),
            Vec::from_iter(seen.has_unexamined_nulls.then(|| Phrase::from(filters::UNEXAMINED_NULLS))),
            seen.of_rows,
        ]
        .concat(),
        has_unmet_condition: filters::has_unmet_condition(fields, source),
        caught_up_at: seen.complete_until,
        modified_at: seen.modified_at,
    }
}

/// Says so if states were deleted by messages with other keys. Only an operator knows whether those deletions are right.
fn doubt_of_unkeyed_deletions(stored: &StoredSource) -> Option<Phrase> {
    (stored.fields.as_ref()?.trusts_unkeyed_deletions == Some(false)).then(|| {
        phrase!(
            "an entity was deleted by a message whose key does not name just that entity; that is only right if deletions have the \
             whole old row (`REPLICA IDENTITY FULL`), and no entity gets a second row, not even as a replacement; if both hold, run \
             {accept} once while the source is running; otherwise follow the table itself with `changes: mirror`";
            accept = Action::accept_gap(&stored.source.view)
        )
    })
}
