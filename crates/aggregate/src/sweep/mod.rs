//! Computes aggregates for many labels at once: one key at a time, with its labels in the order of their times.
//!
//! Versions first become events, each with the labels for which it counts. A window then slides over the events, which are added when
//! they enter it and subtracted when they leave. An event that is late, corrected or deleted also enters or leaves in the middle. If none
//! does, all windows share running totals. So the cost is linear in events plus labels, times a logarithm for minima, maxima, percentiles,
//! lists and maps.

mod accumulators;
mod columns;
mod groups;
mod input;
mod leaders;
mod max_tree;
mod partials;
mod slices;
mod timeline;
mod versions;
mod windows;

use std::ops::Range;

use arrow::array::ArrayRef;
use lineate_types::DurationUs;

pub use columns::EventColumns;
pub use slices::Slices;
pub use versions::Version;

use self::{input::InputSweep, versions::Events, windows::Buffers};
use crate::{Result, Windows, window::Window};

/// Collects the results of some aggregates, one row for each label. Its buffers are reused from key to key.
#[derive(Debug)]
pub struct Sweep {
    inputs: Vec<InputSweep>,
    events: Events,
    buffers: Buffers,
    part: Part,
    /// Covers the windows of the part. `None` if it has none.
    cover: Option<Window>,
}

/// Some of the aggregates. Those of a large key are computed apart, so that a window without a start does not make the others read
/// all of its events at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// All of them.
    Whole,
    /// Those whose windows have a start.
    Bounded,
    /// The others. They can all be computed in slices.
    Lifetime,
}

impl Part {
    fn has(self, input: &InputSweep) -> bool {
        self == Self::Whole || (self == Self::Lifetime) == input.treatment.is_lifetime
    }

    /// The shortest window that covers all of its windows.
    fn cover(self, inputs: &[InputSweep]) -> Option<Window> {
        inputs.iter().filter(|input| self.has(input)).flat_map(InputSweep::windows).reduce(Window::with)
    }
}

impl Sweep {
    /// Begins without rows, with room for the results of some labels.
    pub fn new(windows: &Windows, labels: usize) -> Self {
        let inputs = windows.aggregated_inputs().iter().enumerate();
        let inputs: Vec<InputSweep> =
            inputs.map(|(position, input)| InputSweep::new(windows, position, input, labels)).collect();
        let (part, cover) = (Part::Whole, Part::Whole.cover(&inputs));
        Self { inputs, events: Events::default(), buffers: Buffers::default(), part, cover }
    }

    /// Only computes a part from now on. In the end, each aggregate must have got the same labels in the same order.
    pub fn select(&mut self, part: Part) {
        (self.part, self.cover) = (part, part.cover(&self.inputs));
    }

    /// The part that is computed.
    pub fn part(&self) -> Part {
        self.part
    }

    /// The event times in its windows for some ascending labels, and between them.
    #[inline]
    pub fn reach(&self, labels: &[i64]) -> Range<i64> {
        self.cover.map_or(0..0, |cover| cover.times(labels))
    }

    /// The memory for each label in [`Slices`], for the part that is computed. `None` if a function needs all events of a window at once.
    pub fn sliced_bytes(&self) -> Option<usize> {
        self.inputs.iter().filter(|input| self.part.has(input)).map(InputSweep::sliced_bytes).sum()
    }

    /// Appends a row for each label of one key. `versions` must be in ascending order of rank, and refer to rows of `columns`. `labels`
    /// are times in ascending order. Without ids and `last_k`, versions of the same event time can have any order.
    ///
    /// A window ends before its label, less its offset. `start` returns its first time, given that end and its length. That is usually
    /// [`Self::exact_start`], and must not decrease as labels get later. It is not asked about windows without a start, or whose
    /// length counts on the clocks of a zone.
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
        let (part, mut has_all_events) = (self.part, false);
        for (input, column) in self
            .inputs
            .iter_mut()
            .zip(&columns.inputs)
            .filter(|(input, _)| part.has(input) && input.windows().next().is_some())
        {
            if !has_all_events || column.nulls.is_some() {
                self.buffers.fill(events, column.nulls.as_ref());
                has_all_events = column.nulls.is_none();
            }
            input.place_windows(&mut self.buffers, labels, |label, window| {
                let has_fixed_length = !window.is_lifetime && window.bounds.zone.is_none();
                Some(if has_fixed_length {
                    start(window.end(label), window.length)
                } else {
                    window.start(label)
                })
            });
            match input.treatment.grouping.and_then(|grouping| columns.inputs.get(grouping.input)) {
                Some(by) => input.answer_groups(column, by, &mut self.buffers),
                None => input.answer(column, labels, &mut self.buffers),
            }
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
    /// The lists or maps are too large, or a window has too many groups.
    pub fn finish(self) -> Result<Vec<ArrayRef>> {
        self.buffers.groups.check()?;
        let mut columns: Vec<_> = self.inputs.into_iter().flat_map(InputSweep::into_columns).collect();
        columns.sort_unstable_by_key(|(position, _)| *position);
        columns.into_iter().map(|(_, column)| column.finish()).collect()
    }
}
