//! What a host and an executor say to each other. Both are the same program, so this has no versions.
//!
//! The host sends a [`Task`], and from then on only replies. The executor makes any number of [`Call`]s at the same time, sends the
//! result, and ends with [`ToHost::Ended`]. A message can come with a batch. An empty batch only says what the columns are.

mod link;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use datafusion::common::TableReference;
use lineate_node::sql::QueryDoubts;
use lineate_segment::segment::{SegmentInfo, TimeRange};
use lineate_types::{
    Action, EntityKey, ErrorCode, ErrorKind, HasKind, Name, Phrase, Revision, TimestampUs, ViewDefinition,
    ViewId, limits,
};
pub(crate) use link::{Receiver, Sender, link};
use minicbor::{Decode, Encode};

use crate::Error;

/// The environment variable with the directory of the store's blobs.
pub(crate) const BLOBS: &str = "LINEATE_EXECUTOR_BLOBS";
/// The environment variable with the directory for what does not fit into memory. The executor creates it, and the host removes it.
pub(crate) const DIRECTORY: &str = "LINEATE_EXECUTOR_DIRECTORY";
/// The environment variable with the size of the memory pool.
pub(crate) const MEMORY_BYTES: &str = "LINEATE_EXECUTOR_MEMORY_BYTES";
/// The environment variable with the number of threads.
pub(crate) const THREADS: &str = "LINEATE_EXECUTOR_THREADS";

/// Batches of a read that the host sends before it waits for [`ToHost::More`].
pub(crate) const BATCHES_IN_FLIGHT: usize = 2;
/// Longer messages of errors are cut. They can quote any value.
const FAILURE_CHARACTERS: usize = 4_096;

/// Columns of views.
pub(crate) type Sources = BTreeSet<(ViewId, String)>;

