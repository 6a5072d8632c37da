//! Stops a mirror before it commits a reading that exceeds its `max_drift` (`docs/reference/mirrors.md#drift`).
//!
//! The stop stores the statistics that it shows. An acceptance allows these for the next reading, and any commit forgets both.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_ledger::graph::grouped;
use lineate_node::{
    Node, Result,
    api::{KeyTest, OnProgress, ValueDrift},
    impact::{self, Origin},
    sources::write::SourceRows,
};
use lineate_replica::Cancellation;
use lineate_state::{
    Refusal,
    catalog::sources,
    command::{DriftState, DriftStatistic, SourceMode, SourcePosition, SourceStep},
    meta::{ModelState, StoredSource},
};
use lineate_types::{Action, EntityKey, Name, Phrase, TimestampUs, ViewDefinition, phrase};
use serde_json::{Map, Value};
use tokio::task::spawn_blocking;

use super::{SourceWriter, table_keys::TableKeys};

/// A view with fewer keys moves far by chance.
const LEAST_KEYS: u64 = 100;
/// The table goes on changing until an accepted reading, so a statistic may then be greater by so many millionths.
const ACCEPTED_MARGIN: u32 = 50_000;
/// The most statistics that a message lists, and the most models that it names for each.
const LISTED_STATISTICS: usize = 50;
const NAMED_MODELS: usize = 3;
/// A message with up to so many statistics fits into an error and an alert.
const UNCUT_STATISTICS: usize = 5;

/// A statistic above the limit.
#[derive(Default)]
struct Excess {
    /// In millionths.
    value: u32,
    /// What would happen, in words.
    effect: String,
    /// The live models that would notice.
    models: BTreeSet<String>,
}

type Excesses = BTreeMap<DriftStatistic, Excess>;

