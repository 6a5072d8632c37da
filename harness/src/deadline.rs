//! Waiting in tests: poll for a state, and fail if it is not reached.
//!
//! A deadline only ends a test that would hang. It is far beyond what a busy machine needs, and says nothing about speed.

use std::{
    fmt::Display,
    panic::Location,
    thread,
    time::{Duration, Instant},
};

/// How long anything may take on a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(120);

const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

/// Like `assert!`, but evaluates the condition again until it holds or [`DEADLINE`] has passed.
#[macro_export]
macro_rules! eventually {
    ($condition:expr, $($message:tt)+) => {{
        let deadline = $crate::Deadline::start();
        loop {
            if $condition {
                break;
            }
            deadline.pause(format!($($message)+));
        }
    }};
}

/// [`eventually!`] for asynchronous code. Other tasks run between the attempts.
#[macro_export]
macro_rules! eventually_async {
    ($condition:expr, $($message:tt)+) => {{
        let deadline = $crate::Deadline::start();
        loop {
            if $condition {
                break;
            }
            let message = format!($($message)+);
            deadline.pause_async(message).await;
        }
    }};
}

/// Bounds a polling loop that is more than the one condition of [`eventually!`].
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    started: Instant,
    limit: Duration,
    caller: &'static Location<'static>,
}

impl Deadline {
    /// A deadline that passes after [`DEADLINE`].
    #[track_caller]
    pub fn start() -> Self {
        Self { started: Instant::now(), limit: DEADLINE, caller: Location::caller() }
    }

    /// Sleeps before the next attempt.
    ///
    /// # Panics
    /// With `message`, if the deadline has passed.
    pub fn pause(self, message: impl Display) {
        thread::sleep(self.next_pause(message));
    }

    /// [`Self::pause`] for asynchronous code.
    ///
    /// # Panics
    /// With `message`, if the deadline has passed.
    pub async fn pause_async(self, message: impl Display) {
        tokio::time::sleep(self.next_pause(message)).await;
    }

    /// Pauses grow with the wait, so a short wait stays short and a long one leaves the processor to others.
    fn next_pause(self, message: impl Display) -> Duration {
        let waited = self.started.elapsed();
        assert!(waited < self.limit, "{}: gave up after {waited:.0?}: {message}", self.caller);
        (waited / 10).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_is_evaluated_until_it_holds() {
        let mut attempts = 1..;
        eventually!(attempts.next() == Some(3), "never");
        assert_eq!(attempts.next(), Some(4));
    }

    #[test]
    #[should_panic(expected = "no node leads")]
    fn a_deadline_that_has_passed_fails_the_test() {
        Deadline { limit: Duration::ZERO, ..Deadline::start() }.pause("no node leads");
    }
}
