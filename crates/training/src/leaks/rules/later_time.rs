//! Rule 1: a time in a row is after the label that has read it, and records the past. So the row was written after the label.
//!
//! A plan, such as a due date, is also after the label. It keeps its distance from its row, while a record stops at the day of the export.

use std::{cmp::Reverse, collections::BTreeSet};

use arrow::{
    array::{ArrayRef, AsArray},
    datatypes::{Date32Type, TimestampMicrosecondType},
};
use lineate_state::catalog::watches::LeakKind;
use lineate_types::{DataType, DurationUs, Feature, Name, TimestampUs};

use crate::{
    Result,
    leaks::{
        Certainty, DAY, LeakSearch,
        accepted::{HitSubject, LeakCause, RuleHit},
        read_view::{ReadFeature, ReadView, stored_field},
        report::listed,
        row_sample::{RowSample, SampledRow},
        strength::{Outcomes, Scale, TELLS, numbers},
    },
};

/// The start of 2099. Later times stand for "no end".
const NEVER: TimestampUs = TimestampUs(4_070_908_800_000_000);
/// So many rows must be missing after the last time of a column, if it is to be a record.
const MISSING_ROWS: f64 = 10.0;
/// How many of the last different times of a column show its grid. Working days need a week.
const TIMES_OF_GRID: usize = 7;
/// The coarsest grid of a plan: the ends of months.
const WIDEST_GRID_US: i64 = 31 * DAY.0;

/// The winning rows of a sample of the whole view.
struct Table<'a> {
    sample: RowSample<'a>,
    /// The positions of those with values.
    rows: Vec<usize>,
    /// For each of them, whether its key has a row or a deletion with a later event time.
    has_successor: Vec<bool>,
}

/// What a column of times stands for.
enum TimeRole {
    Plan,
    /// It is filled exactly where a later row follows, like `valid_to`.
    EndOfRow,
    /// It records the past, up to this time.
    Record(TimestampUs),
}

pub(in crate::leaks) fn applies(view: &ReadView<'_>) -> bool {
    time_columns(view).next().is_some()
}

pub(in crate::leaks) fn check(
    search: &mut LeakSearch<'_>,
    view: &ReadView<'_>,
    rows: &RowSample<'_>,
) -> Result<()> {
    let read: Vec<usize> = rows.live_rows().map(|(position, _)| position).collect();
    let filled_rows = |column: &Feature| -> Result<Vec<(&SampledRow, TimestampUs)>> {
        let times = rows.gather(&stored_field(column), &read, times_in)?;
        Ok(read
            .iter()
            .zip(times)
            .filter_map(|(position, time)| Some((&rows.rows[*position], time?)))
            .collect())
    };
    let mut later_columns = Vec::new();
    for column in time_columns(view) {
        later_columns.push((column, rows.count_labels(view.windows(), filled_rows(column)?.iter().copied())));
    }
    later_columns.retain(|(_, labels)| search.labels.are_many(*labels));
    later_columns.sort_by_key(|(_, labels)| Reverse(*labels));

    let (mut table, mut has_named_export) = (None, false);
    for (column, labels) in later_columns {
        // Most views have no such column, so the table is read only now.
        let table = match &mut table {
            Some(table) => table,
            none => none.insert(Table::read(rows)?),
        };
        let (title, share) = (format!("{}.{}", view.title(), column.name), rows.share(labels));
        let values = table.sample.gather(&stored_field(column), &table.rows, times_in)?;
        let evidence = match table.role_of(view, &values) {
            TimeRole::Plan => {
                search
                    .skip(format!("{title} is after {share}, and was taken for a plan, such as a due date"));
                continue;
            }
            TimeRole::EndOfRow => "is filled only where a later row follows".to_owned(),
            TimeRole::Record(last) => {
                let last = last.to_string();
                format!("stops at {}, as in an export", last.split('T').next().unwrap_or(&last))
            }
        };

        // In an export, any column may have been overwritten. In a history, only those that go with the time are known to be.
        let is_export =
            !view.has_windows() && (view.stored.is_timeless() || table.has_one_row_for_each_key());
        // An export is one cause, however many of its columns show it.
        if has_named_export {
            continue;
        }
        has_named_export = is_export;
        let companions = if is_export { BTreeSet::new() } else { table.companions(view, column, &values)? };
        let is_affected = |feature: &ReadFeature| {
            is_export || feature.inputs.iter().any(|input| companions.contains(input))
        };
        let later = filled_rows(column)?;
        let counts = view.for_each_window(|window| rows.count_labels([window], later.iter().copied()));
        let (affected, others): (Vec<_>, Vec<_>) =
            counts.into_iter().partition(|(feature, _)| is_affected(feature));
        let affected = affected.into_iter().filter(|(_, labels)| search.labels.are_many(*labels));
        let hit = |(feature, labels)| {
            RuleHit::new(HitSubject::Input(view, feature), Some(column.name.as_str()), labels)
        };
        let hits: Vec<RuleHit<'_>> = affected.map(hit).collect();
        let cause = LeakCause {
            kind: LeakKind::LaterTime,
            certainty: Certainty::Suspicion,
            problem: &|_| format!("{title} is after {share}, and {evidence}"),
            cure: match is_export {
                true => "Load the history of these columns, or leave them out.".into(),
                false => "Leave them out, or load each change as a row with its own time.".into(),
            },
        };
        search.add(&cause, &hits);

        // A count of events reads no column that could have changed.
        let others = others.iter().map(|(feature, _)| feature).filter(|feature| !feature.inputs.is_empty());
        let others = listed(others.flat_map(|feature| &feature.outputs).map(String::as_str));
        if !others.is_empty() {
            search.skip(format!("whether {others} changed, too, when {title} was filled in after {share}"));
        }
    }
    Ok(())
}

