//! Runs the tasks of sources, and what people do to a source.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use lineate_node::{Error, Node, Result};
use lineate_state::{
    catalog::sources::{MessageFormat, Origin, Source},
    command::{KnownFile, SourceMode, SourceStep},
};
use lineate_types::{Action, ErrorKind, Name, Phrase, Principal, Problem, phrase};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    Connections, Connectors,
    commit::{Retried, SourceWriter, resumption},
    connection::System,
    files, following,
    listing::FilePattern,
    reader::Failure,
    task::{Control, Task, WITHOUT_CONNECTORS},
};

/// How often the leader looks which sources should run.
const SUPERVISION_PAUSE: Duration = Duration::from_millis(250);
/// How often a waiting caller looks at its source, unless it is woken.
const WAIT_PAUSE: Duration = Duration::from_millis(20);
/// The most files in one step that has them read again.
const FILES_IN_STEP: usize = 16_384;

/// A project and a view.
type Key = (Name, Name);

/// The sources of a server. Clones share their tasks.
#[derive(Clone, Default)]
pub struct Sources {
    connections: Connections,
    connectors: Option<Connectors>,
    controls: Arc<Mutex<BTreeMap<Key, Arc<Control>>>>,
    /// Notified when a caller begins to wait, so that the task of a new source starts at once.
    awaited: Arc<Notify>,
}

/// How a source was resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resumed {
    /// What is lost or read again, if a gap was accepted.
    pub gap: Option<String>,
}

impl Sources {
    /// Without `connectors`, only files can be read.
    pub fn new(connections: Connections, connectors: Option<Connectors>) -> Self {
        Self { connections, connectors, controls: Arc::default(), awaited: Arc::default() }
    }

    /// Checks that this server could follow a source, without connecting.
    ///
    /// # Errors
    /// Its settings or its build do not allow it.
    pub fn check(&self, project: &Name, source: &Source) -> std::result::Result<(), String> {
        self.connections.of(project, source)?;
        match &source.origin {
            Origin::Files { pattern } => FilePattern::new(pattern).map(drop),
            _ => self.connectors.map(drop).ok_or_else(|| WITHOUT_CONNECTORS.to_owned()),
        }
    }

