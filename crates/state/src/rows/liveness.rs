//! When each view got its first write, and since when it is live (`docs/design/definitions.md#history-and-live-rows`).
//!
//! Both belong to the name of a view, so a new version stays live. They are kept with the rows, because every push checks them, and a
//! push must not wait for the readers of definitions.

use std::collections::BTreeMap;

use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Name, TimestampUs, ViewDefinition, ViewId};
use minicbor::{Decode, Encode};

use super::{Rows, layout};
use crate::{Refusal, Result, codec, command::WriteTiming, scan::scan_kind};

/// How far a view has come from history to live rows. Both times are commit times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Liveness {
    /// Its first write. A row that happened after it makes the view live.
    #[n(0)]
    pub first_write: TimestampUs,
    /// Its first live write, if it has had one.
    #[n(1)]
    pub live_since: Option<TimestampUs>,
}

/// By project and view.
pub(super) type LivenessOfViews = BTreeMap<(Name, Name), Liveness>;

impl Rows {
    /// What is known about the name of a view. `None` before its first write.
    ///
    /// This only says what was written. The `counts_from` of the view overrules it for new rows.
    pub fn liveness(&self, view: &ViewDefinition) -> Option<Liveness> {
        self.liveness.get(&(view.project.clone(), view.name.clone())).copied()
    }

    /// Checks that rows which were prepared as history are not for a live view.
    ///
    /// # Errors
    /// [`Refusal::BecameLive`] if they are.
    pub(crate) fn check_timing(&self, view: ViewId, timing: Option<WriteTiming>) -> Result<()> {
        if timing != Some(WriteTiming::History) {
            return Ok(());
        }
        let liveness = self.views.get(&view).and_then(|view| self.liveness(&view.definition));
        match liveness.and_then(|liveness| liveness.live_since) {
            Some(_) => Err(Refusal::BecameLive.into()),
            None => Ok(()),
        }
    }

    /// Notes a write that was checked.
    pub(crate) fn note_timing(
        &mut self,
        view: ViewId,
        timing: WriteTiming,
        commit_time: TimestampUs,
        batch: &mut KvBatch,
    ) {
        let Some(view) = self.views.get(&view).map(|view| view.definition.clone()) else { return };
        let before = self.liveness(&view);
        let first = Liveness { first_write: commit_time, live_since: None };
        let after = match timing {
            WriteTiming::History | WriteTiming::Kept | WriteTiming::Inherited => before.unwrap_or(first),
            WriteTiming::Live => {
                let known = before.unwrap_or(first);
                Liveness { live_since: known.live_since.or(Some(commit_time)), ..known }
            }
            WriteTiming::Afresh => first,
        };
        if before != Some(after) {
            self.set_liveness(&view, after, batch);
        }
    }

    /// Stores what is known about the name of a view.
    pub(crate) fn set_liveness(&mut self, view: &ViewDefinition, liveness: Liveness, batch: &mut KvBatch) {
        let ViewDefinition { project, name, .. } = view;
        batch.put(layout::liveness(project, name), codec::encode(&(project, name, liveness)));
        self.liveness.insert((project.clone(), name.clone()), liveness);
    }

    /// Forgets the views that were removed, so that a new view with such a name begins with history.
    pub(super) fn forget_liveness_of_removed_views(&mut self, batch: &mut KvBatch) {
        let views = &self.views;
        self.liveness.retain(|(project, name), _| {
            let mut definitions = views.values().map(|view| &view.definition);
            let stays = definitions.any(|view| view.project == *project && view.name == *name);
            if !stays {
                batch.delete(layout::liveness(project, name));
            }
            stays
        });
    }

    pub(super) fn restore_liveness(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::LIVENESS, |_, value| {
            let (project, name, liveness) = codec::decode("liveness of a view", value)?;
            self.liveness.insert((project, name), liveness);
            Ok(())
        })
    }
}
