//! Computes all aggregates of one input, one function and window at a time. So each inner loop does one thing.

use std::ops::Range;

use lineate_types::{
    AggregateFunction::{self, Avg, Distinct, LastK, Max, Min, Percentile, Sum, Variance},
    DataType, DurationUs,
};

use super::{
    accumulators::{Count, DistinctValues, Histogram, Sums},
    columns::InputColumn,
    max_tree::{MaxTree, NONE},
    timeline::Timeline,
};
use crate::{
    Scalar, Windows,
    exact::Number,
    percentile::{rank_of, value_of},
    results::ResultColumn,
    value_bytes::ValueBytes,
    words::WordType,
};

/// The aggregates of an input, by window.
#[derive(Debug)]
pub(super) struct InputSweep {
    windows: Vec<Window>,
}

/// Memory that all keys and inputs use in turn.
#[derive(Debug, Default)]
pub(super) struct Buffers {
    pub(super) timeline: Timeline,
    words: Vec<i64>,
    numbers: Vec<u32>,
    tree: MaxTree,
    distinct: DistinctValues,
    histogram: Histogram,
}

/// The aggregates with one length of window.
#[derive(Debug)]
struct Window {
    length: DurationUs,
    /// For each label of the key, the events in its window, and how many of them count.
    events: Vec<Range<usize>>,
    counts: Vec<u64>,
    outputs: Vec<OutputColumn>,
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
            Window { length: *length, events: Vec::new(), counts: Vec::new(), outputs: outputs.collect() }
        };
        let windows = windows.lengths().iter().enumerate().map(of_length);
        Self { windows: windows.filter(|window| !window.outputs.is_empty()).collect() }
    }

    /// Finds the events in the windows of some labels.
    pub(super) fn place_windows(
        &mut self,
        timeline: &Timeline,
        labels: &[i64],
        start: impl Fn(i64, DurationUs) -> i64,
    ) {
        for Window { length, events, .. } in &mut self.windows {
            events.clear();
            events.extend(timeline.windows(labels.iter().map(|label| start(*label, *length))));
        }
    }

    /// Appends the results for the labels whose windows were placed.
    pub(super) fn answer(&mut self, column: &InputColumn, buffers: &mut Buffers) {
        self.windows.iter_mut().for_each(|window| window.count(buffers));
        if let Some((word_type, words)) = &column.words {
            buffers.timeline.gather(words, &mut buffers.words);
            self.windows.iter_mut().for_each(|window| window.sum(*word_type, buffers));
            self.extremes(Max, *word_type, buffers);
            self.extremes(Min, *word_type, buffers);
        }
        if let Some((numbers, count)) = &column.numbers {
            buffers.timeline.gather(numbers, &mut buffers.numbers);
            buffers.distinct.resize(*count);
            self.windows.iter_mut().for_each(|window| window.distinct(buffers));
        }
        if let Some((positions, bins)) = &column.bins {
            buffers.timeline.gather(positions, &mut buffers.numbers);
            buffers.histogram.resize(bins.len());
            self.windows.iter_mut().for_each(|window| window.percentiles(bins, buffers));
        }
        if let Some(bytes) = &column.bytes {
            self.windows.iter_mut().for_each(|window| window.last_values(bytes, buffers));
        }
    }

    /// The results, each with its position among all aggregates.
    pub(super) fn into_columns(self) -> impl Iterator<Item = (usize, ResultColumn)> {
        self.windows
            .into_iter()
            .flat_map(|window| window.outputs)
            .map(|output| (output.position, output.results))
    }

    /// Computes the minima or the maxima of all windows.
    fn extremes(&mut self, function: AggregateFunction, word_type: WordType, buffers: &mut Buffers) {
        let Buffers { timeline, words, tree, .. } = buffers;
        // The least word is the greatest of the inverted ones.
        let inverted = if function == Min { -1 } else { 0 };
        let mut is_built = false;
        for Window { events, counts, outputs, .. } in &mut self.windows {
            for output in outputs.iter_mut().filter(|output| output.function == function) {
                if !is_built {
                    tree.build(words.iter().map(|word| word ^ inverted), timeline.late_events());
                    is_built = !timeline.has_changes();
                }
                for ((events, count), changes) in events.iter().zip(&*counts).zip(timeline.changes()) {
                    for change in changes {
                        let word = words.get(change.event).filter(|_| change.enters);
                        tree.set(change.event, word.map_or(NONE, |word| word ^ inverted));
                    }
                    output.results.push(match count {
                        0 => Scalar::Null,
                        _ => word_type.scalar(tree.max(events.clone()) ^ inverted),
                    });
                }
            }
        }
    }
}

