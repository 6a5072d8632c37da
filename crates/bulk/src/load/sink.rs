//! Carries out the policy of a load on one batch after the other.
//!
//! The work has two halves, so that a reader of files can prepare a batch in one thread while it writes the previous one in another.

use std::{mem, sync::Arc};

use arrow::{
    array::{Array, BooleanBufferBuilder, RecordBatch},
    buffer::BooleanBuffer,
    datatypes::Field,
};
use lineate_replica::{
    ErasedEntities, Replica, Result,
    read::{
        LaterFeatures,
        dating::{Dater, Edits, Sender, Sending},
    },
    rules::{Breaches, Rules},
    timing::timed_rows,
};
use lineate_segment::{logical_hash::TableHasher, schema::ViewSchema};
use lineate_state::command::WriteTiming;
use lineate_types::{Hash, Notice, TimestampUs, ViewDefinition};

use super::{Dating, LoadPolicy, RuleCheck};
use crate::{
    Screened, Written,
    range_writer::RangeWriter,
    side_rows::TakeRows,
    slicer::{Slicer, Slices},
};

/// Takes the canonical rows of a load.
pub struct LoadSink<'a> {
    /// The first half of the work on a batch.
    pub preparer: RowPreparer<'a>,
    /// The second half. It must get every prepared batch, in order.
    pub writer: RowWriter<'a>,
}

/// Leaves out erased keys, applies the rules, and times, dates and hashes the rows.
pub struct RowPreparer<'a> {
    view: &'a ViewDefinition,
    schema: &'a ViewSchema,
    later: Option<&'a LaterFeatures>,
    erased: Option<&'a ErasedEntities>,
    rules: RuleCheck<'a>,
    /// Which rows of files the rules have stopped so far.
    stopped: BooleanBufferBuilder,
    timing: WriteTiming,
    /// When the writing began, or when the live load arrived that it replaces. A later created time is still ahead.
    began: TimestampUs,
    dating: RowDating<'a>,
    hasher: TableHasher,
    slicer: Slicer<'a>,
}

/// A [`Dating`] at work.
enum RowDating<'a> {
    Kept,
    MoveEvents(Dater<'a>, Sending),
    Edited {
        edits: &'a Edits,
        /// The position of the next row in the load, before the edits.
        position: i64,
        of_held: Option<(Dater<'a>, Sending)>,
    },
}

/// Refuses the load if a rule says so, and passes the rows to their segments.
pub struct RowWriter<'a> {
    view: &'a ViewDefinition,
    ranges: RangeWriter<'a>,
    take_side: &'a mut TakeRows<'a>,
    erased: Option<&'a ErasedEntities>,
    rules: Option<Arc<Rules>>,
    /// If false, a row that a rule would hold refuses the load.
    may_hold: bool,
    is_of_files: bool,
    counts: RowCounts,
}

/// A batch that is ready for a [`RowWriter`].
pub struct PreparedBatch {
    slices: Slices,
    held: Option<RecordBatch>,
    counts: RowCounts,
}

/// What became of a batch. It is for the checks that only one route has.
pub struct BatchOutcome {
    /// The rows that came to the rules. Rows of files still include those of erased keys.
    pub judged: RecordBatch,
    /// The rows that the view gets.
    pub kept: RecordBatch,
    /// The rows that the view with held rows gets, at least one.
    pub held: Option<RecordBatch>,
}

/// What became of some rows.
#[derive(Default)]
pub struct RowCounts {
    /// The rows that the route has passed.
    pub offered: u64,
    /// The rows that rules hold.
    pub held: u64,
    /// The rows that were left out because of an erasure.
    pub erased: u64,
    /// The written rows whose created time is null, if the view has created times and the write is not live.
    pub untimed: u64,
    /// The rules that the rows break.
    pub breaches: Breaches,
}

impl LoadSink<'_> {
    /// Prepares and writes rows that have no file.
    ///
    /// # Errors
    /// Those of [`RowPreparer::prepare`] and [`RowWriter::write`].
    pub fn push(&mut self, rows: RecordBatch) -> Result<BatchOutcome> {
        let (batch, outcome) = self.preparer.prepare(rows)?;
        self.writer.write(batch, "")?;
        Ok(outcome)
    }
}

