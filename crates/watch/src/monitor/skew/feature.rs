//! Counts the differences of one feature, and puts them into words.

use std::collections::{BTreeMap, BTreeSet};

use lineate_state::catalog::Catalog;
use lineate_training::{RowLoss, SkewCause};
use lineate_types::{Action, DurationUs, MatchMode, Phrase, ViewDefinition, phrase};

use super::{TrainedService, sample::ServiceSample};
use crate::{Finding, LogPosition, State};

const SECOND_US: i64 = 1_000_000;
const MINUTE_US: i64 = 60 * SECOND_US;
const HOUR_US: i64 = 60 * MINUTE_US;

/// What the sample says about a feature.
#[derive(Default)]
pub(super) struct FeatureSkew {
    /// The predictions that have a value of it.
    pub(super) sampled: usize,
    pub(super) differing: usize,
    /// The predictions that differ because rows are gone or replaced, by what happened to those.
    apart: BTreeMap<&'static str, usize>,
    /// The delays of late rows in microseconds, by the position of their view in the plan.
    delays: BTreeMap<usize, Vec<i64>>,
    /// The positions of the views with corrections.
    corrected: BTreeSet<usize>,
    other_causes: BTreeSet<String>,
    /// The id and the position of the first prediction that differs.
    example: Option<(String, LogPosition)>,
}

impl FeatureSkew {
    /// Counts the difference of a row of a sample.
    pub(super) fn add(
        &mut self,
        trained: &TrainedService,
        sample: &ServiceSample,
        row: usize,
        cause: SkewCause,
    ) {
        match cause {
            SkewCause::Withdrawn => return self.set_apart("withdrawn"),
            SkewCause::Lost(RowLoss::Erasure | RowLoss::OtherErasure) => return self.set_apart("erased"),
            SkewCause::Lost(RowLoss::Retention) => return self.set_apart("expired"),
            SkewCause::Lost(RowLoss::Removal) => return self.set_apart("removed"),
            SkewCause::NotServed => {
                let service = &trained.plan.service;
                self.other_causes.insert(match &sample.served {
                    Some(served) if served.service != *service => {
                        format!("it was trained on {service}, and is served from {}", served.service)
                    }
                    _ => "the log has values that the store did not serve at their time".to_owned(),
                });
            }
            SkewCause::OtherRows(unseen) => {
                for rows in unseen {
                    if rows.has_correction {
                        self.corrected.insert(rows.view);
                    }
                    if let Some(delay) = rows.delay {
                        self.delays.entry(rows.view).or_default().push(delay.0);
                    }
                }
            }
        }
        self.differing += 1;
        self.example.get_or_insert_with(|| (sample.id(row), sample.position(row)));
    }

    /// Counts a prediction that differs because of what happened to rows, and not because of skew.
    pub(super) fn set_apart(&mut self, fate: &'static str) {
        *self.apart.entry(fate).or_default() += 1;
    }

    /// The predictions that the share is of.
    pub(super) fn compared(&self) -> usize {
        self.sampled - self.apart.values().sum::<usize>()
    }

    /// Whether its share is above a limit, however few predictions were compared.
    pub(super) fn exceeds(&self, limit: Option<f64>) -> bool {
        self.differing > 0
            && limit.is_some_and(|limit| self.differing as f64 / self.compared() as f64 > limit)
    }

    /// `None` if no value differs.
    pub(super) fn finding(
        &self,
        name: &str,
        catalog: &Catalog,
        trained: &TrainedService,
        limit: Option<f64>,
    ) -> Option<Finding> {
        if self.differing == 0 && self.apart.is_empty() {
            return None;
        }
        let compared = self.compared();
        let share = (compared > 0).then(|| self.differing as f64 / compared as f64);
        let mut parts = vec![match share {
            Some(_) => phrase!("training differs from {} of {compared} sampled predictions", self.differing),
            None => "no sampled prediction can be compared".into(),
        }];
        parts.extend(self.causes(catalog, trained));
        parts.extend(
            self.apart.iter().map(|(fate, count)| phrase!("{count} with {fate} rows are counted apart")),
        );
        let (example, position) = self.example.clone().unzip();
        parts.extend(position.map(LogPosition::words));
        let state = match (share, limit) {
            (_, None) => State::Passed,
            (None, Some(_)) => State::Unknown,
            (Some(_), Some(_)) => State::of(!self.exceeds(limit)),
        };
        Some(Finding {
            statistic: Some(Finding::SKEW.to_owned()),
            value: share,
            limit,
            example,
            example_row: position,
            ..Finding::new(name, state, Phrase::join(parts, "; "))
        })
    }

