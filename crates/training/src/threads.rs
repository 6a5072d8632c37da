//! Parallel work with deterministic results: results are in the order of the work, and each consumer gets all batches
//! in order.

use std::{
    panic::resume_unwind,
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc::{SyncSender, sync_channel},
    },
    thread::{self, Scope, ScopedJoinHandle},
};

use arrow::array::RecordBatch;
use lineate_types::limits;

use crate::Result;

/// The maximum number of threads of one training set.
pub(crate) fn available() -> usize {
    thread::available_parallelism().map_or(1, usize::from).min(limits::TRAINING_THREADS)
}

/// Processes items on several threads, and returns the results in order.
///
/// # Errors
/// Those of the work. No further items are started then.
pub(crate) fn spread<I: Sync, T: Send>(
    threads: usize,
    items: &[I],
    work: impl Fn(&I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let next = AtomicUsize::new(0);
    let (sender, receiver) = sync_channel(items.len().max(1));
    thread::scope(|scope| {
        for _ in 0..threads.min(items.len()) {
            let (sender, next, work) = (sender.clone(), &next, &work);
            scope.spawn(move || {
                loop {
                    let place = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(place) else { return };
                    let result = work(item);
                    if result.is_err() {
                        next.store(items.len(), Ordering::Relaxed);
                    }
                    if sender.send((place, result)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let mut results = Vec::with_capacity(items.len());
        for (place, result) in receiver {
            // Returning early closes the channel, so that the threads end.
            results.push((place, result?));
        }
        results.sort_unstable_by_key(|(place, _)| *place);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    })
}

/// Processes every batch of a training set on its own thread.
pub(crate) type Consumer<'t> = Box<dyn FnMut(&RecordBatch) -> Result<()> + Send + 't>;

/// The number of batches that are queued per consumer.
const BATCHES_AHEAD: usize = 2;

/// The queues and threads of all consumers.
pub(crate) struct Consumers<'scope> {
    threads: Vec<(SyncSender<RecordBatch>, ScopedJoinHandle<'scope, Result<()>>)>,
}

/// Runs `work`, which sends batches to the consumers, and waits until they have processed all of them.
///
/// # Errors
/// The error of the first consumer that failed, or else that of the work.
pub(crate) fn feed<T>(
    consumers: Vec<Consumer<'_>>,
    work: impl FnOnce(&Consumers<'_>) -> Result<T>,
) -> Result<T> {
    thread::scope(|scope| {
        let consumers = Consumers::begin(scope, consumers);
        let worked = work(&consumers);
        consumers.finish()?;
        worked
    })
}

impl<'scope> Consumers<'scope> {
    fn begin<'env: 'scope>(scope: &'scope Scope<'scope, 'env>, consumers: Vec<Consumer<'env>>) -> Self {
        let begin = |mut consumer: Consumer<'env>| {
            let (sender, receiver) = sync_channel::<RecordBatch>(BATCHES_AHEAD);
            let thread = scope.spawn(move || receiver.into_iter().try_for_each(|batch| consumer(&batch)));
            (sender, thread)
        };
        Self { threads: consumers.into_iter().map(begin).collect() }
    }

    /// Sends a batch to every consumer. Waits if a queue is full. Returns false once a consumer has failed; [`feed`]
    /// then returns its error.
    pub(crate) fn send(&self, batch: &RecordBatch) -> bool {
        self.threads.iter().all(|(sender, _)| sender.send(batch.clone()).is_ok())
    }

    fn finish(self) -> Result<()> {
        let (senders, threads): (Vec<_>, Vec<_>) = self.threads.into_iter().unzip();
        drop(senders);
        let outcomes: Vec<Result<()>> = threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
            .collect();
        outcomes.into_iter().collect()
    }
}

/// Does some work that mostly waits, for each of a few items in a thread of its own. Returns the results in order.
///
/// # Errors
/// The first one of the work.
pub(crate) fn each<I: Send, T: Send>(items: Vec<I>, work: impl Fn(I) -> Result<T> + Sync) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let work = &work;
        let running: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        let ended = running.into_iter().map(thread::ScopedJoinHandle::join);
        ended.map(|ended| ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use arrow::array::{ArrayRef, AsArray, Int64Array};

    use super::*;
    use crate::Error;

    #[test]
    fn results_are_in_order_with_any_number_of_threads() {
        let items: Vec<u32> = (0..100).collect();
        for threads in [1, 2, 7] {
            let results = spread(threads, &items, |item| Ok(item * item));
            assert_eq!(results.expect("works"), (0..100).map(|item| item * item).collect::<Vec<_>>());
        }
        assert!(spread(2, &[(); 0], |()| Ok(())).expect("nothing").is_empty());
    }

    #[test]
    fn no_item_starts_after_a_failure() {
        let begun = AtomicUsize::new(0);
        let items: Vec<u32> = (0..1_000).collect();
        let work = |item: &u32| {
            begun.fetch_add(1, Ordering::Relaxed);
            match item {
                3 => Err(Error::Invalid("the third".to_owned())),
                item => Ok(*item),
            }
        };
        assert!(spread(1, &items, work).is_err());
        assert!(begun.load(Ordering::Relaxed) < 1_000);
    }

    fn batch(value: i64) -> RecordBatch {
        let column: ArrayRef = Arc::new(Int64Array::from(vec![value]));
        RecordBatch::try_from_iter([("value", column)]).expect("a table")
    }

    #[test]
    fn consumers_get_all_batches_in_order_and_errors_are_returned() {
        let taken: [Mutex<Vec<i64>>; 2] = Default::default();
        let consumers = taken.iter().map(|taken| -> Consumer<'_> {
            Box::new(move |batch| {
                let value = batch.column(0).as_primitive::<arrow::datatypes::Int64Type>().value(0);
                taken.lock().expect("not poisoned").push(value);
                Ok(())
            })
        });
        let result = feed(consumers.collect(), |consumers| {
            assert!((0..50).all(|value| consumers.send(&batch(value))));
            Ok(())
        });
        result.expect("takes");
        for taken in taken {
            assert_eq!(taken.into_inner().expect("not poisoned"), (0..50).collect::<Vec<_>>());
        }
        let fails: Consumer<'_> = Box::new(|_| Err(Error::Invalid("full".to_owned())));
        let result = feed(vec![Box::new(|_| Ok(())), fails], |consumers| {
            while consumers.send(&batch(1)) {}
            Ok(())
        });
        assert_eq!(result.expect_err("failed").to_string(), "full");
    }
}
