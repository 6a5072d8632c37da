//! Lists the loads that `replace: all` withdraws, and reports their withdrawals as one.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::{
    AllLoads,
    api::{Freshness, LoadReport, OnProgress},
};
use lineate_proto::v1::WithdrawalReport;
use lineate_state::{
    LoadId,
    catalog::watches::holds_rows_of,
    command::WithdrawnRows,
    meta::{Meta, Withdrawal},
};
use lineate_types::{Hash, HistoryId, Phrase, Problem, TimestampUs, ViewDefinition, ViewId, phrase};

use super::{check_receivers, computed, count, governed, histories, report};
use crate::{
    App, Error, Result, blocking,
    catalog::governed::log_named,
    lookup,
    messages::{self, parse},
};

/// The value of `replace` that stands for all loads.
pub(in crate::writes) const ALL: &str = "all";
/// The most loads that one command withdraws.
const MOST_LOADS: usize = 4_096;
/// The most loads that the title of a report names.
const NAMED_LOADS: usize = 5;

/// Returns the loads and pushed rows of all versions of a view, or of the version that is named.
///
/// # Errors
/// The view has rows that no caller has written, or the caller may not withdraw its rows.
pub(in crate::writes) async fn of_view(app: &App, name: &str, reason: String) -> Result<AllLoads> {
    let listed_at = lookup::time(app, None, Freshness::default()).await?.read_point();
    let mut versions = histories(app, name)?;
    let view =
        versions.first().cloned().ok_or_else(|| Error::Invalid(format!("there is no view `{name}`")))?;
    let views: Vec<ViewId> = versions.iter().map(|version| version.id).collect();
    versions.retain(|version| version.name == view.name);
    check_kind(&app.node().meta().read(), &view)?;

    // The role is also needed if nothing is withdrawn, so that a job does not fail only in its second run.
    let own_views = versions.iter().map(|version| version.id).collect();
    let pushes = WithdrawnRows::Pushed { views: own_views, first: TimestampUs(0), last: listed_at };
    governed::check_withdrawal(app, &pushes)?;

    let histories: BTreeSet<HistoryId> = versions.iter().map(|version| version.history).collect();
    let loads = standing_loads(&app.node().meta().read(), name, &view, &histories)?;
    let planned = plan_beside(app, &pushes, &loads)?;
    let pushed_rows = count(app, &planned).await?;
    Ok(AllLoads { loads, pushed_rows, views, histories, listed_at, reason })
}

/// One load of each command whose rows some histories of a view still have, by its commit time.
fn standing_loads(
    meta: &Meta,
    name: &str,
    view: &ViewDefinition,
    histories: &BTreeSet<HistoryId>,
) -> Result<BTreeMap<TimestampUs, LoadId>> {
    let mut loads = BTreeMap::new();
    for (id, load) in histories.iter().flat_map(|history| meta.loads_of(*history)) {
        // A rewritten load is withdrawn with the one that has its rows now.
        if meta.withdrawn(load.history).has(load.commit_time) {
            continue;
        }
        if load.kind().refreshed_for().is_some() {
            return Err(refusal(
                view,
                "has refreshes in an earlier version",
                format!("name only its version `{view}`"),
            ));
        }
        // The first load of a command is that of the version that its request named.
        let first = loads.entry(load.commit_time).or_insert(id);
        *first = id.min(*first);
    }
    if loads.len() > MOST_LOADS {
        return Err(refusal(
            view,
            &format!("has more than {MOST_LOADS} of them"),
            "load the rows into a new view",
        ));
    }
    if parse::reference("view", name)?.name.version.is_some() {
        loads.values().try_for_each(|load| check_receivers(meta, *load, view))?;
    }
    Ok(loads)
}

/// What a command that withdraws some loads would take of some rows.
fn plan_beside(app: &App, rows: &WithdrawnRows, loads: &BTreeMap<TimestampUs, LoadId>) -> Result<Withdrawal> {
    let beside: Vec<LoadId> = loads.values().copied().collect();
    Ok(app.node().meta().read().plan_withdrawal(rows, &beside, TimestampUs::MAX)?)
}

