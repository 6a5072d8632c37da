//! Joins one window: matches the labels with every view, gathers the features column by column, and writes them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, UInt32Array},
    compute::{concat, take},
};
use lineate_node::{OnDemandInput, OnDemandPlan};
use lineate_segment::{logical_hash::ColumnHasher, run::column_bytes};
use lineate_types::{BucketRange, BucketRanges};

use super::{
    Join,
    answers::{Answers, Buffers},
    elsewhere::{Received, match_elsewhere, ranges_elsewhere},
    labels::{SortedLabels, times_of},
    matches::{Found, RunMatches, held_bytes, match_range},
    memory::{Room, early_features},
    parts::{Parts, next_rows},
    schedule::{Schedule, Task},
    workers,
};
use crate::{
    Result,
    files::{EncodedColumn, OutputFiles, RowGroup, SlicedEncoder},
    spine::Window,
    threads,
};

/// The rows of a feature that are put in the order of the labels at a time.
const REORDERED_ROWS: usize = 8_192;

/// A window that was joined.
pub(super) struct Joined {
    /// For each column, the hash of its values up to the end of the window. `None` if the column is not hashed.
    pub(super) hashers: Vec<Option<ColumnHasher>>,
    /// For each view, how many labels it answers.
    pub(super) found: Vec<Found>,
}

/// The features of some labels, in memory.
pub(super) struct Features {
    /// The consecutive parts of each feature of the output.
    pub(super) columns: Vec<Vec<ArrayRef>>,
    /// For each view, how many labels it answers.
    pub(super) found: Vec<Found>,
}

/// The state that the threads share.
struct WindowJoin<'j> {
    join: &'j Join<'j>,
    window: &'j Window,
    /// If present, only these labels of the window are joined, and their features are kept.
    slice: Option<&'j RecordBatch>,
    labels: SortedLabels,
    views: Vec<ViewState>,
    columns: Vec<Mutex<ColumnState>>,
    /// The values of the stored features that on-demand features are computed from, by their positions in the service.
    inputs: BTreeMap<usize, Mutex<Vec<ArrayRef>>>,
    /// The rows of its row groups. `None` if the window is only hashed.
    group_rows: Option<usize>,
    buffers: Buffers,
    /// For features that are joined before anything is written.
    early_room: Room,
    later_room: Room,
}

struct ViewState {
    /// The view whose tasks find its rows and gather its features: itself, or an earlier alias with the same rows.
    joined_by: usize,
    shares: Vec<Share>,
    /// For each of its features, whether that is joined before anything is written.
    early_features: Vec<bool>,
    matches: Mutex<Vec<RunMatches>>,
    found: Mutex<Found>,
    /// Kept until all features of a phase are gathered.
    answers: Mutex<Option<Arc<Answers>>>,
    features_left: AtomicUsize,
    /// Bytes of rows that other nodes returned, or that were computed from events.
    received: AtomicUsize,
}

/// The labels that one task of the schedule matches.
#[derive(Clone, Copy)]
enum Share {
    Here(BucketRange),
    /// Other nodes match these ranges, all at the same time.
    Elsewhere(BucketRanges),
}

struct ColumnState {
    hasher: Option<ColumnHasher>,
    /// For each row group.
    encoded: Option<Vec<EncodedColumn>>,
    /// The values for a slice.
    kept: Vec<ArrayRef>,
}

/// A column that is being hashed and encoded.
struct ColumnOutput<'r> {
    hasher: Option<ColumnHasher>,
    encoder: Option<SlicedEncoder>,
    encoded_bytes: usize,
    kept: Option<Vec<ArrayRef>>,
    room: &'r Room,
}

/// Joins a window. `hashers` have the values of the columns before the window. Writes the columns to `files`, if they are given. Calls
/// `report` with the share of the tasks that are finished.
///
/// Returns `None` if the features take too much memory. Nothing was written then.
///
/// # Errors
/// A segment or the spine is damaged, the table cannot be written, or `report` failed.
pub(super) fn join_window(
    join: &Join<'_>,
    window: &Window,
    labels: SortedLabels,
    hashers: &[Option<ColumnHasher>],
    files: Option<&mut OutputFiles<'_>>,
    report: impl Fn(f64) -> Result<()>,
) -> Result<Option<Joined>> {
    let views = view_states(join, &labels);
    let group_rows = files.as_ref().map(|files| files.group_rows(window.len()));
    let state = WindowJoin { labels, views, group_rows, ..without_views(join, window, hashers) };
    run_tasks(&state, files, report)
}

