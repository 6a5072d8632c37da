//! What the tables and functions of one query have in common.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::common::{ScalarValue, TableReference};
use lineate_storage::blob::DirBlobs;
use lineate_types::{EntityKey, Revision, TimestampUs};

use super::host::{Host, unexpected};
use crate::{
    Result,
    protocol::{Call, Qualified, Reply, TableInfo, TableRef, Task},
};

/// The size of the keys that the scans of a query can name. The host keeps them.
const KEY_BYTES: usize = 4 * 1024 * 1024;

/// A table that the host has opened, and its columns.
pub(super) type Opened = (TableInfo, SchemaRef);

/// One query. Everything that calls the host for it has this, so that the executor knows when the query is over.
pub(super) struct Session {
    pub(super) host: Arc<Host>,
    /// The files of the store on this node.
    pub(super) blobs: DirBlobs,
    /// The schema of tables that are named without one.
    pub(super) schema: String,
    /// The time of day up to which the query reads.
    pub(super) present: TimestampUs,
    /// Whether it is the query of a derived view.
    pub(super) is_derived: bool,
    /// The rules by which the statement is read.
    pub(super) revision: Revision,
    /// The values of `$1`, `$2` and so on. Empty if there are none yet.
    pub(super) parameters: Vec<ScalarValue>,
    opened: Mutex<HashMap<TableRef, Opened>>,
    key_bytes: AtomicUsize,
}

impl Session {
    pub(super) fn new(host: &Arc<Host>, blobs: &DirBlobs, task: &Task, parameters: Vec<ScalarValue>) -> Self {
        let (host, blobs, schema) = (host.clone(), blobs.clone(), task.schema.clone());
        Self {
            host,
            blobs,
            schema,
            present: task.present,
            is_derived: task.is_derived,
            revision: task.revision,
            parameters,
            opened: Mutex::default(),
            key_bytes: AtomicUsize::new(0),
        }
    }

    /// A name such as `weather` or `flights.weather`, with its schema.
    pub(super) fn qualified(&self, written: &TableReference) -> Qualified {
        Qualified::of(written, &self.schema)
    }

    /// Opens a table, unless the query has done so before. Blocks.
    ///
    /// # Errors
    /// It does not exist, or the caller may not read it.
    pub(super) fn open(&self, table: TableRef) -> Result<Opened> {
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = opened.get(&table) {
            return Ok(known.clone());
        }
        let new = self.open_with(table.clone(), None)?;
        opened.insert(table, new.clone());
        Ok(new)
    }

    /// Opens a table whose columns can depend on those of labels. Blocks.
    ///
    /// # Errors
    /// It does not exist, the caller may not read it, or the labels do not fit.
    pub(super) fn open_with(&self, table: TableRef, labels: Option<SchemaRef>) -> Result<Opened> {
        match self.host.call(Call::Open(table), labels.map(RecordBatch::new_empty).as_ref())? {
            (Reply::Table(info), Some(columns)) => Ok((info, columns.schema())),
            _ => Err(unexpected()),
        }
    }

    /// Counts the keys of a scan. If there is no room for them, it reads all rows, and its conditions select among them.
    pub(super) fn has_room_for(&self, keys: &[EntityKey]) -> bool {
        let bytes: usize = keys.iter().map(|key| size_of::<EntityKey>() + key.as_bytes().len()).sum();
        let add = |before: usize| Some(before + bytes).filter(|all| *all <= KEY_BYTES);
        self.key_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    /// The names that a call returns. Without a host there are none, and the process is about to end. Blocks.
    pub(super) fn names(&self, call: Call) -> Vec<String> {
        match self.host.call(call, None) {
            Ok((Reply::Names(names), _)) => names,
            _ => Vec::new(),
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("present", &self.present).finish_non_exhaustive()
    }
}