impl Window {
    fn has(&self, is_wanted: impl Fn(AggregateFunction) -> bool) -> bool {
        self.outputs.iter().any(|output| is_wanted(output.function))
    }

    fn count(&mut self, Buffers { timeline, numbers, .. }: &mut Buffers) {
        self.counts.clear();
        if timeline.has_changes() {
            // Counting needs a value for each event, but ignores it.
            numbers.resize(timeline.rows().len(), 0);
            timeline.slide(numbers, &self.events, &mut Count(0), |count| self.counts.push(count.0));
        } else {
            self.counts.extend(self.events.iter().map(|events| events.len() as u64));
        }
        for output in self.outputs.iter_mut().filter(|output| output.function == AggregateFunction::Count) {
            self.counts.iter().for_each(|count| output.results.push(Scalar::Integer(*count as i64)));
        }
    }

    /// Computes sums, averages and variances.
    fn sum(&mut self, word_type: WordType, buffers: &mut Buffers) {
        if self.has(|function| function == Variance) {
            self.sum_with::<_, true>(|word| word_type.number(word), buffers);
        } else if self.has(|function| matches!(function, Sum | Avg)) {
            match word_type {
                WordType::Float64 => {
                    self.sum_with::<_, false>(|word| WordType::Float64.number(word), buffers)
                }
                WordType::Float32 => {
                    self.sum_with::<_, false>(|word| WordType::Float32.number(word), buffers)
                }
                WordType::Integer | WordType::Decimal => {
                    self.sum_with::<_, false>(Number::of_integer, buffers)
                }
            }
        }
    }

    fn sum_with<F: Fn(i64) -> Number, const SQUARES: bool>(&mut self, number: F, buffers: &mut Buffers) {
        let mut counts = self.counts.iter().copied();
        buffers.timeline.slide(&buffers.words, &self.events, &mut Sums::<F, SQUARES>::new(number), |sums| {
            let count = counts.next().expect(COUNTED);
            for OutputColumn { function, data_type, results, .. } in &mut self.outputs {
                match function {
                    Sum => results.push(sums.sum.total(data_type)),
                    Avg => results.push(sums.sum.average(count)),
                    Variance => results.push(sums.squares.variance(count, &sums.sum)),
                    _ => {}
                }
            }
        });
    }

    fn distinct(&mut self, Buffers { timeline, numbers, distinct, .. }: &mut Buffers) {
        for output in self.outputs.iter_mut().filter(|output| output.function == Distinct) {
            timeline.slide(numbers, &self.events, distinct, |values| {
                output.results.push(Scalar::Integer(values.distinct))
            });
        }
    }

    fn percentiles(&mut self, bins: &[i64], Buffers { timeline, numbers, histogram, .. }: &mut Buffers) {
        if !self.has(|function| matches!(function, Percentile { .. })) {
            return;
        }
        let mut counts = self.counts.iter().copied();
        timeline.slide(numbers, &self.events, histogram, |histogram| {
            let count = counts.next().expect(COUNTED);
            for output in &mut self.outputs {
                let Percentile { millionths } = output.function else { continue };
                let bin = bins.get(histogram.bin_at(rank_of(millionths, count)));
                output.results.push(bin.map_or(Scalar::Null, |bin| value_of(*bin)));
            }
        });
    }

    fn last_values(&mut self, bytes: &ValueBytes, Buffers { timeline, tree, .. }: &mut Buffers) {
        let rows = timeline.rows();
        let value = |event: usize| Some(bytes.get(*rows.get(event)? as usize));
        for output in &mut self.outputs {
            let LastK { k } = output.function else { continue };
            if !timeline.has_changes() {
                for events in &self.events {
                    output.results.push_list(events.clone().rev().take(k as usize).filter_map(value));
                }
                continue;
            }
            // The word of an event is its position, so the maximum is the latest event that counts.
            tree.build(0..rows.len() as i64, timeline.late_events());
            for (events, changes) in self.events.iter().zip(timeline.changes()) {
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
