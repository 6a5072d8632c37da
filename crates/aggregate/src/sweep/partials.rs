//! What the slices of the events of a key have added to the windows of its labels so far.

use lineate_types::{
    AggregateFunction::{self, Avg, Count, Distinct, LastK, Max, Min, Percentile, Sum as Total, Variance},
    DataType,
};

use super::{
    max_tree::NONE,
    windows::{Buffers, LabelWindows},
};
use crate::{
    Scalar,
    exact::{Squares, Sum},
    words::WordType,
};

const LABEL: &str = "invariant: there is room for each label of the slices, for each function";

/// The state of one input and length of window, for each label. What no function needs is empty.
#[derive(Debug, Default)]
pub(super) struct Partials {
    counts: Vec<u64>,
    sums: Vec<Sum>,
    squares: Vec<Squares>,
    greatest: Vec<i64>,
    /// The greatest of the inverted words.
    least: Vec<i64>,
}

impl Partials {
    /// The most memory that a function needs for a label. `None` if its state grows with the events.
    pub(super) const fn bytes(function: AggregateFunction) -> Option<usize> {
        let own = match function {
            Count => 0,
            Total | Avg => size_of::<Sum>(),
            Variance => size_of::<Sum>() + size_of::<Squares>(),
            Min | Max => size_of::<i64>(),
            Distinct | Percentile { .. } | LastK { .. } => return None,
        };
        Some(size_of::<u64>() + own)
    }

    /// The state without events.
    pub(super) fn new(functions: impl Iterator<Item = AggregateFunction> + Clone, labels: usize) -> Self {
        let room = |wanted: &[AggregateFunction]| {
            if functions.clone().any(|function| wanted.contains(&function)) { labels } else { 0 }
        };
        Self {
            counts: vec![0; labels],
            sums: vec![Sum::default(); room(&[Total, Avg, Variance])],
            squares: vec![Squares::default(); room(&[Variance])],
            greatest: vec![NONE; room(&[Max])],
            least: vec![NONE; room(&[Min])],
        }
    }

    pub(super) fn labels(&self) -> usize {
        self.counts.len()
    }

    /// Adds the counts of the windows of the labels from `first` on.
    pub(super) fn add_counts(&mut self, first: usize, windows: &LabelWindows) {
        self.counts.iter_mut().skip(first).zip(&windows.counts).for_each(|(count, more)| *count += more);
    }

    /// Adds their sums.
    pub(super) fn add_sums(
        &mut self,
        first: usize,
        word_type: WordType,
        windows: &LabelWindows,
        buffers: &mut Buffers,
    ) {
        let (has_sums, has_squares) = (!self.sums.is_empty(), !self.squares.is_empty());
        let (mut sums, mut squares) = (self.sums.iter_mut().skip(first), self.squares.iter_mut().skip(first));
        if has_squares {
            buffers.sums_and_squares(word_type, windows, |sum, of_squares| {
                sums.next().expect(LABEL).merge(sum);
                squares.next().expect(LABEL).merge(of_squares);
            });
        } else if has_sums {
            buffers.sums(word_type, windows, |sum| sums.next().expect(LABEL).merge(sum));
        }
    }

    /// Adds their maxima, which were found for `min` or `max`.
    pub(super) fn add_maxima(&mut self, first: usize, function: AggregateFunction, windows: &LabelWindows) {
        let words = if function == Min { &mut self.least } else { &mut self.greatest };
        words.iter_mut().skip(first).zip(&windows.maxima).for_each(|(word, more)| *word = *more.max(word));
    }

    /// The result of a label. `word_type` is `None` if there was no slice, or events are only counted.
    pub(super) fn result(
        &self,
        label: usize,
        function: AggregateFunction,
        data_type: &DataType,
        word_type: Option<WordType>,
    ) -> Scalar {
        let count = *self.counts.get(label).expect(LABEL);
        let sum = || self.sums.get(label).expect(LABEL);
        let extreme = |word: i64| word_type.filter(|_| count > 0).map_or(Scalar::Null, |of| of.scalar(word));
        match function {
            Count => Scalar::Integer(count as i64),
            Total => sum().total(data_type),
            Avg => sum().average(count),
            Variance => self.squares.get(label).expect(LABEL).variance(count, sum()),
            Max => extreme(*self.greatest.get(label).expect(LABEL)),
            Min => extreme(!*self.least.get(label).expect(LABEL)),
            Distinct | Percentile { .. } | LastK { .. } => {
                unreachable!("invariant: `Slices::new` refuses these functions")
            }
        }
    }
}
