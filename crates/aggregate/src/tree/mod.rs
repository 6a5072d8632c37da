//! The events of one key in memory, for lookups.
//!
//! Rows are in a B-tree, ordered by event time, id and rank. Each version counts during a *span* of lookup times. Each node summarizes
//! the *final* versions below it, which nothing replaces, and knows when it is *settled*: the last time at which a span below it begins
//! or ends. A lookup uses a summary if it is settled, and descends otherwise. This one rule covers corrections, rows in the future and
//! read points that lag.
//!
//! Invariants:
//! - among the versions of an event, one of higher rank begins to count later, and ends the span of the one before it. Versions that could
//!   never count are not kept. So the rows do not depend on the order of offers;
//! - a lookup takes time that is logarithmic in the number of events, for each row that is not settled at its time. Functions
//!   that count each value also take time for each of them, and other functions with `by` for each event;
//! - if a window has no start, old rows are not dropped but *folded* into a summary.
//!
//! Ids other than one integer are compared by a keyed hash of 64 bits, and only among the rows of one microsecond. `distinct` compares
//! values that are not numbers or times by a keyed hash of 128 bits. The keys are random, but results do not depend on them.

mod batch;
mod distinct;
mod fold;
mod histogram;
mod latest;
mod leaf;
mod lookup;
mod memory;
mod multiset;
mod node;
mod parts;
mod root;
mod row;
mod shape;
mod summary;
mod value_counts;

use std::cmp::Ordering;

use lineate_segment::Rank;
use lineate_types::TimestampUs;

use self::{
    fold::Fold,
    leaf::Version,
    lookup::Lookup,
    parts::FoldParts,
    root::Root,
    row::{FOREVER, Row, Span},
};
use crate::Result;
use crate::event_rank;

pub use batch::EventBatch;
pub use lookup::Value;
#[doc(hidden)]
pub use parts::OutdatedPart;
pub use shape::Shape;

/// The events of one key. An empty tree allocates nothing.
#[derive(Debug)]
pub struct EventTree {
    root: Root,
    /// Events before this time have expired, or may be in the fold.
    oldest: TimestampUs,
    fold: Option<Box<Fold>>,
}

/// A row of an [`EventBatch`].
#[derive(Debug, Clone, Copy)]
pub struct EventRow {
    /// Its position in the batch.
    pub row: usize,
    /// Its rank.
    pub rank: Rank,
    /// When it becomes visible to lookups.
    pub visible_at: TimestampUs,
    /// Whether it is a tombstone.
    pub deleted: bool,
}

impl Default for EventTree {
    fn default() -> Self {
        Self { root: Root::default(), oldest: TimestampUs::MIN, fold: None }
    }
}

impl EventTree {
    /// Adds a row. Rows can come in any order, and more than once.
    ///
    /// Returns false if nothing changed: the row is known, has expired, is behind the fold, cannot affect any lookup, or is not in the
    /// batch. A row behind a fold that has parts outdates its part.
    pub fn offer(&mut self, shape: &Shape, batch: &EventBatch, event: EventRow) -> bool {
        let (rank, deleted) = (event_rank(event.rank), event.deleted);
        let Some(row) = batch.row(event.row) else { return false };
        let from = event.visible_at.0.max(rank.event_time.0.saturating_add(1));
        if rank.event_time < self.oldest
            && let Some(fold) = &mut self.fold
            && let Some(parts) = &mut fold.parts
        {
            parts.miss(rank.event_time.0, from);
        }
        let has_values = || !deleted && shape.inputs.iter().any(|input| row.has(input.position));
        if rank.event_time < self.oldest
            || from == FOREVER
            || (row.id(&shape.layout).is_none() && !has_values())
        {
            return false;
        }
        let mut version = Version { row, rank, span: Span { from, until: FOREVER }, deleted };
        let end = self.root.end_before(&shape.layout, rank.event_time.0);
        let Some(index) = end.or_else(|| self.fit_in(shape, &mut version)) else { return false };
        self.root.insert(shape, index, &version);
        true
    }

    /// Calls `out` once for each aggregate, in no particular order, with its position among those of [`Windows`](crate::Windows) and its
    /// result at `at`. That is exact unless a window begins before the bound of [`Self::expire`].
    ///
    /// # Errors
    /// A list is too large for Arrow, or a window has too many groups.
    pub fn read(&self, shape: &Shape, at: TimestampUs, mut out: impl FnMut(usize, Value)) -> Result<()> {
        let (layout, root) = (&shape.layout, &self.root);
        shape.inputs.iter().try_for_each(|input| {
            let fold = self.fold.as_deref().filter(|_| input.treatment.is_lifetime);
            let lookup = Lookup { layout, input, root, fold, time: at };
            match shape.groups_of(input) {
                Some(by) => lookup.answer_groups(by, &mut out),
                None => lookup.answer(&mut out),
            }
        })
    }

    /// For about how many events [`Self::read`] takes time, because no summary answers for them. This takes logarithmic time.
    #[doc(hidden)]
    pub fn uncounted_events(&self, shape: &Shape, at: TimestampUs) -> u64 {
        let (layout, root) = (&shape.layout, &self.root);
        if matches!(root, Root::Small(_)) {
            return 0;
        }
        let inputs = shape
            .inputs
            .iter()
            .filter(|input| input.needs.counted_values > 0 || input.treatment.grouping.is_some());
        inputs
            .map(|input| {
                Lookup { layout, input, root, fold: None, time: at }.uncounted_events(shape.groups_of(input))
            })
            .sum()
    }

