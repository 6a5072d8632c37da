//! Finds the rows of a key that some labels can reach, without reading all of them.

use std::ops::Range;

use lineate_segment::{
    matcher::Visibility,
    run::{RowSource, WantedTimes},
};
use lineate_types::{TimestampUs, limits};

use super::EventPlan;
use crate::Result;

/// A search ends within this many rows, since a page is read as a whole.
const PRECISION_ROWS: usize = limits::SEGMENT_PAGE_ROWS;
/// Fewer rows of a key than this are read faster than they are searched.
const SEARCHED_ROWS: usize = 8 * PRECISION_ROWS;

impl EventPlan {
    /// Those of the rows of a key in a run that have some event times, and a few pages of others.
    ///
    /// # Errors
    /// Returns an error if the run cannot be read.
    pub fn rows_around(
        run: &dyn RowSource,
        rows: Range<u32>,
        times: &Range<i64>,
        visibility: &Visibility,
    ) -> Result<Range<u32>> {
        narrow(run, rows, times, visibility)
    }

    /// How many of the rows of a key in a run have at least an event time. Up to a page of them is left out.
    ///
    /// # Errors
    /// Returns an error if the run cannot be read.
    pub fn rows_since(
        run: &dyn RowSource,
        rows: Range<u32>,
        time: TimestampUs,
        visibility: &Visibility,
    ) -> Result<usize> {
        if !overlaps(run, &(time.0..i64::MAX)) {
            return Ok(0);
        }
        Ok((search(run, rows.clone(), time.0, visibility)?.end..rows.end).len())
    }
}

/// Whether a run can have rows with some event times.
pub(super) fn overlaps(run: &dyn RowSource, times: &Range<i64>) -> bool {
    run.event_times().is_none_or(|held| held.min.0 < times.end && times.start <= held.max.0)
}

/// Returns a part of the rows of a key that includes all with some event times. It has fewer than [`SEARCHED_ROWS`] others.
pub(super) fn narrow(
    run: &dyn RowSource,
    rows: Range<u32>,
    times: &Range<i64>,
    visibility: &Visibility,
) -> Result<Range<u32>> {
    if !overlaps(run, times) {
        return Ok(0..0);
    }
    if rows.len() < SEARCHED_ROWS {
        return Ok(rows);
    }
    let held = run.event_times();
    let start = match held.is_some_and(|held| times.start <= held.min.0) {
        true => rows.start,
        false => search(run, rows.clone(), times.start, visibility)?.start,
    };
    let end = match held.is_some_and(|held| held.max.0 < times.end) {
        true => rows.end,
        false => search(run, start..rows.end, times.end, visibility)?.end,
    };
    Ok(start..end)
}

/// How many of the rows that [`narrow`] has returned surely have these times.
pub(super) fn surely_within(run: &dyn RowSource, rows: &Range<u32>, times: &Range<i64>) -> usize {
    match run.event_times().is_some_and(|held| times.start <= held.min.0 && held.max.0 < times.end) {
        true => rows.len(),
        false => rows.len().saturating_sub(SEARCHED_ROWS),
    }
}

/// Returns a few of the rows of a key. Those before them are earlier than a time, and those after them are not.
fn search(
    run: &dyn RowSource,
    mut rows: Range<u32>,
    time: i64,
    visibility: &Visibility,
) -> Result<Range<u32>> {
    while rows.len() > PRECISION_ROWS {
        let middle = rows.start.midpoint(rows.end);
        let times =
            run.row_times(std::slice::from_ref(&(middle..middle + 1)), WantedTimes::ToSee(visibility))?;
        match times.event.first().is_some_and(|found| *found < time) {
            true => rows.start = middle + 1,
            false => rows.end = middle,
        }
    }
    Ok(rows)
}
