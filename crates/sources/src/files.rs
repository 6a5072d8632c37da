//! Watches files: lists the whole pattern in each period, so that late names are found, and loads what is new or overwritten.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    convert::Infallible,
    sync::{LazyLock, atomic::Ordering},
    time::{Duration, Instant},
};

use lineate_node::sources::SourceFile;
use lineate_state::{
    catalog::sources::{Changes, Known},
    command::{KnownFile, SourceStep},
};
use lineate_types::{EventIdentity, Hash, Phrase, TimestampUs, phrase};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use crate::{
    commit::{FileOutcome, RejectedFile, SourceWriter, retry_errors::IS_GONE},
    listing::{DownloadOutcome, FilePattern, ListedFile, Place},
    messages::{RejectionCode, RejectionReason},
    mirror,
    misfit::Misfit,
    reader::{EXPIRY_COMPARISONS, Failure, is_sleep_over},
    removals::{self, RemovalWatch},
    rewrites,
    task::{TICK, Task},
};

/// The most files of one load.
const LOAD_FILES: usize = 1_024;
/// The bytes at which a load ends earlier. Its files are on the disk until it is committed.
const LOAD_BYTES: u64 = 4 * 1024 * 1024 * 1024;
/// A load that has failed goes on with this many files, and then with twice as many as were committed last.
const LEAST_AFTER_FAILURE: usize = 16;
/// After this part of a pause, a source wakes only at every fifth tick.
const QUIET_AFTER: Duration = Duration::from_secs(5);
/// Why an overwritten file of events is rejected.
const WOULD_COUNT_TWICE: &str = "the file was loaded before with other bytes, and the view has `identity: row`, so its events would count \
                                 twice; put new events into a new file, or withdraw its load and give it another name; \
                                 `changes: mirror` in the source follows files that are overwritten";
/// Why an object in Glacier or a similar tier is rejected.
pub(crate) const IS_ARCHIVED: &str =
    "the object is archived; restore it and run `lineate source retry`, or discard it here";
/// The doubt about a pattern that has never matched. One that has can find nothing, since loaded files are often moved away.
pub(crate) const NEVER_MATCHED: &str =
    "no file has matched its pattern yet; check the pattern, and the `url` of its connection";

/// A listed file, and what the source knows about it.
pub(crate) struct TaggedFile {
    pub(crate) file: ListedFile,
    /// The tags of its path and its version.
    pub(crate) path: Hash,
    pub(crate) version: Hash,
    pub(crate) before: Option<KnownFile>,
}

/// A file that the source has not read in this version.
type Changed = TaggedFile;

/// Such a file with its bytes.
struct Downloaded {
    changed: Changed,
    file: SourceFile,
    /// The tag of its bytes.
    content: Hash,
    /// When the store first read this version, by its own clock.
    arrived: TimestampUs,
    /// Whether its bytes are missing, because it is archived.
    is_archived: bool,
}

/// The local copy of a file.
pub(crate) struct FetchedFile {
    pub(crate) file: SourceFile,
    /// The tag of its bytes.
    pub(crate) content: Hash,
    pub(crate) outcome: DownloadOutcome,
}

/// What a step says about files.
#[derive(Default, Clone)]
struct Decisions {
    known: Vec<(Hash, KnownFile)>,
    outcomes: Vec<FileOutcome>,
}

