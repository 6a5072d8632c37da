//! What the trees of one view store, and what they answer.

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use arrow::datatypes::{Schema, ToByteSlice};
use lineate_types::{AggregateFunction, DataType, DurationUs, WindowBounds};

use super::{
    folding::PartSizes,
    leaf::LEAF_ROWS,
    row::{Layout, Row},
    value_counts::MOST_VALUES,
};
use crate::{
    Windows,
    category::counted_values,
    exact::{Decay, Term, float_of_decimal},
    window::Window,
    windows::{Output, TieBreakers, Treatment},
    words::{WordType, decimal_scale},
};

/// What estimates assume for a node, a summary and a text.
const NODE_BYTES: usize = 128;
const SUMMARY_BYTES: usize = 96;
const TEXT_BYTES: usize = 32;
/// What they assume for each event below the bins of a percentile.
const HISTOGRAM_BYTES: usize = 24;

/// What `distinct` compares: the word of a number or time, or the hash of another value.
pub(super) type Fingerprint = [u64; 2];

/// What the trees of one aggregate view store and answer. A tree and its batches must always get the same shape, because it has the
/// random key for hashing ids.
#[derive(Debug)]
pub struct Shape {
    pub(super) layout: Layout,
    pub(super) inputs: Vec<InputShape>,
    /// The number of columns of the identity. They share one word.
    pub(super) id_columns: usize,
    pub(super) tie_breakers: TieBreakers,
    /// The distinct windows of all aggregates.
    pub(super) windows: Vec<Window>,
    /// Whether one of them has no start.
    pub(super) has_lifetime: bool,
    /// See [`Windows::horizon`].
    pub(super) horizon: DurationUs,
    /// The same for the aggregates that need each event.
    pub(super) horizon_of_singles: DurationUs,
    pub(super) sizes: PartSizes,
    hashing: RandomState,
}

/// One of [`Windows::inputs`].
#[derive(Debug, Clone)]
pub(super) struct InputShape {
    pub(super) position: usize,
    pub(super) data_type: DataType,
    pub(super) treatment: Treatment,
    pub(super) cells: Cells,
    pub(super) needs: Needs,
    /// Its aggregates, in the order of their windows.
    pub(super) features: Vec<Feature>,
}

/// Where a value is in a row. It is only stored in the forms that its aggregates need.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Cells {
    /// For numbers and times.
    pub(super) word: Option<(usize, WordType)>,
    /// Two words, for sums, extremes and percentiles of decimals whose type does not fit into one. The low word is the first.
    pub(super) long_decimal: Option<usize>,
    /// Two words, for `distinct` of other types.
    pub(super) fingerprint: Option<usize>,
    /// For functions that return values of other types, or keep nulls.
    pub(super) varying: Option<usize>,
}

/// What is kept for an input, besides its count.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Needs {
    pub(super) sum: bool,
    pub(super) extremes: bool,
    pub(super) squares: bool,
    pub(super) histogram: bool,
    pub(super) newest: bool,
    pub(super) value_index: bool,
    /// A node counts the events of each value, unless it has more values than this.
    pub(super) counted_values: usize,
    /// Whether results have values of events, which a hash cannot stand for.
    values: bool,
}

/// One aggregate.
#[derive(Debug, Clone)]
pub(super) struct Feature {
    /// Its position among those that [`Windows::new`] got.
    pub(super) position: usize,
    pub(super) function: AggregateFunction,
    pub(super) window: Window,
    /// The type of the result.
    pub(super) data_type: DataType,
    /// The type that the function returns. With `by`, the result is a map of it.
    pub(super) function_type: DataType,
    /// The aggregate in one line, for errors.
    pub(super) summary: Arc<str>,
}

impl Shape {
    /// The shape for some aggregates. `ids` has the columns of the identity, and is `None` if every row is an event.
    pub fn new(windows: &Windows, ids: Option<&Schema>) -> Self {
        let mut shape = Self::without_created_times(windows, ids);
        shape.layout.add_words(1);
        shape.layout.has_created_time = true;
        shape
    }

