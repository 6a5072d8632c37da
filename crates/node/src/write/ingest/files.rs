//! Reads the files of a load, and passes their rows to a writer.

use std::mem::{replace, take};

use arrow::{
    array::{Array, BooleanBufferBuilder, RecordBatch},
    buffer::BooleanBuffer,
};
use lineate_bulk::{RangeWriter, Screen, Screened, StagedFile, TakeRows};
use lineate_intake::{Intake, Notice, NoticeKind, Read, read_ahead};
use lineate_replica::{
    Cancellation, ErasedEntities,
    read::dating::{Dater, Edits, Sending},
    rules::Breaches,
};
use lineate_segment::{logical_hash::TableHasher, schema::ViewSchema, versions::id_fields};
use lineate_state::command::SourceDraft;
use lineate_types::{EventIdentity, Hash, ViewDefinition};

use super::{
    sources::Source,
    totals::{RoundTimes, SteppedWindows},
};
use crate::{
    Result,
    api::{OnProgress, Progress},
};

/// The files of a load, and how they are read.
pub(super) struct Files<'a> {
    pub(super) view: &'a ViewDefinition,
    pub(super) intake: &'a Intake,
    pub(super) erased: &'a ErasedEntities,
    /// What dating the same rows has found.
    pub(super) edits: &'a Edits,
    /// Set if held rows are dated.
    pub(super) dating: Option<(Dater<'a>, Sending)>,
    /// Set if windows with steps read the rows.
    pub(super) steps: Option<&'a SteppedWindows>,
    pub(super) files: &'a [Source],
    pub(super) progress: &'a OnProgress,
    pub(super) cancellation: &'a Cancellation,
}

/// The rows of a load.
pub(super) struct LoadedRows {
    /// The number of rows in each file.
    pub(super) source_rows: Vec<u64>,
    /// The number of further rows in each file, which are held.
    pub(super) held_rows: Vec<u64>,
    /// The number of rows that lose to a later one of the same segment.
    pub(super) replaced: u64,
    /// Which rows of all files the rules have stopped. `None` if there are no rules.
    pub(super) stopped: Option<BooleanBuffer>,
    /// How each file was read.
    pub(super) read_as: Vec<Option<Vec<(String, String)>>>,
    /// The logical hash of all files, concatenated as one table with canonical columns. It does not depend on the
    /// segments, and can be computed from the files alone.
    pub(super) logical: Hash,
    /// What was left out, renamed or converted.
    pub(super) notices: Vec<Notice>,
}

/// What became of the rows of a batch, or of a file so far.
#[derive(Default)]
struct Counted {
    read: u64,
    held: u64,
    untimed: u64,
    erased: u64,
    breaches: Breaches,
}

