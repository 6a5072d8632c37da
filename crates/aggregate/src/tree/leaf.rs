//! A few rows in one block of memory.

use lineate_segment::Rank;

use super::{
    EventBatch, EventRow,
    memory::{make_room, vector_bytes},
    row::{FOREVER, Layout, Overflow, Row, RowMut, Span},
    shape::Shape,
};
use crate::event_rank;

/// The maximum number of rows in a leaf of a tree.
pub(super) const LEAF_ROWS: usize = 64;

/// Rows in the order of the tree.
#[derive(Debug, Default)]
pub(super) struct Leaf {
    words: Vec<u64>,
    overflow: Option<Box<Overflow>>,
}

/// A row on its way into a leaf.
#[derive(Clone, Copy)]
pub(super) struct Version<'a> {
    /// The id and the values.
    pub(super) row: Row<'a>,
    pub(super) rank: Rank,
    pub(super) span: Span,
    /// If set, the values of `row` are ignored.
    pub(super) deleted: bool,
}

impl<'a> Version<'a> {
    /// A row of a leaf.
    pub(super) fn of(row: Row<'a>) -> Self {
        Self { row, rank: row.rank(), span: row.span(), deleted: false }
    }

    /// A row of a leaf, as it was before later versions ended its span.
    pub(super) fn unreplaced(row: Row<'a>) -> Self {
        Self { span: Span { until: FOREVER, ..row.span() }, ..Self::of(row) }
    }

    /// A row of a batch. `None` if it cannot affect any lookup, or is not in the batch.
    #[inline]
    pub(super) fn of_event(shape: &Shape, batch: &'a EventBatch, event: EventRow) -> Option<Self> {
        let (row, rank, deleted) = (batch.row(event.row)?, event_rank(event.rank), event.deleted);
        let from = event.visible_at.0.max(rank.event_time.0.saturating_add(1));
        let has_values = || !deleted && shape.inputs.iter().any(|input| row.has(input.position));
        let has_effect = from != FOREVER && (row.id(&shape.layout).is_some() || has_values());
        has_effect.then_some(Self { row, rank, span: Span { from, until: FOREVER }, deleted })
    }
}

impl Leaf {
    /// Copies rows of other leaves. This leaves behind what removed rows had in the overflow.
    pub(super) fn of<'a>(layout: &Layout, rows: impl Iterator<Item = Row<'a>>) -> Self {
        let mut leaf = Self::default();
        make_room(&mut leaf.words, rows.size_hint().0 * layout.width);
        rows.for_each(|row| leaf.push(layout, Version::of(row)));
        leaf
    }

    pub(super) fn len(&self, layout: &Layout) -> usize {
        self.words.len() / layout.width
    }

    pub(super) fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        vector_bytes(&self.words) + self.overflow.as_ref().map_or(0, |overflow| overflow.bytes())
    }

    #[inline]
    pub(super) fn rows(&self, layout: &Layout) -> impl DoubleEndedIterator<Item = Row<'_>> + use<'_> {
        let overflow = self.overflow.as_deref();
        self.words.chunks_exact(layout.width).map(move |words| Row { words, overflow })
    }

    #[inline]
    pub(super) fn get(&self, layout: &Layout, index: usize) -> Option<Row<'_>> {
        let words = self.words.get(index * layout.width..)?.get(..layout.width)?;
        Some(Row { words, overflow: self.overflow.as_deref() })
    }

    /// The number of rows at the start for which `is_before` holds.
    pub(super) fn partition_point(&self, layout: &Layout, is_before: &impl Fn(Row<'_>) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len(layout));
        while low < high {
            let middle = low.midpoint(high);
            match self.get(layout, middle).is_some_and(is_before) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    /// Adds a version after all rows.
    #[inline]
    pub(super) fn push(&mut self, layout: &Layout, version: Version<'_>) {
        let start = self.words.len();
        make_room(&mut self.words, layout.width);
        self.words.extend_from_slice(version.row.words);
        let mut row = RowMut { words: self.words.split_at_mut(start).1, overflow: &mut self.overflow };
        match version.deleted {
            true => row.clear_values(layout),
            false => row.adopt(layout, version.row),
        }
        row.set_times(layout, version.rank, version.span);
    }

    /// Inserts a version before the row at `index`.
    pub(super) fn insert(&mut self, layout: &Layout, index: usize, version: Version<'_>) {
        self.push(layout, version);
        self.words.split_at_mut(index * layout.width).1.rotate_right(layout.width);
    }

    /// Removes the last row. What it has in the overflow stays until [`Self::take_rows`].
    pub(super) fn pop(&mut self, layout: &Layout) {
        self.words.truncate(self.words.len().saturating_sub(layout.width));
    }

    /// Moves the rows into the smallest leaf that holds them, and keeps the memory for the next ones.
    pub(super) fn take_rows(&mut self, layout: &Layout) -> Self {
        let mut taken = Self::default();
        match self.overflow {
            Some(_) => taken = Self::of(layout, self.rows(layout)),
            None => {
                make_room(&mut taken.words, self.words.len());
                taken.words.extend_from_slice(&self.words);
            }
        }
        self.words.clear();
        self.overflow = None;
        taken
    }

    /// Changes when a version counts, or removes it if there is no such time.
    pub(super) fn set_span(&mut self, layout: &Layout, index: usize, span: Option<Span>) {
        match span.zip(self.get(layout, index).map(Row::rank)) {
            Some((span, rank)) => self.row_mut(layout, index).set_times(layout, rank, span),
            None => {
                *self =
                    Self::of(layout, self.rows(layout).take(index).chain(self.rows(layout).skip(index + 1)))
            }
        }
    }

    /// Removes and returns the rows from `index` on.
    pub(super) fn split_off(&mut self, layout: &Layout, index: usize) -> Self {
        let right = Self::of(layout, self.rows(layout).skip(index));
        if !right.is_empty() {
            *self = Self::of(layout, self.rows(layout).take(index));
        }
        right
    }

    fn row_mut(&mut self, layout: &Layout, index: usize) -> RowMut<'_> {
        let words = self.words.get_mut(index * layout.width..(index + 1) * layout.width);
        RowMut {
            words: words.expect("invariant: callers pass the index of a row"),
            overflow: &mut self.overflow,
        }
    }
}
