//! Repeats the lookups behind logged predictions, and finds the rows that they have used (`docs/design/explanations.md`).
//!
//! The values are those of a [`LabelJoin`], with a label for each prediction. The rows are:
//! - of a view with rows, the one that wins, also a tombstone, unless it is older than the TTL. If the latest event is deleted, both its
//!   tombstone and the event that wins instead (`winners`);
//! - of a derived view, also the last refresh, which decides that a key has no row;
//! - of a window, the version that counts of each event in it, also a tombstone, whatever its filter says (`windows`).
//!
//! `losses` says where the store no longer has all rows that a lookup could see. `skew` compares lookups with a training set of today.
//! `amended` repeats them as if some rows had never come.

mod amended;
mod changes;
mod erased_events;
mod inputs;
mod later_created;
mod later_rows;
mod losses;
mod moved_events;
mod skew;
mod windows;
mod winners;

use std::{cmp::Reverse, collections::BTreeMap, ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, UInt32Array},
    compute::{take, take_record_batch},
};
use lineate_node::{Node, OnDemandPlan, ServicePlan, ViewPlan, ViewRows, WantedRows, impact::Verdict};
use lineate_segment::{
    matcher::{Spine, Visibility, Winner},
    run::KeyRef,
};
use lineate_types::{BucketRange, EntityKey, ErrorKind, HasKind, MatchMode, TimestampUs};

use crate::{
    Result,
    join::{LabelJoin, SwappedCommits},
};
pub use amended::{Amendment, differing_rows};
use changes::ChangeTimes;
pub use inputs::LookupInput;
pub(crate) use inputs::oldest_event_time;
use later_created::LaterCreated;
pub use later_rows::visit_ranks_after;
use losses::Losses;
pub use losses::RowLoss;
pub use skew::{SkewCause, SkewedValue, UnseenRows};
use winners::Refreshes;

/// The column with the time of each lookup. No column of a service can have this name.
const TIME: &str = "__at";
/// For how many snapshots one comparison tries other modes than `served`. Each try is a join.
const RETRIED_SNAPSHOTS: usize = 128;
const KNOWN: &str = "invariant: positions are those of the plan and of the lookups";

/// What a log has of some lookups of one service.
pub struct LoggedLookups {
    /// The keys, the values of the requests, and [`TIME`].
    labels: RecordBatch,
    times: Vec<TimestampUs>,
    logged: Vec<TimestampUs>,
    values: Vec<Option<ArrayRef>>,
}

/// Which rows a lookup saw. A log does not say it. A lookup of the past saw at most what was committed when it was logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LookupMode {
    /// Those that were served at its time.
    Served,
    /// Those of the default mode of each view, up to a commit time.
    Default(TimestampUs),
    /// Those of the mode `known`, up to a commit time.
    Known(TimestampUs),
    /// Those of the mode `event`, up to a commit time.
    Event(TimestampUs),
}

/// How a logged lookup compares with its repetition.
#[derive(Debug, Clone)]
pub struct LookupComparison {
    /// The first of the modes that have the most logged values.
    pub mode: LookupMode,
    /// The positions of the columns that differ in this mode.
    pub differing: Vec<usize>,
    /// False if values differ, and other modes were not tried.
    pub is_settled: bool,
}

/// What one lookup has read of an input.
#[derive(Debug, Clone, Default)]
pub struct InputRead {
    /// The keys. There are several for a list, and none if a part is null.
    pub keys: Vec<EntityKey>,
    /// The row that won, unless the view has aggregates or is read by a list.
    pub winner: Option<Winner>,
    /// Why it may have used other rows.
    pub loss: Option<RowLoss>,
}

/// Whether a lookup has used some rows through an input.
#[derive(Debug, Clone, Copy)]
pub struct InputVerdict {
    /// The greatest verdict of the rows that it has used.
    pub verdict: Verdict,
    /// In an amended history, whether rows of a replacement could have counted, had they not been created after the lookup. It also
    /// holds if they count although another write would have moved their events.
    pub lacks_later_created: bool,
    /// Why it may have used other rows.
    pub loss: Option<RowLoss>,
}

