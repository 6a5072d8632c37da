//! The order of events, and of the versions of one.

use lineate_segment::{Rank, versions::RowOrder};
use lineate_types::ClockCorrections;

/// Returns the rank of a row as an event. A missing created time means the commit time, so a correction that is pushed without one
/// replaces a version that was loaded with one.
#[inline]
pub fn event_rank(row: Rank) -> Rank {
    RowOrder::Events.key(row, &ClockCorrections::default())
}
