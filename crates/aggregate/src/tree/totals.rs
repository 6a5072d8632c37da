//! What remains of some folded rows: an exact summary for each input, and the rows that can be in a list of `last_k`.

use super::{
    latest::Latest,
    leaf::Leaf,
    memory::block_bytes,
    row::{FOREVER, Row},
    shape::{InputShape, Shape},
    summary::Summary,
};

/// What remains of some settled rows. They are *old* if only windows without a start reach them; other inputs then keep nothing.
#[derive(Debug)]
pub(super) struct FoldedTotals {
    /// One for each input.
    summaries: Box<[Summary]>,
    /// Those of the summarized rows that are in a list of `last_k`, by their times.
    pub(super) listed: Leaf,
    /// How many rows were folded, with those that do not count or still wait.
    pub(super) rows: u64,
}

impl FoldedTotals {
    /// Merges the totals of different rows.
    pub(super) fn of(shape: &Shape, parts: &[&Self], are_old: bool) -> Self {
        let summary_of = |input: &InputShape| {
            let mut summary = Summary::new();
            for part in parts.iter().filter(|_| input.is_folded(are_old)) {
                summary.add_child(input, part.summary(input.position));
            }
            summary
        };
        let leaves: Vec<&Leaf> = parts.iter().map(|part| &part.listed).collect();
        Self {
            summaries: shape.inputs.iter().map(summary_of).collect(),
            listed: listed_rows(shape, &leaves, are_old),
            rows: parts.iter().map(|part| part.rows).sum(),
        }
    }

    /// The memory outside of `Self`.
    pub(super) fn bytes(&self) -> usize {
        block_bytes(size_of_val(&*self.summaries))
            + self.summaries.iter().map(Summary::bytes).sum::<usize>()
            + self.listed.bytes()
    }

    #[inline]
    pub(super) fn summary(&self, input: usize) -> &Summary {
        self.summaries.get(input).expect("invariant: `of` makes one for each input of the shape")
    }

    /// Adds final rows in the order of their times.
    pub(super) fn add(&mut self, shape: &Shape, rows: &[Row<'_>], are_old: bool) {
        let mut has_lists = false;
        for (summary, input) in self.summaries.iter_mut().zip(&shape.inputs) {
            if input.is_folded(are_old) {
                has_lists |= input.needs.newest;
                let with_values = rows.iter().filter(|row| row.has(input.position));
                with_values.for_each(|row| summary.keep(input, *row, row.time()));
            }
        }
        if has_lists {
            let candidates = Leaf::of(&shape.layout, rows.iter().copied());
            self.listed = listed_rows(shape, &[&candidates, &self.listed], are_old);
        }
    }
}

/// Returns those final rows of some leaves that are in a list of a window with all of them. No other one ever will be.
fn listed_rows(shape: &Shape, leaves: &[&Leaf], are_old: bool) -> Leaf {
    let mut rows: Vec<Row<'_>> = Vec::new();
    for input in shape.inputs.iter().filter(|input| input.needs.newest && input.is_folded(are_old)) {
        for feature in input.features.iter().filter(|feature| feature.function.is_last_k()) {
            let mut latest =
                Latest::new(&shape.layout, input, feature.function, i64::MIN..FOREVER, FOREVER - 1);
            leaves.iter().copied().for_each(|leaf| latest.search_leaf(leaf));
            rows.extend(latest.rows());
        }
    }
    // A row can be in several lists.
    rows.sort_unstable_by_key(|row| (row.time(), row.words.as_ptr()));
    rows.dedup_by_key(|row| row.words.as_ptr());
    Leaf::of(&shape.layout, rows.into_iter())
}
