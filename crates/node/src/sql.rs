//! The interface between the server and the SQL engine.
//!
//! `lineate-query` implements it, and `lineate-server` uses it. Neither imports the other, so only the program itself
//! links a query engine.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use futures::{future::BoxFuture, stream::BoxStream};
use lineate_replica::expressions::CompileExpression;
use lineate_segment::{matcher::ReadTime, segment::TimeRange};
use lineate_types::{HistoryId, Name, Principal, Revision, TimestampUs, ViewDefinition, ViewId};
use tokio_util::sync::CancellationToken;

use crate::{Node, Result, api::Progress};

/// The name of the only catalog. Each project is a schema in it.
pub const CATALOG: &str = "lineate";
/// The schema with the tables about the store.
pub const SYSTEM: &str = "system";
/// The key in the metadata of a parameter that has no type, but is cast to a time. It takes a text or a time.
pub const CAST_TO_TIME: &str = "lineate.cast_to_time";

/// Says why a caller may not read a project, or the whole store if none is named. Returns `Ok` if it may.
pub type MayRead = Arc<dyn Fn(Option<&Name>) -> std::result::Result<(), String> + Send + Sync>;

/// A statement, and how to read its tables.
#[derive(Clone)]
pub struct Query {
    /// The statement.
    pub statement: String,
    /// The project of tables that are named without one; by default that of the store.
    pub project: Option<Name>,
    /// The values of `$1`, `$2` and so on: one row.
    pub parameters: Option<RecordBatch>,
    /// The commit time up to which tables are read; by default everything that was acknowledged.
    pub up_to: Option<TimestampUs>,
    /// What the caller may read.
    pub may_read: MayRead,
    /// Ends the query at once, even if nothing reads its rows.
    pub cancelled: CancellationToken,
    /// Counts the rows that it reads.
    pub scanned: Arc<ScannedRows>,
    /// Set if it is the query of a derived view.
    pub derivation: Option<Arc<Derivation>>,
    /// Who gets its rows. `None` if they stay in the store. Then nothing is recorded, and the tables for auditors are refused.
    pub caller: Option<Arc<dyn QueryCaller>>,
}

/// Who gets the rows of a query.
pub trait QueryCaller: Send + Sync {
    /// The name under which its reads of governed projects are recorded.
    fn principal(&self) -> &Principal;

    /// Whether it audits a project, or all projects if none is named.
    fn audits(&self, project: Option<&Name>) -> bool;

    /// Says why it may not read the tables for auditors. Returns `Ok` if it audits some project.
    fn check_auditor(&self) -> std::result::Result<(), String>;
}

/// Restricts a query to what a derived view may read: some views, as they were visible at one time. `now()` is that time, and volatile
/// functions are refused.
#[derive(Debug)]
pub struct Derivation {
    /// The view versions that it can name. A name without a version means the newest of them.
    pub views: Vec<ViewDefinition>,
    /// The time.
    pub at: TimestampUs,
    /// See [`ReadTime::known_by`].
    known_by: TimestampUs,
    revision: Revision,
    found: Mutex<FoundInputs>,
    warnings: Mutex<QueryDoubts>,
    passed_keys: Mutex<Vec<Option<String>>>,
    origins: Mutex<Vec<BTreeSet<(ViewId, String)>>>,
    scanned_times: Mutex<BTreeMap<HistoryId, TimeRange>>,
    scanned_histories: Mutex<BTreeSet<HistoryId>>,
}

/// What the query engine has found out about the query of a derived view.
#[derive(Debug, Default)]
pub struct FoundInputs {
    /// The views that it names, also those that do not exist.
    pub named: BTreeSet<Name>,
    /// The view versions that were opened.
    pub opened: BTreeSet<ViewId>,
    /// For each column of the result, the columns of views that it depends on. Only [`SqlEngine::plan`] sets this.
    pub sources: Vec<BTreeSet<(ViewId, String)>>,
}

