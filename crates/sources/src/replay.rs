//! Reads all that a source still has, beside its task, and hands it to a replay (`docs/design/sources.md#replays`).

use std::{collections::BTreeSet, pin::pin, time::Duration};

use lineate_node::{
    Error, Node, Result,
    api::{Messages, OnProgress, Progress},
    sources::SourceFile,
};
use lineate_state::catalog::sources::{Changes, Origin, Source};
use lineate_types::{Action, ErrorKind, Name, Phrase, Principal, Problem, TimestampUs, phrase};
use tokio::time::timeout;

use crate::{
    Sources,
    commit::{HistoryReplay, ReplayOptions, ReplayedRows, SourceWriter, StateReplay},
    following,
    listing::{DownloadOutcome, FilePattern, Place},
    reader::{Event, Failure},
    task::Task,
};

/// How often a replay that waits for its source looks whether that fails, and how many times.
const WAIT_PAUSE: Duration = Duration::from_secs(5);
const WAITS: usize = 720;

/// What takes the rows.
enum ReplayTarget<'r, 'a> {
    History(&'r mut HistoryReplay<'a>),
    States(&'r mut StateReplay<'a>),
}

impl Sources {
    /// Reads what a source still has with the present definition, and repairs its view in one commit.
    ///
    /// # Errors
    /// The source does not run or cannot be read, rows could count twice, or this node does not lead. Then nothing is committed.
    pub async fn replay(
        &self,
        node: &Node,
        principal: &Principal,
        (project, view): (&Name, &Name),
        options: ReplayOptions,
        progress: OnProgress,
    ) -> Result<ReplayedRows> {
        if !options.is_plan && node.sources().stored(project, view)?.source.max_drift.is_some() {
            return Err(refusal(
                "`max_drift` cannot measure a replay, which could serve a broken table; check the table, and apply the view without \
                 `max_drift` until the replay is done",
            ));
        }
        let listed = node.tasks().list_work("replay", Some(project.clone()), view.to_string());
        let progress = listed.following(progress);
        let task = self.task(node, project, view);
        let has_caught_up = self.catch_up(&task, &progress).await?;
        let writer = SourceWriter::open(node, project, view).await?;
        if StateReplay::is_for(&writer) {
            let _turn = task.control.turn.lock().await;
            let writer = SourceWriter::open(node, project, view).await?;
            let mut replay = StateReplay::new(writer.clone(), options)?;
            read(&task, &writer, None, ReplayTarget::States(&mut replay), &progress).await?;
            return replay.finish(principal).await;
        }
        let mut replay = HistoryReplay::new(writer.clone(), options).await?;
        read(&task, &writer, options.since, ReplayTarget::History(&mut replay), &progress).await?;

        // The task commits what was read beyond its position. So no row is added here that it would add again.
        let has_caught_up = has_caught_up && self.catch_up(&task, &progress).await?;
        let _turn = if options.is_plan { None } else { Some(task.control.turn.lock().await) };
        if node.sources().stored(project, view)?.source != writer.stored().source {
            return Err(refusal("its source was changed meanwhile; repeat it"));
        }
        replay.finish(principal, has_caught_up, progress).await
    }

