//! The slots for heavy work and for long reads, which projects share ([`Slots`](lineate_node::Slots)).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lineate_node::{
    Slot,
    api::{OnProgress, Progress},
};
use lineate_types::{AccessRole, Name, Problem, limits};

use crate::{App, Error, Result, access::Need};

/// The slots of one heavy request. They are freed when the last clone is dropped. The default has none.
#[derive(Clone, Default)]
pub(crate) struct HeldSlots(Arc<Mutex<RequestSlots>>);

#[derive(Default)]
struct RequestSlots {
    permit: Option<Slot>,
    memory: Option<Slot>,
}

impl HeldSlots {
    /// Holds the permit of a heavy request.
    pub(crate) fn new(permit: Slot) -> Self {
        Self(Arc::new(Mutex::new(RequestSlots { permit: Some(permit), memory: None })))
    }

    /// Returns a callback that also holds the slots, because work may continue for a moment after its caller disconnected.
    pub(crate) fn held_by(&self, progress: OnProgress) -> OnProgress {
        let slots = self.clone();
        Arc::new(move |step| {
            let _slots = &slots;
            progress(step);
        })
    }

    /// Waits until the request fits into memory, and holds that slot, too.
    pub(crate) async fn add_memory(&self, app: &App, project: Option<Name>, progress: OnProgress) {
        let memory = app.wait_for_memory(project, progress).await;
        self.lock().memory = Some(memory);
    }

    /// Frees the slots while the request waits for other work. Then it queues for them, since it was admitted before.
    pub(crate) async fn released_during(
        &self,
        app: &App,
        project: Option<Name>,
        progress: &OnProgress,
        waiting: impl Future<Output = ()>,
    ) {
        let released = std::mem::take(&mut *self.lock());
        let (had_permit, had_memory) = (released.permit.is_some(), released.memory.is_some());
        drop(released);
        waiting.await;
        if had_permit {
            let permit = app.shared.heavy.acquire(app.slot_owner(project.clone())).await;
            self.lock().permit = Some(permit);
        }
        if had_memory {
            self.add_memory(app, project, progress.clone()).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, RequestSlots> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl App {
    /// Like [`Self::heavy_permit_for`], for a request whose project is not known yet.
    pub(crate) fn heavy_permit(&self) -> Result<Slot> {
        self.heavy_permit_for(None)
    }

    /// Acquires one of the few slots for heavy requests.
    ///
    /// # Errors
    /// There is none for this project.
    pub(crate) fn heavy_permit_for(&self, project: Option<Name>) -> Result<Slot> {
        self.shared.heavy.try_acquire(self.slot_owner(project)).ok_or_else(|| {
            Error::from(Problem::busy(format!(
                "too many loads, joins or verifications (limit {}); retry later",
                limits::HEAVY_REQUESTS
            )))
        })
    }

    /// Waits until a heavy request fits into memory. Work that has such a slot must not wait for a second one.
    pub(crate) async fn wait_for_memory(&self, project: Option<Name>, progress: OnProgress) -> Slot {
        let owner = self.slot_owner(project);
        if let Some(slot) = self.shared.working.try_acquire(owner.clone()) {
            return slot;
        }
        progress(Progress { phase: "waiting for memory", ..Progress::default() });
        self.shared.working.acquire(owner).await
    }

    /// Acquires a slot for waiting for scheduled refreshes. `None` if there is none for this project.
    pub(crate) fn waiting_slot(&self, project: Option<Name>) -> Option<Slot> {
        self.shared.waiting.try_acquire(self.slot_owner(project))
    }

    /// Like [`Self::stream_permit_for`], for a request whose project is not known yet.
    pub(crate) fn stream_permit(&self) -> Result<Slot> {
        self.stream_permit_for(None)
    }

    /// Acquires a slot for streaming rows, which occupies a thread.
    ///
    /// # Errors
    /// There is none for this project.
    pub(crate) fn stream_permit_for(&self, project: Option<Name>) -> Result<Slot> {
        self.shared.reading.try_acquire(self.slot_owner(project)).ok_or_else(|| {
            Error::from(Problem::busy(format!(
                "too many training sets are being read (limit {} parts); retry later",
                limits::DATASET_STREAMS
            )))
        })
    }

    /// The project whose slot a request takes: the named one, or else the default one. It is always one in which the caller has a role,
    /// so a team cannot take the slots of another one.
    fn slot_owner(&self, named: Option<Name>) -> Option<Name> {
        let (caller, default) =
            (self.caller(), self.node().meta().read().catalog().default_project().cloned());
        let is_own = |project: &Name| caller.has_in(AccessRole::Read, project) || caller.serves_in(project);
        named.into_iter().chain(default).find(is_own).or_else(|| {
            let readable = caller.first_project_with(Need::Role(AccessRole::Read));
            readable.or_else(|| caller.served_projects().next()).cloned()
        })
    }
}
