//! The tasks of joins that nodes run for each other (`docs/design/training.md#tasks-on-other-nodes`). Each task is one call of
//! `MatchLabels`: the [`coordinator`] sends the labels, and the [`worker`] streams the output back.
//!
//! Invariants:
//! - a task that fails does not end the others;
//! - a worker runs only a few parts ahead of its coordinator, and stops if the coordinator has given up.
//!
//! Deliberately absent: routing, retries, and the check that an output is complete. The node does these.

pub(super) mod coordinator;
pub(super) mod join_limiter;
mod match_messages;
#[cfg(test)]
mod tests;
pub(super) mod worker;
