//! The parts of commands that write copies of events (`docs/design/windows.md#a-second-key`).

use lineate_segment::segment::SegmentInfo;
use lineate_types::ViewId;
use minicbor::{Decode, Encode};

/// Segments of a copy of events.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CopiedRows {
    /// The version of the copy.
    #[n(0)]
    pub view: ViewId,
    /// The segments. There are none if no event has the key of the copy.
    #[n(1)]
    pub segments: Vec<SegmentInfo>,
}
