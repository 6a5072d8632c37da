//! Lists the long requests that a node is working on, with their progress. Only for display: nothing depends on it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_types::{Name, TimestampUs};

use crate::api::{OnProgress, Progress};

/// A long request, or a query.
#[derive(Debug, Clone)]
pub struct RunningWork {
    /// `load`, `fill`, `copy of events`, `training set`, `verification` or `query`.
    pub kind: &'static str,
    /// The project; `None` if it can be about the whole store.
    pub project: Option<Name>,
    /// The view or training set, or the statement.
    pub name: String,
    /// When it began.
    pub begun: TimestampUs,
    /// Its progress.
    pub progress: Progress,
}

/// The work of a node.
#[derive(Debug, Default)]
pub(crate) struct WorkList(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    next: u64,
    work: BTreeMap<u64, RunningWork>,
}

/// Work is listed as long as this exists.
#[derive(Debug)]
pub struct Listed {
    list: Arc<WorkList>,
    number: u64,
}

impl WorkList {
    /// All listed work, oldest first.
    pub(crate) fn all(&self) -> Vec<RunningWork> {
        self.lock().work.values().cloned().collect()
    }

    /// Adds work that begins.
    pub(crate) fn add(self: &Arc<Self>, work: RunningWork) -> Listed {
        let mut entries = self.lock();
        let number = entries.next;
        entries.next += 1;
        entries.work.insert(number, work);
        Listed { list: self.clone(), number }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Listed {
    /// Updates the progress.
    pub fn show(&self, progress: Progress) {
        if let Some(work) = self.list.lock().work.get_mut(&self.number) {
            work.progress = progress;
        }
    }

    /// Also shows the progress that a caller gets. The work is listed until the result is dropped.
    pub fn following(self, progress: OnProgress) -> OnProgress {
        Arc::new(move |step| {
            self.show(step);
            progress(step);
        })
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.list.lock().work.remove(&self.number);
    }
}
