//! Sweeps a key whose events are too many for memory, one slice of their times after the other.
//!
//! Sums are exact, so the results do not depend on the cuts. In a window without a start, a slice counts for all later labels. It is only
//! swept for those that see it change. The others get it at the end, together with all earlier slices, so the time stays linear.

use std::ops::Range;

use super::{EventColumns, Part, Sweep, Version, versions::break_ties};
use crate::window::Window;

/// Some labels of one key, while the slices of its events are added. Its memory does not depend on the number of events.
#[derive(Debug)]
pub struct Slices<'a> {
    sweep: &'a mut Sweep,
    labels: &'a [i64],
}

impl<'a> Slices<'a> {
    /// Begins with labels in ascending order. `None` if a function needs all events of a window at once.
    pub fn new(sweep: &'a mut Sweep, labels: &'a [i64]) -> Option<Self> {
        sweep.sliced_bytes()?;
        let part = sweep.part;
        sweep
            .inputs
            .iter_mut()
            .filter(|input| part.has(input))
            .for_each(|input| input.begin_slices(labels.len()));
        Some(Self { sweep, labels })
    }

    /// Adds versions to the windows of the labels at some positions, as [`Sweep::answer`] does with [`Sweep::exact_start`]. All versions
    /// with one event time must be in the same slice. With `last_k`, the times of slices must not overlap.
    pub fn add(&mut self, columns: &EventColumns, versions: &[Version], labels: Range<usize>) {
        for part in [Part::Bounded, Part::Lifetime] {
            if [Part::Whole, part].contains(&self.sweep.part) {
                self.add_to(part, columns, versions, labels.clone());
            }
        }
    }

    /// Appends a row for each label to the sweep.
    pub fn finish(self) {
        let Self { sweep: Sweep { inputs, part, .. }, labels } = self;
        inputs.iter_mut().filter(|input| part.has(input)).for_each(|input| input.finish_slices(labels));
    }

    fn add_to(&mut self, part: Part, columns: &EventColumns, versions: &[Version], labels: Range<usize>) {
        let Some(cover) = part.cover(&self.sweep.inputs) else { return };
        let (Some(oldest), Some(newest)) = (versions.first(), versions.last()) else { return };
        let first = labels.start.max(self.labels.partition_point(|label| cover.end(*label) <= oldest.time));
        let end = labels.end.min(self.labels.partition_point(|label| cover.start(*label) <= newest.time));
        let lasts_from = (part == Part::Lifetime && end == self.labels.len())
            .then(|| self.settled(versions, newest.time).max(first) + 1)
            .filter(|lasts_from| *lasts_from < end);
        let swept = first..lasts_from.unwrap_or(end);
        let Some(labels) = self.labels.get(swept.clone()).filter(|labels| !labels.is_empty()) else { return };
        let Sweep { inputs, events, buffers, .. } = &mut *self.sweep;
        let events = events.resolve(versions, columns.ids.as_ref(), labels);
        if let Some(tie_breakers) = columns.tie_breakers.as_ref().filter(|_| part == Part::Lifetime) {
            break_ties(events, tie_breakers);
        }
        for (input, column) in inputs.iter_mut().zip(&columns.inputs).filter(|(input, _)| part.has(input)) {
            buffers.fill(events, column.nulls.as_ref());
            input.place_windows(buffers, labels, |label, window| {
                Some(window.start(label)).filter(|start| *start <= newest.time)
            });
            match lasts_from {
                Some(_) => input.add_lasting_slice(swept.clone(), column, buffers),
                None => input.add_slice(first, column, buffers),
            }
        }
    }

    /// The position of the first label whose windows without a start have the same of some versions as those of all later labels.
    fn settled(&self, versions: &[Version], newest: i64) -> usize {
        let inputs = self.sweep.inputs.iter().filter(|input| Part::Lifetime.has(input));
        // With steps, it depends on the label which window ends first.
        let windows: Vec<Window> = inputs.flat_map(|input| input.windows()).collect();
        let is_seen = |visible: &i64| Some(visible) <= self.labels.last();
        let visible =
            versions.iter().map(|version| version.visible).filter(is_seen).max().unwrap_or(i64::MIN);
        self.labels.partition_point(|label| {
            *label < visible || windows.iter().any(|window| window.end(*label) <= newest)
        })
    }
}
