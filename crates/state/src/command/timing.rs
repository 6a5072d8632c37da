//! How a write was timed, and what that does to the state of its view (`docs/design/definitions.md#history-and-live-rows`).

use minicbor::{Decode, Encode};

/// From when the rows of a write count. Only writes to a view that [can be live](lineate_types::ViewDefinition::can_be_live) state it.
/// Since level 20.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum WriteTiming {
    /// They count from their own times, because the view was not live. The write is refused if it is live by now.
    #[n(0)]
    History,
    /// They count from their commit, or from a created time that is still ahead. The view is live from then on.
    #[n(1)]
    Live,
    /// They keep the times that they have, whether the view is live or not. Copies do, and rows that say `counts_from: own_time`.
    #[n(2)]
    Kept,
    /// They count from their own times, and replace all rows of the view. This becomes its first write, and it is no longer live.
    #[n(3)]
    Afresh,
    /// They replace a live load, and state its commit unless their own times are later.
    #[n(4)]
    Inherited,
}

impl WriteTiming {
    /// Whether the state notes a write with this timing. A job can run before its data is ready, so a write without rows is not the
    /// first one. But a live write is one even if rules hold all its rows.
    pub(crate) fn is_noted(self, has_rows: bool) -> bool {
        has_rows || self == Self::Live
    }
}
