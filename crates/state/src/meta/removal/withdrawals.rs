//! Withdraws rows, and records it (`docs/design/withdrawals.md`). The rows stay in their runs, and readers skip them.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{Record, record::Assertion};
use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Hash, HistoryId, Name, TimestampUs, ViewDefinition, ViewId, Withdrawals, WithdrawnSpan};
use minicbor::{Decode, Encode};

use crate::{
    Error, LoadId, Position, Result,
    catalog::watches::holds_rows_of,
    codec,
    command::{LoadKind, Reply, WithdrawalKind, WithdrawnRows},
    level::Level,
    meta::{LoadState, Meta, layout, ledger::ledger_state::erasable},
    scan::scan_kind,
};

/// The predicate of an assertion that a load, or rows that were pushed to a view, are withdrawn.
const WITHDRAWAL: &str = "withdrawal";
/// That of an assertion that a replay has rewritten rows of a view.
const REPLAY: &str = "replay";

/// A withdrawal that is committed or planned.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Withdrawal {
    /// Its commit time.
    #[n(0)]
    pub at: TimestampUs,
    /// The rows that were asked for.
    #[n(1)]
    pub rows: WithdrawnRows,
    /// Those of them that were not withdrawn before, by history. The copies of a history follow it.
    #[n(2)]
    pub spans: BTreeMap<HistoryId, Vec<WithdrawnSpan>>,
    /// Its last record. `None` while it is planned.
    #[n(3)]
    pub record: Option<Hash>,
    /// What has become of the rows. `None` while it is planned. Since level 20.
    #[n(4)]
    pub kind: Option<WithdrawalKind>,
}

/// The withdrawals of a store.
#[derive(Debug, Default)]
pub(in crate::meta) struct WithdrawalIndex {
    /// Oldest first.
    all: Vec<Withdrawal>,
    /// Derived from `all`.
    of_histories: BTreeMap<HistoryId, Withdrawals>,
    /// The commit times of those that replays have made.
    rewrites: BTreeSet<TimestampUs>,
}

impl WithdrawalIndex {
    fn add(&mut self, withdrawal: Withdrawal) {
        for (history, spans) in &withdrawal.spans {
            let of_history = self.of_histories.entry(*history).or_default();
            *of_history = of_history.with(spans.iter().copied());
        }
        if matches!(withdrawal.rows, WithdrawnRows::Rewritten { .. }) {
            self.rewrites.insert(withdrawal.at);
        }
        self.all.push(withdrawal);
    }

    /// When the rows of a commit were withdrawn. Rewritten rows are withdrawn with the load of their replay.
    fn withdrawn_at(&self, history: HistoryId, commit_time: TimestampUs) -> Option<TimestampUs> {
        self.of_histories.get(&history)?.at(self.last_copy(history, commit_time))
    }

    /// The commit time of the last replay that has rewritten the rows of a commit, or else their own.
    fn last_copy(&self, history: HistoryId, mut commit_time: TimestampUs) -> TimestampUs {
        let Some(hidden) = self.of_histories.get(&history) else { return commit_time };
        // A replay only rewrites earlier rows, so this ends.
        while let Some(next) = hidden.at(commit_time).filter(|at| self.rewrites.contains(at)) {
            commit_time = next;
        }
        commit_time
    }
}

impl Meta {
    /// All withdrawals, oldest first.
    pub fn withdrawals(&self) -> &[Withdrawal] {
        &self.withdrawals.all
    }

    /// The withdrawn rows of a history that has records. For a view, that is [`ViewDefinition::recorded_history`].
    pub fn withdrawn(&self, history: HistoryId) -> Withdrawals {
        self.withdrawals.of_histories.get(&history).cloned().unwrap_or_default()
    }

    /// The commit time at which a load was withdrawn, if it was.
    pub fn withdrawn_at(&self, load: &LoadState) -> Option<TimestampUs> {
        self.withdrawals.withdrawn_at(load.history, load.commit_time)
    }

    /// The commit time at which a load was withdrawn, or rewritten by a replay.
    pub(in crate::meta) fn hidden_at(&self, load: &LoadState) -> Option<TimestampUs> {
        self.withdrawals.of_histories.get(&load.history)?.at(load.commit_time)
    }

    /// Like [`Self::withdrawn`], without the rows that still count in the load of a replay.
    pub fn withdrawn_by_callers(&self, history: HistoryId) -> Withdrawals {
        let hidden = self.withdrawn(history);
        let spans = hidden.spans().iter().filter_map(|span| {
            self.withdrawals.withdrawn_at(history, span.first).map(|at| WithdrawnSpan { at, ..*span })
        });
        Withdrawals::default().with(spans)
    }

