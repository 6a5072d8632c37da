//! Follows the rows of a recall down the lineage, to the rows of views that lookups can have used, and to models.

mod amendments;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use lineate_ledger::{Record, record::Kind};
use lineate_node::impact::{self, Doubt, Impact, Origin, Reached, Verdict};
use lineate_proto::v1::{RecallPredictionsRequest, RecallRequest};
use lineate_state::{
    catalog::watches::holds_rows_of,
    command::WithdrawnRows,
    meta::{Meta, Withdrawal},
};
use lineate_training::Corrections;
use lineate_types::{Hash, HistoryId, TimestampUs, ViewDefinition, WithdrawnSpan};

use crate::{App, Result, lineage};
pub(super) use amendments::Amendments;

/// The rows of a recall, and those that were computed from them.
pub(super) struct Reach {
    histories: BTreeMap<HistoryId, ReachedRows>,
    /// The models that were made from the rows, or may have been, by `project/name@vN`. Removed ones have made decisions, too.
    pub(super) models: BTreeMap<String, Reached>,
    /// Why rows may be missing, if they may.
    pub(super) incomplete: Option<Doubt>,
}

/// The reached rows of one history.
pub(super) struct ReachedRows {
    /// All its loads, also those that are not reached, by their commit times.
    loads: BTreeMap<TimestampUs, Verdict>,
    /// The reached seals by their first commit times, each with its last one.
    seals: BTreeMap<TimestampUs, (TimestampUs, Verdict)>,
    /// Further commit times at which pushed rows are reached. There are few.
    pushes: Vec<(RangeInclusive<TimestampUs>, Verdict)>,
    /// The time of day at which the first of the rows was committed.
    pub(super) since: TimestampUs,
    /// Whether an erasure may have taken some of them.
    pub(super) has_erased: bool,
}

/// Where the walk of a recall starts.
struct Start {
    records: BTreeSet<Hash>,
    /// The histories whose pushed rows with these commit times are meant.
    pushed_to: BTreeSet<HistoryId>,
    commits: RangeInclusive<TimestampUs>,
}

impl Reach {
    /// `now` is a commit time up to which all rows can be read. Blocks.
    pub(super) fn of(app: &App, request: &RecallPredictionsRequest, now: TimestampUs) -> Result<Self> {
        Self::from_start(app, &Start::of_request(app, request, now)?)
    }

    fn from_start(app: &App, start: &Start) -> Result<Self> {
        let records: Vec<Hash> = start.records.iter().copied().collect();
        let impact = impact::downstream(app.node().meta(), Origin::Records(&records));
        let mut reach =
            Self { histories: BTreeMap::new(), models: BTreeMap::new(), incomplete: impact.incomplete() };
        reach.add_models(&impact);
        // No record leads from rows that are not sealed yet to the runs that name their view. The walk of a withdrawal finds these.
        if let Some(unsealed) = start.unsealed_rows(app) {
            let of_unsealed = impact::downstream(app.node().meta(), Origin::Withdrawn(&unsealed));
            reach.add_models(&of_unsealed);
            reach.incomplete = reach.incomplete.or(of_unsealed.incomplete());
        }
        for history in &start.pushed_to {
            reach
                .rows(*history, *start.commits.start())
                .pushes
                .push((start.commits.clone(), Verdict::Affected));
        }
        reach.add_seals(app, &impact, start)?;
        let meta = app.node().meta().read();
        // A run that has written to a view does not say which rows.
        for (view, verdict) in impact.written_views() {
            let Some(view) = meta.catalog().view_by_id(*view).filter(|view| view.computation.is_none())
            else {
                continue;
            };
            let rows = reach.rows(view.history, *start.commits.start());
            rows.pushes.push((*start.commits.start()..=TimestampUs::MAX, *verdict));
            rows.has_erased = true;
        }
        let verdict_of = |record: &Hash, commit_time: TimestampUs| match impact.verdict(record) {
            Verdict::Possibly(_) if commit_time < *start.commits.start() => Verdict::NotAffected,
            verdict => verdict,
        };
        for (_, load) in meta.loads() {
            if verdict_of(&load.record, load.commit_time) != Verdict::NotAffected {
                reach.rows(load.history, load.commit_time).has_erased |= meta.has_erased_rows(&load.record);
            }
        }
        for (_, load) in meta.loads() {
            if let Some(rows) = reach.histories.get_mut(&load.history) {
                rows.loads.insert(load.commit_time, verdict_of(&load.record, load.commit_time));
            }
        }
        for rows in reach.histories.values_mut() {
            rows.since = meta.clock_corrections().time_of(rows.since);
        }
        Ok(reach)
    }

    /// The reached rows that a view answers with, if there are any.
    pub(super) fn in_view(&self, view: &ViewDefinition) -> Option<&ReachedRows> {
        self.histories.get(&view.recorded_history())
    }

    /// The time of day at which the first of all rows was committed.
    pub(super) fn since(&self) -> TimestampUs {
        self.histories.values().map(|rows| rows.since).min().unwrap_or(TimestampUs::MAX)
    }

    /// The entry of a history that has a reached row with a commit time.
    fn rows(&mut self, history: HistoryId, commit_time: TimestampUs) -> &mut ReachedRows {
        let rows = self.histories.entry(history).or_insert_with(|| ReachedRows {
            loads: BTreeMap::new(),
            seals: BTreeMap::new(),
            pushes: Vec::new(),
            since: commit_time,
            has_erased: false,
        });
        rows.since = rows.since.min(commit_time);
        rows
    }

