//! Copies the files that a node of a cluster is to hold, and removes those that only other nodes are to hold.
//!
//! The leader copies files before a command names them, and says which ones a command stops naming. A node that only applies the
//! commands finds out here: by comparing what is named now with what was named before. It does not see files that were named and
//! dropped in between. It promised to keep these, so it asks the leader whether they are still needed (`lineate_replica::blobs::copies::promises`).
//! It also does not see names that were dropped just before it stopped. So it looks for files without a name once after each start, and
//! treats them as promised. It also copies what it lacks, and removes what others hold, after a change of the members.
//!
//! Invariant: this node says that it holds a file only while it has it and is one of its holders, and removes named files only
//! when it does not say so any more (`lineate_replica::blobs::copies::uses` says why nothing is lost).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use lineate_replica::{
    Replica,
    blobs::{Blobs, Holdings, Place, PlacedFiles, Placement},
    keeps_up,
};
use lineate_types::{ErrorKind, HasKind, Hash, PeerId};
use tokio_util::sync::CancellationToken;

use crate::{Result, api::Freshness};

/// How often to compare.
const PAUSE: Duration = Duration::from_secs(1);
/// How long to wait after files could not be copied or removed for the first time. Often, a connection was just being made, or a later
/// command drops them. Meanwhile, new files lack their copy on this node.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The pause doubles up to this.
const LONGEST_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long to copy files before comparing again.
const COPYING: Duration = Duration::from_secs(10);
/// How many files are removed before comparing again.
const REMOVED: usize = 1_024;

/// How often to ask the leader whether promised blobs are still needed, unless there are doubts.
const REVIEW_PAUSE: Duration = Duration::from_secs(30);

/// What this node has.
pub(in crate::background) struct FileBalancer {
    replica: Replica,
    /// The files that were named at the last comparison.
    named: BTreeSet<Hash>,
    /// Whether these files are on this node, as far as that is known.
    present: BTreeMap<Hash, bool>,
    /// The files that no node had when this one tried to copy them.
    lost: BTreeSet<Hash>,
    /// The log index of the last erasure that was known at a comparison.
    erased_at: u64,
    /// Whether it is known which files were left over when this node was started.
    has_searched: bool,
}

/// The result of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// This node has the files that it is to hold, and no others.
    Done,
    /// There is more to do.
    Unfinished,
    /// What is left cannot be done now.
    Stuck,
}

impl FileBalancer {
    /// `named` is what the stored state named before the log was applied.
    pub(in crate::background) fn new(replica: Replica, named: BTreeSet<Hash>) -> Self {
        Self {
            replica,
            named,
            present: BTreeMap::new(),
            lost: BTreeSet::new(),
            erased_at: 0,
            has_searched: false,
        }
    }