    /// Whether any rows were withdrawn, and not just rewritten.
    pub fn has_withdrawn_rows(&self) -> bool {
        self.withdrawals.all.len() > self.withdrawals.rewrites.len()
    }

    /// The rewrites whose rows a load has: that of its own replay, and those of the replays that it has rewritten.
    pub fn rewrites_in(&self, id: LoadId) -> Vec<&Withdrawal> {
        let index = &self.withdrawals;
        let Some(load) = self.loads.get(&id).filter(|load| index.rewrites.contains(&load.commit_time)) else {
            return Vec::new();
        };
        let rewrites = index.all.iter().filter(|one| index.rewrites.contains(&one.at));
        rewrites
            .filter(|one| one.spans.contains_key(&load.history))
            .filter(|one| index.last_copy(load.history, one.at) == load.commit_time)
            .collect()
    }

    /// Refuses to withdraw rows that would go on counting, because the load of a replay has them now, and is not among those `beside` them.
    fn check_not_rewritten(
        &self,
        history: HistoryId,
        wanted: WithdrawnSpan,
        beside: &[LoadId],
    ) -> Result<()> {
        let hidden = self.withdrawn(history);
        let is_beside = |time: TimestampUs| {
            beside.iter().filter_map(|id| self.loads.get(id)).any(|load| load.commit_time == time)
        };
        let spans = hidden.touching(wanted.first, wanted.last).iter();
        let mut copies = spans.map(|span| self.withdrawals.last_copy(history, span.first));
        let Some(time) = copies.find(|time| !hidden.has(*time) && !is_beside(*time)) else { return Ok(()) };
        let Some((id, _)) = self.loads().find(|(_, load)| load.commit_time == time) else { return Ok(()) };
        Err(Error::Conflict(format!(
            "a replay has rewritten these rows, so they are part of load:l{} now; withdraw all of that, remove the wrong rows from the \
             source, and replay it again; this loses the rows that the source no longer has",
            id.0
        )))
    }

    /// Whether rows of a view were withdrawn after a commit time. Whatever was computed from its rows up to then may have them.
    pub(in crate::meta) fn has_lost_rows(&self, view: ViewId, after: TimestampUs) -> bool {
        let Some(view) = self.catalog.view_by_id(view) else { return false };
        let mut later = self.withdrawals.all.iter().rev().take_while(|withdrawal| withdrawal.at > after);
        later.any(|withdrawal| withdrawal.spans.contains_key(&view.recorded_history()))
    }

    /// Returns a load, and those that its command wrote into other versions of the view and into the view with its held rows. For a
    /// refresh, also those with its further tombstones.
    ///
    /// # Errors
    /// There is no such load.
    pub fn loads_with(&self, id: LoadId) -> Result<Vec<(LoadId, &LoadState)>> {
        let missing =
            || Error::NotFound { what: "load".into(), name: format!("l{}", id.0), hint: String::new() };
        let load = self.loads.get(&id).ok_or_else(missing)?;
        let view_of = |load: &LoadState| self.catalog.every_view().find(|view| view.id == load.view);
        let name_of = |load: &LoadState| view_of(load).map(|view| (&view.project, view.name.as_str()));
        let holds_for =
            |load: &LoadState| view_of(load).and_then(|view| Some((&view.project, holds_rows_of(view)?)));
        // Loads of format 2 into different views can have the same commit time.
        let is_sibling =
            |other: &LoadState| name_of(other) == name_of(load) || holds_for(other) == name_of(load);
        let siblings = self.loads_of_commit(load.commit_time).filter(|(_, other)| is_sibling(other));
        let mut ids: BTreeSet<LoadId> = siblings.map(|(other, _)| other).collect();
        if matches!(load.kind(), LoadKind::Refresh(_)) {
            // The record of further tombstones names that of their refresh.
            let users = self.loads_naming(load.record).into_iter();
            ids.extend(users.filter(|other| self.completed_refresh(*other) == Some(id)));
        }
        Ok(ids.into_iter().filter_map(|other| self.load_with_id(other)).collect())
    }