/// Returns the features for a slice of the labels of a window, or `None` if they do not fit beside `kept_bytes`.
///
/// # Errors
/// A segment is damaged, or `report` failed.
pub(super) fn join_slice(
    join: &Join<'_>,
    window: &Window,
    slice: &RecordBatch,
    labels: SortedLabels,
    kept_bytes: usize,
    report: impl Fn(f64) -> Result<()>,
) -> Result<Option<Features>> {
    let views = view_states(join, &labels);
    let early_room = Room::beside(slice.num_rows(), kept_bytes);
    let hashers: Vec<Option<ColumnHasher>> = vec![None; join.schema.fields().len()];
    let state =
        WindowJoin { slice: Some(slice), labels, views, early_room, ..without_views(join, window, &hashers) };
    let Some(Joined { found, .. }) = run_tasks(&state, None, report)? else { return Ok(None) };
    let features = state.columns.iter().skip(join.spine_columns());
    let columns = features.map(|column| std::mem::take(&mut lock(column).kept)).collect();
    Ok(Some(Features { columns, found }))
}

/// Hashes and writes a window whose features are known. `places` has the row of `features` for each label.
///
/// # Errors
/// The spine is damaged, or the table cannot be written.
pub(super) fn write_features(
    join: &Join<'_>,
    window: &Window,
    features: Features,
    places: &[u32],
    hashers: &[Option<ColumnHasher>],
    files: Option<&mut OutputFiles<'_>>,
) -> Result<Joined> {
    let group_rows = files.as_ref().map(|files| files.group_rows(window.len()));
    let state = WindowJoin { group_rows, ..without_views(join, window, hashers) };
    for (column, hasher) in hashers.iter().enumerate().take(join.spine_columns()) {
        if hasher.is_some() {
            state.hash_labels(column)?;
        }
    }
    for (column, parts) in (join.spine_columns()..).zip(features.columns) {
        let arrays: Vec<&dyn Array> = parts.iter().map(AsRef::as_ref).collect();
        let values = concat(&arrays)?;
        let mut output = state.begin(column, &state.later_room);
        for rows in places.chunks(REORDERED_ROWS) {
            output.add(&take(values.as_ref(), &UInt32Array::from(rows.to_vec()), None)?)?;
        }
        *state.column(column) = output.finish()?;
    }
    if let Some(files) = files {
        let groups = Mutex::new(files.row_groups(window.len())?);
        (0..state.columns.len()).try_for_each(|column| state.write(column, Some(&groups)))?;
        let groups = groups.into_inner().unwrap_or_else(PoisonError::into_inner);
        groups.into_iter().try_for_each(RowGroup::finish)?;
    }
    let hashers = state.columns.iter().map(|column| lock(column).hasher.take()).collect();
    Ok(Joined { hashers, found: features.found })
}

/// The state for a whole window that has no views to match, and is not written.
fn without_views<'j>(
    join: &'j Join<'j>,
    window: &'j Window,
    hashers: &[Option<ColumnHasher>],
) -> WindowJoin<'j> {
    let columns = hashers
        .iter()
        .map(|hasher| Mutex::new(ColumnState { hasher: hasher.clone(), encoded: None, kept: Vec::new() }));
    let inputs = join.worker.plan.on_demand.iter().flat_map(|on_demand| &on_demand.features);
    WindowJoin {
        join,
        window,
        slice: None,
        labels: SortedLabels::default(),
        views: Vec::new(),
        columns: columns.collect(),
        inputs: inputs.map(|feature| (*feature, Mutex::default())).collect(),
        group_rows: None,
        buffers: Buffers::default(),
        early_room: Room::of(window.len()),
        later_room: Room::of_fixed_size(),
    }
}