    fn causes(&self, catalog: &Catalog, trained: &TrainedService) -> Vec<Phrase> {
        let mut causes = Vec::new();
        for (position, plan) in trained.plan.views.iter().enumerate() {
            // The times of aggregates are those of their events.
            let events = plan.view.aggregates().and_then(|aggregates| catalog.view_by_id(aggregates.events));
            let timed: &ViewDefinition = events.unwrap_or(plan.view.as_ref());
            // Of another project, only the name of the view in the service is shared: neither its events nor its time columns.
            let is_own = timed.project == trained.plan.service.project;
            let view = if is_own { timed } else { plan.view.as_ref() };
            if let Some(delays) = self.delays.get(&position) {
                causes.push(late_rows(view, is_own, delays.clone()));
            }
            if self.corrected.contains(&position) {
                causes.push(phrase!("corrections of `{}` count from before they were made", view.name));
            }
        }
        causes.dedup();
        // In this mode, no `created_time` would help.
        if trained.mode == Some(MatchMode::Event) && self.differing > 0 && self.other_causes.is_empty() {
            causes.push("the training set has the mode `event`, which ignores created times".into());
        }
        causes.extend(self.other_causes.iter().map(Phrase::from));
        causes
    }
}

/// Says how late the rows of a view are, and what would end their skew. `is_own` is false if another project defines their times.
fn late_rows(view: &ViewDefinition, is_own: bool, delays: Vec<i64>) -> Phrase {
    let ViewDefinition { name, event_time, .. } = view;
    let (usual, covering) = usual_delay(delays);
    if view.derived().is_some() {
        return phrase!("late refreshes of `{name}` usually come {usual} after the time that they are for");
    }
    let advice = match view.written_created_time() {
        _ if !is_own => {
            phrase!("so tell their owner, or create the training set with {mode}"; mode = Action::mode("served"))
        }
        // A fixed delay in the place of a column would also hide the rows that come in time.
        Some(column) if view.known_after().is_none() => {
            phrase!("later than their `{column}` says, so write the time of arrival there")
        }
        _ => phrase!("which `created_time: {event_time} + {covering}` would match"),
    };
    phrase!("late rows of `{name}` usually arrive after {usual}, {advice}"; advice = advice)
}

/// The median in a unit that suits it: rounded, and rounded up. A created time before the arrival would leave skew.
fn usual_delay(mut delays: Vec<i64>) -> (DurationUs, DurationUs) {
    delays.sort_unstable();
    let median = delays.get(delays.len() / 2).copied().unwrap_or(0);
    let unit = [HOUR_US, MINUTE_US, SECOND_US].into_iter().find(|unit| median >= 24 * unit);
    let unit = unit.unwrap_or(if median >= SECOND_US { SECOND_US } else { 1_000 });
    let rounded = |added: i64| DurationUs(median.saturating_add(added) / unit * unit);
    (rounded(unit / 2), rounded(unit - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_delay_covers_the_usual_one_and_ignores_outliers() {
        let cases = [
            (2 * HOUR_US, "2h 2h"),
            (2 * HOUR_US + SECOND_US, "2h 2h1m"),
            (30 * HOUR_US + MINUTE_US, "1d6h 1d7h"),
            (3 * SECOND_US + 1, "3s 4s"),
        ];
        for (delay, expected) in cases {
            let (usual, covering) = usual_delay(vec![i64::MAX, 0, delay]);
            assert_eq!(format!("{usual} {covering}"), expected);
        }
    }
}
