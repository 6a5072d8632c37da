//! Erases the rows of entity keys (`docs/design/erasure-and-backup.md#erasing-rows`).
//!
//! An erasure consists of steps, each a command. After the first one no command writes such rows, so each further step is done once:
//! - one command replaces all segments of a history that have such rows. If some of them followed later, a tombstone could be gone while
//!   an older row that it deletes is still there. It also replaces the hashes of their loads and seals ([`RowHashes`]);
//! - then the files of the training sets are replaced, which `lineate-training` writes;
//! - after the last step, the log is truncated like after every erasure.
//!
//! A row is erased if it has one of the keys as the key of its view, or in a [`ForeignKey`]. A log of reads loses the rows with
//! their tags. The versions of an event that an erased one has replaced go with it.
//!
//! If the work is interrupted, another task finds the erasure in the state, and continues.
//!
//! A segment that is lost on all nodes can come back from a backup. So the erasure does not end, and continues then. Until then, a
//! placeholder erasure without keys ends in its place, once everything else is done. This makes all nodes forget what was erased.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_ledger::Commitment;
use lineate_replica::{Cancellation, ForeignKey, Replica, SecondKey, system};
use lineate_segment::{
    Rank,
    merge::merge_runs,
    run::{KeyRef, RowSource},
    schema::ViewSchema,
    segment::SegmentInfo,
};
use lineate_state::{
    Refusal,
    command::{
        Command, DatasetErasure, Erase, ErasedSegment, HistoryErasure, RemainingDataset, Reply,
        RowErasureStep, RowsOfOtherKeys,
    },
    rows::ReadLog,
};
use lineate_storage::blob::Lease;
use lineate_types::{Hash, HistoryId, Requester, TimestampUs, ViewDefinition, limits};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::{
    replaced_versions::ReplacedVersions,
    row_hashes::RowHashes,
    rows_of_keys::{RowsOfKeys, WantedInView, count, title_of, views},
};
use crate::{
    Error, Result,
    api::{CountedRows, EntityKeys, OnProgress, Progress},
    background::{Compactor, ReferringRows, Sealer, WantedKeys},
    meta::{ERASED_BEFORE, OtherBlobs, erase_from_blobs},
    work::low_priority::spawn_low_priority,
};

/// The placeholder tag of an erasure without keys. No key has this tag.
const NO_KEY: Hash = lineate_state::rows::RowErasure::NO_KEY;
/// The reason that is recorded for it.
const SEGMENTS_LOST: &str = "rows were erased, except those in lost segments";

/// How often the segments of a history are rewritten, if another leader replaces them in the meantime.
const ATTEMPTS: usize = 3;

/// Erases rows, in steps.
#[derive(Clone)]
pub struct RowEraser {
    replica: Replica,
    sealer: Sealer,
    /// Its lock is held from choosing segments until they are replaced. So no other task replaces them.
    compactor: Compactor,
    turn: Arc<Mutex<()>>,
    /// The erasures that only wait for lost segments, as far as this process knows.
    waiting: Arc<parking_lot::Mutex<BTreeMap<u64, Vec<LostSegment>>>>,
    query_index: Arc<parking_lot::Mutex<QueryIndex>>,
}

/// Which records may have a query with an entity key, as far as this process has searched them.
#[derive(Debug, Clone, Default)]
pub struct QueryIndex {
    /// The number of records that were searched.
    pub searched: u64,
    /// The positions of those that may have a query, newest first.
    pub with_queries: Vec<u64>,
    /// A path only counts if one of its directories names one of these columns. They have neither case nor punctuation.
    pub key_columns: BTreeSet<String>,
}

/// A lost segment that may have rows to erase.
#[derive(Debug, Clone)]
struct LostSegment {
    info: SegmentInfo,
    title: String,
}

/// How an erasure continues after the segments.
#[derive(Debug)]
pub struct SegmentsErased {
    erasure: u64,
    ending: u64,
    lost: Vec<LostSegment>,
}

impl SegmentsErased {
    /// The erasure that ends next. It is another one if segments are lost.
    pub fn ending(&self) -> u64 {
        self.ending
    }
}