impl SourceWriter<'_> {
    /// Lets a step go on if its rows are within `max_drift` or accepted. It has `table_keys` if the rows come from the whole table, which
    /// was read under new conditions.
    ///
    /// # Errors
    /// [`Refusal::PositionChanged`] if it has stopped the source instead. Otherwise those of a load.
    pub(super) async fn check_drift(
        &mut self,
        rows: &SourceRows,
        table_keys: Option<TableKeys>,
        step: &mut SourceStep,
    ) -> Result<()> {
        let StoredSource { project, source, .. } = &self.stored;
        let remembered = self.remembered_drift();
        let has_new_conditions = remembered.as_ref().is_some_and(|state| state.has_new_conditions);
        step.drift = (remembered.as_ref()).map(|_| DriftState {
            has_new_conditions: has_new_conditions && table_keys.is_none() && source.max_drift.is_some(),
            ..DriftState::default()
        });
        let Some(limit) = source.max_drift.filter(|_| self.stored_position().is_some()) else {
            return Ok(());
        };

        // Other conditions are meant to add and remove keys, but not to change the keys that stay.
        let measured = self.measure_drift(rows, table_keys).await?;
        let (node, of_versions) = (self.node.clone(), measured.clone());
        let excesses = spawn_blocking(move || find_excesses(&node, &of_versions, limit)).await?;
        let accepted = remembered.map(|state| state.accepted).unwrap_or_default();
        let is_accepted = |(statistic, excess): &(DriftStatistic, Excess)| {
            accepted.get(statistic).is_some_and(|shown| excess.value <= shown + ACCEPTED_MARGIN)
        };
        let mut excesses: Vec<(DriftStatistic, Excess)> = excesses.into_iter().collect();
        if excesses.iter().all(is_accepted) {
            return Ok(());
        }

        // The next acceptance covers what this message lists, and what the last one has covered.
        excesses.sort_by_key(|one| {
            (is_accepted(one), one.0 != DriftStatistic::DeletedKeys, Reverse(one.1.value))
        });
        let why = explain(&source.view, limit, &excesses, &self.expiry(&measured));
        tracing::error!(%project, view = %source.view, why = why.as_str(), "a source has stopped");
        let mode = SourceMode::stopped(&why, self.node.meta().read().level());
        let covered =
            excesses.iter().enumerate().filter(|(place, one)| *place < LISTED_STATISTICS || is_accepted(one));
        let shown = covered.map(|(_, (statistic, excess))| (statistic.clone(), excess.value)).collect();
        let stop = SourceStep {
            mode: Some(mode),
            drift: Some(DriftState { has_new_conditions, shown, accepted: BTreeMap::new() }),
            complete_until: step.complete_until,
            ..SourceStep::default()
        };
        self.step(stop).await?;
        Err(Refusal::PositionChanged.into())
    }

    /// What the last step has stored for `max_drift`.
    pub(super) fn remembered_drift(&self) -> Option<DriftState> {
        let StoredSource { project, source, .. } = &self.stored;
        self.node.meta().read().source(project, &source.view).and_then(|now| now.drift.clone())
    }

    /// Has the task of a table compare it as a whole, even if it is unchanged.
    ///
    /// # Errors
    /// This writer is outdated, or this node does not lead.
    pub(crate) async fn request_comparison(&mut self) -> Result<()> {
        // Any step makes the task begin again, and only the reader of a Delta table would then read nothing.
        let is_delta = matches!(self.stored.source.origin, sources::Origin::Delta { .. });
        let position = self.stored.position.clone().filter(|_| is_delta).and_then(|position| {
            let mut fields: Map<String, Value> = serde_json::from_str(&position.state).ok()?;
            fields.insert("reread".to_owned(), Value::Bool(true));
            Some(SourcePosition { state: Value::Object(fields).to_string(), ..position })
        });
        self.step(SourceStep { position, ..SourceStep::default() }).await
    }

    /// Leaves out the versions that have too few keys.
    async fn measure_drift(
        &self,
        rows: &SourceRows,
        table_keys: Option<TableKeys>,
    ) -> Result<Vec<(ViewDefinition, ValueDrift)>> {
        let is_in_table =
            table_keys.map(|keys| Arc::new(move |key: &EntityKey| keys.may_have(key)) as Arc<KeyTest>);
        let newest = &self.targets.newest;
        let listed = self.node.tasks().list_work("load", Some(newest.project.clone()), newest.to_string());
        let progress: OnProgress = listed.following(Arc::new(|_| ()));
        let (node, rows, targets) = (self.node.clone(), rows.clone(), self.targets.clone());
        let measuring = move |cancellation: Cancellation| async move {
            let (replica, notices) = (node.replica(), node.writes().notices());
            rows.drift(replica, notices, &targets.receivers, is_in_table, &progress, &cancellation).await
        };
        let mut measured = self.node.tasks().work(measuring).await?;
        measured.retain(|(_, drift)| drift.view_keys >= LEAST_KEYS);
        Ok(measured)
    }

    /// Says when lookups lose the values that they return now, if the source stays stopped.
    fn expiry(&self, measured: &[(ViewDefinition, ValueDrift)]) -> String {
        let now = self.node.time().now();
        let meta = self.node.meta().read();
        let (mut ends, mut has_served_rows) = (Vec::new(), false);
        for (view, drift) in measured {
            let Some(event_times) = drift.served_event_times else { continue };
            has_served_rows = true;
            let lifetimes = meta.catalog().views_in(view.history).map(|version| version.ttl);
            for lifetime in lifetimes.chain([meta.catalog().kept_for(view.history)]).flatten() {
                ends.push(
                    [event_times.min, event_times.max].map(|time| time.saturating_add(lifetime).max(now)),
                );
            }
        }
        let in_seconds = |time: &TimestampUs| {
            TimestampUs(time.0 - time.0.rem_euclid(1_000_000)).to_string().replace(".000000Z", "Z")
        };
        match ends.iter().min().map(|first_version| first_version.each_ref().map(in_seconds)) {
            None if has_served_rows => "lookups keep the earlier values".to_owned(),
            None => "the earlier values have expired".to_owned(),
            Some([first, last]) if first == last => {
                format!("lookups keep the earlier values until these expire at {first}")
            }
            Some([first, last]) => {
                format!("lookups keep the earlier values until these expire between {first} and {last}")
            }
        }
    }
}

/// The step of a source that resumes after a stop for drift, with the description of what it accepts. `None` after any other stop.
pub(crate) fn resumption(stored: &StoredSource, accepts: bool) -> Option<(SourceStep, Option<String>)> {
    let state = stored.drift.as_ref().filter(|_| stored.has_stopped_for_drift())?;
    let accepted = if accepts { state.shown.clone() } else { BTreeMap::new() };
    let describe = |(statistic, value): (&DriftStatistic, &u32)| match statistic {
        DriftStatistic::DeletedKeys => format!("delete {} of the keys", percent(*value)),
        DriftStatistic::Distance(name) => format!("move `{name}` by a distance of {}", share(*value)),
        DriftStatistic::Missing(name) => {
            format!("change the share of missing values in `{name}` by {}", share(*value))
        }
    };
    let allowed = listed(accepted.iter().map(describe).collect(), LISTED_STATISTICS, ", ");
    let step = SourceStep {
        expected: Some(stored.number),
        mode: Some(SourceMode::Running),
        drift: Some(DriftState {
            has_new_conditions: state.has_new_conditions,
            shown: BTreeMap::new(),
            accepted,
        }),
        ..SourceStep::default()
    };
    Some((step, accepts.then(|| format!("the next reading may {allowed}"))))
}