/// Runs all tasks of a window or slice. Returns `None` if the features take too much memory.
fn run_tasks(
    state: &WindowJoin<'_>,
    files: Option<&mut OutputFiles<'_>>,
    report: impl Fn(f64) -> Result<()>,
) -> Result<Option<Joined>> {
    let (early, on_demand, later) = (state.schedule(true), state.on_demand(), state.schedule(false));
    let (of_early, before_later) = (early.tasks(), early.tasks() + on_demand.tasks());
    let all = before_later + later.tasks();
    let on_done = |done: usize| report(done as f64 / all as f64);
    let threads = threads::available();
    state.begin_phase(true);
    let work = |task| state.work(task, &state.early_room, None);
    let early = workers::run(threads, early, work, on_done);
    let early = early.and_then(|()| match before_later > of_early {
        true => workers::run(threads, on_demand, work, |done| on_done(of_early + done)),
        false => Ok(()),
    });
    match early {
        Err(error) if state.early_room.needs_halves(&error) => return Ok(None),
        outcome => outcome?,
    }
    state.inputs.values().for_each(|values| lock(values).clear());
    let groups = files.map(|files| files.row_groups(state.rows())).transpose()?.map(Mutex::new);
    state.begin_phase(false);
    let work = |task| state.work(task, &state.later_room, groups.as_ref());
    workers::run(threads, later, work, |done| on_done(before_later + done))?;
    if let Some(groups) = groups {
        let groups = groups.into_inner().unwrap_or_else(PoisonError::into_inner);
        groups.into_iter().try_for_each(RowGroup::finish)?;
    }
    let found = state.views.iter().map(|view| *lock(&state.view(view.joined_by).found)).collect();
    let hashers = state.columns.iter().map(|column| lock(column).hasher.take()).collect();
    Ok(Some(Joined { hashers, found }))
}

fn view_states(join: &Join<'_>, labels: &SortedLabels) -> Vec<ViewState> {
    let plans = &join.worker.plan.views;
    let mut views: Vec<ViewState> = Vec::with_capacity(plans.len());
    for (number, plan) in plans.iter().enumerate() {
        // Sweeps and other nodes only return the features of one alias.
        let earlier = plans.iter().zip(&views).position(|(other, state)| {
            plan.events.is_none()
                && plan.has_rows_of(other)
                && state.shares.iter().all(|share| matches!(share, Share::Here(_)))
        });
        let elsewhere = ranges_elsewhere(join.worker, plan, labels.of_view(number));
        views.push(ViewState {
            joined_by: earlier.unwrap_or(number),
            shares: shares(elsewhere),
            early_features: early_features(&join.worker.plan, plan, !elsewhere.is_empty()),
            matches: Mutex::default(),
            found: Mutex::default(),
            answers: Mutex::default(),
            features_left: AtomicUsize::new(0),
            received: AtomicUsize::new(0),
        });
    }
    views
}

