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
//! - if a window has no start, old rows are not dropped but *folded* into a summary. So are most rows of a large key, in parts.
//!
//! Ids other than one integer are compared by a keyed hash of 64 bits, and only among the rows of one microsecond. `distinct` compares
//! values that are not numbers or times by a keyed hash of 128 bits. The keys are random, but results do not depend on them.

mod batch;
mod builder;
mod distinct;
mod fold;
mod folding;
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
mod totals;
mod value_counts;

use lineate_segment::Rank;
use lineate_types::TimestampUs;

use self::{fold::Fold, leaf::Version, lookup::Lookup, parts::FoldParts, root::Root, row::FOREVER};
use crate::{Error, Result};

pub use batch::EventBatch;
pub use builder::TreeBuilder;
pub use folding::{Folding, PartSizes};
pub use lookup::Value;
pub use parts::OutdatedPart;
pub use shape::Shape;

/// The most rows that one call of [`EventTree::tidy`] folds, apart from those with the time of the last one.
const FOLDED_AT_ONCE: usize = 16_384;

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
        Version::of_event(shape, batch, event).is_some_and(|version| self.add(shape, version))
    }

    /// Offers all rows of another tree. Returns false if this one cannot have them all: the other has folded some, or one is behind a
    /// fold without parts.
    pub fn absorb(&mut self, shape: &Shape, other: &Self) -> bool {
        let mut has_all = other.fold.is_none();
        other.root.for_each_row(&shape.layout, &mut |row| {
            has_all &= self.has_parts() || !self.is_behind_fold(TimestampUs(row.time()));
            self.add(shape, Version::unreplaced(row));
        });
        has_all
    }

    /// Calls `out` once for each aggregate, in no particular order, with its position among those of [`Windows`](crate::Windows) and its
    /// result at `at`. That is exact unless a window begins before the bound of [`Self::expire`].
    ///
    /// # Errors
    /// A list is too large for Arrow, a window has too many groups, or [parts are outdated](Self::outdated_parts).
    pub fn read(&self, shape: &Shape, at: TimestampUs, mut out: impl FnMut(usize, Value)) -> Result<()> {
        let (layout, root, fold) = (&shape.layout, &self.root, self.fold.as_deref());
        if self.parts().is_some_and(|(parts, end)| parts.lack_rows(shape, at.0.min(FOREVER - 1), end)) {
            return Err(Error::OutdatedParts);
        }
        shape.inputs.iter().try_for_each(|input| {
            let lookup = Lookup { layout, input, root, fold, time: at };
            match shape.groups_of(input) {
                Some(by) => lookup.answer_groups(by, &mut out),
                None => lookup.answer(&mut out),
            }
        })
    }

    /// For about how many events [`Self::read`] takes time, because no summary answers for them. This takes logarithmic time.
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
        self.fold.take_if(|fold| fold.end <= before.0);
    }

    /// Drops or folds the rows that lookups no longer need. Returns whether a further call would fold more.
    ///
    /// Reads stay exact from [`Self::answers_from`] on, unless a row was offered [behind a fold](Self::is_behind_fold) without parts.
    pub fn tidy(&mut self, shape: &Shape, folding: &Folding) -> bool {
        if !shape.has_lifetime {
            self.expire(shape, TimestampUs(folding.windows_from));
        }
        if let Some(fold) = &mut self.fold {
            fold.tidy(shape, folding);
        }
        let (layout, due) = (&shape.layout, self.rows_to_fold(shape, folding));
        let last_due = due.min(FOLDED_AT_ONCE).checked_sub(1).and_then(|index| self.root.get(layout, index));
        // Rows that were just written would only wait beside the fold, and then all be summarized in one call.
        let settles_soon = |settled: i64| folding.settled_by < settled && settled <= folding.last_lookup;
        let last_due = last_due.filter(|row| !settles_soon(row.span().settled()));
        let Some(before) = last_due.map(|row| row.time() + 1) else { return false };

        let mut builder = TreeBuilder::extending(shape, folding.clone(), self.fold.take());
        let mut last_time = None;
        self.root.take_before(shape, before, &mut |row| {
            last_time = Some(row.time());
            builder.push_version(Version::unreplaced(row));
        });
        // That takes whole leaves, so it can have left some rows of its last event time.
        while let Some(row) = self.root.get(layout, 0).filter(|row| Some(row.time()) == last_time) {
            builder.push_version(Version::unreplaced(row));
            self.root.shorten(shape, 0, None);
        }

        // Later events can still be taken, however old they are.
        let folded = builder.finish();
        (self.fold, self.oldest) = (folded.fold, self.oldest.max(folded.oldest));
        due > FOLDED_AT_ONCE && last_time.is_some()
    }

    /// Whether a row with an event time may be a version of an event that was folded. The tree cannot take it, and must be built anew
    /// unless it [has parts](Self::has_parts).
    pub fn is_behind_fold(&self, event_time: TimestampUs) -> bool {
        self.fold.is_some() && event_time < self.oldest
    }

    /// Whether the fold is large enough to have parts.
    pub fn has_parts(&self) -> bool {
        self.parts().is_some()
    }

    /// How many rows it has, with those in parts.
    pub fn rows(&self, shape: &Shape) -> u64 {
        self.root.len(&shape.layout) as u64 + self.parts().map_or(0, |(parts, _)| parts.rows_from(i64::MIN))
    }

    /// The parts that must be replaced before the upcoming lookups: they lack late rows, or the bound of a window is in them.
    pub fn outdated_parts(&self, folding: &Folding) -> Vec<OutdatedPart> {
        self.parts().map(|(parts, end)| parts.outdated(folding, end)).unwrap_or_default()
    }

    /// Whether it is quicker to build the tree anew than to replace the parts that lack late rows.
    pub fn is_mostly_outdated(&self) -> bool {
        self.parts().is_some_and(|(parts, _)| parts.are_mostly_outdated())
    }

    /// Replaces outdated parts, unless they have changed since. `folded` must come from [`TreeBuilder::for_part`], with all rows that
    /// had their times when [`Self::outdated_parts`] returned them.
    pub fn replace_part(&mut self, shape: &Shape, part: &OutdatedPart, folded: Self) {
        if let Some(fold) = &mut self.fold {
            fold.replace_part(shape, part, folded.fold.map_or_else(|| Fold::new(shape), |new| *new));
        }
    }

    /// The earliest time of a lookup for which the fold is right.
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
        self.fold.is_none() && self.root.is_empty()
    }

    /// The parts of the fold, and the end of the last one.
    #[inline]
    fn parts(&self) -> Option<(&FoldParts, i64)> {
        let fold = self.fold.as_deref()?;
        Some((fold.parts()?, fold.end))
    }

    #[inline]
    fn add(&mut self, shape: &Shape, version: Version<'_>) -> bool {
        if version.rank.event_time >= self.oldest {
            return self.root.add(shape, version);
        }
        if let Some(fold) = &mut self.fold {
            fold.miss(version.rank.event_time.0, version.span.from);
        }
        false
    }

    /// How many of the first rows are due for the fold: the old ones, and whole parts of a large key.
    fn rows_to_fold(&self, shape: &Shape, folding: &Folding) -> usize {
        let (layout, sizes) = (&shape.layout, shape.sizes);
        let rows_before = |time: i64| self.root.partition_point(layout, time, &|row| row.time() < time);
        let rows = self.root.len(layout);
        let folded = self.parts().map_or(0, |(parts, _)| parts.rows_from(folding.windows_from) as usize);
        if !shape.has_lifetime && rows + folded <= sizes.large_key {
            return 0;
        }

        // Without a window that needs them, old rows only go with a part: they are the expired ones of the first leaf.
        let old = rows_before(folding.windows_from);
        let beyond_recent = rows_before(folding.singles_from).min(rows.saturating_sub(sizes.recent));
        let in_parts = match rows - old + folded > sizes.large_key {
            true => {
                rows_before(folding.recent_from).max(beyond_recent).saturating_sub(old) / sizes.part
                    * sizes.part
            }
            false => 0,
        };
        if in_parts == 0 && !shape.has_lifetime { 0 } else { old + in_parts }
    }
}