/// A service whose lookups can be repeated. Its methods block.
pub struct RepeatedLookups {
    plan: Arc<ServicePlan>,
    join: LabelJoin,
    views: Vec<OpenView>,
    inputs: Vec<LookupInput>,
    /// The inputs of each column of the output.
    of_columns: Vec<Vec<usize>>,
    changes: ChangeTimes,
}

struct OpenView {
    rows: ViewRows,
    /// In the mode `served`.
    visibility: Visibility,
    refreshes: Refreshes,
    losses: Losses,
    swap: Option<SwappedCommits>,
    later_created: LaterCreated,
}

/// The keys that some lookups have in a view.
struct Probes {
    spine: Spine,
    /// The number of the lookup of each probe.
    lookups: Vec<usize>,
}

/// What some probes have found in a view.
#[derive(Default)]
struct Findings {
    /// Empty if the view has aggregates.
    winners: Vec<Option<Winner>>,
    /// An input, a probe, and why that may have used other rows.
    losses: Vec<(usize, usize, RowLoss)>,
    /// The inputs and probes for which [`InputVerdict::lacks_later_created`] holds.
    created_later: Vec<(usize, usize)>,
}

/// A row that some consecutive probes have used.
struct UsedRow {
    input: usize,
    commit_time: TimestampUs,
    event_time: TimestampUs,
    /// In a window, the commit time of the first version of its event. Otherwise its own.
    first_commit: TimestampUs,
    /// Its position in the commit. `None` stands for a whole refresh.
    ordinal: Option<u64>,
    probes: Range<usize>,
}

impl LoggedLookups {
    /// `sent` has the keys and the values of the requests, by their names in the service. `times` are those of the lookups, and `logged`
    /// the commit times of their rows. `values` has each column of the output, if the log has it.
    ///
    /// # Errors
    /// The columns have different lengths.
    pub fn new(
        mut sent: Vec<(String, ArrayRef)>,
        times: Vec<TimestampUs>,
        logged: Vec<TimestampUs>,
        values: Vec<Option<ArrayRef>>,
    ) -> Result<Self> {
        sent.push((TIME.to_owned(), OnDemandPlan::times(times.iter().copied())));
        Ok(Self { labels: RecordBatch::try_from_iter(sent)?, times, logged, values })
    }

    /// The time of each lookup.
    pub fn times(&self) -> &[TimestampUs] {
        &self.times
    }

    /// The logged values of a column of the output.
    pub fn values(&self, column: usize) -> Option<&ArrayRef> {
        self.values.get(column)?.as_ref()
    }

    fn labels_of(&self, positions: &UInt32Array) -> Result<RecordBatch> {
        Ok(take_record_batch(&self.labels, positions)?)
    }
}

impl LookupMode {
    /// `served`, `default`, `known` or `event`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Served => "served",
            Self::Default(_) => "default",
            Self::Known(_) => "known",
            Self::Event(_) => "event",
        }
    }

    fn visibility(self, served: &Visibility) -> Visibility {
        let (mode, logged) = match self {
            Self::Served => return served.clone(),
            Self::Default(logged) => (served.default_mode, logged),
            Self::Known(logged) => (MatchMode::Known, logged),
            Self::Event(logged) => (MatchMode::Event, logged),
        };
        let snapshot = logged.min(served.snapshot);
        Visibility { mode, snapshot, withdrawals: served.withdrawals.until(snapshot), ..served.clone() }
    }
}

