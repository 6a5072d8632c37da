//! Plans rules, checks and monitors, and the views that they need: those for held rows, and the one for results.

use std::collections::BTreeSet;

use lineate_types::{
    DataType, DurationUs, Hash, Name, Notice, NoticeCode, Past, Phrase, Problem, Revision, VersionedName,
    ViewDefinition, limits, phrase,
};

use super::{ChangeKind, Planner, check_limit, check_unique, view::duration};
use crate::{
    Error,
    catalog::{
        authored::{self, Definitions},
        watches::{
            Action, BROKEN_RULES, Check, Expectation, Gate, HELD, Metric, Monitor, RESULTS, Rule, ViewWatch,
            Watch, WatchChange, has_id_columns, has_same_ids, holds_rows_of,
        },
    },
};

/// The most rules of a view, and the most expectations or slices of a monitor.
const RULES: usize = 64;
const EXPECTATIONS: usize = 16;
const SLICES: usize = 8;
/// The most bytes of the name of a user or group among the approvers of a gate.
const APPROVER_BYTES: usize = 512;
const SECOND: DurationUs = DurationUs(1_000_000);
const HOUR: DurationUs = DurationUs(3_600 * SECOND.0);
const DAY: DurationUs = DurationUs(24 * HOUR.0);

impl Planner<'_> {
    /// Plans all that watches. The views of the file must be planned already.
    pub(super) fn watches(&mut self) -> Result<(), Error> {
        let Definitions { views, checks, monitors, .. } = self.file;
        for view in views {
            self.view_watch(view).map_err(|error| error.within(&format!("view `{}`", view.name)))?;
        }
        check_unique("check", checks.iter().map(|check| &check.name))?;
        for authored::Check { name, every, fails } in checks {
            let check = period("every", every.as_deref()).and_then(|every| {
                Ok(Check { name: name.clone(), every: every.unwrap_or(HOUR), fails: query("fails", fails)? })
            });
            let check = check.map_err(|error| error.within(&format!("check `{name}`")))?;
            self.add_watch("check", name.to_string(), Watch::Check(check));
        }
        let mut seen = BTreeSet::new();
        for authored in monitors {
            let within = |error: Error| error.within(&format!("monitor `{}`", authored.model));
            let monitor = monitor(authored).map_err(within)?;
            let name = format!("{}@{}", monitor.model, monitor.alias);
            if !seen.insert(name.clone()) {
                return Err(within(Error::Invalid("it occurs twice; an alias has one monitor".into())));
            }
            self.add_watch("monitor", name, Watch::Monitor(monitor));
        }
        let has_results = !checks.is_empty()
            || !monitors.is_empty()
            || views.iter().any(|view| view.fresh.is_some() || view.source.is_some());
        let is_watched = has_results
            || self.before.watches().any(|known| known.project == self.project && known.watch.has_results());
        if is_watched && views.iter().any(|view| view.name.as_str() == RESULTS) {
            return Err(Error::Invalid(format!(
                "the store defines `{RESULTS}`, for the results of checks; leave it out of the file"
            )));
        }
        if has_results { self.results_view() } else { Ok(()) }
    }

    fn add_watch(&mut self, what: &'static str, shown: String, watch: Watch) {
        let has_gate = |watch: &Watch| matches!(watch, Watch::Monitor(Monitor { gate: Some(_), .. }));
        let present = self.before.watch(&self.project, &watch.name()).map(|present| &present.watch);
        let opens = if present.is_some_and(has_gate) && !has_gate(&watch) {
            Some("its gate is removed, so any version can get the alias".to_owned())
        } else {
            (present.and_then(Watch::approvers).is_some() && watch.approvers().is_none())
                .then(|| "its gate loses its approvers, so a promotion needs no approval".to_owned())
        };
        let (kind, details) = self.set_watch(watch.name(), Some(watch));
        self.push_change(kind, what, shown, details, opens.into_iter().map(Phrase::from).collect());
    }

    /// Adds, replaces or removes a watch. Returns what differs.
    pub(super) fn set_watch(&mut self, name: String, watch: Option<Watch>) -> (ChangeKind, Vec<String>) {
        let present = self.before.watch(&self.project, &name).map(|defined| &defined.watch);
        if present == watch.as_ref() {
            return (ChangeKind::Unchanged, Vec::new());
        }
        let details = Watch::differences(present, watch.as_ref(), |agent| agent.to_string());
        let change = WatchChange { project: self.project.clone(), name, watch, note: None };
        self.resolved.watches.get_or_insert_default().push(change);
        (if present.is_none() { ChangeKind::New } else { ChangeKind::Changed }, details)
    }

    fn view_watch(&mut self, authored: &authored::View) -> Result<(), Error> {
        let view = self
            .catalog
            .view(&self.project, &VersionedName { name: authored.name.clone(), version: None })?
            .clone();
        let (rules, fresh) = (authored.rules.clone(), period("fresh", authored.fresh.as_deref())?);
        check_limit("rules", rules.len(), RULES)?;
        check_unique("rule", rules.iter().map(|rule| &rule.name))?;
        let mut warnings = Vec::new();
        for rule in &rules {
            let doubts = self
                .check_rule(&view, rule)
                .map_err(|why| Error::Invalid(format!("rule `{}`: {why}", rule.name)))?;
            warnings.extend(doubts.into_iter().map(|doubt| doubt.after(&format!("rule {}: ", rule.name))));
        }
        let holds = rules.iter().any(|rule| rule.otherwise == Action::Hold);

        // A file that omits these settings keeps them, so that an earlier client or an old file cannot change how rows are dated.
        check_dating_settings(authored, &view)?;
        let present = self.before.view_watch(&view);
        let past = authored.past.or(present.and_then(|watch| watch.past));
        let counts_from = authored.counts_from.or(present.and_then(|watch| watch.counts_from));
        let unique_ids = authored
            .unique_ids
            .or(present.and_then(|watch| watch.unique_ids))
            .filter(|are_unique| *are_unique);
        if unique_ids.is_some() && authored.unique_ids.is_none() && has_id_columns(&view) {
            let versions = self.before.view_versions(&view.project, &view.name);
            let declared = versions.into_iter().rfind(|earlier| has_id_columns(earlier));
            if declared.is_some_and(|declared| !has_same_ids(declared, &view)) {
                return Err(Error::Invalid(
                    "its ids are declared unique, and `identity` names other features now; write `unique_ids: true` if these also \
                     occur once for each key, and otherwise `unique_ids: false`"
                        .into(),
                ));
            }
        }

        let has_dating_settings = past.is_some() || unique_ids.is_some() || counts_from.is_some();
        let watch = (!rules.is_empty() || fresh.is_some() || has_dating_settings).then(|| {
            Watch::View(ViewWatch { view: view.name.clone(), rules, fresh, past, unique_ids, counts_from })
        });
        let (mut kind, mut details) = self.set_watch(format!("view:{}", view.name), watch);
        let accepted = self.accept_for_view(&view, &authored.accept)?;
        if !accepted.is_empty() {
            kind = ChangeKind::Changed;
            details.extend(accepted);
        }
        if (kind != ChangeKind::Unchanged || !warnings.is_empty())
            && let Some(change) = self.change_of(&view.to_string())
        {
            change.details.extend(details);
            change.notices.extend(warnings);
            if kind != ChangeKind::Unchanged && change.kind == ChangeKind::Unchanged {
                change.kind = ChangeKind::Changed;
            }
        }
        // Held rows outlive their rules, and keep following the retention of the view.
        let is_in_file = |held: &&ViewDefinition| self.in_file.contains_key(&held.name);
        if holds || self.catalog.held_versions(&view).last().is_some_and(|held| !is_in_file(held)) {
            self.held_view(authored)?;
        }
        self.source(authored, &view)
    }

    /// Returns what a valid rule probably does not mean as it is written.
    fn check_rule(&self, view: &ViewDefinition, rule: &Rule) -> Result<Vec<Notice>, String> {
        if rule.check.len() > limits::EXPRESSION_BYTES {
            return Err(format!(
                "it has {} bytes; at most {} are allowed",
                rule.check.len(),
                limits::EXPRESSION_BYTES
            ));
        }
        let keys = view.keys.iter().map(|key| (&key.name, key.key_type.data_type()));
        let times = view.times().map(|time| (time, DataType::Timestamp));
        let features = view.features.iter().map(|feature| (&feature.name, feature.data_type.clone()));
        let columns: Vec<_> = keys
            .chain(times)
            .chain(features)
            .map(|(name, data_type)| (name.to_string(), data_type))
            .collect();
        let latest = self.engine.check(self.revising.latest, &rule.check, &columns);
        if let Err(why) = &latest
            && self
                .engine
                .check(Revision::FIRST, &rule.check, &columns)
                .is_ok_and(|first| first.data_type == DataType::Bool)
        {
            // A stored rule keeps its meaning, so that an unchanged file can still be applied.
            let stored = self.before.view_watch(view).is_some_and(|watch| watch.rules.contains(rule));
            return match stored && !self.revising.upgrade && self.before.view_by_id(view.id).is_some() {
                true => Ok(vec![Notice::new(
                    NoticeCode::Outdated,
                    format!("it can judge rows wrongly until you change it: {why}"),
                )]),
                false => Err(why.clone()),
            };
        }
        let checked = latest.map_err(|why| {
            // The advice for the expressions of services does not apply.
            let why = why
                .split('\n')
                .next()
                .unwrap_or_default()
                .split("; ")
                .next()
                .unwrap_or_default()
                .trim_end_matches('.');
            format!("{why}; a rule sees the columns of one row and no clock, and text is written 'like this'")
        })?;
        match checked.data_type {
            DataType::Bool if checked.inputs.is_empty() => Err("it uses no column of the view".to_owned()),
            DataType::Bool => Ok(self.engine.warnings(&rule.check, &columns)),
            other => {
                Err(format!("its values are {other}, but it must be a condition, such as `amount >= 0`"))
            }
        }
    }

    /// Plans the view for the held rows of another one, with the renames of that one.
    fn held_view(&mut self, of: &authored::View) -> Result<(), Error> {
        let name = Name::new(format!("{}{HELD}", of.name))
            .map_err(|cause| Error::Invalid(format!("the view for its held rows: {cause}")))?;
        let is_taken = self.in_file.contains_key(&name)
            || self
                .catalog
                .view_versions(&self.project, &name)
                .last()
                .is_some_and(|other| holds_rows_of(other).is_none());
        if is_taken || of.features().iter().any(|feature| feature.name.as_str() == BROKEN_RULES) {
            return Err(Error::Invalid(format!(
                "`else: hold` defines the view `{name}` with the feature `{BROKEN_RULES}`; rename the view or feature that has this name"
            )));
        }
        // Undoing a rename needs no `was`, but the held rows may never have had the earlier name.
        let before = self.before.view_versions(&self.project, &of.name).pop();
        let after = self.catalog.view_versions(&self.project, &of.name).pop();
        let former_name = |name: &Name| {
            let column = &after?.feature(name.as_str())?.1.column;
            let former = before?.features.iter().find(|feature| feature.column == *column)?;
            (former.name != *name).then(|| former.name.clone())
        };
        // If another feature has or had the old name, only the view itself can tell whether the rename is new.
        let had = |name: &Name| before.is_some_and(|view| view.feature(name.as_str()).is_some());
        let is_plain_rename = |name: &Name, was: &Name| {
            of.features().iter().all(|feature| feature.name != *was) && !(had(name) && had(was))
        };
        let mut held = of.of_held(name);
        for (held_feature, feature) in held.features.iter_mut().flatten().zip(of.features()) {
            let stated = feature.was.clone().filter(|was| is_plain_rename(&feature.name, was));
            held_feature.was = stated.or_else(|| former_name(&feature.name));
        }
        self.own_view(&held)
    }

    fn results_view(&mut self) -> Result<(), Error> {
        let Definitions { entities, views, .. } =
            Definitions::of_results(self.project.clone(), self.revising.level);
        let (entity, view) =
            entities.first().zip(views.first()).expect("invariant: results have an entity and a view");
        match self.catalog.view_versions(&self.project, &view.name).last() {
            Some(present) if present.entity == entity.name => Ok(()),
            Some(_) => Err(Error::Conflict(format!(
                "results of checks go to the view `{RESULTS}`, but that name is taken; rename the view"
            ))),
            None => self.entity(entity).and_then(|()| self.own_view(view)),
        }
    }

    /// Plans a view that only the store writes, so there is no advice for its writers.
    pub(super) fn own_view(&mut self, view: &authored::View) -> Result<(), Error> {
        self.any_view(view)?;
        if let Some(change) = self.changes.last_mut() {
            change.breaks.clear();
            change.next_step = None;
        }
        Ok(())
    }
}

