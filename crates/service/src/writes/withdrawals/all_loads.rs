//! Lists the loads that `replace: all` withdraws, and reports their withdrawals as one.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::{
    AllLoads,
    api::{Freshness, LoadReport, OnProgress},
};
use lineate_proto::v1::WithdrawalReport;
use lineate_state::{
    catalog::watches::holds_rows_of,
    command::WithdrawnRows,
    meta::{Meta, Withdrawal},
};
use lineate_types::{Action, Hash, HistoryId, Phrase, Problem, TimestampUs, ViewDefinition, phrase};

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

/// Returns the loads of all versions of a view, or of the version that is named.
///
/// # Errors
/// The view has rows that no caller has loaded, or the caller may not withdraw its rows.
pub(in crate::writes) async fn of_view(app: &App, name: &str, reason: String) -> Result<AllLoads> {
    let listed_at = lookup::time(app, None, Freshness::default()).await?.read_point();
    let mut versions = histories(app, name)?;
    let view =
        versions.first().cloned().ok_or_else(|| Error::Invalid(format!("there is no view `{name}`")))?;
    versions.retain(|version| version.name == view.name);
    check_kind(&app.node().meta().read(), &view)?;

    // The role is also needed if nothing is withdrawn, so that a job does not fail only in its second run.
    let views = versions.iter().map(|version| version.id).collect();
    let pushes = WithdrawnRows::Pushed { views, first: TimestampUs(0), last: listed_at };
    governed::check_withdrawal(app, &pushes)?;
    if count(app, &super::planned(app, &pushes)?).await? > 0 {
        let advice = phrase!(
            "withdraw them first with {withdraw}, or replace one load";
            withdraw = Action::withdraw_since(format!("view:{name}"), "1970-01-01")
        );
        return Err(refusal(&view, "has pushed rows, which would stay", advice));
    }

    let meta = app.node().meta().read();
    let histories: BTreeSet<HistoryId> = versions.iter().map(|version| version.history).collect();
    let mut loads = BTreeMap::new();
    for (id, load) in histories.iter().flat_map(|history| meta.loads_of(*history)) {
        if meta.withdrawn_at(load).is_some() {
            continue;
        }
        if load.kind().refreshed_for().is_some() {
            return Err(refusal(
                &view,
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
            &view,
            &format!("has more than {MOST_LOADS} of them"),
            "load the rows into a new view",
        ));
    }
    if parse::reference("view", name)?.name.version.is_some() {
        loads.values().try_for_each(|load| check_receivers(&meta, *load, &view))?;
    }
    Ok(AllLoads { loads, histories, listed_at, reason })
}

/// Identifies some loads, so that a user who has agreed to withdraw them does not lose one that was added while they were asked.
pub(in crate::writes) fn confirmation(all: &AllLoads) -> String {
    let ids: Vec<u8> = all.loads.values().flat_map(|load| load.0.to_le_bytes()).collect();
    Hash::of(&ids).to_string()
}

/// What withdrawing the loads would concern. `None` if there are none.
pub(in crate::writes) async fn planned(app: &App, all: &AllLoads) -> Result<Option<WithdrawalReport>> {
    let plans = all.loads.values().map(|load| super::planned(app, &WithdrawnRows::Load(*load)));
    report_of(app, plans.collect::<Result<_>>()?).await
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
