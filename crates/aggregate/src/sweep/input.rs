//! Computes all aggregates of one input, one function and window at a time. So each inner loop does one thing.

use lineate_types::{
    AggregateFunction::{self, Avg, Count, Distinct, LastK, Max, Min, Percentile, Sum, Variance},
    DataType, DurationUs,
};

use super::{
    columns::InputColumn,
    max_tree::NONE,
    partials::Partials,
    windows::{Buffers, LabelWindows},
};
use crate::{
    Scalar, Windows, exact,
    percentile::{rank_of, value_of},
    results::ResultColumn,
    value_bytes::ValueBytes,
    words::WordType,
};

/// `max` and `min`, with the bits that they invert. The least word is the greatest of the inverted ones.
const EXTREMES: [(AggregateFunction, i64); 2] = [(Max, 0), (Min, -1)];

/// The aggregates of an input.
#[derive(Debug)]
pub(super) struct InputSweep {
    word_type: Option<WordType>,
    /// From the shortest.
    windows: Vec<LabelWindows>,
    /// One for each of `windows`.
    aggregates: Vec<Aggregates>,
}

/// The aggregates with one length of window.
#[derive(Debug)]
struct Aggregates {
    outputs: Vec<OutputColumn>,
    /// Empty unless a key is swept in slices.
    partials: Partials,
}

#[derive(Debug)]
struct OutputColumn {
    /// Its position among all aggregates.
    position: usize,
    function: AggregateFunction,
    data_type: DataType,
    results: ResultColumn,
}

impl InputSweep {
    pub(super) fn new(windows: &Windows, input: usize, labels: usize) -> Self {
        let of_length = |(window, length): (usize, &DurationUs)| {
            let outputs = windows.outputs().iter().enumerate();
            let outputs = outputs.filter(|(_, output)| output.input == input && output.window == window);
            let outputs = outputs.map(|(position, output)| OutputColumn {
                position,
                function: output.function,
                data_type: output.data_type.clone(),
                results: ResultColumn::new(&output.data_type, labels),
            });
            (
                LabelWindows::new(*length),
                Aggregates { outputs: outputs.collect(), partials: Partials::default() },
            )
        };
        let word_type = windows.inputs().get(input).and_then(|input| WordType::of(input.data_type()));
        let lengths = windows.lengths().iter().enumerate().map(of_length);
        let (windows, aggregates) = lengths.filter(|(_, aggregates)| !aggregates.outputs.is_empty()).unzip();
        Self { word_type, windows, aggregates }
    }

    /// Finds the events in the windows of some labels, up to the first label for which `start` returns `None`.
    pub(super) fn place_windows(
        &mut self,
        buffers: &mut Buffers,
        labels: &[i64],
        start: impl Fn(i64, DurationUs) -> Option<i64>,
    ) {
        for windows in &mut self.windows {
            let length = windows.length;
            windows.place(buffers, labels.iter().map_while(|label| start(*label, length)));
        }
    }

    /// Appends the results for the labels whose windows were placed.
    pub(super) fn answer(&mut self, column: &InputColumn, buffers: &mut Buffers) {
        self.each(Aggregates::count);
        if let Some((word_type, words)) = &column.words {
            buffers.gather_words(words);
            self.each(|aggregates, windows| aggregates.sum(windows, *word_type, buffers));
            for (function, inverted) in EXTREMES {
                if self.has(function) {
                    buffers.find_maxima(inverted, &mut self.windows);
                    let scalar = |word: i64| word_type.scalar(word ^ inverted);
                    self.each(|aggregates, windows| aggregates.extremes(windows, function, scalar));
                }
            }
        }
        if let Some((numbers, count)) = &column.numbers {
            buffers.timeline.gather(numbers, &mut buffers.numbers);
            buffers.distinct.resize(*count);
            self.each(|aggregates, windows| aggregates.distinct(windows, buffers));
        }
        if let Some((positions, bins)) = &column.bins {
            buffers.timeline.gather(positions, &mut buffers.numbers);
            buffers.histogram.resize(bins.len());
            self.each(|aggregates, windows| aggregates.percentiles(windows, bins, buffers));
        }
        if let Some(bytes) = &column.bytes {
            self.each(|aggregates, windows| aggregates.last_values(windows, bytes, buffers));
        }
    }

    /// Prepares for slices of events.
    pub(super) fn begin_slices(&mut self, labels: usize) {
        for Aggregates { outputs, partials } in &mut self.aggregates {
            *partials = Partials::new(outputs.iter().map(|output| output.function), labels);
        }
    }

    /// Adds the windows that were placed to those of the labels from `first` on.
    pub(super) fn add_slice(&mut self, first: usize, column: &InputColumn, buffers: &mut Buffers) {
        self.each(|aggregates, windows| aggregates.partials.add_counts(first, windows));
        let Some((word_type, words)) = &column.words else { return };
        buffers.gather_words(words);
        self.each(|aggregates, windows| aggregates.partials.add_sums(first, *word_type, windows, buffers));
        for (function, inverted) in EXTREMES {
            if self.has(function) {
                buffers.find_maxima(inverted, &mut self.windows);
                self.each(|aggregates, windows| aggregates.partials.add_maxima(first, function, windows));
            }
        }
    }

