//! Segments: sealed runs in immutable Parquet files, each with a key index (`docs/formats/segment.md`).

mod checked_file;
mod fixed_values;
mod info;
mod layout;
mod list_pages;
mod read_ahead;
mod read_counts;
mod reader;
mod writer;

pub use info::{SegmentCommit, SegmentInfo, TimeRange};
pub use layout::SEGMENT_FORMAT_VERSION;
pub use read_counts::ReadCounts;
pub use reader::Segment;
pub use writer::{CommitSource, SegmentWriter, UnsyncedSegment, write_run, write_run_unsynced};
