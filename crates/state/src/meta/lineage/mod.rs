//! Records what is made from what: loads, training sets, models, runs and imports.

pub(super) mod imports;
mod inputs;
pub(super) mod load;
pub(super) mod runs;
pub(super) mod trained;
