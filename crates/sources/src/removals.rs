//! Notices that a watched folder without `changes` has lost rows which its view still has.
//!
//! Finding that out takes a reading of all files, and is pointless for an inbox whose loaded files are cleaned up. So a folder is only
//! compared after a sign that it is edited like a table. The sign is stored before the files that gave it are loaded.

use std::{collections::BTreeSet, time::Instant};

use lineate_node::sources::SourceFile;
use lineate_state::command::{SourcePosition, SourceStep};
use lineate_types::Hash;
use serde::{Deserialize, Serialize};

use crate::{
    commit::SourceWriter,
    files::{self, TaggedFile},
    listing::{ListedFile, Listing, Place, hash_of_files},
    reader::Failure,
    rewrites::directory_of,
    task::Task,
};

const HAS_LOST_ROWS: &str = "files were overwritten, replaced or deleted, and the view has rows that the files do not have now; add \
                             `changes: mirror` to the source to delete such rows, or `changes: append` to keep them";
/// That of the doubt about an erased event that may have returned.
const ERASED_EVENT: &str = "erased_event";
/// That of the doubt about a version that an erased one may have replaced.
const REVIVED_VERSION: &str = "revived_version";
/// Unless a caller waits, the pause after a comparison is so many times as long as the comparison.
const PAUSE_FACTOR: u32 = 10;
/// The most emptied directories that are remembered.
const EMPTIED_DIRECTORIES: usize = 16_384;

/// The position of watched files (`docs/formats/state.md`).
#[derive(Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WatchPosition {
    /// The last pattern that has matched a file.
    pub(crate) matched: String,
    /// True from a sign of removed rows until a comparison finds none.
    #[serde(skip_serializing_if = "Option::is_none")]
    edited: Option<bool>,
    /// How many loaded files were gone at the last listing.
    #[serde(skip_serializing_if = "Option::is_none")]
    lost: Option<usize>,
    /// The tag of the path of its oldest file that is neither empty nor rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest: Option<String>,
    /// The doubts that fail the check until an operator accepts them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    doubts: BTreeSet<String>,
}

/// What a task knows about removed rows.
pub(crate) struct RemovalWatch {
    pub(crate) position: WatchPosition,
    /// The last listing, oldest first.
    listed: Vec<ListedFile>,
    /// The directories that have lost all their files since this task began.
    emptied: BTreeSet<String>,
    /// The hash of the files that lacked rows at the last comparison.
    lacking: Option<Hash>,
    next_comparison: Instant,
}

/// Whether removed rows are looked for.
pub(crate) fn are_reported(writer: &SourceWriter<'_>) -> bool {
    writer.stored().source.changes.is_none()
}

impl RemovalWatch {
    pub(crate) fn new(writer: &SourceWriter<'_>) -> Self {
        let position = files::stored_position(writer);
        Self {
            position,
            listed: Vec::new(),
            emptied: BTreeSet::new(),
            lacking: None,
            next_comparison: Instant::now(),
        }
    }

    /// Commits the position.
    pub(crate) async fn store(&self, task: &Task, writer: &mut SourceWriter<'_>) -> Result<(), Failure> {
        let position =
            SourcePosition { state: serde_json::json!(self.position).to_string(), shown: String::new() };
        let _turn = task.control.turn.lock().await;
        Ok(writer.step(SourceStep { position: Some(position), ..task.step() }).await?)
    }

    /// Notes a sign that rows may have been removed.
    pub(crate) async fn suspect(
        &mut self,
        task: &Task,
        writer: &mut SourceWriter<'_>,
    ) -> Result<(), Failure> {
        if self.position.edited.is_some() || !are_reported(writer) {
            return Ok(());
        }
        self.position.edited = Some(true);
        self.store(task, writer).await
    }

    /// Looks for such a sign in a listing that lacks so many loaded files.
    pub(crate) async fn note_listing(
        &mut self,
        task: &Task,
        writer: &mut SourceWriter<'_>,
        listing: Listing,
        tagged: &[TaggedFile],
        lost: usize,
    ) -> Result<(), Failure> {
        if !are_reported(writer) {
            return Ok(());
        }
        let before = std::mem::replace(&mut self.listed, listing.files);
        let stored = self.position.clone();
        // Empty and rejected files are often left behind.
        let is_ordinary =
            |one: &&TaggedFile| one.file.bytes > 0 && one.before.is_none_or(|known| !known.is_rejected);
        self.position.oldest = tagged.iter().find(is_ordinary).map(|one| one.path.to_string());
        self.position.lost = (lost > 0).then_some(lost);
        let has_lost_more = self.position.lost > stored.lost;

        // Cleaning up begins with the oldest file. Before the first listing of a task, only that one is known.
        let is_out_of_order = if before.is_empty() {
            has_lost_more && stored.oldest.is_some() && stored.oldest == self.position.oldest
        } else {
            has_lost_more && has_gap(&before, &self.listed) && writer.count_rejected().await? == 0
        };

        // A job that overwrites a directory empties it, and fills it again at any later time.
        if has_lost_more && self.emptied.len() < EMPTIED_DIRECTORIES {
            self.emptied.extend(emptied_directories(&before, &self.listed));
        }
        let mut is_overwritten = false;
        for file in &self.listed {
            let was_emptied = self.emptied.remove(directory_of(&file.path));
            is_overwritten |= was_emptied && (listing.has_success_marker || is_in_partition(file));
        }

        if is_out_of_order || is_overwritten {
            self.position.edited = Some(true);
        }
        if self.position == stored { Ok(()) } else { self.store(task, writer).await }
    }

