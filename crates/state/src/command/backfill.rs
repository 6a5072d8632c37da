//! What the state keeps about a fill of values, so that it can be repeated after a withdrawal.

use lineate_types::Name;
use minicbor::{Decode, Encode};

use crate::LoadId;

/// What a load of the kind [`Values`](super::LoadKind::Values) has set. Since level 20.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Backfill {
    /// The stored columns that got values. All others are copied from the rows of the view.
    #[n(0)]
    pub columns: Vec<Name>,
    /// The withdrawn backfill from whose rows it has these values. `None` if they are from files.
    #[n(1)]
    pub repeats: Option<LoadId>,
}
