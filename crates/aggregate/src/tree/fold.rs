//! What remains of the old events of a key, for windows without a start.
//!
//! Ids are gone, so no further version of these events can be taken. A version that is not settled yet, such as one with a created
//! time in the future, waits as a row until it is.

use super::{
    latest::Latest,
    leaf::{Leaf, Version},
    memory::block_bytes,
    root::Root,
    row::{FOREVER, Row},
    shape::Shape,
    summary::Summary,
};

/// The rows that were taken out of a tree.
#[derive(Debug)]
pub(super) struct Fold {
    /// One for each input. Those of inputs whose windows have a start stay empty.
    summaries: Box<[Summary]>,
    /// Those of the summarized rows that are in a list of `last_k`, by their times.
    pub(super) listed: Leaf,
    /// The rows that were not settled, by their times. The summaries lack them.
    pub(super) waiting: Root,
    /// How many of them were left when they were last looked at.
    left_waiting: usize,
    /// The summaries are right for lookups from this time on.
    pub(super) settled: i64,
}

impl Fold {
    pub(super) fn new(shape: &Shape) -> Self {
        Self {
            summaries: shape.inputs.iter().map(|_| Summary::new()).collect(),
            listed: Leaf::default(),
            waiting: Root::default(),
            left_waiting: 0,
            settled: i64::MIN,
        }
    }

    /// The memory of a boxed fold.
    pub(super) fn bytes(&self) -> usize {
        let summaries = block_bytes(size_of_val(&*self.summaries))
            + self.summaries.iter().map(Summary::bytes).sum::<usize>();
        block_bytes(size_of::<Self>()) + summaries + self.listed.bytes() + self.waiting.bytes()
    }

    pub(super) fn summary(&self, input: usize) -> &Summary {
        self.summaries.get(input).expect("invariant: `new` makes one for each input of the shape")
    }

    /// Takes rows before an event time out of a tree, as [`Root::take_before`] does, and summarizes those that are settled by a time.
    /// Returns the latest event time that it took.
    pub(super) fn take_from(
        &mut self,
        shape: &Shape,
        root: &mut Root,
        before: i64,
        settled_by: i64,
    ) -> Option<i64> {
        let (layout, mut candidates, mut latest) = (&shape.layout, Leaf::default(), None);
        // Rows are not looked at again for each one that settles, so that the time stays linear.
        let waiting = self.waiting.len(layout);
        if waiting > 2 * self.left_waiting || (waiting > 0 && self.waiting.settled(layout) <= settled_by) {
            let earlier = std::mem::take(&mut self.waiting);
            earlier.for_each_row(layout, &mut |row| self.add(shape, row, settled_by, &mut candidates));
            self.left_waiting = self.waiting.len(layout);
        }
        root.take_before(shape, before, &mut |row| {
            latest = Some(row.time());
            self.add(shape, row, settled_by, &mut candidates);
        });
        if !candidates.is_empty() {
            self.listed = listed_rows(shape, [&candidates, &self.listed]);
        }
        latest
    }

    /// Adds a row that is not older than any that waits. If it can be in a list, it is appended to `candidates`.
    fn add(&mut self, shape: &Shape, row: Row<'_>, settled_by: i64, candidates: &mut Leaf) {
        let (layout, span) = (&shape.layout, row.span());
        if span.settled() > settled_by {
            let end = self.waiting.len(layout);
            return self.waiting.insert(shape, end, &Version::of(row));
        }
        self.settled = self.settled.max(span.settled());
        let mut can_be_listed = false;
        for (summary, input) in self.summaries.iter_mut().zip(&shape.inputs) {
            if input.treatment.is_lifetime && span.is_final() && row.has(input.position) {
                summary.keep(input, row, row.time());
                can_be_listed |= input.needs.newest;
            }
        }
        if can_be_listed {
            let end = candidates.len(layout);
            candidates.insert(layout, end, Version::of(row));
        }
    }
}

/// Returns those final rows of some leaves that are in a list without a start. No other one ever will be.
fn listed_rows(shape: &Shape, leaves: [&Leaf; 2]) -> Leaf {
    let mut rows: Vec<Row<'_>> = Vec::new();
    for input in shape.lifetime_inputs() {
        for feature in input.features.iter().filter(|feature| feature.function.is_last_k()) {
            let mut latest =
                Latest::new(&shape.layout, input, feature.function, i64::MIN..FOREVER, FOREVER - 1);
            leaves.into_iter().for_each(|leaf| latest.search_leaf(leaf));
            rows.extend(latest.rows());
        }
    }
    // A row can be in several lists.
    rows.sort_unstable_by_key(|row| (row.time(), row.words.as_ptr()));
    rows.dedup_by_key(|row| row.words.as_ptr());
    Leaf::of(&shape.layout, rows.into_iter())
}
