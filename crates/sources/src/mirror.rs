//! Mirrors a folder: once its files have changed and settled, their rows are compared with the view (`docs/design/sources.md`).

use std::{
    collections::BTreeSet,
    convert::Infallible,
    time::{Duration, Instant},
};

use lineate_node::{
    Error,
    sources::{ComparedFile, SourceFile},
};
use lineate_state::{
    catalog::sources::is_timed_by_source,
    command::{KnownFile, SourcePosition, SourceStep},
};
use lineate_types::{
    Action, DurationUs, ErrorKind, EventIdentity, HasKind, Hash, Phrase, TimestampUs, phrase,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{
    commit::SourceWriter,
    files::{self, IS_ARCHIVED, NEVER_MATCHED},
    listing::{DownloadOutcome, FilePattern, ListedFile, Listing, Place, hash_of_files},
    misfit::Misfit,
    reader::Failure,
    task::Task,
};

/// How long changed files must stay the same, unless `every` is shorter or a caller waits.
const SETTLING: Duration = Duration::from_secs(30);
/// A folder that has gained files at each listing for so long is compared without its newest ones.
const LONGEST_GROWTH: Duration = Duration::from_secs(600);
/// The most loads that the advice for events without ids names.
const NAMED_LOADS: usize = 16;
/// The check fails if changes could not be read for so long.
const LONGEST_UNSETTLED: Duration = Duration::from_secs(3_600);
/// The most files that one step records.
const FILES_IN_STEP: usize = 16_384;
/// The most notices about the files of one reading.
const NOTICES: usize = 16;
const IS_TRUNCATED: &str = "the file had rows, and has no bytes now; write it again, or delete it";
const IS_EMPTY: &str = "all its files are gone or empty, as if their directory were not mounted, so the view keeps its rows; to delete \
                        them all, write a file that has the columns and no rows";
const HAS_UNFIT_FILES: &str =
    "no rows are deleted while one of its files is rejected; correct or remove that file";

/// What the view was last compared with (`docs/formats/state.md`).
#[derive(Default, Serialize, Deserialize)]
struct MirrorPosition {
    /// The tag of the files and of the definitions.
    mirrored: String,
    /// When that was.
    read_at: i64,
    /// How many of the files were rejected.
    unfit: u64,
}

/// Which files of a folder are read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileScope {
    /// All, and they are compared with the view.
    All,
    /// New ones, which are appended if they cannot replace any row.
    Added,
}

struct FolderMirror<'t> {
    task: &'t Task,
    place: Place,
    position: MirrorPosition,
    /// Whether rejected rows or files may fit by now.
    is_retry_due: bool,
    /// Whether this task has committed a reading. A new version of the view begins a new task.
    has_read: bool,
    notices: BTreeSet<Phrase>,
}

