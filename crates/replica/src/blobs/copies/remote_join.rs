//! Decides which nodes match the labels of a training set, and runs their tasks again if they fail
//! (`docs/design/training.md#tasks-on-other-nodes`).
//!
//! Invariants:
//! - which node matches only decides how long it takes. If no other node answers, this one reads the segments over the network;
//! - a task whose output has arrived is not run again.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use futures::StreamExt;
use lineate_segment::SegmentInfo;
use lineate_types::{BucketRange, PeerId, limits};

use super::{Copies, block_on};
use crate::{
    Result,
    blobs::placement::Place,
    peers::{MatchTask, MatchedRows, RemoteJoins},
};

/// How often tasks are sent to other nodes before their labels are matched here.
const RUNS: usize = 2;

/// The segments that can answer the labels of each range of buckets.
pub(crate) type RangeSegments = BTreeMap<BucketRange, Vec<SegmentInfo>>;

impl Copies {
    /// Whether other nodes can be given tasks at all.
    pub(in crate::blobs) fn has_remote_joins(&self) -> bool {
        let placement = self.placement();
        let needed_members = match self.peers.remote_joins() {
            RemoteJoins::Never => return false,
            RemoteJoins::IfFilesAreMissing => placement.copies_of(Place::Range(BucketRange(0))) + 1,
            RemoteJoins::Always => 2,
        };
        placement.members().len() >= needed_members
    }

    /// Returns the node that is to match the labels of a range with these segments, or `None` for this one. Nodes that did not answer or
    /// match recently are left out.
    pub(in crate::blobs) fn route(&self, range: BucketRange, segments: &[SegmentInfo]) -> Option<PeerId> {
        let placement = self.placement();
        let missing = |node: PeerId| {
            let is_missing = |segment: &&SegmentInfo| !placement.is_holder(node, Place::of_segment(segment));
            let missing = segments.iter().filter(is_missing);
            missing.map(|segment| segment.segment_bytes + segment.key_index_bytes).sum::<u64>()
        };
        let mut failed = self.remote.failed.lately();
        failed.extend(self.failed_joins.lately());
        // In the order of the range, so that nodes that hold the same get different ranges, and the same ones from any leader.
        let ranked = placement.ranked(Place::Range(range)).into_iter();
        let best = ranked.filter(|node| !failed.contains(node)).min_by_key(|node| missing(*node))?;
        let is_worth_it = match self.peers.remote_joins() {
            RemoteJoins::Never => false,
            RemoteJoins::IfFilesAreMissing => missing(best) * 2 < missing(self.here),
            RemoteJoins::Always => best != self.here,
        };
        is_worth_it.then_some(best)
    }

    /// Runs a task for each range on the node that [`Self::route`] returns, all at the same time. `task` builds one, or returns `None` if
    /// it would be too large. `take` reads its output. If that fails, the task is run again on another node.
    ///
    /// The ranges that the result lacks must be matched here.
    pub(in crate::blobs) fn match_elsewhere<T>(
        &self,
        mut open: RangeSegments,
        task: impl Fn(BucketRange) -> Option<MatchTask>,
        take: impl Fn(BucketRange, Vec<MatchedRows>) -> Result<T>,
    ) -> BTreeMap<BucketRange, T> {
        let mut taken = BTreeMap::new();
        let mut room_bytes = limits::TRAINING_WINDOW_BYTES;
        for _ in 0..RUNS {
            let routed = open.iter().filter_map(|(range, segments)| {
                let node = self.route(*range, segments)?;
                Some((node, task(*range)?))
            });
            let tasks: Vec<(PeerId, MatchTask)> = routed.collect();
            let routes: Vec<_> = tasks.iter().map(|(node, task)| (*node, task.range)).collect();
            let Some(outputs) = self.run(tasks, &mut room_bytes) else { break };
            for ((node, range), output) in routes.into_iter().zip(outputs) {
                match take(range, output) {
                    Ok(output) => {
                        open.remove(&range);
                        taken.insert(range, output);
                    }
                    Err(error) => {
                        tracing::debug!(node = node.node(), %error, "another node did not match labels");
                        // It may have refused, or run another release. Files can still be read there.
                        self.failed_joins.note(node);
                        self.failed_tasks.fetch_add(1, Ordering::Relaxed);
                    }
                }
            }
        }
        self.remote_joins.fetch_add(taken.len() as u64, Ordering::Relaxed);
        taken
    }

    /// Returns what arrives of the output of each task, and subtracts its size from `room_bytes`. Returns `None` if there is no task, or
    /// no room.
    fn run(&self, tasks: Vec<(PeerId, MatchTask)>, room_bytes: &mut usize) -> Option<Vec<Vec<MatchedRows>>> {
        if tasks.is_empty() {
            return None;
        }
        let mut outputs = vec![Vec::new(); tasks.len()];
        let mut parts = self.peers.match_labels(tasks);
        while let Some((task, part)) = block_on(parts.next()) {
            *room_bytes = room_bytes.checked_sub(part.memory_bytes())?;
            if let Some(output) = outputs.get_mut(task) {
                output.push(part);
            }
        }
        Some(outputs)
    }
}