/// The rows that a query has read of views and training sets. Only for display. A sort or a join can go on after the last row, and the
/// query engine does not say how far it is.
#[derive(Debug, Default)]
pub struct ScannedRows {
    done: AtomicU64,
    total: AtomicU64,
    /// Whether the number of rows of a scan is unknown.
    is_open_ended: AtomicBool,
}

/// What is known about a statement before it runs.
#[derive(Debug, Clone)]
pub struct PlannedQuery {
    /// The columns of its result.
    pub columns: SchemaRef,
    /// The types of its parameters. An unknown one is null.
    pub parameters: SchemaRef,
    /// The commit time up to which its tables are read. The same query with this time returns the same rows.
    pub up_to: TimestampUs,
    /// What it reads. The tables about the store are left out.
    pub inputs: BTreeSet<QueryInput>,
}

/// A view, training set or service that a statement reads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueryInput {
    /// Its version as a node of the lineage graph, such as `view:flights/weather@v1`.
    pub node: String,
    /// The commit time up to which rows of views are read. `None` for a training set.
    pub up_to: Option<TimestampUs>,
    /// The columns of a view that the result depends on. Empty if it can depend on all, and for other inputs.
    pub columns: Vec<String>,
}

/// The result of a query. Dropping it stops the query.
pub struct QueryRows {
    /// The columns.
    pub schema: SchemaRef,
    /// The rows. An error ends them.
    pub batches: BoxStream<'static, Result<RecordBatch>>,
}

/// A schema that statements can name.
#[derive(Debug, Clone)]
pub struct SchemaInfo {
    /// The name: a project, or [`SYSTEM`].
    pub name: String,
    /// Its tables, by name.
    pub tables: Vec<TableInfo>,
}

/// A table that statements can name.
#[derive(Debug, Clone)]
pub struct TableInfo {
    /// The name.
    pub name: String,
    /// The columns, if they were asked for.
    pub columns: Option<SchemaRef>,
}

/// Answers queries about a node. Every query is bounded in time, memory and disk.
pub trait SqlEngine: Send + Sync {
    /// Plans a statement without running it.
    ///
    /// # Errors
    /// It is invalid, names an unknown table, or one that the caller may not read.
    fn plan(&self, query: Query) -> BoxFuture<'_, Result<PlannedQuery>>;

    /// Runs a statement. Waits if too many are running.
    ///
    /// # Errors
    /// Those of [`Self::plan`]. Later ones are in the result.
    fn run(&self, query: Query) -> BoxFuture<'_, Result<QueryRows>>;

    /// The schemas and tables that a caller can name, with the columns of each table if that is asked for.
    ///
    /// # Errors
    /// The leader of the cluster cannot be reached.
    fn schemas(&self, may_read: MayRead, with_columns: bool) -> BoxFuture<'_, Result<Vec<SchemaInfo>>>;
}

/// How long queries may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SqlTimeouts {
    /// The longest time of a query, including the time in which its caller reads the rows.
    pub query: Duration,
    /// How long a caller may stop reading rows. Then its query ends, which frees its slot.
    pub idle: Duration,
}

/// Starts an engine. Must be called in the runtime that serves the node.
pub type StartSql = fn(Node, SqlTimeouts) -> Result<Arc<dyn SqlEngine>>;

/// The query engine that the program passes to the server, so that nothing else links one.
#[derive(Debug, Clone, Copy)]
pub struct SqlPlugin {
    /// Starts the engine that answers queries.
    pub start: StartSql,
    /// Compiles the expressions of on-demand features.
    pub compile: CompileExpression,
}

impl Query {
    /// A query about the present, without parameters.
    pub fn new(statement: String, may_read: MayRead) -> Self {
        let (cancelled, scanned) = (CancellationToken::new(), Arc::default());
        Self {
            statement,
            project: None,
            parameters: None,
            up_to: None,
            may_read,
            cancelled,
            scanned,
            derivation: None,
            caller: None,
        }
    }

    /// The query of a derived view of a project. The caller has checked the access to that project, and no other one can be read.
    pub(crate) fn of_derived_view(project: &Name, sql: &str, derivation: Arc<Derivation>) -> Self {
        let unrestricted = Self::new(sql.to_owned(), Arc::new(|_| Ok(())));
        Self { project: Some(project.clone()), derivation: Some(derivation), ..unrestricted }
    }
}