/// Watches the files until that fails.
pub(crate) async fn follow(
    task: &Task,
    writer: &mut SourceWriter<'_>,
    pattern: &str,
) -> Result<Infallible, Failure> {
    if writer.stored().source.changes == Some(Changes::Mirror) {
        return mirror::follow(task, writer, pattern).await;
    }
    let mut watch = RemovalWatch::new(writer);
    let matched = pattern;
    let mut has_matched = watch.position.matched == matched;
    // Release 0.10 stored no position.
    let has_earlier_files = writer.stored().position.is_none()
        && task.node.meta().read().files_of_source(&task.project, &task.view).is_some();
    let source = writer.stored().source.clone();
    let pattern = FilePattern::new(pattern).map_err(Failure::outage)?.since(source.since);
    let place = Place::of(task.connection(&source)?).await?;
    // When the previous listing began, and the versions of the files that it left unread.
    let (mut listed_at, mut unread) = (None, BTreeMap::<Hash, Hash>::new());
    loop {
        let now = task.node.time().now();
        let mut listing = place.list_folder(&pattern).await?;
        let files = &mut listing.files;
        if !has_matched && (has_earlier_files || !files.is_empty()) {
            watch.position.matched = matched.to_owned();
            watch.store(task, writer).await?;
            has_matched = true;
        }
        let mut notices = Vec::from_iter(
            (has_matched && files.is_empty()).then(|| Phrase::from("no file matches its pattern now")),
        );
        files.retain(|file| source.since.is_none_or(|since| file.modified >= since));
        // A retry makes the writer outdated, so a first listing follows it.
        if listed_at.is_none() {
            note_gone(task, writer, files).await?;
        }
        let mut changed = tagged(task, files.clone()).await?;
        let lost = count_lost_files(task, &changed);
        let remaining: Option<BTreeSet<String>> =
            (lost > 0).then(|| files.iter().map(|file| file.path.clone()).collect());
        watch.note_listing(task, writer, listing, &changed, lost).await?;
        changed.retain(TaggedFile::is_changed);
        // A local file can be seen while it is written.
        let is_settled =
            |one: &Changed| matches!(place, Place::Bucket(..)) || unread.get(&one.path) == Some(&one.version);
        let (settled, mut left): (Vec<_>, Vec<_>) = changed.into_iter().partition(is_settled);
        let mut settled = VecDeque::from(settled);
        while !settled.is_empty() {
            task.observe(|seen| seen.behind = Some((settled.len() + left.len()) as u64));
            let downloaded = download(task, writer, &place, &mut settled, &mut left).await?;
            load(task, writer, downloaded, remaining.as_ref(), &mut watch).await?;
        }
        // Files that have only just appeared are loaded first.
        if left.is_empty() || !unread.is_empty() {
            watch.compare(task, writer, &place).await?;
        }

        let changing = left.iter().find(|one| unread.contains_key(&one.path));
        notices
            .extend(changing.map(|one| phrase!("`{}` keeps changing, so it is not read yet", one.file.path)));
        let complete_until =
            if left.is_empty() { Some(now) } else { listed_at.filter(|_| changing.is_none()) };
        writer.check_current()?;
        writer.note_caught_up(complete_until).await?;
        task.observe(|seen| {
            seen.complete_until = complete_until.max(seen.complete_until);
            (seen.behind, seen.of_reader) = (Some(left.len() as u64), notices);
            seen.doubt =
                (!has_matched).then(|| NEVER_MATCHED.to_owned()).or_else(|| watch.doubt()).map(Phrase::from);
            // After a failure, local files are only read at the second listing.
            if left.is_empty() || listed_at.is_some() {
                seen.failure = None;
            }
        });
        (listed_at, unread) = (Some(now), left.into_iter().map(|one| (one.path, one.version)).collect());

        wait_for_listing(task, writer, Duration::from_micros(source.every.0.unsigned_abs()), None).await?;
    }
}

/// Pauses between two listings, but only briefly if a caller waits, or if held rows were released or restored rows have expired
/// after a mirror was `compared`.
pub(crate) async fn wait_for_listing(
    task: &Task,
    writer: &mut SourceWriter<'_>,
    pause: Duration,
    compared: Option<TimestampUs>,
) -> Result<(), Failure> {
    let since = Instant::now();
    let complete_until = task.complete_until().unwrap_or(TimestampUs(0));
    let has_restored_rows = compared.is_some() && writer.has_expired_rows(TimestampUs::MAX);
    while !is_sleep_over(since, pause, &task.control.wanted, complete_until) {
        let period = if since.elapsed() < QUIET_AFTER { TICK } else { 5 * TICK };
        sleep(until_common_tick(period)).await;
        writer.check_current()?;
        let has_expired_rows = has_restored_rows
            && since.elapsed() >= pause / EXPIRY_COMPARISONS
            && writer.has_expired_rows(task.node.time().now());
        if has_expired_rows || (compared.is_some() && writer.last_release() > compared) {
            break;
        }
    }
    Ok(())
}

/// The time until the next multiple of a period. All sources count from one start, so that they wake the process once, and not once each.
fn until_common_tick(period: Duration) -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let passed = START.elapsed().as_nanos() % period.as_nanos();
    period.saturating_sub(Duration::from_nanos(passed as u64))
}

