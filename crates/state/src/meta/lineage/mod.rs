//! Records what is made from what: loads, training sets, models, runs and imports.

mod approvals;
pub(super) mod dataset_reach;
pub(super) mod gate;
pub(super) mod imports;
mod inputs;
pub(super) mod load;
mod load_kinds;
mod read_rows;
pub(super) mod row_index;
pub(super) mod row_times;
pub(super) mod runs;
pub(super) mod trained;