/// Checks that the `past` and the `unique_ids` that a file states have a meaning for its view.
fn check_dating_settings(authored: &authored::View, view: &ViewDefinition) -> Result<(), Error> {
    // A view of an earlier revision says so to keep its rule of time.
    let restates_anyway = authored.past == Some(Past::Restate) && !view.is_timeless();
    let why = if authored.past.is_some() && view.created_time.is_none() && !restates_anyway {
        phrase!(
            "`past` needs a `created_time`, since without one every correction reaches earlier labels; add one, such as \
             {created}, or remove `past`";
            created = lineate_types::Action::define("created_time", "known_at")
        )
    } else if authored.unique_ids == Some(true) && !has_id_columns(view) {
        phrase!(
            "`unique_ids` needs the features that identify an event; name them, as in {identity}, or remove `unique_ids`";
            identity = lineate_types::Action::define("identity", "[order_id]")
        )
    } else {
        return Ok(());
    };
    Err(Problem::invalid(why).into())
}

fn monitor(authored: &authored::Monitor) -> Result<Monitor, Error> {
    let invalid = |why: &str| Error::Invalid(why.to_owned());
    let named = authored.model.split_once('@').filter(|(_, alias)| !VersionedName::is_version(alias));
    let named = named.and_then(|(model, alias)| Name::new(model).ok().zip(Name::new(alias).ok()));
    let (model, alias) = named.ok_or_else(|| {
        invalid("`model` is a model of this project with an alias, such as `churn@production`")
    })?;
    if authored.labels.is_none() && (!authored.expect.is_empty() || authored.labels_after.is_some()) {
        return Err(invalid(
            "`expect` and `labels_after` need `labels`, a query that returns `prediction_id` and `label`",
        ));
    }
    if authored.labels.is_some() && authored.expect.is_empty() {
        return Err(invalid("`labels` needs `expect`, such as `[auc >= 0.7]`"));
    }
    if authored.expect.iter().any(|expectation| expectation.current.is_some()) {
        return Err(invalid(
            "`current` is for the expectations of a `gate`; a monitor watches that version itself",
        ));
    }
    // A log can be a sample of the rows. Among fewer candidates, every ranking looks better.
    if let Some(metric) = metric_of_groups(&authored.expect) {
        return Err(Error::Invalid(format!(
            "`{metric}` needs all rows of each group, which a log of predictions may lack; expect it in a `gate`"
        )));
    }
    check_expectations(&authored.expect)?;
    Ok(Monitor {
        model,
        alias,
        window: period("window", authored.window.as_deref())?.unwrap_or(DAY),
        max_age: period("max_age", authored.max_age.as_deref())?,
        max_skew: authored.max_skew.map(|limit| limit.0),
        labels: authored.labels.as_deref().map(|sql| query("labels", sql)).transpose()?,
        labels_after: duration("labels_after", authored.labels_after.as_deref())?.unwrap_or(DurationUs(0)),
        expect: authored.expect.clone(),
        limits: authored.limits.iter().map(|(column, limit)| (column.clone(), limit.0)).collect(),
        ignore: authored.ignore.clone(),
        gate: authored
            .gate
            .as_ref()
            .map(|authored| gate(authored).map_err(|error| error.within("gate")))
            .transpose()?,
    })
}

