//! Marks what withdrawn rows have reached.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::record::Kind;
use lineate_node::impact::{self, Doubt};
use lineate_state::{command::WithdrawnRows, meta::LoadState};
use lineate_types::{Hash, TimestampUs, ViewDefinition};

use crate::{App, Result};

/// The withdrawals that a mark names. More are only counted.
const NAMED: usize = 3;

/// Says of loads that they are withdrawn, and of what was made from withdrawn rows, from which.
#[derive(Debug, Default)]
pub struct WithdrawalMarks {
    withdrawn: BTreeSet<Hash>,
    /// The titles of the withdrawn rows that reached each record, with the doubt if they only possibly did.
    reached: BTreeMap<Hash, Vec<(String, Option<Doubt>)>>,
}

impl WithdrawalMarks {
    /// The marks of the withdrawals that the ledger had at this size. Blocks.
    ///
    /// # Errors
    /// A withdrawn load is missing.
    pub fn at(app: &App, size: u64) -> Result<Self> {
        let mut marks = Self::default();
        for (withdrawal, impact) in impact::of_withdrawals(app.node().meta(), size) {
            let meta = app.node().meta().read();
            if matches!(withdrawal.rows, WithdrawnRows::Load(_)) {
                marks.withdrawn.extend(meta.records_withdrawn_by(&withdrawal)?);
            }
            let title = impact::title_of_rows(&meta, &withdrawal.rows);
            let kinds = [Kind::Load, Kind::Dataset, Kind::Model].into_iter();
            let records: Vec<Hash> = match impact.incomplete() {
                None => kinds.flat_map(|kind| impact.of_kind(kind)).map(|one| one.node.id).collect(),
                Some(_) => {
                    kinds.flat_map(|kind| meta.ledger().entries_of(kind)).map(|one| one.record).collect()
                }
            };
            drop(meta);
            for record in records {
                let (known, mark) = (
                    marks.reached.entry(record).or_default(),
                    (title.clone(), impact.verdict(&record).doubt()),
                );
                if !known.contains(&mark) {
                    known.push(mark);
                }
            }
        }
        Ok(marks)
    }

    /// Whether a record is a load that was withdrawn.
    pub(crate) fn is_withdrawn(&self, record: &Hash) -> bool {
        self.withdrawn.contains(record)
    }

    /// The mark of a record, if it has one.
    pub fn of(&self, record: &Hash) -> Option<String> {
        if self.withdrawn.contains(record) {
            return Some("withdrawn".to_owned());
        }
        let (sure, possible): (Vec<_>, Vec<_>) =
            self.reached.get(record)?.iter().cloned().partition(|(_, doubt)| doubt.is_none());
        let surely = (!sure.is_empty()).then(|| made_from(&sure));
        let doubt = possible.first().and_then(|(_, doubt)| *doubt);
        let possibly = doubt.map(|doubt| format!("possibly {} ({doubt})", made_from(&possible)));
        Some(surely.into_iter().chain(possibly).collect::<Vec<_>>().join(", and "))
    }

    /// Says that a view can answer for the time `at` with a load that was computed from withdrawn rows. The loads count that it had at
    /// `known`.
    pub fn of_answers(
        &self,
        app: &App,
        view: &ViewDefinition,
        at: TimestampUs,
        known: TimestampUs,
    ) -> Option<String> {
        if self.reached.is_empty() || !app.may_use(&view.project) {
            return None;
        }
        let meta = app.node().meta().read();
        let is_known = |commit_time: TimestampUs| meta.clock_corrections().time_of(commit_time) <= known;
        let counts = |load: &LoadState| {
            load.history == view.recorded_history()
                && is_known(load.commit_time)
                && !meta.withdrawn_at(load).is_some_and(is_known)
                && load.refreshed_for.is_none_or(|time| time <= at)
        };
        let loads: Vec<_> =
            meta.loads().filter(|(id, load)| counts(load) && meta.completed_refresh(*id).is_none()).collect();
        // A refresh replaces all that are before it.
        let newest =
            loads.iter().filter_map(|(id, load)| Some((load.refreshed_for?, *id))).max().map(|(_, id)| id);
        let answering = loads.iter().rev().filter(|(id, _)| newest.is_none_or(|newest| newest == *id));
        answering.filter(|(_, load)| !self.is_withdrawn(&load.record)).find_map(|(id, load)| {
            Some(format!(
                "{view} answers with load:{}/l{}, which was {}",
                view.project,
                id.0,
                self.of(&load.record)?
            ))
        })
    }
}

fn made_from(withdrawals: &[(String, Option<Doubt>)]) -> String {
    let named: Vec<&str> = withdrawals.iter().take(NAMED).map(|(title, _)| title.as_str()).collect();
    let others = withdrawals.len() - named.len();
    let more = if others == 0 { String::new() } else { format!(" and {others} more") };
    format!("made from withdrawn {}{more}", named.join(", "))
}
