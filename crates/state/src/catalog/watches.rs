//! What watches data and models: the rules and the freshness of views, checks, and monitors (`docs/checks.md`).
//! A view's `past` and `unique_ids` are stored with its rules, since they too concern only new rows.
//!
//! They change no answer, so they have no versions. Each change is an assertion in the ledger.

use std::collections::BTreeMap;

use lineate_types::{CountsFrom, DurationUs, Hash, Name, Past, ViewDefinition};
use minicbor::{Decode, Encode};

pub use super::accepted_leaks::{AcceptedLeak, Acceptor, LeakKind};
use super::{
    Catalog,
    sources::{self, Source},
};
pub use lineate_types::watch::{Action, Expectation, Metric, Rule};

/// The end of the name of a view with held rows.
pub const HELD: &str = "_held";
/// The feature of such a view that names the rules which a row breaks.
pub const BROKEN_RULES: &str = "broken_rules";
/// The name of that feature in the data. It tells the view from one that a user has made.
pub const FROM_RULES: &str = "lineate:rules";
/// The view with the results of a project's checks.
pub const RESULTS: &str = "check_results";
/// The features that it only has if it was defined at level 20 or later. Without them, its details must say the same in words.
pub const CODED_RESULT_FEATURES: [&str; 3] = ["code", "example_row", "actions"];

/// Something that watches.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[allow(missing_docs)]
pub enum Watch {
    #[n(0)]
    View(#[n(0)] ViewWatch),
    #[n(1)]
    Check(#[n(0)] Check),
    #[n(2)]
    Monitor(#[n(0)] Monitor),
    /// Since level 10.
    #[n(3)]
    Source(#[n(0)] Source),
    /// Since level 18.
    #[n(4)]
    Accept(#[n(0)] AcceptedLeak),
}

/// What a view says about its rows.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ViewWatch {
    /// The view.
    #[n(0)]
    pub view: Name,
    /// The rules, in order. They name the columns of its newest version.
    #[n(1)]
    pub rules: Vec<Rule>,
    /// How old its newest event time may be.
    #[n(2)]
    pub fresh: Option<DurationUs>,
    /// What its pushes and loads do to earlier labels, unless they say it themselves. Since level 18.
    #[n(3)]
    pub past: Option<Past>,
    /// `Some(true)` if an id occurs once for each key, and otherwise `None`. Since level 18.
    #[n(4)]
    pub unique_ids: Option<bool>,
    /// From when its rows count, unless a write says it itself. Since level 20.
    #[n(5)]
    pub counts_from: Option<CountsFrom>,
}

/// A query whose rows are failures.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Check {
    /// The name.
    #[n(0)]
    pub name: Name,
    /// How often the leader runs it.
    #[n(1)]
    pub every: DurationUs,
    /// The query.
    #[n(2)]
    pub fails: String,
}

/// Watches the version of a model that has an alias.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Monitor {
    /// The model.
    #[n(0)]
    pub model: Name,
    /// The alias.
    #[n(1)]
    pub alias: Name,
    /// The length of the windows of predictions.
    #[n(2)]
    pub window: DurationUs,
    /// How long ago the version may have been registered.
    #[n(3)]
    pub max_age: Option<DurationUs>,
    /// A query that returns `prediction_id` and `label`.
    #[n(4)]
    pub labels: Option<String>,
    /// How long after a window its labels are complete.
    #[n(5)]
    pub labels_after: DurationUs,
    /// What the metrics of these labels must be.
    #[n(6)]
    pub expect: Vec<Expectation>,
    /// Limits of columns in millionths, instead of the learned ones.
    #[n(7)]
    pub limits: BTreeMap<String, u32>,
    /// Columns and views that are not watched.
    #[n(8)]
    pub ignore: Vec<String>,
    /// What a version must pass to get the alias.
    #[n(9)]
    pub gate: Option<Gate>,
    /// The share of predictions, in millionths, for which a feature may differ from training. Since level 14.
    #[n(10)]
    pub max_skew: Option<u32>,
}

/// What a version of a model must pass to get an alias.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Gate {
    /// The name of the test set.
    #[n(0)]
    pub test: Name,
    /// Its version.
    #[n(1)]
    pub test_version: u32,
    /// Its column with the labels.
    #[n(2)]
    pub label: String,
    /// What the metrics must be.
    #[n(3)]
    pub expect: Vec<Expectation>,
    /// The columns in whose groups they must be so, too.
    #[n(4)]
    pub slices: Vec<String>,
    /// How many versions may be evaluated on these labels.
    #[n(5)]
    pub uses: Option<u32>,
    /// The column whose values make the groups of `ndcg@k` and `recall@k`. Since level 11.
    #[n(6)]
    pub group: Option<String>,
    /// The part of the test set's split that counts. `None` for all rows. Since level 11.
    #[n(7)]
    pub split: Option<String>,
    /// The agents of the callers and groups of which one must approve a version, at least one. Since level 12.
    #[n(8)]
    pub approvers: Option<Vec<Hash>>,
}

/// Whether a version has the approval that it needs to get an alias.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApprovalCheck {
    /// The gate has no approvers, or the alias goes back to a version that has had it.
    NotNeeded,
    /// The record of the newest approval that counts.
    Given(Hash),
    /// Why none counts.
    Missing(String),
}