fn gate(authored: &authored::Gate) -> Result<Gate, Error> {
    let authored::Gate { test, split, label, group, expect, slices, uses, .. } = authored.clone();
    // Without a version, everyone who can make a training set could change the gate.
    let Ok(VersionedName { name: test, version: Some(test_version) }) = test.parse() else {
        return Err(Error::Invalid(
            "`test` is a training set of this project with its version, such as `holdout@v1`".into(),
        ));
    };
    if expect.is_empty() || uses == Some(0) {
        return Err(Error::Invalid(
            "it needs an expectation in `expect`, and `uses` must be at least 1".into(),
        ));
    }
    check_expectations(&expect)?;
    check_limit("slices", slices.len(), SLICES)?;
    let approvers = authored.approvers.is_some().then(|| approvers(authored)).transpose()?;
    let part = split.map(|part| part.to_ascii_lowercase());
    if part.as_deref().is_some_and(|part| !["test", "validation"].contains(&part)) {
        return Err(Error::Invalid("`split` is `test` or `validation`; leave it out to use all rows".into()));
    }
    match (metric_of_groups(&expect), &group) {
        (Some(metric), None) => Err(Problem::invalid(phrase!(
            "`{metric}` needs the column that says which rows are ranked together, such as {group}";
            group = lineate_types::Action::define("group", "request_id")
        ))
        .into()),
        (None, Some(_)) => Err(Error::Invalid(
            "`group` is only for `ndcg@k` and `recall@k`; expect one of them, or name the column in `slices`"
                .into(),
        )),
        _ => Ok(Gate { test, test_version, label, expect, slices, uses, group, split: part, approvers }),
    }
}

