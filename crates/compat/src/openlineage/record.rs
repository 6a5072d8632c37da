//! Records events of OpenLineage.
//!
//! - A run is a run, and an event is an event of it. The first one records the run too.
//! - A dataset is a source without a file. Each run that writes it makes one more version of it, and runs read the newest one.
//!   `outputs` says when a run has written.
//! - Some tools report everything at the end, first all starts. If another run may be writing what a run reads, the next event of the run
//!   tells which version that is.
//! - A dataset can have several names: see `aliases`. Events without a run are `descriptions`.
//! - Columns that were made from others are links between two versions.
//!
//! Invariant: an event takes effect once, also if only a part of it was recorded before. Everything that follows from it has a name in the
//! other system, and is imported under that.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::try_join_all;
use lineate_ledger::record::{Certainty, ColumnLink, InputRole, Role, RunState};
use lineate_node::api::{
    ForeignMetadata, ForeignName, ImportRequest, Imported, LinkRequest, RunEventRequest, RunRequest,
    SourceRequest,
};
use lineate_service::{App, Error, Result, blocking, catalog, runs};
use lineate_types::{Hash, Name, NodeRef, RunRef, TimestampUs};

use super::{
    event::{Dataset, Event, Job, Run, Stage},
    outputs::{self, Before, Output, Outputs},
    progress::{Progress, Runs, failed_writer, is_any_written_again, written_after},
    symlinks::Moment,
};
use crate::{
    datasets::{self, DatasetId, aliases},
    events_of,
    foreign_name::name_like,
};

/// Datasets of an event that are recorded at the same time. Their commands share the writes to the disk.
pub(super) const AT_ONCE: usize = 64;
/// Earlier events of a run that are in memory at the same time.
const EVENTS_AT_ONCE: usize = 16;

/// Records an event, unless that was done before.
///
/// # Errors
/// It is not an event of OpenLineage, or the caller may not write in the project of its job.
pub(super) async fn record(app: &App, runs: &Arc<Runs>, bytes: &[u8]) -> Result<()> {
    lineate_service::json_size::check(bytes)?;
    let event: Event<'_> = serde_json::from_slice(bytes)
        .map_err(|cause| Error::Invalid(format!("this is not an event of OpenLineage: {cause}")))?;
    let subject = match (&event.run, &event.job, &event.dataset) {
        (Some(run), Some(job), _) => {
            run_uuid(&run.run_id)?;
            Subject::Run(run, job)
        }
        (None, _, Some(dataset)) => Subject::Dataset(dataset),
        (None, Some(job), None) => Subject::Job(job),
        _ => return Err(Error::Invalid("an event needs a run and its job, or a dataset, or a job".into())),
    };
    catalog::ensure_project(app).await?;
    let namespace = event.job.as_ref().map(|job| job.namespace.as_str());
    let (project, reading) = (project(app, namespace)?, app.for_reading()?);
    let recorder = Recorder { app, reading, runs, project, time: event.time() };
    match subject {
        Subject::Run(run, job) => recorder.record_run_event(bytes, &event, run, job).await,
        Subject::Dataset(dataset) => {
            recorder.record_symlinks(bytes, vec![dataset], Moment::Event).await?;
            recorder.record_dataset_event(bytes, dataset).await
        }
        Subject::Job(job) => {
            recorder.record_symlinks(bytes, event.datasets().collect(), Moment::Event).await?;
            recorder.record_job_event(bytes, &event, job).await
        }
    }
}

/// What an event is about.
enum Subject<'a, 'e> {
    Run(&'a Run<'e>, &'a Job<'e>),
    Dataset(&'a Dataset<'e>),
    Job(&'a Job<'e>),
}

fn run_uuid(id: &str) -> Result<[u8; 16]> {
    match id.parse() {
        Ok(RunRef::Uuid(uuid)) => Ok(uuid),
        _ => Err(Error::Invalid(format!("`{id}` is not an id of a run: it must be a UUID"))),
    }
}

