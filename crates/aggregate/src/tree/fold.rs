//! What remains of the events of a key that are no longer rows of its tree.
//!
//! Ids are gone, so no further version of these events can be taken. A version that is not settled yet, such as one with a created
//! time in the future, waits as a row until it is. A large fold has [parts](super::parts), which can be replaced one by one.

use std::ops::Range;

use super::{
    folding::Folding,
    leaf::{LEAF_ROWS, Leaf, Version},
    memory::block_bytes,
    parts::{FoldPart, FoldParts, Folded, OutdatedPart},
    root::Root,
    row::{FOREVER, Row},
    shape::Shape,
};

/// The rows that were taken out of a tree.
#[derive(Debug)]
pub(super) struct Fold {
    summarized: Summarized,
    /// It has all events before this time.
    pub(super) end: i64,
    /// The rows that were not settled, by their times. The summaries lack them.
    pub(super) waiting: Root,
    /// How many of them were left when they were last looked at.
    left_waiting: usize,
    /// The summaries are right for lookups from this time on.
    pub(super) settled: i64,
}

#[derive(Debug)]
enum Summarized {
    /// A few rows that only windows without a start reach. A late row has the whole key read again.
    Old(FoldPart),
    Parts(Box<FoldParts>),
}

impl Fold {
    pub(super) fn new(shape: &Shape) -> Self {
        Self {
            summarized: Summarized::Old(FoldPart::empty(shape, i64::MIN)),
            end: i64::MIN,
            waiting: Root::default(),
            left_waiting: 0,
            settled: i64::MIN,
        }
    }

    /// The memory of a boxed fold.
    pub(super) fn bytes(&self) -> usize {
        let summarized = match &self.summarized {
            Summarized::Old(part) => part.bytes(),
            Summarized::Parts(parts) => parts.bytes(),
        };
        block_bytes(size_of::<Self>()) + summarized + self.waiting.bytes()
    }

    #[inline]
    pub(super) fn parts(&self) -> Option<&FoldParts> {
        match &self.summarized {
            Summarized::Old(_) => None,
            Summarized::Parts(parts) => Some(parts),
        }
    }

    /// Shows what a window takes of the summarized rows. Its times must not be empty.
    #[inline]
    pub(super) fn visit<'a>(&'a self, times: &Range<i64>, visit: &mut impl FnMut(Folded<'a>)) {
        match &self.summarized {
            Summarized::Old(part) => part.within(times).into_iter().for_each(visit),
            Summarized::Parts(parts) => parts.visit(times, visit),
        }
    }

    /// Notes that the part with an event time lacks a row. Without parts, the tree must be built anew.
    pub(super) fn miss(&mut self, time: i64, visible_at: i64) {
        if let Summarized::Parts(parts) = &mut self.summarized {
            parts.miss(time, visible_at);
        }
    }

    /// Folds all rows of some event times that follow those of the fold. They become one part, or extend the last one if they are old.
    pub(super) fn take(&mut self, shape: &Shape, folding: &Folding, leaves: &[Leaf]) {
        let layout = &shape.layout;
        let Some(last_row) = leaves.last().and_then(|leaf| leaf.rows(layout).next_back()) else { return };
        let (start, is_old) = (self.end, last_row.time() < folding.windows_from);
        self.end = last_row.time() + 1;

        let taken: usize = leaves.iter().map(|leaf| leaf.len(layout)).sum();
        let mut counted = Vec::with_capacity(taken);
        for leaf in leaves {
            counted.extend(leaf.rows(layout).filter(|row| self.admit(shape, folding, *row)));
        }
        let fill = |part: &mut FoldPart| {
            part.add(shape, folding, &counted);
            part.totals.rows += taken as u64;
            if !is_old && part.is_cut(folding) {
                let leaves = counted.chunks(LEAF_ROWS).map(|rows| Leaf::of(layout, rows.iter().copied()));
                part.rows = Some(Box::new(Root::of_leaves(shape, leaves)));
            }
        };

        let has_room = |last: &FoldPart| {
            last.totals.rows == 0 || (is_old && last.totals.rows < shape.sizes.old_part as u64)
        };
        if let Summarized::Old(part) = &mut self.summarized {
            if is_old && has_room(part) {
                return fill(part);
            }
            let first = std::mem::replace(part, FoldPart::empty(shape, start));
            self.summarized = Summarized::Parts(Box::new(FoldParts::new(first)));
        }
        let Summarized::Parts(parts) = &mut self.summarized else { return };
        let last = parts.position(FOREVER);
        if has_room(parts.part(last)) {
            return parts.update(shape, last, fill);
        }
        let mut part = FoldPart::empty(shape, start);
        fill(&mut part);
        parts.push(shape, part);
    }