/// A watch that is added, replaced or removed. Since level 6.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct WatchChange {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The [name](Watch::name) of the watch.
    #[n(1)]
    pub name: String,
    /// What it is from now on. `None` removes it.
    #[n(2)]
    pub watch: Option<Watch>,
    /// The commitment to a description of the change. A plan has none yet.
    #[n(3)]
    pub note: Option<Hash>,
}

/// A watch in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DefinedWatch {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The watch.
    #[n(1)]
    pub watch: Watch,
    /// The record of its last change.
    #[n(2)]
    pub record: Hash,
}

impl Watch {
    /// What its results are called: `view:sales`, `enough_customers` or `model:churn@production`.
    pub fn name(&self) -> String {
        match self {
            Self::View(watch) => format!("view:{}", watch.view),
            Self::Check(check) => check.name.to_string(),
            Self::Monitor(Monitor { model, alias, .. }) => format!("model:{model}@{alias}"),
            Self::Source(source) => sources::watch_name(&source.view),
            Self::Accept(accepted) => accepted.watch_name(),
        }
    }

    /// Whether it is a source with `max_drift`, which came with level 19.
    pub(crate) fn limits_drift(&self) -> bool {
        matches!(self, Self::Source(source) if source.max_drift.is_some())
    }

    /// Whether it is a monitor with `max_skew`, which came with level 14.
    pub(crate) fn limits_skew(&self) -> bool {
        matches!(self, Self::Monitor(Monitor { max_skew: Some(_), .. }))
    }

    /// Whether it has a view's `past` or `unique_ids`, which came with level 18.
    pub(crate) fn has_past_or_unique_ids(&self) -> bool {
        matches!(self, Self::View(watch) if watch.past.is_some() || watch.unique_ids.is_some())
    }

    /// Whether it has a view's `counts_from`, which came with level 20.
    pub(crate) fn has_counts_from(&self) -> bool {
        matches!(self, Self::View(watch) if watch.counts_from.is_some())
    }

    /// Whether it has results. Rules alone have none.
    pub fn has_results(&self) -> bool {
        !matches!(self, Self::View(ViewWatch { fresh: None, .. }) | Self::Accept(_))
    }

    /// Whether it has a metric, or a setting of a gate, that earlier levels lack.
    pub(crate) fn needs_level_11(&self) -> bool {
        let Self::Monitor(Monitor { expect, gate, .. }) = self else { return false };
        let all = expect.iter().chain(gate.iter().flat_map(|gate| &gate.expect));
        all.flat_map(Expectation::metrics).any(|metric| !Metric::ALL.contains(&metric))
            || gate.as_ref().is_some_and(|gate| gate.group.is_some() || gate.split.is_some())
    }

