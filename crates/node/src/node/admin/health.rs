//! The status of the node, its log and its files.

use std::collections::BTreeSet;

use lineate_types::HistoryId;

use crate::{
    api::{FileStatus, GroupStatus, LogCounts, NodeStatus, ObjectStatus},
    node::Node,
};

/// How many files are listed that are not in the object store.
const LISTED: usize = 10;

/// The status of the node, its log and its files. Returned by [`Node::health`].
#[derive(Clone, Copy)]
pub struct HealthHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl HealthHandle<'_> {
    /// The status of the node. May scan all files of the store, so call it from a blocking thread.
    pub fn status(self) -> NodeStatus {
        // Before the files are scanned: no command is applied while this is locked.
        let ledger_entries = self.node.meta().read().ledger().size();
        let mut status = NodeStatus {
            store: self.node.store_id().to_string(),
            data_dir: self.node.data_dir().path().to_owned(),
            log: self.log(),
            clock: self.node.time().clock(),
            open_rows: 0,
            sealed_rows: 0,
            segments: 0,
            segment_bytes: 0,
            new_segment_bytes: self.node.inner.replica.written.new_bytes(),
            rewritten_segment_bytes: self.node.inner.replica.written.rewritten_bytes(),
            ledger_entries,
            disk: self
                .node
                .inner
                .disk_use
                .get(self.node.data_dir())
                .inspect_err(|error| tracing::warn!(%error, "failed to measure the disk usage"))
                .ok(),
        };
        let copies: BTreeSet<HistoryId> =
            self.node.meta().read().catalog().every_copy().map(|copy| copy.history).collect();
        for (id, history) in self.node.rows().read().histories() {
            // A copy of events is an index: it takes space, but adds no rows. Nor does a log of reads.
            if !copies.contains(&id) && !lineate_state::rows::ReadLog::owns(id) {
                status.open_rows += history.unsealed().map(|(_, run)| run.rows.rows() as u64).sum::<u64>();
                status.sealed_rows += history.sealed.values().map(|run| run.segment.rows).sum::<u64>();
            }
            for sealed in history.sealed.values() {
                status.segments += 1;
                status.segment_bytes += sealed.segment.segment_bytes + sealed.segment.key_index_bytes;
            }
        }
        status
    }

    /// The status of the Raft log. Never waits.
    #[inline]
    pub fn log(self) -> GroupStatus {
        self.node.inner.replica.commands.status()
    }

    /// Counts events of the log since the node was opened.
    pub fn log_counts(self) -> LogCounts {
        self.node.inner.replica.commands.counts()
    }

    /// How often other nodes were asked to confirm reads.
    pub fn read_confirmations(self) -> u64 {
        self.node.inner.replica.commands.read_confirmations()
    }

    /// Whether the log lacked entries that it had acknowledged, since this node was opened.
    pub fn has_lost_entries(self) -> bool {
        self.node.inner.replica.commands.has_lost_entries()
    }

    /// The files that are missing or damaged on this node, or missing in the object store.
    pub fn file_status(self) -> FileStatus {
        let mut status = self.node.inner.background.scrubber.status();
        let lost = self.node.inner.background.object_mover.lost();
        status.damaged += lost.len() as u64;
        let lines = lost.iter().map(|blob| format!("file {blob} is lost: it is not in the object store"));
        status.damage.extend(lines.take(LISTED));
        status
    }

    /// The files in the object store, and what is wrong with it.
    pub fn object_status(self) -> ObjectStatus {
        self.node.inner.background.object_mover.status()
    }
}