/// Whether a caller waits for the source.
pub(crate) fn is_awaited(task: &Task) -> bool {
    task.control.wanted.load(Ordering::Relaxed) > task.complete_until().map_or(0, |time| time.0)
}

/// The position at which a writer was opened. That of another setting of `changes` counts as none.
pub(crate) fn stored_position<T: DeserializeOwned + Default>(writer: &SourceWriter<'_>) -> T {
    let position = writer.stored().position.as_ref();
    position.and_then(|position| serde_json::from_str(&position.state).ok()).unwrap_or_default()
}

/// The text by whose tag the state knows a file.
pub(crate) fn path_text(path: &str) -> String {
    format!("path {path}")
}

/// Whether a retry has taken the version of a file.
fn is_to_retry(file: &KnownFile) -> bool {
    file.version.is_none()
}

/// Replaces the errors of the files that are to be retried, but are not listed. They are retried when they come back.
async fn note_gone(task: &Task, writer: &mut SourceWriter<'_>, listed: &[ListedFile]) -> Result<(), Failure> {
    let retried: BTreeSet<Hash> = {
        let meta = task.node.meta().read();
        let files = meta.files_of_source(&task.project, &task.view).into_iter().flatten();
        files.filter(|(_, file)| is_to_retry(file)).map(|(path, _)| *path).collect()
    };
    if retried.is_empty() {
        return Ok(());
    }
    let mut gone = writer.rejected_files().await?;
    let code = RejectionCode { reason: Some(RejectionReason::LostFile), has_plain_key: false };
    gone.retain(|_, file| file.code != code);
    for file in listed {
        gone.remove(&file.path);
    }
    let paths: Vec<String> = gone.keys().map(|path| path_text(path)).collect();
    let tags = task.node.sources().tags(&paths).await?;
    let outcomes: Vec<FileOutcome> = gone
        .into_values()
        .zip(tags)
        .filter(|(_, tag)| retried.contains(tag))
        .map(|(file, _)| FileOutcome::Rejected(RejectedFile { error: IS_GONE.to_owned(), code, ..file }))
        .collect();
    if !outcomes.is_empty() {
        let _turn = task.control.turn.lock().await;
        writer.load_files(Vec::new(), &outcomes, task.step()).await?;
    }
    Ok(())
}

pub(crate) async fn tagged(task: &Task, files: Vec<ListedFile>) -> Result<Vec<TaggedFile>, Failure> {
    let mut all = Vec::with_capacity(files.len());
    let mut files = VecDeque::from(files);
    // In steps, so that a long list takes little further memory, and delays no other task.
    while !files.is_empty() {
        let count = files.len().min(LOAD_FILES);
        let next: Vec<ListedFile> = files.drain(..count).collect();
        all.extend(tagged_at_once(task, next).await?);
        tokio::task::yield_now().await;
    }
    Ok(all)
}

async fn tagged_at_once(task: &Task, files: Vec<ListedFile>) -> Result<Vec<TaggedFile>, Failure> {
    let texts = files.iter().flat_map(|file| [path_text(&file.path), format!("version {}", file.version())]);
    let tags = task.node.sources().tags(&texts.collect::<Vec<_>>()).await?;
    let with_tags = |(file, [path, version]): (ListedFile, &[Hash; 2])| {
        // The lock is taken for each file, so that a long list delays no command.
        let before = task
            .node
            .meta()
            .read()
            .files_of_source(&task.project, &task.view)
            .and_then(|known| known.get(path).copied());
        TaggedFile { file, path: *path, version: *version, before }
    };
    Ok(files.into_iter().zip(tags.as_chunks().0).map(with_tags).collect())
}

/// How many of the files that the source has loaded are not listed.
fn count_lost_files(task: &Task, listed: &[TaggedFile]) -> usize {
    let present = listed.iter().filter(|one| one.before.is_some_and(|known| known.loaded.is_some())).count();
    let meta = task.node.meta().read();
    meta.count_loaded_files(&task.project, &task.view).saturating_sub(present)
}