/// The project of a job: the one that its namespace names, or else the default one.
fn project(app: &App, namespace: Option<&str>) -> Result<Option<Name>> {
    let named = namespace.and_then(|namespace| Name::new(namespace).ok());
    let is_project = |name: &Name| catalog::has_project(app, name);
    app.project(named.filter(is_project))
}

/// The names that a dataset has in the other system.
pub(super) struct DatasetNames {
    version: Option<ForeignName>,
    /// All versions of it share this one.
    dataset: ForeignName,
}

impl DatasetNames {
    pub(super) fn new(namespace: &str, name: &str, version: Option<&str>) -> Self {
        Self {
            version: version.map(|version| datasets::version(namespace, name, version)),
            dataset: datasets::dataset(namespace, name),
        }
    }

    /// Splits the names into the one that is unique to a record, and the shared ones.
    pub(super) fn divided(self) -> (ForeignName, Vec<ForeignName>) {
        match self.version {
            Some(version) => (version, vec![self.dataset]),
            None => (self.dataset, Vec::new()),
        }
    }
}

/// Columns of an output that were made from those of another dataset.
struct DerivedColumns {
    output: Hash,
    namespace: String,
    name: String,
    columns: BTreeSet<ColumnLink>,
}

/// Records everything that follows from one event.
pub(super) struct Recorder<'a> {
    pub(super) app: &'a App,
    /// The same, for what the event refers to. A trace of the run shows it.
    pub(super) reading: App,
    runs: &'a Arc<Runs>,
    project: Option<Name>,
    pub(super) time: Option<TimestampUs>,
}

