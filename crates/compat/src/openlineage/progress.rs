//! What the ledger has of a run when one of its events arrives, and which versions of a dataset the run can have read.
//!
//! Nothing here is for async tasks: it reads from disk. Commands wait for one record at most.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use lineate_ledger::{
    Record,
    graph::Node,
    record::{RunEvent, RunState},
};
use lineate_service::{App, Result};
use lineate_types::{Hash, NodeKind, NodeRef, RunRef, TimestampUs, VersionedName};

use crate::recent_runs::RecentRuns;

/// Versions of datasets that one run in the cache can have. A run with more is not cached.
const VERSIONS: usize = 8_192;

/// The runs that report, by their records.
pub(super) type Runs = RecentRuns<Mutex<Progress>>;

/// What is known of a run before an event.
#[derive(Clone)]
pub(crate) struct Progress {
    pub(crate) state: RunState,
    /// When that state began, if an event said so.
    pub(crate) since: Option<TimestampUs>,
    /// The earliest time that another system reported of it.
    pub(crate) earliest: Option<TimestampUs>,
    /// The versions that it read.
    pub(crate) read: BTreeSet<Hash>,
    /// The versions that it wrote itself. In an event, also those that others wrote after it began: it cannot have read them either.
    pub(crate) not_read: BTreeSet<Hash>,
    /// The starts that were unclear, and whose inputs a later event has.
    pub(super) clarified: BTreeSet<Hash>,
    /// The last record that was read: the run or an event of it.
    pub(crate) last: Option<Hash>,
    pub(super) has_events: bool,
    /// The place of its first event in the ledger.
    pub(super) first_place: Option<u64>,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            state: RunState::Started,
            since: None,
            earliest: None,
            read: BTreeSet::new(),
            not_read: BTreeSet::new(),
            clarified: BTreeSet::new(),
            last: None,
            has_events: false,
            first_place: None,
        }
    }
}

impl Progress {
    /// Reads all that was recorded of a run.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub(crate) fn read(app: &App, run: Hash) -> Result<Self> {
        let mut progress = Self::default();
        progress.catch_up(app, run)?;
        Ok(progress)
    }

    /// The same, for a run that reports. Reads only what was recorded since the last time.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub(super) fn of(app: &App, runs: &Runs, run: Hash) -> Result<Self> {
        let cached = runs.of(&run.to_string());
        let mut progress = cached.lock().unwrap_or_else(PoisonError::into_inner);
        progress.catch_up(app, run)?;
        if progress.read.len() + progress.not_read.len() > VERSIONS {
            return Ok(std::mem::take(&mut *progress));
        }
        Ok(progress.clone())
    }

    /// Marks unclear starts as clarified: a later event has recorded their inputs.
    pub(super) fn mark_clarified(runs: &Runs, run: Hash, starts: Vec<Hash>) {
        let cached = runs.of(&run.to_string());
        cached.lock().unwrap_or_else(PoisonError::into_inner).clarified.extend(starts);
    }

    fn catch_up(&mut self, app: &App, run: Hash) -> Result<()> {
        let before = self.last;
        let new = app.records().of_run(run, before);
        tracing::debug!(records = new.len(), "reading earlier reports");
        // Since the last time, the run can also have written what refers to the last record that was read.
        for id in before.into_iter().chain(new.into_iter().rev()) {
            self.not_read.extend(app.records().generated_by(id));
            if Some(id) != before
                && let Some(record) = app.records().record(&id)?
            {
                self.add(record);
                if self.has_events && self.first_place.is_none() {
                    self.first_place = app.records().entry(&id).map(|entry| entry.seq);
                }
            }
            self.last = Some(id);
        }
        Ok(())
    }

    fn add(&mut self, record: Record) {
        let claimed = record.foreign().and_then(|foreign| foreign.claimed_time);
        self.earliest = self.earliest.into_iter().chain(claimed).min();
        let inputs = match record {
            Record::Run(run) => {
                self.state = run.state;
                run.inputs
            }
            Record::RunEvent(RunEvent { state, inputs, outputs, .. }) => {
                self.has_events = true;
                self.not_read.extend(outputs);
                if let Some(state) = state {
                    (self.state, self.since) = (state, claimed);
                }
                inputs
            }
            _ => return,
        };
        self.read.extend(inputs.into_iter().map(|input| input.record));
    }

    /// The version that the run reads: the one that it read before, or else the newest one of another run that the caller may read.
    pub(super) fn version_to_read(
        &self,
        versions: &[Hash],
        may_read: impl Fn(&Hash) -> bool,
    ) -> Option<Hash> {
        let newest = |is_wanted: &dyn Fn(&Hash) -> bool| versions.iter().rev().copied().find(is_wanted);
        newest(&|version| self.read.contains(version))
            .or_else(|| newest(&|version| !self.not_read.contains(version) && may_read(version)))
    }
}

/// Whether a job that wrote one of these versions is running again, in another run than the one that reads them.
///
/// # Errors
/// A record is lost or damaged.
pub(super) fn is_any_written_again(app: &App, runs: &Runs, versions: &[Hash], reader: Hash) -> Result<bool> {
    for version in versions {
        let Some(Node { project, name: Some(name), .. }) = app.records().writer(*version) else { continue };
        let name = VersionedName { name, version: None };
        let newest = app.records().resolve(&NodeRef::Named { kind: NodeKind::Run, project, name })?.id;
        if newest != reader
            && matches!(Progress::of(app, runs, newest)?.state, RunState::Started | RunState::Running)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The run that wrote a version, if it has failed or was aborted.
///
/// # Errors
/// A record is lost or damaged.
pub(super) fn failed_writer(app: &App, runs: &Runs, version: Hash) -> Result<Option<RunRef>> {
    let writer = app.records().writer(version);
    let Some(Node { id, .. }) = writer else { return Ok(None) };
    if !matches!(Progress::of(app, runs, id)?.state, RunState::Failed | RunState::Aborted) {
        return Ok(None);
    }
    let record = app.records().record(&id)?;
    Ok(match record {
        Some(Record::Run(run)) => Some(RunRef::Uuid(run.run)),
        _ => None,
    })
}

/// Returns the versions that were written after a run began: they were reported later than its start, and have a later time. `began` is the
/// time of the start.
///
/// # Errors
/// A record is lost or damaged.
pub(super) fn written_after(
    app: &App,
    start: Hash,
    began: Option<TimestampUs>,
    versions: Vec<Hash>,
) -> Result<Vec<Hash>> {
    let ledger = app.records();
    let place = |id: &Hash| ledger.entry(id).map(|entry| entry.seq);
    let mut after = Vec::new();
    for version in versions.into_iter().filter(|version| place(version) > place(&start)) {
        let Some(Record::Source(source)) = ledger.record(&version)? else { continue };
        let written = source.foreign.and_then(|foreign| foreign.claimed_time);
        if written.zip(began).is_some_and(|(written, began)| written > began) {
            after.push(version);
        }
    }
    Ok(after)
}