    /// Appends the results of all slices.
    pub(super) fn finish_slices(&mut self) {
        for Aggregates { outputs, partials } in &mut self.aggregates {
            let partials = std::mem::take(partials);
            for OutputColumn { function, data_type, results, .. } in outputs {
                for label in 0..partials.labels() {
                    results.push(partials.result(label, *function, data_type, self.word_type));
                }
            }
        }
    }

    /// The results, each with its position among all aggregates.
    pub(super) fn into_columns(self) -> impl Iterator<Item = (usize, ResultColumn)> {
        self.aggregates
            .into_iter()
            .flat_map(|aggregates| aggregates.outputs)
            .map(|output| (output.position, output.results))
    }

    fn each(&mut self, mut work: impl FnMut(&mut Aggregates, &LabelWindows)) {
        self.aggregates
            .iter_mut()
            .zip(&self.windows)
            .for_each(|(aggregates, windows)| work(aggregates, windows));
    }

    fn has(&self, wanted: AggregateFunction) -> bool {
        self.aggregates.iter().any(|aggregates| aggregates.has(|function| function == wanted))
    }
}

impl Aggregates {
    fn has(&self, is_wanted: impl Fn(AggregateFunction) -> bool) -> bool {
        self.outputs.iter().any(|output| is_wanted(output.function))
    }

    fn count(&mut self, windows: &LabelWindows) {
        for output in self.outputs.iter_mut().filter(|output| output.function == Count) {
            windows.counts.iter().for_each(|count| output.results.push(Scalar::Integer(*count as i64)));
        }
    }

    /// Computes sums, averages and variances.
    fn sum(&mut self, windows: &LabelWindows, word_type: WordType, buffers: &mut Buffers) {
        let has_squares = self.has(|function| function == Variance);
        let has_sums = self.has(|function| matches!(function, Sum | Avg));
        let mut counts = windows.counts.iter().copied();
        let mut answer = |sum: &exact::Sum, squares: Option<&exact::Squares>| {
            let count = counts.next().expect(COUNTED);
            for OutputColumn { function, data_type, results, .. } in &mut self.outputs {
                match (function, squares) {
                    (Sum, _) => results.push(sum.total(data_type)),
                    (Avg, _) => results.push(sum.average(count)),
                    (Variance, Some(squares)) => results.push(squares.variance(count, sum)),
                    _ => {}
                }
            }
        };
        if has_squares {
            buffers.sums_and_squares(word_type, windows, |sum, squares| answer(sum, Some(squares)));
        } else if has_sums {
            buffers.sums(word_type, windows, |sum| answer(sum, None));
        }
    }

    /// Appends the maxima that were found for `min` or `max`.
    fn extremes(
        &mut self,
        windows: &LabelWindows,
        function: AggregateFunction,
        scalar: impl Fn(i64) -> Scalar,
    ) {
        for output in self.outputs.iter_mut().filter(|output| output.function == function) {
            for (count, word) in windows.counts.iter().zip(&windows.maxima) {
                output.results.push(if *count == 0 { Scalar::Null } else { scalar(*word) });
            }
        }
    }

    fn distinct(
        &mut self,
        windows: &LabelWindows,
        Buffers { timeline, numbers, distinct, .. }: &mut Buffers,
    ) {
        for output in self.outputs.iter_mut().filter(|output| output.function == Distinct) {
            timeline.slide(numbers, &windows.events, distinct, |values| {
                output.results.push(Scalar::Integer(values.distinct))
            });
        }
    }

    fn percentiles(
        &mut self,
        windows: &LabelWindows,
        bins: &[i64],
        Buffers { timeline, numbers, histogram, .. }: &mut Buffers,
    ) {
        if !self.has(|function| matches!(function, Percentile { .. })) {
            return;
        }
        let mut counts = windows.counts.iter().copied();
        timeline.slide(numbers, &windows.events, histogram, |histogram| {
            let count = counts.next().expect(COUNTED);
            for output in &mut self.outputs {
                let Percentile { millionths } = output.function else { continue };
                let bin = bins.get(histogram.bin_at(rank_of(millionths, count)));
                output.results.push(bin.map_or(Scalar::Null, |bin| value_of(*bin)));
            }
        });
    }

    fn last_values(
        &mut self,
        windows: &LabelWindows,
        bytes: &ValueBytes,
        Buffers { timeline, tree, .. }: &mut Buffers,
    ) {
        let rows = timeline.rows();
        let value = |event: usize| Some(bytes.get(*rows.get(event)? as usize));
        for output in &mut self.outputs {
            let LastK { k } = output.function else { continue };
            if !timeline.has_changes() {
                for events in &windows.events {
                    output.results.push_list(events.clone().rev().take(k as usize).filter_map(value));
                }
                continue;
            }
            // The word of an event is its position, so the maximum is the latest event that counts.
            tree.build(0..rows.len() as i64, timeline.late_events());
            for (events, changes) in windows.events.iter().zip(timeline.changes()) {
                for change in changes {
                    tree.set(change.event, if change.enters { change.event as i64 } else { NONE });
                }
                let before = |end: &usize| usize::try_from(tree.max(events.start..*end)).ok();
                let latest_first = std::iter::successors(before(&events.end), before);
                output.results.push_list(latest_first.take(k as usize).filter_map(value));
            }
        }
    }
}

const COUNTED: &str = "invariant: the events of each label were counted first";
