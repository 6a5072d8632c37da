//! Joins labels that are in memory, for queries, previews and targets. Nothing is stored or recorded, and no rows are sealed.
//!
//! The columns are those that a training set with the same labels and snapshot has. Several threads match and gather, in the same order as
//! for a training set (`schedule`). The calling thread starts them, so on Linux they have its priority.

use std::{
    collections::BTreeMap,
    iter, mem,
    ops::Range,
    slice,
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, RecordBatchOptions},
    compute::concat,
    datatypes::{Schema, SchemaRef},
};
use lineate_intake::SpineIntake;
use lineate_node::{
    HistoryRuns, Node, OnDemandPlan, ServicePlan, TemporaryCopy, ViewPlan, ViewRows, WantedRows,
};
use lineate_segment::{
    matcher::{Spine, Visibility},
    row_bytes::least_row_bytes,
    run::column_bytes,
    segment::ReadCounts,
};
use lineate_types::{BucketRange, DurationUs, EntityKey, HistoryId, MatchMode, TimestampUs, limits};

use super::{
    answers::{Answers, Buffers},
    copies::Copies,
    features,
    key_features::{Matcher, keys_of, sort_by_features},
    labels::{KeySets, SortedLabels, times_of},
    matches::{RunMatches, held_bytes, match_runs, withdrawn},
    memory::{Room, aggregate_bytes},
    schedule::{Schedule, Task},
    swapped_commits::SwappedCommits,
    window::lock,
    workers,
};
use crate::{Result, columns::spine_intake, threads};

/// Bytes of the features that are in memory at the same time, roughly.
const WINDOW_BYTES: usize = 2 * limits::TRAINING_BATCH_BYTES;
/// The fewest and the most labels to join at a time.
const WINDOW_LABELS: (u64, u64) = (1_024, 262_144);
/// The labels of a batch for sorting. Each thread encodes the keys of some batches.
const SORTED_LABELS: usize = 8_192;
/// Why a view and its shares exist.
const VIEW: &str = "invariant: tasks are planned for the views of the service";

/// A service at a snapshot, whose features can be joined with labels.
pub struct LabelJoin {
    plan: Arc<ServicePlan>,
    intake: SpineIntake,
    time_column: String,
    /// Each stored feature with its name and type in storage, by its position in the service.
    features: BTreeMap<usize, SchemaRef>,
    /// The rows of each view.
    rows: Vec<OpenRows>,
    /// For each view, which rows are visible.
    visibility: Vec<Visibility>,
}

/// The rows that a view reads.
#[derive(Clone)]
enum OpenRows {
    Stored(Arc<ViewRows>),
    Copied(Arc<TemporaryCopy>),
    Swapped(Box<Self>, SwappedCommits),
}

/// The state of a view that the threads share.
struct ViewState {
    /// The buckets that each task matches.
    shares: Vec<Range<u16>>,
    /// The positions of its wanted features in the service.
    features: Vec<usize>,
    matches: Mutex<Vec<RunMatches>>,
    /// One reference for each feature that has not begun, so that the last feature frees the answers.
    answers: Mutex<Vec<Arc<Answers>>>,
}

/// Returns the columns of labels that are joined with a service: those of the labels, then the features.
///
/// # Errors
/// The labels lack the time or a key, or a column cannot be converted.
pub fn joined_schema(plan: &ServicePlan, labels: &Schema, time_column: &str) -> Result<SchemaRef> {
    let labels = spine_intake(plan, time_column)?.schema(labels)?;
    Ok(Arc::new(with_features(&labels, plan)))
}

/// Returns how many labels to join at a time.
pub fn labels_at_once(plan: &ServicePlan) -> usize {
    let (fewest, most) = WINDOW_LABELS;
    let labels = WINDOW_BYTES as u64 / least_row_bytes(&plan.output).max(1);
    labels.clamp(fewest, most) as usize
}

fn with_features(labels: &Schema, plan: &ServicePlan) -> Schema {
    Schema::new(labels.fields().iter().chain(plan.output.fields()).cloned().collect::<Vec<_>>())
}

