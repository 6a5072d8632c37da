//! What the trees of one view store, and what they answer.

use std::hash::{BuildHasher, RandomState};

use arrow::datatypes::Schema;
use lineate_types::{AggregateFunction, DataType, DurationUs};

use super::{
    leaf::LEAF_ROWS,
    row::{Layout, Row},
};
use crate::{Windows, windows::TieBreakers, words::WordType};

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
    hashing: RandomState,
}

/// One of [`Windows::inputs`].
#[derive(Debug)]
pub(super) struct InputShape {
    pub(super) position: usize,
    pub(super) data_type: DataType,
    pub(super) cells: Cells,
    pub(super) needs: Needs,
    /// Its aggregates, from the shortest window.
    pub(super) features: Vec<Feature>,
}

/// Where a value is in a row. It is only stored in the forms that its aggregates need.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Cells {
    /// For numbers and times.
    pub(super) word: Option<(usize, WordType)>,
    /// Two words, for `distinct` of other types.
    pub(super) fingerprint: Option<usize>,
    /// For `last_k` of other types.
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
}

/// One aggregate.
#[derive(Debug)]
pub(super) struct Feature {
    /// Its position among those that [`Windows::new`] got.
    pub(super) position: usize,
    pub(super) function: AggregateFunction,
    pub(super) window: DurationUs,
    /// The type of the result.
    pub(super) data_type: DataType,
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
            let features = features_of(windows, position);
            let needs = Needs::of(&features);
            // Inputs that differ only in their filters or buckets store their value once.
            let mut earlier = windows.aggregated_inputs().iter().zip(&inputs).rev();
            let same_value = earlier.find(|(other, _)| other.value == input.value);
            let mut cells = same_value.map_or_else(Cells::default, |(_, other)| other.cells);
            cells.provide(&mut layout, input.data_type(), needs);
            inputs.push(InputShape {
                position,
                data_type: input.data_type().clone(),
                cells,
                needs,
                features,
            });
        }
        Self {
            layout,
            inputs,
            id_columns: id_columns.unwrap_or(0),
            tie_breakers,
            hashing: RandomState::new(),
        }
    }

    /// Estimates the memory for one event. It assumes an id, and short texts.
    pub fn bytes_per_event(&self) -> usize {
        const NODE_BYTES: usize = 128;
        const SUMMARY_BYTES: usize = 96;
        const TEXT_BYTES: usize = 32;
        const HISTOGRAM_BYTES: usize = 24;
        const VALUE_INDEX_BYTES: usize = 40;
        let words = self.layout.width + usize::from(self.layout.id.is_empty());
        let row = words * size_of::<u64>() + self.layout.varying.len() * TEXT_BYTES;
        let node = NODE_BYTES + self.inputs.len() * SUMMARY_BYTES;
        let indexes = self.inputs.iter().map(|InputShape { needs, .. }| {
            usize::from(needs.histogram) * HISTOGRAM_BYTES
                + usize::from(needs.value_index) * VALUE_INDEX_BYTES
        });
        // Blocks are rounded up, and leaves are between half full and full.
        row + row / 8 + node.div_ceil(LEAF_ROWS * 3 / 4) + indexes.sum::<usize>()
    }

    /// Hashes bytes with a key that clients cannot know, so they cannot choose values that collide.
    pub(super) fn hash(&self, domain: u64, bytes: &[u8]) -> u64 {
        self.hashing.hash_one((domain, bytes))
    }
}

impl InputShape {
    /// The word of a row that has a value, if the values are stored as words.
    #[inline]
    pub(super) fn word(&self, row: Row<'_>) -> Option<(i64, WordType)> {
        self.cells.word.map(|(position, word_type)| (row.word(position) as i64, word_type))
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
            if needs.sum || needs.extremes || needs.histogram || needs.newest || needs.value_index {
                self.word.get_or_insert_with(|| (layout.add_words(1), word_type));
            }
            return;
        }
        if needs.value_index {
            self.fingerprint.get_or_insert_with(|| layout.add_words(2));
        }
        if needs.newest {
            self.varying.get_or_insert_with(|| layout.add_varying());
        }
    }
}

impl Needs {
    fn of(features: &[Feature]) -> Self {
        let mut needs = Self::default();
        for feature in features {
            match feature.function {
                AggregateFunction::Count => {}
                AggregateFunction::Sum | AggregateFunction::Avg => needs.sum = true,
                AggregateFunction::Min | AggregateFunction::Max => needs.extremes = true,
                AggregateFunction::Variance => (needs.sum, needs.squares) = (true, true),
                AggregateFunction::Distinct => needs.value_index = true,
                AggregateFunction::Percentile { .. } => needs.histogram = true,
                AggregateFunction::LastK { .. } => needs.newest = true,
            }
        }
        needs
    }
}

fn features_of(windows: &Windows, input: usize) -> Vec<Feature> {
    let mut features = Vec::new();
    for (index, &window) in windows.lengths().iter().enumerate() {
        for (position, output) in windows.outputs().iter().enumerate() {
            if (output.input, output.window) == (input, index) {
                features.push(Feature {
                    position,
                    function: output.function,
                    window,
                    data_type: output.data_type.clone(),
                });
            }
        }
    }
    features
}