    /// Like [`Self::new`], but smaller if rows have no created time. One that has it anyway takes more memory.
    pub fn without_created_times(windows: &Windows, ids: Option<&Schema>) -> Self {
        let id_columns = ids.map(|ids| ids.fields().len());
        let mut layout = Layout::new(windows.aggregated_inputs().len(), id_columns);
        let tie_breakers = windows.tie_breakers();
        layout.tie_breaker = (tie_breakers.inputs > 0).then(|| layout.add_varying());
        let mut inputs: Vec<InputShape> = Vec::new();
        for (position, input) in windows.aggregated_inputs().iter().enumerate() {
            let features: Vec<Feature> = windows.outputs_of(position).into_iter().map(Feature::of).collect();
            let mut needs = Needs::of(&features);
            for grouping in windows.groupings_by(position) {
                needs.values = true;
                if grouping.counts_events {
                    needs.counted_values = MOST_VALUES;
                }
            }
            // Inputs that differ only in their filters or buckets store their value once.
            let mut earlier = windows.aggregated_inputs().iter().zip(&inputs).rev();
            let same_value = earlier.find(|(other, _)| other.value == input.value);
            let mut cells = same_value.map_or_else(Cells::default, |(_, other)| other.cells);
            if windows.treatment(position).events_input.is_some() {
                // A word cannot be null.
                cells.varying.get_or_insert_with(|| layout.add_varying());
            } else {
                cells.provide(&mut layout, input.data_type(), needs);
            }
            inputs.push(InputShape {
                position,
                data_type: input.data_type().clone(),
                treatment: windows.treatment(position),
                cells,
                needs,
                features,
            });
        }
        let mut distinct_windows: Vec<Window> =
            windows.outputs().iter().map(|output| output.window).collect();
        distinct_windows.sort_unstable();
        distinct_windows.dedup();
        let singles = inputs
            .iter()
            .flat_map(|input| input.features.iter().filter(|feature| input.needs_each_event(feature)));
        Self {
            horizon_of_singles: singles.map(|feature| feature.window.reach()).max().unwrap_or(DurationUs(0)),
            layout,
            inputs,
            id_columns: id_columns.unwrap_or(0),
            tie_breakers,
            windows: distinct_windows,
            has_lifetime: windows.has_lifetime(),
            horizon: windows.horizon(),
            sizes: PartSizes::USUAL,
            hashing: RandomState::new(),
        }
    }

    /// The same shape with other sizes of parts.
    #[must_use]
    pub fn with_part_sizes(self, sizes: PartSizes) -> Self {
        Self { sizes, ..self }
    }

    /// How many rows make a key large, and how many its parts have.
    pub fn part_sizes(&self) -> PartSizes {
        self.sizes
    }

    /// The positions of the aggregates for which even a large key keeps each event, because no summary answers them.
    pub fn unsummarized(&self) -> Vec<usize> {
        let features = self
            .inputs
            .iter()
            .flat_map(|input| input.features.iter().filter(|feature| input.needs_each_event(feature)));
        let mut positions: Vec<usize> = features.map(|feature| feature.position).collect();
        positions.sort_unstable();
        positions
    }

    /// A shape for reading the same trees without some aggregates with `by`, given by their positions.
    #[must_use]
    pub fn without_maps(&self, positions: &[usize]) -> Self {
        let mut inputs = self.inputs.clone();
        for input in inputs.iter_mut().filter(|input| input.treatment.grouping.is_some()) {
            input.features.retain(|feature| !positions.contains(&feature.position));
        }
        let (layout, windows) = (self.layout.clone(), self.windows.clone());
        Self { layout, inputs, windows, hashing: self.hashing.clone(), ..*self }
    }

    /// Estimates the memory for one event. It assumes an id, and short texts.
    pub fn bytes_per_event(&self) -> usize {
        const VALUE_COUNTS_BYTES: usize = 40;
        const VALUE_INDEX_BYTES: usize = 40;
        let row = self.row_bytes();
        let node = NODE_BYTES + self.inputs.len() * SUMMARY_BYTES;
        let indexes = self.inputs.iter().map(|InputShape { needs, .. }| {
            usize::from(needs.histogram) * HISTOGRAM_BYTES
                + usize::from(needs.value_index) * VALUE_INDEX_BYTES
                + usize::from(needs.counted_values >= LEAF_ROWS) * VALUE_COUNTS_BYTES
        });
        // Blocks are rounded up, and leaves are between half full and full.
        row + row / 8 + node.div_ceil(LEAF_ROWS * 3 / 4) + indexes.sum::<usize>()
    }

