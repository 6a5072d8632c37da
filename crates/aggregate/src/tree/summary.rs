//! The state of the aggregates of one input over some events: those of a subtree, or those of a window.

use lineate_segment::Rank;
use lineate_types::AggregateFunction;

use super::{
    histogram::Histogram,
    memory::{block_bytes, vector_bytes},
    row::{Recency, Row, Span},
    shape::{Feature, InputShape},
    value_counts::ValueCounts,
};
use crate::{
    Scalar,
    exact::{DecayedSum, Number, Squares, Sum, float_of_decimal},
    percentile::{bin_of, rank_of, value_of},
};

/// The memory of the digits that an exact sum overflows into.
const DIGITS_BYTES: usize = 1280;
/// If exponents differ by no more than this, a sum of 2^30 floats has room in 128 bits, and that of their squares in 256.
const NARROW_EXPONENTS: i32 = 43;

/// In a node, this describes the final versions below it.
#[derive(Debug)]
pub(super) struct Summary {
    count: u64,
    least: i64,
    greatest: i64,
    sum: Sum,
    /// The lowest and highest exponent that was ever summed. They bound the memory of the sums.
    exponents: (i32, i32),
    /// Boxed, so that views without these functions do not pay for them.
    costly: Option<Box<Costly>>,
}

#[derive(Debug, Default)]
struct Costly {
    squares: Squares,
    histogram: Histogram,
    /// The rank of the most recent row with a value. This also covers versions that are not final.
    newest: Option<Rank>,
    /// The tie-breaker of that row.
    tie_breaker: Vec<u8>,
    /// Takes the place of the sum if the values decay. It only has a meaning if all events are in one window.
    decayed: Option<Box<DecayedSum>>,
    /// The least and the greatest digits of long decimals, which take the place of the extreme words.
    long_extremes: Option<Box<(i128, i128)>>,
    /// Only in nodes.
    values: Option<Box<ValueCounts>>,
}

impl Summary {
    pub(super) fn new() -> Self {
        let exponents = (0, i32::MIN / 2);
        Self { count: 0, least: i64::MAX, greatest: i64::MIN, sum: Sum::default(), exponents, costly: None }
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn newest(&self) -> Option<Recency<'_>> {
        let Costly { newest, tie_breaker, .. } = self.costly.as_deref()?;
        newest.map(|rank| Recency { time: rank.event_time.0, tie_breaker, rank })
    }

    /// The counts of the values below a node. `None` if it has too many, or has never had one.
    pub(super) fn values(&self) -> Option<&ValueCounts> {
        self.costly.as_deref()?.values.as_deref().filter(|values| values.is_complete())
    }

    /// The memory outside of `Self`. It assumes that sums have overflowed if they may have.
    pub(super) fn bytes(&self) -> usize {
        let (lowest, highest) = self.exponents;
        let digits = if highest - lowest > NARROW_EXPONENTS { DIGITS_BYTES } else { 0 };
        let decayed =
            |sum: &DecayedSum| block_bytes(size_of::<DecayedSum>()) + sum.overflows() * DIGITS_BYTES;
        let values = |values: &ValueCounts| block_bytes(size_of::<ValueCounts>()) + values.bytes();
        let costly = |costly: &Costly| {
            block_bytes(size_of::<Costly>())
                + costly.histogram.bytes()
                + vector_bytes(&costly.tie_breaker)
                + costly.decayed.as_deref().map_or(0, decayed)
                + costly.long_extremes.as_deref().map_or(0, |both| block_bytes(size_of_val(both)))
                + costly.values.as_deref().map_or(0, values)
                + digits
        };
        digits + self.costly.as_deref().map_or(0, costly)
    }

    /// Adds a row that has a value, given its event time.
    #[inline]
    pub(super) fn add(&mut self, input: &InputShape, row: Row<'_>, time: i64) {
        self.count += 1;
        if let Some(decay) = input.treatment.decay {
            return self.decayed().add_term(input.term(decay, row, time));
        }
        let Some((word, word_type)) = input.word(row) else {
            if let Some((digits, scale)) = input.long_decimal(row) {
                self.add_long_decimal(input, digits, scale);
            }
            return;
        };
        (self.least, self.greatest) = (self.least.min(word), self.greatest.max(word));
        if input.needs.sum {
            self.sum.add(word_type.number(word));
        }
        if input.needs.squares {
            self.costly().squares.add(word_type.number(word));
        }
        if input.needs.histogram {
            self.costly().histogram.add(bin_of(word_type.float(word)));
        }
    }