/// The statistics of all versions that are above a limit. Those of a feature only count if a live model reads it. Blocks.
fn find_excesses(node: &Node, measured: &[(ViewDefinition, ValueDrift)], limit: u32) -> Excesses {
    let live: Vec<ModelState> =
        node.meta().read().models().filter(|model| !model.aliases.is_empty()).cloned().collect();
    let above_limit = |value: Option<u32>| value.filter(|value| *value > limit);
    let mut excesses = Excesses::new();
    let mut note = |statistic: DriftStatistic, value: u32, effect: String, models: BTreeSet<String>| {
        let excess = excesses.entry(statistic).or_default();
        if value > excess.value {
            (excess.value, excess.effect) = (value, effect);
        }
        excess.models.extend(models);
    };
    for (view, drift) in measured {
        if let Some(value) = above_limit(Some(drift.deleted_share())) {
            let effect =
                format!("it would delete {} of {} keys", grouped(drift.deleted_keys), grouped(drift.keys));
            note(DriftStatistic::DeletedKeys, value, effect, readers(node, &live, view, None));
        }
        for feature in &drift.features {
            let (name, distance, missing) =
                (&feature.name, above_limit(feature.distance), above_limit(feature.missing));
            let is_above = distance.or(missing).is_some();
            let models = if is_above { readers(node, &live, view, Some(name)) } else { BTreeSet::new() };
            if let Some(value) = distance.filter(|_| !models.is_empty()) {
                let effect = format!("`{name}` would move by a distance of {}", share(value));
                note(DriftStatistic::Distance(name.clone()), value, effect, models.clone());
            }
            if let Some(value) = missing.filter(|_| !models.is_empty()) {
                let effect =
                    format!("the share of missing values in `{name}` would change by {}", share(value));
                note(DriftStatistic::Missing(name.clone()), value, effect, models);
            }
        }
    }
    excesses
}

/// The live models that may depend on a view or on one of its features. Those of other projects stay unnamed, because all readers of
/// this project see the message. Blocks.
fn readers(
    node: &Node,
    live: &[ModelState],
    view: &ViewDefinition,
    feature: Option<&Name>,
) -> BTreeSet<String> {
    if live.is_empty() {
        return BTreeSet::new();
    }
    // A model can read a feature under the name that it has in an earlier version.
    let names: BTreeSet<Option<Name>> = match feature.and_then(|name| view.feature(name.as_str())) {
        None => BTreeSet::from([None]),
        Some((_, feature)) => {
            let meta = node.meta().read();
            let features = meta.catalog().views_in(view.history).flat_map(|version| &version.features);
            features
                .filter(|other| other.column == feature.column)
                .map(|other| Some(other.name.clone()))
                .collect()
        }
    };
    let walk =
        |name: &Option<Name>| impact::downstream(node.meta(), Origin::View { view, feature: name.as_ref() });
    let impacts: Vec<_> = names.iter().map(walk).collect();
    let title = |model: &ModelState| match model.aliases.iter().next() {
        Some(alias) if model.draft.project == view.project => format!("{}@{alias}", model.draft.name),
        _ => "a model of another project".to_owned(),
    };
    live.iter()
        .filter(|model| impacts.iter().any(|impact| impact.may_affect(&model.record)))
        .map(title)
        .collect()
}

/// The message of a stop. It is stored and sent in alerts, so it has counts and names, but no values.
fn explain(view: &Name, limit: u32, excesses: &[(DriftStatistic, Excess)], expiry: &str) -> Phrase {
    let describe = |(_, Excess { effect, models, .. }): &(DriftStatistic, Excess)| {
        if models.is_empty() {
            return effect.clone();
        }
        format!("{effect}, which would hit {}", listed(models.iter().cloned().collect(), NAMED_MODELS, ", "))
    };
    // An error can cut the middle of a long message.
    let pointer = if excesses.len() > UNCUT_STATISTICS {
        phrase!("; {status} shows the whole list"; status = Action::show_source(view))
    } else {
        Phrase::default()
    };
    phrase!(
        "nothing of this reading was written, because it exceeds `max_drift: {}`; {expiry}; {}{pointer}; repair the table and run \
         {resume}, or, if the table is right, {accept}",
        f64::from(limit) / 1e6,
        listed(excesses.iter().map(describe).collect(), LISTED_STATISTICS, "; ");
        pointer = pointer,
        resume = Action::resume_source(view),
        accept = Action::accept_gap(view)
    )
}

/// Joins the first of some items, and counts the others.
fn listed(mut items: Vec<String>, most: usize, separator: &str) -> String {
    if items.len() > most {
        let others = items.len() - most;
        items.truncate(most);
        items.push(format!("and {others} more"));
    }
    items.join(separator)
}

/// Millionths with two decimals, rounded up, so that a statistic above its limit never looks equal to it.
fn share(millionths: u32) -> String {
    format!("{:.2}", f64::from(millionths.div_ceil(10_000)) / 100.0)
}

fn percent(millionths: u32) -> String {
    format!("{} %", millionths.div_ceil(10_000))
}
