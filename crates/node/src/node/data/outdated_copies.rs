//! Makes the fills and backfills again that have copies of withdrawn rows (`docs/design/withdrawals.md#what-was-computed`).

use std::{collections::BTreeSet, sync::Arc};

use lineate_bulk::StagedWithdrawal;
use lineate_replica::Cancellation;
use lineate_state::{
    LoadId,
    command::{LoadKind, WithdrawalKind, WithdrawnRows},
    meta::{LoadState, Meta},
};
use lineate_types::{Name, Principal, Withdrawals, WithdrawnSpan};

use super::WritesHandle;
use crate::{
    Error, Result,
    api::OnProgress,
    node::Inner,
    write::{self, CopyGuard, RepeatedBackfill, Versions, WithdrawRequest},
};

/// The reason in the record of a load that is withdrawn to be made again.
const OUTDATED: &str = "copied from rows that were withdrawn";

/// All fills of one version from another one, of which at least one is outdated.
struct OutdatedFills {
    versions: Versions,
    /// Not empty.
    loads: Vec<LoadId>,
    /// The commits that the new fill must not take for rows of the version: these fills, what they have held, and the backfills over them.
    replaced: Withdrawals,
}

impl WritesHandle<'_> {
    /// Makes the outdated fills and backfills of a project again. Returns those that have failed, each with its error.
    pub async fn repeat_outdated_copies(
        self,
        principal: &Principal,
        project: &Name,
        progress: &OnProgress,
    ) -> Vec<(LoadId, Error)> {
        let copies: BTreeSet<LoadId> = {
            let meta = self.node.meta().read();
            let is_in_project = |load: &LoadState| {
                meta.catalog().view_by_id(load.view).is_some_and(|view| view.project == *project)
            };
            meta.filling_loads().filter(|(_, load)| is_in_project(load)).map(|(id, _)| id).collect()
        };
        // A copy only has rows of earlier loads. So one pass in their order reaches the copies of copies, and ends even if two versions were
        // filled from each other.
        let mut failures = Vec::new();
        for id in copies {
            if let Err(error) = self.repeat_copy(principal, id, progress).await {
                failures.push((id, error));
            }
        }
        failures
    }

    async fn repeat_copy(self, principal: &Principal, id: LoadId, progress: &OnProgress) -> Result<()> {
        let fills = OutdatedFills::with(&self.node.meta().read(), id);
        if let Some(fills) = fills {
            return self.repeat_fills(principal, fills, progress).await;
        }

        // A new backfill copies the rows of its view, and names them as its inputs. So all outdated ones must be gone before it.
        let outdated = outdated_backfills(&self.node.meta().read(), id);
        for load in outdated {
            self.withdraw_outdated(principal, load).await?;
        }
        if !self.node.meta().read().awaits_repetition(id) {
            return Ok(());
        }
        let Some(backfill) = RepeatedBackfill::of(&self.node.inner.replica, id) else { return Ok(()) };
        let (node, mut guard) = (self.node.clone(), self.copy_guard(principal, &backfill.view));
        let filling = |cancellation: Cancellation| async move {
            loop {
                let up_to = node.reads().snapshot(None, &[backfill.view.history]).await?.at();
                let outcome = backfill.run(&mut guard, up_to, &cancellation).await;
                if guard.settle(outcome)?.is_some() {
                    return Ok::<_, Error>(());
                }
            }
        };
        self.node.tasks().work(filling).await
    }

    /// Replaces some fills with one command, so that their version never lacks the rows that stay.
    async fn repeat_fills(
        self,
        principal: &Principal,
        fills: OutdatedFills,
        progress: &OnProgress,
    ) -> Result<()> {
        let OutdatedFills { versions, loads, replaced } = fills;
        let Some((first, further)) = loads.split_first() else { return Ok(()) };
        let withdrawal = StagedWithdrawal {
            rows: WithdrawnRows::Load(*first),
            further_loads: Some(further.to_vec()),
            kind: WithdrawalKind::Outdated,
            note: OUTDATED.into(),
        };
        let Inner { replica, pauses, .. } = self.node.inner.as_ref();
        let mut guard =
            CopyGuard::new(replica, pauses, principal, &versions.from, &versions.to).replacing(withdrawal);
        let rules = replica.rules_of(&versions.to)?;
        let held = rules.as_ref().and_then(|rules| rules.held_view()).map(|held| held.history);
        let histories: Vec<_> =
            [versions.from.history, versions.to.history].into_iter().chain(held).collect();

        let (node, progress) = (self.node.clone(), Arc::clone(progress));
        let copying = |stop: Cancellation| async move {
            loop {
                let snapshot = node.reads().snapshot(None, &histories).await?;
                let snapshot = snapshot.replacing(replaced.clone());
                let outcome = write::fill(&mut guard, versions.clone(), snapshot, &progress, &stop).await;
                if let Some((filled, _)) = guard.settle(outcome)? {
                    return Ok::<_, Error>(filled);
                }
            }
        };
        let filled = self.node.tasks().work(copying).await?;

        // No row was left to copy, so no command has withdrawn them.
        if filled.record.is_none() {
            for load in loads {
                self.withdraw_outdated(principal, load).await?;
            }
        }
        Ok(())
    }

    async fn withdraw_outdated(self, principal: &Principal, load: LoadId) -> Result<()> {
        let request = WithdrawRequest { rows: WithdrawnRows::Load(load), reason: OUTDATED.to_owned() };
        write::withdraw(&self.node.inner.replica, principal, &request, WithdrawalKind::Outdated).await?;
        Ok(())
    }
}

impl OutdatedFills {
    /// Returns `None` unless a load is an outdated fill that can be made again.
    fn with(meta: &Meta, id: LoadId) -> Option<Self> {
        let load = meta.load(id)?;
        let LoadKind::Fill(filled_from) = load.kind() else { return None };
        if !meta.is_outdated_copy(load) || !meta.can_repeat(load) {
            return None;
        }
        let catalog = meta.catalog();
        let from = catalog.views_in(catalog.view_by_id(filled_from.view)?.history).next_back()?.clone();
        let to = catalog.views_in(load.history).next_back()?.clone();

        let (mut loads, mut spans) = (Vec::new(), Vec::new());
        for (other_id, other) in meta.filling_loads_of(load.history) {
            let is_fill = matches!(other.kind(), LoadKind::Fill(_));
            let counts = !meta.withdrawn(load.history).has(other.commit_time);
            if counts && is_fill {
                loads.push(other_id);
            }
            if counts && (is_fill || (other.backfill.is_some() && !loads.is_empty())) {
                let at = other.commit_time;
                spans.push(WithdrawnSpan { first: at, last: at, at });
            }
        }
        Some(Self { versions: Versions { from, to }, loads, replaced: Withdrawals::default().with(spans) })
    }
}

/// The outdated backfills of a history, if the load is one of them or waits for its repetition.
fn outdated_backfills(meta: &Meta, id: LoadId) -> Vec<LoadId> {
    let is_outdated = |load: &LoadState| load.backfill.is_some() && meta.is_outdated_copy(load);
    let Some(load) = meta.load(id).filter(|load| is_outdated(load) || meta.awaits_repetition(id)) else {
        return Vec::new();
    };
    meta.filling_loads_of(load.history)
        .filter(|(_, other)| is_outdated(other))
        .map(|(other, _)| other)
        .collect()
}
