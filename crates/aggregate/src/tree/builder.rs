//! Makes a tree of rows that come in the order of their event times.
//!
//! It writes full leaves and computes each summary once, which is several times faster than offering the rows. Only rows with equal
//! times are fitted in singly. Rows are folded as they come, so a large key never has all of them in memory.

use std::collections::VecDeque;

use lineate_types::TimestampUs;

use super::{
    EventBatch, EventRow, EventTree,
    fold::Fold,
    folding::Folding,
    leaf::{LEAF_ROWS, Leaf, Version},
    root::Root,
    row::Row,
    shape::Shape,
};

/// Builds one tree after the other.
pub struct TreeBuilder<'a> {
    shape: &'a Shape,
    folding: Folding,
    /// Whether all rows are folded, and none stays in the tree.
    folds_all: bool,
    fold: Option<Box<Fold>>,
    /// The leaves that are not folded, with the number of their rows and their memory.
    leaves: VecDeque<Leaf>,
    leaf_rows: usize,
    leaf_bytes: usize,
    /// The rows of the next leaf, and their number.
    open: Leaf,
    open_rows: usize,
    /// The event time of the last row.
    time: i64,
    /// The rows with this time, if there are several.
    tied: Root,
    /// How many rows a window with a start can reach.
    rows_in_windows: usize,
}

impl<'a> TreeBuilder<'a> {
    /// A builder for all events of a key.
    pub fn new(shape: &'a Shape, folding: Folding) -> Self {
        Self {
            shape,
            folding,
            folds_all: false,
            fold: None,
            leaves: VecDeque::new(),
            leaf_rows: 0,
            leaf_bytes: 0,
            open: Leaf::default(),
            open_rows: 0,
            time: i64::MIN,
            tied: Root::default(),
            rows_in_windows: 0,
        }
    }

    /// A builder for the events of an [`OutdatedPart`](super::OutdatedPart), which folds all of them.
    pub fn for_part(shape: &'a Shape, folding: Folding) -> Self {
        Self::extending(shape, folding, None)
    }

    /// A builder that adds all rows to a fold, whose rows they must follow.
    pub(super) fn extending(shape: &'a Shape, folding: Folding, fold: Option<Box<Fold>>) -> Self {
        Self { folds_all: true, fold, ..Self::new(shape, folding) }
    }

    /// Also summarizes the versions that are settled by a later time. The trees then only answer from that time on, at the latest.
    ///
    /// A builder for a part ignores this, so that a lookup which is older than the latest row can use the part.
    pub fn settle_by(&mut self, time: TimestampUs) {
        if !self.folds_all {
            self.folding.settled_by = self.folding.settled_by.max(time.0);
        }
    }

    /// Adds a row. Its event time must not be before that of the last one.
    #[inline]
    pub fn push(&mut self, batch: &EventBatch, event: EventRow) {
        if let Some(version) = Version::of_event(self.shape, batch, event) {
            self.push_version(version);
        }
    }

    /// The memory of the tree so far.
    pub fn bytes(&self) -> usize {
        self.fold.as_deref().map_or(0, Fold::bytes) + self.leaf_bytes + self.tied.bytes()
    }

    /// Returns the tree, and begins the next one.
    pub fn finish(&mut self) -> EventTree {
        self.end_ties();
        self.close_leaf();
        self.fold_due_leaves(true);
        let root = Root::of_leaves(self.shape, self.leaves.drain(..));
        let fold = self.fold.take();
        (self.leaf_rows, self.leaf_bytes, self.rows_in_windows, self.time) = (0, 0, 0, i64::MIN);
        EventTree { root, oldest: TimestampUs(fold.as_ref().map_or(i64::MIN, |fold| fold.end)), fold }
    }

