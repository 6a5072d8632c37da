//! The state in memory, which is read while commands are applied.

use std::{ops::Deref, sync::Arc};

use lineate_state::{meta::Meta, rows::Rows, sessions::Sessions};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// A part of the state behind a lock. Clones share it.
#[derive(Debug, Default)]
pub struct Shared<P>(Arc<RwLock<P>>);

/// A part of the state that is locked for reading.
pub struct ReadGuard<'a, P> {
    part: RwLockReadGuard<'a, P>,
    #[cfg(debug_assertions)]
    _noted: held::Noted,
}

impl<P> Clone for Shared<P> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<P> Shared<P> {
    pub(crate) fn new(part: P) -> Self {
        Self(Arc::new(RwLock::new(part)))
    }

    /// Locks the part for reading. This blocks the apply thread, so keep it short and never hold it across an await.
    ///
    /// A thread must not lock a part again while it holds the first lock: a command that waits for the first one blocks the second one,
    /// which is a deadlock. In debug builds, this panics. A lock in one field of a struct expression is held until all are evaluated.
    pub fn read(&self) -> ReadGuard<'_, P> {
        ReadGuard {
            // First, so that it panics instead of waiting.
            #[cfg(debug_assertions)]
            _noted: held::Noted::new(Arc::as_ptr(&self.0).addr()),
            part: self.0.read(),
        }
    }

    /// Reads the part, unless that would have to wait. The thread may have locked it already.
    pub(crate) fn try_read<T>(&self, read: impl FnOnce(&P) -> T) -> Option<T> {
        self.0.try_read().map(|part| read(&part))
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, P> {
        self.0.write()
    }
}

impl<P> Deref for ReadGuard<'_, P> {
    type Target = P;

    fn deref(&self) -> &P {
        &self.part
    }
}

/// Tracks which parts each thread has locked.
#[cfg(debug_assertions)]
mod held {
    use std::cell::RefCell;

    thread_local! {
        /// The addresses of the locks that this thread holds.
        static LOCKS: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
    }

    /// A lock that this thread holds.
    pub(super) struct Noted(usize);

    impl Noted {
        pub(crate) fn new(lock: usize) -> Self {
            LOCKS.with_borrow_mut(|locks| {
                assert!(!locks.contains(&lock), "this thread has locked the same part of the state already");
                locks.push(lock);
            });
            Self(lock)
        }
    }

    impl Drop for Noted {
        fn drop(&mut self) {
            LOCKS.with_borrow_mut(|locks| locks.retain(|lock| *lock != self.0));
        }
    }
}

/// The state of a store. Lock order: `rows`, then `meta`. `sessions` is never locked together with another part.
#[derive(Clone)]
pub struct State {
    /// Definitions and records.
    pub meta: Shared<Meta>,
    /// Rows.
    pub rows: Shared<Rows>,
    /// Sessions, and the answers to their requests.
    pub(crate) sessions: Shared<Sessions>,
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    fn a_thread_can_read_several_parts_and_each_again_later() {
        let (one, other) = (Shared::new(1), Shared::new(2));
        for _ in 0..2 {
            assert_eq!(*one.read() + *other.read(), 3);
        }
    }

    #[test]
    #[should_panic(expected = "has locked the same part")]
    fn a_thread_that_locks_a_part_twice_panics() {
        let part = Shared::new(1);
        let clone = part.clone();
        let _first = part.read();
        let _second = clone.read();
    }
}