    /// Stores a doubt if a file that is about to be loaded may bring back an erased event.
    pub(crate) async fn note_doubtful_rows(
        &mut self,
        task: &Task,
        writer: &mut SourceWriter<'_>,
        file: &SourceFile,
    ) -> Result<(), Failure> {
        let unless_unfit = |found: lineate_node::Result<bool>| match found {
            // Loading it finds the same error.
            Err(error) if SourceWriter::is_about_content(&error) => Ok(false),
            found => found,
        };
        let may_be_rewritten = file.is_again || self.position.edited.is_some();
        let doubts = &mut self.position.doubts;
        let count_before = doubts.len();
        if !doubts.contains(ERASED_EVENT) && unless_unfit(writer.may_move_erased_event(file).await)? {
            doubts.insert(ERASED_EVENT.to_owned());
        }
        if may_be_rewritten
            && !doubts.contains(REVIVED_VERSION)
            && unless_unfit(writer.may_revive_version(file).await)?
        {
            doubts.insert(REVIVED_VERSION.to_owned());
        }
        if doubts.len() == count_before { Ok(()) } else { self.store(task, writer).await }
    }

    /// Compares the listed files with the view if that is due.
    pub(crate) async fn compare(
        &mut self,
        task: &Task,
        writer: &mut SourceWriter<'_>,
        place: &Place,
    ) -> Result<(), Failure> {
        if self.position.edited.is_none() || !are_reported(writer) {
            return Ok(());
        }
        let start = Instant::now();
        let hash = hash_of_files(&self.listed);
        if self.lacking == Some(hash) || (start < self.next_comparison && !files::is_awaited(task)) {
            return Ok(());
        }
        // The status keeps the notices of the last load.
        let observed = task.node.sources().observation(&task.project, &task.view).unwrap_or_default();
        let lacks_rows = self.lacks_rows(task, writer, place).await?;
        task.observe(|seen| seen.of_rows = observed.of_rows);
        self.next_comparison = Instant::now() + start.elapsed() * PAUSE_FACTOR;
        let Some(lacks_rows) = lacks_rows else { return Ok(()) };
        self.lacking = lacks_rows.then_some(hash);
        if lacks_rows {
            return Ok(());
        }
        self.position.edited = None;
        self.store(task, writer).await
    }

    pub(crate) fn doubt(&self) -> Option<String> {
        self.lacking.map(|_| HAS_LOST_ROWS.to_owned())
    }

    /// `None` if a file has changed since it was listed.
    async fn lacks_rows(
        &self,
        task: &Task,
        writer: &mut SourceWriter<'_>,
        place: &Place,
    ) -> Result<Option<bool>, Failure> {
        let now = task.node.time().now();
        let mut load = writer.begin_load()?;
        for listed in &self.listed {
            writer.check_current()?;
            let Some(fetched) = files::fetch(task, writer, place, listed).await? else { return Ok(None) };
            // A file that does not fit was rejected when it was loaded.
            if let Err(error) = writer.spool_file(&mut load, &fetched.file, &listed.path, now).await
                && !SourceWriter::is_about_content(&error)
            {
                return Err(error.into());
            }
        }
        match writer.has_rows_beyond(load).await {
            // A view that cannot be compared is in doubt, but still gets new files.
            Err(error) if SourceWriter::is_about_content(&error) => Ok(Some(true)),
            found => Ok(Some(found?)),
        }
    }
}

fn is_in_partition(file: &ListedFile) -> bool {
    directory_of(&file.path).contains('=')
}

/// The directories of one listing whose files are all gone in the next.
fn emptied_directories(before: &[ListedFile], after: &[ListedFile]) -> BTreeSet<String> {
    let paths: BTreeSet<&str> = after.iter().map(|file| file.path.as_str()).collect();
    let mut emptied: BTreeSet<String> =
        before.iter().map(|file| directory_of(&file.path).to_owned()).collect();
    for kept in before.iter().filter(|file| paths.contains(file.path.as_str())) {
        emptied.remove(directory_of(&kept.path));
    }
    emptied
}

/// Whether a file has vanished although an older one is still there.
fn has_gap(before: &[ListedFile], after: &[ListedFile]) -> bool {
    let paths: BTreeSet<&str> = after.iter().map(|file| file.path.as_str()).collect();
    let Some(oldest) = before.iter().find(|file| paths.contains(file.path.as_str())) else { return false };
    let first_directory = after.iter().map(|file| directory_of(&file.path)).min();
    before.iter().filter(|file| !paths.contains(file.path.as_str())).any(|file| {
        if !is_in_partition(file) {
            return file.modified > oldest.modified;
        }
        // The first partitions are cleaned up with their late files. The files of one job can all have the same time.
        let is_in_first = Some(directory_of(&file.path)) < first_directory;
        !is_in_first && (file.modified, &file.path) > (oldest.modified, &oldest.path)
    })
}
