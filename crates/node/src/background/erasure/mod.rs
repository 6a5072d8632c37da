//! Finds and erases the rows of entity keys.

pub(super) mod located_rows;
pub(super) mod referring_rows;
mod replaced_versions;
pub(super) mod row_eraser;
mod row_hasher;
pub(super) mod row_hashes;
mod rows_of_keys;
pub(super) mod wanted_keys;
