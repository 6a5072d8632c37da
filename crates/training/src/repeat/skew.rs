//! Compares logged lookups with what a training set has for them today, and finds out why they differ.

use std::collections::{BTreeMap, BTreeSet};

use arrow::compute::take;
use lineate_node::impact::Verdict;
use lineate_types::{DurationUs, ErrorKind, HasKind, MatchMode, TimestampUs};

use super::{
    InputVerdict, KNOWN, LoggedLookups, LookupComparison, LookupMode, Probes, RepeatedLookups, RowLoss,
    UsedRow, positions_of,
};
use crate::Result;

/// For how many differences of each column the rows are searched. The search costs the product of lookups and their events.
const SEARCHED_PER_COLUMN: usize = 100;

/// A logged value that a training set does not have.
#[derive(Debug, Clone)]
pub struct SkewedValue {
    /// The position of the lookup.
    pub lookup: usize,
    /// The position of the column in the output.
    pub column: usize,
    /// Why it differs.
    pub cause: SkewCause,
}

/// Why a training set has another value than a log.
#[derive(Debug, Clone)]
pub enum SkewCause {
    /// The lookup used rows that were withdrawn since.
    Withdrawn,
    /// It may have used rows that are gone.
    Lost(RowLoss),
    /// This service did not return the logged value at that time.
    NotServed,
    /// Training sees other rows. Has those that came after the lookup, if they were searched for.
    OtherRows(Vec<UnseenRows>),
}

/// The rows of a view that training uses for a lookup, but that were committed after it.
#[derive(Debug, Clone, Copy, Default)]
pub struct UnseenRows {
    /// The position of the view in the plan.
    pub view: usize,
    /// Whether one of them replaces a row that the lookup saw.
    pub has_correction: bool,
    /// The longest time from event to commit among the others, if there are any.
    pub delay: Option<DurationUs>,
}

impl RepeatedLookups {
    /// The logged values that differ from those of a training set in a mode; `None` means the default of each view.
    ///
    /// # Errors
    /// Those of [`Self::compare`].
    pub fn skew(&self, lookups: &LoggedLookups, mode: Option<MatchMode>) -> Result<Vec<SkewedValue>> {
        let training = match mode {
            None => LookupMode::Default(TimestampUs::MAX),
            Some(MatchMode::Known) => LookupMode::Known(TimestampUs::MAX),
            Some(MatchMode::Event) => LookupMode::Event(TimestampUs::MAX),
            Some(MatchMode::Served) => LookupMode::Served,
        };
        // Without skew, this join is all the work.
        let all: Vec<usize> = (0..lookups.times.len()).collect();
        let differences = self.differences(lookups, &all, training)?;
        let (positions, differing): (Vec<usize>, Vec<Vec<usize>>) =
            differences.into_iter().enumerate().filter(|(_, columns)| !columns.is_empty()).unzip();
        if positions.is_empty() {
            return Ok(Vec::new());
        }

        // Repeat the lookups that differ as they were served, and see which rows have gone or come since.
        let suspects = select(lookups, &positions)?;
        let comparisons = self.compare(&suspects)?;
        let gone = self.gone_rows(&suspects, &comparisons)?;
        let mut skewed = Vec::new();
        let mut searched = BTreeSet::new();
        let mut searches: BTreeMap<usize, usize> = BTreeMap::new();
        for (lookup, (columns, comparison)) in differing.into_iter().zip(&comparisons).enumerate() {
            for column in columns {
                let verdicts =
                    || self.inputs_of(column).iter().filter_map(|input| gone.get(input)?.get(lookup));
                let cause = if verdicts().any(|input| input.verdict != Verdict::NotAffected) {
                    SkewCause::Withdrawn
                } else if !comparison.differing.contains(&column) {
                    // The remaining rows give the logged value, so no loss explains the difference.
                    let count = searches.entry(column).or_default();
                    *count += 1;
                    if *count <= SEARCHED_PER_COLUMN {
                        searched.insert(lookup);
                    }
                    SkewCause::OtherRows(Vec::new())
                } else if let Some(loss) = verdicts().filter_map(|input| input.loss).max() {
                    SkewCause::Lost(loss)
                } else if comparison.is_settled {
                    SkewCause::NotServed
                } else {
                    SkewCause::OtherRows(Vec::new())
                };
                skewed.push(SkewedValue { lookup, column, cause });
            }
        }

        let searched: Vec<usize> = searched.into_iter().collect();
        let unseen = match self.unseen_rows(&suspects, &comparisons, &searched, training) {
            // Their lists of keys do not fit into memory. The differences count without a cause.
            Err(error) if error.kind() == ErrorKind::ResourceExhausted => BTreeMap::new(),
            unseen => unseen?,
        };
        for SkewedValue { lookup, column, cause } in &mut skewed {
            if let SkewCause::OtherRows(rows) = cause {
                let inputs = self.inputs_of(*column).iter();
                rows.extend(inputs.filter_map(|input| unseen.get(&(*lookup, *input)).copied()));
            }
            *lookup = *positions.get(*lookup).expect(KNOWN);
        }
        Ok(skewed)
    }