impl Recorder<'_> {
    async fn record_run_event(
        &self,
        bytes: &[u8],
        event: &Event<'_>,
        run: &Run<'_>,
        job: &Job<'_>,
    ) -> Result<()> {
        let this = self.run(&run.run_id, &job.name).await?;
        self.app.check_run(&this)?;
        let parent = match run.parent() {
            Some(parent) => Some(self.run(&parent.run.run_id, &parent.job.name).await?),
            None => None,
        };
        let parent = parent.filter(|parent| self.reading.check_run(parent).is_ok());
        let (app, runs, record) = (self.app.clone(), self.runs.clone(), self.app.records().run(&this)?);
        let mut progress = blocking(move || Progress::of(&app, &runs, record)).await?;
        self.record_symlinks(bytes, event.inputs().iter().collect(), Moment::Read(progress.earliest)).await?;
        let is_first = event.is_start() && !progress.has_events;
        let is_unclear = is_first && self.is_any_being_written(event.inputs(), &this).await?;
        let known = self.app.records().imported(&event_name(bytes)).await?.pop();
        let is_known = known.is_some();
        let has_written = self.has_written(&this, event, known, progress.state).await?;
        let mut unclear = self.app.records().imported(&unclear_name(&this)).await?;
        unclear.retain(|start| !progress.clarified.contains(start));
        let found = match is_unclear || is_known {
            true => Vec::new(),
            false => {
                let declared = self.declared_inputs(&unclear, &mut progress).await?;
                [declared, self.inputs_of_run(event.inputs(), &progress).await?].concat()
            }
        };
        let new = found.into_iter().filter(|input| progress.read.insert(*input));
        let inputs = new.map(|input| (NodeRef::Id(input), InputRole::Input)).collect();
        let names = match event.stage() {
            Stage::Start if is_unclear => vec![start_name(&this), unclear_name(&this)],
            Stage::Start => vec![start_name(&this)],
            Stage::Failed => Vec::new(),
            _ if has_written => vec![written_name(&this)],
            _ => self.declaration_names(&this, event).await?,
        };
        let request = RunEventRequest {
            run: this.clone(),
            state: event.state(progress.state, progress.since),
            inputs,
            outputs: Vec::new(),
            parameters: run.parameters(),
            metrics: Vec::new(),
            parent,
            code: job.revision(),
            environment: run.engine(),
            foreign: self.foreign(&job.name, Some(bytes)),
        };
        self.import(event_name(bytes), names, Imported::RunEvent(request)).await?;
        if !is_unclear && !is_known && !unclear.is_empty() {
            let runs = self.runs.clone();
            let mark = move || {
                Progress::mark_clarified(&runs, record, unclear);
                Ok(())
            };
            blocking(mark).await?;
        }
        // After the inputs: a run can read a table, and write it to another path.
        self.record_symlinks(bytes, event.outputs().iter().collect(), Moment::Event).await?;
        if has_written {
            let mut outputs = self.declared_outputs(&this, None).await?;
            outputs.add(event);
            return self.record_outputs(&this, outputs, progress).await;
        }
        if event.stage() == Stage::Failed {
            return Ok(());
        }
        // An event can arrive after the one that says that the run has written. Both are recorded before they look for each other, so if
        // they arrive together, one finds the other.
        let Some(written) = self.app.records().imported(&written_name(&this)).await?.pop() else {
            return Ok(());
        };
        let mut outputs = self.declared_outputs(&this, Some(written)).await?;
        if event.stage() == Stage::Other {
            outputs.add(event);
        }
        self.record_outputs(&this, outputs, progress).await
    }

    /// Whether an event says that its run has written. `known` is its record if it was sent before, and then the answer stays the same.
    async fn has_written(
        &self,
        run: &RunRef,
        event: &Event<'_>,
        known: Option<Hash>,
        state: RunState,
    ) -> Result<bool> {
        if let Some(known) = known {
            return Ok(self.app.records().imported(&written_name(run)).await?.contains(&known));
        }
        let start = self.app.records().imported(&start_name(run)).await?.pop();
        let mut before = Before { state, has_start: start.is_some(), is_continuous: None };
        if matches!(event.stage(), Stage::Running | Stage::Other) && event.is_continuous().is_none() {
            self.visit(start.as_slice(), |start| before.is_continuous = start.is_continuous()).await?;
        }
        Ok(outputs::has_written(event, before))
    }

    /// The names of an event that only declares outputs. It has none if an earlier event declared the same.
    async fn declaration_names(&self, run: &RunRef, event: &Event<'_>) -> Result<Vec<ForeignName>> {
        let Some(declaration) = outputs::declaration(event) else { return Ok(Vec::new()) };
        let same =
            ForeignName::new("declaration of run", [run.to_string().as_str(), declaration.to_hex().as_str()]);
        let is_new = self.app.records().imported(&same).await?.is_empty();
        Ok(if is_new { vec![same, declared_name(run)] } else { Vec::new() })
    }

    /// The outputs that a run has declared at its start and since, and those of the event `last`.
    async fn declared_outputs(&self, run: &RunRef, last: Option<Hash>) -> Result<Outputs> {
        let mut events = self.app.records().imported(&start_name(run)).await?;
        events.extend(self.app.records().imported(&declared_name(run)).await?);
        events.extend(last);
        let mut outputs = Outputs::default();
        self.visit(&events, |event| outputs.declare(event)).await?;
        Ok(outputs)
    }

    /// Records the versions that a run has written.
    async fn record_outputs(&self, run: &RunRef, outputs: Outputs, mut progress: Progress) -> Result<()> {
        let outputs = outputs.written();
        let mut derived = Vec::new();
        for some in outputs.chunks(AT_ONCE) {
            let recording: Vec<_> = some
                .iter()
                .map(|(dataset, Output { version, .. })| self.record_output(run, dataset, version.as_deref()))
                .collect();
            let recorded = try_join_all(recording).await?;
            progress.not_read.extend(&recorded);
            for ((_, written), output) in some.iter().zip(recorded) {
                let columns = written.derived.clone().into_iter();
                derived.extend(columns.map(|((namespace, name), columns)| DerivedColumns {
                    output,
                    namespace,
                    name,
                    columns,
                }));
            }
        }
        for some in derived.chunks(AT_ONCE) {
            let linking: Vec<_> = some.iter().map(|derived| self.link(derived, &progress)).collect();
            try_join_all(linking).await?;
        }
        for (dataset, _) in &outputs {
            self.link_early_readers(dataset, self.time).await?;
        }
        Ok(())
    }

    /// Records a version of a dataset that a run has written, unless that was done before.
    async fn record_output(
        &self,
        run: &RunRef,
        (namespace, name): &DatasetId,
        version: Option<&str>,
    ) -> Result<Hash> {
        let by = run.to_string();
        let of_run = [by.as_str(), namespace.as_str(), name.as_str()];
        let any = ForeignName::new("dataset of run", of_run);
        let DatasetNames { version: exact, dataset: all } = DatasetNames::new(namespace, name, version);
        // Long runs write several versions, and some only know at the end which one they wrote.
        let (once, names) = match (version, exact) {
            (Some(version), Some(exact)) => {
                let of_run = of_run.into_iter().chain([version]);
                (ForeignName::new("dataset version of run", of_run), vec![any, exact, all])
            }
            _ => (any, vec![all]),
        };
        let source = self.source(namespace, name, Some(run.clone()), None);
        self.import(once, names, Imported::Source(source)).await
    }

    /// Records what the columns of an output were made from, unless that was done before.
    async fn link(&self, derived: &DerivedColumns, progress: &Progress) -> Result<()> {
        let DerivedColumns { output, namespace, name, columns } = derived;
        let input = self.input(namespace, name, None, progress).await?;
        if input == *output {
            return Ok(());
        }
        let end = output.to_string();
        let pairs = columns.iter().flat_map(|ColumnLink { column, source }| [column, source]);
        let texts = [&end, namespace, name].into_iter().chain(pairs);
        let once = ForeignName::new("columns", texts.map(String::as_str));
        let link = LinkRequest {
            from: NodeRef::Id(*output),
            role: Role::WasDerivedFrom,
            to: NodeRef::Id(input),
            columns: columns.clone(),
            certainty: Certainty::Claimed,
            foreign: ForeignMetadata { time: self.time, ..ForeignMetadata::default() },
        };
        self.import(once, Vec::new(), Imported::Link(link)).await?;
        Ok(())
    }

    /// The versions of a dataset under all its names, also those that the caller may not read.
    async fn versions(&self, namespace: &str, name: &str) -> Result<Vec<Hash>> {
        datasets::imported(self.app, &aliases::of(&self.reading, namespace, name).await?, None).await
    }

    /// Whether another run may be writing one of the datasets that a run reads.
    async fn is_any_being_written(&self, inputs: &[Dataset<'_>], run: &RunRef) -> Result<bool> {
        let mut newest = Vec::with_capacity(inputs.len());
        // If the other system names a version, it is that one.
        for Dataset { namespace, name, .. } in inputs.iter().filter(|dataset| dataset.version().is_none()) {
            let versions = self.versions(namespace, name).await?;
            let version = versions.into_iter().rfind(|version| datasets::may_read(&self.reading, version));
            let Some(version) = version else { return Ok(true) };
            newest.push(version);
        }
        if newest.is_empty() {
            return Ok(false);
        }
        let (app, runs, run) = (self.app.clone(), self.runs.clone(), self.app.records().run(run)?);
        blocking(move || is_any_written_again(&app, &runs, &newest, run)).await
    }

    /// Returns the versions that a run read according to some starts, which were unclear at that time.
    async fn declared_inputs(&self, starts: &[Hash], progress: &mut Progress) -> Result<Vec<Hash>> {
        let mut found = Vec::new();
        for start in starts.iter().copied() {
            let sent = self.sent(vec![start]).await?;
            let event = sent.first().and_then(|bytes| serde_json::from_slice::<Event<'_>>(bytes).ok());
            let Some(event) = event else { continue };
            let mut versions = Vec::new();
            for Dataset { namespace, name, .. } in event.inputs() {
                versions.extend(self.versions(namespace, name).await?);
            }
            let (app, began) = (self.app.clone(), event.time());
            let later = blocking(move || written_after(&app, start, began, versions)).await?;
            progress.not_read.extend(later);
            found.extend(self.inputs_of_run(event.inputs(), progress).await?);
        }
        Ok(found)
    }

    async fn input_of_run(&self, dataset: &Dataset<'_>, progress: &Progress) -> Result<Hash> {
        self.input(&dataset.namespace, &dataset.name, dataset.version().as_deref(), progress).await
    }

    async fn inputs_of_run(&self, inputs: &[Dataset<'_>], progress: &Progress) -> Result<Vec<Hash>> {
        let mut found = Vec::with_capacity(inputs.len());
        for some in inputs.chunks(AT_ONCE) {
            let finding: Vec<_> = some.iter().map(|dataset| self.input_of_run(dataset, progress)).collect();
            found.extend(try_join_all(finding).await?);
        }
        Ok(found)
    }

    /// Returns the version of a dataset that a run reads. If the caller may read none, one is recorded in the project of the run.
    async fn input(
        &self,
        namespace: &str,
        name: &str,
        version: Option<&str>,
        progress: &Progress,
    ) -> Result<Hash> {
        let (project, aliases) = (self.project_name()?, aliases::of(&self.reading, namespace, name).await?);
        // The name can have moved since the run has read it.
        if let Some(place) = progress.first_place.filter(|_| !aliases.is_plain()) {
            let earlier = aliases::before(&self.reading, namespace, name, place).await?;
            let versions = datasets::imported(self.app, &earlier, version).await?;
            if let Some(read) = versions.into_iter().rfind(|version| progress.read.contains(version)) {
                return Ok(read);
            }
        }
        let read_in =
            |namespace, name| datasets::read_in(&project, namespace, name, version.unwrap_or_default());
        let once = read_in(namespace, name);
        let (exact, others) = DatasetNames::new(namespace, name, version).divided();
        let mut versions = Vec::new();
        for (namespace, name) in &aliases.names {
            versions.extend(self.app.records().imported(&read_in(namespace, name)).await?);
        }
        versions.extend(datasets::imported(self.app, &aliases, version).await?);
        let is_unknown = versions.is_empty() && self.app.records().imported(&exact).await?.is_empty();
        while let Some(known) = self.version_to_read(&versions, version.is_some(), progress) {
            if progress.read.contains(&known) || !self.is_abandoned(known).await? {
                return Ok(known);
            }
            versions.retain(|version| *version != known);
        }
        // If others know a version, this one must not become the newest one for them.
        let names = if is_unknown { [exact].into_iter().chain(others).collect() } else { Vec::new() };
        self.import(once, names, Imported::Source(self.source(namespace, name, None, None))).await
    }

    /// Whether a version was recorded while its run was under way, and the run failed without showing that it wrote it.
    pub(super) async fn is_abandoned(&self, version: Hash) -> Result<bool> {
        let (app, runs) = (self.app.clone(), self.runs.clone());
        let Some(run) = blocking(move || failed_writer(&app, &runs, version)).await? else {
            return Ok(false);
        };
        let written = self.app.records().imported(&written_name(&run)).await?;
        let mut events = self.app.records().imported(&start_name(&run)).await?;
        events.extend(written.first().into_iter().chain(written.iter().rev().take(EVENTS_AT_ONCE)));
        // If the events were erased, nothing speaks against the version.
        let (mut is_any_kept, mut exists) = (false, false);
        self.visit(&events, |event| {
            is_any_kept = true;
            exists |= outputs::outlasts_failure(event);
        })
        .await?;
        Ok(is_any_kept && !exists)
    }

    /// Which of these versions a run reads. If the other system named the version, all of them have that name.
    fn version_to_read(&self, versions: &[Hash], is_named: bool, progress: &Progress) -> Option<Hash> {
        let may_read = |version: &Hash| datasets::may_read(&self.reading, version);
        match is_named {
            true => versions.iter().rev().copied().find(may_read),
            false => progress.version_to_read(versions, may_read),
        }
    }

    /// The name of the project, also if it is the default one.
    pub(super) fn project_name(&self) -> Result<Name> {
        catalog::project(self.app, self.project.clone())
    }

    /// Returns a run. If it is unknown, it is recorded with its job alone.
    async fn run(&self, id: &str, job: &str) -> Result<RunRef> {
        let uuid = run_uuid(id)?;
        let run = RunRef::Uuid(uuid);
        if self.app.records().run(&run).is_err() {
            let stub = RunRequest {
                project: self.project.clone(),
                job: name_like(job),
                uuid: Some(uuid),
                parent: None,
                state: RunState::Started,
                inputs: Vec::new(),
                code: None,
                environment: None,
                parameters: Vec::new(),
                foreign: ForeignMetadata::default(),
            };
            let started = runs::record_start(self.app, self.app.principal().into(), stub).await;
            // The first events of a run can arrive together, and name its job in different ways.
            if self.app.records().run(&run).is_err() {
                started?;
            }
        }
        Ok(run)
    }

    /// Returns what was sent to report some events, except what was erased.
    async fn sent(&self, events: Vec<Hash>) -> Result<Vec<Vec<u8>>> {
        let app = self.app.clone();
        let read = move || {
            let events = events_of(&app, &events)?.into_iter();
            Ok(events.filter_map(|event| app.records().text(event)).map(String::into_bytes).collect())
        };
        blocking(read).await
    }

    /// Passes some recorded events to `visit`, except those that were erased.
    pub(super) async fn visit(&self, events: &[Hash], mut visit: impl FnMut(&Event<'_>)) -> Result<()> {
        for some in events.chunks(EVENTS_AT_ONCE) {
            for bytes in self.sent(some.to_vec()).await? {
                if let Ok(event) = serde_json::from_slice(&bytes) {
                    visit(&event);
                }
            }
        }
        Ok(())
    }

    pub(super) async fn import(
        &self,
        once: ForeignName,
        names: Vec<ForeignName>,
        what: Imported,
    ) -> Result<Hash> {
        let request = ImportRequest { once: Some(once), names, what };
        self.app.records().import(request).await
    }

    pub(super) fn source(
        &self,
        namespace: &str,
        name: &str,
        run: Option<RunRef>,
        event: Option<&[u8]>,
    ) -> SourceRequest {
        SourceRequest {
            project: self.project.clone(),
            location: format!("{namespace}/{name}"),
            run,
            foreign: self.foreign(name, event),
        }
    }

    fn foreign(&self, name: &str, event: Option<&[u8]>) -> ForeignMetadata {
        ForeignMetadata { time: self.time, name: Some(name.to_owned()), event: event.map(<[u8]>::to_vec) }
    }
}

/// Events have no id. Those that are sent again are equal.
pub(super) fn event_name(bytes: &[u8]) -> ForeignName {
    ForeignName::new("openlineage event", [Hash::of(bytes).to_hex().as_str()])
}

pub(super) fn start_name(run: &RunRef) -> ForeignName {
    ForeignName::new("start of run", [run.to_string().as_str()])
}

/// The name of the starts that do not tell which versions a run reads.
fn unclear_name(run: &RunRef) -> ForeignName {
    ForeignName::new("unclear start of run", [run.to_string().as_str()])
}

/// The name of the events after the start that declare outputs, which the run has not written yet.
fn declared_name(run: &RunRef) -> ForeignName {
    ForeignName::new("declared output of run", [run.to_string().as_str()])
}

/// The name of the events that say that a run has written its outputs, or some of them.
fn written_name(run: &RunRef) -> ForeignName {
    ForeignName::new("output of run", [run.to_string().as_str()])
}
