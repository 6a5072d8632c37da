//! Finds the training sets that late rows would change.
//!
//! A training set is pinned to its snapshot, so rows that arrive later never change it. But they can show that it, and every model that was
//! trained on it, was made from values that were corrected since. For each label whose entity got such rows, the answer with all rows
//! up to the last of them is compared with the value that the training set has.
//!
//! Invariant: a stored feature is named if and only if one of the late rows wins for a label, with another value than the training set has.
//! So it does not matter whether a load before them had the same value. Rows that were withdrawn in the same period count like late ones,
//! because another row wins in their place. An on-demand feature is named if its result differs, and one of its inputs is named, or is
//! hidden and changed by the late rows.
//!
//! The values of a training set follow from its snapshot. They are only read from its files if rows were withdrawn, erased or removed since.
//! Aggregates, targets and keys from features are compared in another way (`joined_again`). `uncompared` finds what the rows may reach otherwise.

mod arrivals;
mod joined_again;
mod late_rows;
mod phase;
mod stored_values;
mod uncompared;

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
    sync::Arc,
};

use arrow::array::RecordBatch;
use lineate_node::{Cancellation, Node, ServicePlan, ViewPlan, WantedRows, api::OnProgress};
use lineate_segment::{
    matcher::{RemainingEvents, SpinePart, Winner, match_runs_in},
    versions::{RowOrder, has_late_changes},
};
use lineate_state::meta::DatasetState;
use lineate_types::{
    ClockCorrections, ErrorKind, Hash, HistoryId, MatchMode, Name, TimestampUs, VersionedName,
    ViewDefinition, ViewId, Withdrawals,
};

pub use self::uncompared::{Uncompared, uncompared};
use self::{
    joined_again::{Cell, JoinedAgain, Joining},
    late_rows::{Changes, LateRows, outside_of},
    phase::Phase,
    stored_values::StoredValues,
};
use crate::{
    Error, Result,
    join::{Copies, KeySets, MissingCopies, visibility_in},
    spine::{StoredSpine, Window},
    targets::{LATER_TIME_COLUMN, TargetPlan},
    threads,
    verify::check_contract,
};

/// Rows of a view that were committed in a period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Corrections {
    /// The project of the view.
    pub project: Name,
    /// The view. The rows of all its versions count.
    pub view: Name,
    /// The rows were committed after this time.
    pub after: TimestampUs,
    /// The greatest commit time of the rows. It was obtained with [`lineate_node::LookupsHandle::lookup_time`], or is before that.
    pub up_to: TimestampUs,
}

/// What corrections would change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recall {
    /// The number of corrections that arrived after the first of the training sets.
    pub rows: u64,
    /// The number of training sets that read the view, and were made before the last correction.
    pub checked: u64,
    /// Those that would change.
    pub changed: Vec<ChangedDataset>,
}

/// A training set that would change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedDataset {
    /// The training set.
    pub dataset: DatasetState,
    /// The number of labels whose values would change.
    pub labels: u64,
    /// For each column that would change, the number of affected labels.
    pub columns: Vec<(String, u64)>,
}

/// A training set that reads the view.
struct Pinned {
    dataset: DatasetState,
    /// Its service, with only the corrected views whose keys and rows are looked up directly.
    plan: ServicePlan,
    /// The other views that the corrections concern, and the on-demand features, if there are any.
    joined_again: Option<JoinedAgain>,
    /// The targets that the corrections concern. Their positions follow the output of the service.
    targets: Vec<(TargetPlan, JoinedAgain)>,
    /// The corrected view versions that only these read.
    read_again: Vec<Arc<ViewDefinition>>,
    /// Its snapshot, or the beginning of the corrections if that is later.
    before: TimestampUs,
    /// How commit times were read when it was made.
    clock_corrections: ClockCorrections,
    /// The withdrawn rows of each view.
    withdrawn: BTreeMap<ViewId, Withdrawals>,
}