/// Mirrors the files until that fails.
pub(crate) async fn follow(
    task: &Task,
    writer: &mut SourceWriter<'_>,
    pattern: &str,
) -> Result<Infallible, Failure> {
    let source = writer.stored().source.clone();
    let pattern = FilePattern::new(pattern).map_err(Failure::outage)?.since(source.since);
    let every = Duration::from_micros(source.every.0.unsigned_abs());
    let position: MirrorPosition = files::stored_position(writer);
    let place = Place::of(task.connection(&source)?).await?;
    // A retry and a change of rules both make a task begin again.
    // An acceptance of drift must end with the next listing, even if the files are as they were before the stop.
    let has_acceptance = writer.stored().drift.as_ref().is_some_and(|drift| !drift.accepted.is_empty());
    let is_retry_due = position.unfit > 0 || has_acceptance || writer.count_rejected().await? > 0;
    let mut mirror =
        FolderMirror { task, place, position, is_retry_due, has_read: false, notices: BTreeSet::new() };
    let mut previous: Vec<ListedFile> = Vec::new();
    let mut previous_at = TimestampUs(0);
    let mut unsettled_since: Option<Instant> = None;
    let mut growing_since = Instant::now();
    loop {
        let now = task.node.time().now();
        let Listing { files: mut listed, staging, .. } = mirror.place.list_folder(&pattern).await?;
        listed.retain(|file| source.since.is_none_or(|since| file.modified >= since));
        let modified_at = listed.iter().filter(|file| file.bytes > 0).map(|file| file.modified).max();
        let is_empty = modified_at.is_none();

        let complete_until = if staging.is_some() {
            None
        } else if is_empty || mirror.is_current(writer, &listed, now).await? {
            Some(now)
        } else if listed == previous {
            let is_read = mirror.append(writer, &listed, now).await?
                || mirror.read(writer, &listed, &listed, FileScope::All, now).await?;
            is_read.then_some(now)
        } else if listed.starts_with(&previous) {
            // A folder that grows all the time never settles as a whole.
            let is_overdue = unsettled_since.is_some() && growing_since.elapsed() >= LONGEST_GROWTH;
            // `max_drift` measures an export of several files as one.
            let may_append = source.max_drift.is_none() || is_overdue;
            let is_read = (may_append && mirror.append(writer, &previous, now).await?)
                || (is_overdue && mirror.read(writer, &previous, &previous, FileScope::All, now).await?);
            is_read.then_some(previous_at)
        } else {
            None
        };
        if unsettled_since.is_none() || staging.is_some() || !listed.starts_with(&previous) {
            growing_since = Instant::now();
        }
        writer.check_current()?;
        writer.note_caught_up(complete_until).await?;
        unsettled_since =
            if complete_until.is_some() { None } else { Some(unsettled_since.unwrap_or_else(Instant::now)) };
        task.observe(|seen| seen.modified_at = modified_at);
        mirror.report(complete_until, is_empty, staging.as_deref(), unsettled_since);
        previous = listed;
        previous_at = now;

        let pause = if complete_until == Some(now) { every } else { every.min(SETTLING) };
        let renewal = writer
            .renewal_interval()
            .map_or(pause, |interval| Duration::from_micros(interval.0.unsigned_abs() / 2));
        // A release must not shorten the time in which changed files settle.
        let compared =
            (complete_until == Some(now) && !is_empty).then_some(TimestampUs(mirror.position.read_at));
        files::wait_for_listing(task, writer, pause.min(renewal.max(Duration::from_secs(1))), compared)
            .await?;
    }
}

/// Whether the rows have no event time of their own.
fn lacks_event_times(writer: &SourceWriter<'_>) -> bool {
    writer.views().any(is_timed_by_source)
}

