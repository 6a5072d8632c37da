//! What remains of the old events of a key, for windows without a start.
//!
//! Ids are gone, so no further version of these events can be taken. A version that is not settled yet, such as one with a created
//! time in the future, waits as a row until it is. A large fold also has [parts](super::parts), which can be replaced one by one.

use std::ops::Range;

use super::{
    latest::Latest,
    leaf::{Leaf, Version},
    memory::block_bytes,
    parts::FoldParts,
    root::Root,
    row::{FOREVER, Row},
    shape::Shape,
    summary::Summary,
};

/// A part with so many rows ends at the next event time.
const PART_ROWS: usize = 8_192;

/// What remains of some settled rows.
#[derive(Debug)]
pub(super) struct FoldedTotals {
    /// One for each input. Those of inputs whose windows have a start stay empty.
    summaries: Box<[Summary]>,
    /// Those of the summarized rows that are in a list of `last_k`, by their times.
    pub(super) listed: Leaf,
}

/// The rows that were taken out of a tree.
#[derive(Debug)]
pub(super) struct Fold {
    pub(super) totals: FoldedTotals,
    /// The same by ranges of event times. `None` while all rows fit into one part.
    pub(super) parts: Option<Box<FoldParts>>,
    /// How many rows were taken since the last part began.
    rows_of_last_part: usize,
    /// The event time of the last row that was taken.
    last_time: i64,
    /// The rows that were not settled, by their times. The summaries lack them.
    pub(super) waiting: Root,
    /// How many of them were left when they were last looked at.
    left_waiting: usize,
    /// The summaries are right for lookups from this time on.
    pub(super) settled: i64,
}

impl FoldedTotals {
    /// Merges the totals of different rows.
    fn of(shape: &Shape, parts: &[&Self]) -> Self {
        let mut summaries: Box<[Summary]> = shape.inputs.iter().map(|_| Summary::new()).collect();
        for part in parts {
            for ((summary, more), input) in summaries.iter_mut().zip(part.summaries.iter()).zip(&shape.inputs)
            {
                summary.add_child(input, more);
            }
        }
        let leaves: Vec<&Leaf> = parts.iter().map(|part| &part.listed).collect();
        Self { summaries, listed: listed_rows(shape, &leaves) }
    }

    /// The memory outside of `Self`.
    pub(super) fn bytes(&self) -> usize {
        block_bytes(size_of_val(&*self.summaries))
            + self.summaries.iter().map(Summary::bytes).sum::<usize>()
            + self.listed.bytes()
    }

    /// Adds a final row to the summaries.
    fn summarize(&mut self, shape: &Shape, row: Row<'_>) {
        for (summary, input) in self.summaries.iter_mut().zip(&shape.inputs) {
            if input.treatment.is_lifetime && row.has(input.position) {
                summary.keep(input, row, row.time());
            }
        }
    }

    /// Adds final rows to the lists.
    fn list(&mut self, shape: &Shape, candidates: &Leaf) {
        self.listed = listed_rows(shape, &[candidates, &self.listed]);
    }
}

impl Fold {
    pub(super) fn new(shape: &Shape) -> Self {
        Self {
            totals: FoldedTotals::of(shape, &[]),
            parts: None,
            rows_of_last_part: 0,
            last_time: i64::MIN,
            waiting: Root::default(),
            left_waiting: 0,
            settled: i64::MIN,
        }
    }

    /// The memory of a boxed fold.
    pub(super) fn bytes(&self) -> usize {
        let parts = self.parts.as_deref().map_or(0, FoldParts::bytes);
        block_bytes(size_of::<Self>()) + self.totals.bytes() + parts + self.waiting.bytes()
    }

    pub(super) fn summary(&self, input: usize) -> &Summary {
        self.totals.summaries.get(input).expect("invariant: `new` makes one for each input of the shape")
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
            self.count_row(shape, row.time());
            self.add(shape, row, settled_by, &mut candidates);
        });
        if !candidates.is_empty() {
            self.list(shape, &candidates);
        }
        latest
    }

    /// Replaces the part with some event times by the fold of all rows that have these times.
    pub(super) fn replace_part(&mut self, shape: &Shape, times: &Range<i64>, new: Self) {
        let Some(parts) = &mut self.parts else { return };
        // A part is only split when it has doubled. Otherwise each late row would split off another one.
        let new_parts = match new.parts {
            Some(split) if split.count() > 2 => *split,
            _ => FoldParts::new(new.totals),
        };
        parts.replace(times.start, new_parts);
        self.totals = FoldedTotals::of(shape, &parts.totals());
        self.settled = self.settled.max(new.settled);

        // The waiting rows of these times are replaced, too.
        let old = std::mem::take(&mut self.waiting);
        for (rows, kept) in
            [(&old, i64::MIN..times.start), (&new.waiting, times.clone()), (&old, times.end..FOREVER)]
        {
            rows.for_each_row(&shape.layout, &mut |row| {
                if kept.contains(&row.time()) {
                    let end = self.waiting.len(&shape.layout);
                    self.waiting.insert(shape, end, &Version::of(row));
                }
            });
        }
    }

    /// Counts a row that is about to be added, and begins a part if the last one is full. The versions of an event stay in one part.
    fn count_row(&mut self, shape: &Shape, time: i64) {
        if self.rows_of_last_part >= PART_ROWS && time > self.last_time {
            let totals = &self.totals;
            let parts = self
                .parts
                .get_or_insert_with(|| Box::new(FoldParts::new(FoldedTotals::of(shape, &[totals]))));
            parts.push(time, FoldedTotals::of(shape, &[]));
            self.rows_of_last_part = 0;
        }
        self.rows_of_last_part += 1;
        self.last_time = time;
    }

    /// Adds final rows to the lists of the whole fold, and to those of their parts.
    fn list(&mut self, shape: &Shape, candidates: &Leaf) {
        self.totals.list(shape, candidates);
        let Some(parts) = &mut self.parts else { return };
        let rows: Vec<(usize, Row<'_>)> =
            candidates.rows(&shape.layout).map(|row| (parts.position(row.time()), row)).collect();
        for of_part in rows.chunk_by(|one, next| one.0 == next.0) {
            let Some((_, first)) = of_part.first() else { continue };
            let leaf = Leaf::of(&shape.layout, of_part.iter().map(|(_, row)| *row));
            parts.update(first.time(), |totals| totals.list(shape, &leaf));
        }
    }

    /// Adds a row that is not older than any that waits. If it can be in a list, it is appended to `candidates`.
    fn add(&mut self, shape: &Shape, row: Row<'_>, settled_by: i64, candidates: &mut Leaf) {
        let (layout, span) = (&shape.layout, row.span());
        if span.settled() > settled_by {
            let end = self.waiting.len(layout);
            return self.waiting.insert(shape, end, &Version::of(row));
        }
        self.settled = self.settled.max(span.settled());
        if !span.is_final() {
            return;
        }
        self.totals.summarize(shape, row);
        if let Some(parts) = &mut self.parts {
            parts.update(row.time(), |totals| totals.summarize(shape, row));
        }
        if shape.lifetime_inputs().any(|input| input.needs.newest && row.has(input.position)) {
            let end = candidates.len(layout);
            candidates.insert(layout, end, Version::of(row));
        }
    }
}

/// Returns those final rows of some leaves that are in a list without a start. No other one ever will be.
fn listed_rows(shape: &Shape, leaves: &[&Leaf]) -> Leaf {
    let mut rows: Vec<Row<'_>> = Vec::new();
    for input in shape.lifetime_inputs() {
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