impl LabelJoin {
    /// Opens the rows of a service that were committed up to a time that was obtained with [`lineate_node::LookupsHandle::lookup_time`], or before that. `reads`
    /// counts what is read from segments.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub async fn open(
        node: &Node,
        plan: Arc<ServicePlan>,
        time_column: &str,
        up_to: TimestampUs,
        reads: &Arc<ReadCounts>,
    ) -> Result<Self> {
        Self::open_with(node, plan, time_column, up_to, reads, &Copies::default()).await
    }

    /// Like [`Self::open`], with the copies of events that the store cannot provide.
    pub(crate) async fn open_with(
        node: &Node,
        plan: Arc<ServicePlan>,
        time_column: &str,
        up_to: TimestampUs,
        reads: &Arc<ReadCounts>,
        copies: &Copies,
    ) -> Result<Self> {
        let mut histories: BTreeMap<HistoryId, OpenRows> = BTreeMap::new();
        let mut rows = Vec::new();
        for view in &plan.views {
            let copied = copies.get(view.view.read_history()).map(OpenRows::Copied);
            let known = copied.or(histories.get(&view.view.read_history()).cloned());
            let of_view = match known {
                Some(opened) => opened,
                None => {
                    // Only the runs are used, so aggregates can stand in for their events.
                    let mut read = (*view.view).clone();
                    read.history = read.read_history();
                    let (view, reads) = (Arc::new(read), reads.clone());
                    let opened = node.reads().open_rows(view, up_to, WantedRows::EVERYTHING, reads).await?;
                    OpenRows::Stored(Arc::new(opened))
                }
            };
            histories.insert(view.view.read_history(), of_view.clone());
            rows.push(of_view);
        }
        let visibility = plan.views.iter().map(|view| Visibility {
            mode: view.view.default_mode(),
            default_mode: view.view.default_mode(),
            snapshot: up_to,
            ttl: view.view.ttl,
            corrections: node.time().clock_corrections(),
            withdrawals: withdrawn(node, view).until(up_to),
            late_changes: super::matches::late_changes(node, view),
        });
        Ok(Self {
            intake: spine_intake(&plan, time_column)?,
            time_column: time_column.to_owned(),
            features: features(&plan),
            rows,
            visibility: visibility.collect(),
            plan,
        })
    }

    /// The same join in a mode; `None` means the default of each view.
    pub(crate) fn in_mode(mut self, mode: Option<MatchMode>) -> Self {
        self.visibility.iter_mut().for_each(|view| view.mode = mode.unwrap_or(view.default_mode));
        self
    }

    /// Swaps commit times in the rows of some views. `swaps` has an entry for each view.
    pub(crate) fn swap_commits(&mut self, swaps: impl Iterator<Item = Option<SwappedCommits>>) {
        for (rows, swap) in self.rows.iter_mut().zip(swaps) {
            if let Some(commits) = swap {
                *rows = OpenRows::Swapped(Box::new(rows.clone()), commits);
            }
        }
    }

    /// The same join, with other rows visible. They must have been committed when it was opened.
    pub(crate) fn seeing(&self, visibility: impl Fn(&ViewPlan) -> Visibility) -> Result<Self> {
        // The rule for late changes depends on neither the mode nor the snapshot.
        let of_views = self.plan.views.iter().zip(self.visibility.iter()).map(|(view, before)| Visibility {
            late_changes: before.late_changes.clone(),
            ..visibility(view)
        });
        Ok(Self {
            plan: self.plan.clone(),
            intake: spine_intake(&self.plan, &self.time_column)?,
            time_column: self.time_column.clone(),
            features: self.features.clone(),
            rows: self.rows.clone(),
            visibility: of_views.collect(),
        })
    }

    /// Returns the keys of stored labels in a view, also if they come from features. Each has the number of its label, which can have a
    /// list of them.
    pub(crate) fn keys(
        &self,
        view: &ViewPlan,
        labels: &RecordBatch,
    ) -> Result<Vec<(usize, Option<EntityKey>)>> {
        let (rows, room) = (labels.num_rows(), Room::of(labels.num_rows()));
        match self.keys_in(view, labels, &room) {
            Err(error) if room.needs_halves(&error) => {
                let half = rows / 2;
                let mut keys = self.keys(view, &labels.slice(0, half))?;
                let later = self.keys(view, &labels.slice(half, rows - half))?;
                keys.extend(later.into_iter().map(|(label, key)| (half + label, key)));
                Ok(keys)
            }
            keys => keys,
        }
    }

    /// Like [`Self::keys`], but fails with `ResourceExhausted` if the lists of several labels take too much memory.
    pub(crate) fn keys_if_they_fit(
        &self,
        view: &ViewPlan,
        labels: &RecordBatch,
    ) -> Result<Vec<(usize, Option<EntityKey>)>> {
        self.keys_in(view, labels, &room_for(labels))
    }

    fn keys_in(
        &self,
        view: &ViewPlan,
        labels: &RecordBatch,
        room: &Room,
    ) -> Result<Vec<(usize, Option<EntityKey>)>> {
        let labels = slice::from_ref(labels);
        let sorted = KeySets::of(&self.plan).sort(labels, &self.time_column)?;
        let (keys, lists) = keys_of(view, labels, &sorted, &self.matcher(), room)?;
        Ok(match &lists {
            Some(lists) => lists.owners().zip(keys).collect(),
            None => keys.into_iter().enumerate().collect(),
        })
    }

    /// Joins some labels. `wanted` are positions in [`joined_schema`]. `first_row` is the number of labels before them, for
    /// errors. `take` gets all rows in their order, in one batch or, if the features are large, in several. Blocks.
    ///
    /// # Errors
    /// A label is invalid, a segment is damaged, or `take` fails.
    pub fn join(
        &self,
        labels: &RecordBatch,
        first_row: u64,
        wanted: &[usize],
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        self.join_converted(&self.intake.convert(labels, first_row)?, wanted, take)
    }

    /// Like [`Self::join`], for labels that were converted. `wanted` can also have hidden features, whose positions follow the others.
    pub(crate) fn join_converted(
        &self,
        labels: &RecordBatch,
        wanted: &[usize],
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let (rows, room) = (labels.num_rows(), room_for(labels));
        match self.joined(labels, wanted, &room) {
            Err(error) if room.needs_halves(&error) => {
                let half = rows / 2;
                self.join_converted(&labels.slice(0, half), wanted, take)?;
                self.join_converted(&labels.slice(half, rows - half), wanted, take)
            }
            joined => take(joined?),
        }
    }

    /// Returns all features for the first of some converted labels: for as many as fit into memory, and at least for one. Blocks.
    pub(crate) fn features_of_first(&self, labels: &RecordBatch) -> Result<Vec<ArrayRef>> {
        let (own, room) = (labels.num_columns(), room_for(labels));
        let wanted: Vec<usize> = (own..own + self.plan.output.fields().len()).collect();
        match self.joined(labels, &wanted, &room) {
            Err(error) if room.needs_halves(&error) => {
                self.features_of_first(&labels.slice(0, labels.num_rows() / 2))
            }
            joined => Ok(joined?.columns().to_vec()),
        }
    }

    /// Counts the converted labels that get their values from a row that is older than `age`. The service has one view of rows. Blocks.
    pub(crate) fn count_older_answers(&self, labels: &[RecordBatch], age: DurationUs) -> Result<u64> {
        let plan = self.plan.views.first().expect(VIEW);
        let (rows, visibility) = self.rows.first().zip(self.visibility.first()).expect(VIEW);
        if labels.is_empty() || visibility.ttl.is_some_and(|ttl| ttl <= age) {
            return Ok(0);
        }
        // These are the rows that would expire at that age, less those that have really expired.
        let shortened = Visibility { ttl: Some(age), ..visibility.clone() };
        let sorted = KeySets::of(&self.plan).sort(labels, &self.time_column)?;
        let mut older = 0;
        for buckets in shares(sorted.of_view(0)) {
            let runs = rows.runs_in(&buckets)?;
            let part = sorted.of_view(0).buckets(buckets);
            older += match_runs(plan, &runs, &part, &shortened)?.1.expired;
            if visibility.ttl.is_some() {
                older -= match_runs(plan, &runs, &part, visibility)?.1.expired;
            }
        }
        Ok(older)
    }

    /// A time after which no view has an event time: [`TimestampUs::MIN`] if they have no rows.
    pub(crate) fn last_event_time(&self) -> Result<TimestampUs> {
        let mut last = TimestampUs::MIN;
        for rows in &self.rows {
            for run in rows.runs_in(&(0..limits::BUCKETS))? {
                last = match run.event_times() {
                    Some(times) => last.max(times.max),
                    // A preview also reads the rows in memory, whose range is not stored.
                    None => run.keys()?.times().event.iter().copied().map(TimestampUs).fold(last, Ord::max),
                };
            }
        }
        Ok(last)
    }

    fn joined(&self, labels: &RecordBatch, wanted: &[usize], room: &Room) -> Result<RecordBatch> {
        let own = labels.num_columns();
        let mut columns: BTreeMap<usize, ArrayRef> = labels.columns().iter().cloned().enumerate().collect();
        let first_computed = own + self.plan.stored_features();
        let is_computed =
            |column: &usize| (first_computed..own + self.plan.output.fields().len()).contains(column);
        let computed = self.plan.on_demand.as_ref().filter(|_| wanted.iter().any(is_computed));
        let is_wanted = |feature: usize| {
            wanted.contains(&(own + feature)) || computed.is_some_and(|on_demand| on_demand.uses(feature))
        };
        if wanted.iter().any(|column| *column >= own) {
            let stored = self.stored(labels, is_wanted, room)?;
            columns.extend(stored.into_iter().map(|(feature, values)| (own + feature, values)));
        }
        if let Some(on_demand) = computed {
            let request =
                on_demand.request.iter().filter_map(|(name, _)| labels.column_by_name(name.as_str()));
            let mut request: Vec<ArrayRef> = request.cloned().collect();
            if on_demand.uses_time() {
                request.push(OnDemandPlan::times(times_of(slice::from_ref(labels), &self.time_column)?));
            }
            let stored =
                on_demand.features.iter().filter_map(|feature| columns.get(&(own + feature)).cloned());
            let stored: Vec<ArrayRef> = stored.collect();
            let values = compute(on_demand, &request, &stored, labels.num_rows(), room)?;
            columns.extend((first_computed..).zip(values));
        }
        let fields =
            labels.schema_ref().fields().iter().chain(self.plan.output.fields()).chain(&self.plan.hidden);
        let schema = Schema::new(fields.cloned().collect::<Vec<_>>()).project(wanted)?;
        let columns = wanted.iter().filter_map(|column| columns.get(column).cloned()).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(labels.num_rows()));
        Ok(RecordBatch::try_new_with_options(Arc::new(schema), columns, &options)?)
    }

    /// Returns the wanted stored features for some labels, each with its position in the service, in any order.
    fn stored(
        &self,
        labels: &RecordBatch,
        is_wanted: impl Fn(usize) -> bool,
        room: &Room,
    ) -> Result<Vec<(usize, ArrayRef)>> {
        self.check_room_for_aggregates(labels.num_rows(), room)?;
        let sorted = self.sort(labels, room)?;
        let views = self.plan.views.iter().enumerate().map(|(view, plan)| ViewState {
            shares: shares(sorted.of_view(view)),
            features: plan.positions().filter(|feature| is_wanted(*feature)).collect(),
            matches: Mutex::default(),
            answers: Mutex::default(),
        });
        let views: Vec<ViewState> = views.collect();
        let (buffers, gathered) = (Buffers::default(), Mutex::new(Vec::new()));
        let work = |task: Task| -> Result<()> {
            let state = task.view().and_then(|view| views.get(view)).expect(VIEW);
            match task {
                Task::Match { view, share } => {
                    let buckets = state.shares.get(share).expect(VIEW);
                    let plan = self.plan.views.get(view).expect(VIEW);
                    let matches = match sorted.take_swept(view) {
                        Some(matches) => matches,
                        None => self.matches(view, plan, sorted.of_view(view), buckets)?,
                    };
                    room.take(held_bytes(&matches))?;
                    lock(&state.matches).extend(matches);
                }
                Task::Place { view } => {
                    let matches = mem::take(&mut *lock(&state.matches));
                    let answers =
                        Arc::new(Answers::with_lists(matches, labels.num_rows(), sorted.lists(view)));
                    *lock(&state.answers) = vec![answers; state.features.len()];
                }
                Task::Column { column, .. } => {
                    let answers = lock(&state.answers).pop();
                    let answers = answers.expect("invariant: features follow when a view is placed");
                    let values = self.gather(&answers, column, &buffers, room)?;
                    lock(&gathered).push((column, values));
                }
                Task::Write { .. } => {}
            }
            Ok(())
        };
        // A view without wanted features is not matched.
        let schedule = Schedule::new(views.iter().map(|view| (view.shares.len(), view.features.clone())));
        workers::run(threads::available().min(schedule.tasks()), schedule, work, |_| Ok(()))?;
        Ok(gathered.into_inner().unwrap_or_else(PoisonError::into_inner))
    }

    /// Fails before aggregates are computed if they will probably not fit, because lists can be much larger than their labels.
    fn check_room_for_aggregates(&self, labels: usize, room: &Room) -> Result<()> {
        let mut label_bytes = 0;
        for (plan, rows) in self.plan.views.iter().zip(&self.rows) {
            let runs = rows.runs_in(&(0..limits::BUCKETS))?;
            label_bytes +=
                runs.iter().map(|run| aggregate_bytes(plan, run.as_ref())).max().unwrap_or(0) as usize;
        }
        let bytes = labels.saturating_mul(label_bytes);
        room.take(bytes).map(|()| room.release(bytes))
    }

    fn sort(&self, labels: &RecordBatch, room: &Room) -> Result<SortedLabels> {
        let rows = labels.num_rows();
        let starts = (0..rows).step_by(SORTED_LABELS);
        let batches = starts.map(|start| labels.slice(start, SORTED_LABELS.min(rows - start)));
        let batches: Vec<RecordBatch> = batches.collect();
        let mut sorted = KeySets::of(&self.plan).sort(&batches, &self.time_column)?;
        sort_by_features(&self.plan, &batches, &self.time_column, &mut sorted, &self.matcher(), room)?;
        Ok(sorted)
    }

    fn matcher(&self) -> impl Matcher {
        |view: usize, plan: &ViewPlan, labels: &Spine, range: BucketRange| {
            self.matches(view, plan, labels, &range.buckets())
        }
    }

    /// Finds the rows of a view that answer the labels in a range of buckets.
    fn matches(
        &self,
        view: usize,
        plan: &ViewPlan,
        labels: &Spine,
        buckets: &Range<u16>,
    ) -> Result<Vec<RunMatches>> {
        let (rows, visibility) = self.rows.get(view).zip(self.visibility.get(view)).expect(VIEW);
        Ok(match_runs(plan, &rows.runs_in(buckets)?, &labels.buckets(buckets.clone()), visibility)?.0)
    }

    /// Gathers a feature for all labels.
    fn gather(&self, answers: &Answers, feature: usize, buffers: &Buffers, room: &Room) -> Result<ArrayRef> {
        let feature = self.features.get(&feature).expect("invariant: a view has features of its service");
        answers.column(feature, buffers, room)
    }
}