impl FolderMirror<'_> {
    /// Whether a comparison with these files would write nothing.
    async fn is_current(
        &self,
        writer: &SourceWriter<'_>,
        listed: &[ListedFile],
        now: TimestampUs,
    ) -> Result<bool, Failure> {
        if writer.last_release() > Some(TimestampUs(self.position.read_at)) {
            return Ok(false);
        }
        let age = DurationUs(now.0.saturating_sub(self.position.read_at));
        if self.is_retry_due || writer.has_expired_rows(now) || writer.is_renewal_due(age) {
            return Ok(false);
        }
        Ok(self.tag_of(writer, listed).await? == self.position.mirrored)
    }

    async fn tag_of(&self, writer: &SourceWriter<'_>, listed: &[ListedFile]) -> Result<String, Failure> {
        // An erased key can only come back once a snapshot after its erasure has lacked it.
        let erasures = writer.count_erasures().await?;
        let text = format!("folder {} {} {erasures}", hash_of_files(listed), newest_version(writer));
        let tags = self.task.node.sources().tags(&[text]).await?;
        Ok(tags.iter().map(Hash::to_string).collect())
    }

    /// Reads only the new files, if nothing else has changed. Returns whether that has made the view current.
    async fn append(
        &mut self,
        writer: &mut SourceWriter<'_>,
        listed: &[ListedFile],
        now: TimestampUs,
    ) -> Result<bool, Failure> {
        if lacks_event_times(writer) {
            return Ok(false);
        }
        let mut changed = files::tagged(self.task, listed.to_vec()).await?;
        changed.retain(files::TaggedFile::is_changed);
        let paths: BTreeSet<String> = changed.into_iter().map(|one| one.file.path).collect();
        let (added, kept): (Vec<ListedFile>, Vec<ListedFile>) =
            listed.iter().cloned().partition(|file| paths.contains(&file.path));
        if added.is_empty() || !self.is_current(writer, &kept, now).await? {
            return Ok(false);
        }
        self.read(writer, listed, &added, FileScope::Added, now).await
    }

    /// Reads the `wanted` ones of the listed files, and commits them. Returns false, and commits nothing, if one has changed again or
    /// cannot be appended.
    async fn read(
        &mut self,
        writer: &mut SourceWriter<'_>,
        listed: &[ListedFile],
        wanted: &[ListedFile],
        scope: FileScope,
        now: TimestampUs,
    ) -> Result<bool, Failure> {
        let task = self.task;
        let earliest = TimestampUs(self.position.read_at.saturating_add(1));
        let at = now.max(earliest);
        let mirrored = self.tag_of(writer, listed).await?;
        let mut unfit = if scope == FileScope::Added { self.position.unfit } else { 0 };
        let mut load = writer.begin_load()?;
        let mut known: Vec<(Hash, KnownFile)> = Vec::new();
        let mut notices: BTreeSet<Phrase> = BTreeSet::new();
        // The rows of an unchanged file are only written again for a new version, a renewal, or after a withdrawal.
        let names_unchanged = !self.has_read || lacks_event_times(writer) || has_withdrawals(task, writer);
        let mut changed_files: Vec<ComparedFile> = Vec::new();
        let mut unchanged_files: Vec<ComparedFile> = Vec::new();

        if scope == FileScope::All {
            writer.forget_fields();
        }

        // Only one file is on the disk at a time.
        for (done, one) in files::tagged(task, wanted.to_vec()).await?.into_iter().enumerate() {
            writer.check_current()?;
            task.observe(|seen| seen.behind = Some((wanted.len() - done) as u64));
            let Some(fetched) = files::fetch(task, writer, &self.place, &one.file).await? else {
                return Ok(false);
            };
            let loaded = one.before.and_then(|before| before.loaded);
            let mut error = if fetched.outcome == DownloadOutcome::Archived {
                Some(IS_ARCHIVED.to_owned())
            } else if one.file.bytes == 0 && loaded.is_some() {
                Some(IS_TRUNCATED.to_owned())
            } else if loaded == Some(fetched.content) {
                None
            } else {
                // A file that breaks off must not bring its first rows.
                let checked = writer.check_file(&fetched.file).await;
                checked.err().map(reason).transpose()?
            };
            if error.is_none() {
                if scope == FileScope::Added && may_replace_rows(task, writer, &fetched.file).await? {
                    return Ok(false);
                }
                // No modification time says when a file was restored, or when the one that hid its rows was deleted.
                let may_change_rows = scope == FileScope::All && self.position.read_at > 0;
                let time = if may_change_rows || lacks_event_times(writer) {
                    at
                } else {
                    one.file.modified.clamp(earliest, at)
                };
                match writer.spool_file(&mut load, &fetched.file, &one.file.path, time).await {
                    Ok(lines) => {
                        notices.extend(lines.into_iter().take(NOTICES.saturating_sub(notices.len())))
                    }
                    Err(cause) => error = Some(reason(cause)?),
                }
            }
            if let Some(error) = &error {
                writer.spool_unfit_file(&mut load, &one.file.path, error, at).await?;
                unfit += 1;
            } else if one.file.bytes > 0 && (one.is_changed() || names_unchanged) {
                let named = if one.is_changed() { &mut changed_files } else { &mut unchanged_files };
                let mut compared = ComparedFile::of(&fetched.file).await?;
                compared.has_new_bytes = loaded != Some(fetched.content);
                named.push(compared);
            }
            let loaded = if error.is_none() && one.file.bytes > 0 { Some(fetched.content) } else { loaded };
            let after = KnownFile { version: Some(one.version), loaded, is_rejected: error.is_some() };
            if one.before != Some(after) {
                known.push((one.path, after));
            }
        }

        if scope == FileScope::Added && writer.may_return_events(&load) {
            return Ok(false);
        }

        // The position decides what is read next. A file that a crash leaves unrecorded only costs a comparison.
        let position = MirrorPosition { mirrored, read_at: at.0, unfit };
        let shown = if listed.len() == 1 { "1 file".to_owned() } else { format!("{} files", listed.len()) };
        let origin = format!("{}, as of {at}", writer.stored().source);
        let further = known.split_off(known.len().min(FILES_IN_STEP));
        let stored = SourcePosition { state: self.state_of(&position, scope)?, shown };
        let step = SourceStep { position: Some(stored), files: known, ..task.step() };
        let _turn = task.control.turn.lock().await;
        writer.check_current()?;
        changed_files.append(&mut unchanged_files);
        writer.name_in_lineage(changed_files);
        let counts_rows = writer.views().any(|view| view.identity == Some(EventIdentity::Row));
        match writer.commit_load(load, &origin, (scope == FileScope::All).then_some(at), step).await {
            // Events without ids cannot be deleted, however often this is tried.
            Err(error @ (Error::Invalid(_) | Error::Problem(_) | Error::BreaksRule { .. }))
                if counts_rows && error.kind() == ErrorKind::Invalid =>
            {
                let mut why = error.phrase();
                why.push(advice_on_withdrawing(task, writer));
                return Err(Failure::Stop(why));
            }
            committed => committed?,
        }
        for some in further.chunks(FILES_IN_STEP) {
            writer.step(SourceStep { files: some.to_vec(), ..task.step() }).await?;
        }
        self.position = position;
        self.is_retry_due = false;
        self.has_read = true;
        self.notices = notices;
        Ok(true)
    }

    /// A position as it is stored. The node keeps erased keys there, which only a reading of all files can show to be gone.
    fn state_of(&self, position: &MirrorPosition, scope: FileScope) -> Result<String, Failure> {
        let mut fields: Map<String, Value> = Map::new();
        if scope == FileScope::All {
            fields.insert("snapshot".to_owned(), Value::from(position.read_at));
        } else if let Some(stored) =
            self.task.node.sources().stored(&self.task.project, &self.task.view)?.position
        {
            fields = serde_json::from_str(&stored.state).unwrap_or_default();
        }
        if let Ok(Value::Object(own)) = serde_json::to_value(position) {
            fields.extend(own);
        }
        Ok(Value::Object(fields).to_string())
    }

    fn report(
        &self,
        complete_until: Option<TimestampUs>,
        is_empty: bool,
        staging: Option<&str>,
        unsettled_since: Option<Instant>,
    ) {
        let waiting = match staging {
            Some(directory) => format!(
                "its files are not read while a job writes to `{directory}`; if that job has failed, run it again, or remove this directory"
            ),
            None => "its files have changed, and are read once they stay the same".to_owned(),
        };
        let doubt = if unsettled_since.is_some_and(|since| since.elapsed() >= LONGEST_UNSETTLED) {
            Some(waiting.clone())
        } else if is_empty && staging.is_none() {
            Some(if self.position.mirrored.is_empty() { NEVER_MATCHED } else { IS_EMPTY }.to_owned())
        } else {
            (self.position.unfit > 0).then(|| HAS_UNFIT_FILES.to_owned())
        };
        self.task.observe(|seen| {
            seen.complete_until = complete_until.max(seen.complete_until);
            seen.doubt = doubt.map(Phrase::from);
            seen.of_reader = self.notices.iter().cloned().collect();
            if complete_until.is_some() {
                seen.behind = Some(0);
                seen.failure = None;
            } else {
                seen.behind = None;
                seen.of_reader.push(waiting.into());
            }
        });
    }
}

