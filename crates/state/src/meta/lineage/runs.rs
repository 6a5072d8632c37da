//! Runs, their events, and links between records.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Record,
    graph::{At, Direction},
    record::{self, Input, Kind, MetricValue, Role, RunEvent, RunState},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{Action, ErrorKind, Hash, Problem, phrase};

use crate::{
    Error, Position, Result,
    command::{LinkDraft, Reply, RunEventDraft, StartRun},
    meta::{Meta, ledger::ledger_state::erasable},
};

/// The limits of a [small run](Meta::is_small_run): its records, and for each of them its size and the records that refer to it.
const SMALL_RUN_RECORDS: usize = 8;
const SMALL_RECORD_BYTES: usize = 1_024;
const SMALL_RECORD_USERS: usize = 16;

/// Everything that the ledger has about a run, up to one of its events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunFacts {
    /// The record of the run.
    pub run: Hash,
    /// The record of its parent run.
    pub parent: Option<Hash>,
    /// Its state.
    pub state: RunState,
    /// The revision of its code.
    pub code: Option<Commitment>,
    /// Its environment.
    pub environment: Option<Commitment>,
    /// Its inputs.
    pub inputs: BTreeSet<Input>,
    /// The outputs according to its events. Records that refer to the run themselves are not included.
    pub outputs: BTreeSet<Hash>,
    /// The newest value of each parameter.
    pub parameters: BTreeMap<String, Commitment>,
    /// The newest value of each metric.
    pub metrics: BTreeMap<String, MetricValue>,
}

impl Meta {
    /// Records a run. If the run is a [stub](is_stub), records an event instead, and the reply contains the last record of the
    /// run.
    pub(crate) fn start_run(
        &mut self,
        at: Position,
        agent: Hash,
        draft: StartRun,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.catalog.check_project(&draft.project)?;
        if let Some(known) = self.ledger.run_of_uuid(&draft.run) {
            let event = self.start_of_stub(known, draft)?;
            if event.state.is_none() && is_bare(&event) {
                return Ok(Reply::Recorded { record: self.last_of_run(&known)? });
            }
            return self.record_run_event(at, agent, event, batch);
        }
        let StartRun { project, job, run, parent, state, inputs, code, environment, parameters, foreign } =
            draft;
        let record = Record::Run(record::Run {
            project,
            job,
            run,
            parent,
            state,
            inputs,
            code: code.map(erasable),
            environment: environment.map(erasable),
            parameters: erasable_values(parameters),
            principal: erasable(agent),
            foreign,
        });
        Ok(Reply::Recorded { record: self.ledger.append(&record, at.commit_time, batch)? })
    }

    /// Converts the start of a run that is already recorded as a [stub](is_stub) to an event.
    ///
    /// # Errors
    /// The run is not a stub, or belongs to another job.
    fn start_of_stub(&self, known: Hash, start: StartRun) -> Result<RunEventDraft> {
        let StartRun { project, job, run: _, parent, state, inputs, code, environment, parameters, foreign } =
            start;
        match self.ledger.record(&known)? {
            Some(Record::Run(run)) if is_stub(&run) && run.project == project && run.job == job => {}
            _ => {
                return Err(Error::Conflict(format!(
                    "a run with this UUID is already recorded: {known}; use `lineate run event` to add to it"
                )));
            }
        }
        Ok(RunEventDraft {
            // Later events can arrive first. A late start must not reset the state.
            state: Some(state).filter(|state| *state != RunState::Started),
            parent,
            inputs,
            code,
            environment,
            parameters,
            foreign,
            ..RunEventDraft::of(known)
        })
    }

    /// Records an event of a run. If it only repeats the current state, nothing is recorded, and the reply contains the last
    /// record of the run.
    pub(crate) fn record_run_event(
        &mut self,
        at: Position,
        agent: Hash,
        draft: RunEventDraft,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let last = self.last_of_run(&draft.run)?;
        if is_bare(&draft) {
            match draft.state {
                None => {
                    return Err(Error::Invalid(
                        "the event is empty; it needs a state, an input, an output or another field".into(),
                    ));
                }
                state if state == self.run_facts(last)?.map(|facts| facts.state) => {
                    return Ok(Reply::Recorded { record: last });
                }
                Some(_) => {}
            }
        }
        let event = Record::RunEvent(self.run_event(agent, draft)?);
        Ok(Reply::Recorded { record: self.ledger.append(&event, at.commit_time, batch)? })
    }

    /// Returns the next event of a run.
    pub(super) fn run_event(&self, agent: Hash, draft: RunEventDraft) -> Result<RunEvent> {
        let RunEventDraft {
            run,
            state,
            inputs,
            outputs,
            parameters,
            metrics,
            foreign,
            parent,
            code,
            environment,
        } = draft;
        let last = self.last_of_run(&run)?;
        let project = self.ledger.project_of(&run);
        Ok(RunEvent {
            project: project.ok_or_else(|| no_run(&run))?,
            run,
            previous: Some(last).filter(|last| *last != run),
            state,
            inputs,
            outputs,
            parameters: erasable_values(parameters),
            metrics: metrics.into_iter().collect(),
            principal: erasable(agent),
            foreign,
            parent,
            code: code.map(erasable),
            environment: environment.map(erasable),
        })
    }

