//! Counts the bytes of the segments that this node has written since it started. Segments with new rows are counted apart from those
//! that replace others, so that operators see how often rows are rewritten.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use lineate_segment::SegmentInfo;

/// The bytes of written segments, with their key indexes. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub struct WrittenSegments(Arc<Bytes>);

#[derive(Debug, Default)]
struct Bytes {
    new: AtomicU64,
    rewritten: AtomicU64,
}

impl WrittenSegments {
    /// Counts segments with new rows.
    pub fn add_new<'s>(&self, segments: impl IntoIterator<Item = &'s SegmentInfo>) {
        self.0.new.fetch_add(bytes(segments), Ordering::Relaxed);
    }

    /// Counts segments that replace others.
    pub fn add_rewritten<'s>(&self, segments: impl IntoIterator<Item = &'s SegmentInfo>) {
        self.0.rewritten.fetch_add(bytes(segments), Ordering::Relaxed);
    }

    /// Returns the bytes of segments with new rows.
    pub fn new_bytes(&self) -> u64 {
        self.0.new.load(Ordering::Relaxed)
    }

    /// Returns the bytes of segments that replaced others.
    pub fn rewritten_bytes(&self) -> u64 {
        self.0.rewritten.load(Ordering::Relaxed)
    }
}

fn bytes<'s>(segments: impl IntoIterator<Item = &'s SegmentInfo>) -> u64 {
    segments.into_iter().map(|segment| segment.segment_bytes + segment.key_index_bytes).sum()
}