/// A segment with rows to erase.
struct Affected {
    number: u64,
    info: SegmentInfo,
    found: RowsOfKeys,
}

/// What was found in the segments of a history.
#[derive(Default)]
struct Searched {
    affected: Vec<Affected>,
    lost: Vec<SegmentInfo>,
}

impl RowEraser {
    pub(in crate::background) fn new(replica: Replica, sealer: Sealer, compactor: Compactor) -> Self {
        Self {
            replica,
            sealer,
            compactor,
            turn: Arc::default(),
            waiting: Arc::default(),
            query_index: Arc::default(),
        }
    }

    /// Waits until no other task erases rows. Hold the guard from [`Self::begin`] to [`Self::finish`].
    pub async fn turn(&self) -> OwnedMutexGuard<()> {
        self.turn.clone().lock_owned().await
    }

    /// Checks and records the hashes of the rows of loads and seals.
    pub fn row_hashes(&self) -> RowHashes {
        RowHashes::new(self.replica.clone(), self.compactor.clone())
    }

    /// What the last search for queries has learned.
    pub fn query_index(&self) -> QueryIndex {
        self.query_index.lock().clone()
    }

    /// Replaces [`Self::query_index`] after a search.
    pub fn set_query_index(&self, index: QueryIndex) {
        *self.query_index.lock() = index;
    }

    /// The erasures that had one of some keys. Blocks.
    ///
    /// # Errors
    /// The secret of the store cannot be read at the moment.
    pub fn erasures_of(&self, keys: &EntityKeys) -> Result<Vec<u64>> {
        let (erased, mut found) = (self.replica.read_erased_keys()?, BTreeSet::new());
        for ((project, entity), keys) in keys {
            let of_entity = erased.of_entity(project, entity);
            found.extend(keys.iter().flat_map(|key| of_entity.erasures_of(key.as_bytes())));
        }
        Ok(found.into_iter().collect())
    }

    /// The erasures that are not finished, oldest first.
    pub fn unfinished(&self) -> Vec<u64> {
        self.replica.rows().erasures().unfinished().map(|(erasure, _)| erasure).collect()
    }

    /// The lost segments for which an erasure waits. They may have some of its rows.
    pub fn lost_segments(&self, erasure: u64) -> Vec<String> {
        let waiting = self.waiting.lock();
        waiting.get(&erasure).into_iter().flatten().map(|lost| lost.title.clone()).collect()
    }

    /// Whether everything of an erasure is done, except in segments that are still lost.
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub async fn only_waits(&self, erasure: u64) -> Result<bool> {
        let lost = self.waiting.lock().get(&erasure).cloned();
        let Some(lost) = lost else { return Ok(false) };
        let replica = self.replica.clone();
        let looking = tokio::task::spawn_blocking(move || {
            let _opening = replica.blobs.pin();
            let is_named = |info: &SegmentInfo| {
                let rows = replica.rows();
                let mut sealed = rows.history(info.history).into_iter().flat_map(|rows| rows.sealed.values());
                sealed.any(|run| run.segment.segment == info.segment)
            };
            // If a node is unreachable, assume that the segment is still lost.
            let is_lost = |info: &SegmentInfo| !matches!(replica.blobs.open_unless_lost(info), Ok(Some(_)));
            lost.iter().all(|lost| is_named(&lost.info) && is_lost(&lost.info))
        });
        Ok(looking.await?)
    }

    /// Counts the rows of some keys, by view.
    ///
    /// # Errors
    /// A segment is damaged.
    pub async fn count(&self, keys: &EntityKeys) -> Result<CountedRows> {
        let (replica, keys) = (self.replica.clone(), keys.clone());
        // Not with low priority, because it locks the rows.
        tokio::task::spawn_blocking(move || count(&replica, &keys)).await?
    }

    /// The foreign keys of a view's history.
    pub fn foreign_keys(&self, view: &ViewDefinition) -> Arc<[ForeignKey]> {
        self.replica.foreign_keys(view)
    }

    /// Whether the versions of a view's events that an erased one has replaced go with it.
    pub fn erases_replaced_versions(&self, view: &ViewDefinition) -> bool {
        self.replica.erases_replaced_versions(view)
    }