    /// Estimates the memory for one event in a part of a large key, without the parts that keep their rows.
    pub fn bytes_per_folded_event(&self) -> usize {
        let histograms = self.inputs.iter().filter(|input| input.needs.histogram).count();
        self.bytes_per_part(false).div_ceil(self.sizes.part) + histograms * HISTOGRAM_BYTES / 2
    }

    /// Estimates the memory for the events of a key that only windows without a start reach. Zero if all windows have a start.
    pub fn bytes_per_fold(&self) -> usize {
        if self.has_lifetime { self.bytes_per_part(true) } else { 0 }
    }

    fn bytes_per_part(&self, is_old: bool) -> usize {
        let features =
            self.inputs.iter().filter(|input| input.is_folded(is_old)).flat_map(|input| &input.features);
        let lists = features.filter(|feature| feature.function.is_last_k());
        let listed: usize = lists.filter_map(|feature| feature.function.k()).map(|k| k as usize).sum();
        NODE_BYTES + self.inputs.len() * SUMMARY_BYTES + listed * self.row_bytes()
    }

    /// The input that another one is grouped by.
    pub(super) fn groups_of(&self, input: &InputShape) -> Option<&InputShape> {
        self.inputs.get(input.treatment.grouping?.input)
    }

    fn row_bytes(&self) -> usize {
        let words = self.layout.width + usize::from(self.layout.id.is_empty());
        words * size_of::<u64>() + self.layout.varying.len() * TEXT_BYTES
    }

    /// Hashes bytes with a key that clients cannot know, so they cannot choose values that collide.
    pub(super) fn hash(&self, domain: u64, bytes: &[u8]) -> u64 {
        self.hashing.hash_one((domain, bytes))
    }

    /// A quicker hash for two words, with secret factors for each column of an id. This is Dietzfelbinger's multiply-add-shift: any two
    /// different pairs collide with a chance of 2^-64.
    pub(super) fn hash_of_pairs(&self, column: usize) -> impl Fn(u64, u64) -> u64 + use<> {
        let secret = |word: u8| u128::from(self.hashing.hash_one(("factor", column, word)));
        let [of_first, of_second, added] = [0, 2, 4].map(|word| secret(word) << u64::BITS | secret(word + 1));
        move |first, second| {
            let products =
                of_first.wrapping_mul(first.into()).wrapping_add(of_second.wrapping_mul(second.into()));
            (products.wrapping_add(added) >> u64::BITS) as u64
        }
    }
}

impl InputShape {
    /// Whether a fold summarizes it. Old rows are only in windows without a start.
    #[inline]
    pub(super) fn is_folded(&self, is_old: bool) -> bool {
        !is_old || self.treatment.is_lifetime
    }

    /// Whether one of its aggregates counts each value or has groups, which the summaries of a fold cannot answer.
    fn needs_each_event(&self, feature: &Feature) -> bool {
        feature.is_indexed() || feature.is_tallied() || self.treatment.grouping.is_some()
    }

    /// The word of a row that has a value, if the values are stored as words.
    #[inline]
    pub(super) fn word(&self, row: Row<'_>) -> Option<(i64, WordType)> {
        self.cells.word.map(|(position, word_type)| (row.word(position) as i64, word_type))
    }

    /// The digits of a row that has a value, and their scale, if the values are stored as long decimals.
    #[inline]
    pub(super) fn long_decimal(&self, row: Row<'_>) -> Option<(i128, u8)> {
        let position = self.cells.long_decimal?;
        let digits = i128::from(row.word(position + 1) as i64) << u64::BITS | i128::from(row.word(position));
        Some((digits, self.scale()?))
    }

    /// The scale, if the values are decimals.
    #[inline]
    pub(super) fn scale(&self) -> Option<u8> {
        decimal_scale(&self.data_type)
    }

    /// What a row with a value and an event time adds to a decayed sum.
    #[inline]
    pub(super) fn term(&self, decay: Decay, row: Row<'_>, time: i64) -> Term {
        let value = match self.word(row) {
            _ if decay.is_count => 1.0,
            Some((word, word_type)) => word_type.float(word),
            None => self.long_decimal(row).map_or(1.0, |(digits, scale)| float_of_decimal(digits, scale)),
        };
        decay.term(value, time)
    }