fn time_columns<'v>(view: &'v ReadView<'_>) -> impl Iterator<Item = &'v Feature> {
    view.columns.iter().filter(|feature| matches!(feature.data_type, DataType::Timestamp | DataType::Date))
}

/// A date is its midnight in UTC.
fn times_in(column: &ArrayRef) -> Result<Vec<Option<TimestampUs>>> {
    let times: Vec<Option<i64>> = match column.as_primitive_opt::<Date32Type>() {
        Some(dates) => dates.iter().map(|days| Some(i64::from(days?).saturating_mul(DAY.0))).collect(),
        None => column.as_primitive::<TimestampMicrosecondType>().iter().collect(),
    };
    Ok(times.into_iter().map(|time| time.map(TimestampUs).filter(|time| *time < NEVER)).collect())
}

impl<'a> Table<'a> {
    fn read(of_labels: &RowSample<'a>) -> Result<Self> {
        let sample = of_labels.of_table()?;
        let (mut rows, mut has_successor) = (Vec::new(), Vec::new());
        let winners = sample.last_versions();
        for of_key in winners.chunk_by(|one, next| sample.rows[*one].key == sample.rows[*next].key) {
            let last_time = of_key.last().map(|last| sample.rows[*last].rank.event_time);
            for position in of_key.iter().filter(|position| !sample.rows[**position].is_deleted) {
                rows.push(*position);
                has_successor.push(Some(sample.rows[*position].rank.event_time) < last_time);
            }
        }
        Ok(Self { sample, rows, has_successor })
    }

    fn has_one_row_for_each_key(&self) -> bool {
        self.rows.is_sorted_by(|one, next| self.sample.rows[*one].key < self.sample.rows[*next].key)
    }

