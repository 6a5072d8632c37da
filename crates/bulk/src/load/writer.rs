//! Writes the rows of a load to segments: those of its view, of the copies by second keys, and of the view with its held rows.

use arrow::buffer::BooleanBuffer;
use lineate_replica::{Replica, Result, read::LaterFeatures, timing::stated_timing};
use lineate_segment::{schema::ViewSchema, segment::SegmentInfo};
use lineate_state::command::{CopiedRows, WriteTiming};
use lineate_storage::blob::Lease;
use lineate_types::{Hash, ViewDefinition, ViewId};

use super::{LoadPolicy, LoadSink, RowPreparer, RowWriter};
use crate::{
    Target, Written,
    range_writer::RangeWriter,
    segment_pool::SegmentPool,
    side_rows::{SideRows, with_side_rows},
};

/// Writes the rows of one load into one view version.
pub struct LoadWriter<'a> {
    replica: &'a Replica,
    view: &'a ViewDefinition,
    policy: LoadPolicy<'a>,
    writes_copies: bool,
}

/// All that a [`LoadWriter`] has written.
pub struct WrittenLoad {
    /// The rows of the view version.
    pub own: WrittenRows,
    /// The rows of the view with its held rows, at least one.
    pub side: Option<WrittenRows>,
    /// The number of rows that lose to a later one of the same segment.
    pub replaced: u64,
    /// Which rows of files the rules have stopped. `None` if no rule has judged rows of files.
    pub stopped: Option<BooleanBuffer>,
}

/// The rows of a load for one history. They are written, but not committed.
#[non_exhaustive]
pub struct WrittenRows {
    /// The view version.
    pub view: ViewId,
    /// Their segments.
    pub segments: Vec<SegmentInfo>,
    /// The same rows by second keys.
    pub copies: Vec<CopiedRows>,
    /// Their logical hash, in the order in which they came. It does not depend on the segments.
    pub logical: Hash,
    /// From when they count. `None` if the view cannot be live, and for held rows, which are no write to it yet.
    pub timing: Option<WriteTiming>,
    /// Keeps all these segments. They are removed if it is dropped without a commit.
    pub lease: Lease,
}

impl<'a> LoadWriter<'a> {
    /// A writer for the canonical rows of a view version.
    pub const fn new(replica: &'a Replica, view: &'a ViewDefinition, policy: LoadPolicy<'a>) -> Self {
        Self { replica, view, policy, writes_copies: true }
    }

    /// Writes no copies by second keys. This is for rows that are only sorted, and never committed.
    #[must_use]
    pub fn without_copies(self) -> Self {
        Self { writes_copies: false, ..self }
    }

    /// Writes the rows that `produce` passes to the sink, and also returns its result. Then waits for the segments, and reports them to
    /// `on_segment`, which can stop the work with an error. Blocks.
    ///
    /// # Errors
    /// Those of the two functions, or a segment cannot be written.
    pub fn write<T>(
        self,
        produce: impl FnOnce(&mut LoadSink<'_>) -> Result<T>,
        on_segment: impl FnMut(Written) -> Result<()>,
    ) -> Result<(WrittenLoad, T)> {
        let Self { replica, view, policy, writes_copies } = self;
        let timing = stated_timing(view, policy.timing);

        // The copies are listed first, so that the erased keys include those of their entities.
        let copies: Vec<ViewDefinition> = match writes_copies {
            true => replica.meta().catalog().copies_of(view.history).into_iter().cloned().collect(),
            false => Vec::new(),
        };
        let erased = policy.erased.keys_of(replica, view);

        let lease = replica.blobs.lease();
        let blobs = replica.blobs.new_blobs(&lease);
        let target_of = |view: &ViewDefinition| Target {
            blobs: &blobs,
            history: view.history,
            schema: ViewSchema::of(view),
        };
        // A row that replaces a stored one keeps the values of features that this version lacks, so its segment needs their columns.
        let later = LaterFeatures::of(replica, view).filter(|_| writes_copies);
        let target = target_of(later.as_ref().map_or(view, LaterFeatures::newest));
        let schema = ViewSchema::of(view);
        let copy_targets: Vec<Target<'_>> = copies.iter().map(target_of).collect();
        let side_view = policy.rules.side_view().cloned();
        let (pooled, side) = with_side_rows(&blobs, side_view.as_ref(), |take_side| {
            SegmentPool::run_with_copies(
                &target,
                &copy_targets,
                SegmentPool::threads(),
                |pool, copy_pools| {
                    let copy_writers = copy_pools
                        .iter()
                        .zip(&copy_targets)
                        .map(|(pool, copy)| RangeWriter::new(pool, &copy.schema));
                    let ranges = RangeWriter::new(pool, &target.schema).with_copies(copy_writers.collect());
                    let slicer = ranges.slicer();
                    let writer = RowWriter::new(view, ranges, take_side, erased.as_ref(), &policy.rules);
                    let preparer = RowPreparer::new(
                        replica,
                        view,
                        &schema,
                        later.as_ref(),
                        slicer,
                        erased.as_ref(),
                        policy,
                    )?;
                    let mut sink = LoadSink { preparer, writer };
                    let produced = produce(&mut sink)?;
                    let replaced = sink.writer.finish(on_segment)?;
                    let (logical, stopped) = sink.preparer.finish();
                    Ok((produced, replaced, logical, stopped))
                },
            )
        })?;

        let (segments, copy_segments, (produced, replaced, logical, stopped)) = pooled;
        let copied =
            copies.iter().zip(copy_segments).map(|(copy, segments)| CopiedRows { view: copy.id, segments });
        let own = WrittenRows {
            view: view.id,
            segments,
            copies: copied.collect(),
            logical,
            timing,
            lease: lease.clone(),
        };
        let side = side.map(|SideRows { view, segments, logical }| WrittenRows {
            view,
            segments,
            copies: Vec::new(),
            logical,
            timing: None,
            lease: lease.clone(),
        });
        Ok((WrittenLoad { own, side, replaced, stopped }, produced))
    }
}

impl WrittenRows {
    /// The number of rows, including deletions.
    pub fn count(&self) -> u64 {
        self.segments.iter().map(|segment| segment.rows).sum()
    }
}
