//! The members of collections that evidence keeps when it leaves out the others.

use super::{Direction, Graph, Slot, visited::Visited};
use crate::record::{Assertion, Kind};

/// The predicates of the assertions that end the use of a record.
const ENDINGS: [&str; 2] = ["withdrawal", Assertion::REMOVAL];

impl Graph {
    /// Returns one shortest path from a record to each ancestor that an auditor must not miss: views, training sets, models, and whatever
    /// was withdrawn or removed within the first `size` entries.
    pub(super) fn outline(&self, start: Slot, size: u64) -> Visited {
        // A breadth-first search. Each node has the place of the node from which it was found.
        let mut found: Vec<(Slot, u32)> = vec![(start, 0)];
        let mut seen = Visited::default();
        let mut kept = Visited::default();
        let mut next = 0;
        while let Some(&(slot, _)) = found.get(next as usize) {
            if self.is_notable(slot, size) {
                // Goes back to the start, or to a path that is kept already.
                let mut place = next;
                while let Some(&(step, before)) = found.get(place as usize)
                    && !kept.contains(step)
                {
                    kept.insert(step);
                    place = before;
                }
            }
            for (role, input) in self.edges_of(slot, Direction::Up, size) {
                if role.is_ancestry() && !seen.contains(input) {
                    seen.insert(input);
                    found.push((input, next));
                }
            }
            next += 1;
        }
        kept
    }

    fn is_notable(&self, slot: Slot, size: u64) -> bool {
        let is_ending = |assertion: &Slot| {
            let predicate = self.details.get(self.at_slot(*assertion).detail);
            self.is_within(*assertion, size)
                && predicate.is_some_and(|predicate| ENDINGS.contains(&predicate))
        };
        matches!(self.kind_at(slot), Some(Kind::View | Kind::Dataset | Kind::Model))
            || self.assertions.get(&slot).is_some_and(|about| about.iter().any(is_ending))
    }
}
