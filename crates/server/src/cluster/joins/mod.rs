//! Parts of joins that nodes run for each other.

pub(super) mod join_limiter;
pub(super) mod match_messages;
pub(super) mod tasks;