    /// Returns what a withdrawal at a commit time would take. It has no spans if all these rows are withdrawn already. `beside` are the
    /// loads that its command withdraws, too.
    ///
    /// # Errors
    /// The load or a view does not exist any more, or the times are not in order.
    pub fn plan_withdrawal(
        &self,
        rows: &WithdrawnRows,
        beside: &[LoadId],
        at: TimestampUs,
    ) -> Result<Withdrawal> {
        let mut spans: BTreeMap<HistoryId, Vec<WithdrawnSpan>> = BTreeMap::new();
        match rows {
            WithdrawnRows::Load(id) => {
                if let Some(LoadId(result)) = self.completed_refresh(*id) {
                    return Err(Error::Invalid(format!(
                        "load:l{} only lists keys that the refresh load:l{result} did not return, and is withdrawn with it",
                        id.0
                    )));
                }
                let (loads, read) = (self.loads_with(*id)?, self.catalog.histories());
                for (_, load) in loads.into_iter().filter(|(_, load)| read.contains(&load.history)) {
                    let span = WithdrawnSpan { first: load.commit_time, last: load.commit_time, at };
                    self.check_not_rewritten(load.history, span, beside)?;
                    spans.entry(load.history).or_default().extend(self.withdrawn(load.history).rest_of(span));
                }
                if spans.is_empty() {
                    let why = format!("load:l{} has no rows any more, because its view was removed", id.0);
                    return Err(Error::Conflict(why));
                }
            }
            WithdrawnRows::Rewritten { view, first, last } => {
                self.check_level(Level::FEEDS, "replaying a source")?;
                if first > last || *last >= at {
                    return Err(Error::Invalid("a replay can only rewrite earlier rows".into()));
                }
                let history = self.pushed_view(*view)?.history;
                let span = WithdrawnSpan { first: *first, last: *last, at };
                spans.insert(history, self.withdrawn(history).rest_of(span));
            }
            WithdrawnRows::Pushed { views, first, last } => {
                if first > last || *last >= at {
                    return Err(Error::Invalid(
                        "the time of the pushes must end after it begins, and before now".into(),
                    ));
                }
                for view in views {
                    let history = self.pushed_view(*view)?.history;
                    let span = WithdrawnSpan { first: *first, last: *last, at };
                    self.check_not_rewritten(history, span, beside)?;
                    spans.insert(history, self.not_pushed(history).rest_of(span));
                }
            }
        }
        spans.retain(|_, spans| !spans.is_empty());
        Ok(Withdrawal { at, rows: rows.clone(), spans, record: None, kind: None })
    }

    fn pushed_view(&self, id: ViewId) -> Result<&ViewDefinition> {
        let view = self.catalog.views().find(|view| view.id == id).ok_or_else(|| Error::no_view(id))?;
        self.catalog.check_has_rows(view)?;
        Ok(view)
    }

    /// The commit times of a history that have no pushed rows to withdraw: those that are withdrawn, and those of its loads.
    fn not_pushed(&self, history: HistoryId) -> Withdrawals {
        let loads =
            self.loads_of(history).map(|(_, load)| load).filter(|load| self.hidden_at(load).is_none());
        let times: BTreeSet<TimestampUs> = loads.map(|load| load.commit_time).collect();
        self.withdrawn(history).with(times.into_iter().map(|at| WithdrawnSpan { first: at, last: at, at }))
    }

    /// Returns the records of the loads or sealed runs that have the rows of a withdrawal. A sealed run can have others, too.
    ///
    /// # Errors
    /// A record is damaged.
    pub fn records_withdrawn_by(&self, withdrawal: &Withdrawal) -> Result<Vec<Hash>> {
        let (first, last) = match &withdrawal.rows {
            WithdrawnRows::Load(id) => {
                let mut records: Vec<Hash> =
                    self.loads_with(*id)?.into_iter().map(|(_, load)| load.record).collect();
                for rewrite in self.rewrites_in(*id) {
                    records.extend(self.records_withdrawn_by(rewrite)?);
                }
                return Ok(records);
            }
            WithdrawnRows::Pushed { first, last, .. } | WithdrawnRows::Rewritten { first, last, .. } => {
                (*first, *last)
            }
        };
        let mut records = Vec::new();
        if matches!(withdrawal.rows, WithdrawnRows::Rewritten { .. }) {
            let loads = self.loads.values().filter(|load| self.hidden_at(load) == Some(withdrawal.at));
            records.extend(loads.map(|load| load.record));
        }
        for (run, (id, first_commit)) in &self.seals {
            // The last commit is before the seal, so most records need not be read.
            let may_have = withdrawal.spans.contains_key(&run.history)
                && *first_commit <= last
                && self.ledger.entry(id).is_some_and(|entry| entry.commit_time >= first);
            if may_have
                && matches!(self.ledger.record(id)?, Some(Record::Seal(seal)) if seal.last_commit >= first)
            {
                records.push(*id);
            }
        }
        Ok(records)
    }