    /// Runs until the node stops.
    pub(in crate::background) async fn run(mut self, stop: CancellationToken) {
        let (mut seen, mut reviewed) = (None, Instant::now());
        let mut retry_pause = FIRST_RETRY_PAUSE;
        loop {
            let mut pause = PAUSE;
            if let Some(outputs) = self.replica.blobs.kept_outputs() {
                outputs.expire(Instant::now());
            }
            if !self.has_searched {
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = self.search() => {}
                }
                if self.has_searched {
                    // Forces a new comparison, which can use what the search found.
                    seen = None;
                }
            }
            let applied = self.replica.commands.status().applied;
            if seen != Some(applied) {
                let outcome =
                    self.look(retry_pause == LONGEST_RETRY_PAUSE, &stop).await.unwrap_or_else(|error| {
                        tracing::warn!(%error, "failed to compare the files of this node with what is named");
                        Outcome::Stuck
                    });
                match outcome {
                    Outcome::Done => (seen, retry_pause) = (Some(applied), FIRST_RETRY_PAUSE),
                    Outcome::Unfinished => {}
                    Outcome::Stuck => {
                        pause = retry_pause;
                        retry_pause = LONGEST_RETRY_PAUSE.min(2 * retry_pause);
                    }
                }
            }
            if self.replica.blobs.has_doubts() || reviewed.elapsed() >= REVIEW_PAUSE {
                reviewed = Instant::now();
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = self.review_promises() => {}
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Searches for files that were left over when this node was started, if it belongs to a cluster that has a leader.
    async fn search(&mut self) {
        let (log, members) = (self.replica.commands.status(), self.replica.commands.members().all());
        // No other node can confirm that the state of this one is the newest, and that its files are not those of a newer one.
        if members == [PeerId(log.peer)] {
            self.has_searched = true;
            return;
        }
        // A node that was taken out keeps what it has, in case it comes back.
        if log.leader.is_none() || !members.contains(&PeerId(log.peer)) || !keeps_up(&log) {
            return;
        }
        match self.doubt_unnamed().await {
            Ok(()) => self.has_searched = true,
            // There is no leader, or this node restarts from a checkpoint.
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                tracing::debug!(%error, "will look for files later")
            }
            Err(error) => tracing::warn!(%error, "failed to look for files that nothing names, will retry"),
        }
    }

    /// Treats all unreferenced files as doubtful promises.
    async fn doubt_unnamed(&self) -> Result<()> {
        // From then on, everything is applied here that was committed before. So an unreferenced file has lost its reference, or never had
        // one.
        self.replica.commands.read_within(Freshness::default()).await?;
        let (replica, term) = (self.replica.clone(), self.replica.commands.status().term);
        let searching = tokio::task::spawn_blocking(move || {
            let mut files = BTreeSet::new();
            replica.blobs.store().list(&mut |blob, _| {
                files.insert(blob);
                Ok(())
            })?;
            // Afterwards, and in this order: a file is marked pending before it exists, and is named before that mark is removed.
            let (pending, named) = (replica.blobs.list_pending()?, replica.named_blobs());
            files.retain(|blob| !pending.contains(blob) && !named.contains(blob));
            if !files.is_empty() {
                tracing::info!(files = files.len() as i64, "found files that nothing names any more");
            }
            replica.blobs.doubt_files(&files, term)
        });
        searching.await?
    }

    /// Ends promises of files that no command names any more, or ever will.
    async fn review_promises(&self) {
        let log = self.replica.commands.status();
        let Some(leader) = log.leader.filter(|_| keeps_up(&log)) else { return };
        let reviewed = if leader == log.peer {
            self.end_own_void_promises(log.term).await
        } else {
            self.end_void_promises(PeerId(leader), log.term).await
        };
        if let Err(error) = reviewed {
            tracing::debug!(%error, "it is not known yet whether promised files are still needed, will retry");
        }
    }

    /// Ends void promises while this node leads. It made them for its own commands whose outcome was unknown, and for files that were left
    /// over.
    async fn end_own_void_promises(&self, term: u64) -> Result<()> {
        let Replica { blobs, commands, .. } = &self.replica;
        let review = blobs.begin_review(term)?;
        if review.is_empty() {
            return Ok(());
        }
        // These commands are in the log by now, and others have leases of their own.
        commands.apply_to(commands.status().last_index).await?;
        let replica = self.replica.clone();
        let named = tokio::task::spawn_blocking(move || replica.named_blobs()).await?;
        blobs.finish_review(&review.by_names(&named));
        Ok(())
    }

    async fn end_void_promises(&self, leader: PeerId, term: u64) -> Result<()> {
        let Replica { blobs, commands, .. } = &self.replica;
        let review = blobs.review_promises(leader, term).await?;
        if review.has_void() {
            // The leader may be ahead. Files that a command is about to name here are needed until a later one has dropped them.
            commands.read_within(Freshness::default()).await?;
        }
        blobs.finish_review(&review);
        Ok(())
    }

    /// Compares the files once, and copies and removes some.
    async fn look(&mut self, is_lasting: bool, stop: &CancellationToken) -> Result<Outcome> {
        // In this order: the members and the named files are at least those of this index and term.
        let log = self.replica.commands.status();
        let replica = self.replica.clone();
        replica.blobs.set_members(&replica.commands.members());
        let erased_at = replica.meta().erased_at();
        if erased_at > self.erased_at {
            self.erased_at = erased_at;
            replica.blobs.doubt_promises();
            if let Some(outputs) = replica.blobs.kept_outputs() {
                outputs.forget(erased_at);
            }
        }
        let named = tokio::task::spawn_blocking(move || replica.placed_files()).await?;
        let unnamed: Vec<Hash> =
            self.named.iter().copied().filter(|blob| !named.contains_key(blob)).collect();
        if !unnamed.is_empty() {
            // Noted durably, so that a restart removes them if this process does not.
            self.replica.blobs.retire(unnamed).await?.release(&Ok(()));
        }
        self.named = named.keys().copied().collect();
        self.present.retain(|blob, _| named.contains_key(blob));
        let mut files = Files {
            blobs: self.replica.blobs.clone(),
            here: PeerId(log.peer),
            has_searched: self.has_searched,
            is_lasting,
            named,
            present: std::mem::take(&mut self.present),
            lost: std::mem::take(&mut self.lost),
        };
        let stop = stop.clone();
        let work = tokio::task::spawn_blocking(move || {
            // Some may have arrived after the last comparison.
            let arrived = files.blobs.end_resolved_promises(&files.named, log.applied_term);
            files.present.extend(arrived.into_iter().map(|blob| (blob, true)));
            files.blobs.release_checkpoint(log.applied);
            let outcome = files.balance(log.applied, &stop);
            files.blobs.set_lost(files.lost.clone());
            (files, outcome)
        });
        let (files, outcome) = work.await?;
        (self.present, self.lost) = (files.present, files.lost);
        outcome
    }
}

/// The named files during one comparison.
struct Files {
    blobs: Blobs,
    /// This node.
    here: PeerId,
    /// See [`FileBalancer`].
    has_searched: bool,
    /// Whether copying has failed for some seconds. Before, other nodes may be starting, or a later command may drop the file.
    is_lasting: bool,
    named: PlacedFiles,
    present: BTreeMap<Hash, bool>,
    lost: BTreeSet<Hash>,
}

/// The result of comparing the files of this node with those that it is to hold.
#[derive(Default)]
struct Balance {
    held: BTreeSet<Hash>,
    holdings: Holdings,
    /// Files to copy, with their sizes.
    missing: Vec<(Hash, u64)>,
    /// Files that only others are to hold.
    surplus: Vec<(Hash, Place)>,
}

impl Files {
    /// Copies missing files for some time, then removes surplus ones.
    fn balance(&mut self, applied: u64, stop: &CancellationToken) -> Result<Outcome> {
        let placement = self.blobs.placement()?;
        let Balance { mut held, mut holdings, missing, surplus } = self.compare(&placement);
        let (since, left) = (Instant::now(), missing.len() + surplus.len());
        let (mut done, mut still_to_copy) = (0, missing.len());
        for (blob, bytes) in missing {
            if stop.is_cancelled() || since.elapsed() > COPYING {
                break;
            }
            match self.copy(&blob, bytes) {
                Ok(()) => {
                    done += 1;
                    still_to_copy -= 1;
                    held.insert(blob);
                    holdings.files += 1;
                    holdings.bytes += bytes;
                    holdings.missing -= u64::from(!self.lost.remove(&blob));
                    self.blobs.set_holdings(holdings);
                }
                Err(error)
                    if error.kind() == ErrorKind::NotFound && self.blobs.is_dropped_by_others(&blob) =>
                {
                    tracing::debug!(%blob, "a later command has dropped a file that this node lacks");
                }
                Err(error) => {
                    match self.is_lasting {
                        true => tracing::warn!(%blob, %error, "a file is missing on this node"),
                        false => tracing::debug!(%blob, %error, "failed to copy a file, will retry"),
                    }
                    match error.kind() {
                        // No node has it, so operations that wait for all files must not wait for it.
                        ErrorKind::NotFound => {
                            still_to_copy -= 1;
                            holdings.missing -= u64::from(self.lost.insert(blob));
                        }
                        ErrorKind::ResourceExhausted => break,
                        _ => {}
                    }
                }
            }
        }
        // Publish this before asking the others, so that they do not rely on files that are removed next.
        self.blobs.set_held(held);
        // A node that is not a member holds no files, so an empty list does not mean that it has copied all. Before the search, it may
        // still have files that it must not report as gone.
        if still_to_copy == 0 && self.has_searched && placement.members().contains(&self.here) {
            holdings.copied_index = applied;
        }
        self.blobs.set_holdings(holdings);
        let some = surplus.get(..REMOVED.min(surplus.len())).unwrap_or_default();
        for blob in self.blobs.remove_surplus(&placement, some) {
            done += 1;
            self.present.insert(blob, false);
        }
        Ok(match left - done {
            0 => Outcome::Done,
            _ if done > 0 => Outcome::Unfinished,
            _ => Outcome::Stuck,
        })
    }

