//! Monitors: what the version with an alias was served, against its training set; its skew, its metrics, its age, and its definitions.

mod baseline;
mod definitions;
mod drift;
mod labels;
mod log;
mod logged;
mod outputs;
mod select_list;
mod served;
mod skew;
mod trained_rows;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use lineate_ledger::{
    Record,
    graph::{At, Direction},
    record::Role,
};
use lineate_node::Node;
use lineate_state::{
    catalog::{Reviewer, watches::Monitor},
    meta::{DatasetState, Meta, ModelState},
};
use lineate_statistics::reference::Bar;
use lineate_types::{Action, DurationUs, Name, ServiceDefinition, TimestampUs, phrase};

pub use self::outputs::{OutputSeries, Outputs};
pub(crate) use self::{baseline::Baselines, logged::Redefinitions};
use self::{
    definitions::Definitions,
    drift::{Compared, Comparison},
    log::{Log, Window},
    served::ServedColumn,
    skew::{SkewReport, TrainingJoin},
};
use crate::{
    CheckResult, Finding, LogPosition, Present, Result, State, Store, blocking, models,
    parts::Parts,
    result::{FindingCode, NO_VERSION},
};

/// How many columns a detail names.
const NAMED: usize = 10;
/// How many versions are tried for a period before the first promotion, beside the first one. Each costs a scan of the period.
const TRIED_VERSIONS: usize = 16;
const DAY_US: f64 = 86_400e6;

/// A column in the training set and in a window of predictions. It has values of rows, so it is never recorded.
#[derive(Debug)]
pub struct Distributions {
    /// The project of the training set.
    pub project: Name,
    /// The start of the window.
    pub window: TimestampUs,
    /// What is counted of each row, such as `value` or `norm`.
    pub aspect: &'static str,
    /// The counts.
    pub bars: Vec<Bar>,
}

/// The version that a monitor watches.
struct Watched {
    model: ModelState,
    /// The training set of which it was trained on the most rows.
    reference: Option<DatasetState>,
    /// The parts of that set that it was trained on.
    parts: Parts,
    /// The features that only the others have.
    of_other_sets: BTreeSet<String>,
    /// The services of all of them.
    trained: Vec<ServiceDefinition>,
    /// How each of them was joined, the largest first.
    joins: Vec<TrainingJoin>,
    log: Option<Log>,
    /// What follows from the records alone.
    findings: Vec<Finding>,
}

/// Fills in the result for the last window that is complete at a time.
pub(crate) async fn run(
    store: &Store,
    baselines: &Baselines,
    monitor: &Monitor,
    (present, at): (Present, TimestampUs),
    result: &mut CheckResult,
) -> Result<()> {
    let watched = Watched::read(&store.node, &result.project, monitor, (present, at)).await?;
    let Some(Watched { model, reference, parts, of_other_sets, trained, joins, log, mut findings }) = watched
    else {
        let Monitor { model, alias, .. } = monitor;
        result.summary = match at < present.now {
            true => Finding::new("", State::Unknown, format!("no version had the alias at {at}")),
            false => {
                let promote = Action::promote(format!("{model}@vN"), alias);
                let why = phrase!("{NO_VERSION}; {promote} gives it to one"; promote = promote);
                Finding::new("", State::Unknown, why).with_code(FindingCode::NoVersion)
            }
        };
        return Ok(());
    };
    let (title, window) = (models::title(&model), Window::before(at, monitor.window));
    result.models = vec![title.clone()];
    let mut comparison = Comparison::default();
    let mut skew = SkewReport::default();
    match &log {
        None => {
            let why = format!("{title} has no log; `store.log_predictions` in Python writes one");
            findings.push(Finding::new("(predictions)", State::Unknown, why));
        }
        Some(log) => {
            result.query = log.query(window);
            let compared = Compared { node: &store.node, baselines, monitor, log, window, present, parts };
            skew = skew::report(&compared, &joins).await;
            let which_rows = reference.as_ref().and_then(|set| which_rows(set, parts));
            match compared.run(reference, &of_other_sets).await {
                Ok(found) => {
                    comparison = found;
                    comparison.caveats.extend(which_rows);
                }
                Err(error) => {
                    let unknown = Finding::new("(predictions)", State::Unknown, "they cannot be compared");
                    findings.push(unknown.caused_by(&error));
                }
            }
            match labels::findings(store, monitor, log, (present, at)).await {
                Ok(of_labels) => findings.extend(of_labels),
                Err(error) => {
                    let unknown = Finding::new("(labels)", State::Unknown, "they cannot be read");
                    findings.push(unknown.caused_by(&error));
                }
            }
        }
    }
    let Comparison { findings: of_columns, passed, caveats, services } = comparison;
    let (node, ignore) = (store.node.clone(), monitor.ignore.clone());
    let changed = blocking(move || Ok(changed_definitions(&node, &trained, &services, &ignore))).await?;
    // Skew comes first, so a program that indexes findings by their column gets those of drift.
    result.findings = [skew.findings, of_columns, changed, findings].concat();
    result.summary = Finding { window: Some(window.start), ..Finding::summary(&result.findings, passed) };
    if let Some(detail) = &mut result.summary.detail
        && result.findings.iter().all(|finding| finding.cause.is_none())
    {
        for caveat in skew.remarks.iter().chain(&caveats) {
            detail.push(format!("; {caveat}"));
        }
    }
    Ok(())
}

