//! When a run has written its outputs, and which ones. Events name them from the start on, long before that.
//!
//! - A batch job has written when it is complete. Spark, for one, reports `RUNNING` before it writes anything, and can still fail.
//! - A continuous job has written when it reports `RUNNING`. That stays true if it fails later.
//! - The facet `jobType` tells them apart. Without it, a job counts as continuous if it behaves so, until it fails. Then its versions are
//!   abandoned: they stay in the ledger, and later runs do not read them.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::record::{ColumnLink, RunState};
use lineate_types::{Hash, Hasher};

use super::event::{Event, Stage};
use crate::datasets::DatasetId;

/// The outputs that the events of a run have named.
#[derive(Default)]
pub(super) struct Outputs(BTreeMap<DatasetId, Output>);

/// The newest that is known of an output.
#[derive(Default)]
pub(super) struct Output {
    /// The version in the other system.
    pub(super) version: Option<String>,
    /// Which columns were made from which, by the dataset that these belong to.
    pub(super) derived: BTreeMap<DatasetId, BTreeSet<ColumnLink>>,
    is_dropped: bool,
}

/// What is known of a run before an event.
#[derive(Clone, Copy)]
pub(super) struct Before {
    pub(super) state: RunState,
    pub(super) has_start: bool,
    /// What its start says of the job: see [`Event::is_continuous`].
    pub(super) is_continuous: Option<bool>,
}

impl Outputs {
    /// Adds the outputs of an event, but not their versions. Until a run has written, an event has the version before.
    pub(super) fn declare(&mut self, event: &Event<'_>) {
        for dataset in event.outputs() {
            let output = self.0.entry((dataset.namespace.clone(), dataset.name.clone())).or_default();
            output.is_dropped = dataset.is_dropped().unwrap_or(output.is_dropped);
            let derived = dataset.derived_columns();
            if !derived.is_empty() {
                output.derived = derived;
            }
        }
    }

    /// Adds the outputs of an event with their versions.
    pub(super) fn add(&mut self, event: &Event<'_>) {
        self.declare(event);
        for dataset in event.outputs() {
            let output = self.0.entry((dataset.namespace.clone(), dataset.name.clone())).or_default();
            output.version = dataset.version();
        }
    }

    /// Those that were written. Producers also list a dataset that the run drops as an output.
    pub(super) fn written(self) -> Vec<(DatasetId, Output)> {
        self.0.into_iter().filter(|(_, output)| !output.is_dropped).collect()
    }
}

/// Whether an event says that its run has written its outputs, or some of them.
pub(super) fn has_written(event: &Event<'_>, before: Before) -> bool {
    let stage = event.stage();
    match (stage, event.is_continuous().or(before.is_continuous)) {
        (Stage::Start | Stage::Failed, _) => false,
        (Stage::Complete, _) | (Stage::Running, Some(true)) => true,
        _ if matches!(before.state, RunState::Failed | RunState::Aborted) => false,
        // A producer that sends no types never reports an end.
        (Stage::Unknown, _) => true,
        (Stage::Running | Stage::Other, Some(_)) => false,
        (Stage::Other, None) => !before.has_start,
        (Stage::Running, None) => {
            let has_version = event.outputs().iter().any(|dataset| dataset.version().is_some());
            !before.has_start || before.state == RunState::Running || has_version
        }
    }
}

/// Whether an event shows that the versions of its run exist, even if the run has failed since.
pub(super) fn outlasts_failure(event: &Event<'_>) -> bool {
    event.stage() == Stage::Complete || event.is_continuous() == Some(true)
}

/// The hash of what an event declares of its outputs; `None` if it has none. A long run repeats the same in many events.
pub(super) fn declaration(event: &Event<'_>) -> Option<Hash> {
    let mut hasher = Hasher::new();
    let mut add = |kind: u8, text: &str| {
        hasher.update(&[kind]).update(&(text.len() as u64).to_le_bytes()).update(text.as_bytes());
    };
    for dataset in event.outputs() {
        add(dataset.is_dropped().map_or(0, |is_dropped| 1 + u8::from(is_dropped)), &dataset.namespace);
        add(3, &dataset.name);
        for ((namespace, name), links) in dataset.derived_columns() {
            add(4, &namespace);
            add(5, &name);
            for ColumnLink { column, source } in links {
                add(6, &column);
                add(7, &source);
            }
        }
    }
    (!event.outputs().is_empty()).then(|| Hash::finish(&hasher))
}