    /// Checks a withdrawal before anything is changed. Returns it with its records.
    pub(crate) fn check_withdrawal(
        &self,
        at: Position,
        agent: Hash,
        (rows, beside): (&WithdrawnRows, &[LoadId]),
        kind: Option<WithdrawalKind>,
        note: Hash,
    ) -> Result<(Withdrawal, Vec<Record>)> {
        self.check_level(Level::WITHDRAWALS, "withdrawing rows")?;
        if kind.is_some() {
            self.check_level(Level::V0_20, "stating the kind of a withdrawal")?;
        }
        let withdrawal = Withdrawal { kind, ..self.plan_withdrawal(rows, beside, at.commit_time)? };
        let mut subjects = BTreeMap::new();
        match rows {
            WithdrawnRows::Load(id) => {
                // The record about a refresh stands for its further tombstones, too.
                let loads =
                    self.loads_with(*id)?.into_iter().filter(|(id, _)| self.completed_refresh(*id).is_none());
                subjects.extend(loads.map(|(_, load)| (load.history, load.record)));
            }
            WithdrawnRows::Rewritten { view, .. } => {
                subjects.insert(self.pushed_view(*view)?.history, self.recorded_view(*view)?);
            }
            WithdrawnRows::Pushed { views, .. } => {
                for view in views {
                    subjects.insert(self.pushed_view(*view)?.history, self.recorded_view(*view)?);
                }
            }
        }
        let mut records = Vec::new();
        let predicate = if matches!(rows, WithdrawnRows::Rewritten { .. }) { REPLAY } else { WITHDRAWAL };
        for (_, about) in subjects.into_iter().filter(|(history, _)| withdrawal.spans.contains_key(history)) {
            let project = self.ledger.project_of(&about);
            records.push(Record::Assertion(Assertion {
                project: project.ok_or_else(|| crate::meta::unrecorded(format!("record {about}")))?,
                about,
                predicate: Name::new(predicate).expect("invariant: lowercase letters are a name"),
                value: Some(erasable(note)),
                replaces: None,
                principal: erasable(agent),
                foreign: None,
                review: None,
            }));
        }
        // Refused and not ignored, so that the text of the reason is not kept without a record.
        if records.is_empty() {
            return Err(Error::Conflict("these rows are withdrawn already".into()));
        }
        Ok((withdrawal, records))
    }

    /// Checks that some loads can be withdrawn together with `first`. Each is checked alone, so no two may have the same rows.
    pub(crate) fn check_further_loads(
        &self,
        first: &WithdrawnRows,
        further: &[LoadId],
        has_replacement: bool,
    ) -> Result<()> {
        self.check_level(Level::KEPT_PAST, "replacing all loads of a view")?;
        let first = match (first, has_replacement) {
            (WithdrawnRows::Load(first), true) => Some(first),
            (WithdrawnRows::Pushed { .. }, true) => {
                self.check_level(Level::V0_20, "replacing pushed rows")?;
                None
            }
            _ => {
                return Err(Error::Invalid(
                    "several loads are only withdrawn by a load that replaces them".into(),
                ));
            }
        };
        let loads = further.iter().chain(first).filter_map(|id| self.loads.get(id));
        let commits: BTreeSet<TimestampUs> =
            loads.filter(|load| load.kind().refreshed_for().is_none()).map(|load| load.commit_time).collect();
        match commits.len() == further.len() + usize::from(first.is_some()) {
            true => Ok(()),
            false => Err(Error::Invalid(
                "each replaced load must exist, be of another commit, and be no refresh".into(),
            )),
        }
    }

    /// Records a withdrawal that [`Self::check_withdrawal`] returned.
    pub(crate) fn record_withdrawal(
        &mut self,
        (mut withdrawal, records): (Withdrawal, Vec<Record>),
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        for record in &records {
            withdrawal.record = Some(self.ledger.append(record, withdrawal.at, batch)?);
        }
        let record = withdrawal.record.expect("invariant: a checked withdrawal has a record");
        let earlier = self.withdrawals.all.iter().rev().take_while(|other| other.at == withdrawal.at).count();
        batch.put(layout::withdrawal(withdrawal.at, earlier as u64), codec::encode(&withdrawal));
        let load = match withdrawal.rows {
            WithdrawnRows::Load(id) => self.loads.get(&id),
            WithdrawnRows::Pushed { .. } | WithdrawnRows::Rewritten { .. } => None,
        };
        let refresh = load.and_then(|load| Some((load.history, load.kind().refreshed_for()?)));
        self.withdrawals.add(withdrawal);
        self.index_last_withdrawal(batch);
        if let Some((history, at)) = refresh {
            self.forget_withdrawn_refresh(history, at, batch);
        }
        Ok(Reply::Recorded { record })
    }

    pub(in crate::meta) fn restore_withdrawals(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::WITHDRAWAL, |_, value| {
            self.withdrawals.add(codec::decode("withdrawal", value)?);
            Ok(())
        })
    }
}