    /// Whether it expects a metric that nodes below level 14 cannot read.
    pub(crate) fn has_metric_of_level_14(&self) -> bool {
        let Self::Monitor(Monitor { expect, gate, .. }) = self else { return false };
        let all = expect.iter().chain(gate.iter().flat_map(|gate| &gate.expect));
        all.flat_map(Expectation::metrics).any(|metric| Metric::OF_LEVEL_14.contains(&metric))
    }

    /// The alias and the approvers of a monitor whose gate has some.
    pub(crate) fn approvers(&self) -> Option<(&Name, &[Hash])> {
        let Self::Monitor(Monitor { alias, gate: Some(gate), .. }) = self else { return None };
        Some((alias, gate.approvers.as_deref()?))
    }

    /// What it says, a line for each setting and for each approver. `name_of` tells how to show the agent of an approver.
    pub fn lines(&self, name_of: impl Fn(Hash) -> String) -> Vec<String> {
        self.lines_beyond(None, name_of)
    }

    /// What a plan shows about a change: all [lines](Self::lines) of a new watch, or those that differ, each with a mark.
    pub fn differences(
        before: Option<&Self>,
        after: Option<&Self>,
        name_of: impl Fn(Hash) -> String,
    ) -> Vec<String> {
        let added = after.map(|after| after.lines_beyond(before, &name_of)).unwrap_or_default();
        let Some(before) = before else { return added };
        let removed = before.lines_beyond(after, &name_of).into_iter().map(|line| format!("- {line}"));
        removed.chain(added.into_iter().map(|line| format!("+ {line}"))).collect()
    }

    /// The lines that another watch lacks. Approvers are compared by their agents, since all erased names read the same.
    fn lines_beyond(&self, other: Option<&Self>, name_of: impl Fn(Hash) -> String) -> Vec<String> {
        let other_settings = other.map(Self::settings).unwrap_or_default();
        let other_agents = other.map(Self::agents).unwrap_or_default();
        let settings = self.settings().into_iter().filter(|line| !other_settings.contains(line));
        let agents = self.agents().iter().filter(|agent| !other_agents.contains(agent));
        settings.chain(agents.map(|agent| format!("gate approver: {}", name_of(*agent)))).collect()
    }

    /// The agents of its approvers.
    fn agents(&self) -> &[Hash] {
        self.approvers().map(|(_, agents)| agents).unwrap_or_default()
    }

    /// A line for each setting but the approvers.
    fn settings(&self) -> Vec<String> {
        let list = |key: &str, items: Vec<String>| {
            (!items.is_empty()).then(|| format!("{key}: {}", items.join(", ")))
        };
        let expected =
            |key: &str, expect: &[Expectation]| list(key, expect.iter().map(ToString::to_string).collect());
        match self {
            Self::View(ViewWatch { rules, fresh, past, unique_ids, counts_from, .. }) => {
                let rule = |rule: &Rule| {
                    format!("rule {}: {}, else {}", rule.name, rule.check, rule.otherwise.as_str())
                };
                let settings = [
                    fresh.map(|fresh| format!("fresh: {fresh}")),
                    past.map(|past| format!("past: {past}")),
                    unique_ids.map(|are_unique| format!("unique_ids: {are_unique}")),
                    counts_from.map(|counts_from| format!("counts_from: {counts_from}")),
                ];
                rules.iter().map(rule).chain(settings.into_iter().flatten()).collect()
            }
            Self::Source(source) => source.lines(),
            Self::Accept(accepted) => vec![accepted.to_string()],
            Self::Check(Check { every, fails, .. }) => {
                vec![format!("every: {every}"), format!("fails: {fails}")]
            }
            Self::Monitor(monitor) => {
                let limit =
                    |(column, limit): (&String, &u32)| format!("{column} {}", f64::from(*limit) / 1e6);
                let mut lines = vec![
                    Some(format!("window: {}", monitor.window)),
                    monitor.max_age.map(|age| format!("max_age: {age}")),
                    monitor.max_skew.map(|share| format!("max_skew: {}", f64::from(share) / 1e6)),
                    monitor
                        .labels
                        .as_ref()
                        .map(|sql| format!("labels after {}: {sql}", monitor.labels_after)),
                    expected("expect", &monitor.expect),
                    list("limits", monitor.limits.iter().map(limit).collect()),
                    list("ignore", monitor.ignore.clone()),
                ];
                if let Some(Gate {
                    test,
                    test_version,
                    label,
                    expect,
                    slices,
                    uses,
                    group,
                    split,
                    approvers: _,
                }) = &monitor.gate
                {
                    lines.extend([
                        Some(format!("gate: `{label}` of {test}@v{test_version}")),
                        split.as_ref().map(|part| format!("gate split: {part}")),
                        group.as_ref().map(|column| format!("gate group: {column}")),
                        expected("gate expects", expect),
                        list("gate slices", slices.clone()),
                        uses.map(|uses| format!("gate uses: {uses}")),
                    ]);
                }
                lines.into_iter().flatten().collect()
            }
        }
    }
}

