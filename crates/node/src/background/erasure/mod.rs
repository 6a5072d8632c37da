//! Finds and erases the rows of entity keys.

pub(super) mod referring_rows;
pub(super) mod row_eraser;
mod rows_of_keys;
pub(super) mod wanted_keys;
