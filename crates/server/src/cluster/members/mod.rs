//! Which nodes belong to the cluster, and which one leads.

pub(super) mod founding;
pub(super) mod full_disk;
pub(super) mod membership;
pub(super) mod nodes_file;
pub(super) mod waiting;