    /// `values` has the column for each row.
    fn role_of(&self, view: &ReadView<'_>, values: &[Option<TimestampUs>]) -> TimeRole {
        let followed = self.has_successor.iter().filter(|is_followed| **is_followed).count();
        let pairs = values.iter().zip(&self.has_successor);
        let exceptions = pairs.filter(|(value, is_followed)| value.is_some() != **is_followed).count();
        if followed > 0 && exceptions as f64 <= (1.0 - TELLS) * followed.min(values.len() - followed) as f64 {
            return TimeRole::EndOfRow;
        }

        // Of a table without times, the first load is what earlier labels get.
        let ranks = self.rows.iter().map(|position| self.sample.rows[*position].rank);
        let mut rows: Vec<_> = ranks.zip(values.iter().copied()).collect();
        rows.sort_by_key(|(rank, _)| rank.event_time);
        if let Some((first, _)) = rows.first().copied().filter(|_| view.stored.is_timeless()) {
            rows.retain(|(rank, _)| rank.event_time == first.event_time);
        }
        let Some(last) = rows.iter().filter_map(|(_, value)| *value).max() else { return TimeRole::Plan };

        // What was stored before it happened is a plan.
        let clock = &view.visibility.corrections;
        let ahead =
            rows.iter().filter(|(rank, value)| *value > Some(clock.time_of(rank.commit_time))).count();
        if ahead * 100 >= rows.len() {
            return TimeRole::Plan;
        }
        let rows: Vec<_> = rows.into_iter().map(|(rank, value)| (rank.event_time, value)).collect();
        let has_no_times = rows.iter().all(|(time, _)| *time == rows[0].0);
        match has_no_times || expected_after(&rows, last.saturating_add(grid_of(&rows))) >= MISSING_ROWS {
            true => TimeRole::Record(last),
            false => TimeRole::Plan,
        }
    }

    /// The columns that features read, and that are this time or tell whether it is filled, like `is_current`.
    fn companions(
        &self,
        view: &ReadView<'_>,
        time: &Feature,
        values: &[Option<TimestampUs>],
    ) -> Result<BTreeSet<Name>> {
        let is_filled = values.iter().map(|value| f64::from(value.is_some())).collect();
        let is_filled = Outcomes::new(Scale::Ordered, is_filled, &vec![0; values.len()]);
        let mut companions = BTreeSet::from([time.name.clone()]);
        let is_read =
            |column: &&Feature| view.features.iter().any(|feature| feature.inputs.contains(&column.name));
        for column in view.columns.iter().filter(is_read).filter(|column| *column != time) {
            let field = stored_field(column);
            let scale = Scale::of(field.data_type());
            if is_filled.can_judge(scale)
                && is_filled.strength(scale, &self.sample.gather(&field, &self.rows, numbers)?) >= TELLS
            {
                companions.insert(column.name.clone());
            }
        }
        Ok(companions)
    }
}

/// The widest gap between the last different values. A due date that is rounded to a day, a working day or the end of a month varies its
/// distance by that much.
fn grid_of(rows: &[(TimestampUs, Option<TimestampUs>)]) -> DurationUs {
    let values: BTreeSet<TimestampUs> = rows.iter().filter_map(|(_, value)| *value).collect();
    let pairs = values.iter().rev().zip(values.iter().rev().skip(1)).take(TIMES_OF_GRID - 1);
    let gaps = pairs.map(|(later, earlier)| later.0.saturating_sub(earlier.0));
    DurationUs(gaps.filter(|gap| *gap <= WIDEST_GRID_US).max().unwrap_or(0))
}

/// How many rows of the newer half would have a value after `last`, if their values were as far from their event times as those of the
/// older half. For a due date, that is about one. `rows` are event times in ascending order, each with its value.
fn expected_after(rows: &[(TimestampUs, Option<TimestampUs>)], last: TimestampUs) -> f64 {
    let Some((median, _)) = rows.get(rows.len().saturating_sub(1) / 2) else { return 0.0 };
    let (older, newer) = rows.split_at(rows.partition_point(|(time, _)| time <= median));
    let distances = older.iter().filter_map(|(time, value)| Some((*value)?.0.saturating_sub(time.0)));
    let mut distances: Vec<i64> = distances.collect();
    distances.sort_unstable();
    let passing = newer.iter().map(|(time, _)| {
        distances.len() - distances.partition_point(|distance| *distance <= last.0.saturating_sub(time.0))
    });
    passing.sum::<usize>() as f64 / older.len() as f64
}
