//! Shares the slots for heavy work among projects.
//!
//! There are a quarter more slots than the limit, and a project gets another one only while it has less than four times the free ones. These
//! are the dynamic thresholds of shared packet buffers (Choudhury and Hahne, 1998). It follows that:
//! - one project can have as many slots as the limit, and never all;
//! - while fewer slots than the limit are taken, every request gets one;
//! - a project without a slot gets any that is free, and projects that keep asking end up with about equally many.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use lineate_types::Name;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The limit divided by this is the number of further slots.
const SPARE_DIVISOR: usize = 4;

/// The slots for one kind of work. Work that belongs to no project counts as that of one more project. Clones share the slots.
#[derive(Clone)]
pub struct Slots(Arc<Mutex<SlotCounts>>);

/// The permission to do some work. Dropping it frees the slot.
pub struct Slot {
    slots: Slots,
    project: Option<Name>,
}

struct SlotCounts {
    limit: usize,
    spare: usize,
    free: usize,
    /// Only projects that have a slot.
    taken: BTreeMap<Option<Name>, usize>,
    /// In the order of arrival. Each is a request in flight, and those are limited. None of them may have a free slot.
    waiting: VecDeque<(Option<Name>, oneshot::Sender<Slot>)>,
}

impl Slots {
    /// Slots of which one project can have `limit`, which must be positive.
    pub fn new(limit: usize) -> Self {
        let spare = limit.div_ceil(SPARE_DIVISOR);
        let (taken, waiting) = (BTreeMap::new(), VecDeque::new());
        Self(Arc::new(Mutex::new(SlotCounts { limit, spare, free: limit + spare, taken, waiting })))
    }

    /// Returns `None` if there is no slot for the project.
    pub fn try_acquire(&self, project: Option<Name>) -> Option<Slot> {
        let is_taken = self.0.lock().take(&project);
        is_taken.then(|| Slot { slots: self.clone(), project })
    }

    /// Waits for a slot. The project with the fewest slots goes first, and within it the oldest request.
    pub async fn acquire(&self, project: Option<Name>) -> Slot {
        let (caller, slot) = oneshot::channel();
        self.change(|counts| counts.waiting.push_back((project, caller)));
        slot.await.expect("invariant: a caller that still waits only leaves the queue with a slot")
    }

    /// Changes the counts, and hands out the slots that waiting requests may have then.
    fn change(&self, change: impl FnOnce(&mut SlotCounts)) {
        let mut counts = self.0.lock();
        change(&mut counts);
        counts.waiting.retain(|(_, caller)| !caller.is_closed());
        let admitted: Vec<_> = std::iter::from_fn(|| counts.admit()).collect();
        // If a caller has just gone, its slot is freed here, which needs the lock.
        drop(counts);
        for (project, caller) in admitted {
            drop(caller.send(Slot { slots: self.clone(), project }));
        }
    }
}

impl SlotCounts {
    fn taken_by(&self, project: &Option<Name>) -> usize {
        self.taken.get(project).copied().unwrap_or(0)
    }

    /// Gives a project a slot, if it may have another one.
    fn take(&mut self, project: &Option<Name>) -> bool {
        let may_take = self.taken_by(project) * self.spare < self.limit * self.free;
        if may_take {
            self.free -= 1;
            *self.taken.entry(project.clone()).or_default() += 1;
        }
        may_take
    }

    fn admit(&mut self) -> Option<(Option<Name>, oneshot::Sender<Slot>)> {
        let waiting = self.waiting.iter().map(|(project, _)| project).enumerate();
        let (place, project) = waiting.min_by_key(|(_, project)| self.taken_by(project))?;
        let project = project.clone();
        if self.take(&project) { self.waiting.remove(place) } else { None }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.change(|counts| {
            counts.free += 1;
            match counts.taken.get_mut(&self.project) {
                Some(taken) if *taken > 1 => *taken -= 1,
                _ => _ = counts.taken.remove(&self.project),
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn project(name: &str) -> Option<Name> {
        Name::new(name).ok()
    }

    fn take_all(slots: &Slots, name: &str) -> Vec<Slot> {
        std::iter::from_fn(|| slots.try_acquire(project(name))).collect()
    }

    #[test]
    fn one_project_gets_the_limit_and_leaves_slots_for_another() {
        for (limit, left) in [(1, 1), (2, 1), (8, 2), (16, 4), (64, 13)] {
            let slots = Slots::new(limit);
            let (first, second) = (take_all(&slots, "a"), take_all(&slots, "b"));
            assert_eq!((first.len(), second.len()), (limit, left));
            drop((first, second));
            assert_eq!(take_all(&slots, "b").len(), limit, "all were freed");
        }
    }

    #[test]
    fn projects_that_keep_asking_get_about_equally_many() {
        let slots = Slots::new(8);
        let (mut first, mut second) = (take_all(&slots, "a"), take_all(&slots, "b"));
        for _ in 0..8 {
            first.pop();
            first.extend(take_all(&slots, "a"));
            second.extend(take_all(&slots, "b"));
        }
        assert_eq!((first.len(), second.len()), (5, 4));
    }

    #[test]
    fn the_project_with_fewer_slots_goes_first_and_none_waits_for_ever() {
        let slots = Slots::new(1);
        let (first, second) = (take_all(&slots, "a"), take_all(&slots, "b"));
        let [mut gone, mut again, mut new] = ["d", "a", "c"].map(|name| slots.acquire(project(name)).boxed());
        assert!([&mut gone, &mut again, &mut new].into_iter().all(|asked| asked.now_or_never().is_none()));
        drop(gone);
        drop(second);
        let third = new.now_or_never().expect("its project has no slot");
        assert!((&mut again).now_or_never().is_none());
        drop(first);
        assert!(again.now_or_never().is_some());
        drop(third);
    }
}
