//! Makes the pushes to a view wait for a short time, so that a fill or a release can commit between them.
//!
//! A pause only helps these to succeed. Nothing depends on it for correctness, so it is local to the leader and ends by itself.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use lineate_types::HistoryId;
use parking_lot::RwLock;

/// How long a pause lasts at most.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The pauses of a node. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Pauses(Arc<RwLock<Vec<Weak<Pause>>>>);

/// Pushes to some histories wait until this is dropped or over.
pub(crate) struct Pause {
    histories: BTreeSet<HistoryId>,
    since: Instant,
}

impl Pauses {
    pub(super) fn begin(&self, histories: BTreeSet<HistoryId>) -> Arc<Pause> {
        let (pause, mut all) = (Arc::new(Pause { histories, since: Instant::now() }), self.0.write());
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&pause));
        pause
    }

    pub(super) fn has(&self, history: HistoryId) -> bool {
        let all = self.0.read();
        all.iter().filter_map(Weak::upgrade).any(|it| it.histories.contains(&history) && !it.is_over())
    }
}

impl Pause {
    pub(super) fn is_over(&self) -> bool {
        self.since.elapsed() > MAX_PAUSE
    }
}