    /// Summarizes the waiting rows that have settled, and lets the parts drop what lookups no longer need.
    pub(super) fn tidy(&mut self, shape: &Shape, folding: &Folding) {
        // Rows are not looked at again for each one that settles, so that the time stays linear.
        let (layout, waiting) = (&shape.layout, self.waiting.len(&shape.layout));
        if waiting > 2 * self.left_waiting
            || folding.has_removed_old
            || (waiting > 0 && self.waiting.settled(layout) <= folding.settled_by)
        {
            let mut settled = Leaf::default();
            std::mem::take(&mut self.waiting).for_each_row(layout, &mut |row| {
                let is_needed = shape.has_lifetime || row.time() >= folding.windows_from;
                if is_needed && self.admit(shape, folding, row) {
                    settled.push(layout, Version::of(row));
                }
            });
            self.left_waiting = self.waiting.len(layout);
            self.add_settled(shape, folding, &settled.rows(layout).collect::<Vec<_>>());
        }
        if let Summarized::Parts(parts) = &mut self.summarized {
            parts.tidy(shape, folding);
        }
    }

    /// Replaces outdated parts by the fold of all rows that have their times, unless the parts have changed since they were noted.
    pub(super) fn replace_part(&mut self, shape: &Shape, old: &OutdatedPart, new: Self) {
        let Summarized::Parts(parts) = &mut self.summarized else { return };
        let new_parts = match new.summarized {
            Summarized::Old(part) => vec![part],
            Summarized::Parts(parts) => parts.into_parts(),
        };
        if !parts.replace(shape, old, self.end, new_parts) {
            return;
        }
        self.settled = self.settled.max(new.settled);

        // The waiting rows of these times are replaced, too.
        let (times, earlier) = (&old.times, std::mem::take(&mut self.waiting));
        for (rows, kept) in
            [(&earlier, i64::MIN..times.start), (&new.waiting, times.clone()), (&earlier, times.end..FOREVER)]
        {
            rows.for_each_row(&shape.layout, &mut |row| {
                if kept.contains(&row.time()) {
                    self.wait(shape, row);
                }
            });
        }
    }

    /// Returns whether a row is to be summarized. One that is not settled waits instead; it must not be older than any that waits.
    #[inline]
    fn admit(&mut self, shape: &Shape, folding: &Folding, row: Row<'_>) -> bool {
        let span = row.span();
        if span.settled() > folding.settled_by {
            self.wait(shape, row);
            return false;
        }
        self.settled = self.settled.max(span.settled());
        span.is_final()
    }

    fn wait(&mut self, shape: &Shape, row: Row<'_>) {
        let end = self.waiting.len(&shape.layout);
        self.waiting.insert(shape, end, &Version::of(row));
    }

    /// Adds rows that have waited to their parts.
    fn add_settled(&mut self, shape: &Shape, folding: &Folding, mut rows: &[Row<'_>]) {
        let parts = match &mut self.summarized {
            Summarized::Old(part) => return part.add(shape, folding, rows),
            Summarized::Parts(parts) => parts,
        };
        while let Some(first) = rows.first() {
            let position = parts.position(first.time());
            let (of_part, later) =
                rows.split_at(rows.partition_point(|row| parts.position(row.time()) == position));
            parts.update(shape, position, |part| part.add(shape, folding, of_part));
            rows = later;
        }
    }
}
