//! Moves old files to an object store (`docs/design/cluster.md#object-stores`).
//!
//! Only the leader uploads and deletes. It works in this order: it drops the objects of files that nothing refers to any more, deletes
//! dropped ones that no node reads, looks for leftovers, and uploads old files. Each of these steps can be interrupted and
//! repeated, by any leader:
//! - a command announces the name of an object before it is uploaded. Objects with other names belong to a newer log, or to another copy of
//!   the store, and are never deleted;
//! - the command that records an object is proposed once, and only in the term in the name of the object. So an announced object that the
//!   state does not have is left over as soon as an entry of a later term is applied;
//! - the state never uses a dropped object again. So it can be deleted late, or more than once.
//!
//! A node that was away may have to go on alone, if the disks of the others are lost (`lineate cluster recover`). So an object also stays
//! while a log ends before the command that dropped it. And after such a loss, commands are missing that recorded newer objects. So no
//! leader deletes leftovers while a file is missing.
//!
//! Deliberately absent:
//! - uploads by the holders of a file. They would save the leader some traffic, but each would have to know that the term is not over;
//! - reading all objects regularly. It would cost more than it finds, because object stores check their own disks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lineate_replica::{Replica, system};
use lineate_state::{
    command::{ChangeObjects, Command, ObjectName, UploadedFile},
    meta::StoredObject,
};
use lineate_types::{Hash, PeerId};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    Error, Result,
    api::{ObjectOptions, ObjectStatus},
};

/// How often to look for work.
const PAUSE: Duration = Duration::from_secs(5);
/// How long to wait after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// How long to upload files before looking for objects to delete again.
const UPLOADING: Duration = Duration::from_secs(10);
/// How often a leader lists all objects.
const LISTED: Duration = Duration::from_secs(24 * 3600);
/// How long a file is left out that could not be read.
const UNREADABLE: Duration = Duration::from_secs(3600);
/// The most objects that one command drops or forgets.
const CHANGED: usize = 1_024;

/// Moves files to the object store. Clones share the progress.
#[derive(Clone)]
pub(crate) struct ObjectMover {
    replica: Replica,
    options: Option<ObjectOptions>,
    /// Held during a pass.
    working: Arc<tokio::sync::Mutex<()>>,
    progress: Arc<Mutex<Progress>>,
}

#[derive(Default)]
struct Progress {
    problem: Option<String>,
    /// The term in which this node listed the objects last, and when.
    listed: Option<(u64, Instant)>,
    /// Files whose objects were not there then, or had another size.
    lost: BTreeSet<Hash>,
    /// Objects that this node has uploaded, and that no command records because something failed; and when they were deleted. A request to
    /// upload a part can take effect after that.
    unrecorded: BTreeMap<ObjectName, Option<Instant>>,
    /// For each dropped object, an index of the log at which this node knew that.
    dropped: BTreeMap<ObjectName, u64>,
    /// Files that could not be read, and since when. They are left out for some time.
    unreadable: BTreeMap<Hash, Instant>,
    /// Files in the object store that may still be on the disk of a node without a cluster. `None` if that is not known.
    copies: Option<Vec<Hash>>,
}

impl ObjectMover {
    pub(crate) fn new(replica: Replica, options: Option<ObjectOptions>) -> Self {
        Self { replica, options, working: Arc::default(), progress: Arc::default() }
    }

