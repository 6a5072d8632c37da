//! Reorders the values of a view from run order to label order.
//!
//! Runs return the values of winning rows in the order of those rows, and the labels that they answer are far apart. If each value
//! were written to its place in a long column, almost every write would miss the cache. So values are first distributed over
//! tiles, by appending each value to its tile, and then put in order within a tile, which fits into the cache.

use arrow::buffer::{BooleanBuffer, NullBuffer};

/// The number of labels in a tile.
pub(super) const TILE_ROWS: usize = 1 << u16::BITS;

/// The labels that a view answers, in the order in which its runs return the values.
#[derive(Debug)]
pub(super) struct Placement {
    /// For each answer, its position in `rows`.
    places: Vec<u32>,
    /// Where the answers of each tile start, followed by the total.
    starts: Vec<usize>,
    /// For each answer, tile after tile, its row in the tile.
    rows: Vec<u16>,
}

/// The values of one column, distributed over tiles.
#[derive(Debug)]
pub(super) struct Distribution<'p> {
    placement: &'p Placement,
    /// The places of the values that are still missing.
    places: &'p [u32],
    words: Vec<u64>,
    /// For each tile, its rows whose value is null.
    nulls: Vec<Vec<u16>>,
}

/// Why there is a start for each tile.
const TILES: &str = "invariant: there is a tile for every label of the window";
/// Why a word has a place.
const COUNTED: &str = "invariant: the answers of each tile were counted";

impl Placement {
    /// `answered` are the labels that have an answer, out of `labels`.
    pub(super) fn new(labels: usize, answered: impl Iterator<Item = u32> + Clone) -> Self {
        let tile_of = |label: u32| (label >> u16::BITS) as usize;
        let mut starts = vec![0; labels.div_ceil(TILE_ROWS) + 1];
        answered.clone().for_each(|label| *starts.get_mut(tile_of(label) + 1).expect(TILES) += 1);
        let mut before = 0;
        for start in &mut starts {
            before += *start;
            *start = before;
        }
        let mut next = starts.clone();
        let (mut rows, mut places) = (vec![0; before], Vec::with_capacity(before));
        answered.for_each(|label| {
            let next = next.get_mut(tile_of(label)).expect(TILES);
            *rows.get_mut(*next).expect(COUNTED) = label as u16;
            places.push(*next as u32);
            *next += 1;
        });
        Self { places, starts, rows }
    }

    /// Begins to distribute the values of a column. Uses the memory of `words`.
    pub(super) fn distribute(&self, mut words: Vec<u64>) -> Distribution<'_> {
        words.resize(self.rows.len(), 0);
        let nulls = vec![Vec::new(); self.starts.len()];
        Distribution { placement: self, places: &self.places, words, nulls }
    }

    /// The rows of a tile that have an answer, in any order.
    pub(super) fn rows(&self, tile: usize) -> impl Iterator<Item = usize> {
        let rows = self.rows.get(self.answers(tile)).expect(COUNTED);
        rows.iter().map(|row| usize::from(*row))
    }

    fn answers(&self, tile: usize) -> std::ops::Range<usize> {
        let start = |tile: usize| *self.starts.get(tile).expect(TILES);
        start(tile)..start(tile + 1)
    }
}

impl Distribution<'_> {
    /// Adds the values of the next answers. `nulls` says which of them are null, if any are.
    pub(super) fn add(&mut self, words: impl ExactSizeIterator<Item = u64>, nulls: Option<&NullBuffer>) {
        let (places, later) = self.places.split_at(words.len());
        let all = self.words.as_mut_slice();
        for (word, place) in words.zip(places) {
            *all.get_mut(*place as usize).expect(COUNTED) = word;
        }
        let Placement { starts, rows, .. } = self.placement;
        for answer in nulls.map(|nulls| !nulls.inner()).iter().flat_map(BooleanBuffer::set_indices) {
            let place = *places.get(answer).expect(COUNTED) as usize;
            let tile = starts.partition_point(|start| *start <= place) - 1;
            self.nulls.get_mut(tile).expect(TILES).push(*rows.get(place).expect(COUNTED));
        }
        self.places = later;
    }

    /// Returns the values of a tile, each with its row. All values must have been added.
    pub(super) fn tile(&self, tile: usize) -> impl Iterator<Item = (usize, u64)> {
        let words = self.words.get(self.placement.answers(tile)).expect(COUNTED);
        self.placement.rows(tile).zip(words.iter().copied())
    }

    /// Returns the rows of a tile whose value is null, in any order.
    pub(super) fn nulls(&self, tile: usize) -> impl ExactSizeIterator<Item = usize> {
        self.nulls.get(tile).expect(TILES).iter().map(|row| usize::from(*row))
    }

    /// Returns the memory for another column.
    pub(super) fn into_words(self) -> Vec<u64> {
        self.words
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_reach_their_labels() {
        // Most labels have an answer, in an order that jumps between tiles.
        let labels = 3 * TILE_ROWS + 5;
        let answered: Vec<u32> =
            (0..labels).map(|n| (n * 70_001 % labels) as u32).filter(|n| n % 7 > 0).collect();
        let placement = Placement::new(labels, answered.iter().copied());
        let mut memory = vec![7; 10];
        for factor in [1, 1_000] {
            let mut column = placement.distribute(memory);
            for part in answered.chunks(12_345) {
                let nulls: NullBuffer = part.iter().map(|label| *label % 50 > 0).collect();
                let nulls = (factor > 1).then_some(&nulls);
                column.add(part.iter().map(|label| u64::from(*label) * factor), nulls);
            }
            let mut found = vec![None; labels];
            for tile in 0..4 {
                assert!(placement.rows(tile).eq(column.tile(tile).map(|(row, _)| row)));
                for (row, word) in column.tile(tile) {
                    assert_eq!(found[tile * TILE_ROWS + row].replace(word), None, "has one answer");
                }
            }
            let expected = (0..labels as u64).map(|label| (label % 7 > 0).then_some(label * factor));
            assert!(found.into_iter().eq(expected));
            let nulls = (0..4).flat_map(|tile| column.nulls(tile).map(move |row| tile * TILE_ROWS + row));
            let mut nulls: Vec<usize> = nulls.collect();
            nulls.sort_unstable();
            assert!(nulls.into_iter().eq((0..labels).filter(|n| factor > 1 && n % 7 > 0 && n % 50 == 0)));
            memory = column.into_words();
        }
    }

    #[test]
    fn a_view_can_answer_no_label() {
        let placement = Placement::new(1, std::iter::empty());
        assert_eq!(placement.rows(0).count(), 0);
        assert_eq!(placement.distribute(Vec::new()).tile(0).count(), 0);
    }
}
