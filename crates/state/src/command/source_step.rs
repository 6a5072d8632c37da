//! What a command changes about the source of a view (`docs/design/sources.md`). Since level 10.

use std::collections::BTreeMap;

use lineate_types::{Hash, Name, Phrase, TimestampUs};
use minicbor::{Decode, Encode};

use crate::{StoredAction, level::Level};

/// The first and the last offset of some messages, by partition.
pub type Offsets = BTreeMap<i32, (i64, i64)>;

/// A step of a source. What it does not name stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SourceStep {
    /// The number of steps that the sender knew. Only a step without rows and positions can do without it.
    #[n(0)]
    pub expected: Option<u64>,
    /// Whether the source runs afterwards.
    #[n(1)]
    pub mode: Option<SourceMode>,
    /// The position afterwards.
    #[n(2)]
    pub position: Option<SourcePosition>,
    /// All that the source had at this time of day is committed.
    #[n(3)]
    pub complete_until: Option<TimestampUs>,
    /// What is known about some files afterwards, by the tags of their paths.
    #[n(4)]
    pub files: Vec<(Hash, KnownFile)>,
    /// Where the rows of a write are from. Their seal records it.
    #[n(5)]
    pub streamed: Option<StreamedFrom>,
    /// The commitment to the description of a gap that the agent accepts.
    #[n(6)]
    pub gap: Option<Hash>,
    /// How many of the latest rows of a topic have no value in any feature afterwards. Since level 11.
    #[n(7)]
    pub empty_rows: Option<u32>,
    /// What is known about the fields of its data afterwards. Since level 15.
    #[n(8)]
    pub fields: Option<super::SeenFields>,
    /// What `max_drift` remembers afterwards. Since level 19.
    #[n(9)]
    pub drift: Option<DriftState>,
}

/// What `max_drift` remembers from one reading of a mirror to the next. Since level 19.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct DriftState {
    /// Whether `where` or `deleted` has changed since the whole table was last compared.
    #[n(0)]
    pub has_new_conditions: bool,
    /// The statistics above the limit for which the source has stopped, in millionths.
    #[n(1)]
    pub shown: BTreeMap<DriftStatistic, u32>,
    /// Those that an operator has accepted for the next reading.
    #[n(2)]
    pub accepted: BTreeMap<DriftStatistic, u32>,
}

/// What `max_drift` limits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum DriftStatistic {
    /// The share of the keys that would be deleted.
    #[n(0)]
    DeletedKeys,
    /// How far the values of this feature would move.
    #[n(1)]
    Distance(#[n(0)] Name),
    /// How much the share of missing values of this feature would change.
    #[n(2)]
    Missing(#[n(0)] Name),
}

/// Whether a source runs.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum SourceMode {
    /// It does.
    #[n(0)]
    Running,
    /// It was paused, or the store was restored.
    #[n(1)]
    Paused,
    /// It cannot go on.
    #[n(2)]
    Stopped {
        /// The reason.
        #[n(0)]
        why: String,
        /// The actions that the reason names. `None` below level 20.
        #[n(1)]
        actions: Option<Vec<StoredAction>>,
    },
}

impl SourceMode {
    /// A stop for a reason, in a store of some level.
    pub fn stopped(why: &Phrase, level: Level) -> Self {
        Self::Stopped {
            why: why.to_string(),
            actions: (level >= Level::V0_20).then(|| StoredAction::all_of(why)),
        }
    }

    /// Why the source has stopped, if it has.
    pub fn why_stopped(&self) -> Option<Phrase> {
        let Self::Stopped { why, actions } = self else { return None };
        Some(StoredAction::restore(why, actions.as_deref()))
    }
}

/// How far a topic or table is committed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SourcePosition {
    /// For its reader, in JSON (`docs/formats/state.md`).
    #[n(0)]
    pub state: String,
    /// For people, in a short line.
    #[n(1)]
    pub shown: String,
}

/// A file that a source has read. Its path and its hash can be personal, so the state has only their tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct KnownFile {
    /// The tag of the size and the ETag that it had. `None` if it is to be read again.
    #[n(0)]
    pub version: Option<Hash>,
    /// The tag of the bytes with which it was last loaded, if it ever was.
    #[n(1)]
    pub loaded: Option<Hash>,
    /// Whether its last version was rejected.
    #[n(2)]
    pub is_rejected: bool,
}

/// The messages of a topic that became rows.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct StreamedFrom {
    /// The topic and its connection.
    #[n(0)]
    pub origin: String,
    /// Their offsets.
    #[n(1)]
    pub offsets: Offsets,
}

impl StreamedFrom {
    /// Adds later messages to those of a run.
    pub(crate) fn add_to(&self, all: &mut Vec<Self>) {
        let Some(known) = all.iter_mut().find(|known| known.origin == self.origin) else {
            return all.push(self.clone());
        };
        for (partition, (first, last)) in &self.offsets {
            let range = known.offsets.entry(*partition).or_insert((*first, *last));
            *range = (range.0.min(*first), range.1.max(*last));
        }
    }

    /// The text of its record: `topic payments of events: offsets 0 to 99 of partition 0, 7 to 7 of partition 1`.
    pub fn description(&self) -> String {
        let ranges = self
            .offsets
            .iter()
            .map(|(partition, (first, last))| format!("{first} to {last} of partition {partition}"));
        match ranges.collect::<Vec<_>>().join(", ") {
            ranges if ranges.is_empty() => self.origin.clone(),
            ranges => format!("{}: offsets {ranges}", self.origin),
        }
    }
}
