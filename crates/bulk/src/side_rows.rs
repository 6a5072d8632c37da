//! Rows that a load writes to a second view, such as those that rules hold. They are usually few, so they get little memory, and take none
//! from the others.

use arrow::array::RecordBatch;
use lineate_replica::{Error, Result};
use lineate_segment::{logical_hash::TableHasher, schema::ViewSchema, segment::SegmentInfo};
use lineate_storage::blob::BlobStore;
use lineate_types::{Hash, ViewDefinition, ViewId};

use crate::{
    Target,
    range_writer::{RangeWriter, WriterBounds},
    segment_pool::SegmentPool,
};

/// The share of a load's memory that they get beside it.
const SHARE: usize = 4;

/// Takes canonical rows.
pub(crate) type TakeRows<'t> = dyn FnMut(&RecordBatch) -> Result<()> + 't;

/// The rows that were written for the second view, at least one.
#[derive(Debug)]
pub(crate) struct SideRows {
    /// The view version.
    pub(crate) view: ViewId,
    /// Their segments.
    pub(crate) segments: Vec<SegmentInfo>,
    /// Their logical hash, in the order in which they came.
    pub(crate) logical: Hash,
}

/// Runs `work`, and writes the rows that it passes on as segments of a view. Without a view, it must pass none.
///
/// # Errors
/// Those of `work`, or a segment cannot be written.
pub(crate) fn with_side_rows<T>(
    blobs: &dyn BlobStore,
    view: Option<&ViewDefinition>,
    work: impl FnOnce(&mut TakeRows<'_>) -> Result<T>,
) -> Result<(T, Option<SideRows>)> {
    let Some(view) = view else {
        return Ok((work(&mut |_| Err(Error::Internal("no view takes these rows".into())))?, None));
    };
    let target = Target { blobs, history: view.history, schema: ViewSchema::of(view) };
    let (segments, (result, logical)) = SegmentPool::run(&target, 1, |pool| {
        let mut writer = RangeWriter::with_bounds(pool, &target.schema, WriterBounds::share(SHARE));
        let mut hasher = TableHasher::new(target.schema.arrow())?;
        let result = work(&mut |rows| {
            hasher.update(rows)?;
            writer.push(rows)
        })?;
        writer.finish(|_| Ok(()))?;
        Ok((result, hasher.finish()))
    })?;
    Ok((result, (!segments.is_empty()).then_some(SideRows { view: view.id, segments, logical })))
}
