//! What the task that fills new copies of events tells the requests that wait for it.

use std::{collections::BTreeMap, sync::Arc};

use lineate_types::HistoryId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{Error, api::Progress};

/// The copies that this node is filling. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct CopyFills(Arc<Shared>);

#[derive(Default)]
struct Shared {
    requested: Notify,
    progress: Mutex<Option<Progress>>,
    failures: Mutex<BTreeMap<HistoryId, Error>>,
}

impl CopyFills {
    /// Asks the task to fill all incomplete copies now, also those that failed before.
    pub(crate) fn request(&self) {
        self.0.failures.lock().clear();
        self.0.requested.notify_one();
    }

    /// Waits for [`Self::request`].
    pub(crate) async fn requested(&self) {
        self.0.requested.notified().await;
    }

    /// The progress of the copy that is being filled, if there is one.
    pub(crate) fn progress(&self) -> Option<Progress> {
        *self.0.progress.lock()
    }

    pub(crate) fn set_progress(&self, progress: Option<Progress>) {
        *self.0.progress.lock() = progress;
    }

    /// Notes a failure that waiting does not end, such as a full disk.
    pub(crate) fn fail(&self, copy: HistoryId, error: Error) {
        self.0.failures.lock().insert(copy, error);
    }

    /// Takes the last failure of a copy since the last request.
    pub(crate) fn take_failure(&self, copy: HistoryId) -> Option<Error> {
        self.0.failures.lock().remove(&copy)
    }
}
