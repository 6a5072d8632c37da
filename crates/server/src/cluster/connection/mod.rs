//! Connections between nodes: how they are made, and who is at their ends.

pub(super) mod certificate;
pub(super) mod dial;
pub(super) mod identity;
pub(super) mod link;
pub(super) mod runtime;
