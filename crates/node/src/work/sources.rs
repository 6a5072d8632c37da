//! What the tasks of sources know beside the state. An idle source writes nothing, so only the leader knows that it is current.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::AtomicU64,
    time::Instant,
};

use lineate_types::{Name, TimestampUs, ViewId};
use parking_lot::{Mutex, MutexGuard};

/// What the task of a source has seen.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The offsets, files or versions that are not committed yet.
    pub behind: Option<u64>,
    /// All that the source had at this time of day is committed.
    pub complete_until: Option<TimestampUs>,
    /// Whether it has committed rows or rejected messages.
    pub has_written: bool,
    /// Why its last attempt failed, and since when all have.
    pub failure: Option<(String, Instant)>,
    /// Why it may have missed rows.
    pub doubt: Option<String>,
    /// What its reader has to say.
    pub of_reader: Vec<String>,
    /// The notices about its last rows.
    pub of_rows: Vec<String>,
    pub(crate) absent_fields: AbsentFields,
}

/// Which features the messages of a topic lack, and which fields they have instead.
#[derive(Debug, Clone, Default)]
pub(crate) struct AbsentFields {
    /// The version of the view that this is about.
    pub(crate) view: Option<ViewId>,
    /// The fields that were left out.
    pub(crate) unknown_fields: BTreeSet<String>,
    pub(crate) features: BTreeMap<Name, FeatureAbsence>,
}

/// How regularly messages have the field of a feature.
#[derive(Debug, Clone, Default)]
pub(crate) struct FeatureAbsence {
    /// How many of the latest rows lack it. `None` if it has never come.
    pub(crate) absent_rows: Option<u32>,
    /// The rows since the last batch in which one lacked it.
    pub(crate) present_rows: usize,
    /// The number of unknown fields when a long sequence of rows last had it. `None` if none has, so it may be optional.
    pub(crate) unknown_while_regular: Option<usize>,
    /// Whether its `from` looks like a path into an unknown field.
    pub(crate) is_nested: bool,
}

impl Observation {
    /// Whether the source has worked since its task began. Reaching it is not enough, since reading or committing can still fail.
    pub fn has_worked(&self) -> bool {
        self.has_written || self.complete_until.is_some()
    }
}

/// What the tasks of all sources have seen.
#[derive(Default)]
pub(crate) struct Observations {
    by_view: Mutex<BTreeMap<(Name, Name), Observation>>,
    /// The rows that they have written, and the metrics have not counted yet.
    pub(crate) uncounted_rows: AtomicU64,
}

impl Observations {
    /// By project and view.
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<(Name, Name), Observation>> {
        self.by_view.lock()
    }
}