impl WindowJoin<'_> {
    /// The number of labels that are joined.
    fn rows(&self) -> usize {
        self.slice.map_or(self.window.len(), RecordBatch::num_rows)
    }

    /// Reads one column of the labels that are joined.
    fn label_column(&self, name: &str) -> Result<Vec<RecordBatch>> {
        if let Some(slice) = self.slice {
            return Ok(vec![slice.project(&[slice.schema_ref().index_of(name)?])?]);
        }
        let column = self.join.spine.schema().index_of(name)?;
        self.join.spine.read(self.window, &[column])?.collect()
    }

    /// For each view, the columns that its tasks gather before anything is written, or else afterwards.
    fn columns_of_phase(&self, early: bool) -> Vec<Vec<usize>> {
        let first_feature = self.join.spine_columns();
        let mut of_views = vec![Vec::new(); self.views.len()];
        for (view, state) in self.join.worker.plan.views.iter().zip(&self.views) {
            let own = view.positions().zip(&state.early_features).filter(|(_, is_early)| **is_early == early);
            let columns = of_views.get_mut(state.joined_by).expect(VIEW);
            columns.extend(own.map(|(position, _)| first_feature + position));
        }
        of_views
    }

    /// Prepares the views that have features in a phase. A view with features in both phases is matched twice, and counts its labels anew.
    fn begin_phase(&self, early: bool) {
        for (state, columns) in self.views.iter().zip(self.columns_of_phase(early)) {
            if !columns.is_empty() {
                state.features_left.store(columns.len(), Ordering::Relaxed);
                state.received.store(0, Ordering::Relaxed);
                *lock(&state.found) = Found::default();
            }
        }
    }

    /// Plans the features that are joined before anything is written, or all others and the columns of the spine.
    fn schedule(&self, early: bool) -> Schedule {
        let first_feature = self.join.spine_columns();
        let views = self.views.iter().zip(self.columns_of_phase(early));
        let views =
            views.map(|(state, columns)| (if columns.is_empty() { 0 } else { state.shares.len() }, columns));
        // The hashes of a new spine are known, and its columns are copied when they are written.
        let hashed = (0..first_feature).filter(|column| !early && self.column(*column).hasher.is_some());
        let schedule = Schedule::new(views.chain([(0, hashed.collect())]));
        match self.group_rows.is_some() && !early {
            true => schedule.and_write(self.columns.len()),
            false => schedule,
        }
    }

    /// Plans the on-demand features.
    fn on_demand(&self) -> Schedule {
        let columns = (self.first_on_demand()..self.columns.len()).collect();
        // They belong to no view.
        let views = self.views.iter().map(|_| (0, Vec::new()));
        Schedule::new(views.chain([(0, columns)]))
    }

    /// The position of the first on-demand feature among all columns.
    fn first_on_demand(&self) -> usize {
        self.join.spine_columns() + self.join.worker.plan.stored_features()
    }

    /// Performs a task within the memory budget of its phase.
    fn work(&self, task: Task, room: &Room, groups: Option<&Mutex<Vec<RowGroup<'_>>>>) -> Result<()> {
        let began = Instant::now();
        let done = self.perform(task, room, groups);
        // The columns of the spine are planned as a view without a cost.
        if let Some(cost) = task.view().and_then(|view| self.join.costs.get(view)) {
            cost.add_time(began.elapsed());
        }
        done
    }

    fn perform(&self, task: Task, room: &Room, groups: Option<&Mutex<Vec<RowGroup<'_>>>>) -> Result<()> {
        match task {
            Task::Match { view, share } => self.match_share(view, share, room),
            Task::Place { view } => self.place(view),
            Task::Column { column, .. } if column < self.join.spine_columns() => self.hash_labels(column),
            Task::Column { column, .. } if (self.first_on_demand()..self.columns.len()).contains(&column) => {
                self.compute(column)
            }
            Task::Column { view, column } => self.gather(view, column, room),
            Task::Write { column } => self.write(column, groups),
        }
    }

    fn match_share(&self, view: usize, share: usize, room: &Room) -> Result<()> {
        if let Some(matches) = self.labels.take_swept(view) {
            let filled = matches.iter().map(|run| run.labels.len() as u64).sum();
            return self.hold(view, matches, Found { filled, ..Found::default() }, room);
        }
        match *self.view(view).shares.get(share).expect(VIEW) {
            Share::Here(range) => self.match_here(view, range, room),
            Share::Elsewhere(ranges) => self.match_elsewhere(view, ranges, room),
        }
    }

    fn match_here(&self, view: usize, range: BucketRange, room: &Room) -> Result<()> {
        let Join { worker, visibility, costs, .. } = self.join;
        let plan = worker.plan.views.get(view).expect(VIEW);
        let visibility = visibility.get(view).expect(VIEW);
        let (labels, cost) = (self.labels.of_view(view), costs.get(view).expect(VIEW));
        let (matches, found) = match_range(&worker.snapshot, plan, visibility, labels, range, &cost.reads)?;
        self.hold(view, matches, found, room)
    }

    /// Adds matches of this node to those of a view.
    fn hold(&self, view: usize, matches: Vec<RunMatches>, found: Found, room: &Room) -> Result<()> {
        let bytes = held_bytes(&matches);
        self.view(view).received.fetch_add(bytes, Ordering::Relaxed);
        room.take(bytes)?;
        self.view(view).add(matches, found);
        Ok(())
    }

    /// Lets other nodes match some ranges, and matches those here that they fail to.
    fn match_elsewhere(&self, view: usize, ranges: BucketRanges, room: &Room) -> Result<()> {
        let Join { worker, costs, .. } = self.join;
        let (plan, state) = (worker.plan.views.get(view).expect(VIEW), self.view(view));
        let mut received = match_elsewhere(worker, plan, self.labels.of_view(view), ranges);
        for range in BucketRange::all().filter(|range| ranges.contains(*range)) {
            worker.cancellation.check()?;
            let Some(Received { matches, found, bytes }) = received.remove(&range) else {
                self.match_here(view, range, room)?;
                continue;
            };
            costs.get(view).expect(VIEW).note_elsewhere(range);
            state.received.fetch_add(bytes, Ordering::Relaxed);
            room.take(bytes)?;
            state.add(matches, found);
        }
        Ok(())
    }

    fn place(&self, view: usize) -> Result<()> {
        let state = self.view(view);
        let matches = std::mem::take(&mut *lock(&state.matches));
        let answers = Answers::with_lists(matches, self.rows(), self.labels.lists(view));
        // The matches have counted elements. A label has no single row then that could be expired or empty.
        if let Some(filled) = answers.answered_lists() {
            let mut found = lock(&state.found);
            *found = Found { filled, expired: 0, empty: 0, ..*found };
        }
        *lock(&state.answers) = Some(Arc::new(answers));
        Ok(())
    }

    /// Gathers, hashes and encodes a feature. A hidden one has no column, and is only gathered if an expression uses it.
    fn gather(&self, view: usize, column: usize, room: &Room) -> Result<()> {
        let state = self.view(view);
        let answers = lock(&state.answers).clone().expect("invariant: features follow when a view is placed");
        let position = column - self.join.spine_columns();
        let feature = self.join.features.get(&position).expect(COLUMN);
        let kept = self.inputs.get(&position);
        let mut output = (column < self.columns.len()).then(|| self.begin(column, room));
        if kept.is_some() || output.is_some() {
            // Each alias has its own pool.
            let alias = self.join.worker.plan.views.iter().zip(&self.views).position(|(plan, alias)| {
                alias.joined_by == view && plan.positions().any(|other| other == position)
            });
            let lists = self.labels.lists(alias.expect(COLUMN));
            answers.gather(feature, lists.as_deref(), &self.buffers, room, &mut |values| {
                if let Some(kept) = kept {
                    room.take(column_bytes(values))?;
                    lock(kept).push(values.clone());
                }
                output.as_mut().map_or(Ok(()), |output| output.add(values))
            })?;
        }
        if let Some(output) = output {
            *self.column(column) = output.finish()?;
        }
        if state.features_left.fetch_sub(1, Ordering::AcqRel) == 1 {
            *lock(&state.answers) = None;
            room.release(state.received.load(Ordering::Relaxed));
        }
        Ok(())
    }

    /// Computes, hashes and encodes an on-demand feature.
    fn compute(&self, column: usize) -> Result<()> {
        let on_demand = self.join.worker.plan.on_demand.as_ref().expect(COLUMN);
        let feature = on_demand.columns.get(column - self.first_on_demand()).expect(COLUMN);
        let inputs = feature.inputs.iter().map(|input| self.input(on_demand, *input));
        let mut inputs = inputs.collect::<Result<Vec<Parts>>>()?;
        let (mut left, mut output) = (self.rows(), self.begin(column, &self.early_room));
        while left > 0 {
            // The values are counted after they are computed, and can be much larger than their inputs.
            let (rows, values) = next_rows(&mut inputs, left.min(OnDemandPlan::ROWS_AT_ONCE));
            output.add(&feature.compute(values, rows)?)?;
            left -= rows;
        }
        *self.column(column) = output.finish()?;
        Ok(())
    }

    /// Returns the values that an on-demand feature is computed from.
    fn input(&self, on_demand: &OnDemandPlan, input: OnDemandInput) -> Result<Parts> {
        match input {
            OnDemandInput::Feature(feature) => {
                let values = self.inputs.get(&feature).expect("invariant: there is a place for every input");
                Ok(Parts::new(lock(values).iter().cloned()))
            }
            OnDemandInput::Request(position) => {
                let (name, _) = on_demand.request.get(position).expect(COLUMN);
                let labels = self.label_column(name.as_str())?;
                Ok(Parts::new(labels.iter().map(|batch| batch.column(0).clone())))
            }
            OnDemandInput::Time => {
                let time = self.join.time_column.as_str();
                let labels = self.label_column(time)?;
                Ok(Parts::new([OnDemandPlan::times(times_of(&labels, time)?)]))
            }
        }
    }

    /// Begins to hash and encode a column.
    fn begin<'r>(&self, column: usize, room: &'r Room) -> ColumnOutput<'r> {
        let field = self.join.schema.fields().get(column).expect(COLUMN);
        let encoder = self.group_rows.map(|rows| SlicedEncoder::new(field, rows));
        let kept = self.slice.map(|_| Vec::new());
        ColumnOutput { hasher: self.column(column).hasher.take(), encoder, encoded_bytes: 0, kept, room }
    }

    /// Hashes a column of the spine.
    fn hash_labels(&self, column: usize) -> Result<()> {
        let mut hasher = self.column(column).hasher.take();
        for batch in self.join.spine.read(self.window, &[column])? {
            add(&mut hasher, &mut None, batch?.column(0))?;
        }
        self.column(column).hasher = hasher;
        Ok(())
    }

    /// Writes the next column.
    fn write(&self, column: usize, groups: Option<&Mutex<Vec<RowGroup<'_>>>>) -> Result<()> {
        let encoded = self.column(column).encoded.take();
        let encoded = encoded.map_or_else(|| self.encoded_labels(column), Ok)?;
        let groups = groups.expect(WRITTEN);
        lock(groups).iter_mut().zip(encoded).try_for_each(|(group, encoded)| group.push(encoded))
    }

    /// Returns an encoded column of the spine. It is encoded again unless its row group is that of the spine.
    fn encoded_labels(&self, column: usize) -> Result<Vec<EncodedColumn>> {
        let group_rows = self.group_rows.expect(WRITTEN);
        if self.window.len() <= group_rows
            && let Some(encoded) = self.join.spine.encoded(self.window, column)?
        {
            return Ok(vec![encoded]);
        }
        let mut encoder =
            SlicedEncoder::new(self.join.schema.fields().get(column).expect(COLUMN), group_rows);
        for batch in self.join.spine.read(self.window, &[column])? {
            encoder.write(batch?.column(0))?;
        }
        encoder.finish()
    }

    fn view(&self, view: usize) -> &ViewState {
        self.views.get(view).expect(VIEW)
    }

    fn column(&self, column: usize) -> MutexGuard<'_, ColumnState> {
        lock(self.columns.get(column).expect(COLUMN))
    }
}

