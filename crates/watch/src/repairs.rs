//! Says which load can repair a withdrawn one. Monitors and recalls must agree on that.

use lineate_state::meta::{LoadState, Meta};

/// Whether a later load is about the same period as `load`, and has no events that were still to come then.
pub fn fits_in_place(meta: &Meta, load: &LoadState, later: &LoadState) -> bool {
    let old = meta.event_times_of(load.history, &load.record);
    let new = meta.event_times_of(later.history, &later.record);
    let end = old.max.max(meta.clock_corrections().time_of(load.commit_time));
    new.min <= old.max && (old.min..=end).contains(&new.max)
}
