//! Decides whether a recall of training sets or of predictions has examined everything that it covers. Nothing else makes the `incomplete`
//! of an answer, from which clients derive `all_clear`.
//!
//! The answer is incomplete if a search has noted a gap, if a prediction that was read is not reported as examined, or if a view is not
//! of a kind that is named here.

use std::collections::BTreeSet;

use lineate_proto::v1::recalled_predictions::Summary;
use lineate_state::catalog::Catalog;
use lineate_types::{Action, Computation, Phrase};

/// The reasons and the warnings that an answer names, so that it fits into a message.
const MOST_NOTES: usize = 2_000;

/// What a recall has examined, and what it could not.
pub(crate) struct Coverage {
    /// How many predictions were read.
    pub(crate) searched: u64,
    /// How many of these were cleared, listed or found undecided.
    examined: u64,
    /// Why more may be affected than the answer lists.
    pub(crate) gaps: BTreeSet<String>,
    pub(crate) warnings: BTreeSet<String>,
    /// What the gaps and the warnings advise.
    actions: BTreeSet<Action>,
}

impl Coverage {
    /// Starts with a gap if a recall does not know how the rows of some view depend on others.
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let are_known = catalog.every_view().all(|view| {
            matches!(
                view.computation,
                None | Some(Computation::Aggregates(_) | Computation::Copy(_) | Computation::Derived(_))
            )
        });
        let gap = (!are_known).then(|| "the store has a kind of view that a recall cannot follow".to_owned());
        Self {
            searched: 0,
            examined: 0,
            gaps: gap.into_iter().collect(),
            warnings: BTreeSet::new(),
            actions: BTreeSet::new(),
        }
    }

    /// Adds gaps and warnings that say what to do.
    pub(crate) fn add_advice(&mut self, gaps: &BTreeSet<Phrase>, warnings: &BTreeSet<Phrase>) {
        self.gaps.extend(gaps.iter().map(Phrase::to_string));
        self.warnings.extend(warnings.iter().map(Phrase::to_string));
        self.actions.extend(gaps.iter().chain(warnings).flat_map(Phrase::actions).cloned());
    }

    pub(crate) fn count_examined(&mut self, predictions: usize) {
        self.examined += predictions as u64;
    }

    /// The end of a list of predictions.
    pub(crate) fn summary(&self) -> Summary {
        Summary {
            searched: self.searched,
            incomplete: self.reasons(),
            warnings: shortened(&self.warnings),
            actions: lineate_proto::actions(self.actions.iter().take(MOST_NOTES)),
        }
    }

    /// Why a list of training sets may be incomplete. Empty if it is complete.
    pub(crate) fn incomplete(&self) -> String {
        self.reasons().join("; also, ")
    }

    fn reasons(&self) -> Vec<String> {
        if self.examined != self.searched && self.gaps.is_empty() {
            return vec![format!("only {} of {} predictions were examined", self.examined, self.searched)];
        }
        shortened(&self.gaps)
    }
}

fn shortened(notes: &BTreeSet<String>) -> Vec<String> {
    let rest = (notes.len() > MOST_NOTES).then(|| format!("and {} more", notes.len() - MOST_NOTES));
    notes.iter().take(MOST_NOTES).cloned().chain(rest).collect()
}