    fn add_models(&mut self, impact: &Impact) {
        for model in impact.of_kind(Kind::Model) {
            let title = model.node.title().trim_start_matches("model:").to_owned();
            self.models.entry(title).or_insert_with(|| model.clone());
        }
    }

    fn add_seals(&mut self, app: &App, impact: &Impact, start: &Start) -> Result<()> {
        let histories: BTreeMap<Hash, HistoryId> = {
            let meta = app.node().meta().read();
            meta.catalog()
                .every_view()
                .filter_map(|view| Some((meta.view_record(view.id)?, view.history)))
                .collect()
        };
        for reached in impact.of_kind(Kind::Seal) {
            let id = reached.node.id;
            let Some(Record::Seal(seal)) = app.records().record(&id)? else { continue };
            let Some(history) = histories.get(&seal.view).copied() else { continue };
            let has_erased = app.node().meta().read().has_erased_rows(&id);
            // A seal that the walk starts at can have other rows, too.
            if start.records.contains(&id) && start.pushed_to.contains(&history) {
                self.rows(history, *start.commits.start()).has_erased |= has_erased;
                continue;
            }
            let rows = self.rows(history, seal.first_commit);
            rows.seals.insert(seal.first_commit, (seal.last_commit, reached.verdict));
            rows.has_erased |= has_erased;
        }
        Ok(())
    }
}

impl ReachedRows {
    /// Whether some may have been committed after one commit time, and up to another.
    pub(super) fn has_commit_between(&self, after: TimestampUs, up_to: TimestampUs) -> bool {
        if up_to <= after {
            return false;
        }
        let mut loads = self.loads.range(after..=up_to);
        loads.any(|(commit, verdict)| *commit > after && *verdict != Verdict::NotAffected)
            || self.seals.range(..=up_to).next_back().is_some_and(|(_, (last, _))| *last > after)
            || self.pushes.iter().any(|(commits, _)| *commits.start() <= up_to && *commits.end() > after)
    }

    /// Whether the rows with a commit time are reached.
    pub(super) fn verdict(&self, commit_time: TimestampUs) -> Verdict {
        if let Some(verdict) = self.loads.get(&commit_time) {
            return *verdict;
        }
        let seal = self.seals.range(..=commit_time).next_back().filter(|(_, (last, _))| commit_time <= *last);
        let pushes = self.pushes.iter().filter(|(commits, _)| commits.contains(&commit_time));
        let verdicts = pushes.map(|(_, verdict)| *verdict).chain(seal.map(|(_, (_, verdict))| *verdict));
        verdicts.max().unwrap_or(Verdict::NotAffected)
    }
}

impl Start {
    fn of_request(app: &App, request: &RecallPredictionsRequest, now: TimestampUs) -> Result<Self> {
        let request = RecallRequest { node: request.node.clone(), since_us: request.since_us };
        let (corrections, named) = lineage::recall::corrections(app, &request, now)?;
        Self::of(&app.node().meta().read(), &corrections, named)
    }

    /// `named` are the records that the request stands for. There are none for a view.
    fn of(meta: &Meta, corrections: &Corrections, named: Vec<Hash>) -> Result<Self> {
        let Corrections { project, view, after, up_to } = corrections;
        let commits = TimestampUs(after.0.saturating_add(1))..=*up_to;
        let (last, mut records) = (named.last().copied(), BTreeSet::from_iter(named));
        if let Some(load) = last.filter(|record| impact::load_of(meta, *record).is_some()) {
            records.extend(impact::loads_beside(meta, load));
            return Ok(Self { records, pushed_to: BTreeSet::new(), commits });
        }
        // One write feeds all versions of a view, and the view with its held rows.
        let is_fed = |other: &&ViewDefinition| {
            other.project == *project && (other.name == *view || holds_rows_of(other) == Some(view.as_str()))
        };
        let pushed_to: BTreeSet<HistoryId> =
            meta.catalog().every_view().filter(is_fed).map(|fed| fed.history).collect();
        records.extend(meta.records_withdrawn_by(&Withdrawal {
            at: TimestampUs::MAX,
            rows: WithdrawnRows::Pushed { views: Vec::new(), first: *commits.start(), last: *up_to },
            spans: pushed_to.iter().map(|history| (*history, Vec::new())).collect(),
            record: None,
        })?);
        if last.is_none() {
            let loads = meta.loads().map(|(_, load)| load);
            let loads =
                loads.filter(|load| pushed_to.contains(&load.history) && commits.contains(&load.commit_time));
            records.extend(loads.map(|load| load.record));
        }
        Ok(Self { records, pushed_to, commits })
    }

    /// The pushed rows that have no record yet, as a planned withdrawal. `None` if there are none.
    fn unsealed_rows(&self, app: &App) -> Option<Withdrawal> {
        let at = TimestampUs::MAX;
        let mut spans: BTreeMap<HistoryId, Vec<WithdrawnSpan>> = BTreeMap::new();
        let stored = app.node().rows().read();
        for history in &self.pushed_to {
            let Some(runs) = stored.history(*history) else { continue };
            for (_, run) in runs.unsealed() {
                let first = run.summary.first_commit.max(*self.commits.start());
                let last = run.summary.last_commit.min(*self.commits.end());
                if first <= last {
                    spans.entry(*history).or_default().push(WithdrawnSpan { first, last, at });
                }
            }
        }
        let first = spans.values().flatten().map(|span| span.first).min()?;
        let rows = WithdrawnRows::Pushed { views: Vec::new(), first, last: *self.commits.end() };
        Some(Withdrawal { at, rows, spans, record: None })
    }
}
