//! Takes data out of a store for good: personal texts, the rows of a person, and whole views, training sets and models.

pub mod exclusions;
pub mod nodes;
pub mod row_hashes;
pub mod rows;
pub mod sweeps;
pub mod texts;