/// What the author of a derived view should know about the operators of its query.
#[derive(Debug, Clone, Default, minicbor::Encode, minicbor::Decode)]
pub struct QueryDoubts {
    /// Warnings about SQL that often surprises.
    #[n(0)]
    pub pitfalls: BTreeSet<String>,
    /// The names of which a subquery has several columns, one of which it compares with the outer query.
    #[n(1)]
    pub confused_names: BTreeSet<String>,
    /// Whether a subquery compares two values that differ only in an operator with the outer query.
    #[n(2)]
    pub has_merged_keys: bool,
}

impl Derivation {
    pub(crate) fn revised(views: Vec<ViewDefinition>, time: ReadTime, revision: Revision) -> Arc<Self> {
        Arc::new(Self {
            views,
            at: time.at,
            known_by: time.known_by,
            revision,
            found: Mutex::default(),
            warnings: Mutex::default(),
            passed_keys: Mutex::default(),
            origins: Mutex::default(),
            scanned_times: Mutex::default(),
            scanned_histories: Mutex::default(),
        })
    }

    /// The rows that the query sees.
    pub fn read_time(&self) -> ReadTime {
        ReadTime { at: self.at, known_by: self.known_by }
    }

    /// The rules by which the query is read.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// What the author should know about the operators of the query. Only [`SqlEngine::plan`] finds that.
    pub fn warnings(&self) -> QueryDoubts {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets [`Self::warnings`].
    pub fn warn(&self, warnings: QueryDoubts) {
        *self.warnings.lock().unwrap_or_else(PoisonError::into_inner) = warnings;
    }

    /// For each column of the result, the key column of the inputs that it passes on unchanged. Empty unless each row depends only on input
    /// rows with one key. Only [`SqlEngine::plan`] finds that.
    pub fn passed_keys(&self) -> MutexGuard<'_, Vec<Option<String>>> {
        self.passed_keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For each column of the result, the columns of views that it is copied from. There are none if it may be computed. Only
    /// [`SqlEngine::plan`] finds that.
    pub fn origins(&self) -> MutexGuard<'_, Vec<BTreeSet<(ViewId, String)>>> {
        self.origins.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a scan depends only on the rows of a history with these event times. Every scan must call this.
    pub fn note_scan(&self, history: HistoryId, times: TimeRange) {
        let mut scanned = self.scanned_times.lock().unwrap_or_else(PoisonError::into_inner);
        let known = scanned.entry(history).or_insert(times);
        *known = TimeRange { min: known.min.min(times.min), max: known.max.max(times.max) };
    }

    /// The histories of which a scan has read more than the latest row of each key.
    pub fn scanned_histories(&self) -> MutexGuard<'_, BTreeSet<HistoryId>> {
        self.scanned_histories.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For each history that was scanned, a range with the event times of all its scans.
    pub(crate) fn scanned_times(&self) -> BTreeMap<HistoryId, TimeRange> {
        self.scanned_times.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What is known about the query so far.
    pub fn found(&self) -> MutexGuard<'_, FoundInputs> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ScannedRows {
    /// Notes a scan of the query, with the number of its rows if that is known.
    pub fn plan(&self, rows: Option<u64>) {
        self.total.fetch_add(rows.unwrap_or(0), Ordering::Relaxed);
        self.is_open_ended.fetch_or(rows.is_none(), Ordering::Relaxed);
    }

    /// Counts rows that were read.
    pub fn add(&self, rows: usize) {
        self.done.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// How far the query is. There is no total if that of a scan is unknown, or if a recursive query has read a table again.
    pub fn progress(&self) -> Progress {
        let (done, total) = (self.done.load(Ordering::Relaxed), self.total.load(Ordering::Relaxed));
        let is_known = done <= total && !self.is_open_ended.load(Ordering::Relaxed);
        Progress { phase: "reading rows", done, total: is_known.then_some(total), unit: "rows", rows: 0 }
    }
}
