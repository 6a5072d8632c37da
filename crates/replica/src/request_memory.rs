//! One budget for the memory of all large requests of a process (`docs/design/apis.md#the-memory-of-requests`).
//!
//! A request reserves memory before it allocates it. One request at a time is exempt from the budget, and bound only by the limits of a
//! single request. It never waits, so requests that wait while they hold memory cannot deadlock, and a request that is alone fits
//! unless it needs more than the whole process has.
//! A message that is arriving neither waits nor becomes exempt, because its sender decides how long it takes.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use lineate_types::{ErrorKind, limits};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{Error, Result, memory_limit::MemoryLimit};

/// The budget is the memory of the process divided by this. The exempt request, the rows and the allocator need the rest.
const SHARE: usize = 6;
const LEAST_BUDGET_BYTES: usize = 256 * 1024 * 1024;
/// Messages above this size leave a part of the budget to smaller ones, such as the chunks of uploads.
const LARGE_MESSAGE_BYTES: usize = 2 * limits::CHUNK_BYTES;
/// That part is the budget divided by this.
const SHARE_OF_SMALLER: usize = 8;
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
struct Reservation {
    reserved: Mutex<Reserved>,
    /// For a message that is arriving, or its rows on their way to the log. All of them count, because thousands of streams can be open.
    message_bytes: AtomicUsize,
}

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

    /// Counts rows that are in memory already, even beyond the budget. Then further messages are refused until they are written.
    pub fn in_use(bytes: usize) -> Self {
        BUDGET.lock().used_bytes += bytes;
        Self(Arc::new(Reservation { reserved: Mutex::default(), message_bytes: bytes.into() }))
    }

    /// Makes all steps of some work share this reservation.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    /// Reserves more bytes at once.
    ///
    /// # Errors
    /// Other requests have the memory. The caller may retry, unless the request needs more than the process has.
    pub fn try_reserve(&self, bytes: usize) -> Result<()> {
        self.0.check_fits(bytes)?;
        if self.0.resize(|before| before.saturating_add(bytes), false) { Ok(()) } else { Err(busy()) }
    }

    /// Reserves more bytes, and waits for them if necessary.
    ///
    /// # Errors
    /// Other requests keep the memory for too long. The caller may retry, unless the request needs more than the process has.
    pub async fn reserve(&self, bytes: usize) -> Result<()> {
        self.0.check_fits(bytes)?;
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

    /// Reserves so many bytes in all for a message of gRPC that is arriving, and announces `length` bytes.
    ///
    /// # Errors
    /// Other requests have the memory. The caller may retry.
    pub fn grow_message(&self, bytes: usize, length: usize) -> Result<()> {
        let mut budget = BUDGET.lock();
        let more = bytes.saturating_sub(self.0.message_bytes.load(Ordering::Relaxed));
        if more > 0 && !budget.add_to_message(more, length) {
            return Err(busy());
        }
        self.0.message_bytes.fetch_add(more, Ordering::Relaxed);
        Ok(())
    }

    /// Releases what [`Self::grow_message`] has reserved.
    pub fn release_message(&self) {
        self.0.release_message();
    }

    /// Whether more than half of the budget is used.
    pub fn is_scarce() -> bool {
        let budget = BUDGET.lock();
        budget.used_bytes > budget.limit_bytes / 2
    }

    /// The budget of all requests.
    pub fn budget_bytes() -> usize {
        BUDGET.lock().limit_bytes
    }
}

impl Reservation {
    fn check_fits(&self, more_bytes: usize) -> Result<()> {
        let (bytes, limit) =
            (self.reserved.lock().bytes.saturating_add(more_bytes), MemoryLimit::get().bytes());
        if bytes <= limit {
            return Ok(());
        }
        let why = format!(
            "this request may need {} MiB of memory, but the server has {} MiB; send less at a time, or give the server more memory",
            bytes >> 20,
            limit >> 20
        );
        Err(Error::Query { kind: ErrorKind::Invalid, why })
    }

    fn resize(&self, resized: impl FnOnce(usize) -> usize, can_wait: bool) -> bool {
        let mut reserved = self.reserved.lock();
        let bytes = resized(reserved.bytes);
        if bytes.max(reserved.bytes) <= RequestMemory::FREE_BYTES {
            reserved.bytes = bytes;
            return true;
        }
        BUDGET.lock().resize(&mut reserved, bytes, can_wait)
    }

    fn release_message(&self) {
        let bytes = self.message_bytes.swap(0, Ordering::Relaxed);
        if bytes > 0 {
            BUDGET.lock().used_bytes -= bytes;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(|_| 0, false);
        self.release_message();
    }
}

impl Reserved {
    fn counted_bytes(self) -> usize {
        if self.is_exempt { 0 } else { self.bytes.saturating_sub(RequestMemory::FREE_BYTES) }
    }
}

impl Budget {
    fn of_process() -> Self {
        let share = MemoryLimit::read().bytes() / SHARE;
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

    /// Returns false, and changes nothing, if there is no room for more bytes of a message.
    fn add_to_message(&mut self, more: usize, length: usize) -> bool {
        let left = if length > LARGE_MESSAGE_BYTES { self.limit_bytes / SHARE_OF_SMALLER } else { 0 };
        let fits = self.used_bytes + more + left <= self.limit_bytes;
        if fits {
            self.used_bytes += more;
        }
        fits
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
    fn a_request_that_needs_more_than_the_process_has_is_refused() {
        let refusal = RequestMemory::default().try_reserve(usize::MAX).expect_err("does not fit");
        assert!(refusal.to_string().contains("give the server more memory"), "{refusal}");
    }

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

    #[test]
    fn large_messages_leave_room_for_chunks_and_for_the_exempt_request() {
        let mut budget = Budget { limit_bytes: 80, used_bytes: 0, has_exempt: false };
        assert!(budget.add_to_message(70, limits::MESSAGE_BYTES));
        assert!(!budget.add_to_message(1, limits::MESSAGE_BYTES));
        assert!(budget.add_to_message(10, limits::CHUNK_BYTES));
        assert!(!budget.add_to_message(1, limits::CHUNK_BYTES));
        assert!(budget.resize(&mut Reserved::default(), RequestMemory::FREE_BYTES + 900, true));
    }
}
