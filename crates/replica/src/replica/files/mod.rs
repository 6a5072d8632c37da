//! Which files the state refers to, where they belong, and how they are used.

pub(super) mod long_reads;
pub(super) mod named_blobs;
mod objects;
pub(super) mod written_segments;
