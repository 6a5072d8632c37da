//! What the tables of one query have in common: the node, the time up to which they are read, and the caller.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_node::{
    Node,
    api::Freshness,
    sql::{Derivation, MayRead, Query, QueryInput, SYSTEM, ScannedRows},
};
use lineate_state::catalog::Catalog;
use lineate_types::{ClockCorrections, Name, TimestampUs};
use tokio::{runtime::Handle, task::spawn_blocking};

use crate::{Error, Result, protocol::Qualified, statement::INFORMATION_SCHEMA};

/// A node, and the runtime that serves it.
#[derive(Clone)]
pub(crate) struct ServedNode {
    pub(crate) node: Node,
    pub(crate) serving: Handle,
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
    may_read: MayRead,
    inputs: Mutex<BTreeSet<QueryInput>>,
}

impl ServedNode {
    /// Must be called in the runtime that serves the node.
    pub(crate) fn new(node: Node) -> Self {
        Self { node, serving: Handle::current(), catalog: Arc::default() }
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
    pub(crate) async fn begin(served: &ServedNode, query: &Query) -> Result<Arc<Self>> {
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
            may_read: query.may_read.clone(),
            inputs: Mutex::default(),
        }))
    }

    /// What the statement reads, once it is described.
    pub(crate) fn inputs(&self) -> MutexGuard<'_, BTreeSet<QueryInput>> {
        self.inputs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the caller may read a project, or the whole store if none is named.
    pub(crate) fn may_read(&self, project: Option<&Name>) -> bool {
        (self.may_read)(project).is_ok()
    }

    /// The project of a table, a training set or a service.
    ///
    /// # Errors
    /// The caller may not read it.
    pub(crate) fn project_of(&self, named: &Qualified) -> Result<Name> {
        let project = named.project()?;
        (self.may_read)(Some(&project)).map_err(Error::Forbidden)?;
        Ok(project)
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