impl<'a> RowPreparer<'a> {
    pub(super) fn new(
        replica: &'a Replica,
        view: &'a ViewDefinition,
        schema: &'a ViewSchema,
        later: Option<&'a LaterFeatures>,
        slicer: Slicer<'a>,
        erased: Option<&'a ErasedEntities>,
        policy: LoadPolicy<'a>,
    ) -> Result<Self> {
        let LoadPolicy { erased: _, rules, timing, dating } = policy;
        let began = match &dating {
            Dating::Edited { sending: Some((arrival, _)), .. } if timing == WriteTiming::Inherited => {
                *arrival
            }
            _ => replica.commands.now(),
        };
        let dating = match dating {
            Dating::Kept => RowDating::Kept,
            Dating::MoveEvents => match Dater::of(replica, view, schema).filter(Dater::has_unique_ids) {
                Some(dater) => RowDating::MoveEvents(dater, (began, Sender::Copy)),
                None => RowDating::Kept,
            },
            Dating::Edited { edits, sending, replaced } => {
                let dater = Dater::of(replica, view, schema).map(|dater| dater.replacing(replaced));
                RowDating::Edited { edits, position: 0, of_held: dater.zip(sending) }
            }
        };
        let hasher = TableHasher::new(schema.arrow())?;
        Ok(Self {
            view,
            schema,
            later,
            erased,
            rules,
            stopped: BooleanBufferBuilder::new(0),
            timing,
            began,
            dating,
            hasher,
            slicer,
        })
    }

    /// Applies the policy to the next canonical rows.
    ///
    /// # Errors
    /// They have other columns, a key is too long, or stored rows that date them cannot be read.
    pub fn prepare(&mut self, rows: RecordBatch) -> Result<(PreparedBatch, BatchOutcome)> {
        let mut counts = RowCounts { offered: rows.num_rows() as u64, ..RowCounts::default() };

        // Rules know the rows of files by their positions, so the rows of erased keys must keep their places until the rules are done.
        let is_of_files = matches!(self.rules, RuleCheck::OfFiles(_));
        let judged = if is_of_files { rows } else { self.leave_out_erased(rows, &mut counts)? };
        let Screened { kept, held, breaches } = match &mut self.rules {
            RuleCheck::OfFiles(screen) => screen.next(judged.clone(), &mut self.stopped)?,
            RuleCheck::OfCopies(screen) => screen.next_copies(judged.clone())?,
            RuleCheck::Releasing { .. } | RuleCheck::Skipped => {
                Screened { kept: judged.clone(), held: None, breaches: Breaches::default() }
            }
        };
        let held = held.map(|held| self.date_held(held, &kept)).transpose()?;
        let kept = if is_of_files { self.leave_out_erased(kept, &mut counts)? } else { kept };

        // Dating can add and drop rows, so only its result is hashed and counted.
        let kept = self.date(self.timed(self.view, kept)?)?;
        self.hasher.update(&kept)?;
        let created_times = self.schema.created_time().and_then(|position| kept.columns().get(position));
        let created_times = created_times.filter(|_| self.timing != WriteTiming::Live);
        counts.untimed = created_times.map_or(0, |times| times.null_count() as u64);
        counts.held = held.as_ref().map_or(0, |held| held.num_rows() as u64);
        counts.breaches = breaches;
        let stored = match self.later {
            Some(later) => later.complete(&kept)?.0,
            None => kept.clone(),
        };
        let batch = PreparedBatch { slices: self.slicer.slice(&stored)?, held: held.clone(), counts };
        Ok((batch, BatchOutcome { judged, kept, held }))
    }

    fn leave_out_erased(&self, rows: RecordBatch, counts: &mut RowCounts) -> Result<RecordBatch> {
        let Some(erased) = self.erased else { return Ok(rows) };
        let (staying, left_out) = erased.leave_out(rows, self.schema)?;
        counts.erased += left_out;
        Ok(staying)
    }

    /// Rules and erasures judge the times that rows state, so this must follow them.
    fn timed(&self, view: &ViewDefinition, rows: RecordBatch) -> Result<RecordBatch> {
        timed_rows(view, rows, self.timing, self.began)
    }

    /// `passed` are the other rows of the same batch.
    fn date_held(&self, held: RecordBatch, passed: &RecordBatch) -> Result<RecordBatch> {
        let Some(held_view) = self.rules.side_view() else { return Ok(held) };
        let held = self.timed(held_view, held)?;
        let RowDating::Edited { of_held: Some((dater, sending)), .. } = &self.dating else { return Ok(held) };
        let edits = dater.date_held((held_view, &held), &self.timed(self.view, passed.clone())?, *sending)?;
        Ok(edits.apply(&held, &ViewSchema::of(held_view), 0)?.0)
    }

