//! What the tasks of sources know beside the state. An idle source writes nothing, so only the leader knows that it is current.

use std::{collections::BTreeMap, sync::atomic::AtomicU64, time::Instant};

use lineate_state::command::SeenFields;
use lineate_types::{Name, Phrase, TimestampUs};
use parking_lot::{Mutex, MutexGuard};

/// What the task of a source has seen.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The offsets, files or versions that are not committed yet.
    pub behind: Option<u64>,
    /// All that the source had at this time of day is committed.
    pub complete_until: Option<TimestampUs>,
    /// When the newest file of a mirrored folder, or the newest version of a Delta table, was written.
    pub modified_at: Option<TimestampUs>,
    /// Whether it has committed rows or rejected messages.
    pub has_written: bool,
    /// Why its last attempt failed, and since when all have.
    pub failure: Option<(Phrase, Instant)>,
    /// Why it may have missed rows.
    pub doubt: Option<Phrase>,
    /// What its reader has to say.
    pub of_reader: Vec<Phrase>,
    /// The notices about its last rows.
    pub of_rows: Vec<Phrase>,
    /// The messages that `where` has left out.
    pub skipped: u64,
    /// What its messages have shown about their fields, and in which start of the source. This can be ahead of what is stored.
    pub fields: Option<(u32, SeenFields)>,
    /// Whether Debezium has sent JSON whose schema, with the defaults of its columns, is in a registry.
    pub has_unexamined_nulls: bool,
}

impl Observation {
    /// Whether the source has worked since its task began. Reaching it is not enough, since reading or committing can still fail.
    pub fn has_worked(&self) -> bool {
        self.has_written || self.complete_until.is_some()
    }
}

/// What the tasks of all sources have seen.
#[derive(Default)]
pub struct Observations {
    by_view: Mutex<BTreeMap<(Name, Name), Observation>>,
    /// The rows that they have written, and the metrics have not counted yet.
    pub uncounted_rows: AtomicU64,
}

impl Observations {
    /// By project and view.
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<(Name, Name), Observation>> {
        self.by_view.lock()
    }
}
