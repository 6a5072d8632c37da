//! Which rows of `check_results` callers have written. They could in earlier releases, and can without the setting `protect_records`.
//!
//! A row does not name its writer, but its commit time says in which load or run it came. The store never loads results, and the summary
//! or the seal of a run names its agents. If a run has rows of both the store and a caller, they cannot be told apart.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use lineate_ledger::Record;
use lineate_node::{Node, system};
use lineate_state::{RunNumber, command::RunKey};
use lineate_types::{Hash, HistoryId, TimestampUs, Withdrawals, WithdrawnSpan};

use crate::{Result, blocking, latest_rows::LatestRows};

/// Finds the rows of callers. Clones share what was read of the ledger.
#[derive(Clone, Default)]
pub(crate) struct Writers {
    /// Whether the rows of callers count as results.
    trusts_callers: Arc<AtomicBool>,
    /// For each history, the first run whose seal was not read yet, and what the earlier ones say.
    sealed: Arc<Mutex<BTreeMap<HistoryId, (RunNumber, CallerRows)>>>,
    /// The latest results, without the rows of callers.
    pub(crate) latest: LatestRows,
}

/// The commit times at which callers have written to a history.
#[derive(Clone, Default)]
pub(crate) struct CallerRows {
    /// The first and the last one of each load, and of each run without rows of the store.
    foreign: Vec<(TimestampUs, TimestampUs)>,
    /// Those of each run that also has rows of the store.
    mixed: Vec<(TimestampUs, TimestampUs)>,
    /// Whether the next rows could join a run that has rows of a caller.
    pub(crate) is_unsealed: bool,
}

impl Writers {
    pub(crate) fn trust_callers(&self, trusts: bool) {
        self.trusts_callers.store(trusts, Ordering::Relaxed);
    }

    /// The rows of callers that this node has applied. There are none if callers are trusted.
    pub(crate) async fn caller_rows(&self, node: &Node, history: HistoryId) -> Result<CallerRows> {
        if self.trusts_callers.load(Ordering::Relaxed) {
            return Ok(CallerRows::default());
        }
        let (writers, node) = (self.clone(), node.clone());
        blocking(move || Ok(writers.read(&node, history)?)).await
    }

    fn read(&self, node: &Node, history: HistoryId) -> lineate_node::Result<CallerRows> {
        // First, because a run is recorded before it leaves the memory, and an agent is registered before it writes.
        let (unsealed, open_number) = {
            let rows = node.rows().read();
            let Some(history) = rows.history(history) else { return Ok(CallerRows::default()) };
            let summaries = history.unsealed().map(|(number, run)| (number, run.summary.clone()));
            (summaries.collect::<BTreeMap<_, _>>(), history.open_number)
        };
        let store = node.access().agent(&system())?;
        let lock = || self.sealed.lock().unwrap_or_else(PoisonError::into_inner);
        let (unread, mut found) = lock().get(&history).cloned().unwrap_or_default();
        for run in (unread.0..open_number.0).map(RunNumber) {
            let meta = node.meta().read();
            let record = meta.seal_record(&RunKey { history, run }).map(|id| meta.ledger().record(&id));
            if let Some(Record::Seal(seal)) = record.transpose()?.flatten() {
                found.add(
                    (seal.first_commit, seal.last_commit),
                    seal.agents.keys().map(|agent| agent.0),
                    store,
                );
            }
        }
        let first_unsealed = unsealed.keys().next().copied().unwrap_or(open_number);
        lock().insert(history, (first_unsealed, found.clone()));
        for run in unsealed.values() {
            found.is_unsealed |=
                found.add((run.first_commit, run.last_commit), run.agents.keys().copied(), store);
        }
        let meta = node.meta().read();
        let loads = meta.loads_of(history);
        found.foreign.extend(loads.map(|(_, load)| (load.commit_time, load.commit_time)));
        Ok(found)
    }
}

impl CallerRows {
    /// Adds a run if a caller has written to it, and returns whether one has.
    fn add(
        &mut self,
        commits: (TimestampUs, TimestampUs),
        agents: impl Iterator<Item = Hash>,
        store: Option<Hash>,
    ) -> bool {
        let (own, callers): (Vec<Hash>, Vec<Hash>) = agents.partition(|agent| Some(*agent) == store);
        let runs = if own.is_empty() { &mut self.foreign } else { &mut self.mixed };
        if !callers.is_empty() && !runs.contains(&commits) {
            runs.push(commits);
        }
        !callers.is_empty()
    }

    /// The last commit time of a run with rows of both the store and a caller.
    pub(crate) fn mixed_until(&self) -> Option<TimestampUs> {
        self.mixed.iter().map(|(_, last)| *last).max()
    }

    /// Adds the rows that are certainly from callers to those that are left out.
    pub(crate) fn hiding_foreign(&self, withdrawn: Withdrawals) -> Withdrawals {
        hiding(withdrawn, &self.foreign)
    }

    /// Adds all rows that may be from callers to those that are left out.
    pub(crate) fn hiding_all(&self, withdrawn: Withdrawals) -> Withdrawals {
        hiding(self.hiding_foreign(withdrawn), &self.mixed)
    }
}

/// The rows are hidden from their first commit on, so no time sees them.
fn hiding(withdrawn: Withdrawals, commits: &[(TimestampUs, TimestampUs)]) -> Withdrawals {
    commits.iter().fold(withdrawn, |hidden, &(first, last)| {
        hidden.with(hidden.rest_of(WithdrawnSpan { first, last, at: first }))
    })
}
