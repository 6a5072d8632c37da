//! The replica as a member of a cluster.

pub(super) mod growth;
pub(super) mod inbox;
pub(super) mod level;
pub(super) mod membership;
mod reads;
pub(super) mod recovery;
pub(super) mod removal;
mod sources;
