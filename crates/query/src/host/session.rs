//! What the tables of one query have in common: the node, the time up to which they are read, and the caller.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_node::{
    Node,
    api::Freshness,
    read_log::{Action, Read},
    sql::{Derivation, MayRead, Query, QueryCaller, QueryInput, SYSTEM, ScannedRows},
};
use lineate_segment::merge::CurrentRows;
use lineate_state::catalog::Catalog;
use lineate_types::{ClockCorrections, EntityKey, Name, NodeRef, TimestampUs, ViewDefinition};
use tokio::{runtime::Handle, task::spawn_blocking};

use crate::{
    Error, Result,
    protocol::{Purpose, Qualified},
    statement::INFORMATION_SCHEMA,
};

/// A node, and the runtime that serves it.
#[derive(Clone)]
pub(crate) struct ServedNode {
    pub(crate) node: Node,
    pub(crate) serving: Handle,
    /// What queries have found out about the latest rows of views.
    pub(crate) current_rows: Arc<CurrentRows>,
    /// The catalog of the last query. Most queries find the same one.
    catalog: Arc<Mutex<Arc<Catalog>>>,
}

/// One query.
pub(crate) struct Session {
    pub(crate) served: ServedNode,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) corrections: ClockCorrections,
    /// The commit time up to which all tables are read.
    pub(crate) up_to: TimestampUs,
    /// The schema of tables that are named without one.
    pub(crate) schema: String,
    pub(crate) scanned: Arc<ScannedRows>,
    /// Set if it is the query of a derived view.
    pub(crate) derivation: Option<Arc<Derivation>>,
    pub(crate) purpose: Purpose,
    may_read: MayRead,
    caller: Option<Arc<dyn QueryCaller>>,
    inputs: Mutex<BTreeSet<QueryInput>>,
    recorded: Mutex<BTreeSet<Recorded>>,
}

/// What was recorded of a query. It counts once, however often the query names a table.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Recorded {
    Scan(String),
    Key(String, EntityKey),
    Refusal(Name),
}

impl ServedNode {
    /// Must be called in the runtime that serves the node.
    pub(crate) fn new(node: Node) -> Self {
        Self { node, serving: Handle::current(), current_rows: Arc::default(), catalog: Arc::default() }
    }

