//! The values of a sliding window with the highest scores: the most frequent ones, or the latest ones.
//!
//! Scores change with each event, but a heap only follows them when a label asks. So an event costs a constant time, and a label a
//! logarithm for each value that has changed and each that it returns.

use std::{
    collections::{BinaryHeap, VecDeque},
    mem,
    ops::Range,
};

use super::accumulators::Accumulator;

const NOT_IN_HEAP: u32 = u32::MAX;
const NUMBER: &str = "invariant: there is room for all numbers of the column";
const PLACE: &str = "invariant: places are those of the heap";
/// So many events of a value keep their memory for the next key.
const KEPT_EVENTS: usize = 64;

/// A score for each value, which is given by its number. As an accumulator, it counts the values.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    values: Vec<Scored>,
    /// The numbers whose scores the heap may not have.
    changed: Vec<u32>,
    /// A binary heap with the greatest first. A value stays in it with the score 0.
    heap: Vec<Leader>,
    /// The greatest entries whose parents were taken, with their places.
    frontier: BinaryHeap<(Leader, usize)>,
    first: Vec<Leader>,
}

/// A value with its score. Of two with equal scores, the one with the lower number is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Leader(u64);

#[derive(Debug, Clone, Copy)]
struct Scored {
    score: u32,
    place: u32,
    is_changed: bool,
}

/// Scores each value by its latest event. It takes the number of the value of an event, and the position of the event.
#[derive(Debug, Default)]
pub(super) struct LatestValues {
    pub(super) leaders: Leaders,
    /// The positions of the events of each value, in ascending order.
    events: Vec<VecDeque<u32>>,
}

/// Finds the latest values if events only enter a window at its end. They are then among the new events and the list of the label before.
#[derive(Debug, Default)]
pub(super) struct LatestOnTime {
    /// For each number, whether the list that is being made has it.
    is_listed: Vec<bool>,
    /// The position of the latest event of each value, with its number. The latest is first.
    list: Vec<(usize, u32)>,
    earlier: Vec<(usize, u32)>,
}

impl Leader {
    #[inline]
    fn new(number: u32, score: u32) -> Self {
        Self(u64::from(score) << u32::BITS | u64::from(!number))
    }

    #[inline]
    pub(super) fn number(self) -> u32 {
        !(self.0 as u32)
    }

    #[inline]
    pub(super) fn score(self) -> u32 {
        (self.0 >> u32::BITS) as u32
    }
}

impl Scored {
    const NONE: Self = Self { score: 0, place: NOT_IN_HEAP, is_changed: false };
}

impl Leaders {
    /// Makes room for some numbers.
    pub(super) fn grow(&mut self, numbers: usize) {
        self.values.resize(numbers.max(self.values.len()), Scored::NONE);
    }

    /// Returns the `k` greatest values that have a score, from the greatest.
    pub(super) fn first(&mut self, k: usize) -> &[Leader] {
        if self.heap.len() <= 2 * (k + self.changed.len()) {
            self.sort();
            let scored = self.heap.iter().take(k).take_while(|leader| leader.score() > 0).count();
            return self.heap.split_at(scored).0;
        }
        while let Some(number) = self.changed.pop() {
            self.follow(number);
        }
        let Self { heap, frontier, first, .. } = self;
        first.clear();
        let candidate = |place: usize| Some((*heap.get(place).filter(|leader| leader.score() > 0)?, place));
        frontier.clear();
        let mut next = candidate(0);
        while let Some((leader, place)) = next {
            first.push(leader);
            if first.len() >= k {
                break;
            }
            frontier.extend([2 * place + 1, 2 * place + 2].into_iter().filter_map(candidate));
            next = frontier.pop();
        }
        first
    }

    #[inline]
    fn score_of(&mut self, number: u32) -> &mut u32 {
        let value = self.values.get_mut(number as usize).expect(NUMBER);
        if !value.is_changed {
            value.is_changed = true;
            self.changed.push(number);
        }
        &mut value.score
    }

    /// Follows all changes by sorting the heap, which is faster if they and the wanted values are most of it.
    fn sort(&mut self) {
        let Self { values, changed, heap, .. } = self;
        for number in changed.drain(..) {
            let value = values.get_mut(number as usize).expect(NUMBER);
            value.is_changed = false;
            let leader = Leader::new(number, value.score);
            match heap.get_mut(value.place as usize) {
                Some(entry) => *entry = leader,
                None => heap.push(leader),
            }
        }
        heap.sort_unstable_by_key(|leader| !leader.0);
        for (place, leader) in heap.iter().enumerate() {
            values.get_mut(leader.number() as usize).expect(NUMBER).place = place as u32;
        }
    }