/// Downloads a file, unless it has changed or vanished since it was listed.
pub(crate) async fn fetch(
    task: &Task,
    writer: &SourceWriter<'_>,
    place: &Place,
    listed: &ListedFile,
) -> Result<Option<FetchedFile>, Failure> {
    let node = &task.node;
    let mut sink = node.writes().upload().await?;
    let outcome = place.download(listed, &mut sink).await?;
    if outcome == DownloadOutcome::Outdated {
        return Ok(None);
    }
    let upload = node.writes().uploads().take(sink.finish().await?.id)?;
    let content = node.sources().tags(&[format!("bytes {}", upload.info.hash)]).await?.pop();
    let content = content.expect("invariant: each text has a tag");
    // An empty file is refused or not by the end of its name.
    let version = if listed.bytes == 0 { String::new() } else { format!(" ({})", listed.version()) };
    let name = format!("{}/{}{version}", writer.stored().source.connection, listed.path);
    let file = SourceFile { name, upload, known: None, is_again: false };
    Ok(Some(FetchedFile { file, content, outcome }))
}

/// Downloads the files of the next load. Those that have changed again are `left`.
async fn download(
    task: &Task,
    writer: &mut SourceWriter<'_>,
    place: &Place,
    settled: &mut VecDeque<Changed>,
    left: &mut Vec<Changed>,
) -> Result<Vec<Downloaded>, Failure> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    let replaces_rows = writer.views().all(|view| view.identity != Some(EventIdentity::Row));
    let mut features: BTreeSet<String> = BTreeSet::new();
    let mut has_stated_times = false;
    while all.len() < LOAD_FILES
        && bytes < LOAD_BYTES
        && let Some(changed) = settled.pop_front()
    {
        writer.check_current()?;
        let Some(FetchedFile { file, content, outcome }) = fetch(task, writer, place, &changed.file).await?
        else {
            left.push(changed);
            continue;
        };
        // A file with fewer features begins the next load, so that it is checked against the rows of this one.
        if replaces_rows
            && changed.file.bytes > 0
            && let Some(mut columns) = writer.columns_in_file(&file).await
        {
            columns.retain(|name| writer.views().any(|view| view.feature(name.as_str()).is_some()));
            if !columns.is_empty() && !columns.is_superset(&features) {
                settled.push_front(changed);
                break;
            }
            features.append(&mut columns);
        }
        // A correction without a time only wins against the stated time of another file if that is stored already.
        if !has_stated_times {
            has_stated_times = !settled.is_empty() && writer.has_row_with(&file, false).await;
        } else if writer.has_row_with(&file, true).await {
            settled.push_front(changed);
            break;
        }
        let is_again = changed.before.is_some_and(|known| known.loaded.is_some());
        bytes += changed.file.bytes;
        // Its load sets both times.
        let file = SourceFile { is_again, ..file };
        let is_archived = outcome == DownloadOutcome::Archived;
        all.push(Downloaded { changed, file, content, arrived: TimestampUs::MAX, is_archived });
    }
    Ok(all)
}

