//! Rule 4: a scheduled refresh that labels need had not been made, so they have got older values than lookups will.

use std::{collections::BTreeMap, slice};

use lineate_state::catalog::watches::LeakKind;
use lineate_types::{Action, phrase};

use crate::{
    Result,
    join::times_of,
    leaks::{
        Certainty, LeakSearch,
        accepted::{LeakCause, RuleHit},
        labels::StoredLabels,
        read_view::ReadView,
        report::share_of_labels,
    },
    missing_refreshes::{missing_refreshes, schedule_at},
};

/// Reads the times of all labels, because a sample can lack the few that need a period. Blocks.
pub(in crate::leaks) fn check(
    search: &mut LeakSearch<'_>,
    view: &ReadView<'_>,
    stored: StoredLabels<'_>,
) -> Result<()> {
    let (worker, definition, snapshot) = (search.worker, &view.plan.view, search.worker.snapshot.at());
    if schedule_at(&worker.node.meta().read(), definition, snapshot).is_none() {
        return Ok(());
    }
    let (time_column, mut missing) = (stored.spine().time_column.as_str(), BTreeMap::new());
    stored.read(worker, &[time_column], &mut |batch| {
        let times = times_of(slice::from_ref(&batch), time_column)?;
        for (period, labels) in missing_refreshes(&worker.node.meta().read(), definition, times, snapshot) {
            *missing.entry(period).or_insert(0) += labels;
        }
        Ok(())
    })?;
    let Some((first, last)) = missing.keys().next().zip(missing.keys().next_back()) else { return Ok(()) };
    let periods = match missing.len() {
        1 => format!("the period from {first}"),
        count => format!("{count} periods from {first} to {last}"),
    };

    let labels: u64 = missing.values().sum();
    let hits: Vec<RuleHit<'_>> = view.subjects().map(|feature| RuleHit::new(feature, None, labels)).collect();
    let (alias, share) = (&view.plan.alias, share_of_labels(labels, search.labels.total, false));
    let cure = match view.is_foreign {
        true => {
            phrase!("Create the training set again after project `{}` has refreshed it.", definition.project)
        }
        false => phrase!(
            "Create the training set again after a server has caught up, or after {refresh_at} for each period.";
            refresh_at = Action::refresh_at(&definition.name)
        ),
    };
    let cause = LeakCause {
        kind: LeakKind::MissingRefresh,
        certainty: Certainty::Fact,
        problem: &|_| format!("{alias} had no refresh for {periods}, so {share} have older values or none"),
        cure,
    };
    search.add(&cause, &hits);
    Ok(())
}