    /// The `every` of a source that has none, if its connection needs another one than the usual default.
    pub fn default_period(&self, project: &Name, connection: &Name) -> Option<&'static str> {
        // Queries of a warehouse cost money.
        self.connections.is_read_by_python(project, connection).then_some("1h")
    }

    /// Follows the sources that are neither paused nor stopped while the node leads, until `stop` is cancelled.
    pub async fn run(self, node: Node, stop: CancellationToken) {
        let (mut tasks, mut term) = (BTreeMap::<Key, AbortOnDropHandle<()>>::new(), 0);
        loop {
            let pause = timeout(SUPERVISION_PAUSE, self.awaited.notified());
            let is_stopping = stop.run_until_cancelled(pause).await.is_none();
            let log = node.health().log();
            let wanted = if log.leads && !is_stopping { running(&node) } else { Vec::new() };
            let has_ended = |key: &Key, task: &mut AbortOnDropHandle<()>| {
                log.term != term || wanted.binary_search(key).is_err() || task.is_finished()
            };
            for ((project, view), task) in tasks.extract_if(.., has_ended).collect::<Vec<_>>() {
                task.abort();
                if task.await.is_err_and(|error| error.is_panic()) {
                    tracing::error!(%project, %view, "the task of a source failed, and starts again");
                }
                node.sources().forget(&project, &view);
            }
            if is_stopping {
                return;
            }
            term = log.term;
            for key in wanted {
                tasks.entry(key).or_insert_with_key(|(project, view)| {
                    AbortOnDropHandle::new(tokio::spawn(self.task(&node, project, view).run()))
                });
            }
        }
    }

    /// Waits until all that a source has now is committed or rejected.
    ///
    /// # Errors
    /// It is or becomes paused or stopped, the view has none, or this node does not lead.
    pub async fn wait(&self, node: &Node, project: &Name, view: &Name) -> Result<()> {
        node.sources().stored(project, view)?;
        let (wanted, control) = (node.time().now(), self.control(project, view));
        control.wanted.fetch_max(wanted.0, Ordering::Relaxed);
        self.awaited.notify_one();
        loop {
            // Before looking, so that no report is missed.
            let progressed = control.progressed.notified();
            check_running(node, project, view)?;
            if node.sources().observation(project, view).and_then(|seen| seen.complete_until) >= Some(wanted)
            {
                return Ok(());
            }
            let _ = timeout(WAIT_PAUSE, progressed).await;
        }
    }

    /// Pauses a source. Nothing that it has read is committed afterwards. One that is stopped stays so.
    ///
    /// # Errors
    /// The view has none, or this node does not lead.
    pub async fn pause(&self, node: &Node, principal: &Principal, project: &Name, view: &Name) -> Result<()> {
        if node.sources().stored(project, view)?.mode != SourceMode::Running {
            return Ok(());
        }
        let complete_until = node.sources().observation(project, view).and_then(|seen| seen.complete_until);
        let step = SourceStep { mode: Some(SourceMode::Paused), complete_until, ..SourceStep::default() };
        node.sources().step(principal, (project, view), step, None).await
    }

    /// Lets a source run again. With `accept_gap`, it goes on behind what has stopped it, and the ledger records that.
    ///
    /// # Errors
    /// The view has none, its system cannot be reached to find the gap, or this node does not lead.
    pub async fn resume(
        &self,
        node: &Node,
        principal: &Principal,
        project: &Name,
        view: &Name,
        accept_gap: bool,
    ) -> Result<Resumed> {
        let stored = node.sources().stored(project, view)?;
        if stored.mode == SourceMode::Running {
            if accept_gap {
                let task = self.task(node, project, view);
                let _turn = task.control.turn.lock().await;
                let writer = SourceWriter::open(node, project, view).await?;
                return Ok(Resumed { gap: writer.accept_doubt(principal).await? });
            }
            return Ok(Resumed::default());
        }
        if let Some((step, gap)) = resumption(&stored, accept_gap) {
            node.sources().step(principal, (project, view), step, gap.as_deref()).await?;
            return Ok(Resumed { gap });
        }
        let (mut step, mut gap) =
            (SourceStep { mode: Some(SourceMode::Running), ..SourceStep::default() }, None);
        if accept_gap && !matches!(stored.source.origin, Origin::Files { .. }) {
            let (task, writer) =
                (self.task(node, project, view), SourceWriter::open(node, project, view).await?);
            let found = following::skip_gap(&task, &writer).await.map_err(|failure| match failure {
                Failure::Outage(why) | Failure::Stop(why) => {
                    conflict(phrase!("the gap cannot be skipped: {why}"; why = task.without_secrets(&why)))
                }
                Failure::Closed => Error::Cancelled,
            })?;
            (step.position, gap) =
                found.map(|found| (found.position, writer.with_revival_warning(found.description))).unzip();
            step.expected = Some(writer.stored().number);
        }
        node.sources().step(principal, (project, view), step, gap.as_deref()).await?;
        Ok(Resumed { gap })
    }

    /// Decodes and converts the rejected messages of a source again, or reads its rejected files again.
    ///
    /// # Errors
    /// The view has no source, one of files does not run, its schema registry cannot be reached, or this node does not lead.
    /// Some may be repaired then.
    pub async fn retry(
        &self,
        node: &Node,
        _principal: &Principal,
        project: &Name,
        view: &Name,
    ) -> Result<Retried> {
        node.sources().stored(project, view)?;
        let control = self.control(project, view);
        // The task cannot commit meanwhile. It starts again afterwards.
        let turn = control.turn.lock().await;
        let mut writer = SourceWriter::open(node, project, view).await?;
        let mut has_registry = false;
        if let Origin::Topic { format, .. } = writer.stored().source.origin {
            let task = self.task(node, project, view);
            has_registry = task
                .connection(&writer.stored().source)
                .is_ok_and(|connection| matches!(connection.system, System::Kafka { registry: Some(_), .. }));
            if format != MessageFormat::Json {
                let decode = following::decoder(&task, &writer, |connectors| connectors.decode);
                writer.decode_rejected(decode).await?;
            }
            let decode_keys = following::decoder(&task, &writer, |connectors| connectors.decode_keys);
            writer.decode_rejected_keys(decode_keys).await?;
        }
        let is_of_files = matches!(writer.stored().source.origin, Origin::Files { .. });
        if !is_of_files && writer.stored().source.max_drift.is_some() {
            // A comparison converts the rows again, and unlike the stored payloads, its rows are measured.
            check_running(node, project, view)?;
            let rejected = writer.count_rejected().await?;
            writer.request_comparison().await?;
            drop(turn);
            tokio::select! {
                waited = self.wait(node, project, view) => waited?,
                error = until_retrying(node, project, view) => return Err(error),
            }
            let still_rejected = writer.count_rejected().await?;
            return Ok(Retried { repaired: rejected.saturating_sub(still_rejected), still_rejected });
        }
        if !is_of_files {
            let repaired = writer.retry(has_registry).await?;
            return Ok(Retried { repaired, still_rejected: writer.count_rejected().await? });
        }
        check_running(node, project, view)?;
        let mut rejected = rejected_files(node, project, view);
        // The others were discarded.
        let paths: Vec<_> =
            writer.rejected_places().await?.iter().map(|place| files::path_text(place)).collect();
        let paths = BTreeSet::from_iter(node.sources().tags(&paths).await?);
        rejected.retain(|(path, _)| paths.contains(path));
        for some in rejected.chunks(FILES_IN_STEP) {
            let files =
                some.iter().map(|(path, file)| (*path, KnownFile { version: None, ..*file })).collect();
            writer.step(SourceStep { files, ..SourceStep::default() }).await?;
        }
        drop(turn);
        if !rejected.is_empty() {
            self.wait(node, project, view).await?;
        }
        let left: BTreeMap<_, _> = rejected_files(node, project, view).into_iter().collect();
        let repaired = rejected.iter().filter(|(path, _)| !left.contains_key(path)).count() as u64;
        Ok(Retried { repaired, still_rejected: writer.count_rejected().await? })
    }

    fn control(&self, project: &Name, view: &Name) -> Arc<Control> {
        let mut controls = self.controls.lock().unwrap_or_else(PoisonError::into_inner);
        controls.retain(|_, control| {
            Arc::strong_count(control) > 1 || control.wanted.load(Ordering::Relaxed) > 0
        });
        controls.entry((project.clone(), view.clone())).or_default().clone()
    }

    pub(crate) fn task(&self, node: &Node, project: &Name, view: &Name) -> Task {
        Task {
            node: node.clone(),
            project: project.clone(),
            view: view.clone(),
            connections: self.connections.clone(),
            connectors: self.connectors,
            control: self.control(project, view),
        }
    }
}