/// Says which rows of a split training set the predictions are compared with.
fn which_rows(set: &DatasetState, parts: Parts) -> Option<String> {
    set.draft.spine.split.as_ref()?;
    let rows = parts.names().map_or("all parts".to_owned(), |names| format!("`{}`", names.join("` and `")));
    Some(format!("the training rows are {rows} of {}@v{}", set.draft.name, set.version))
}

/// Makes a recorded result unknown if the alias has moved since, because it says nothing about the version that has the alias now.
pub(crate) fn discard_if_moved(meta: &Meta, monitor: &Monitor, result: &mut CheckResult) {
    let versions = meta.model_versions(&result.project, &monitor.model);
    let live = versions.iter().find(|model| model.aliases.contains(&monitor.alias)).map(models::title);
    let found_none = result.has(FindingCode::NoVersion);
    // A result that could not be computed names no version either.
    if result.models.first() == live.as_ref() || (result.models.is_empty() && !found_none) {
        return;
    }
    let why = match &live {
        Some(title) => {
            phrase!("{title} got the alias after the last check; run {check} to check it"; check = Action::command_check())
        }
        None => NO_VERSION.into(),
    };
    result.summary = Finding::new("", State::Unknown, why);
    result.since = None;
    result.findings.clear();
    result.models = Vec::from_iter(live);
}

/// Counts a column as [`run`] does. Returns `None` if there is nothing to compare.
pub(crate) async fn distributions(
    node: &Node,
    baselines: &Baselines,
    project: &Name,
    monitor: &Monitor,
    column: &str,
    at: TimestampUs,
) -> Result<Option<Distributions>> {
    let (present, window) = (Present::of(node).await?, Window::before(at, monitor.window));
    let watched = Watched::read(node, project, monitor, (present, at)).await?;
    let Some(Watched { reference: Some(set), log: Some(log), parts, .. }) = watched else { return Ok(None) };
    let compared = Compared { node, baselines, monitor, log: &log, window, present, parts };
    let mut features = compared.baseline(set.clone()).await?.features.clone();
    features.retain(|feature| feature.name == column);
    let served = compared.served(&features, window).await?;
    let Some((aspect, bars)) = served.columns.first().and_then(ServedColumn::bars) else { return Ok(None) };
    Ok(Some(Distributions {
        project: set.draft.project.clone(),
        window: window.start,
        aspect: aspect.as_str(),
        bars,
    }))
}

/// What the version that has the alias now has predicted in its newest windows.
pub(crate) async fn outputs(node: &Node, project: &Name, monitor: &Monitor) -> Result<Outputs> {
    let present = Present::of(node).await?;
    let watched = Watched::read(node, project, monitor, (present, present.now)).await?;
    let Some(Watched { log: Some(log), .. }) = watched else { return Ok(Outputs::default()) };
    outputs::read(node, &log, present, monitor.window).await
}

