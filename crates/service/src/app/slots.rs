//! The slots for heavy work and for long reads, which projects share ([`Slots`](lineate_node::Slots)).

use lineate_node::{
    Slot,
    api::{OnProgress, Progress},
};
use lineate_types::{AccessRole, Name, limits};

use crate::{App, Error, Result, access::Need};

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
            Error::Busy(format!(
                "too many loads, joins or verifications (limit {}); retry later",
                limits::HEAVY_REQUESTS
            ))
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
            Error::Busy(format!(
                "too many training sets are being read (limit {} parts); retry later",
                limits::DATASET_STREAMS
            ))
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
