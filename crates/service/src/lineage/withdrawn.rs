//! Marks what withdrawn rows have reached.

use std::collections::BTreeMap;

use lineate_node::impact::{WithdrawalImpact, WithdrawnInput};
use lineate_state::meta::LoadState;
use lineate_types::{Hash, TimestampUs, ViewDefinition};

use crate::App;

/// The withdrawals that a mark names. More are only counted.
const NAMED: usize = 3;

/// Says of loads that they are withdrawn, and of what was made from withdrawn rows, from which.
#[derive(Debug, Default)]
pub struct WithdrawalMarks(WithdrawalImpact);

impl WithdrawalMarks {
    /// The marks of the withdrawals that the ledger had at this size. Blocks.
    pub fn at(app: &App, size: u64) -> Self {
        Self(WithdrawalImpact::at(app.node().meta(), size))
    }

    /// Whether a record is a load that was withdrawn.
    pub(crate) fn is_withdrawn(&self, record: &Hash) -> bool {
        self.0.is_withdrawn(record)
    }

    /// The marks of all records, without the names of what was withdrawn.
    pub(crate) fn in_short(&self) -> BTreeMap<Hash, &'static str> {
        let mut marks = BTreeMap::new();
        for record in self.0.marked() {
            let mark = if self.is_withdrawn(&record) {
                "withdrawn"
            } else if self.0.behind(&record).iter().any(|input| input.verdict.doubt().is_none()) {
                "made from withdrawn rows"
            } else {
                "possibly made from withdrawn rows"
            };
            marks.insert(record, mark);
        }
        marks
    }

    /// The mark of a record, if it has one.
    pub fn of(&self, record: &Hash) -> Option<String> {
        if self.is_withdrawn(record) {
            return Some("withdrawn".to_owned());
        }
        let (sure, possible): (Vec<_>, Vec<_>) =
            self.0.behind(record).into_iter().partition(|input| input.verdict.doubt().is_none());
        let surely = (!sure.is_empty()).then(|| made_from(&sure));
        let doubt = possible.first().and_then(|input| input.verdict.doubt());
        let possibly = doubt.map(|doubt| format!("possibly {} ({doubt})", made_from(&possible)));
        surely.into_iter().chain(possibly).reduce(|surely, possibly| format!("{surely}, and {possibly}"))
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
        if !self.0.may_have_computed(view.recorded_history()) || !app.may_use(&view.project) {
            return None;
        }
        let meta = app.node().meta().read();
        let is_known = |commit_time: TimestampUs| meta.clock_corrections().time_of(commit_time) <= known;
        let counts = |load: &LoadState| {
            is_known(load.commit_time)
                && !meta.withdrawn_at(load).is_some_and(is_known)
                && load.kind().refreshed_for().is_none_or(|time| time <= at)
        };
        let loads: Vec<_> = meta
            .loads_of(view.recorded_history())
            .filter(|(id, load)| counts(load) && meta.completed_refresh(*id).is_none())
            .collect();
        // A refresh replaces all that are before it.
        let newest = loads
            .iter()
            .filter_map(|(id, load)| Some((load.kind().refreshed_for()?, *id)))
            .max()
            .map(|(_, id)| id);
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

fn made_from(withdrawals: &[WithdrawnInput]) -> String {
    let named: Vec<&str> = withdrawals.iter().take(NAMED).map(|input| input.title.as_str()).collect();
    let others = withdrawals.len() - named.len();
    let more = if others == 0 { String::new() } else { format!(" and {others} more") };
    format!("made from withdrawn {}{more}", named.join(", "))
}
