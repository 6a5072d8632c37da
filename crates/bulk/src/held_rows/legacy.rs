//! All that held rows need only because of earlier releases: for rows that these have held, and views that are still read in revision 1.

use std::collections::{BTreeSet, HashMap};

use lineate_segment::versions::RowOrder;
use lineate_state::meta::Meta;
use lineate_types::{HistoryId, TimestampUs, ViewDefinition};

use super::{
    Decision, Doubt, Fate,
    rivals::Rivals,
    row::{Created, Row},
};

/// What earlier releases have left in a store.
pub(super) struct Legacy {
    /// From which commit time on writes have markers.
    ordered_since: Option<TimestampUs>,
    /// Whether some version reads the released rows with a missing created time as the lowest.
    has_stored_order: bool,
}

impl Legacy {
    /// For a release into a history.
    pub(super) fn of(meta: &Meta, history: HistoryId) -> Self {
        Self {
            ordered_since: meta.revisions_since(),
            has_stored_order: is_read_in_stored_order(meta, history),
        }
    }

    /// Below level 7, a write did not record the order of its rows.
    pub(super) fn writes_markers_at(&self, commit: TimestampUs) -> bool {
        self.ordered_since.is_some_and(|since| since < commit)
    }

    /// While the view is read in both orders, an undated row gets no created time. If it is a version of an event, it stays held
    /// ([`Doubt::Revision`]), and so do the versions that it corrects. The rows have one key and event time, and are in the order of writing.
    pub(super) fn keep_undated(&self, rows: &[&Row], rivals: &Rivals, decisions: &mut [Decision]) {
        if !self.has_stored_order {
            return;
        }
        let mut corrected_at = HashMap::new();
        for (row, decision) in rows.iter().zip(decisions.iter_mut()) {
            // If the view has a version with a created time, that hides later undated corrections already.
            if row.created == Created::Null && !rivals.has_created_time(&row.event) {
                decision.created_time = None;
                // An event of its own has no corrections.
                if decision.fate == Fate::Due && row.event.id.is_some() {
                    corrected_at.extend(row.implied_created.map(|at| (row.event, at)));
                }
            }
        }
        for (row, decision) in rows.iter().zip(decisions) {
            let is_kept = corrected_at.get(&row.event).is_some_and(|at| decision.created_time < Some(*at));
            if decision.fate == Fate::Due && is_kept {
                (decision.fate, decision.doubt) = (Fate::Undecided, Some(Doubt::Revision));
            }
        }
    }
}

/// Whether a service or a derived view in use ranks the rows of a history with a missing created time as the lowest.
fn is_read_in_stored_order(meta: &Meta, history: HistoryId) -> bool {
    let catalog = meta.catalog();
    let features = catalog.live_services().flat_map(|service| &service.features);
    let served: BTreeSet<_> = features.map(|feature| feature.view).collect();
    let is_in_use = |view: &&ViewDefinition| {
        served.contains(&view.id)
            || catalog
                .view_versions(&view.project, &view.name)
                .pop()
                .is_some_and(|newest| newest.id == view.id)
    };
    let in_use = catalog.views().filter(is_in_use).flat_map(|view| catalog.with_inputs(view));
    let queried = in_use.filter(|view| view.derived().is_some()).flat_map(|view| view.inputs());
    let mut read = served.iter().copied().chain(queried).filter_map(|id| catalog.view_by_id(id));
    read.any(|view| view.history == history && RowOrder::of(view) == RowOrder::Stored)
}
