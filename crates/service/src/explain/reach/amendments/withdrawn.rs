//! Finds the withdrawn rows that a recall does not name, and that the same predictions can have used.

use std::collections::BTreeSet;

use lineate_node::impact::Verdict;
use lineate_state::command::WithdrawnRows;
use lineate_types::{Hash, HistoryId, Name, ViewDefinition};

use super::{Amendments, Recall};
use crate::{
    Result,
    explain::reach::start::{Cause, PushedRows, Start},
};

/// Returns the start with the withdrawn rows that can be left out, and the withdrawn loads whose readers can only be doubted. Returns `None`
/// if there are neither.
pub(super) fn with_other_withdrawals(
    recall: &Recall<'_>,
    start: &Start,
    named: &Amendments,
) -> Result<Option<(Start, BTreeSet<Hash>)>> {
    let meta = recall.app.node().meta().read();
    let catalog = meta.catalog();
    let features = named.reach.services(catalog).into_iter().flat_map(|service| &service.features);
    let served: BTreeSet<_> = features.map(|feature| feature.view).collect();
    let served = served.into_iter().filter_map(|view| catalog.view_by_id(view));
    let read: Vec<&ViewDefinition> = served.flat_map(|view| catalog.with_inputs(view)).collect();
    let histories: BTreeSet<HistoryId> = read.iter().map(|view| view.recorded_history()).collect();
    let projects: BTreeSet<&Name> = read.iter().map(|view| &view.project).collect();

    let (mut wider, mut doubted) = (start.clone(), BTreeSet::new());
    for (_, load) in meta.loads() {
        let commit = load.commit_time;
        let is_amended = named.of_histories.get(&load.history).is_some_and(|one| one.covers(commit, commit));
        let verdict = named.reach.histories.get(&load.history).map(|rows| rows.verdict(commit));
        if meta.withdrawn_at(load).is_none_or(|at| at > recall.now)
            || is_amended
            || verdict.is_some_and(|verdict| verdict != Verdict::NotAffected)
            || catalog.view_by_id(load.view).is_none_or(|view| !projects.contains(&view.project))
        {
            continue;
        }

        // A withdrawn copy may have had right rows that were copied again later. A fill or a run can also lead here from other views.
        let is_rewritten =
            meta.withdrawn(load.history).at(commit).is_some_and(|at| recall.replays.contains(&at));
        if histories.contains(&load.history)
            && recall.can_hide(load)
            && !load.kind().is_copy()
            && !is_rewritten
        {
            wider.add_load(load.record, Cause::Withdrawn);
        } else {
            doubted.insert(load.record);
        }
        wider.first = wider.first.min(commit);
    }

    for withdrawal in meta.withdrawals().iter().filter(|withdrawal| withdrawal.at <= recall.now) {
        match withdrawal.rows {
            WithdrawnRows::Pushed { first, last, .. } => {
                if withdrawal.spans.keys().any(|history| histories.contains(history)) {
                    let histories = withdrawal.spans.keys().copied().collect();
                    wider.add_pushes(
                        &meta,
                        PushedRows { histories, commits: first..=last.min(withdrawal.at) },
                    )?;
                }
            }
            // Loads are found above, and rewritten rows still count in their replay.
            WithdrawnRows::Load(_) | WithdrawnRows::Rewritten { .. } => {}
        }
    }
    let has_more = wider.causes.len() > start.causes.len() || wider.pushes.len() > start.pushes.len();
    Ok((has_more || !doubted.is_empty()).then_some((wider, doubted)))
}
