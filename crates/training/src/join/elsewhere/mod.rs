//! Labels that are matched on other nodes (`docs/design/training.md#tasks-on-other-nodes`).
//!
//! A task has the labels of one range of buckets, for one view. The node that makes the training set [sends](ask) tasks to nodes that hold
//! the segments, and these [run](answer) them. An output has the rows that answer the labels, and is used like a run in memory.
//!
//! Invariants:
//! - an output is used as a whole or not at all. Without one, the labels are matched here;
//! - a node that runs a task never sends it on.

mod answer;
mod ask;

pub use answer::match_labels;
pub(super) use ask::{Received, match_elsewhere, ranges_elsewhere};