/// Identifies some loads and pushes, so that a user who has agreed to withdraw them loses none that came while they were asked.
pub(in crate::writes) fn confirmation(all: &AllLoads) -> String {
    let ids = all.loads.values().flat_map(|load| load.0.to_le_bytes());
    let bytes: Vec<u8> = ids.chain(all.pushed_rows.to_le_bytes()).collect();
    Hash::of(&bytes).to_string()
}

/// What withdrawing the loads would concern. `None` if there are none.
pub(in crate::writes) async fn planned(app: &App, all: &AllLoads) -> Result<Option<WithdrawalReport>> {
    let withdrawn = all.pushes().into_iter().chain(all.loads.values().copied().map(WithdrawnRows::Load));
    let plans: Vec<Withdrawal> =
        withdrawn.map(|rows| plan_beside(app, &rows, &all.loads)).collect::<Result<_>>()?;
    report_of(app, plans).await
}

/// Makes again what was computed from the loads that the command of a load has withdrawn, and reports them. `None` if there are none.
pub(in crate::writes) async fn committed(
    app: &App,
    load: &LoadReport,
    progress: &OnProgress,
) -> Result<Option<WithdrawalReport>> {
    let is_of_load = |one: &&Withdrawal| one.at == load.commit_time && !load.already_loaded;
    let withdrawals: Vec<Withdrawal> =
        app.node().meta().read().withdrawals().iter().filter(is_of_load).cloned().collect();
    let failures = computed::repeat_after(app, &withdrawals, progress).await;
    let mut report = report_of(app, withdrawals).await?;
    if let Some(report) = &mut report {
        report.notices.extend(messages::notices(failures));
    }
    Ok(report)
}

/// Checks that only callers write to a view, and that its rows are no record of what happened.
fn check_kind(meta: &Meta, view: &ViewDefinition) -> Result<()> {
    let catalog = meta.catalog();
    catalog.check_writable(view)?;
    if log_named(catalog, &view.project, &view.name).is_some() {
        return Err(refusal(
            view,
            "is a log of predictions",
            "log a backtest under another model, or withdraw its rows",
        ));
    }
    if catalog.source(&view.project, &view.name).is_some() {
        return Err(refusal(
            view,
            "has a source, which would not read its rows again",
            "replay the source, or replace one load",
        ));
    }
    match holds_rows_of(view) {
        Some(original) => {
            Err(refusal(view, "has the rows that rules hold", format!("replace those of `{original}`")))
        }
        None => Ok(()),
    }
}

fn refusal(view: &ViewDefinition, why: &str, advice: impl Into<Phrase>) -> Error {
    let text =
        phrase!("cannot replace all loads of `{}`, because it {why}; {advice}", view.name; advice = advice);
    Problem::invalid(text).into()
}

async fn report_of(app: &App, withdrawals: Vec<Withdrawal>) -> Result<Option<WithdrawalReport>> {
    let mut rows = 0;
    for withdrawal in &withdrawals {
        rows += count(app, withdrawal).await?;
    }
    let app = app.clone();
    blocking(move || {
        let (mut merged, mut titles) = (None::<WithdrawalReport>, Vec::new());
        for withdrawal in &withdrawals {
            let report = report::of(&app, withdrawal)?;
            titles.push(report.title.clone());
            merged = Some(match merged {
                Some(earlier) => report::merged(earlier, report),
                None => report,
            });
        }
        Ok(merged.map(|mut report| {
            // A load that was computed from another one of the view is withdrawn, too.
            report.computed.retain(|computed| !titles.contains(&computed.load));
            let more = titles.split_off(titles.len().min(NAMED_LOADS)).len();
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            WithdrawalReport { title: titles.join(", ") + &more, rows, ..report }
        }))
    })
    .await
}