impl ViewState {
    fn add(&self, matches: Vec<RunMatches>, found: Found) {
        let empty = matches.iter().map(RunMatches::empty_labels).sum();
        lock(&self.matches).extend(matches);
        *lock(&self.found) += Found { empty, ..found };
    }
}

impl ColumnOutput<'_> {
    fn add(&mut self, values: &ArrayRef) -> Result<()> {
        if let Some(kept) = &mut self.kept {
            kept.push(values.clone());
            return self.room.take(column_bytes(values));
        }
        add(&mut self.hasher, &mut self.encoder, values)?;
        let bytes = self.encoder.as_ref().map_or(0, SlicedEncoder::memory_bytes);
        let more = bytes.saturating_sub(self.encoded_bytes);
        self.encoded_bytes += more;
        self.room.take(more)
    }

    fn finish(self) -> Result<ColumnState> {
        let encoded = self.encoder.map(SlicedEncoder::finish).transpose()?;
        Ok(ColumnState { hasher: self.hasher, encoded, kept: self.kept.unwrap_or_default() })
    }
}

/// Why a view has a state.
const VIEW: &str = "invariant: tasks are planned for the views of the service";
/// Why a window has row groups.
const WRITTEN: &str = "invariant: only windows with row groups are written";
/// Why a column has a state.
const COLUMN: &str = "invariant: tasks are planned for the columns of the output";

/// Splits the labels of a view. The share of other nodes is first, so that they work while this one does.
fn shares(elsewhere: BucketRanges) -> Vec<Share> {
    let here = BucketRange::all().filter(|range| !elsewhere.contains(*range)).map(Share::Here);
    (!elsewhere.is_empty()).then_some(Share::Elsewhere(elsewhere)).into_iter().chain(here).collect()
}

/// Hashes and encodes some values.
fn add(
    hasher: &mut Option<ColumnHasher>,
    encoder: &mut Option<SlicedEncoder>,
    values: &ArrayRef,
) -> Result<()> {
    if let Some(hasher) = hasher {
        hasher.update(values)?;
    }
    match encoder {
        Some(encoder) => encoder.write(values),
        None => Ok(()),
    }
}

/// Locks the state of a task. It stays usable if another task panicked.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