    /// Works until the node stops.
    pub(in crate::background) async fn run(self, stop: CancellationToken) {
        if self.options.is_none() {
            return;
        }
        let mut pause = PAUSE;
        while stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
            pause = match stop.run_until_cancelled(self.work()).await {
                Some(Ok(true)) => Duration::ZERO,
                Some(Ok(false)) | None => PAUSE,
                Some(Err(_)) => RETRY_PAUSE,
            };
        }
    }

    /// Drops, deletes and uploads objects for some time, if this node leads. Returns whether there is more to do.
    ///
    /// # Errors
    /// The object store cannot be used, or a command cannot be replicated.
    pub(crate) async fn work(&self) -> Result<bool> {
        let _working = self.working.lock().await;
        let outcome = self.work_as_leader().await;
        let mover = self.clone();
        tokio::task::spawn_blocking(move || mover.clean_up()).await?;
        // Other errors are those of a leader that is being replaced, or are reported elsewhere.
        let problem = outcome.as_ref().err().filter(|error| matches!(error, Error::ObjectStore(_)));
        let problem = problem.map(ToString::to_string);
        let is_new = std::mem::replace(&mut self.progress().problem, problem.clone()) != problem;
        if let Some(problem) = problem.filter(|_| is_new) {
            tracing::warn!(problem, "old files are not moved to the object store, will retry");
        }
        outcome
    }

    /// The files in the object store, and why there are not more.
    pub(crate) fn status(&self) -> ObjectStatus {
        let objects = self.replica.objects();
        let moved = objects.all().values().filter(|object| !object.is_dropped);
        let (files, bytes) = moved.fold((0, 0), |(files, bytes), object| (files + 1, bytes + object.bytes));
        let problem = match &self.options {
            None if files > 0 => Some(
                "old files are in an object store, and this node has no settings for it (`objects`)"
                    .to_owned(),
            ),
            _ => self.progress().problem.clone(),
        };
        ObjectStatus { files, bytes, problem }
    }

    /// The files that were not in the object store when this node listed them last, although they should be.
    pub(crate) fn lost(&self) -> BTreeSet<Hash> {
        self.progress().lost.clone()
    }

    async fn work_as_leader(&self) -> Result<bool> {
        let log = self.replica.commands.status();
        // Until an entry of its term is applied, a leader may not know all objects.
        let Some(options) = self.options.as_ref().filter(|_| log.leads && log.applied_term == log.term)
        else {
            // The leader knows better.
            self.progress().lost.clear();
            return Ok(false);
        };
        let (files, term) = (self.replica.blobs.objects().clone(), log.term);
        if !tokio::task::spawn_blocking(move || files.claim()).await?? {
            return Ok(false);
        }
        self.change(term, Self::drop_unneeded).await?;
        self.change(term, Self::delete_dropped).await?;
        let mover = self.clone();
        tokio::task::spawn_blocking(move || mover.delete_leftovers(term)).await??;
        let before = self.replica.commands.now().saturating_sub(options.after);
        let before = self.replica.commands.clock_corrections().commit_time_at(before);
        let (replica, least_bytes) = (self.replica.clone(), options.file_bytes);
        let old = tokio::task::spawn_blocking(move || replica.files_to_move(before, least_bytes)).await?;
        let since = Instant::now();
        self.progress().unreadable.retain(|_, since| since.elapsed() < UNREADABLE);
        for file in old {
            if self.progress().unreadable.contains_key(&file) {
                continue;
            }
            if since.elapsed() > UPLOADING {
                return Ok(true);
            }
            self.move_file(term, file).await?;
        }
        Ok(false)
    }

    /// Runs a step, and proposes what has changed.
    async fn change(&self, term: u64, step: fn(&Self) -> Result<ChangeObjects>) -> Result<()> {
        let mover = self.clone();
        let change = tokio::task::spawn_blocking(move || step(&mover)).await??;
        if change == ChangeObjects::default() {
            return Ok(());
        }
        self.replica.commands.propose_in(term, &system(), Command::ChangeObjects(change)).await
    }

    /// Chooses objects whose files nothing refers to any more.
    fn drop_unneeded(&self) -> Result<ChangeObjects> {
        let unneeded = self.replica.unneeded_objects();
        let to_drop = unneeded.into_iter().filter(|(_, object)| !object.is_dropped).take(CHANGED);
        Ok(ChangeObjects { dropped: to_drop.map(|(name, _)| name).collect(), ..ChangeObjects::default() })
    }

    /// Deletes dropped objects that no node reads, or would need if it were the only one left.
    fn delete_dropped(&self) -> Result<ChangeObjects> {
        let (objects, blobs) = (self.replica.objects(), &self.replica.blobs);
        let mut dropped: BTreeMap<ObjectName, Hash> = objects
            .all()
            .iter()
            .filter(|(_, object)| object.is_dropped)
            .map(|(name, object)| (*name, object.file))
            .collect();
        // Afterwards, so that the log has the commands that dropped them.
        let (last_index, everywhere) = (self.replica.commands.status().last_index, self.index_everywhere());
        {
            let mut progress = self.progress();
            progress.dropped.retain(|name, _| dropped.contains_key(name));
            dropped.retain(|name, _| *progress.dropped.entry(*name).or_insert(last_index) <= everywhere);
        }
        let used = blobs.used_objects(&dropped.values().copied().collect());
        let unused = dropped.into_iter().filter(|(_, file)| !used.contains(file)).take(CHANGED);
        let mut deleted = BTreeSet::new();
        for (name, _) in unused {
            blobs.objects().delete(&name)?;
            deleted.insert(name);
        }
        Ok(ChangeObjects { deleted, ..ChangeObjects::default() })
    }

    /// The index up to which the logs of all other nodes have the entries of this one, also of those that are away.
    fn index_everywhere(&self) -> u64 {
        let commands = &self.replica.commands;
        let (here, followers) = (commands.status().peer, commands.followers());
        let others = commands.members().all().into_iter().filter(|member| member.0 != here);
        let matched = |member: PeerId| {
            followers.iter().find(|follower| follower.peer == member.0).map_or(0, |follower| follower.matched)
        };
        others.map(matched).min().unwrap_or(u64::MAX)
    }

    /// Deletes announced objects that no command records or will record. Looks for them once in each term, and then once a day. Notes
    /// which of the recorded ones are missing.
    fn delete_leftovers(&self, term: u64) -> Result<()> {
        let files = self.replica.blobs.objects();
        let unrecorded = self.progress().unrecorded.clone();
        for (name, _) in unrecorded.iter().filter(|(_, deleted)| deleted.is_none()) {
            files.delete(name)?;
            self.progress().unrecorded.insert(*name, Some(Instant::now()));
        }
        let is_known = |(listed, since): (u64, Instant)| listed == term && since.elapsed() < LISTED;
        if self.progress().listed.is_some_and(is_known) {
            return Ok(());
        }
        let before = self.replica.objects();
        let listed = files.list()?;
        // In this order: the state has everything that was committed in earlier terms.
        let applied_term = self.replica.commands.status().applied_term;
        let after = self.replica.objects();
        let is_unrecorded = |name: &&ObjectName| {
            let is_decided = name.term < applied_term || unrecorded.contains_key(*name);
            is_decided && !after.all().contains_key(*name)
        };
        let (leftovers, foreign): (Vec<&ObjectName>, Vec<&ObjectName>) =
            listed.keys().filter(is_unrecorded).partition(|name| after.was_announced(name));
        for object in foreign {
            tracing::warn!(%object, "an object belongs to a newer or another copy of this store; it stays");
        }
        let is_lost = |(name, object): &(&ObjectName, &StoredObject)| {
            after.of_file(&object.file) == Some((**name, object.bytes))
                && listed.get(*name) != Some(&object.bytes)
        };
        let lost: BTreeSet<Hash> =
            before.all().iter().filter(is_lost).map(|(_, object)| object.file).collect();
        if !leftovers.is_empty() && (!lost.is_empty() || self.lacks_files()) {
            let kept = leftovers.len() as i64;
            tracing::error!(
                kept,
                "a file is missing, so objects that no command records stay; run `lineate verify` for details"
            );
        } else {
            leftovers.into_iter().try_for_each(|name| files.delete(name))?;
        }
        let mut progress = self.progress();
        (progress.lost, progress.listed) = (lost, Some((term, Instant::now())));
        progress.unrecorded.retain(|_, deleted| deleted.is_none_or(|deleted| deleted.elapsed() < LISTED));
        Ok(())
    }

    /// Whether a named file is on no node that can be reached, and not in the object store either. Then the log may be an older one, and what
    /// it does not know may be needed.
    fn lacks_files(&self) -> bool {
        // One that is removed meanwhile is not named any more.
        let is_missing =
            |file: &Hash| !self.replica.blobs.is_anywhere(file) && self.replica.named_blobs().contains(file);
        self.replica.named_blobs().iter().any(is_missing)
    }

    /// Chooses the name of the next object, and enters it in the log.
    async fn announce(&self, term: u64) -> Result<ObjectName> {
        let first = || ObjectName::first(term, Uuid::new_v4().as_u64_pair().1);
        let name = self.replica.objects().last_announced(term).map_or_else(first, ObjectName::next);
        let change = ChangeObjects { announced: Some(name), ..ChangeObjects::default() };
        self.replica.commands.propose_in(term, &system(), Command::ChangeObjects(change)).await?;
        Ok(name)
    }

    /// Uploads a file, and records its object.
    async fn move_file(&self, term: u64, file: Hash) -> Result<()> {
        let name = self.announce(term).await?;
        let mover = self.clone();
        let uploading = tokio::task::spawn_blocking(move || -> Result<u64> {
            let blobs = &mover.replica.blobs;
            let content = blobs.store().open(&file)?;
            mover.progress().unrecorded.insert(name, None);
            blobs.objects().upload(&file, content.as_ref(), &name)?;
            Ok(content.len())
        });
        let bytes = match uploading.await? {
            Ok(bytes) => bytes,
            // It is damaged or lost, or nothing refers to it any more. The others must not wait for it.
            Err(error @ Error::Storage(_)) => {
                tracing::debug!(%file, %error, "a file cannot be moved to the object store");
                self.progress().unreadable.insert(file, Instant::now());
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let uploaded = [(name, UploadedFile { file, bytes })].into();
        let change = ChangeObjects { uploaded, ..ChangeObjects::default() };
        // From now on, the command may be committed, even if the caller is gone. If it is not, the next leader finds out.
        self.progress().unrecorded.remove(&name);
        let outcome = self.replica.commands.propose_in(term, &system(), Command::ChangeObjects(change)).await;
        if outcome.as_ref().is_err_and(|error| !error.is_outcome_unknown()) {
            self.progress().unrecorded.insert(name, None);
        }
        outcome?;
        tracing::debug!(%file, bytes, "moved a file to the object store");
        if let Some(copies) = &mut self.progress().copies {
            copies.push(file);
        }
        Ok(())
    }

    /// Forgets what was read of dropped files. On a node without a cluster, also removes the copies of files that are in the object store.
    /// In a cluster, the task that balances files does that.
    fn clean_up(&self) {
        let blobs = &self.replica.blobs;
        blobs.objects().forget_dropped();
        if PeerId(self.replica.commands.status().peer) != PeerId::LONE || self.options.is_none() {
            return;
        }
        let known = self.progress().copies.take();
        let mut copies = known.unwrap_or_else(|| self.replica.objects().files().copied().collect());
        copies.retain(|file| blobs.open_here(file).is_ok());
        let removed: BTreeSet<Hash> = blobs.remove_moved(copies.clone()).into_iter().collect();
        copies.retain(|file| !removed.contains(file));
        self.progress().copies = Some(copies);
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