    /// For a restore, before [`Self::begin_again`]: rows are also found by the second keys of the store that was backed up, although
    /// the restored state may be older than they are.
    pub fn inherit_second_keys(&self, keys: Vec<SecondKey>) {
        self.replica.inherit_second_keys(keys);
    }

    /// Finds the rows of a view's history that have some keys in their foreign keys.
    ///
    /// # Errors
    /// A segment is damaged.
    pub async fn referring_rows(&self, view: Arc<ViewDefinition>, keys: WantedKeys) -> Result<ReferringRows> {
        let replica = self.replica.clone();
        // Not with low priority, because it locks the rows.
        tokio::task::spawn_blocking(move || ReferringRows::of(&replica, &view, &keys)).await?
    }

    /// Begins an erasure. Returns its number. A retried request returns the first one.
    ///
    /// # Errors
    /// This node does not lead, or there are too many keys.
    pub async fn begin(&self, requester: &Requester, keys: &EntityKeys, order: &str) -> Result<u64> {
        let mut tags = BTreeMap::new();
        for ((project, entity), keys) in keys {
            let of_entity = self.replica.key_tags(project, entity).await?;
            tags.extend(keys.iter().map(|key| (of_entity.of(key.as_bytes()), None)));
        }
        self.begin_tagged(requester, tags, order).await
    }