impl WatchChange {
    /// The text of its record. An approver is its agent here, since a name must be erasable.
    pub fn description(&self) -> String {
        match &self.watch {
            Some(watch) => format!("{}: {}", self.name, watch.lines(|agent| agent.to_string()).join("; ")),
            None => format!("{} is not watched any more", self.name),
        }
    }
}

/// The name of the view whose rows a view holds, if it is such a view.
pub fn holds_rows_of(view: &ViewDefinition) -> Option<&str> {
    let is_marked = || {
        view.sources
            .iter()
            .flatten()
            .any(|(name, source)| (name.as_str(), source.as_str()) == (BROKEN_RULES, FROM_RULES))
    };
    view.name.as_str().strip_suffix(HELD).filter(|_| is_marked())
}

/// Whether the `identity` of a view version names a feature.
pub(super) fn has_id_columns(view: &ViewDefinition) -> bool {
    view.id_features().is_some_and(|ids| !ids.is_empty())
}

/// Whether two versions of a view identify events by the same features, which may have been renamed.
pub(super) fn has_same_ids(one: &ViewDefinition, other: &ViewDefinition) -> bool {
    one.identity == other.identity || one.id_features() == other.id_features()
}

impl Catalog {
    /// All watches, by project and name.
    pub fn watches(&self) -> impl Iterator<Item = &DefinedWatch> {
        self.watches.values()
    }

    /// The watch with a [name](Watch::name).
    pub fn watch(&self, project: &Name, name: &str) -> Option<&DefinedWatch> {
        self.watches.get(&(project.clone(), name.to_owned()))
    }

    /// The rules and the freshness of a view, if it has any.
    pub fn view_watch(&self, view: &ViewDefinition) -> Option<&ViewWatch> {
        // Every write asks.
        if self.watches.is_empty() {
            return None;
        }
        match &self.watch(&view.project, &format!("view:{}", view.name))?.watch {
            Watch::View(watch) => Some(watch),
            _ => None,
        }
    }

    /// The present watch of a view with the `counts_from` and the `past` that a file states, unless they change nothing.
    pub fn with_dating_settings(
        &self,
        project: &Name,
        authored: &super::authored::View,
    ) -> Option<ViewWatch> {
        let newest = self.view_versions(project, &authored.name).pop()?;
        let present = self.view_watch(newest).cloned().unwrap_or_else(|| ViewWatch {
            view: authored.name.clone(),
            rules: Vec::new(),
            fresh: None,
            past: None,
            unique_ids: None,
            counts_from: None,
        });
        let (counts_from, past) =
            (authored.counts_from.or(present.counts_from), authored.past.or(present.past));
        let is_changed = (counts_from, past) != (present.counts_from, present.past);
        is_changed.then_some(ViewWatch { counts_from, past, ..present })
    }

