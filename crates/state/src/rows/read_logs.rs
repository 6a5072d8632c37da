//! The two views in which nodes record the reads of a governed project (`docs/formats/read-log.md`).
//!
//! They are not in the catalog, so no name finds them, and they have no records. Their rows are written, sealed, compacted, erased and
//! removed like all others. They stay when their project is no longer governed, and keep their last retention.

use std::{collections::BTreeMap, sync::Arc};

use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{
    DataType, DurationUs, Feature, HistoryId, KeyColumn, KeyType, Name, Revision, ViewDefinition, ViewId,
};

use super::{Rows, layout};
use crate::{Result, access::GovernedProjects, codec, scan::scan_kind};

/// The first id of these views and of their histories. The catalog counts its own from 1.
const FIRST_ID: u32 = 1 << 30;

/// The views with the reads of one project.
#[derive(Debug, Clone)]
pub struct ReadLog {
    /// How long their rows are kept.
    pub keep: DurationUs,
    /// One row for each scan, and for the requests of a caller to an object in an interval.
    pub reads: Arc<ViewDefinition>,
    /// One row for each key that such a row has read, by the tag of the key.
    pub keys: Arc<ViewDefinition>,
    /// Its position among the logs, in the order in which they began.
    number: u32,
}

impl ReadLog {
    /// Whether a history is one of a log.
    pub const fn owns(history: HistoryId) -> bool {
        history.0 >= FIRST_ID
    }

    fn new(number: u32, keep: DurationUs) -> Self {
        let reads = [
            ("caller", DataType::Bytes),
            ("action", DataType::String),
            ("object", DataType::String),
            ("outcome", DataType::String),
            ("requests", DataType::Int64),
            ("by_key", DataType::Bool),
        ];
        let keys = [("read", DataType::Bytes), ("requests", DataType::Int64)];
        let id = FIRST_ID + 2 * number;
        Self {
            keep,
            reads: view(id, "reads", "read", &reads),
            keys: view(id + 1, "read_keys", "tag", &keys),
            number,
        }
    }
}

impl Rows {
    /// The logs of all projects that are or were governed.
    pub fn read_logs(&self) -> &BTreeMap<Name, ReadLog> {
        &self.read_logs
    }

    /// Begins a log for each governed project that has none, and sets how long they keep their rows.
    pub(crate) fn keep_reads(&mut self, governed: &GovernedProjects, batch: &mut KvBatch) {
        for (project, governed) in governed {
            let (known, keep) = (self.read_logs.get(project), DurationUs(governed.keep_us));
            if known.is_some_and(|log| log.keep == keep) {
                continue;
            }
            // No log is ever removed.
            let number = known.map_or(self.read_logs.len() as u32, |log| log.number);
            batch.put(layout::read_log(number), codec::encode(&(project, keep)));
            self.put_read_log(project.clone(), ReadLog::new(number, keep));
        }
    }

    /// How long a history of a log keeps its rows. `None` for other histories.
    pub(crate) fn reads_kept_for(&self, history: HistoryId) -> Option<DurationUs> {
        let mut logs = self.read_logs.values();
        logs.find(|log| [log.reads.history, log.keys.history].contains(&history)).map(|log| log.keep)
    }

    /// Restores the stored logs. Their unsealed rows need them.
    pub(super) fn restore_read_logs(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::READ_LOG, |key, value| {
            let (project, keep): (Name, DurationUs) = codec::decode("log of reads", value)?;
            self.put_read_log(project, ReadLog::new(layout::Numbers(key).u32()?, keep));
            Ok(())
        })
    }

    fn put_read_log(&mut self, project: Name, log: ReadLog) {
        self.define(ViewDefinition::clone(&log.reads));
        self.define(ViewDefinition::clone(&log.keys));
        self.read_logs.insert(project, log);
    }
}

/// A view with one key of bytes. It is in the project `system`, which no definition can have, so no entity or rule is about it.
fn view(id: u32, title: &str, key: &str, features: &[(&str, DataType)]) -> Arc<ViewDefinition> {
    let name = |text: &str| Name::new(text).expect("invariant: the names in this file are valid");
    Arc::new(ViewDefinition {
        id: ViewId(id),
        history: HistoryId(id),
        project: name("system"),
        name: name(title),
        version: 1,
        entity: name(key),
        keys: vec![KeyColumn { name: name(key), key_type: KeyType::Bytes }],
        event_time: name("time"),
        created_time: None,
        ttl: None,
        naive_times_are_utc: false,
        features: features
            .iter()
            .map(|(text, data_type)| Feature::new(name(text), data_type.clone()))
            .collect(),
        sources: None,
        retention: None,
        identity: None,
        computation: None,
        files: None,
        revision: Revision::FIRST,
    })
}