    /// Begins to erase again what was erased after a restored state: keys that are only known by their tags, with the times of their
    /// erasures. Returns the number of keys that the state does not know to be erased.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn begin_again(&self, mut keys: BTreeMap<Hash, TimestampUs>) -> Result<usize> {
        {
            let rows = self.replica.rows();
            let known = rows.erasures();
            keys.remove(&NO_KEY);
            keys.retain(|tag, until| known.key(tag).is_none_or(|known| known.until < *until));
        }
        let missing: Vec<(Hash, Option<TimestampUs>)> =
            keys.into_iter().map(|(tag, until)| (tag, Some(until))).collect();
        for keys in missing.chunks(limits::ERASED_KEYS) {
            let requester = Requester::from(&system());
            self.begin_tagged(&requester, keys.iter().copied().collect(), ERASED_BEFORE).await?;
        }
        Ok(missing.len())
    }

    async fn begin_tagged(
        &self,
        requester: &Requester,
        keys: BTreeMap<Hash, Option<TimestampUs>>,
        order: &str,
    ) -> Result<u64> {
        let commands = &self.replica.commands;
        let texts = commands.store_texts(&requester.principal, &[order.as_bytes()]).await?;
        let [order] = *texts.commitments() else {
            return Err(Error::Internal("a text has no commitment".into()));
        };
        let begin = Command::EraseRows(RowErasureStep::Begin { keys, order });
        match commands.propose_with_texts(texts, requester.position, begin).await?.reply {
            Reply::RowErasureBegun { erasure } => Ok(erasure),
            other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
        }
    }

    /// Erases the rows from all segments that are not lost. This reads little if the keys are given, and otherwise all keys.
    ///
    /// # Errors
    /// A segment is damaged, the disk is full, the caller disconnected, or this node does not lead any more. The work can be continued.
    pub async fn erase_from_segments(
        &self,
        erasure: u64,
        keys: Option<&EntityKeys>,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<SegmentsErased> {
        let erased = self.replica.erased_keys().await?;
        let mut outcome = SegmentsErased { erasure, ending: erasure, lost: Vec::new() };
        let unfinished = erased.erasures().get(erasure).filter(|erasure| erasure.rows_gone.is_none());
        let Some(unfinished) = unfinished else { return Ok(outcome) };
        progress(Progress { phase: "erasing rows", done: 0, total: None, unit: "", rows: 0 });
        let has_keys = unfinished.keys.keys().any(|tag| *tag != NO_KEY);
        let mut to_search = if has_keys { views(&self.replica) } else { Vec::new() };
        // Copies come before their original. After an interruption, only its erased rows tell which versions they have replaced.
        to_search.sort_by_key(|view| (view.recorded_history(), view.copy().is_none()));
        let mut searched_original = None;
        let mut replaced = None;
        let keys = WantedKeys::of_erasure(erased.clone(), erasure, keys);
        let with_tags: BTreeSet<HistoryId> =
            self.replica.rows().read_logs().values().map(|log| log.keys.history).collect();
        for view in to_search {
            let wanted = match ReadLog::owns(view.history) {
                false => WantedInView::of(&self.replica, &view, &keys),
                true if with_tags.contains(&view.history) => {
                    WantedInView::of(&self.replica, &view, &WantedKeys::of_tags(&view, unfinished))
                }
                true => None,
            };
            let Some(mut wanted) = wanted else { continue };
            let original = view.recorded_history();
            if searched_original != Some(original) {
                replaced = self.replaced_versions(original, keys.clone(), unfinished.began).await?;
                searched_original = Some(original);
            }
            wanted.replaced = replaced.clone();
            let lost =
                self.erase_from_history(erasure, view.history, &wanted, progress, cancellation).await?;
            outcome.lost.extend(lost.into_iter().map(|info| {
                tracing::warn!(erasure, segment = %info.segment, "a segment is lost, so the erasure waits for it");
                LostSegment { title: title_of(&info, &view), info }
            }));
        }
        if !outcome.lost.is_empty() {
            let requester = Requester::from(&system());
            outcome.ending = self.begin_tagged(&requester, [(NO_KEY, None)].into(), SEGMENTS_LOST).await?;
        }
        self.step(RowErasureStep::HistoriesDone { erasure: outcome.ending }).await?;
        Ok(outcome)
    }

    /// Finds the versions that the wanted rows of a history had replaced at a commit time.
    async fn replaced_versions(
        &self,
        history: HistoryId,
        keys: WantedKeys,
        up_to: TimestampUs,
    ) -> Result<Option<Arc<ReplacedVersions>>> {
        let view = self.replica.rows().newest_view(history).map(|view| view.definition.clone());
        let Some(view) = view else { return Ok(None) };
        let replica = self.replica.clone();
        // Not with low priority, because it locks the rows.
        tokio::task::spawn_blocking(move || ReplacedVersions::of(&replica, &view, &keys, up_to)).await?
    }

    /// Returns the lost segments that may have such rows.
    async fn erase_from_history(
        &self,
        erasure: u64,
        history: HistoryId,
        wanted: &WantedInView,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<Vec<SegmentInfo>> {
        let mut attempt = 1;
        loop {
            let _alone = self.compactor.lock().await;
            // Rows that are written from now on are not erased.
            self.sealer.seal(&[history], TimestampUs::MAX).await?;
            let Searched { affected, lost } = self.find(history, wanted, progress, cancellation).await?;
            if affected.is_empty() {
                // An interrupted attempt may have left some.
                self.row_hashes().erase_old_hashes(erasure, history).await?;
                return Ok(lost);
            }
            match self.replace(erasure, history, affected, progress, cancellation).await {
                // Another leader has changed the segments.
                Err(Error::Refused(Refusal::SegmentsReplaced { .. })) if attempt < ATTEMPTS => attempt += 1,
                outcome => return outcome.map(|()| lost),
            }
        }
    }

    /// Finds the segments of a history that have such rows, and the lost ones that may have some.
    async fn find(
        &self,
        history: HistoryId,
        wanted: &WantedInView,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<Searched> {
        let segments: Vec<(u64, SegmentInfo)> = {
            let rows = self.replica.rows();
            let sealed = rows.history(history).into_iter().flat_map(|history| &history.sealed);
            sealed.map(|(number, run)| (*number, run.segment.clone())).collect()
        };
        let mut searched = Searched::default();
        let total = Some(segments.len() as u64);
        for (done, (number, info)) in (0_u64..).zip(segments) {
            cancellation.check()?;
            progress(Progress { phase: "searching segments", done, total, unit: "segments", rows: 0 });
            let (blobs, reader, opening) = (self.replica.blobs.clone(), wanted.clone(), info.clone());
            let finding = spawn_low_priority(move || -> Result<Option<RowsOfKeys>> {
                let segment = blobs.open_unless_lost(&opening)?;
                segment.map(|segment| reader.find(&segment)).transpose()
            });
            match finding.await?? {
                Some(found) if found.rows() > 0 => searched.affected.push(Affected { number, info, found }),
                None if wanted.may_be_in(&info) => searched.lost.push(info),
                _ => {}
            }
        }
        Ok(searched)
    }

    /// Replaces segments by others without the erased rows, and records this about the loads and runs that brought them.
    async fn replace(
        &self,
        erasure: u64,
        history: HistoryId,
        affected: Vec<Affected>,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<()> {
        // Keeps the new segments until the command is answered.
        let lease = self.replica.blobs.lease();
        let mut outputs = Vec::new();
        let total = Some(affected.len() as u64);
        for (done, segment) in (0_u64..).zip(&affected) {
            cancellation.check()?;
            progress(Progress { phase: "rewriting segments", done, total, unit: "segments", rows: 0 });
            outputs.extend(self.rewrite(history, segment, &lease).await?);
        }
        self.replica.written.add_rewritten(&outputs);
        self.replica.commands.copy_replacements(&lease, &outputs).await?;
        let mut found = RowsOfKeys::default();
        affected.iter().for_each(|segment| found.add(&segment.found));
        let of_other_keys = Some(RowsOfOtherKeys::at_times(found.times_of_other_keys()));
        let rows = found.rows().cast_signed();
        let records = self.replica.meta().records_of_rows(history, &found.commits);
        let inputs = affected.iter().map(|Affected { number, info, .. }| ErasedSegment {
            number: *number,
            segment: info.segment,
            key_index: info.key_index,
        });
        let mut step = HistoryErasure {
            erasure,
            history,
            inputs: inputs.collect(),
            outputs,
            records,
            rewritten: Vec::new(),
            remaining: None,
            table: None,
            of_other_keys,
        };
        let hashes = self.row_hashes();
        if hashes.needs_table(history, &step.records) {
            hashes.commit_erasure(&lease, step, found, progress, cancellation).await?;
            tracing::info!(%history, rows, "rows erased");
            return hashes.erase_old_hashes(erasure, history).await;
        }
        let mut texts = BTreeSet::new();
        for record in step.records.keys() {
            texts.extend(self.replica.meta().hashes_of_rows(record)?);
        }
        let remaining = hashes.of_remaining(history, &step.records, found, progress, cancellation).await?;
        let (remaining, new_texts) = hashes.sealed(&lease, remaining).await?.unzip();
        step.remaining = remaining;
        let files = |info: &SegmentInfo| [info.segment, info.key_index];
        let others = OtherBlobs {
            named: step.outputs.iter().flat_map(files).chain(new_texts.map(|texts| texts.blob)).collect(),
            dropped: affected.iter().flat_map(|segment| files(&segment.info)).collect(),
            texts: new_texts,
        };
        let command = |rewritten, _| {
            Command::EraseRows(RowErasureStep::History(HistoryErasure { rewritten, ..step.clone() }))
        };
        let agent = self.replica.commands.agent(&system()).await?;
        erase_from_blobs(&self.replica, agent, None, &texts, None, &others, command).await?;
        tracing::info!(%history, rows, "rows erased");
        Ok(())
    }

    /// Writes the other rows of a segment; `None` if there are none.
    async fn rewrite(
        &self,
        history: HistoryId,
        Affected { info, found, .. }: &Affected,
        lease: &Lease,
    ) -> Result<Option<SegmentInfo>> {
        if found.rows() == info.rows {
            return Ok(None);
        }
        let blobs = &self.replica.blobs;
        blobs.check_space_for(info.segment_bytes + info.key_index_bytes)?;
        let schema: Option<ViewSchema> =
            self.replica.rows().newest_view(history).map(|view| view.schema.clone());
        // The view was removed, with all its rows.
        let schema = schema.ok_or(Refusal::SegmentsReplaced { history })?;
        let (reader, writer, info, found) =
            (blobs.clone(), blobs.new_blobs(lease), info.clone(), found.clone());
        let rewriting = spawn_low_priority(move || -> Result<SegmentInfo> {
            let segment = reader.open_segment(&info)?;
            let run: &dyn RowSource = &*segment;
            let stays = |key: KeyRef<'_>, rank: &Rank| !found.contains(key.bytes, rank);
            Ok(merge_runs(&writer, history, schema, &[run], stays)?)
        });
        rewriting.await?.map(Some)
    }

    /// Replaces the files of a training set by others without the erased rows, and records it with the sealed hashes of the new columns and
    /// files. Does nothing if it was removed. `lease` has the new files. Others stay, and may be on other nodes only.
    ///
    /// # Errors
    /// Returns [`Refusal::RowsErased`] if the files were replaced since `step` was made.
    pub async fn replace_files(
        &self,
        mut step: DatasetErasure,
        lease: &Lease,
        hashes: Option<Vec<Hash>>,
        cleared_columns: BTreeSet<String>,
    ) -> Result<()> {
        self.replica.commands.copy_replacements(lease, &[]).await?;
        let texts = self.replica.meta().hashes_of_rows(&step.dataset)?;
        let left: BTreeSet<Hash> =
            step.files.iter().map(|file| file.physical).chain([step.spine.physical]).collect();
        let mut others =
            OtherBlobs { named: &left - &step.replaced, dropped: &step.replaced - &left, texts: None };
        if let Some(hashes) = hashes {
            let store = self.replica.commands.texts().clone();
            let lease = lease.clone();
            let text = lineate_ledger::document::ContentHashes::new(hashes).encode();
            let storing = tokio::task::spawn_blocking(move || store.store_together(&lease, &[text]));
            let (sealed, stored) = storing.await??;
            step.remaining = sealed.first().map(|&hashes| RemainingDataset { hashes, cleared_columns });
            others.named.insert(stored.blob);
            others.texts = Some(stored);
        }
        let command = |rewritten, _| {
            Command::EraseRows(RowErasureStep::Dataset(DatasetErasure { rewritten, ..step.clone() }))
        };
        let agent = self.replica.commands.agent(&system()).await?;
        match erase_from_blobs(&self.replica, agent, None, &texts, None, &others, command).await {
            Err(Error::Refused(Refusal::RowsErased)) if !self.has_dataset(&step.dataset) => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    /// Erases texts of a record as a part of an erasure. The record about it has the principal and the order of the erasure.
    ///
    /// # Errors
    /// The texts are not those of the record, the disk is full, or this node does not lead any more.
    pub async fn erase_texts(&self, erasure: u64, about: Hash, texts: &BTreeSet<Hash>) -> Result<()> {
        let known = self.replica.rows().erasures().get(erasure).map(|known| (known.agent, known.order));
        let (agent, order) =
            known.ok_or_else(|| Error::NotFound(format!("erasure {erasure} never began")))?;
        let reader = self.replica.clone();
        // The order is sealed again: if the texts are gone already, the command drops the order that it brings.
        let order = tokio::task::spawn_blocking(move || reader.text(Commitment(order))).await?;
        let command =
            |rewritten, order| Command::Erase(Erase { about, texts: texts.clone(), rewritten, order });
        let others = OtherBlobs::default();
        erase_from_blobs(&self.replica, agent, None, texts, order.as_deref(), &others, command)
            .await
            .map(drop)
    }

    /// Whether neither a training set nor its rows were removed.
    fn has_dataset(&self, dataset: &Hash) -> bool {
        self.replica.meta().datasets().any(|known| known.record == *dataset && known.rows_removed.is_none())
    }

    /// Ends an erasure, unless it waits for lost segments.
    ///
    /// # Errors
    /// This node does not lead any more.
    pub async fn finish(&self, erased: SegmentsErased) -> Result<()> {
        let SegmentsErased { erasure, ending, lost } = erased;
        self.step(RowErasureStep::Finish { erasure: ending }).await?;
        let mut waiting = self.waiting.lock();
        match lost.is_empty() {
            true => waiting.remove(&erasure),
            false => waiting.insert(erasure, lost),
        };
        Ok(())
    }

    async fn step(&self, step: RowErasureStep) -> Result<()> {
        self.replica.commands.propose(&system(), None, Command::EraseRows(step)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::{EntityKey, ErrorKind, HasKind, KeyValue};

    use super::*;
    use crate::{
        InputRows, Node,
        api::RowsOfView,
        small_store::{open, push},
    };

    /// The entity whose rows [`push`] writes.
    fn keys() -> EntityKeys {
        let (project, entity) = ("p".parse().expect("a name"), "thing".parse().expect("a name"));
        let key = EntityKey::encode(&[KeyValue::String("a")]).expect("short");
        [((project, entity), [key].into())].into()
    }

    async fn begin(node: &Node) -> u64 {
        let requester = Requester::from(&system());
        node.erasures().row_eraser().begin(&requester, &keys(), "order").await.expect("begins")
    }

    async fn complete(node: &Node, erasure: u64, keys: Option<EntityKeys>) {
        let eraser = node.erasures().row_eraser().clone();
        let erasing = |cancellation: Cancellation| async move {
            let progress: OnProgress = Arc::new(|_| ());
            let erased = eraser.erase_from_segments(erasure, keys.as_ref(), &progress, &cancellation).await?;
            eraser.finish(erased).await
        };
        node.tasks().work::<_, Error, _>(erasing).await.expect("erases");
    }

    fn rows(node: &Node) -> (u64, u64) {
        let status = node.health().status();
        (status.open_rows, status.sealed_rows)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_are_erased_wherever_they_are_and_late_ones_stay_away() {
        for is_continued in [false, true] {
            let directory = tempfile::tempdir().expect("a directory");
            let node = open(directory.path().to_owned()).await;
            let history = push(&node).await;
            node.sealer().seal(&[history], TimestampUs::MAX).await.expect("seals");
            push(&node).await;
            assert_eq!(rows(&node), (1, 1));
            let found = node.erasures().row_eraser().count(&keys()).await.expect("counts");
            assert_eq!(found.views, [RowsOfView { view: "p/counters@v1".into(), rows: 2 }]);

            let erasure = begin(&node).await;
            // It is from before the erasure.
            push(&node).await;
            assert_eq!(rows(&node), (1, 1));
            assert_eq!(node.erasures().row_eraser().unfinished(), [erasure]);
            // Another process only knows the tags of the keys.
            complete(&node, erasure, (!is_continued).then(keys)).await;
            assert_eq!(rows(&node), (0, 0));
            assert!(node.erasures().row_eraser().unfinished().is_empty());
            assert_eq!(
                node.erasures().row_eraser().count(&keys()).await.expect("counts"),
                CountedRows::default()
            );
            node.shutdown().await.expect("stops");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_that_were_prepared_before_an_erasure_are_refused_and_a_person_can_return() {
        let directory = tempfile::tempdir().expect("a directory");
        let node = open(directory.path().to_owned()).await;
        push(&node).await;
        let (project, view) = ("p".parse().expect("a name"), "counters".parse().expect("a name"));
        let view = node.catalog().view(&project, &view).expect("defined").clone();
        let pusher = node.writes().pusher(&system(), &view);
        let prepare = async |time: &str| {
            let line = format!("{{\"id\": \"a\", \"happened\": \"{time}\", \"value\": 1}}\n");
            pusher.prepare(InputRows::Ndjson(line.into()), 0, None).await.expect("fits")
        };
        let early = prepare("2024-01-02T00:00:00Z").await;
        let erasure = begin(&node).await;
        let refused = pusher.write(early).await.expect("is taken").await.expect_err("is refused");
        assert_eq!(refused.kind(), ErrorKind::Unavailable, "{refused}");
        let late = pusher.write(prepare("2024-01-02T00:00:00Z").await).await.expect("is taken");
        let late = late.await.expect("is answered");
        assert_eq!((late.rows, late.notices.len()), (0, 1));
        let new = pusher.write(prepare("9999-01-01T00:00:00Z").await).await.expect("is taken");
        assert_eq!(new.await.expect("is written").rows, 1);
        complete(&node, erasure, Some(keys())).await;
        let (open, sealed) = rows(&node);
        assert_eq!(open + sealed, 1, "the row from after the erasure");
        node.shutdown().await.expect("stops");
    }
}