    /// The `past` of a view, which holds for all its versions.
    pub fn past_of(&self, view: &ViewDefinition) -> Option<Past> {
        self.view_watch(view)?.past
    }

    /// The `counts_from` of a view, which holds for all its versions that [can be live](ViewDefinition::can_be_live).
    pub fn counts_from_of(&self, view: &ViewDefinition) -> Option<CountsFrom> {
        self.view_watch(view)?.counts_from
    }

    /// Whether an id occurs once for each key of a view version.
    ///
    /// The declaration is about the newest id columns of the view. So it does not hold for a version with other ones, or with none.
    pub fn has_unique_ids(&self, view: &ViewDefinition) -> bool {
        if self.view_watch(view).is_none_or(|watch| watch.unique_ids.is_none()) || !has_id_columns(view) {
            return false;
        }
        let versions = self.view_versions(&view.project, &view.name);
        versions
            .into_iter()
            .rfind(|other| has_id_columns(other))
            .is_some_and(|newest| has_same_ids(newest, view))
    }

    /// The monitor of an alias of a model.
    pub fn monitor(&self, project: &Name, model: &Name, alias: &Name) -> Option<&Monitor> {
        match &self.watch(project, &format!("model:{model}@{alias}"))?.watch {
            Watch::Monitor(monitor) => Some(monitor),
            _ => None,
        }
    }

    /// The agents of the approvers of an alias of a model; none if it has no gate, or that has none.
    pub fn approvers(&self, project: &Name, model: &Name, alias: &Name) -> &[Hash] {
        let gate = self.monitor(project, model, alias).and_then(|monitor| monitor.gate.as_ref());
        gate.and_then(|gate| gate.approvers.as_deref()).unwrap_or_default()
    }

    /// The aliases of a model whose gates have approvers.
    pub fn aliases_with_approvers(&self, project: &Name, model: &Name) -> Vec<&Name> {
        let here = self.watches().filter(|defined| defined.project == *project).map(|defined| &defined.watch);
        let own = here.filter(|watch| matches!(watch, Watch::Monitor(monitor) if monitor.model == *model));
        own.filter_map(Watch::approvers).map(|(alias, _)| alias).collect()
    }

    /// The versions of the view that holds the rows of another one, oldest first.
    pub fn held_versions(&self, view: &ViewDefinition) -> Vec<&ViewDefinition> {
        let Ok(name) = Name::new(format!("{}{HELD}", view.name)) else { return Vec::new() };
        let mut versions = self.view_versions(&view.project, &name);
        versions.retain(|held| holds_rows_of(held).is_some() && held.keys == view.keys);
        versions
    }

    pub(crate) fn set_watch(&mut self, project: Name, name: String, watch: Option<DefinedWatch>) {
        match watch {
            Some(watch) => self.watches.insert((project, name), watch),
            None => self.watches.remove(&(project, name)),
        };
    }

    /// The watches whose view, service or project was removed.
    pub(crate) fn orphaned_watches(&self) -> Vec<(Name, String)> {
        let projects = self.projects();
        let is_orphan = |DefinedWatch { project, watch, .. }: &DefinedWatch| match watch {
            Watch::View(ViewWatch { view, .. }) | Watch::Source(Source { view, .. }) => {
                self.view_versions(project, view).is_empty()
            }
            Watch::Accept(AcceptedLeak { acceptor, name, .. }) => match acceptor {
                Acceptor::View => self.view_versions(project, name).is_empty(),
                Acceptor::Service => self.service_versions(project, name).is_empty(),
            },
            _ => !projects.contains(&project),
        };
        self.watches.iter().filter(|(_, watch)| is_orphan(watch)).map(|(key, _)| key.clone()).collect()
    }
}
