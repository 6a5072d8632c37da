//! The names in a training set that is split.

/// The column that says in which part a label is.
pub const SPLIT_COLUMN: &str = "split";
/// The values of this column.
pub const SPLIT_PARTS: [&str; 3] = ["train", "validation", "test"];
