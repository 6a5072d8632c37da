//! The lock of a table. A thread that has to wait sleeps at once, and gets the lock before the writer gets it again.
//!
//! The locks of `parking_lot` yield the processor several times before they sleep. If all processors are busy, each yield costs a lookup a
//! time slice, although the writer needs the table only for microseconds. Those of the standard library do not yield.
//! But they let a writer in again before the readers that it woke can run, so waiting threads hold a turnstile.
//!
//! Deliberately absent: poisoning, as in `parking_lot`.

use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// A value with many readers or one writer.
pub(super) struct TableLock<T> {
    value: RwLock<T>,
    /// Held while a thread waits for the value. Every writer passes it.
    turnstile: Mutex<()>,
}

impl<T> TableLock<T> {
    pub(super) fn new(value: T) -> Self {
        Self { value: RwLock::new(value), turnstile: Mutex::new(()) }
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, T> {
        if let Ok(value) = self.value.try_read() {
            return value;
        }
        let _turn = self.turn();
        self.value.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, T> {
        let _turn = self.turn();
        self.value.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn turn(&self) -> MutexGuard<'_, ()> {
        self.turnstile.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_waiting_reader_goes_before_the_next_write() {
        let lock = TableLock::new(1_u32);
        thread::scope(|scope| {
            let writing = lock.write();
            let reader = scope.spawn(|| *lock.read());
            while lock.turnstile.try_lock().is_ok() {
                thread::yield_now();
            }
            drop(writing);
            *lock.write() = 2;
            assert_eq!(reader.join().expect("reads"), 1);
        });
        assert_eq!(*lock.read(), 2);
    }
}