/// The sources that should run, in order.
fn running(node: &Node) -> Vec<Key> {
    let meta = node.meta().read();
    let runs = |(project, source): &(&Name, &Source)| {
        meta.source(project, &source.view).is_some_and(|stored| stored.mode == SourceMode::Running)
    };
    let all =
        meta.catalog().sources().filter(runs).map(|(project, source)| (project.clone(), source.view.clone()));
    let mut all: Vec<Key> = all.collect();
    all.sort_unstable();
    all
}

fn check_running(node: &Node, project: &Name, view: &Name) -> Result<()> {
    if !node.health().log().leads {
        return Err(Error::NotReady);
    }
    let mode = node.sources().stored(project, view)?.mode;
    if mode == SourceMode::Paused {
        return Err(conflict(phrase!(
            "the source of `{view}` is paused; {resume} lets it go on";
            resume = Action::resume_source(view)
        )));
    }
    match mode.why_stopped() {
        Some(why) => Err(conflict(phrase!("the source of `{view}` is stopped: {why}"; why = why))),
        None => Ok(()),
    }
}

/// Ends with an error once a source is retrying, which a caller could otherwise wait for without end.
async fn until_retrying(node: &Node, project: &Name, view: &Name) -> Error {
    loop {
        if let Some((why, _)) = node.sources().observation(project, view).and_then(|seen| seen.failure) {
            return conflict(phrase!("the source of `{view}` is retrying: {why}"; why = why));
        }
        sleep(WAIT_PAUSE).await;
    }
}

fn rejected_files(node: &Node, project: &Name, view: &Name) -> Vec<(lineate_types::Hash, KnownFile)> {
    let meta = node.meta().read();
    let files = meta.files_of_source(project, view).into_iter().flatten();
    files.filter(|(_, file)| file.is_rejected).map(|(path, file)| (*path, *file)).collect()
}

fn conflict(why: impl Into<Phrase>) -> Error {
    Problem::new(ErrorKind::Conflict, why).into()
}