    /// Moves a value to where its score belongs in the heap.
    fn follow(&mut self, number: u32) {
        let value = self.values.get_mut(number as usize).expect(NUMBER);
        value.is_changed = false;
        let (leader, mut place) = (Leader::new(number, value.score), value.place as usize);
        if value.place == NOT_IN_HEAP {
            place = self.heap.len();
            self.heap.push(leader);
        }
        while let Some(above) = place.checked_sub(1).map(|before| before / 2)
            && let Some(&parent) = self.heap.get(above).filter(|parent| **parent < leader)
        {
            self.put(place, parent);
            place = above;
        }
        loop {
            let left = 2 * place + 1;
            let below = left + usize::from(self.heap.get(left + 1) > self.heap.get(left));
            let Some(&child) = self.heap.get(below).filter(|child| **child > leader) else { break };
            self.put(place, child);
            place = below;
        }
        self.put(place, leader);
    }

    #[inline]
    fn put(&mut self, place: usize, leader: Leader) {
        *self.heap.get_mut(place).expect(PLACE) = leader;
        self.values.get_mut(leader.number() as usize).expect(NUMBER).place = place as u32;
    }

    /// Removes all scores, and shows the numbers that had one.
    fn reset(&mut self, mut visit: impl FnMut(u32)) {
        for number in self.heap.drain(..).map(Leader::number).chain(self.changed.drain(..)) {
            *self.values.get_mut(number as usize).expect(NUMBER) = Scored::NONE;
            visit(number);
        }
    }
}

impl Accumulator for Leaders {
    type Value = u32;

    #[inline]
    fn add(&mut self, number: u32) {
        *self.score_of(number) += 1;
    }

    #[inline]
    fn subtract(&mut self, number: u32) {
        *self.score_of(number) -= 1;
    }

    fn clear(&mut self, _: impl Iterator<Item = u32>) {
        self.reset(|_| ());
    }
}

impl LatestValues {
    /// Makes room for some numbers.
    pub(super) fn grow(&mut self, numbers: usize) {
        self.leaders.grow(numbers);
        self.events.resize_with(numbers.max(self.events.len()), VecDeque::new);
    }
}

impl LatestOnTime {
    /// Makes room for some numbers.
    pub(super) fn grow(&mut self, numbers: usize) {
        self.is_listed.resize(numbers.max(self.is_listed.len()), false);
    }

    /// Calls `answer` with the list of each window, given the number of the value of each event.
    #[inline]
    pub(super) fn slide(
        &mut self,
        k: usize,
        numbers: &[u32],
        windows: &[Range<usize>],
        mut answer: impl FnMut(&[(usize, u32)]),
    ) {
        let (Self { is_listed, list, earlier }, mut seen) = (self, 0);
        list.clear();
        for window in windows {
            mem::swap(list, earlier);
            list.clear();
            let new = window.start.max(seen)..window.end;
            let values =
                numbers.get(new.clone()).expect("invariant: windows only move forward, over these events");
            let stayed = earlier.iter().copied().take_while(|(event, _)| *event >= window.start);
            for (event, number) in new.zip(values.iter().copied()).rev().chain(stayed) {
                if list.len() == k {
                    break;
                }
                if !mem::replace(is_listed.get_mut(number as usize).expect(NUMBER), true) {
                    list.push((event, number));
                }
            }
            for (_, number) in list.iter() {
                *is_listed.get_mut(*number as usize).expect(NUMBER) = false;
            }
            seen = window.end;
            answer(list.as_slice());
        }
    }
}

/// Most events enter as the latest of their value, and leave as the earliest.
impl Accumulator for LatestValues {
    type Value = (u32, u32);

    #[inline]
    fn add(&mut self, (number, event): (u32, u32)) {
        let events = self.events.get_mut(number as usize).expect(NUMBER);
        if events.back() < Some(&event) {
            events.push_back(event);
            *self.leaders.score_of(number) = event + 1;
        } else {
            let place = events.partition_point(|other| *other < event);
            events.insert(place, event);
        }
    }

    #[inline]
    fn subtract(&mut self, (number, event): (u32, u32)) {
        let events = self.events.get_mut(number as usize).expect(NUMBER);
        let place =
            if events.front() == Some(&event) { 0 } else { events.partition_point(|other| *other < event) };
        events.remove(place);
        if place == events.len() {
            *self.leaders.score_of(number) = events.back().map_or(0, |latest| latest + 1);
        }
    }

    fn clear(&mut self, _: impl Iterator<Item = (u32, u32)>) {
        self.leaders.reset(|number| {
            let events = self.events.get_mut(number as usize).expect(NUMBER);
            events.clear();
            events.shrink_to(KEPT_EVENTS);
        });
    }
}