impl OpenRows {
    fn runs_in(&self, buckets: &Range<u16>) -> Result<HistoryRuns> {
        match self {
            Self::Stored(rows) => Ok(rows.runs_in(buckets)),
            Self::Swapped(rows, commits) => Ok(commits.in_runs(rows.runs_in(buckets)?)),
            Self::Copied(copy) => Ok(copy.runs_in(buckets)?),
        }
    }
}

/// The memory for the features of some labels. A single label always fits.
fn room_for(labels: &RecordBatch) -> Room {
    Room::up_to(if labels.num_rows() > 1 { WINDOW_BYTES } else { usize::MAX })
}

/// Splits the buckets for matching. The keys and times of a share are in memory. If there are few keys, each is looked up.
fn shares(labels: &Spine) -> Vec<Range<u16>> {
    match labels.keys().len() <= limits::LOAD_KEYS {
        true => iter::once(0..limits::BUCKETS).collect(),
        false => BucketRange::all().map(BucketRange::buckets).collect(),
    }
}

/// Computes the on-demand features of some labels. Their values can be much larger than their inputs, so they are counted after each step.
fn compute(
    on_demand: &OnDemandPlan,
    request: &[ArrayRef],
    stored: &[ArrayRef],
    rows: usize,
    room: &Room,
) -> Result<Vec<ArrayRef>> {
    let mut columns: Vec<Vec<ArrayRef>> = vec![Vec::new(); on_demand.columns.len()];
    // Run one step even without rows, so that each column has a part.
    for start in (0..rows.max(1)).step_by(OnDemandPlan::ROWS_AT_ONCE) {
        let step = OnDemandPlan::ROWS_AT_ONCE.min(rows - start);
        let part = |inputs: &[ArrayRef]| -> Vec<ArrayRef> {
            inputs.iter().map(|column| column.slice(start, step)).collect()
        };
        let values = on_demand.compute(&part(request), &part(stored), step)?;
        room.take(values.iter().map(column_bytes).sum())?;
        columns.iter_mut().zip(values).for_each(|(parts, values)| parts.push(values));
    }
    let joined = |parts: &Vec<ArrayRef>| -> Result<ArrayRef> {
        let parts: Vec<&dyn Array> = parts.iter().map(AsRef::as_ref).collect();
        Ok(concat(&parts)?)
    };
    columns.iter().map(joined).collect()
}