    /// Runs blocking work on a thread of the node. Threads that read tables have a low priority, so one that holds a lock of the node
    /// could keep lookups waiting.
    ///
    /// # Errors
    /// The process cannot start a thread, or the work panics.
    pub(crate) fn run<T: Send + 'static>(&self, work: impl FnOnce(&Node) -> T + Send + 'static) -> Result<T> {
        let node = self.node.clone();
        // A new thread has the priority of the one that starts it, so a task of the node does that.
        Ok(self
            .wait(async move { spawn_blocking(move || work(&node)).await })?
            .map_err(lineate_node::Error::from)?)
    }

    /// Returns the newest catalog. Needs no other thread unless it has changed.
    async fn catalog(&self) -> Result<Arc<Catalog>> {
        let known = Arc::clone(&self.last_catalog());
        if known.version() == self.node.definitions().catalog_version() {
            return Ok(known);
        }
        let node = self.node.clone();
        let catalog =
            Arc::new(spawn_blocking(move || node.catalog()).await.map_err(lineate_node::Error::from)?);
        *self.last_catalog() = catalog.clone();
        Ok(catalog)
    }

    /// Waits on a thread of a query for work that a task of the node does. Not for async tasks.
    ///
    /// # Errors
    /// The work panics, or the node stops.
    pub(crate) fn wait<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        Ok(self.serving.block_on(self.serving.spawn(work)).map_err(lineate_node::Error::from)?)
    }

    fn last_catalog(&self) -> MutexGuard<'_, Arc<Catalog>> {
        self.catalog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Session {
    /// Begins a query. Its tables include everything that was acknowledged, unless it says up to when it reads.
    ///
    /// # Errors
    /// Its project is invalid, or the leader of the cluster cannot be reached.
    pub(crate) async fn begin(served: &ServedNode, query: &Query, purpose: Purpose) -> Result<Arc<Self>> {
        let now = served.node.lookups().lookup_time(None, Freshness::default()).await?.read_point();
        let (up_to, catalog) = (query.up_to.map_or(now, |up_to| up_to.min(now)), served.catalog().await?);
        let project = query.project.as_ref().or(catalog.default_project());
        let schema = project.map_or_else(|| SYSTEM.to_owned(), ToString::to_string);
        // Its tables are only recognised if a statement names them with it.
        if schema == INFORMATION_SCHEMA {
            return Err(Error::NotFound(format!("`{schema}` is not a project; write `{schema}.tables`")));
        }
        Ok(Arc::new(Self {
            served: served.clone(),
            catalog,
            corrections: served.node.time().clock_corrections(),
            up_to,
            schema,
            scanned: query.scanned.clone(),
            derivation: query.derivation.clone(),
            purpose,
            may_read: query.may_read.clone(),
            caller: query.caller.clone(),
            inputs: Mutex::default(),
            recorded: Mutex::default(),
        }))
    }

    /// What the statement reads, once it is described.
    pub(crate) fn inputs(&self) -> MutexGuard<'_, BTreeSet<QueryInput>> {
        self.inputs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a user has sent the statement. Those of derived views, checks and monitors are stored, and must keep their answers.
    pub(crate) fn is_ad_hoc(&self) -> bool {
        self.caller.is_some() && self.derivation.is_none()
    }

    /// Whether the caller may read a project, or the whole store if none is named.
    pub(crate) fn may_read(&self, project: Option<&Name>) -> bool {
        (self.may_read)(project).is_ok()
    }

    /// Whether the caller audits a project, or all projects if none is named.
    pub(crate) fn may_audit(&self, project: Option<&Name>) -> bool {
        self.caller.as_ref().is_some_and(|caller| caller.audits(project))
    }

    /// # Errors
    /// The caller audits no project.
    pub(crate) fn check_auditor(&self) -> Result<()> {
        let without_caller =
            || Err("checks and derived views cannot read the tables for auditors".to_owned());
        self.caller
            .as_ref()
            .map_or_else(without_caller, |caller| caller.check_auditor())
            .map_err(Error::Forbidden)
    }

    /// Records that the query is about to read an input, if its project or the owner of a shared view is governed.
    /// Blocks until that is committed.
    ///
    /// # Errors
    /// It cannot be committed.
    pub(crate) fn record_scan(&self, input: &QueryInput) -> Result<()> {
        let Ok(NodeRef::Named { project: Some(project), .. }) = input.node.parse::<NodeRef>() else {
            return Err(Error::internal("an input of a query has no project"));
        };
        let recorder = self.served.node.read_recorder();
        let is_governed = recorder.records(&project) || !recorder.governed_owners(&input.node).is_empty();
        let Some(caller) = self.caller.clone().filter(|_| is_governed) else { return Ok(()) };
        let recorded = Recorded::Scan(input.node.clone());
        if self.recorded().contains(&recorded) {
            return Ok(());
        }
        let (recorder, object) = (recorder.clone(), input.node.clone());
        self.served.wait(async move {
            let read = Read {
                caller: caller.principal(),
                action: Action::Query,
                project: &project,
                object: &object,
            };
            recorder.record_scan(read).await
        })??;
        self.recorded().insert(recorded);
        Ok(())
    }

    /// Notes that the query reads the rows of one key, if their project is governed.
    pub(crate) fn note_key(&self, view: &ViewDefinition, key: &EntityKey) {
        let recorder = self.served.node.read_recorder();
        if let Some(caller) = &self.caller
            && recorder.records(&view.project)
            && self.recorded().insert(Recorded::Key(format!("{}/{view}", view.project), key.clone()))
        {
            recorder.note_key(caller.principal(), Action::Query, view, key);
        }
    }

    /// The project of a table, a training set or a service.
    ///
    /// # Errors
    /// The caller may not read it.
    pub(crate) fn project_of(&self, named: &Qualified) -> Result<Name> {
        let project = named.project()?;
        (self.may_read)(Some(&project))
            .inspect_err(|_| self.note_refusal(&project))
            .map_err(Error::Forbidden)?;
        Ok(project)
    }

    /// The name of the table is not recorded: it was not looked up, and can be any text.
    fn note_refusal(&self, project: &Name) {
        if let Some(caller) = &self.caller
            && self.recorded().insert(Recorded::Refusal(project.clone()))
        {
            let object = format!("project:{project}");
            let read = Read { caller: caller.principal(), action: Action::Query, project, object: &object };
            self.served.node.read_recorder().note_refusal(read);
        }
    }

    fn recorded(&self) -> MutexGuard<'_, BTreeSet<Recorded>> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The commit time up to which rows are read that show a time of day.
    ///
    /// # Errors
    /// The time is in the future.
    pub(crate) fn commit_time_at(&self, time: TimestampUs) -> Result<TimestampUs> {
        // After a crash or an election, the read point can be ahead of the clock. Lookups return it as `as_of`.
        let now = self.derived_at().unwrap_or_else(|| self.served.node.time().now().max(self.present()));
        if time > now {
            return Err(Error::Invalid(format!("{time} is in the future; the current time is {now}")));
        }
        Ok(self.corrections.commit_time_at(time).min(self.up_to))
    }

    /// The time of day up to which the query reads.
    pub(crate) fn present(&self) -> TimestampUs {
        self.derived_at().unwrap_or_else(|| self.corrections.time_of(self.up_to))
    }

    /// The time of the refresh, if it is the query of a derived view.
    pub(crate) fn derived_at(&self) -> Option<TimestampUs> {
        self.derivation.as_ref().map(|derivation| derivation.at)
    }
}
