//! Computes aggregates for many labels at once: one key at a time, with its labels in the order of their times.
//!
//! Versions first become events, each with the labels for which it counts. A window then slides over the events, which are added when
//! they enter it and subtracted when they leave. An event that is late, corrected or deleted also enters or leaves in the middle. If none
//! does, all windows share running totals. So the cost is linear in events plus labels, times a logarithm for minima, maxima, percentiles
//! and `last_k`.

mod accumulators;
mod columns;
mod input;
mod max_tree;
mod partials;
mod slices;
mod timeline;
mod versions;
mod windows;

use arrow::array::ArrayRef;
use lineate_types::DurationUs;

pub use columns::EventColumns;
pub use slices::Slices;
pub use versions::Version;

use self::{input::InputSweep, versions::Events, windows::Buffers};
use crate::{Result, Windows};

/// Collects the results of some aggregates, one row for each label. Its buffers are reused from key to key.
#[derive(Debug)]
pub struct Sweep {
    inputs: Vec<InputSweep>,
    events: Events,
    buffers: Buffers,
    longest: DurationUs,
    takes_slices: bool,
}

impl Sweep {
    /// Begins without rows, with room for the results of some labels.
    pub fn new(windows: &Windows, labels: usize) -> Self {
        let inputs =
            (0..windows.aggregated_inputs().len()).map(|input| InputSweep::new(windows, input, labels));
        Self {
            inputs: inputs.collect(),
            events: Events::default(),
            buffers: Buffers::default(),
            longest: windows.longest(),
            takes_slices: Slices::bytes_per_label(windows).is_some(),
        }
    }

    /// Appends a row for each label of one key. `versions` must be in ascending order of rank, and refer to rows of `columns`. `labels`
    /// are times in ascending order.
    ///
    /// A window ends before its label. `start` returns its first time, given the label and its length. That is usually
    /// [`Self::exact_start`], and must not decrease as labels get later.
    pub fn answer(
        &mut self,
        columns: &EventColumns,
        versions: &[Version],
        labels: &[i64],
        start: impl Fn(i64, DurationUs) -> i64,
    ) {
        let events = self.events.resolve(versions, columns.ids.as_ref(), labels);
        if let Some(tie_breakers) = &columns.tie_breakers {
            versions::break_ties(events, tie_breakers);
        }
        let mut has_all_events = false;
        for (input, column) in self.inputs.iter_mut().zip(&columns.inputs) {
            if !has_all_events || column.nulls.is_some() {
                self.buffers.timeline.fill(events, column.nulls.as_ref(), labels);
                has_all_events = column.nulls.is_none();
            }
            input.place_windows(&mut self.buffers, labels, |label, length| Some(start(label, length)));
            input.answer(column, &mut self.buffers);
        }
    }

    /// The first time of a window that ends before a label.
    #[inline]
    pub fn exact_start(label: i64, length: DurationUs) -> i64 {
        label.saturating_sub(length.0)
    }

    /// Returns a column for each aggregate, in their order.
    ///
    /// # Errors
    /// The lists of a column are too large.
    pub fn finish(self) -> Result<Vec<ArrayRef>> {
        let mut columns: Vec<_> = self.inputs.into_iter().flat_map(InputSweep::into_columns).collect();
        columns.sort_unstable_by_key(|(position, _)| *position);
        columns.into_iter().map(|(_, column)| column.finish()).collect()
    }
}