    /// The value of a row that has one, as bytes that are equal if the values are. It is a hash unless results need the value.
    #[inline]
    pub(super) fn bytes<'r>(&self, row: Row<'r>) -> &'r [u8] {
        let words = |position: usize, count: usize| row.words.get(position..position + count);
        let bytes = match self.cells {
            Cells { word: Some((position, _)), .. } => words(position, 1).map(<[u64]>::to_byte_slice),
            Cells { varying: Some(position), .. } => row.varying(position),
            Cells { fingerprint: Some(position), .. } => words(position, 2).map(<[u64]>::to_byte_slice),
            _ => None,
        };
        bytes.expect(
            "invariant: `Cells::provide` adds a cell for values that are counted, and the row has a value",
        )
    }

    /// What `distinct` compares. `None` if the row has no value.
    pub(super) fn fingerprint(&self, row: Row<'_>) -> Option<Fingerprint> {
        if !row.has(self.position) {
            return None;
        }
        match self.cells.fingerprint {
            Some(position) => Some([row.word(position), row.word(position + 1)]),
            None => self.word(row).map(|(word, _)| [word as u64, 0]),
        }
    }
}

impl Cells {
    /// Adds the cells that are needed and missing.
    fn provide(&mut self, layout: &mut Layout, data_type: &DataType, needs: Needs) {
        if let Some(word_type) = WordType::of(data_type) {
            let is_compared = needs.value_index || needs.counted_values > 0;
            if needs.sum || needs.extremes || needs.histogram || needs.values || is_compared {
                self.word.get_or_insert_with(|| (layout.add_words(1), word_type));
            }
            return;
        }
        if needs.sum || needs.extremes || needs.histogram {
            self.long_decimal.get_or_insert_with(|| layout.add_words(2));
        }
        if needs.value_index || (needs.counted_values > 0 && !needs.values) {
            self.fingerprint.get_or_insert_with(|| layout.add_words(2));
        }
        if needs.values {
            self.varying.get_or_insert_with(|| layout.add_varying());
        }
    }
}

impl Needs {
    fn of(features: &[Feature]) -> Self {
        let mut needs = Self::default();
        for feature in features {
            match feature.function {
                AggregateFunction::Count | AggregateFunction::DecayedCount { .. } => {}
                AggregateFunction::Sum | AggregateFunction::Avg | AggregateFunction::DecayedSum { .. } => {
                    needs.sum = true
                }
                AggregateFunction::Min | AggregateFunction::Max => needs.extremes = true,
                AggregateFunction::Variance => (needs.sum, needs.squares) = (true, true),
                AggregateFunction::Distinct if feature.is_indexed() => needs.value_index = true,
                AggregateFunction::Distinct => needs.counted_values = MOST_VALUES,
                AggregateFunction::Percentile { .. } => needs.histogram = true,
                AggregateFunction::LastK { .. } => (needs.newest, needs.values) = (true, true),
                // A search only skips nodes whose values are all in its list.
                AggregateFunction::LastUnique { k } => {
                    (needs.newest, needs.values) = (true, true);
                    needs.counted_values = needs.counted_values.max(k as usize);
                }
                AggregateFunction::TopK { .. }
                | AggregateFunction::Mode
                | AggregateFunction::Histogram { .. } => {
                    (needs.counted_values, needs.values) = (MOST_VALUES, true)
                }
            }
        }
        needs
    }
}

impl Feature {
    fn of((position, output): (usize, &Output)) -> Self {
        Self {
            position,
            function: output.function,
            window: output.window,
            data_type: output.data_type.clone(),
            function_type: output.function_type.clone(),
            summary: Arc::clone(&output.summary),
        }
    }

    /// Whether the index of values answers it. That only knows the newest event of each value, so the window must have no offset or step.
    pub(super) fn is_indexed(&self) -> bool {
        self.function == AggregateFunction::Distinct && self.window.bounds == WindowBounds::SLIDING
    }

    /// Whether a lookup counts the events of each value for it.
    pub(super) fn is_tallied(&self) -> bool {
        counted_values(self.function).is_some()
            || (self.function == AggregateFunction::Distinct && !self.is_indexed())
    }
}