    /// Compares the files of this node with those that it is to hold.
    fn compare(&mut self, placement: &Placement) -> Balance {
        // A node that was taken out keeps what it has, in case it comes back.
        let is_member = placement.members().contains(&self.here);
        // Without settings for the object store, it could not read there what it removes.
        let can_read = |place: Place| place != Place::Object || self.blobs.objects().is_usable();
        let is_surplus = |place: Place| is_member && can_read(place);
        let mut balance = Balance::default();
        for (blob, file) in &self.named {
            let is_present = *self.present.entry(*blob).or_insert_with(|| self.blobs.open_here(blob).is_ok());
            match (placement.is_holder(self.here, file.place), is_present) {
                (true, true) => {
                    balance.held.insert(*blob);
                    balance.holdings.bytes += file.bytes;
                }
                (true, false) => balance.missing.push((*blob, file.bytes)),
                (false, true) if is_surplus(file.place) => balance.surplus.push((*blob, file.place)),
                (false, _) => {}
            }
        }
        balance.holdings.files = balance.held.len() as u64;
        let missing: BTreeSet<Hash> = balance.missing.iter().map(|(blob, _)| *blob).collect();
        self.lost.retain(|blob| missing.contains(blob));
        balance.holdings.missing = (missing.len() - self.lost.len()) as u64;
        balance.holdings.copied_index = self.blobs.holdings().copied_index;
        self.blobs.set_holdings(balance.holdings);
        balance
    }

    /// Copies a file from another node. Only small ones may use the reserved disk space.
    fn copy(&mut self, blob: &Hash, bytes: u64) -> Result<()> {
        if bytes > 0 {
            self.blobs.check_space_for(bytes)?;
        }
        self.blobs.fetch(blob)?;
        self.present.insert(*blob, true);
        Ok(())
    }
}
