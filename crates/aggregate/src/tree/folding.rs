//! Says which events of a key stay rows of its tree, and which are folded into summaries.

use std::ops::RangeInclusive;

use lineate_types::TimestampUs;

use super::shape::Shape;

/// Events are often late by hours, and one behind the fold has its part read again. So a large key keeps the rows of this long.
const RECENT_US: i64 = 86_400_000_000;

/// How many rows make a key large, and how many its parts have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartSizes {
    /// A key with more rows in its windows is large.
    pub large_key: usize,
    /// The rows of a part within the windows.
    pub part: usize,
    /// The rows of a part that only windows without a start reach.
    pub old_part: usize,
    /// A large key keeps about so many recent rows at most.
    pub recent: usize,
}

/// What trees prepare for at some moment.
#[derive(Debug, Clone)]
pub struct Folding {
    /// Earlier events are in no window that has a start.
    pub windows_from: i64,
    /// Events from this time on stay rows, because a function needs each of them.
    pub singles_from: i64,
    /// Events from this time on stay rows, unless a key has very many of them.
    pub recent_from: i64,
    /// Versions that begin or cease to count after this time are not summarized yet.
    pub settled_by: i64,
    /// Whether the events before `windows_from` were removed from the store, so that no part may keep anything of them.
    pub has_removed_old: bool,
    /// The time of the last lookup that is prepared for.
    pub(super) last_lookup: i64,
    /// Where the bounds of the windows are during these lookups.
    pub(super) bounds: Vec<RangeInclusive<i64>>,
}

impl PartSizes {
    /// The sizes of a server.
    pub const USUAL: Self = Self { large_key: 4_096, part: 256, old_part: 8_192, recent: 131_072 };
    /// Sizes with which a few events have parts, for tests.
    pub const TINY: Self = Self { large_key: 2, part: 2, old_part: 4, recent: 1 };
}

impl Folding {
    /// Keeps trees right for lookups from `answers_from` on. Parts keep their rows if one of the `upcoming` lookups needs them.
    pub fn new(shape: &Shape, answers_from: TimestampUs, upcoming: RangeInclusive<TimestampUs>) -> Self {
        let (first_lookup, last_lookup) = (upcoming.start().0, upcoming.end().0);
        let mut bounds = Vec::with_capacity(2 * shape.windows.len());
        for window in &shape.windows {
            // A long step makes a bound jump over the events between its two places.
            let jumps =
                window.bounds.step.is_some_and(|step| step.0 > last_lookup.saturating_sub(first_lookup));
            for (first, last) in
                window.both_bounds(first_lookup).into_iter().zip(window.both_bounds(last_lookup))
            {
                match jumps {
                    true => bounds.extend([first..=first, last..=last]),
                    false => bounds.push(first..=last),
                }
            }
        }
        let singles_from = answers_from.saturating_sub(shape.horizon_of_singles).0;
        Self {
            windows_from: answers_from.saturating_sub(shape.horizon).0,
            singles_from,
            recent_from: answers_from.0.saturating_sub(RECENT_US).min(singles_from),
            settled_by: answers_from.0,
            has_removed_old: false,
            last_lookup,
            bounds,
        }
    }

    /// Whether a bound passes between the first and the last event time of a part.
    pub(super) fn cuts(&self, first: i64, last: i64) -> bool {
        first < last && self.bounds.iter().any(|bound| first < *bound.end() && *bound.start() <= last)
    }
}