    /// Drops the events whose time is before `before`, and ignores such events from now on. Some may stay while their leaf also has
    /// newer events.
    pub fn expire(&mut self, shape: &Shape, before: TimestampUs) {
        self.oldest = self.oldest.max(before);
        self.root.expire(shape, before.0);
    }

    /// Like [`Self::expire`], but windows without a start keep the events as a summary. Versions that begin or cease to count after
    /// `settled_by` stay as rows.
    ///
    /// Reads stay exact from [`Self::answers_from`] on, if no window starts or ends before `before`, and no row was offered
    /// [behind the fold](Self::is_behind_fold).
    #[doc(hidden)]
    pub fn fold(&mut self, shape: &Shape, before: TimestampUs, settled_by: TimestampUs) {
        if self.fold.is_none() && self.root.get(&shape.layout, 0).is_none_or(|row| row.time() >= before.0) {
            return;
        }
        let fold = self.fold.get_or_insert_with(|| Box::new(Fold::new(shape)));
        if let Some(latest) = fold.take_from(shape, &mut self.root, before.0, settled_by.0) {
            // Later events can still be taken, however old they are.
            self.oldest = self.oldest.max(TimestampUs(latest + 1));
        }
    }

    /// Whether a row with an event time may be a version of an event that was folded. The tree cannot take it, and must be built anew
    /// unless it [has parts](Self::has_parts).
    #[doc(hidden)]
    pub fn is_behind_fold(&self, event_time: TimestampUs) -> bool {
        self.fold.is_some() && event_time < self.oldest
    }

    /// Whether the fold is large enough to have parts. Internal.
    #[doc(hidden)]
    pub fn has_parts(&self) -> bool {
        self.parts().is_some()
    }

    /// Whether a part lacks a row that a lookup at a time sees. Internal.
    #[doc(hidden)]
    #[inline]
    pub fn is_outdated(&self, at: TimestampUs) -> bool {
        self.parts().is_some_and(|parts| parts.outdated_from <= at.0)
    }

    /// The parts that must be replaced before a lookup at a time. Internal.
    #[doc(hidden)]
    pub fn outdated_parts(&self, at: TimestampUs) -> Vec<OutdatedPart> {
        self.parts().map(|parts| parts.outdated(at.0, self.oldest.0)).unwrap_or_default()
    }

    /// Whether a part is still as [`Self::outdated_parts`] returned it. Internal.
    #[doc(hidden)]
    pub fn awaits(&self, part: &OutdatedPart) -> bool {
        self.parts().is_some_and(|parts| parts.is_unchanged(part, self.oldest.0))
    }

    /// Replaces a part that the tree [awaits](Self::awaits). `folded` must have folded exactly the rows with its times. Internal.
    #[doc(hidden)]
    pub fn replace_part(&mut self, shape: &Shape, part: &OutdatedPart, folded: Self) {
        if !self.awaits(part) {
            return;
        }
        let Some(fold) = &mut self.fold else { return };
        fold.replace_part(shape, &part.times, folded.fold.map_or_else(|| Fold::new(shape), |new| *new));
        // Folding takes whole leaves, so it can have left some rows of its last event time. The new part has them.
        while self.root.get(&shape.layout, 0).is_some_and(|row| row.time() < part.times.end) {
            self.root.shorten(shape, 0, None);
        }
    }

    /// The earliest time of a lookup for which the fold is right.
    #[doc(hidden)]
    #[inline]
    pub fn answers_from(&self) -> TimestampUs {
        self.fold.as_ref().map_or(TimestampUs::MIN, |fold| TimestampUs(fold.settled))
    }

    /// The memory outside of `Self`, as the allocator rounds it. The time that this takes does not depend on the number of events.
    pub fn bytes(&self) -> usize {
        self.root.bytes() + self.fold.as_deref().map_or(0, Fold::bytes)
    }

    /// Whether there are no rows, and none were folded.
    pub fn is_empty(&self) -> bool {
        self.fold.is_none() && matches!(&self.root, Root::Small(leaf) if leaf.is_empty())
    }

    #[inline]
    fn parts(&self) -> Option<&FoldParts> {
        self.fold.as_ref()?.parts.as_deref()
    }

    /// Fits a version between the other versions of its event, and returns its index. `None` if it is known, or would never count.
    fn fit_in(&mut self, shape: &Shape, version: &mut Version<'_>) -> Option<usize> {
        let (layout, rank, from) = (&shape.layout, version.rank, version.span.from);
        let (time, id) = (rank.event_time.0, version.row.id(layout));
        let order = |row: Row<'_>| {
            row.time().cmp(&time).then_with(|| row.id(layout).cmp(&id)).then_with(|| row.rank().cmp(&rank))
        };
        let is_same_event = |row: &Row<'_>| row.time() == time && id.is_some() && row.id(layout) == id;
        let mut index = self.root.partition_point(layout, time, &|row| order(row) == Ordering::Less);

        if let Some(next) = self.root.get(layout, index) {
            if is_same_event(&next) {
                version.span.until = next.span().from;
            }
            if order(next) == Ordering::Equal || version.span.until <= from {
                return None;
            }
        }
        while let Some(previous) = index.checked_sub(1)
            && let Some(span) = self.root.get(layout, previous).filter(is_same_event).map(Row::span)
        {
            if span.from < from {
                self.root.shorten(shape, previous, Some(Span { until: from, ..span }));
                break;
            }
            self.root.shorten(shape, previous, None);
            index = previous;
        }
        Some(index)
    }
}