/// The agents of the approvers of a gate, in the order of their names.
fn approvers(gate: &authored::Gate) -> Result<Vec<Hash>, Error> {
    if let Some(kept) = &gate.kept_agents {
        return Ok(kept.clone());
    }
    let names = gate.approver_names();
    if names.is_empty() {
        return Err(Error::Invalid(
            "`approvers` is empty; name one, or leave it out to need no approval".into(),
        ));
    }
    check_limit("approvers", names.len(), limits::APPROVERS)?;
    match names.iter().find(|name| !is_approver(name)) {
        Some(name) => Err(Error::Invalid(format!(
            "`{name}` cannot be an approver; name a caller as in `lineate access grant`, `user:PROVIDER:SUB` or `group:PROVIDER:GROUP`"
        ))),
        None => Ok(names.into_iter().map(|name| gate.agent_of(name)).collect()),
    }
}

/// Whether a caller has to prove that it has a name. Any caller can be `anonymous`, or `local:USER` of an embedded store.
fn is_approver(name: &str) -> bool {
    match name.split_once(':') {
        Some(("user" | "group", rest)) => {
            rest.split_once(':').is_some_and(|(provider, own)| !provider.is_empty() && !own.is_empty())
                && name.len() <= APPROVER_BYTES
                && !name.contains(char::is_control)
        }
        Some(_) => false,
        None => {
            (1..=limits::CALLER_NAME_BYTES).contains(&name.len())
                && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-@".contains(letter))
                && !["system", "anonymous"].contains(&name)
        }
    }
}

