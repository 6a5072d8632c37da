//! What a leader does by itself: it freezes, seals and compacts runs, removes old rows and training sets, and erases texts.
//!
//! The commands are built from the leader's state. If a conflicting command is applied first, they are rejected.

use lineate_segment::segment::SegmentInfo;
use lineate_state::{
    command::{Command, Compact, Erase, Remove, RemoveOldRows, RewrittenBlob, RunKey, Seal},
    rows::{History, SealedRun},
};
use lineate_storage::{SeededRng, blob::MemBlobs};
use lineate_types::{Hash, HistoryId, TimestampUs, ViewId};

use crate::{
    Result,
    commands::{LASTING, RETENTION_US, SHORT_LIVED, Work, commitment, history_of, project, text_file},
    rows::{self, Row},
    state::State,
};

/// Segments of a history from which some are compacted, and how many.
const SEGMENTS: usize = 3;

/// Chooses something to do. Returns `None` if there is no need for it. `number` is used once.
pub(crate) fn next(
    state: &State,
    files: &MemBlobs,
    now: TimestampUs,
    random: &mut SeededRng,
    number: u64,
) -> Result<Option<Work>> {
    let view: ViewId = if random.chance(500) { LASTING } else { SHORT_LIVED };
    let id = history_of(view);
    let history = state.store.rows.history(id);
    match random.below(12) {
        0..2 => Ok(history.and_then(|history| freeze(id, history))),
        2..6 => history.map_or(Ok(None), |history| seal(id, history, number)),
        6..8 => history.map_or(Ok(None), |history| compact(id, history, files)),
        8..10 => remove_old(state, files, now, number),
        10 => Ok(erase(state)),
        _ => remove(state, number),
    }
}

fn freeze(id: HistoryId, history: &History) -> Option<Work> {
    history.open.as_ref().map(|_| Command::Freeze(vec![id]).into())
}

fn seal(id: HistoryId, history: &History, number: u64) -> Result<Option<Work>> {
    let Some((run, frozen)) = history.frozen.first_key_value() else { return Ok(None) };
    let Some((segment, file)) = rows::to_segment(id, &rows::of_run(frozen)?, true) else { return Ok(None) };
    let run = RunKey { history: id, run: *run };
    let command = Command::Seal(Seal { run, segment, hashes: commitment(number, 0), sources: None });
    Ok(Some(Work { command, files: vec![file] }))
}

fn compact(id: HistoryId, history: &History, files: &MemBlobs) -> Result<Option<Work>> {
    if history.sealed.len() < SEGMENTS {
        return Ok(None);
    }
    let inputs = history.sealed.iter().take(SEGMENTS);
    let Some((inputs, rows)) = read_all(inputs, files)? else { return Ok(None) };
    let Some((output, file)) = rows::to_segment(id, &rows, true) else { return Ok(None) };
    let command = Command::Compact(Compact { history: id, inputs, output });
    Ok(Some(Work { command, files: vec![file] }))
}

/// Removes the rows that their view no longer keeps.
fn remove_old(state: &State, files: &MemBlobs, now: TimestampUs, number: u64) -> Result<Option<Work>> {
    let id = history_of(SHORT_LIVED);
    let Some(history) = state.store.rows.history(id) else { return Ok(None) };
    let before = TimestampUs(now.0 - RETENTION_US);
    let is_old = |time: TimestampUs| time < before;
    // Old rows in memory must be sealed first.
    if history.unsealed().any(|(_, run)| run.rows.earliest_event_time().is_some_and(is_old)) {
        return match freeze(id, history) {
            Some(freeze) => Ok(Some(freeze)),
            None => seal(id, history, number),
        };
    }
    let old = history.sealed.iter().filter(|(_, run)| is_old(run.segment.event_times.min));
    let Some((inputs, rows)) = read_all(old, files)?.filter(|(inputs, _)| !inputs.is_empty()) else {
        return Ok(None);
    };
    let kept: Vec<Row> = rows.into_iter().filter(|row| !is_old(row.event_time)).collect();
    let (outputs, files): (Vec<SegmentInfo>, Vec<_>) = rows::to_segment(id, &kept, true).into_iter().unzip();
    let command = Command::RemoveOldRows(RemoveOldRows {
        history: id,
        before,
        inputs,
        outputs,
        note: commitment(number, 0),
        table: None,
    });
    Ok(Some(Work { command, files }))
}

/// The numbers and the rows of some segments. `None` if a file is not on this disk.
fn read_all<'a>(
    segments: impl Iterator<Item = (&'a u64, &'a SealedRun)>,
    files: &MemBlobs,
) -> Result<Option<(Vec<u64>, Vec<Row>)>> {
    let (mut numbers, mut rows) = (Vec::new(), Vec::new());
    for (number, run) in segments {
        let Some(of_segment) = rows::of_segment(&run.segment, files)? else { return Ok(None) };
        numbers.push(*number);
        rows.extend(of_segment);
    }
    Ok(Some((numbers, rows)))
}

/// Erases the path of a loaded file.
fn erase(state: &State) -> Option<Work> {
    let meta = &state.store.meta;
    let is_left = |text: &lineate_state::meta::Text| {
        text.what == "path" && !meta.ledger().erased().contains(&text.commitment)
    };
    let (about, erased) = meta.loads().find_map(|(_, load)| {
        let text = meta.texts_of(&load.record).ok()?.into_iter().find(is_left)?;
        Some((load.record, text.commitment.0))
    })?;
    let blob = meta.texts().blob_of(&erased).ok()??;
    let referenced = meta.texts().referenced_in(&blob).ok()??;
    let left: Vec<Hash> = referenced.iter().copied().filter(|text| *text != erased).collect();
    let (replacement, file) = text_file(&left);
    let is_needed = !left.is_empty();
    let rewritten = RewrittenBlob {
        blob,
        referenced: referenced.len() as u32,
        replacement: is_needed.then_some(replacement),
    };
    let erase = Erase { about, texts: [erased].into(), rewritten: vec![rewritten], order: None };
    Some(Work { command: Command::Erase(erase), files: if is_needed { vec![file] } else { Vec::new() } })
}

/// Removes the oldest training set.
fn remove(state: &State, number: u64) -> Result<Option<Work>> {
    let Some(dataset) = state.store.meta.datasets().next() else { return Ok(None) };
    let records = [dataset.record].into();
    let remove = Remove {
        project: project()?,
        records,
        note: commitment(number, 0),
        histories: Default::default(),
        rows_only: None,
    };
    Ok(Some(Command::Remove(remove).into()))
}