/// The ids of the predictions that the findings for the window from `start` refer to.
pub(crate) async fn prediction_ids(
    node: &Node,
    project: &Name,
    monitor: &Monitor,
    start: TimestampUs,
    wanted: BTreeSet<LogPosition>,
) -> Result<BTreeMap<LogPosition, String>> {
    let present = Present::of(node).await?;
    // All versions of a model share a log.
    let watched = Watched::read(node, project, monitor, (present, present.now)).await?;
    let Some(Watched { log: Some(log), .. }) = watched else { return Ok(BTreeMap::new()) };
    let window = Window { start, end: TimestampUs(start.0.saturating_add(monitor.window.0)) };
    skew::find_ids(node, &log, present, window, wanted).await
}

impl Watched {
    /// The version that had the alias at a time.
    async fn read(
        node: &Node,
        project: &Name,
        monitor: &Monitor,
        (present, at): (Present, TimestampUs),
    ) -> Result<Option<Self>> {
        let (reader, project, asked) = (node.clone(), project.clone(), monitor.clone());
        let candidates = blocking(move || {
            let meta = reader.meta().read();
            let versions = meta.model_versions(&project, &asked.model);
            let candidates = match at < present.now {
                true => promoted_at(&meta, versions, &asked.alias, at)?,
                false => Vec::from_iter(versions.iter().find(|model| model.aliases.contains(&asked.alias))),
            };
            Ok(candidates.into_iter().cloned().collect::<Vec<_>>())
        })
        .await?;
        let window = Window::before(at, monitor.window);
        let Some(model) = first_with_predictions(node, candidates, present, window).await? else {
            return Ok(None);
        };
        let (node, monitor) = (node.clone(), monitor.clone());
        blocking(move || Ok(Some(Self::of(&node, model, &monitor, at)))).await
    }

    /// Blocks.
    fn of(node: &Node, model: ModelState, monitor: &Monitor, at: TimestampUs) -> Self {
        // The parts are texts on disk, which are read without the lock of the state.
        let sets: Vec<DatasetState> =
            training_sets(&node.meta().read(), &model).into_iter().cloned().collect();
        let mut largest_first: Vec<(&DatasetState, Parts)> =
            sets.iter().rev().map(|set| (set, Parts::trained_on(node, &model, set))).collect();
        largest_first.sort_by_key(|(set, parts)| Reverse(parts.rows(set)));
        let (reference, parts) = largest_first.first().copied().unzip();
        let sets: Vec<&DatasetState> = largest_first.into_iter().map(|(set, _)| set).collect();

        let meta = node.meta().read();
        let created = meta.clock_corrections().time_of(model.created);
        let age = monitor.max_age.map(|most| age(DurationUs(at.0.saturating_sub(created.0).max(0)), most));
        let compared = features_of(&meta, reference.as_slice());
        let join_of = |set: &&DatasetState| Some((services_of(&meta, &[*set]).pop()?, set.draft.mode));
        Self {
            of_other_sets: features_of(&meta, &sets).difference(&compared).cloned().collect(),
            trained: services_of(&meta, &sets),
            joins: sets.iter().filter_map(join_of).collect(),
            reference: reference.cloned(),
            parts: parts.unwrap_or_default(),
            log: Log::of(meta.catalog(), &model),
            findings: Vec::from_iter(age),
            model,
        }
    }
}

/// The first of some versions that has logged a prediction in a window. If none has, it is the first of all.
async fn first_with_predictions(
    node: &Node,
    candidates: Vec<ModelState>,
    present: Present,
    window: Window,
) -> Result<Option<ModelState>> {
    if candidates.len() > 1 {
        for model in &candidates {
            let Some(log) = Log::of(&node.catalog(), model) else { break };
            let predictions = log.open(node, present, window).await?;
            let count = move || {
                let mut rows = 0;
                predictions.read(|logged| {
                    rows += logged.rows.num_rows();
                    Ok(())
                })?;
                Ok(rows)
            };
            if blocking(count).await? > 0 {
                return Ok(Some(model.clone()));
            }
        }
    }
    Ok(candidates.into_iter().next())
}

/// The training sets of a model that were not removed.
fn training_sets<'m>(meta: &'m Meta, model: &ModelState) -> Vec<&'m DatasetState> {
    models::training_sets(meta, model).iter().filter_map(|record| models::dataset(meta, record)).collect()
}

fn services_of(meta: &Meta, sets: &[&DatasetState]) -> Vec<ServiceDefinition> {
    let is_trained = |service: &&ServiceDefinition| {
        let own = (&service.project, &service.name, service.version);
        sets.iter().any(|set| (&set.draft.project, &set.draft.service, set.draft.service_version) == own)
    };
    meta.catalog().every_service().filter(is_trained).cloned().collect()
}

