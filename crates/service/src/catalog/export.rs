//! Gives exports of definitions the texts that are not in the catalog, and writes them for the wire.

use lineate_ledger::Commitment;
use lineate_state::catalog::{Annotations, RecordedTexts, authored::Definitions};
use lineate_types::{Hash, Name, NodeKind};

use crate::App;

/// Reads from disk, so an export must run on a blocking thread.
impl RecordedTexts for App {
    fn annotations(&self, kind: NodeKind, project: &Name, name: &Name) -> Annotations {
        self.node().definitions().readable_annotations(kind, project, name)
    }

    fn approver_name(&self, agent: Hash) -> String {
        self.node().texts().shown_text(Commitment(agent))
    }
}

/// A definition file as JSON.
pub(super) fn document(file: &Definitions) -> String {
    serde_json::to_string(file).expect("invariant: all keys of a definition file are texts")
}
