//! The labels of a training set. They are stored before they are joined, and read back one window at a time.
//!
//! A window is a row group of the stored spine. If the output has the same row group, encoded columns are copied to it.

mod copy;
mod read;
mod write;

pub(crate) use copy::{CopiedTable, copy_marked};
pub(crate) use read::{StoredSpine, Window};
pub(crate) use write::{CLOCK_SKEW, LabelRules, NewSpine, WindowSize, store_spine};