/// A message of the host.
#[derive(Debug, Encode, Decode)]
pub(crate) enum ToExecutor {
    /// Comes with the parameters, if there are any.
    #[n(0)]
    Task(#[n(0)] Task),
    #[n(1)]
    Reply {
        #[n(0)]
        call: u64,
        #[n(1)]
        reply: Reply,
    },
}

/// A message of an executor.
#[derive(Debug, Encode, Decode)]
pub(crate) enum ToHost {
    #[n(0)]
    Call {
        /// No other call of this executor has it.
        #[n(0)]
        number: u64,
        #[n(1)]
        call: Call,
    },
    /// A batch of the read with this number was taken.
    #[n(1)]
    More(#[n(0)] u64),
    /// Ends the read with this number. It is sent for every read.
    #[n(2)]
    Stop(#[n(0)] u64),
    /// So many more rows were read from segments.
    #[n(3)]
    Scanned(#[n(0)] usize),
    /// Comes with the types of the parameters.
    #[n(4)]
    Parameters,
    /// Comes with the columns of the result.
    #[n(5)]
    Columns,
    /// Comes with rows of the result.
    #[n(6)]
    Rows,
    #[n(7)]
    Ended {
        #[n(0)]
        failure: Option<Failure>,
        /// Whether nothing of the query runs any more. Only then can the executor take another one.
        #[n(1)]
        is_idle: bool,
    },
    /// What each column of a derived view depends on.
    #[n(8)]
    Sources(#[n(0)] Vec<Sources>),
    /// The numbers of the tables that the statement reads, each with the columns of [`lineate_node::sql::QueryInput`]. Planning opens others, too.
    #[n(9)]
    Inputs(#[n(0)] BTreeMap<usize, Vec<String>>),
    /// What the author of a derived view should know about its operators.
    #[n(10)]
    Warnings(#[n(0)] QueryDoubts),
    /// The key that each column of a derived view passes on, if its query keeps entities apart.
    #[n(11)]
    PassedKeys(#[n(0)] Vec<Option<String>>),
    /// The columns of views that each column of a derived view is copied from.
    #[n(12)]
    Origins(#[n(0)] Vec<Sources>),
}

/// A statement.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Task {
    #[n(0)]
    pub(crate) purpose: Purpose,
    #[n(1)]
    pub(crate) statement: String,
    /// The schema of tables that are named without one.
    #[n(2)]
    pub(crate) schema: String,
    /// The time of day up to which tables are read.
    #[n(3)]
    pub(crate) present: TimestampUs,
    /// How much it may write to the disk.
    #[n(4)]
    pub(crate) disk_bytes: u64,
    /// Whether it is the query of a derived view. Then `now()` is `present`.
    #[n(5)]
    pub(crate) is_derived: bool,
    /// The rules by which it is read.
    #[n(6)]
    pub(crate) revision: Revision,
}

/// What is wanted of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Purpose {
    /// Its parameters and columns.
    #[n(0)]
    Describe,
    /// Its columns and rows.
    #[n(1)]
    Run,
}

/// What an executor asks for.
#[derive(Debug, Encode, Decode)]
pub(crate) enum Call {
    /// The names of the schemas.
    #[n(0)]
    Schemas,
    /// The names of the tables in a schema.
    #[n(1)]
    Tables(#[n(0)] String),
    #[n(2)]
    Open(#[n(0)] TableRef),
    #[n(3)]
    Plan(#[n(0)] ScanRequest),
    /// The segments of the scan with this number that the executor can read itself.
    #[n(4)]
    Segments(#[n(0)] usize),
    #[n(5)]
    Read(#[n(0)] Part),
    /// The bytes that the operators of the query want to keep from now on.
    #[n(6)]
    Memory(#[n(0)] usize),
    /// Replaces a damaged file by the copy of another node.
    #[n(7)]
    Repair(#[n(0)] lineate_types::Hash),
}

/// What a call returns.
#[derive(Debug, Encode, Decode)]
pub(crate) enum Reply {
    #[n(0)]
    Names(#[n(0)] Vec<String>),
    /// Comes with the columns.
    #[n(1)]
    Table(#[n(0)] TableInfo),
    #[n(2)]
    Scan(#[n(0)] ScanInfo),
    /// Comes with the columns as they are stored.
    #[n(3)]
    Segments(#[n(0)] Segments),
    /// Comes with a batch of a read. More replies follow.
    #[n(4)]
    Rows,
    /// Ends a read, with what the host has read for its scan so far.
    #[n(5)]
    Done(#[n(0)] Reads),
    /// The bytes that the query may keep.
    #[n(6)]
    Memory(#[n(0)] usize),
    #[n(7)]
    Failed(#[n(0)] Failure),
    /// The file is intact now.
    #[n(8)]
    Repaired,
    /// Some rows of a read, in a segment that the executor reads itself. Comes with a column that says which rows from the first one on
    /// are wanted. More replies follow.
    #[n(9)]
    Marked {
        #[n(0)]
        place: usize,
        #[n(1)]
        first: u32,
    },
}

/// The segments of a scan that the executor can read itself.
#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct Segments {
    /// Each with its place in the scan.
    #[n(0)]
    pub(crate) listed: Vec<(usize, SegmentInfo)>,
    /// Whether all their rows are wanted. Otherwise, [`Reply::Marked`] says which.
    #[n(1)]
    pub(crate) are_whole: bool,
}

/// A name with its schema, as a statement has them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub(crate) struct Qualified {
    #[n(0)]
    pub(crate) schema: String,
    #[n(1)]
    pub(crate) name: String,
}

/// Names a table.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub(crate) enum TableRef {
    /// Any table, as it is now.
    #[n(0)]
    Named(#[n(0)] Qualified),
    /// A view or a history, at another time.
    #[n(1)]
    Earlier {
        #[n(0)]
        table: Qualified,
        #[n(1)]
        time: Time,
    },
    /// Labels with the features of a service. Comes with the columns of the labels.
    #[n(2)]
    Joined {
        #[n(0)]
        service: Qualified,
        #[n(1)]
        time_column: String,
    },
}

/// The time of a table.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub(crate) enum Time {
    /// Without what was committed later.
    #[n(0)]
    AsOf(#[n(0)] TimestampUs),
    /// The rows whose event time had come, also those that were committed later.
    #[n(1)]
    LatestAt(#[n(0)] TimestampUs),
    /// With the rows that this training set could see.
    #[n(2)]
    Snapshot(#[n(0)] Qualified),
}

/// An open table.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct TableInfo {
    #[n(0)]
    pub(crate) number: usize,
    #[n(1)]
    pub(crate) kind: TableKind,
    #[n(2)]
    pub(crate) averages: Averages,
}

/// The columns of a table that are averages of decimals, as [`lineate_state::catalog::Catalog::averages_of_decimals`] marks them.
pub(crate) type Averages = BTreeMap<String, bool>;

/// What an executor has to know about a table.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) enum TableKind {
    /// Conditions on its keys and times narrow what is read.
    #[n(0)]
    View(#[n(0)] ViewDefinition),
    /// It joins so many labels at a time.
    #[n(1)]
    Joined(#[n(0)] usize),
    #[n(2)]
    Other,
}

/// Which rows and columns of a table a query needs.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ScanRequest {
    #[n(0)]
    pub(crate) table: usize,
    #[n(1)]
    pub(crate) columns: Vec<usize>,
    /// `None` without conditions.
    #[n(2)]
    pub(crate) narrowed: Option<Narrowed>,
    #[n(3)]
    pub(crate) limit: Option<usize>,
    #[n(4)]
    pub(crate) most_parts: usize,
    #[n(5)]
    pub(crate) wants_statistics: bool,
}

/// What conditions say about the rows of a view.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Narrowed {
    /// `None` for all keys.
    #[n(0)]
    pub(crate) keys: Option<Vec<EntityKey>>,
    #[n(1)]
    pub(crate) event_times: TimeRange,
}

/// A planned scan.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ScanInfo {
    #[n(0)]
    pub(crate) number: usize,
    /// What `EXPLAIN` shows.
    #[n(1)]
    pub(crate) shown: String,
    #[n(2)]
    pub(crate) size: ScanSize,
    /// Whether the host counts what it reads of segments.
    #[n(3)]
    pub(crate) counts_reads: bool,
}

/// What the planner is told about a scan.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ScanSize {
    /// They can be read at the same time.
    #[n(0)]
    pub(crate) parts: usize,
    /// The approximate number of rows.
    #[n(1)]
    pub(crate) rows: Option<u64>,
    #[n(2)]
    pub(crate) statistics: Option<RowStatistics>,
}

/// As [`lineate_node::RowStatistics`].
#[derive(Debug, Encode, Decode)]
pub(crate) struct RowStatistics {
    #[n(0)]
    pub(crate) rows: u64,
    #[n(1)]
    pub(crate) bytes: u64,
    #[n(2)]
    pub(crate) ranges: Vec<Option<(i64, i64)>>,
}

/// A part of a scan to read. That of a join comes with labels.
#[derive(Debug, Clone, Default, Encode, Decode)]
pub(crate) struct Part {
    #[n(0)]
    pub(crate) scan: usize,
    #[n(1)]
    pub(crate) number: usize,
    /// The most rows.
    #[n(2)]
    pub(crate) limit: Option<usize>,
    /// The places of the segments that the executor reads itself.
    #[n(3)]
    pub(crate) except: Vec<usize>,
    /// How many labels were joined before.
    #[n(4)]
    pub(crate) first_label: u64,
    /// Whether the rows are those of the result. Then they go to the client, and not to the executor.
    #[n(5)]
    pub(crate) is_result: bool,
}

/// What was read of segments.
#[derive(Debug, Clone, Copy, Default, Encode, Decode)]
pub(crate) struct Reads {
    #[n(0)]
    pub(crate) pages: u64,
    #[n(1)]
    pub(crate) bytes: u64,
}

/// An error of the other process.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Failure {
    #[n(0)]
    kind: String,
    #[n(1)]
    message: String,
    #[n(2)]
    code: Option<String>,
    /// The name and the arguments of each action.
    #[n(3)]
    actions: Vec<(String, Vec<(String, String)>)>,
}

/// A message, with the limit of its batch.
pub(crate) trait Message: Encode<()> + for<'b> Decode<'b, ()> {
    fn most_bytes(&self) -> usize;
}

impl Message for ToExecutor {
    fn most_bytes(&self) -> usize {
        limits::INTAKE_MESSAGE_BYTES
    }
}

impl Message for ToHost {
    fn most_bytes(&self) -> usize {
        match self {
            // Labels are collected until they have half of this.
            Self::Call { call: Call::Read(_), .. } => 2 * limits::INTAKE_BATCH_BYTES,
            _ => limits::MESSAGE_BYTES,
        }
    }
}

impl ScanSize {
    /// One part, of which at most the number of rows is known.
    pub(crate) fn of_rows(rows: Option<u64>) -> Self {
        Self { parts: 1, rows, statistics: None }
    }
}

impl Part {
    /// The buckets of this part, if its scan has so many.
    pub(crate) fn buckets(&self, parts: usize) -> Range<u16> {
        // The quotient is at most the number of buckets.
        let first_bucket = |part: usize| (part * usize::from(limits::BUCKETS) / parts) as u16;
        first_bucket(self.number)..first_bucket(self.number + 1)
    }
}

impl Qualified {
    /// A name in a statement. `schema` is that of names without one.
    pub(crate) fn of(written: &TableReference, schema: &str) -> Self {
        Self { schema: written.schema().unwrap_or(schema).to_owned(), name: written.table().to_owned() }
    }

    /// The schema as a project.
    ///
    /// # Errors
    /// No project can have such a name.
    pub(crate) fn project(&self) -> Result<Name, Error> {
        Name::new(self.schema.as_str()).map_err(|cause| Error::Invalid(cause.to_string()))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let mut message = error.to_string();
        if let Some((end, _)) = message.char_indices().nth(FAILURE_CHARACTERS) {
            message.replace_range(end.., "…");
        }
        let parts = |action: Action| {
            let arguments =
                action.arguments().into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
            (action.name().to_owned(), arguments.collect::<Vec<_>>())
        };
        Self {
            kind: error.kind().as_str().to_owned(),
            message,
            code: error.code().map(|code| code.as_str().to_owned()),
            actions: error.actions().into_iter().map(parts).collect(),
        }
    }
}

impl From<Failure> for Error {
    fn from(Failure { kind, message, code, actions }: Failure) -> Self {
        let actions = actions.iter().filter_map(|(name, arguments)| {
            let value_of = |parameter: &str| {
                arguments.iter().find(|(name, _)| name == parameter).map(|(_, value)| value.clone())
            };
            Action::from_parts(name, value_of)
        });
        Self::from_parts(
            ErrorKind::from_name(&kind).unwrap_or(ErrorKind::Internal),
            code.as_deref().and_then(ErrorCode::from_name),
            Phrase::with_actions(message, actions),
        )
    }
}

/// Something that the protocol promises.
///
/// # Errors
/// It is missing.
pub(crate) fn required<T>(found: Option<T>) -> Result<T, Error> {
    found.ok_or_else(|| Error::internal("a message of the query is incomplete"))
}