    /// Waits for a source. Returns false if it fails, but compares its table: the rows that need the replay can be what stops it.
    async fn catch_up(&self, task: &Task, progress: &OnProgress) -> Result<bool> {
        let Task { node, project, view, .. } = task;
        let source = node.sources().stored(project, view)?.source;
        let mut waiting = pin!(self.wait(node, project, view));
        let mut outcome = Err(refusal(
            phrase!("its source is behind; run {wait} first"; wait = Action::wait_for_source(view)),
        ));
        for _ in 0..WAITS {
            progress(Progress { phase: "waiting for the source", ..Progress::default() });
            if let Ok(waited) = timeout(WAIT_PAUSE, waiting.as_mut()).await {
                outcome = waited;
                break;
            }
            if let Some((why, _)) = node.sources().observation(project, view).and_then(|seen| seen.failure) {
                outcome = Err(refusal(phrase!("its source is retrying: {why}"; why = why)));
                break;
            }
        }
        let compares = source.mirrors_or_compares();
        let is_paused =
            node.sources().stored(project, view)?.mode == lineate_state::command::SourceMode::Paused;
        match outcome {
            Err(Error::State(_)) if compares && !is_paused => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }
}

async fn read(
    task: &Task,
    writer: &SourceWriter<'_>,
    since: Option<TimestampUs>,
    target: ReplayTarget<'_, '_>,
    progress: &OnProgress,
) -> Result<()> {
    let defined = &writer.stored().source;
    let source = Source { since: since.max(defined.since), compare: None, ..defined.clone() };
    match &defined.origin {
        Origin::Files { pattern } => read_files(task, writer, &source, pattern, target, progress).await,
        _ => read_messages(task, writer, source, target, progress).await,
    }
}

/// Runs a reader from no position, until it has caught up for the first time.
async fn read_messages(
    task: &Task,
    writer: &SourceWriter<'_>,
    source: Source,
    mut target: ReplayTarget<'_, '_>,
    progress: &OnProgress,
) -> Result<()> {
    let mut request = following::request(task, writer).map_err(|failure| unreadable(task, failure))?;
    request.source = source;
    request.position = None;
    // A renewal would send the rows of a mirror twice.
    request.columns.shortest_ttl = None;
    if let ReplayTarget::History(replay) = &target {
        for column in following::columns(&replay.views()).used {
            if !request.columns.used.contains(&column) {
                request.columns.used.push(column);
            }
        }
    }
    let mut reader =
        following::ReplayReader::start(task, request).map_err(|failure| unreadable(task, failure))?;
    let mut done: u64 = 0;
    loop {
        let all: Vec<Messages> =
            match reader.next_event().await.map_err(|failure| unreadable(task, failure))? {
                Event::Progress(reached) if reached.complete_until.is_some() => return Ok(()),
                Event::SurveyNeed(answer) => {
                    // If the reader has ended, the next event says why.
                    let _ =
                        answer.send(crate::reader::SurveyNeed { first_erasure: None, has_old_rows: false });
                    continue;
                }
                Event::Rows(messages) => vec![messages],
                Event::Batch(batch) => batch.messages,
                Event::Columns(table) => {
                    writer.check_columns(table)?;
                    continue;
                }
                _ => continue,
            };
        done += all.iter().map(|messages| messages.envelopes.len() as u64).sum::<u64>();
        match &mut target {
            ReplayTarget::History(replay) => replay.add_messages(all).await?,
            ReplayTarget::States(replay) => {
                for messages in all {
                    replay.add_messages(messages).await?;
                }
            }
        }
        progress(Progress { phase: "reading the source", done, unit: "rows", ..Progress::default() });
    }
}

/// Reads the files that are not rejected, one at a time and the oldest first.
async fn read_files(
    task: &Task,
    writer: &SourceWriter<'_>,
    source: &Source,
    pattern: &str,
    mut target: ReplayTarget<'_, '_>,
    progress: &OnProgress,
) -> Result<()> {
    let failed = |failure: Failure| unreadable(task, failure);
    let pattern = FilePattern::new(pattern).map_err(Error::Invalid)?.since(source.since);
    let place = Place::of(task.connection(source).map_err(failed)?).await.map_err(failed)?;
    let rejected = writer.rejected_files().await?;
    let mut files = place.list(&pattern).await.map_err(failed)?;
    files.retain(|file| {
        file.bytes > 0
            && !rejected.contains_key(&file.path)
            && source.since.is_none_or(|since| file.modified >= since)
    });
    files.sort_by_key(|file| file.modified);
    let total = Some(files.iter().map(|file| file.bytes).sum::<u64>());
    let mut done: u64 = 0;
    let mut seen = BTreeSet::new();
    for listed in &files {
        progress(Progress { phase: "reading the source", done, total, unit: "bytes", rows: 0 });
        done += listed.bytes;
        let mut sink = task.node.writes().upload().await?;
        let outcome = place.download(listed, &mut sink).await.map_err(failed)?;
        if outcome == DownloadOutcome::Outdated {
            return Err(refusal(format!("`{}` has changed meanwhile; repeat it", listed.path)));
        }
        let uploaded = sink.finish().await?;
        let upload = task.node.writes().uploads().take(uploaded.id)?;

        // As in a load, equal bytes count once in each partition.
        let directories = listed.path.rsplit('/').skip(1);
        let partitions: Vec<String> =
            directories.filter(|name| name.contains('=')).map(str::to_owned).collect();
        let is_copy = source.changes != Some(Changes::Mirror) && !seen.insert((upload.info.hash, partitions));
        if is_copy || outcome == DownloadOutcome::Archived {
            continue;
        }
        let name = format!("{}/{} ({})", source.connection, listed.path, listed.version());
        let file = SourceFile { name, upload, known: None, is_again: true };
        match &mut target {
            ReplayTarget::History(replay) => replay.add_file(file, listed.modified).await?,
            ReplayTarget::States(replay) => replay.add_file(&file).await?,
        }
    }
    Ok(())
}

fn unreadable(task: &Task, failure: Failure) -> Error {
    let (Failure::Outage(why) | Failure::Stop(why)) = failure else { return Error::Cancelled };
    refusal(phrase!("its source cannot be read: {why}"; why = task.without_secrets(&why)))
}

fn refusal(why: impl Into<Phrase>) -> Error {
    Problem::new(ErrorKind::Conflict, phrase!("the view was not replayed, because {why}"; why = why)).into()
}