impl Files<'_> {
    /// Reads all files, and passes their rows to the writer or to `hold`.
    pub(super) fn read(
        &self,
        mut writer: RangeWriter<'_>,
        mut screen: Screen,
        hold: &mut TakeRows<'_>,
    ) -> Result<LoadedRows> {
        let Self { view, intake, erased, edits, ref dating, steps, files, progress, cancellation } = *self;
        let (schema, rules, may_hold) = (intake.schema(), screen.rules.clone(), screen.held.is_some());
        let event_ids = id_fields(view).unwrap_or_default();
        let has_event_ids = !event_ids.is_empty();
        if has_event_ids {
            writer.set_event_ids(event_ids);
        }
        let mut hasher = TableHasher::new(schema.arrow())?;
        let total = Some(files.iter().map(|file| file.upload.info.bytes).sum());
        let (mut source_rows, mut held_rows) =
            (Vec::with_capacity(files.len()), Vec::with_capacity(files.len()));
        let (mut notices, mut read_as) = (Vec::new(), Vec::with_capacity(files.len()));
        let (mut bytes_before, mut rows_before, mut of_file) = (0, 0, Counted::default());
        let (mut slicer, mut stopped) = (writer.slicer(), BooleanBufferBuilder::new(0));
        let held_view = screen.held.as_ref().map(|held| held.view.clone());
        let (mut position, mut round_times) = (0, RoundTimes::default());
        let prepare = |batch: RecordBatch| -> Result<_> {
            let read = batch.num_rows() as u64;
            let Screened { kept, mut held, breaches } = screen.next(batch, &mut stopped)?;
            if let (Some((dater, sending)), Some(held_view), Some(rows)) = (dating, &held_view, &mut held) {
                *rows = dater
                    .date_held((held_view, rows), &kept, *sending)?
                    .apply(rows, &ViewSchema::of(held_view), 0)?
                    .0;
            }
            let (mut rows, erased) = erased.leave_out(kept, schema)?;
            if !edits.is_empty() {
                let next = position + rows.num_rows() as i64;
                rows = edits.apply(&rows, schema, replace(&mut position, next))?.0;
            }
            hasher.update(&rows)?;
            if steps.is_some() {
                round_times.see(schema, &rows);
            }
            let counted =
                Counted { read, held: 0, untimed: without_created_time(schema, &rows), erased, breaches };
            Ok((slicer.slice(&rows)?, held, counted))
        };
        let opened = files.iter().map(|file| match file.may_lack_created_times {
            true => intake.clone().known_at(file.known).allowing_schema_changes().open(&file.open()?),
            false => intake.open(&file.open()?),
        });
        read_ahead(opened, prepare, |read| {
            cancellation.check()?;
            let Source { path, upload, .. } =
                files.get(source_rows.len()).expect("invariant: a file ends once");
            match read {
                Read::Rows { rows: (slices, held, counted), bytes_read } => {
                    of_file.add(counted);
                    rules.iter().try_for_each(|rules| rules.check(&of_file.breaches, may_hold, path))?;
                    if let Some(held) = held {
                        of_file.held += held.num_rows() as u64;
                        hold(&held)?;
                    }
                    writer.push_slices(slices)?;
                    let (done, rows) = (bytes_before + bytes_read, writer.rows());
                    progress(Progress { phase: "reading", done, total, unit: "bytes", rows });
                }
                Read::End { notices: of_intake, facts } => {
                    let counted = take(&mut of_file);
                    notices.extend(of_intake);
                    read_as.push(SourceDraft::recorded_facts(facts, files.len()));
                    notices.extend(notice_of_untimed(schema, path, counted.untimed));
                    notices.extend(erased.notice(view, path, counted.erased));
                    notices.extend(rules.iter().flat_map(|rules| rules.notices(&counted.breaches, path)));
                    bytes_before += upload.info.bytes;
                    source_rows.push(writer.rows() - replace(&mut rows_before, writer.rows()));
                    held_rows.push(counted.held);
                }
            }
            Ok(())
        })?;
        let replaced = writer.finish(|written| {
            let (done, total) = (written.segments as u64, Some(written.of as u64));
            progress(Progress { phase: "sorting and storing", done, total, unit: "segments", rows: 0 });
            cancellation.check()
        })?;
        // Events with the same key and times are different ones, unless nothing else identifies them.
        if view.identity.as_ref().is_none_or(|identity| *identity == EventIdentity::Columns(Vec::new())) {
            notices.extend(replaced_rows(replaced));
        } else if has_event_ids {
            notices.extend(collapsed_events(replaced));
        }
        notices.extend(steps.and_then(|steps| steps.notice(view, &round_times)));
        let stopped = rules.is_some().then(|| stopped.finish());
        Ok(LoadedRows {
            source_rows,
            held_rows,
            replaced,
            stopped,
            read_as,
            logical: hasher.finish(),
            notices,
        })
    }
}

impl LoadedRows {
    /// The files that these rows were read from, as the record of their load names them.
    pub(super) fn staged_files(&self, read: &[&Source]) -> Vec<StagedFile> {
        let files = read.iter().zip(&self.source_rows).zip(&self.read_as);
        files.map(|((file, rows), read_as)| file.staged(*rows, read_as.clone())).collect()
    }
}

impl Counted {
    fn add(&mut self, batch: Self) {
        self.breaches.add(batch.breaches, Some(self.read));
        self.read += batch.read;
        self.untimed += batch.untimed;
        self.erased += batch.erased;
    }
}

/// The number of rows whose created time is null, if the view has created times.
fn without_created_time(schema: &ViewSchema, batch: &RecordBatch) -> u64 {
    let created = schema.created_time().and_then(|position| batch.columns().get(position));
    created.map_or(0, |created| created.null_count() as u64)
}

/// Returns a notice that says from when rows without a created time count as known. Nearly always, they are about earlier times.
pub(super) fn notice_of_untimed(schema: &ViewSchema, path: &str, rows: u64) -> Option<Notice> {
    let column = schema.arrow().fields().get(schema.created_time()?)?.name();
    (rows > 0).then(|| Notice {
        kind: NoticeKind::Empty,
        file: path.to_owned(),
        column: column.clone(),
        message:
            "null, so these rows count as known from this load on; `--mode event` finds them for earlier labels"
                .to_owned(),
        rows,
    })
}

/// Returns a notice about rows that are never returned, because later ones have the same key and times.
fn replaced_rows(rows: u64) -> Option<Notice> {
    let which = if rows == 1 { "1 row has".to_owned() } else { format!("{rows} rows have") };
    (rows > 0).then(|| Notice {
        kind: NoticeKind::Replaced,
        file: String::new(),
        column: String::new(),
        message: format!("{which} the same key and times as a later row of this load, which wins"),
        rows: 0,
    })
}

/// Returns a notice about rows that may be events of their own, but that the identity does not tell from later ones.
fn collapsed_events(rows: u64) -> Option<Notice> {
    let mut notice = replaced_rows(rows)?;
    notice.message += "; they have the same id but other values, so if they are separate events, add a column that tells them apart to `identity`";
    Some(notice)
}