/// The values in the files of a training set.
struct StoredColumns<'a> {
    /// For each view of [`Pinned::plan`], unless they follow from its rows.
    direct: Vec<Option<StoredValues<'a>>>,
    joined_again: Vec<StoredValues<'a>>,
    targets: Vec<StoredValues<'a>>,
    on_demand: StoredValues<'a>,
}

/// A label for which a late row wins.
struct LateAnswer {
    /// Its position in its window.
    label: u32,
    /// The row that wins at the snapshot of the training set.
    pinned: Option<Winner>,
    late: Option<Winner>,
}

/// The state for comparing the training sets.
struct Comparison {
    node: Node,
    up_to: TimestampUs,
    late_rows: BTreeMap<HistoryId, LateRows>,
    /// Counts the labels that were compared.
    compared: Phase,
    cancellation: Cancellation,
}

/// Finds which of the given training sets the corrections of a view would change, if they read it without a derived view or a
/// query in between. Nothing is stored or recorded.
///
/// # Errors
/// The corrections concern too many rows, a segment or a spine is damaged, or a training set uses an unsupported version of the contract.
pub async fn recall(
    node: &Node,
    corrections: Corrections,
    datasets: Vec<DatasetState>,
    progress: OnProgress,
) -> Result<Recall> {
    let (recall, refused) = recall_where_possible(node, corrections, datasets, progress).await?;
    refused.into_values().next().map_or(Ok(recall), |why| Err(Error::Invalid(why)))
}

/// Like [`recall`], but goes on if a feature cannot be computed with the corrections, such as one that gets too many groups. Also
/// returns the records of those training sets, each with the reason.
///
/// # Errors
/// The other errors of [`recall`].
pub async fn recall_where_possible(
    node: &Node,
    corrections: Corrections,
    datasets: Vec<DatasetState>,
    progress: OnProgress,
) -> Result<(Recall, BTreeMap<Hash, String>)> {
    let reader = node.clone();
    node.tasks()
        .work(|cancellation| async move { find(reader, corrections, datasets, progress, cancellation).await })
        .await
}

async fn find(
    node: Node,
    corrections: Corrections,
    datasets: Vec<DatasetState>,
    progress: OnProgress,
    cancellation: Cancellation,
) -> Result<(Recall, BTreeMap<Hash, String>)> {
    let mut pinned = Vec::new();
    for dataset in datasets {
        pinned.extend(pin(&node, &corrections, dataset, &progress, &cancellation).await?);
    }
    let Some(first) = pinned.iter().map(|pinned| pinned.before).min() else { return Ok(Default::default()) };
    let mut views: BTreeMap<HistoryId, Vec<ViewPlan>> = BTreeMap::new();
    for plan in pinned.iter().flat_map(|pinned| &pinned.plan.views) {
        views.entry(plan.view.history).or_default().push(plan.clone());
    }
    let period = (first, corrections.up_to);
    let mut counted = BTreeMap::new();
    for view in pinned.iter().flat_map(|pinned| &pinned.read_again) {
        if !views.contains_key(&view.history) && !counted.contains_key(&view.history) {
            let opening = node.reads().open_rows(
                view.clone(),
                corrections.up_to,
                WantedRows::EVERYTHING,
                Arc::default(),
            );
            counted.insert(view.history, Changes::new(&node, view.history, opening.await?, period));
        }
    }
    let mut opened = Vec::new();
    for (history, plans) in views {
        let Some(view) = plans.first().map(|plan| plan.view.clone()) else { continue };
        let rows =
            node.reads().open_rows(view, corrections.up_to, WantedRows::EVERYTHING, Arc::default()).await?;
        opened.push((history, Changes::new(&node, history, rows, period), plans));
    }
    tokio::task::spawn_blocking(move || {
        let mut late_rows = BTreeMap::new();
        for (history, changes, plans) in opened {
            late_rows.insert(history, LateRows::read(&changes, &plans, &progress, &cancellation)?);
        }
        let mut rows = late_rows.values().map(LateRows::count).sum();
        for of_history in counted.values() {
            rows += of_history.entities(&progress, &cancellation)?.1;
        }
        let labels = pinned.iter().map(|pinned| pinned.dataset.draft.rows).sum();
        let compared = Phase::begin(&progress, "comparing labels", labels, "rows");
        let comparison = Comparison { node, up_to: corrections.up_to, late_rows, compared, cancellation };
        let outcomes =
            threads::spread(threads::available(), &pinned, |pinned| match comparison.changes(pinned) {
                Err(Error::Node(lineate_node::Error::Query { kind: ErrorKind::Invalid, why })) => {
                    Ok(Err(why))
                }
                compared => compared.map(Ok),
            })?;
        let (mut changed, mut refused) = (Vec::new(), BTreeMap::new());
        for (pinned, outcome) in pinned.iter().zip(outcomes) {
            match outcome {
                Ok(changes) => changed.extend(changes),
                Err(why) => {
                    refused.insert(
                        pinned.dataset.record,
                        format!("it cannot be computed with these rows: {why}"),
                    );
                }
            }
        }
        Ok((Recall { rows, checked: (pinned.len() - refused.len()) as u64, changed }, refused))
    })
    .await?
}

