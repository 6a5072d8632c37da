//! One budget for the memory of all large requests of a process (`docs/design/apis.md#the-memory-of-requests`).
//!
//! A request reserves memory before it allocates it. One request at a time is exempt from the budget, and bound only by the limits of a
//! single request. It never waits, so requests that wait while they hold memory cannot deadlock, and a request that is alone always fits.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use lineate_types::ErrorKind;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{Error, Result};

/// The budget is the memory of the process divided by this. The exempt request, the rows and the allocator need the rest.
const SHARE: u64 = 6;
const LEAST_BUDGET_BYTES: usize = 256 * 1024 * 1024;
/// The memory of a process on a system that does not report it.
const ASSUMED_BYTES: u64 = 8 * 1024 * 1024 * 1024;
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const WAIT_POLL: Duration = Duration::from_millis(10);

static BUDGET: LazyLock<Mutex<Budget>> = LazyLock::new(|| Mutex::new(Budget::of_process()));

tokio::task_local! {
    static CURRENT: RequestMemory;
}

/// The memory that one request has reserved. It is released when the last clone is dropped, so work that can outlive its caller keeps one.
#[derive(Clone, Default)]
pub struct RequestMemory(Arc<Reservation>);

#[derive(Default)]
struct Reservation(Mutex<Reserved>);

#[derive(Debug, Clone, Copy, Default)]
struct Reserved {
    bytes: usize,
    is_exempt: bool,
}

struct Budget {
    limit_bytes: usize,
    used_bytes: usize,
    has_exempt: bool,
}

impl RequestMemory {
    /// A request that reserves no more than this does not touch the budget.
    pub const FREE_BYTES: usize = 1024 * 1024;

    /// The reservation of the enclosing [`Self::scope`], or else a new one.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Makes all steps of some work share this reservation.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    /// Reserves more bytes at once.
    ///
    /// # Errors
    /// Other requests have the memory. The caller may retry.
    pub fn try_reserve(&self, bytes: usize) -> Result<()> {
        if self.0.resize(|before| before.saturating_add(bytes), false) { Ok(()) } else { Err(busy()) }
    }

    /// Reserves more bytes, and waits for them if necessary.
    ///
    /// # Errors
    /// Other requests keep the memory for too long. The caller may retry.
    pub async fn reserve(&self, bytes: usize) -> Result<()> {
        let mut since = None;
        while !self.0.resize(|before| before.saturating_add(bytes), true) {
            if since.get_or_insert_with(Instant::now).elapsed() > WAIT_TIMEOUT {
                return Err(busy());
            }
            sleep(WAIT_POLL).await;
        }
        Ok(())
    }

    /// Releases all but so many bytes.
    pub fn shrink_to(&self, bytes: usize) {
        self.0.resize(|before| before.min(bytes), true);
    }
}

impl Reservation {
    fn resize(&self, resized: impl FnOnce(usize) -> usize, can_wait: bool) -> bool {
        let mut reserved = self.0.lock();
        let bytes = resized(reserved.bytes);
        if bytes.max(reserved.bytes) <= RequestMemory::FREE_BYTES {
            reserved.bytes = bytes;
            return true;
        }
        BUDGET.lock().resize(&mut reserved, bytes, can_wait)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(|_| 0, false);
    }
}

impl Reserved {
    fn counted_bytes(self) -> usize {
        if self.is_exempt { 0 } else { self.bytes.saturating_sub(RequestMemory::FREE_BYTES) }
    }
}

impl Budget {
    fn of_process() -> Self {
        let of_machine = lineate_os::memory().map_or(ASSUMED_BYTES, |memory| memory.limit_bytes);
        let of_process = of_machine.min(lineate_os::memory_ulimit_bytes().unwrap_or(u64::MAX));
        let share = usize::try_from(of_process / SHARE).unwrap_or(usize::MAX);
        Self { limit_bytes: share.max(LEAST_BUDGET_BYTES), used_bytes: 0, has_exempt: false }
    }

    /// Returns false, and changes nothing, if a reservation cannot grow to this size.
    fn resize(&mut self, reserved: &mut Reserved, bytes: usize, can_wait: bool) -> bool {
        // A queue of waiting requests must leave room for those that would be refused.
        let limit = if can_wait { self.limit_bytes / 2 } else { self.limit_bytes };
        let of_others = self.used_bytes - reserved.counted_bytes();
        let is_other_exempt = self.has_exempt && !reserved.is_exempt;
        let room = limit.saturating_sub(of_others).max(reserved.counted_bytes());
        let is_exempt = bytes.saturating_sub(RequestMemory::FREE_BYTES) > room;
        if is_exempt && is_other_exempt {
            return false;
        }
        *reserved = Reserved { bytes, is_exempt };
        self.used_bytes = of_others + reserved.counted_bytes();
        self.has_exempt = is_exempt || is_other_exempt;
        true
    }
}

fn busy() -> Error {
    let why = "other large requests are using the memory of the server; retry later, or send less at a time";
    Error::Query { kind: ErrorKind::Unavailable, why: why.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_request_exceeds_the_budget() {
        const FREE: usize = RequestMemory::FREE_BYTES;
        let mut budget = Budget { limit_bytes: 100, used_bytes: 0, has_exempt: false };
        let [mut huge, mut large, mut late] = [Reserved::default(); 3];
        assert!(budget.resize(&mut huge, FREE + 900, true));
        assert!(!budget.resize(&mut large, FREE + 80, true), "waiting requests get half");
        assert!(budget.resize(&mut large, FREE + 80, false));
        assert!(!budget.resize(&mut late, FREE + 21, false));
        assert!(budget.resize(&mut huge, FREE + 9_000, true), "the exempt request never waits");
        assert!(budget.resize(&mut large, FREE + 70, true), "shrinking never fails");
        assert!(budget.resize(&mut huge, 0, true));
        assert!(budget.resize(&mut late, FREE + 900, true));
        assert!(budget.resize(&mut late, 0, false) && budget.resize(&mut large, 0, false));
        assert_eq!((budget.used_bytes, budget.has_exempt), (0, false));
    }
}
