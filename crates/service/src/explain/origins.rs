//! Follows the rows that a lookup has used up the lineage, to their loads and files.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_ledger::{
    Record,
    graph::Direction,
    record::{Kind, Role},
};
use lineate_node::impact::{self, Doubt, Impact, Verdict, WithdrawalImpact, WithdrawnInput};
use lineate_types::{Hash, HistoryId, TimestampUs, ViewDefinition, Withdrawals};

use super::{Origins, withdrawn_files::WithdrawnFiles};
use crate::{
    App, Result,
    lineage::{self, files::is_query},
};

/// If more rows of a load were used, all its files are named.
const POSITIONS: usize = 65_536;
/// The commit times of pushed rows whose seals are looked up together.
const PUSHES_AT_ONCE: usize = 65_536;
/// The newest files and sources of an input whose paths are read.
const NAMED_SOURCES: usize = 1_000;

/// Collects the rows that a lookup has used of each input. Its methods block.
pub(super) struct OriginSearch<'a> {
    app: &'a App,
    histories: BTreeMap<HistoryId, Commits>,
    inputs: Vec<UsedRows>,
}

/// What the commit times of a history stand for.
struct Commits {
    loads: BTreeMap<TimestampUs, Hash>,
    withdrawn: Withdrawals,
    /// Pushed rows from this time on have no record yet.
    unsealed: TimestampUs,
}

struct UsedRows {
    view: Arc<ViewDefinition>,
    /// The records of loads, each with the positions of the used rows in it. `None` stands for all.
    loads: BTreeMap<Hash, Option<BTreeSet<u64>>>,
    seals: BTreeSet<Hash>,
    /// The commit times of pushed rows whose seals are not looked up yet.
    pushes: BTreeMap<TimestampUs, u64>,
    has_pushes: bool,
    /// When pushed rows among them were withdrawn.
    withdrawal_times: BTreeSet<TimestampUs>,
}

impl<'a> OriginSearch<'a> {
    /// `views` has the view of each input.
    pub(super) fn new(app: &'a App, views: &[Arc<ViewDefinition>]) -> Self {
        let histories: BTreeSet<HistoryId> = views.iter().map(|view| view.recorded_history()).collect();
        let unused = |view: &Arc<ViewDefinition>| UsedRows {
            view: view.clone(),
            loads: BTreeMap::new(),
            seals: BTreeSet::new(),
            pushes: BTreeMap::new(),
            has_pushes: false,
            withdrawal_times: BTreeSet::new(),
        };
        Self {
            app,
            histories: histories.into_iter().map(|history| (history, Commits::of(app, history))).collect(),
            inputs: views.iter().map(unused).collect(),
        }
    }

    /// Adds a row, given by its commit time and its position in the commit.
    pub(super) fn add(&mut self, input: usize, commit_time: TimestampUs, position: Option<u64>) {
        let Some(used) = self.inputs.get_mut(input) else { return };
        let Some(commits) = self.histories.get(&used.view.recorded_history()) else { return };
        if let Some(load) = commits.loads.get(&commit_time) {
            let positions = used.loads.entry(*load).or_insert_with(|| Some(BTreeSet::new()));
            match (positions.as_mut(), position) {
                (Some(known), Some(position)) if known.len() < POSITIONS => _ = known.insert(position),
                _ => *positions = None,
            }
            return;
        }
        used.has_pushes = true;
        used.withdrawal_times.extend(commits.withdrawn.at(commit_time));
        used.pushes.extend((commit_time < commits.unsealed).then_some((commit_time, 1)));
        if used.pushes.len() >= PUSHES_AT_ONCE {
            used.find_seals(self.app);
        }
    }

    /// The origins of each input.
    pub(super) fn finish(self) -> Result<Vec<Origins>> {
        let (app, withdrawals) = (self.app, WithdrawalImpact::at(self.app.node().meta(), u64::MAX));
        self.inputs.into_iter().map(|used| used.origins(app, &withdrawals)).collect()
    }
}

impl Commits {
    fn of(app: &App, history: HistoryId) -> Self {
        let unsealed = {
            let rows = app.node().rows().read();
            rows.history(history)
                .and_then(|rows| rows.unsealed().map(|(_, run)| run.summary.first_commit).min())
        };
        let meta = app.node().meta().read();
        let loads = meta.loads_of(history);
        Self {
            loads: loads.map(|(_, load)| (load.commit_time, load.record)).collect(),
            withdrawn: meta.withdrawn_by_callers(history),
            unsealed: unsealed.unwrap_or(TimestampUs::MAX),
        }
    }
}

impl UsedRows {
    fn find_seals(&mut self, app: &App) {
        let pushes = std::mem::take(&mut self.pushes);
        let seals = app.node().meta().read().records_of_rows(self.view.recorded_history(), &pushes);
        self.seals.extend(seals.into_keys());
    }