    /// Like [`Self::add`], for a summary that is kept, whose memory must be known.
    #[inline]
    pub(super) fn keep(&mut self, input: &InputShape, row: Row<'_>, time: i64) {
        self.add(input, row, time);
        if !input.needs.sum || input.treatment.decay.is_some() {
            return;
        }
        if let Some((word, word_type)) = input.word(row) {
            if let Number::Finite { whole, exponent } = word_type.number(word)
                && whole != 0
            {
                self.cover_exponents((exponent, exponent));
            }
        } else if let Some((digits, _)) = input.long_decimal(row) {
            // The digits take as much room as the sum of floats with these exponents.
            let bits = u128::BITS - digits.unsigned_abs().leading_zeros();
            self.cover_exponents((0, bits.saturating_sub(f64::MANTISSA_DIGITS) as i32));
        }
    }

    /// Accounts for a new version below a node.
    #[inline]
    pub(super) fn add_version<'r>(
        &mut self,
        input: &InputShape,
        row: Row<'_>,
        time: i64,
        span: Span,
        recency: impl Fn() -> Recency<'r>,
    ) {
        if !row.has(input.position) {
            return;
        }
        if input.needs.newest {
            self.cover_newest(Some(recency()));
        }
        if !span.is_final() {
            return;
        }
        self.keep(input, row, time);
        if input.needs.counted_values > 0 {
            self.value_counts().add(input.bytes(row), 1, input.needs.counted_values);
        }
    }

    /// Removes a final version below a node. [`Self::find_extremes`] must follow.
    pub(super) fn retract(&mut self, input: &InputShape, row: Row<'_>) {
        self.count -= 1;
        if let Some(decay) = input.treatment.decay {
            return self.decayed().subtract_term(input.term(decay, row, row.time()));
        }
        if input.needs.counted_values > 0 {
            self.value_counts().subtract(input.bytes(row));
        }
        let Some((word, word_type)) = input.word(row) else { return self.retract_long_decimal(input, row) };
        if input.needs.sum {
            self.sum.subtract(word_type.number(word));
        }
        if input.needs.squares {
            self.costly().squares.subtract(word_type.number(word));
        }
        if input.needs.histogram {
            self.costly().histogram.subtract(bin_of(word_type.float(word)));
        }
    }

    /// Computes what cannot be subtracted from the summaries of all children.
    pub(super) fn find_extremes<'a>(&mut self, children: impl Iterator<Item = &'a Self>) {
        let mut newest = None;
        if let Some(costly) = &mut self.costly {
            (costly.newest, costly.long_extremes) = (None, None);
        }
        (self.least, self.greatest) = (i64::MAX, i64::MIN);
        for child in children {
            (self.least, self.greatest) = (self.least.min(child.least), self.greatest.max(child.greatest));
            self.cover_long_extremes(child.long_extremes());
            newest = newest.max(child.newest());
        }
        self.cover_newest(newest);
    }

    #[inline]
    pub(super) fn merge(&mut self, input: &InputShape, other: &Self) {
        self.count += other.count;
        if input.treatment.decay.is_some() {
            if let Some(more) = other.costly.as_deref().and_then(|costly| costly.decayed.as_deref()) {
                self.decayed().merge(more);
            }
            return;
        }
        (self.least, self.greatest) = (self.least.min(other.least), self.greatest.max(other.greatest));
        if input.needs.sum {
            self.sum.merge(&other.sum);
        }
        let Some(more) = other.costly.as_deref() else { return };
        self.cover_long_extremes(other.long_extremes());
        if input.needs.squares || input.needs.histogram {
            self.costly().squares.merge(&more.squares);
            self.costly().histogram.merge(&more.histogram);
        }
    }

    /// Accounts for a child of a node.
    pub(super) fn add_child(&mut self, input: &InputShape, child: &Self) {
        self.merge(input, child);
        self.cover_exponents(child.exponents);
        if input.needs.newest {
            self.cover_newest(child.newest());
        }
        if let Some(more) = child.costly.as_deref().and_then(|costly| costly.values.as_deref()) {
            self.value_counts().merge(more, input.needs.counted_values);
        }
    }

    /// The result of an aggregate at a time. `None` for functions that summaries do not answer.
    #[inline]
    pub(super) fn result(&self, input: &InputShape, feature: &Feature, at: i64) -> Option<Scalar> {
        let word_type = input.cells.word.filter(|_| self.count > 0).map(|(_, word_type)| word_type);
        let costly = self.costly.as_deref();
        let result = match feature.function {
            AggregateFunction::Count => Some(Scalar::Integer(self.count as i64)),
            AggregateFunction::Sum => Some(self.sum.total(&feature.function_type)),
            AggregateFunction::Avg => Some(self.sum.average(self.count, input.scale())),
            AggregateFunction::Min => (word_type.map(|word_type| word_type.scalar(self.least)))
                .or_else(|| self.long_extremes().map(|(least, _)| Scalar::Decimal(least))),
            AggregateFunction::Max => (word_type.map(|word_type| word_type.scalar(self.greatest)))
                .or_else(|| self.long_extremes().map(|(_, greatest)| Scalar::Decimal(greatest))),
            AggregateFunction::Variance => {
                costly.map(|costly| costly.squares.variance(self.count, &self.sum, input.scale()))
            }
            AggregateFunction::Percentile { millionths } => costly
                .and_then(|costly| costly.histogram.bin_at(rank_of(millionths, self.count)))
                .map(value_of),
            AggregateFunction::DecayedSum { .. } | AggregateFunction::DecayedCount { .. } => {
                let (decay, end) = (input.treatment.decay?, feature.window.end(at));
                let sum = costly.and_then(|costly| costly.decayed.as_deref());
                Some(sum.map_or(Scalar::Float64(0.0), |sum| sum.result(decay, at, end)))
            }
            AggregateFunction::Distinct
            | AggregateFunction::LastK { .. }
            | AggregateFunction::LastUnique { .. }
            | AggregateFunction::TopK { .. }
            | AggregateFunction::Mode
            | AggregateFunction::Histogram { .. } => return None,
        };
        Some(result.unwrap_or(Scalar::Null))
    }

    /// Adds a value that is stored as a long decimal.
    fn add_long_decimal(&mut self, input: &InputShape, digits: i128, scale: u8) {
        if input.needs.extremes {
            self.cover_long_extremes(Some((digits, digits)));
        }
        if input.needs.sum {
            self.sum.add_long(digits, 1);
        }
        if input.needs.squares {
            self.costly().squares.add_long(digits, 1);
        }
        if input.needs.histogram {
            self.costly().histogram.add(bin_of(float_of_decimal(digits, scale)));
        }
    }

    /// Undoes [`Self::add_long_decimal`], but for the extremes.
    fn retract_long_decimal(&mut self, input: &InputShape, row: Row<'_>) {
        let Some((digits, scale)) = input.long_decimal(row) else { return };
        if input.needs.sum {
            self.sum.add_long(digits, -1);
        }
        if input.needs.squares {
            self.costly().squares.add_long(digits, -1);
        }
        if input.needs.histogram {
            self.costly().histogram.subtract(bin_of(float_of_decimal(digits, scale)));
        }
    }

    fn long_extremes(&self) -> Option<(i128, i128)> {
        self.costly.as_deref()?.long_extremes.as_deref().copied()
    }

    fn cover_long_extremes(&mut self, extremes: Option<(i128, i128)>) {
        let Some((least, greatest)) = extremes else { return };
        let own = self.costly().long_extremes.get_or_insert_with(|| Box::new((least, greatest)));
        **own = (own.0.min(least), own.1.max(greatest));
    }

    fn costly(&mut self) -> &mut Costly {
        self.costly.get_or_insert_default()
    }

    fn decayed(&mut self) -> &mut DecayedSum {
        self.costly().decayed.get_or_insert_default()
    }

    fn value_counts(&mut self) -> &mut ValueCounts {
        self.costly().values.get_or_insert_default()
    }

    fn cover_newest(&mut self, row: Option<Recency<'_>>) {
        if let Some(newer) = row.filter(|_| row > self.newest()) {
            let costly = self.costly();
            costly.newest = Some(newer.rank);
            newer.tie_breaker.clone_into(&mut costly.tie_breaker);
        }
    }

    fn cover_exponents(&mut self, (lowest, highest): (i32, i32)) {
        self.exponents = (self.exponents.0.min(lowest), self.exponents.1.max(highest));
    }
}