    /// Records a relation between two records.
    pub(crate) fn link(
        &mut self,
        at: Position,
        agent: Hash,
        draft: LinkDraft,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let LinkDraft { from, role, to, columns, certainty, foreign } = draft;
        if from == to {
            return Err(Error::Invalid(
                "a link connects two records, but both ends of this one are the same".into(),
            ));
        }
        if !role.is_ancestry() && role != Role::Generated {
            return Err(Error::Invalid(format!(
                "a link cannot have the relation `{role}`; use `was_derived_from`"
            )));
        }
        let missing = |id: &Hash| Error::NotFound {
            what: "record".into(),
            name: id.to_string(),
            hint: "; an agent cannot be linked".into(),
        };
        let project = self.ledger.project_of(&from);
        let project = project.ok_or_else(|| missing(&from))?;
        if self.ledger.entry(&to).is_none() {
            return Err(missing(&to));
        }
        let link = Record::Link(record::Link {
            project,
            from,
            role,
            to,
            columns,
            certainty,
            principal: erasable(agent),
            foreign,
        });
        Ok(Reply::Recorded { record: self.ledger.append(&link, at.commit_time, batch)? })
    }

    /// Returns the last event of a run, or the run itself if it has none.
    ///
    /// # Errors
    /// There is no such run.
    pub(in crate::meta) fn last_of_run(&self, run: &Hash) -> Result<Hash> {
        self.ledger.last_of_run(run).ok_or_else(|| no_run(run))
    }

    /// Returns everything that was recorded about a run up to one of its events. `None` if `at` is neither a run nor an event.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub fn run_facts(&self, at: Hash) -> Result<Option<RunFacts>> {
        let mut records = self.run_and_events(at).into_iter().rev();
        let id = records.next().unwrap_or(at);
        let Some(Record::Run(run)) = self.ledger.record(&id)? else { return Ok(None) };
        let mut facts = RunFacts {
            run: id,
            parent: run.parent,
            state: run.state,
            code: run.code,
            environment: run.environment,
            inputs: run.inputs,
            outputs: BTreeSet::new(),
            parameters: run.parameters,
            metrics: BTreeMap::new(),
        };
        for id in records {
            let Some(Record::RunEvent(event)) = self.ledger.record(&id)? else { continue };
            facts.parent = event.parent.or(facts.parent);
            facts.state = event.state.unwrap_or(facts.state);
            facts.code = event.code.or(facts.code);
            facts.environment = event.environment.or(facts.environment);
            facts.inputs.extend(event.inputs);
            facts.outputs.extend(event.outputs);
            facts.parameters.extend(event.parameters);
            facts.metrics.extend(event.metrics);
        }
        Ok(Some(facts))
    }

    /// Whether a run, up to one of its events, has so few records, inputs and outputs that an async task may read it. None of its records
    /// is in a file.
    pub fn is_small_run(&self, last: Hash) -> bool {
        let is_small = |id: Hash| {
            let bytes =
                self.ledger.entry(&id).and_then(|entry| self.ledger.records.bytes_in_memory(entry.seq));
            let mut users = self.ledger.graph().edges(id, Direction::Down, At::Newest);
            bytes.is_some_and(|bytes| bytes <= SMALL_RECORD_BYTES) && users.nth(SMALL_RECORD_USERS).is_none()
        };
        self.back_from(last).enumerate().all(|(place, id)| place < SMALL_RUN_RECORDS && is_small(id))
    }

    /// Returns a run and its events, newest first. `last` is the last event to include, or the run itself.
    pub fn run_and_events(&self, last: Hash) -> Vec<Hash> {
        self.back_from(last).collect()
    }

    /// The same, for callers that do not need all of them.
    pub fn back_from(&self, last: Hash) -> impl Iterator<Item = Hash> {
        let graph = self.ledger.graph();
        let before = move |event: &Hash| -> Option<Hash> {
            if self.ledger.entry(event)?.kind != Kind::RunEvent {
                return None;
            }
            let named =
                |role| graph.edges(*event, Direction::Up, At::Newest).find(move |edge| edge.role == role);
            named(Role::WasRevisionOf).or_else(|| named(Role::About)).map(|edge| edge.target)
        };
        std::iter::successors(Some(last), before)
    }
}

/// Whether a record has only the job and the UUID of a run. Such a stub is recorded for a run that another one names as its
/// parent, before the run itself is reported.
fn is_stub(run: &record::Run) -> bool {
    run.state == RunState::Started
        && run.parent.is_none()
        && run.inputs.is_empty()
        && run.code.is_none()
        && run.environment.is_none()
        && run.parameters.is_empty()
        && run.foreign.is_none()
}

/// Whether an event has nothing but possibly a state.
fn is_bare(event: &RunEventDraft) -> bool {
    event.inputs.is_empty()
        && event.outputs.is_empty()
        && event.parameters.is_empty()
        && event.metrics.is_empty()
        && event.foreign.is_none()
        && event.parent.is_none()
        && event.code.is_none()
        && event.environment.is_none()
}

fn erasable_values(values: Vec<(String, Hash)>) -> BTreeMap<String, Commitment> {
    values.into_iter().map(|(name, value)| (name, erasable(value))).collect()
}

fn no_run(run: &Hash) -> Error {
    let why = phrase!("run `{run}` does not exist; {start} records one"; start = Action::command_start_run());
    Problem::new(ErrorKind::NotFound, why).into()
}
