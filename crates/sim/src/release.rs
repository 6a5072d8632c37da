//! Two releases of the program. Nodes are upgraded from the earlier to the later one while the cluster works
//! (`docs/design/cluster.md#levels`).

use lineate_state::level::{Level, Release};

/// What the earlier release supports.
pub(crate) const EARLIER: Level = Release::THIS.supported;
/// What the later release supports.
pub(crate) const LATER: Level = Release::NEXT.supported;

/// The release that supports the levels up to this one.
pub(crate) fn supporting(level: Level) -> Release {
    if level >= LATER { Release::NEXT } else { Release::THIS }
}
