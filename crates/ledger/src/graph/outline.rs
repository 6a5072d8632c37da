//! The loads, seals and collections that evidence keeps when it leaves out the others.

use super::{Direction, Graph, Slot, visited::Visited};
use crate::record::{Assertion, Kind};

/// The predicates of the assertions that end the use of a record.
const ENDINGS: [&str; 2] = ["withdrawal", Assertion::REMOVAL];
/// The most refreshes and fills that are kept for their ending. One wrong file can end thousands.
const ENDED_COMPUTED_LOADS: usize = 100;
/// The most inputs of training sets that are kept without a special reason. A collection takes about 8 KB of an archive.
const INPUTS_OF_SETS: usize = 1_000;
/// The same for the files of loads.
const FILES_OF_LOADS: usize = 1_000;

/// Decides which records a walk up keeps.
#[derive(Debug, Clone)]
pub(super) struct Outline {
    on_paths: Visited,
    inputs_left: usize,
    files_left: usize,
}

impl Outline {
    /// Whether a walk goes on from a record at some depth to an input that it has not reached yet.
    pub(super) fn admits(
        &mut self,
        graph: &Graph,
        near: Slot,
        depth: u32,
        input: Slot,
        is_inferred: bool,
    ) -> bool {
        if self.on_paths.contains(input) {
            return true;
        }
        match graph.kind_at(near) {
            Some(Kind::Load) if graph.kind_at(input) == Some(Kind::Source) => {
                self.on_paths.contains(near) || take_one(&mut self.files_left)
            }
            _ if !graph.is_rows(input) => true,
            _ if is_inferred => false,
            Some(Kind::Collection | Kind::Load) => depth == 0,
            Some(Kind::Dataset) => take_one(&mut self.inputs_left),
            _ => true,
        }
    }
}

/// Returns false if none is left.
const fn take_one(left: &mut usize) -> bool {
    let has_room = *left > 0;
    *left = left.saturating_sub(1);
    has_room
}

impl Graph {
    /// Finds one shortest path from a record to each ancestor that an auditor must not miss: views, training sets, models, and whatever
    /// was withdrawn or removed within the first `size` entries.
    pub(super) fn outline(&self, start: Slot, size: u64) -> Outline {
        // A breadth-first search. Each node has the place of the node from which it was found.
        let mut found: Vec<(Slot, u32)> = vec![(start, 0)];
        let mut seen = Visited::default();
        let mut kept = Visited::default();
        let mut ended_computed = 0;
        let mut next = 0;
        while let Some(&(slot, _)) = found.get(next as usize) {
            let mut is_notable = self.is_notable(slot, size);
            if is_notable && self.is_computed_from_rows(slot, size) {
                ended_computed += 1;
                is_notable = ended_computed <= ENDED_COMPUTED_LOADS;
            }
            if is_notable {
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
        Outline { on_paths: kept, inputs_left: INPUTS_OF_SETS, files_left: FILES_OF_LOADS }
    }

    fn is_computed_from_rows(&self, slot: Slot, size: u64) -> bool {
        self.is_rows(slot) && self.edges_of(slot, Direction::Up, size).any(|(_, input)| self.is_rows(input))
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