/// If a set defines features as none of a model's services does, returns such a service and a list of those features. Blocks.
pub(crate) fn redefined_in(
    node: &Node,
    set: &DatasetState,
    trained: &[ServiceDefinition],
) -> Option<(ServiceDefinition, String)> {
    let of_set = services_of(&node.meta().read(), &[set]).pop()?;
    let catalog = node.catalog();
    let engine = node.definitions().expression_engine();
    let mut definitions = Definitions::new(Reviewer { catalog: &catalog, engine: &engine }, trained, &[]);
    let (service, features) = definitions.changed_in(&of_set)?;
    Some((service.clone(), features))
}

/// The columns of training sets that a model can read: those of the services, and those that requests send.
fn features_of(meta: &Meta, sets: &[&DatasetState]) -> BTreeSet<String> {
    let services = services_of(meta, sets);
    let sent =
        services.iter().flat_map(ServiceDefinition::request_columns).map(|column| column.name.as_str());
    let joined = sets.iter().flat_map(|set| set.draft.columns.iter().skip(set.draft.spine.columns as usize));
    joined.map(|column| column.name.as_str()).chain(sent).map(str::to_owned).collect()
}

/// The version that had an alias at a past time. Before the first promotion, a backtest or an imported log can be of any version that got
/// the alias later, so these are returned, the last one first.
fn promoted_at<'m>(
    meta: &Meta,
    versions: &'m [ModelState],
    alias: &Name,
    at: TimestampUs,
) -> lineate_node::Result<Vec<&'m ModelState>> {
    let (ledger, mut promotions) = (meta.ledger(), Vec::new());
    for model in versions {
        for edge in ledger.graph().edges(model.record, Direction::Down, At::Newest) {
            if edge.role == Role::Used
                && let Some(Record::Promotion(promotion)) = ledger.record(&edge.target)?
                && promotion.alias == *alias
                && let Some(entry) = ledger.entry(&edge.target)
            {
                promotions.push((entry, model));
            }
        }
    }
    promotions.sort_by_key(|(entry, _)| entry.seq);
    let has_happened = |commit_time: TimestampUs| meta.clock_corrections().time_of(commit_time) <= at;
    let candidates: Vec<_> = match promotions.iter().rfind(|(entry, _)| has_happened(entry.commit_time)) {
        Some(last) => vec![last],
        None => promotions.iter().rev().take(TRIED_VERSIONS).chain(promotions.first()).collect(),
    };
    let mut seen = BTreeSet::new();
    let kept = candidates.into_iter().filter(|(entry, model)| {
        ledger.removed_at(&entry.record).is_none_or(|removed| removed > at) && seen.insert(model.version)
    });
    Ok(kept.map(|(_, model)| *model).collect())
}

fn age(age: DurationUs, most: DurationUs) -> Finding {
    let is_young = age.0 <= most.0;
    let detail = if is_young { String::new() } else { format!("it was registered more than {most} ago") };
    Finding::new("(age)", State::of(is_young), detail).measured(
        "days",
        age.0 as f64 / DAY_US,
        Some(most.0 as f64 / DAY_US),
    )
}

/// Blocks.
fn changed_definitions(
    node: &Node,
    trained: &[ServiceDefinition],
    served: &[ServiceDefinition],
    ignore: &[String],
) -> Vec<Finding> {
    let (catalog, engine) = (node.catalog(), node.definitions().expression_engine());
    let mut definitions = Definitions::new(Reviewer { catalog: &catalog, engine: &engine }, trained, ignore);
    let mut findings: Vec<Finding> =
        served.iter().filter_map(|service| definitions.of_served(service)).collect();
    findings.extend(definitions.of_views());
    findings
}

/// Whether a name is that of a column, or of the view that it is from.
fn names_column(name: &str, column: &str) -> bool {
    column.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with("__"))
}

fn is_ignored(ignore: &[String], column: &str) -> bool {
    ignore.iter().any(|name| names_column(name, column))
}

/// The first few names, and how many more there are.
fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut names = names.into_iter().map(String::as_str);
    let named = names.by_ref().take(NAMED).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