/// Loads the files that fit, and rejects the others. `remaining` has the listed paths if earlier files have vanished.
async fn load(
    task: &Task,
    writer: &mut SourceWriter<'_>,
    downloaded: Vec<Downloaded>,
    remaining: Option<&BTreeSet<String>>,
    watch: &mut RemovalWatch,
) -> Result<(), Failure> {
    let counts_rows = writer.views().any(|view| view.identity == Some(EventIdentity::Row));
    let (mut decided, mut files, mut later) = (Decisions::default(), Vec::new(), Vec::new());
    let (now, is_retried) =
        (task.node.time().now(), |one: &Downloaded| one.changed.before.as_ref().is_some_and(is_to_retry));
    // A source that has started anew has forgotten which files it had rejected.
    let rejected = match writer.stored().start > 1 || downloaded.iter().any(is_retried) {
        true => writer.rejected_files().await?,
        false => BTreeMap::new(),
    };
    for mut one in downloaded {
        let (earlier, modified) = (rejected.get(&one.changed.file.path), one.changed.file.modified);
        if earlier.is_some() {
            one.changed.before.get_or_insert(KnownFile { version: None, loaded: None, is_rejected: true });
        }
        let rejected_at = earlier.filter(|_| is_retried(&one)).and_then(|earlier| earlier.since(modified));
        one.arrived = rejected_at.unwrap_or(now);
        one.file.known = match writer.stored().source.known {
            Known::Source => Some(modified.min(one.arrived)),
            // Without an identity, a row that has no created time would lose to all that have one.
            Known::Arrival => writer.views().any(|view| view.identity.is_none()).then_some(now),
        };
        let is_new = !one.is_archived && one.changed.before.is_none_or(|known| known.loaded.is_none());
        let path = &one.changed.file.path;
        let rejects_rewrite = counts_rows && rewrites::is_output_of_job(path);
        if is_new
            && (rejects_rewrite || removals::are_reported(writer))
            && let Some(listed) = remaining
            && let Some(replaced) =
                rewrites::replaced_load(task, writer, listed, path, &one.file, one.content).await?
        {
            if rejects_rewrite {
                decided.reject(&one, &rewrites::refusal(replaced));
                continue;
            }
            watch.suspect(task, writer).await?;
        }
        if one.changed.before.and_then(|known| known.loaded).is_some_and(|content| content != one.content) {
            watch.suspect(task, writer).await?;
        }
        match one.changed.before.and_then(|known| known.loaded) {
            _ if one.is_archived => decided.reject(&one, IS_ARCHIVED),
            Some(content) if content == one.content => decided.accept(&one),
            Some(_) if counts_rows => decided.reject(&one, WOULD_COUNT_TWICE),
            _ => {
                let mut refusal = writer.refusal_of_partial_file(&one.file).await?;
                if let (None, Some(since)) = (&refusal, rejected_at) {
                    refusal = writer.refusal_of_retry(&one.file, since).await?;
                }
                match refusal {
                    Some(error) => decided.reject(&one, &error),
                    None => {
                        watch.note_doubtful_rows(task, writer, &one.file).await?;
                        files.push(one);
                    }
                }
            }
        }
    }
    // A retried file comes before those that arrived after it, whatever its modification time says.
    files.sort_by_key(|one| one.arrived);
    // Each round commits, rejects or sets aside at least one file.
    while !files.is_empty() || !decided.known.is_empty() {
        let mut all = decided.clone();
        files.iter().for_each(|one| all.accept(one));
        let step = SourceStep { files: all.known, ..task.step() };
        let _turn = task.control.turn.lock().await;
        writer.check_current()?;
        let misfit = match writer
            .load_files(files.iter().map(|one| one.file.clone()).collect(), &all.outcomes, step)
            .await
        {
            Err(error) if !files.is_empty() && SourceWriter::is_about_content(&error) => Misfit::of(error),
            outcome => {
                outcome?;
                let count = later.len().min(LEAST_AFTER_FAILURE.max(2 * files.len()));
                (decided, files) = (Decisions::default(), later.drain(..count).collect());
                continue;
            }
        };
        let named = files.iter().position(|one| misfit.file.as_ref() == Some(&one.file.name));
        match named.or((files.len() == 1).then_some(0)) {
            Some(wrong) => {
                // Otherwise each further bad file would have those before it converted again.
                if files.len() > LEAST_AFTER_FAILURE && !decided.outcomes.is_empty() {
                    later.splice(..0, files.split_off(wrong + 1));
                }
                decided.reject(&files.remove(wrong), &misfit.why);
            }
            None => drop(later.splice(..0, files.split_off(files.len() / 2))),
        }
    }
    Ok(())
}

impl TaggedFile {
    /// Whether the source has not read it in this version.
    pub(crate) fn is_changed(&self) -> bool {
        self.before.is_none_or(|known| known.version != Some(self.version))
    }
}

impl Decisions {
    fn accept(&mut self, Downloaded { changed, content, .. }: &Downloaded) {
        // An empty file is often one that is about to be written.
        let loaded =
            (changed.file.bytes > 0).then_some(*content).or(changed.before.and_then(|known| known.loaded));
        self.known
            .push((changed.path, KnownFile { version: Some(changed.version), loaded, is_rejected: false }));
        if changed.before.is_some_and(|known| known.is_rejected) {
            self.outcomes.push(FileOutcome::Repaired(changed.file.path.clone()));
        }
    }

    fn reject(&mut self, Downloaded { changed, arrived, .. }: &Downloaded, error: &str) {
        let loaded = changed.before.and_then(|known| known.loaded);
        self.known
            .push((changed.path, KnownFile { version: Some(changed.version), loaded, is_rejected: true }));
        let (path, modified) = (changed.file.path.clone(), Some(changed.file.modified));
        self.outcomes.push(FileOutcome::Rejected(RejectedFile {
            path,
            modified,
            rejected_at: *arrived,
            error: error.to_owned(),
            code: RejectionCode::default(),
        }));
    }
}