    /// For each input, whether each lookup has used rows that are withdrawn, or may have used lost ones.
    fn gone_rows(
        &self,
        lookups: &LoggedLookups,
        comparisons: &[LookupComparison],
    ) -> Result<BTreeMap<usize, Vec<InputVerdict>>> {
        let mut of_inputs = BTreeMap::new();
        for (view, open) in self.views.iter().enumerate() {
            let withdrawals = &open.visibility.withdrawals;
            let judge = |commit_time: TimestampUs| {
                if withdrawals.has(commit_time) { Verdict::Affected } else { Verdict::NotAffected }
            };
            let verdict: Option<&dyn Fn(TimestampUs) -> Verdict> =
                if withdrawals.is_empty() { None } else { Some(&judge) };
            of_inputs.extend(self.verdicts(lookups, comparisons, view, verdict)?);
        }
        Ok(of_inputs)
    }

    /// The rows that came too late for some lookups, by lookup and input.
    fn unseen_rows(
        &self,
        lookups: &LoggedLookups,
        comparisons: &[LookupComparison],
        some: &[usize],
        training: LookupMode,
    ) -> Result<BTreeMap<(usize, usize), UnseenRows>> {
        let mut of_modes: BTreeMap<LookupMode, Vec<usize>> = BTreeMap::new();
        for lookup in some {
            of_modes.entry(comparisons.get(*lookup).expect(KNOWN).mode).or_default().push(*lookup);
        }
        let mut unseen: BTreeMap<(usize, usize), UnseenRows> = BTreeMap::new();
        for (view, (plan, open)) in self.plan.views.iter().zip(&self.views).enumerate() {
            let clock = &open.visibility.corrections;
            for (served, some) in &of_modes {
                // Without windows, a row corrects the served one if it has the same event time.
                let mut served_rows: BTreeSet<(usize, TimestampUs)> = BTreeSet::new();
                if plan.events.is_none() {
                    self.visit_rows(lookups, some, view, *served, &mut |lookup, row| {
                        served_rows.insert((lookup, row.event_time));
                    })?;
                }
                self.visit_rows(lookups, some, view, training, &mut |lookup, row| {
                    let seen_up_to = if *served == LookupMode::Served {
                        clock.commit_time_at(*lookups.times.get(lookup).expect(KNOWN))
                    } else {
                        *lookups.logged.get(lookup).expect(KNOWN)
                    };
                    if row.commit_time <= seen_up_to {
                        return;
                    }
                    let rows = unseen.entry((lookup, row.input)).or_default();
                    rows.view = view;
                    if row.first_commit <= seen_up_to || served_rows.contains(&(lookup, row.event_time)) {
                        rows.has_correction = true;
                    } else {
                        let delay = clock.time_of(row.first_commit).0.saturating_sub(row.event_time.0);
                        rows.delay = Some(DurationUs(delay.max(rows.delay.map_or(0, |longest| longest.0))));
                    }
                })?;
            }
        }
        Ok(unseen)
    }

    /// Calls `used` with each of some lookups, and each row of a view that it uses in a mode.
    fn visit_rows(
        &self,
        lookups: &LoggedLookups,
        some: &[usize],
        view: usize,
        mode: LookupMode,
        used: &mut dyn FnMut(usize, &UsedRow),
    ) -> Result<()> {
        let plan = self.plan.views.get(view).expect(KNOWN);
        let probes = Probes::of(&self.join_in(mode)?, plan, lookups, some)?;
        let mut note = |row: UsedRow| {
            for lookup in probes.lookups.get(row.probes.clone()).expect(KNOWN) {
                used(*lookup, &row);
            }
        };
        self.find(view, &probes, mode, Some(&mut note))?;
        Ok(())
    }
}

/// The lookups at some positions.
fn select(lookups: &LoggedLookups, some: &[usize]) -> Result<LoggedLookups> {
    let positions = positions_of(some);
    let selected = |times: &[TimestampUs]| -> Vec<TimestampUs> {
        some.iter().map(|lookup| *times.get(*lookup).expect(KNOWN)).collect()
    };
    let mut values = Vec::new();
    for column in &lookups.values {
        values.push(column.as_ref().map(|column| take(column, &positions, None)).transpose()?);
    }
    Ok(LoggedLookups {
        labels: lookups.labels_of(&positions)?,
        times: selected(&lookups.times),
        logged: selected(&lookups.logged),
        values,
    })
}