fn has_withdrawals(task: &Task, writer: &SourceWriter<'_>) -> bool {
    let meta = task.node.meta().read();
    writer.views().any(|view| !meta.withdrawn_by_callers(view.history).is_empty())
}

/// Names the loads that can have the events which a mirror cannot delete, the latest first.
fn advice_on_withdrawing(task: &Task, writer: &SourceWriter<'_>) -> Phrase {
    let meta = task.node.meta().read();
    let standing = meta.loads().filter(|(_, load)| {
        writer.views().any(|view| view.history == load.history) && meta.withdrawn_at(load).is_none()
    });
    let mut loads: Vec<String> = standing.map(|(id, _)| format!("load:l{id}")).collect();
    loads.reverse();
    let further = if loads.len() > NAMED_LOADS { " and earlier ones" } else { "" };
    loads.truncate(NAMED_LOADS);
    let named = if loads.is_empty() {
        String::new()
    } else {
        format!("; its loads are {}{further}", loads.join(", "))
    };
    phrase!(
        "{named}; afterwards, {resume} loads all that the files have and the view lacks";
        resume = Action::resume_source(&task.view)
    )
}

/// A new version can need other columns, so the files are read again for it.
fn newest_version(writer: &SourceWriter<'_>) -> String {
    writer.views().next().map(ToString::to_string).unwrap_or_default()
}

/// Whether a file may have the key and the event time of a row that was loaded before.
async fn may_replace_rows(
    task: &Task,
    writer: &SourceWriter<'_>,
    file: &SourceFile,
) -> Result<bool, Failure> {
    let Some(view) = writer.views().next() else { return Ok(true) };
    match task.node.writes().overlapping_loads(view, file).await {
        Err(error) if SourceWriter::is_about_content(&error) => Ok(true),
        loads => Ok(!loads?.is_empty()),
    }
}

/// Why a file is rejected. An error that is not about its content ends the attempt.
fn reason(error: Error) -> Result<String, Failure> {
    if !SourceWriter::is_about_content(&error) {
        return Err(error.into());
    }
    Ok(Misfit::of(error).why)
}
