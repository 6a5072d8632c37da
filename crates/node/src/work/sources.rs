//! What the tasks of sources know beside the state. An idle source writes nothing, so only the leader knows that it is current.

use std::{collections::BTreeMap, time::Instant};

use lineate_types::{Name, TimestampUs};
use parking_lot::Mutex;

/// What the task of a source has seen.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The offsets, files or versions that are not committed yet.
    pub behind: Option<u64>,
    /// All that the source had at this time of day is committed.
    pub complete_until: Option<TimestampUs>,
    /// Why its last attempt failed, and since when all have.
    pub failure: Option<(String, Instant)>,
    /// Why it may have missed rows.
    pub doubt: Option<String>,
    /// What its reader has to say.
    pub of_reader: Vec<String>,
    /// The notices about its last rows.
    pub of_rows: Vec<String>,
}

/// By project and view.
pub(crate) type Observations = Mutex<BTreeMap<(Name, Name), Observation>>;