impl RepeatedLookups {
    /// Opens the rows of a service up to a read point, as [`LabelJoin::open`] does.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub async fn open(node: &Node, plan: Arc<ServicePlan>, up_to: TimestampUs) -> Result<Self> {
        let join = LabelJoin::open(node, plan.clone(), TIME, up_to, &Arc::default()).await?;
        let mut opened = Vec::new();
        for view in &plan.views {
            let mut read = (*view.view).clone();
            read.history = read.read_history();
            let opening =
                node.reads().open_rows(Arc::new(read), up_to, WantedRows::EVERYTHING, Arc::default());
            opened.push(opening.await?);
        }
        let node = node.clone();
        let finish = move || -> Result<Self> {
            // Only now, so that the losses cover all that the open rows lack.
            let open = |(view, rows): (&ViewPlan, ViewRows)| -> Result<OpenView> {
                let visibility = Visibility {
                    mode: MatchMode::Served,
                    default_mode: view.view.default_mode(),
                    snapshot: up_to,
                    ttl: view.view.ttl,
                    corrections: node.time().clock_corrections(),
                    withdrawals: crate::join::withdrawn(&node, view).until(up_to),
                    late_changes: crate::join::late_changes(&node, view),
                };
                let refreshes = Refreshes::of(&node.meta().read(), &view.view);
                Ok(OpenView {
                    rows,
                    visibility,
                    refreshes,
                    losses: Losses::of(&node, &view.view)?,
                    swap: None,
                    later_created: LaterCreated::default(),
                })
            };
            let views = plan.views.iter().zip(opened).map(open).collect::<Result<_>>()?;
            let (inputs, of_columns) = inputs::of(&plan);
            let changes = ChangeTimes::of(&node, &plan);
            Ok(Self { plan, join, views, inputs, of_columns, changes })
        };
        tokio::task::spawn_blocking(finish).await?
    }

    /// What the service reads.
    pub fn inputs(&self) -> &[LookupInput] {
        &self.inputs
    }

    /// The positions of the inputs that a column of the output depends on, with those that their keys come from.
    pub fn inputs_of(&self, column: usize) -> &[usize] {
        self.of_columns.get(column).map_or(&[], Vec::as_slice)
    }

    /// Compares each lookup with its repetition.
    ///
    /// # Errors
    /// A key is invalid, this program cannot compute an expression, or a segment is damaged.
    pub fn compare(&self, lookups: &LoggedLookups) -> Result<Vec<LookupComparison>> {
        let all: Vec<usize> = (0..lookups.times.len()).collect();
        let served = |differing: Vec<usize>| LookupComparison {
            mode: LookupMode::Served,
            is_settled: differing.is_empty(),
            differing,
        };
        let differing = self.differences(lookups, &all, LookupMode::Served)?;
        let mut comparisons: Vec<LookupComparison> = differing.into_iter().map(served).collect();
        let mut of_commits: BTreeMap<TimestampUs, Vec<usize>> = BTreeMap::new();
        for (lookup, (comparison, logged)) in comparisons.iter().zip(&lookups.logged).enumerate() {
            if !comparison.is_settled {
                of_commits.entry(*logged).or_default().push(lookup);
            }
        }

        // A backtest that is logged request by request has many commits, which all saw the same rows.
        let mut of_snapshots: Vec<(TimestampUs, Vec<usize>)> = Vec::new();
        for (logged, open) in of_commits {
            match of_snapshots.last_mut() {
                Some((snapshot, others)) if !self.changes.has_any_between(*snapshot, logged) => {
                    others.extend(open)
                }
                _ => of_snapshots.push((logged, open)),
            }
        }
        of_snapshots.sort_by_key(|(_, open)| Reverse(open.len()));
        for (logged, mut open) in of_snapshots.into_iter().take(RETRIED_SNAPSHOTS) {
            open.sort_unstable();
            for mode in [LookupMode::Default(logged), LookupMode::Known(logged), LookupMode::Event(logged)] {
                let differing = self.differences(lookups, &open, mode)?;
                for (lookup, differing) in std::mem::take(&mut open).into_iter().zip(differing) {
                    let comparison = comparisons.get_mut(lookup).expect(KNOWN);
                    comparison.is_settled = true;
                    // After an erasure, no mode may have all values.
                    if differing.len() < comparison.differing.len() {
                        (comparison.mode, comparison.differing) = (mode, differing);
                    }
                    open.extend((!comparison.differing.is_empty()).then_some(lookup));
                }
            }
        }
        Ok(comparisons)
    }

    /// Compares each lookup with its repetition in one mode.
    ///
    /// # Errors
    /// Those of [`Self::compare`].
    pub fn compare_in(&self, lookups: &LoggedLookups, mode: LookupMode) -> Result<Vec<LookupComparison>> {
        let all: Vec<usize> = (0..lookups.times.len()).collect();
        let of_lookups = self.differences(lookups, &all, mode)?;
        Ok(of_lookups
            .into_iter()
            .map(|differing| LookupComparison { mode, differing, is_settled: true })
            .collect())
    }

    /// The columns of the output for the first lookup.
    ///
    /// # Errors
    /// Those of [`Self::compare`].
    pub fn values(&self, lookup: &LoggedLookups, mode: LookupMode) -> Result<Vec<ArrayRef>> {
        self.join_in(mode)?.features_of_first(&lookup.labels.slice(0, 1))
    }

    /// What the first lookup has read of each input. Calls `used` with the input, the commit time and the position in the commit of each
    /// row that it has used. A refresh that it depends on as a whole has no position.
    ///
    /// # Errors
    /// Those of [`Self::compare`].
    pub fn rows_behind(
        &self,
        lookup: &LoggedLookups,
        mode: LookupMode,
        used: &mut dyn FnMut(usize, TimestampUs, Option<u64>),
    ) -> Result<Vec<InputRead>> {
        let (join, mut reads) = (self.join_in(mode)?, vec![InputRead::default(); self.inputs.len()]);
        for (view, plan) in self.plan.views.iter().enumerate() {
            let probes = Probes::of(&join, plan, lookup, &[0])?;
            let mut note = |row: UsedRow| used(row.input, row.commit_time, row.ordinal);
            let Findings { winners, losses, .. } = self.find(view, &probes, mode, Some(&mut note))?;
            let key = |key: KeyRef<'_>| EntityKey::from_bytes(key.bytes.to_vec()).ok();
            for (read, _) in reads.iter_mut().zip(&self.inputs).filter(|(_, input)| input.view == view) {
                read.keys = probes.spine.keys().iter().filter_map(key).collect();
                read.winner = winners.first().copied().flatten().filter(|_| plan.pooling.is_none());
            }
            for (input, _, loss) in losses {
                let read = reads.get_mut(input).expect(KNOWN);
                read.loss = read.loss.max(Some(loss));
            }
        }
        Ok(reads)
    }

    /// For each input of a view, whether each lookup has used rows that `verdict` names by their commit times. Without it, only losses are
    /// found.
    ///
    /// # Errors
    /// Those of [`Self::compare`].
    pub fn verdicts(
        &self,
        lookups: &LoggedLookups,
        comparisons: &[LookupComparison],
        view: usize,
        verdict: Option<&dyn Fn(TimestampUs) -> Verdict>,
    ) -> Result<BTreeMap<usize, Vec<InputVerdict>>> {
        let clear = InputVerdict { verdict: Verdict::NotAffected, lacks_later_created: false, loss: None };
        let inputs = self.inputs.iter().enumerate().filter(|(_, input)| input.view == view);
        let mut found: BTreeMap<_, _> =
            inputs.map(|(input, _)| (input, vec![clear; comparisons.len()])).collect();
        let mut of_modes: BTreeMap<LookupMode, Vec<usize>> = BTreeMap::new();
        for (lookup, comparison) in comparisons.iter().enumerate() {
            of_modes.entry(comparison.mode).or_default().push(lookup);
        }
        let mut waiting: Vec<(LookupMode, Vec<usize>)> = of_modes.into_iter().collect();
        while let Some((mode, mut some)) = waiting.pop() {
            let plan = self.plan.views.get(view).expect(KNOWN);
            match Probes::of(&self.join_in(mode)?, plan, lookups, &some) {
                // Their lists of keys are too long to have them in memory together.
                Err(error) if error.kind() == ErrorKind::ResourceExhausted && some.len() > 1 => {
                    let later = some.split_off(some.len() / 2);
                    waiting.extend([(mode, some), (mode, later)]);
                }
                probes => self.add_verdicts(view, &probes?, mode, verdict, &mut found)?,
            }
        }
        Ok(found)
    }

    fn add_verdicts(
        &self,
        view: usize,
        probes: &Probes,
        mode: LookupMode,
        verdict: Option<&dyn Fn(TimestampUs) -> Verdict>,
        found: &mut BTreeMap<usize, Vec<InputVerdict>>,
    ) -> Result<()> {
        // An event can be in the windows of all probes of its key, so only the end of the longest range from each probe is noted.
        let mut ends: BTreeMap<(usize, Verdict), Vec<usize>> = BTreeMap::new();
        let mut note = |row: UsedRow| {
            let verdict = verdict.map_or(Verdict::NotAffected, |of| of(row.commit_time));
            if verdict != Verdict::NotAffected {
                let ends = ends.entry((row.input, verdict)).or_insert_with(|| vec![0; probes.lookups.len()]);
                let end = ends.get_mut(row.probes.start).expect(KNOWN);
                *end = row.probes.end.max(*end);
            }
        };
        let findings = match verdict {
            Some(_) => self.find(view, probes, mode, Some(&mut note))?,
            None => self.find(view, probes, mode, None)?,
        };
        for ((input, verdict), ends) in ends {
            let (of_input, mut covered) = (found.get_mut(&input).expect(KNOWN), 0);
            for (probe, (end, lookup)) in ends.into_iter().zip(&probes.lookups).enumerate() {
                covered = end.max(covered);
                if probe < covered {
                    let known = of_input.get_mut(*lookup).expect(KNOWN);
                    known.verdict = known.verdict.max(verdict);
                }
            }
        }
        for (input, probe, loss) in findings.losses {
            let lookup = *probes.lookups.get(probe).expect(KNOWN);
            let known = found.get_mut(&input).and_then(|of_input| of_input.get_mut(lookup)).expect(KNOWN);
            known.loss = known.loss.max(Some(loss));
        }
        for (input, probe) in findings.created_later {
            let lookup = *probes.lookups.get(probe).expect(KNOWN);
            let known = found.get_mut(&input).and_then(|of_input| of_input.get_mut(lookup)).expect(KNOWN);
            known.lacks_later_created = true;
        }
        Ok(())
    }

    /// Calls `used` for the rows that some probes have used in a view. No range of probes is empty.
    fn find(
        &self,
        view: usize,
        probes: &Probes,
        mode: LookupMode,
        mut used: Option<&mut dyn FnMut(UsedRow)>,
    ) -> Result<Findings> {
        let (plan, open) = self.plan.views.get(view).zip(self.views.get(view)).expect(KNOWN);
        let inputs: Vec<(usize, &LookupInput)> =
            self.inputs.iter().enumerate().filter(|(_, input)| input.view == view).collect();
        let (visibility, mut findings) = (mode.visibility(&open.visibility), Findings::default());
        let Some(&(first, _)) = inputs.first() else { return Ok(findings) };
        let mut lacking = BTreeMap::new();
        let parts = BucketRange::all().map(|range| (range.buckets(), probes.spine.buckets(range.buckets())));
        for (buckets, part) in parts.filter(|(_, part)| !part.probes().is_empty()) {
            let mut runs = open.rows.runs_in(&buckets);
            open.later_created.add_lacking_rows(&runs, &part, &visibility, &mut lacking)?;
            if let Some(commits) = &open.swap {
                runs = commits.in_runs(runs);
            }
            match (&plan.events, &mut used) {
                (Some(_), None) => {}
                (Some(_), Some(used)) => {
                    windows::visit(plan, &inputs, &runs, &part, &visibility, &mut **used)?
                }
                (None, used) => {
                    let (found, passed) = winners::find(&plan.view, &runs, &part, &visibility)?;
                    if let Some(used) = used {
                        winners::visit(first, &found, &runs, &part, &visibility, &mut **used)?;
                        winners::visit(first, &passed, &runs, &part, &visibility, &mut **used)?;
                        open.refreshes.visit(first, &part, &visibility, &mut **used);
                    }
                    findings.winners.extend(found);
                }
            }
        }
        let mut probe = 0;
        for (key, times) in probes.spine.whole().times_of_keys() {
            let (of_key, lacking) = (open.losses.of_key(key.bytes), lacking.get(key.bytes));
            for at in times.iter().copied().map(TimestampUs) {
                let winner = findings.winners.get(probe).copied().flatten();
                for (position, input) in &inputs {
                    // Rows that are older than the winner have lost to it.
                    let oldest = input.oldest(at).max(winner.map_or(TimestampUs::MIN, |row| row.event_time));
                    let event_times = oldest..=input.end(at);
                    if lacking.is_some_and(|rows| rows.could_count(at, &event_times)) {
                        findings.created_later.push((*position, probe));
                    }
                    let loss = of_key.at(visibility.corrections.commit_time_at(at), event_times);
                    findings.losses.extend(loss.map(|loss| (*position, probe, loss)));
                }
                probe += 1;
            }
        }
        Ok(findings)
    }

    fn join_in(&self, mode: LookupMode) -> Result<LabelJoin> {
        self.join.seeing(|wanted| {
            let position = self.plan.views.iter().position(|view| view.alias == wanted.alias);
            mode.visibility(&position.and_then(|view| self.views.get(view)).expect(KNOWN).visibility)
        })
    }

    /// For each of some lookups, the columns whose logged values are not those of a mode.
    fn differences(
        &self,
        lookups: &LoggedLookups,
        some: &[usize],
        mode: LookupMode,
    ) -> Result<Vec<Vec<usize>>> {
        let mut differing: Vec<Vec<usize>> = Vec::with_capacity(some.len());
        if some.is_empty() {
            return Ok(differing);
        }
        let positions = positions_of(some);
        let (labels, fields) = (lookups.labels_of(&positions)?, self.plan.output.fields());
        let wanted: Vec<usize> = (labels.num_columns()..labels.num_columns() + fields.len()).collect();
        self.join_in(mode)?.join_converted(&labels, &wanted, &mut |joined| {
            let (positions, mut of_part) =
                (positions.slice(differing.len(), joined.num_rows()), vec![Vec::new(); joined.num_rows()]);
            for (column, (field, repeated)) in fields.iter().zip(joined.columns()).enumerate() {
                let Some(logged) = lookups.values(column) else { continue };
                let logged = take(logged, &positions, None)?;
                for row in differing_rows(field, &logged, repeated) {
                    of_part.get_mut(row).expect(KNOWN).push(column);
                }
            }
            differing.extend(of_part);
            Ok(())
        })?;
        Ok(differing)
    }
}

impl Probes {
    fn of(join: &LabelJoin, view: &ViewPlan, lookups: &LoggedLookups, some: &[usize]) -> Result<Self> {
        let keys = join.keys_if_they_fit(view, &lookups.labels_of(&positions_of(some))?)?;
        let (owners, keys): (Vec<usize>, Vec<Option<EntityKey>>) =
            keys.into_iter().map(|(label, key)| (*some.get(label).expect(KNOWN), key)).unzip();
        let times: Vec<_> = owners.iter().map(|lookup| *lookups.times.get(*lookup).expect(KNOWN)).collect();
        let spine = Spine::new(&keys, &times)?;
        let lookups = spine.rows().iter().map(|row| *owners.get(*row as usize).expect(KNOWN)).collect();
        Ok(Self { spine, lookups })
    }
}

fn positions_of(lookups: &[usize]) -> UInt32Array {
    // They are rows of one batch.
    UInt32Array::from_iter_values(lookups.iter().map(|lookup| *lookup as u32))
}