    fn date(&mut self, rows: RecordBatch) -> Result<RecordBatch> {
        match &mut self.dating {
            RowDating::Kept => Ok(rows),
            RowDating::MoveEvents(dater, sending) => {
                let sending = *sending;
                Ok(dater.date(&rows, |_| sending)?.apply(&rows, self.schema, 0)?.0)
            }
            RowDating::Edited { edits, .. } if edits.is_empty() => Ok(rows),
            RowDating::Edited { edits, position, .. } => {
                let first = *position;
                *position += rows.num_rows() as i64;
                Ok(edits.apply(&rows, self.schema, first)?.0)
            }
        }
    }

    /// Returns the logical hash of the rows, and [`WrittenLoad::stopped`](super::WrittenLoad::stopped).
    pub(super) fn finish(mut self) -> (Hash, Option<BooleanBuffer>) {
        let has_judged = matches!(&self.rules, RuleCheck::OfFiles(screen) if screen.rules.is_some());
        let stopped = has_judged.then(|| self.stopped.finish());
        (self.hasher.finish(), stopped)
    }
}

impl<'a> RowWriter<'a> {
    pub(super) fn new(
        view: &'a ViewDefinition,
        ranges: RangeWriter<'a>,
        take_side: &'a mut TakeRows<'a>,
        erased: Option<&'a ErasedEntities>,
        check: &RuleCheck<'_>,
    ) -> Self {
        let rules = check.screen().and_then(|screen| screen.rules.clone());
        let is_of_files = matches!(check, RuleCheck::OfFiles(_));
        // Only files are also loaded into earlier versions, which hold no rows.
        let may_hold = !is_of_files || check.side_view().is_some();
        Self { view, ranges, take_side, erased, rules, may_hold, is_of_files, counts: RowCounts::default() }
    }

    /// Names the columns that identify events, before any row is written. A row then counts as
    /// [replaced](super::WrittenLoad::replaced) only by a later one with the same id and other values.
    pub fn set_event_ids(&self, ids: Vec<Field>) {
        self.ranges.set_event_ids(ids);
    }

    /// Writes the next batch. `file` is the path that a refusal names, and is empty for rows without a file.
    ///
    /// # Errors
    /// A rule refuses a row, or a segment cannot be written.
    pub fn write(&mut self, batch: PreparedBatch, file: &str) -> Result<()> {
        let PreparedBatch { slices, held, counts } = batch;
        let rows_before = self.is_of_files.then_some(self.counts.offered);
        self.counts.breaches.add(counts.breaches, rows_before);
        self.counts.offered += counts.offered;
        self.counts.held += counts.held;
        self.counts.erased += counts.erased;
        self.counts.untimed += counts.untimed;
        if let Some(rules) = &self.rules {
            rules.check(&self.counts.breaches, self.may_hold, file)?;
        }
        if let Some(held) = &held {
            self.write_side(held)?;
        }
        self.ranges.push_slices(slices)
    }

    /// Writes canonical rows of the view with held rows.
    ///
    /// # Errors
    /// The policy has no such view, or a segment cannot be written.
    pub fn write_side(&mut self, rows: &RecordBatch) -> Result<()> {
        (self.take_side)(rows)
    }

    /// The number of rows that the view has got so far, from all files.
    pub fn rows(&self) -> u64 {
        self.ranges.rows()
    }

    /// What became of the rows since the last file ended.
    pub const fn counts(&self) -> &RowCounts {
        &self.counts
    }

    /// The notice about the rows of erased keys since the last file ended.
    pub fn notice_of_erased(&self, file: &str) -> Option<Notice> {
        self.erased?.notice(self.view, file, self.counts.erased)
    }

    /// The notices about the rules that rows have broken since the last file ended.
    pub fn notices_of_rules(&self, file: &str) -> Vec<Notice> {
        self.rules.iter().flat_map(|rules| rules.notices(&self.counts.breaches, file)).collect()
    }

    /// Returns the counts of a file, and begins those of the next one.
    pub fn end_file(&mut self) -> RowCounts {
        mem::take(&mut self.counts)
    }

    /// Waits for all segments. Returns the number of rows that later ones replace.
    pub(super) fn finish(self, on_segment: impl FnMut(Written) -> Result<()>) -> Result<u64> {
        self.ranges.finish(on_segment)
    }
}
