//! Decides whether a recall has examined everything that it covers. Nothing else makes the summary, from which clients derive `all_clear`.
//!
//! The answer is incomplete unless each prediction that was read is reported as examined, and each view is of a kind that
//! is named here.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::{PredictionLog, ViewRows};
use lineate_proto::v1::recalled_predictions::Summary;
use lineate_state::catalog::Catalog;
use lineate_types::{Computation, ViewDefinition};

use super::may_have_reached;
use crate::{App, explain::reach::Reach, lineage};

/// The models that a summary names, so that it fits into a message.
const NAMED_MODELS: usize = 1_000;
/// Likewise, its reasons and its warnings.
const MOST_NOTES: usize = 2_000;

/// What a search has examined, and what it could not.
#[derive(Default)]
pub(super) struct Coverage {
    /// How many predictions were read.
    pub(super) searched: u64,
    /// How many of these were cleared, listed or found undecided.
    examined: u64,
    /// Why further predictions may be affected.
    pub(super) gaps: BTreeSet<String>,
    pub(super) warnings: BTreeSet<String>,
}

impl Coverage {
    pub(super) fn count_examined(&mut self, predictions: usize) {
        self.examined += predictions as u64;
    }

    /// Notes the views of which a recall does not know how their rows depend on others.
    pub(super) fn check_views(&mut self, catalog: &Catalog) {
        for view in catalog.every_view() {
            let is_known = matches!(
                view.computation,
                None | Some(Computation::Aggregates(_) | Computation::Copy(_) | Computation::Derived(_))
            );
            if !is_known {
                self.gaps.insert("the store has a kind of view that a recall cannot follow".to_owned());
            }
        }
    }

    /// Notes why predictions that depend on the rows may not be in these logs.
    pub(super) fn check_logs(
        &mut self,
        app: &App,
        catalog: &Catalog,
        reach: &Reach,
        searched: &[(ViewDefinition, ViewRows)],
    ) {
        let incomplete = &mut self.gaps;
        incomplete.extend(reach.incomplete.map(|doubt| doubt.to_string()));
        let logs = catalog.every_view().filter(|view| PredictionLog::of(view).is_some());
        let newest: BTreeMap<_, _> = logs.map(|log| (log.history, log)).collect();
        for log in newest.into_values().filter(|log| may_have_reached(catalog, reach, log)) {
            let title = format!("{}/{log}", log.project);
            if !app.may_use(&log.project) {
                incomplete.insert(lineage::HIDDEN.to_owned());
                continue;
            }
            if searched.iter().all(|(other, _)| other.history != log.history) {
                incomplete
                    .insert(format!("{title} was removed or replaced, so its predictions were not searched"));
                continue;
            }
            let lost = app.node().rows().read().history(log.history).map(|rows| (rows.removal, rows.erased));
            let (removal, erased) = lost.unwrap_or_default();
            if let Some(removal) = removal.filter(|removal| reach.since() < removal.before) {
                incomplete.insert(format!(
                    "the retention of {title} has removed predictions from before {}",
                    removal.before
                ));
            }
            if erased.is_some_and(|erased| reach.since() < app.time_of(erased.at)) {
                incomplete.insert(format!("predictions of {title} were erased"));
            }
        }
    }

    /// Notes the models that learned from the rows. Each prevents an all-clear, because not all its predictions need be logged.
    pub(super) fn check_models(&mut self, app: &App, reach: &Reach, predictions: &BTreeMap<String, u64>) {
        let mut notes: Vec<(u64, String)> = Vec::new();
        for (title, model) in &reach.models {
            if !app.may_see(&model.node) {
                self.gaps.insert(lineage::HIDDEN.to_owned());
                continue;
            }
            let count = predictions.get(title).copied().unwrap_or(0);
            let learned = match model.verdict.doubt() {
                Some(doubt) => format!("may have learned from these rows ({doubt})"),
                None => "learned from these rows".to_owned(),
            };
            notes.push((
                count,
                format!("model:{title} {learned}, and made {count} of the searched predictions"),
            ));
        }
        // Those with the fewest predictions are only counted.
        notes.sort();
        let unnamed = notes.len().saturating_sub(NAMED_MODELS);
        if unnamed > 0 {
            self.gaps.insert(format!("{unnamed} more models may have learned from these rows"));
        }
        self.gaps.extend(notes.into_iter().skip(unnamed).map(|(_, note)| note));
    }

    pub(super) fn into_summary(mut self) -> Summary {
        if self.examined != self.searched && self.gaps.is_empty() {
            self.gaps
                .insert(format!("only {} of {} predictions were examined", self.examined, self.searched));
        }
        Summary {
            searched: self.searched,
            incomplete: shortened(self.gaps),
            warnings: shortened(self.warnings),
        }
    }
}

fn shortened(notes: BTreeSet<String>) -> Vec<String> {
    let rest = (notes.len() > MOST_NOTES).then(|| format!("and {} more", notes.len() - MOST_NOTES));
    notes.into_iter().take(MOST_NOTES).chain(rest).collect()
}
