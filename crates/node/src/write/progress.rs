//! The progress that all routes of loads report alike.

use lineate_bulk::Written;
use lineate_replica::Cancellation;

use crate::{
    Result,
    api::{OnProgress, Progress},
};

/// Returns a function that reports the finished segments of a load, and stops the load if it is cancelled.
pub(crate) fn report_segments(
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> impl FnMut(Written) -> Result<()> {
    move |written| {
        let (done, total) = (written.segments as u64, Some(written.of as u64));
        progress(Progress { phase: "sorting and storing", done, total, unit: "segments", rows: 0 });
        cancellation.check()
    }
}