/// Resolves a training set. Returns `None` if the corrections do not concern it: it reads other views, or was made after them.
async fn pin(
    node: &Node,
    corrections: &Corrections,
    dataset: DatasetState,
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> Result<Option<Pinned>> {
    let draft = &dataset.draft;
    // Of parts, only a sample could be compared. `uncompared` names them, and the sets whose rows were removed.
    if draft.snapshot >= corrections.up_to || !dataset.has_stored_rows() {
        return Ok(None);
    }
    let service = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
    let plan = node.definitions().service_plan(Some(&draft.project), &service)?;
    let is_named =
        |view: &ViewDefinition| view.project == corrections.project && view.name == corrections.view;
    // The view version with the rows of a view of the service, if these are corrected.
    let corrected = |plan: &ViewPlan| match plan.view.aggregates() {
        None => is_named(&plan.view).then(|| plan.view.clone()),
        Some(aggregates) => {
            let events = node.meta().read().catalog().view_by_id(aggregates.events)?.clone();
            (is_named(&events) || is_named(&plan.view)).then(|| Arc::new(events))
        }
    };
    let concerned =
        plan.views.iter().filter(|plan| plan.with_key_sources().any(|read| corrected(read).is_some()));
    let (views, others): (Vec<ViewPlan>, Vec<ViewPlan>) = concerned.cloned().partition(|plan| {
        plan.events.is_none()
            && plan.key_features.is_empty()
            && plan.hidden.is_empty()
            && !has_late_changes(&plan.view, plan.view.revision)
            && RemainingEvents::of(&plan.view).is_none()
    });
    let mut of_targets = TargetPlan::of_spine(node, &draft.spine)?;
    of_targets.retain(|target| target.plan.views.iter().any(|read| corrected(read).is_some()));
    if views.is_empty() && others.is_empty() && of_targets.is_empty() {
        return Ok(None);
    }
    check_contract(&dataset)?;
    let before = draft.snapshot.max(corrections.after);
    let mut read_again: Vec<Arc<ViewDefinition>> =
        others.iter().flat_map(ViewPlan::with_key_sources).filter_map(corrected).collect();
    let period = (before, corrections.up_to);
    let joined_again = match others.is_empty() && plan.on_demand.is_none() {
        true => None,
        false => {
            let (is_corrected, copies) = (|plan: &ViewPlan| corrected(plan).is_some(), Copies::default());
            let joining =
                Joining { time_column: &draft.spine.time_column, mode: draft.mode, copies: &copies };
            Some(
                JoinedAgain::open(node, &dataset, plan.clone(), others, joining, is_corrected, period)
                    .await?,
            )
        }
    };
    let mut targets = Vec::new();
    for target in of_targets {
        let (service, read) = (target.plan.clone(), target.plan.views.clone());
        read_again.extend(read.iter().filter_map(corrected));
        let missing = MissingCopies::of_stored(node, &read)?;
        let copies = missing.make(node, corrections.up_to, progress, cancellation).await?;
        let joining =
            Joining { time_column: LATER_TIME_COLUMN, mode: Some(MatchMode::Event), copies: &copies };
        let again =
            JoinedAgain::open(node, &dataset, service, read, joining, |_: &ViewPlan| true, period).await?;
        targets.push((target, again));
    }
    let plan = ServicePlan {
        service: plan.service.clone(),
        views,
        output: plan.output.clone(),
        hidden: plan.hidden.clone(),
        on_demand: plan.on_demand.clone(),
    };
    let clock_corrections = node.time().clock_corrections().recorded_by(dataset.created);
    let withdrawn =
        plan.views.iter().map(|view| (view.view.id, crate::join::withdrawn(node, view))).collect();
    Ok(Some(Pinned {
        dataset,
        plan,
        joined_again,
        targets,
        read_again,
        before,
        clock_corrections,
        withdrawn,
    }))
}

impl Comparison {
    /// Returns what would change in a training set; `None` if nothing would.
    fn changes(&self, pinned: &Pinned) -> Result<Option<ChangedDataset>> {
        self.node.files().ensure_intact(&pinned.dataset.draft.spine.physical)?;
        let spine =
            StoredSpine::open(self.node.files().blobs().as_ref(), &pinned.dataset.draft.spine.physical)?;
        let (mut labels, mut columns) = (0, BTreeMap::new());
        let (node, dataset, plan) = (&self.node, &pinned.dataset, &pinned.plan);
        let again = pinned.joined_again.iter().flat_map(|again| &again.views);
        let direct =
            plan.views.iter().map(|view| StoredValues::if_rows_are_removed(node, dataset, plan, view));
        let targets = pinned.targets.iter().flat_map(|(target, again)| {
            again.views.iter().map(move |view| StoredValues::of_view(node, dataset, &target.plan, view))
        });
        let mut stored = StoredColumns {
            direct: direct.collect(),
            joined_again: again.map(|view| StoredValues::of_view(node, dataset, plan, view)).collect(),
            targets: targets.collect(),
            on_demand: StoredValues::on_demand(node, dataset, plan),
        };
        for window in spine.windows() {
            self.cancellation.check()?;
            labels += self.changed_labels(pinned, &spine, &window, &mut stored, &mut columns)?;
            let of_views = stored.direct.iter_mut().flatten().chain(&mut stored.joined_again);
            let others = stored.targets.iter_mut().chain([&mut stored.on_demand]);
            of_views.chain(others).for_each(|values| values.end_window(window.len()));
            self.compared.add(window.len());
        }
        if labels == 0 {
            return Ok(None);
        }
        let features = plan.output.fields().iter().map(|field| field.name().clone());
        let names: Vec<String> =
            features.chain(pinned.targets.iter().map(|(target, _)| target.draft.name.to_string())).collect();
        let name = |column: usize| names.get(column).cloned();
        let columns = columns.into_iter().filter_map(|(column, labels)| Some((name(column)?, labels)));
        Ok(Some(ChangedDataset { dataset: pinned.dataset.clone(), labels, columns: columns.collect() }))
    }

    /// Counts the labels of a window whose values change. Also counts them for each column, by its position in the output.
    fn changed_labels(
        &self,
        pinned: &Pinned,
        spine: &StoredSpine,
        window: &Window,
        stored: &mut StoredColumns<'_>,
        columns: &mut BTreeMap<usize, u64>,
    ) -> Result<u64> {
        let time = &pinned.dataset.draft.spine.time_column;
        let keys = KeySets::of(&pinned.plan);
        let labels = spine.read(window, &keys.columns(spine.schema(), time))?;
        let sorted = keys.sort(&labels.collect::<Result<Vec<RecordBatch>>>()?, time)?;
        let mut is_changed = vec![false; window.len()];
        let mut computed: BTreeSet<Cell> = BTreeSet::new();
        let mut changed = |label: usize, column: usize| {
            *columns.entry(column).or_default() += 1;
            // Later positions are those of targets here, and not of hidden features.
            if column < pinned.plan.stored_features() {
                computed.extend(pinned.plan.computed_from(column).map(|column| (label, column)));
            }
            *is_changed.get_mut(label).expect("invariant: labels are in the window") = true;
        };
        let again = pinned
            .joined_again
            .as_ref()
            .map(|again| again.labels(spine, window, time).map(|labels| (again, labels)));
        let again = again.transpose()?;
        if let Some((again, labels)) = &again {
            again.compare(labels, &mut stored.joined_again, &mut changed)?;
        }
        let targets = pinned.targets.iter().zip(&mut stored.targets);
        for (column, ((target, again), stored)) in (pinned.plan.output.fields().len()..).zip(targets) {
            let (later, is_incomplete) = target.later(&again.labels(spine, window, time)?, time)?;
            again.compare(&later, slice::from_mut(stored), |label, _| {
                if !is_incomplete.value(label) {
                    changed(label, column);
                }
            })?;
        }
        for (view, (plan, stored)) in pinned.plan.views.iter().zip(&mut stored.direct).enumerate() {
            let late_rows = self.late_rows.get(&plan.view.history);
            let late_rows = late_rows.expect("invariant: the rows of every view were read");
            let part = sorted.of_view(view).whole();
            for answer in self.late_answers(late_rows, &part, pinned, plan) {
                let label = answer.label;
                for (position, (feature, column)) in
                    plan.features.fields().iter().zip(&plan.columns).enumerate()
                {
                    let value = match stored {
                        Some(stored) => stored.value(label as usize, position)?,
                        None => *late_rows.answer(feature.name(), answer.pinned.as_ref()),
                    };
                    if value != *late_rows.answer(feature.name(), answer.late.as_ref()) {
                        changed(label as usize, *column);
                    }
                }
            }
        }
        if let Some((again, labels)) = &again {
            computed.extend(again.with_late_inputs(labels)?);
            let count = |label: usize, column: usize| {
                *columns.entry(column).or_default() += 1;
                *is_changed.get_mut(label).expect("invariant: labels are in the window") = true;
            };
            again.compare_on_demand(labels, &computed, &mut stored.on_demand, count)?;
        }
        Ok(is_changed.iter().filter(|is_changed| **is_changed).count() as u64)
    }

    /// Returns the labels for which a late row wins, in their order.
    fn late_answers(
        &self,
        late_rows: &LateRows,
        labels: &SpinePart<'_>,
        pinned: &Pinned,
        plan: &ViewPlan,
    ) -> Vec<LateAnswer> {
        let withdrawn = pinned.withdrawn.get(&plan.view.id).cloned().unwrap_or_default();
        let winners = |snapshot| {
            let (mode, withdrawals) =
                (pinned.dataset.draft.mode, outside_of(&withdrawn, (snapshot, self.up_to)));
            let visibility = visibility_in(plan, mode, snapshot, &pinned.clock_corrections, withdrawals);
            match_runs_in(RowOrder::of(&plan.view), late_rows.keys(), labels, &visibility)
        };
        let (before, after) = (winners(pinned.before), winners(self.up_to));
        if before == after {
            return Vec::new();
        }
        let snapshot = pinned.dataset.draft.snapshot;
        let at_snapshot = (snapshot < pinned.before).then(|| winners(snapshot));
        let at_snapshot = at_snapshot.as_ref().unwrap_or(&before);
        let all = before.iter().zip(&after).zip(at_snapshot.iter().zip(labels.rows()));
        let mut answers: Vec<LateAnswer> = all
            .filter(|((before, after), _)| before != after)
            .map(|((_, late), (pinned, label))| LateAnswer { label: *label, pinned: *pinned, late: *late })
            .collect();
        answers.sort_unstable_by_key(|answer| answer.label);
        answers
    }
}