    /// Versions must come in the order of their event times.
    #[inline]
    pub(super) fn push_version(&mut self, version: Version<'_>) {
        let (time, windows_from) = (version.rank.event_time.0, self.folding.windows_from);
        if time < windows_from && !self.shape.has_lifetime {
            return;
        }
        self.rows_in_windows += usize::from(time >= windows_from);
        if time == self.time {
            return self.tie(version);
        }
        if !self.tied.is_empty() {
            self.end_ties();
        }
        // No leaf has both old rows and others, since only these keep the summaries of all inputs.
        if self.open_rows >= self.rows_per_leaf() || (self.time < windows_from && windows_from <= time) {
            self.close_leaf();
            self.fold_due_leaves(false);
        }
        self.open.push(&self.shape.layout, version);
        (self.open_rows, self.time) = (self.open_rows + 1, time);
    }

    /// Fits in a row with the time of the last one.
    fn tie(&mut self, version: Version<'_>) {
        let layout = &self.shape.layout;
        if self.tied.is_empty()
            && let Some(last) = self.open_rows.checked_sub(1).and_then(|last| self.open.get(layout, last))
        {
            self.tied.add(self.shape, Version::unreplaced(last));
            self.open.pop(layout);
            self.open_rows -= 1;
        }
        self.tied.add(self.shape, version);
    }

    /// Moves the tied rows to the leaves. They begin a new one unless they fit, because a part can only end where a time does.
    fn end_ties(&mut self) {
        let (shape, tied) = (self.shape, std::mem::take(&mut self.tied));
        if !tied.is_empty() && self.open_rows + tied.len(&shape.layout) > self.rows_per_leaf() {
            self.close_leaf();
            self.fold_due_leaves(false);
        }
        tied.for_each_row(&shape.layout, &mut |row| {
            if self.open_rows == LEAF_ROWS {
                self.close_leaf();
            }
            self.open.push(&shape.layout, Version::of(row));
            self.open_rows += 1;
        });
    }

    fn rows_per_leaf(&self) -> usize {
        LEAF_ROWS.min(self.shape.sizes.part)
    }

    fn close_leaf(&mut self) {
        if self.open_rows > 0 {
            let leaf = self.open.take_rows(&self.shape.layout);
            self.leaf_rows += std::mem::take(&mut self.open_rows);
            self.leaf_bytes += leaf.bytes();
            self.leaves.push_back(leaf);
        }
    }

    /// Folds the first leaves as far as they are due. No row that is still to come may have the time of a leaf's last row.
    fn fold_due_leaves(&mut self, is_finished: bool) {
        while let count @ 1.. = self.due_leaves(is_finished) {
            let (shape, due): (_, Vec<Leaf>) = (self.shape, self.leaves.drain(..count).collect());
            self.leaf_rows -= due.iter().map(|leaf| leaf.len(&shape.layout)).sum::<usize>();
            self.leaf_bytes -= due.iter().map(Leaf::bytes).sum::<usize>();
            self.fold.get_or_insert_with(|| Box::new(Fold::new(shape))).take(shape, &self.folding, &due);
        }
    }

    /// How many of the first leaves are folded next, as one part.
    fn due_leaves(&self, is_finished: bool) -> usize {
        let (Folding { windows_from, singles_from, recent_from, .. }, sizes) =
            (&self.folding, self.shape.sizes);
        let layout = &self.shape.layout;
        let first_time = |leaf: &Leaf| leaf.rows(layout).next().map_or(i64::MAX, Row::time);
        let old = self.leaves.iter().take_while(|leaf| first_time(leaf) < *windows_from).count();
        if old > 0 || !(self.folds_all || self.rows_in_windows > sizes.large_key) {
            return old;
        }

        // A short rest joins the part before it. Otherwise each late row would split off another part.
        if self.leaf_rows < sizes.part + sizes.part / 2 {
            return if self.folds_all && is_finished { self.leaves.len() } else { 0 };
        }
        let is_due = |time: i64, later_rows: usize| {
            self.folds_all || time < if later_rows >= sizes.recent { *singles_from } else { *recent_from }
        };
        let (mut count, mut rows, mut last_time) = (0, 0, i64::MIN);
        for leaf in &self.leaves {
            if rows >= sizes.part && first_time(leaf) > last_time {
                break;
            }
            (count, rows) = (count + 1, rows + leaf.len(layout));
            last_time = leaf.rows(layout).next_back().map_or(last_time, Row::time);
            if !is_due(last_time, self.leaf_rows - rows) {
                return 0;
            }
        }
        count
    }
}
