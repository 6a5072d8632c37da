//! What is known of the runs that are currently reporting. Without it, each report would read all earlier ones of its run.
//!
//! It is a cache: what it lacks is read from the records again.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};

/// Runs in the cache. The least recently used one is evicted.
const RUNS: usize = 128;

/// The cache, by the ids of runs. The run that reported last is at the end.
#[derive(Default)]
pub(super) struct RecentRuns<T>(Mutex<VecDeque<(String, Arc<T>)>>);

impl<T: Default> RecentRuns<T> {
    /// What is known of a run: nothing if it is not in the cache.
    pub(super) fn of(&self, run: &str) -> Arc<T> {
        let mut runs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let place = runs.iter().position(|(id, _)| id == run);
        let (_, known) = place.and_then(|place| runs.remove(place)).unwrap_or_default();
        runs.push_back((run.to_owned(), known.clone()));
        if runs.len() > RUNS {
            runs.pop_front();
        }
        known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_run_that_reported_last_stays_in_the_cache() {
        let runs = RecentRuns::<String>::default();
        let first = runs.of("first");
        for run in 1..RUNS {
            runs.of(&run.to_string());
        }
        assert!(Arc::ptr_eq(&first, &runs.of("first")));
        runs.of("another");
        assert!(Arc::ptr_eq(&first, &runs.of("first")));
        for run in 0..RUNS {
            runs.of(&run.to_string());
        }
        assert!(!Arc::ptr_eq(&first, &runs.of("first")));
    }
}
