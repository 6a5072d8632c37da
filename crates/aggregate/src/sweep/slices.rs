//! Sweeps a key whose events are too many for memory, one slice of their times after the other.
//!
//! Sums are exact, so the results do not depend on the cuts.

use std::ops::Range;

use super::{EventColumns, Sweep, Version, partials::Partials};
use crate::Windows;

/// Some labels of one key, while the slices of its events are added. Its memory does not depend on the number of events.
#[derive(Debug)]
pub struct Slices<'a> {
    sweep: &'a mut Sweep,
    labels: &'a [i64],
}

impl<'a> Slices<'a> {
    /// The memory for each label. `None` if a function needs all events of a window at once.
    pub fn bytes_per_label(windows: &Windows) -> Option<usize> {
        windows.outputs().iter().map(|output| Partials::bytes(output.function)).sum()
    }

    /// Begins with labels in ascending order. `None` if a function needs all events of a window at once.
    pub fn new(sweep: &'a mut Sweep, labels: &'a [i64]) -> Option<Self> {
        sweep.takes_slices.then(|| {
            sweep.inputs.iter_mut().for_each(|input| input.begin_slices(labels.len()));
            Self { sweep, labels }
        })
    }

    /// Adds versions to the windows of the labels at some positions, as [`Sweep::answer`] does with [`Sweep::exact_start`]. All versions
    /// with one event time must be in the same slice.
    pub fn add(&mut self, columns: &EventColumns, versions: &[Version], labels: Range<usize>) {
        let Sweep { inputs, events, buffers, longest, .. } = &mut *self.sweep;
        let (Some(oldest), Some(newest)) = (versions.first(), versions.last()) else { return };
        let before = |time: i64| self.labels.partition_point(|label| *label <= time);
        let first = labels.start.max(before(oldest.time));
        let end = labels.end.min(before(newest.time.saturating_add(longest.0)));
        let Some(labels) = self.labels.get(first..end) else { return };
        let events = events.resolve(versions, columns.ids.as_ref(), labels);
        for (input, column) in inputs.iter_mut().zip(&columns.inputs) {
            buffers.timeline.fill(events, column.nulls.as_ref(), labels);
            input.place_windows(buffers, labels, |label, length| {
                Some(Sweep::exact_start(label, length)).filter(|start| *start <= newest.time)
            });
            input.add_slice(first, column, buffers);
        }
    }

    /// Appends a row for each label to the sweep.
    pub fn finish(self) {
        self.sweep.inputs.iter_mut().for_each(|input| input.finish_slices());
    }
}