fn metric_of_groups(all: &[Expectation]) -> Option<Metric> {
    all.iter().flat_map(Expectation::metrics).find(|metric| metric.needs_groups())
}

fn check_expectations(all: &[Expectation]) -> Result<(), Error> {
    check_limit("expectations", all.len(), EXPECTATIONS)?;
    let is_beyond_r2 =
        |one: &&Expectation| one.metric == Metric::R2 && one.current.is_none() && one.number > 1.0;
    if let Some(one) = all.iter().find(is_beyond_r2) {
        return Err(Error::Invalid(format!("`{one}`: this metric is at most 1")));
    }
    let is_share =
        |one: &&Expectation| !matches!(one.metric, Metric::Mae | Metric::Rmse | Metric::LogLoss | Metric::R2);
    match all.iter().filter(is_share).find(|one| one.number.abs() > 1.0) {
        Some(one) => Err(Error::Invalid(format!("`{one}`: this metric lies between 0 and 1"))),
        None => Ok(()),
    }
}

/// A duration of at least a second.
fn period(what: &str, text: Option<&str>) -> Result<Option<DurationUs>, Error> {
    match duration(what, text)? {
        Some(short) if short.0 < SECOND.0 => Err(Error::Invalid(format!("{what}: it must be at least 1s"))),
        period => Ok(period),
    }
}

fn query(what: &str, sql: &str) -> Result<String, Error> {
    let sql = sql.trim();
    match sql.len() {
        1..=limits::EXPRESSION_BYTES => Ok(sql.to_owned()),
        bytes => Err(Error::Invalid(format!(
            "{what}: a query has 1 to {} bytes, and not {bytes}",
            limits::EXPRESSION_BYTES
        ))),
    }
}