    fn origins(mut self, app: &App, withdrawals: &WithdrawalImpact) -> Result<Origins> {
        self.find_seals(app);
        let mut origins = Origins::default();
        let written = self.view.aggregates().map_or(self.view.id, |aggregates| aggregates.events);
        let pushed_to = app.node().meta().read().view_record(written).filter(|_| self.has_pushes);
        let records: Vec<Hash> = self.loads.keys().chain(&self.seals).copied().collect();
        let impact = impact::upstream_of_rows(app.node().meta(), &records, pushed_to);
        origins.doubts.extend(impact.incomplete().map(|doubt| doubt.to_string()));
        for load in impact.of_kind(Kind::Load) {
            let list = match load.verdict {
                _ if self.loads.contains_key(&load.node.id) => &mut origins.loads,
                Verdict::Affected => &mut origins.input_loads,
                Verdict::Possibly(_) | Verdict::NotAffected => &mut origins.possible_loads,
            };
            if app.may_see(&load.node) {
                list.insert(load.node.seq, load.node.title());
            } else {
                origins.doubts.insert("some rows come from a project that you cannot read".to_owned());
            }
            origins.may_be_withdrawn |=
                load.verdict != Verdict::Affected && withdrawals.is_withdrawn(&load.node.id);
        }
        let seals = impact.of_kind(Kind::Seal).into_iter().filter(|seal| seal.verdict == Verdict::Affected);
        origins.records.extend(seals.clone().map(|seal| seal.node.seq));
        let seals = seals.filter(|seal| !self.seals.contains(&seal.node.id));
        let view_of = |seal: Hash| app.records().neighbour(seal, Direction::Up, Role::SpecializationOf);
        let views: BTreeSet<Hash> = seals.filter_map(|seal| view_of(seal.node.id)).chain(pushed_to).collect();
        let views = views.into_iter().filter_map(|view| app.records().node(view));
        origins.pushes.extend(views.filter(|view| app.may_see(view)).map(|view| view.title()));
        let mut verdict = Verdict::NotAffected;
        origins.withdrawal_times.clone_from(&self.withdrawal_times);
        for input in self.withdrawn_inputs(app, withdrawals, &mut origins)? {
            verdict = verdict.max(input.verdict);
            origins.lacks_records |= input.verdict == Verdict::Possibly(Doubt::ManyWithdrawals);
            origins.withdrawn_rows.insert(input.title);
        }
        if !self.withdrawal_times.is_empty() || verdict == Verdict::Affected {
            origins.withdrawn_in.insert(self.view.to_string());
        } else if let Some(doubt) = verdict.doubt() {
            origins.may_be_withdrawn = true;
            origins
                .doubts
                .insert(format!("rows of {} were possibly made from withdrawn ones: {doubt}", self.view));
        }
        self.add_sources(app, &impact, &mut origins)?;
        Ok(origins)
    }

    /// The withdrawals behind the loads. Those of single files are left out, unless they have certainly taken one of the used rows.
    fn withdrawn_inputs(
        &self,
        app: &App,
        withdrawals: &WithdrawalImpact,
        origins: &mut Origins,
    ) -> Result<Vec<WithdrawnInput>> {
        let mut inputs = Vec::new();
        for (load, positions) in &self.loads {
            let mut behind = withdrawals.behind(load);
            if withdrawals.is_withdrawn(load)
                && let Some(files) = WithdrawnFiles::of(app, load, positions.as_ref())?
            {
                origins.withdrawal_times.extend(&files.times);
                behind.retain(|input| input.title != files.title || files.have_stayed == Some(false));
                if files.have_stayed.is_none() {
                    origins.may_be_withdrawn = true;
                    origins.doubts.insert(format!(
                        "only some files of a load behind {} were withdrawn, and it is not known whether their rows were used",
                        self.view
                    ));
                }
            }
            inputs.extend(behind);
        }
        Ok(inputs)
    }

    fn add_sources(&self, app: &App, impact: &Impact, origins: &mut Origins) -> Result<()> {
        // A computed load can have read one of the others as a whole.
        let (mut unused, mut is_computed) = (BTreeSet::new(), !origins.input_loads.is_empty());
        for (load, positions) in &self.loads {
            match unused_files(app, load, positions.as_ref())? {
                Some(files) => unused.extend(files),
                None => is_computed = true,
            }
        }
        let mut sources = impact.of_kind(Kind::Source);
        sources.retain(|one| {
            one.verdict == Verdict::Affected && (is_computed || !unused.contains(&one.node.id))
        });
        origins.lacks_records |= sources.iter().any(|one| !app.may_see(&one.node));
        origins.left_out = sources.len().saturating_sub(NAMED_SOURCES);
        for (id, seq) in sources.into_iter().skip(origins.left_out).map(|one| (one.node.id, one.node.seq)) {
            // The files behind a query are among the others.
            let Some(path) = lineage::note(app, id).filter(|path| !is_query(path)) else { continue };
            origins.records.insert(seq);
            match app.records().record(&id)? {
                Some(Record::Source(source)) if source.file.is_some() => _ = origins.files.insert(path, id),
                _ => _ = origins.sources.insert(path),
            }
        }
        Ok(())
    }
}

/// The files of a load that have none of the rows at some positions. `None` if it has other inputs than files.
fn unused_files(app: &App, load: &Hash, positions: Option<&BTreeSet<u64>>) -> Result<Option<Vec<Hash>>> {
    let Some(Record::Load(load)) = app.records().record(load)? else { return Ok(None) };
    let (mut unused, mut start) = (Vec::new(), 0);
    for id in &load.sources {
        let Some(Record::Source(source)) = app.records().record(id)? else { return Ok(None) };
        let end = start + source.file.map_or(0, |file| file.rows);
        unused.extend(positions.is_some_and(|used| used.range(start..end).next().is_none()).then_some(*id));
        start = end;
    }
    // If rows were left out, positions do not say which file.
    Ok(Some(if start == load.rows { unused } else { Vec::new() }))
}
