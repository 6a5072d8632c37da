//! Removes the rows that are older than the retention of their view (`docs/design/storage.md#retention`). Only leaving them out of
//! reads would fill the disk, and keep data that must not be kept.
//!
//! One command replaces all segments of a history that have such rows. If some of them followed later, a tombstone
//! could be gone while the older row that it deletes is still there. Old rows that are written while this works stay
//! until the next time, so late rows never delay the removal of the others.
//!
//! Most segments have newer rows, too, and must be rewritten without the old ones. So this waits until the oldest rows exceed the
//! retention by a sixteenth, and late rows wait as long after each removal. Then a row is rewritten at most sixteen times while it is
//! kept.
//!
//! A segment that is lost on all nodes cannot be rewritten without its old rows. Until all of them are old, only rows from before its
//! earliest one are removed. Then it is dropped without being read. Leaving it out of the command instead could remove a tombstone before
//! the row that it deletes, and would need a new level of the store, because all nodes must check the command alike.

use std::time::Duration;

use lineate_replica::{Cancellation, Replica, system};
use lineate_segment::{
    Rank,
    merge::merge_runs,
    run::{KeyRef, RowSource},
    schema::ViewSchema,
    segment::SegmentInfo,
};
use lineate_state::{
    Refusal,
    command::{Command, RemoveOldRows},
    rows::{History, OldRowsRemoval},
};
use lineate_storage::blob::Lease;
use lineate_types::{DurationUs, Hash, HistoryId, TimestampUs};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{Compactor, DatasetRetention, RowHashes, Sealer, event_copies::is_incomplete};
use crate::{Error, Result, api::Freshness, work::low_priority::spawn_low_priority};

/// How often to look for old rows.
const INTERVAL: Duration = Duration::from_secs(3_600);
/// The pause after a failure, such as a full disk. It doubles with each further one, up to [`INTERVAL`], because every attempt can
/// write many segments.
const PAUSE: Duration = Duration::from_secs(60);
/// Rows are removed when the oldest ones exceed the retention by this fraction of it. That is also the minimum interval between removals.
pub(super) const DELAY: i64 = 16;

/// Removes old rows.
#[derive(Clone)]
pub(crate) struct OldRowRemover {
    replica: Replica,
    sealer: Sealer,
    /// Its lock is held from choosing segments until they are replaced. So no other task replaces them.
    compactor: Compactor,
}

/// The segments of a history that have rows with an event time before `before`.
struct OldSegments {
    history: HistoryId,
    before: TimestampUs,
    numbers: Vec<u64>,
    infos: Vec<SegmentInfo>,
    /// The schema of the newest view version.
    schema: ViewSchema,
}

impl OldRowRemover {
    pub(super) fn new(replica: Replica, sealer: Sealer, compactor: Compactor) -> Self {
        Self { replica, sealer, compactor }
    }

    /// Removes old rows until the node stops: at once, then every hour and whenever definitions change.
    pub(super) async fn run(
        self,
        sets: &DatasetRetention,
        definitions_changed: &Notify,
        stop: CancellationToken,
    ) {
        let mut retry = PAUSE;
        while !stop.is_cancelled() {
            let outcome = if self.replica.leads() {
                let of_views = self.remove_due(&stop).await;
                of_views.and(sets.remove_due(&stop).await)
            } else {
                Ok(())
            };
            let pause = match outcome {
                Ok(()) | Err(Error::Cancelled) => {
                    retry = PAUSE;
                    INTERVAL
                }
                Err(error) => {
                    let pause = retry;
                    retry = INTERVAL.min(retry * 2);
                    tracing::warn!(%error, again_s = pause.as_secs(), "failed to remove old rows, will retry");
                    pause
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = definitions_changed.notified() => {}
                () = sets.enabled.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Removes the rows of a history that are older than the retention of its view. Returns how many.
    ///
    /// # Errors
    /// Returns an error if a segment is damaged, if the disk is full, or if the node stops.
    pub(crate) async fn remove_old(&self, history: HistoryId, stop: &CancellationToken) -> Result<u64> {
        let kept_for = self.replica.meta().catalog().kept_for(history);
        let Some(kept_for) = kept_for else { return Ok(0) };
        let before = self.now().await?.saturating_sub(kept_for);
        self.remove_before(history, before, stop).await
    }

    /// Removes old rows from all histories where this is due. Continues after a failure, and returns the first error.
    async fn remove_due(&self, stop: &CancellationToken) -> Result<()> {
        let mut kept: Vec<(HistoryId, DurationUs)> = {
            let meta = self.replica.meta();
            let catalog = meta.catalog();
            let histories = catalog.histories().into_iter();
            histories.filter_map(|history| Some((history, catalog.kept_for(history)?))).collect()
        };
        for log in self.replica.rows().read_logs().values() {
            kept.extend([log.reads.history, log.keys.history].map(|history| (history, log.keep)));
        }
        if kept.is_empty() || self.replica.commands.clock_status().fault.is_some() {
            return Ok(());
        }
        let now = self.now().await?;
        let mut outcome = Ok(());
        for (history, kept_for) in kept {
            if self.is_due(history, kept_for, now) && !stop.is_cancelled() {
                let before = now.saturating_sub(kept_for);
                outcome = outcome.and(self.remove_before(history, before, stop).await.map(|_| ()));
            }
        }
        outcome
    }

    /// Whether a history has rows that are old enough to be removed, and did not only get them since a recent removal.
    fn is_due(&self, history: HistoryId, kept_for: DurationUs, now: TimestampUs) -> bool {
        let delay = DurationUs(kept_for.0 / DELAY);
        let due = now.saturating_sub(kept_for).saturating_sub(delay);
        let corrections = self.replica.commands.clock_corrections();
        let is_recent = |last: OldRowsRemoval| {
            last.before > due && corrections.time_of(last.at) > now.saturating_sub(delay)
        };
        let rows = self.replica.rows();
        let history = rows.history(history).filter(|history| has_rows_before(history, due));
        history.is_some_and(|history| !history.removal.is_some_and(is_recent))
    }

    /// The time of day. The commit time of later commands is after it, so they may remove what is old now.
    async fn now(&self) -> Result<TimestampUs> {
        let commands = &self.replica.commands;
        let as_of = commands.read_present(Freshness::default()).await?;
        Ok(commands.clock_corrections().time_of(as_of))
    }

    /// Removes the rows of a history with an event time before `before`, except those that are written in the meantime.
    #[tracing::instrument(name = "remove_old_rows", skip_all, fields(history = %history, before = %before))]
    async fn remove_before(
        &self,
        history: HistoryId,
        before: TimestampUs,
        stop: &CancellationToken,
    ) -> Result<u64> {
        // A tombstone must not be removed before the earlier event that it deletes has arrived.
        if is_incomplete(&self.replica, history) {
            return Ok(0);
        }
        let _guard = self.compactor.lock().await;
        let removable = self.limit_by_lost(history, before).await?;
        if removable < before {
            let last = self.replica.rows().history(history).and_then(|history| history.removal);
            tracing::warn!(%removable, "a segment is lost, so old rows from its time on stay");
            if last.is_some_and(|last| last.before >= removable) {
                // There are only late rows, which must not cause a removal each time.
                return Ok(0);
            }
        }
        match self.choose(history, removable).await? {
            Some(old) => self.replace(old, stop).await,
            None => Ok(0),
        }
    }

    /// Returns the time before which the rows of a history can be removed. It is earlier than `before` if a segment that would have to be
    /// rewritten is lost.
    async fn limit_by_lost(&self, history: HistoryId, before: TimestampUs) -> Result<TimestampUs> {
        let blobs = self.replica.blobs.clone();
        // Protects the segments from removal until they are open.
        let pin = blobs.pin();
        let old: Vec<SegmentInfo> = {
            let rows = self.replica.rows();
            let sealed = rows.history(history).into_iter().flat_map(|history| history.sealed.values());
            sealed.map(|run| &run.segment).filter(|info| info.event_times.min < before).cloned().collect()
        };
        let looking = spawn_low_priority(move || -> Result<TimestampUs> {
            let _pin = pin;
            let mut limit = before;
            loop {
                let mut earliest = limit;
                let is_mixed =
                    |info: &&SegmentInfo| info.event_times.min < limit && limit <= info.event_times.max;
                for info in old.iter().filter(is_mixed) {
                    if blobs.open_unless_lost(info)?.is_none() {
                        earliest = earliest.min(info.event_times.min);
                    }
                }
                if earliest == limit {
                    return Ok(limit);
                }
                // With the lower limit, a segment that had only old rows may have to be rewritten too.
                limit = earliest;
            }
        });
        looking.await?
    }

    /// Finds the segments that have old rows. No old row remains that was committed before one of theirs.
    async fn choose(&self, history: HistoryId, before: TimestampUs) -> Result<Option<OldSegments>> {
        let has_old = self.replica.rows().history(history).is_some_and(|rows| has_rows_before(rows, before));
        if !has_old {
            return Ok(None);
        }
        self.sealer.seal(&[history], TimestampUs::MAX).await?;
        let rows = self.replica.rows();
        let Some(rows_of_history) = rows.history(history) else { return Ok(None) };
        // Rows that were written since then can be in memory, and a bulk load can have followed them.
        let unsealed = rows_of_history.unsealed().map(|(_, run)| run.summary.first_commit).min();
        let is_earlier = |time: TimestampUs| unsealed.is_none_or(|unsealed| time < unsealed);
        let old = rows_of_history.sealed.iter().filter(|(_, run)| {
            let SegmentInfo { event_times, .. } = &run.segment;
            event_times.min < before && run.segment.commit_times().is_some_and(|times| is_earlier(times.max))
        });
        let (numbers, infos): (Vec<u64>, Vec<SegmentInfo>) =
            old.map(|(number, run)| (*number, run.segment.clone())).unzip();
        let schema = rows.newest_view(history).map(|view| view.schema.clone());
        let old = schema.map(|schema| OldSegments { history, before, numbers, infos, schema });
        Ok(old.filter(|old| !old.numbers.is_empty()))
    }

    /// Replaces segments by others without their old rows. Returns how many rows are gone.
    async fn replace(&self, old: OldSegments, stop: &CancellationToken) -> Result<u64> {
        let Replica { blobs, commands, .. } = &self.replica;
        let lease = blobs.lease();
        let outputs = self.rewrite(&old, &lease, stop).await?;
        let OldSegments { history, before, .. } = old;
        let rows = |segments: &[SegmentInfo]| segments.iter().map(|segment| segment.rows).sum::<u64>();
        let removed = rows(&old.infos).saturating_sub(rows(&outputs));

        commands.copy_replacements(&lease, &outputs).await?;
        let text = format!("{removed} rows with an event time before {before} were removed");
        // The note gets its commitment when it is stored.
        let note = Hash::from_bytes([0; 32]);
        let removal = RemoveOldRows { history, before, inputs: old.numbers, outputs, note, table: None };
        let hashes = RowHashes::new(self.replica.clone(), self.compactor.clone());
        let answer = if hashes.may_have_table(history) {
            hashes
                .commit_retention(&lease, removal, &old.infos, text, &Cancellation::from(stop.clone()))
                .await
        } else {
            self.commit_without_table(&lease, removal, &old.infos, &text).await
        };
        if let Err(Error::Refused(Refusal::SegmentsReplaced { .. })) = &answer {
            // Another leader has changed the segments.
            return Ok(0);
        }
        answer?;
        tracing::info!(rows = removed.cast_signed(), "old rows removed");
        self.replica.remove_garbage().await?;
        Ok(removed)
    }

    /// Commits a removal with the commitment to `text` as its note. `inputs` are the segments that it replaces.
    async fn commit_without_table(
        &self,
        lease: &Lease,
        removal: RemoveOldRows,
        inputs: &[SegmentInfo],
        text: &str,
    ) -> Result<()> {
        let Replica { blobs, commands, .. } = &self.replica;
        let texts = commands.store_texts(&system(), &[text.as_bytes()]).await?.with(lease);
        let [note] = *texts.commitments() else {
            return Err(Error::Internal("a text has no commitment".into()));
        };
        let replaced: Vec<_> = inputs.iter().flat_map(|info| [info.segment, info.key_index]).collect();
        let retired = blobs.retire(replaced).await?;
        let command = Command::RemoveOldRows(RemoveOldRows { note, ..removal });
        let answer = commands.propose_with_texts(texts, None, command).await;
        retired.release(&answer);
        answer.map(drop)
    }

    /// Writes the newer rows of each segment as a new segment. Segments without newer rows are not read.
    async fn rewrite(
        &self,
        old: &OldSegments,
        lease: &Lease,
        stop: &CancellationToken,
    ) -> Result<Vec<SegmentInfo>> {
        let (blobs, before) = (&self.replica.blobs, old.before);
        let mixed: Vec<&SegmentInfo> =
            old.infos.iter().filter(|info| info.event_times.max >= before).collect();
        if mixed.is_empty() {
            return Ok(Vec::new());
        }
        blobs.check_space_for(mixed.iter().map(|info| info.segment_bytes + info.key_index_bytes).sum())?;
        let mut outputs = Vec::with_capacity(mixed.len());
        for info in mixed {
            if stop.is_cancelled() {
                return Err(Error::Cancelled);
            }
            let (reader, writer) = (blobs.clone(), blobs.new_blobs(lease));
            let (info, schema) = (info.clone(), old.schema.clone());
            let rewriting = spawn_low_priority(move || -> Result<SegmentInfo> {
                let segment = reader.open_segment(&info)?;
                let run: &dyn RowSource = &*segment;
                let is_newer = |_: KeyRef<'_>, rank: &Rank| rank.event_time >= before;
                Ok(merge_runs(&writer, info.history, schema, &[run], is_newer)?)
            });
            outputs.push(rewriting.await??);
        }
        self.replica.written.add_rewritten(&outputs);
        Ok(outputs)
    }
}

/// Whether a history has rows with an event time before `time`, in memory or in segments.
fn has_rows_before(history: &History, time: TimestampUs) -> bool {
    let sealed = history.sealed.values().map(|run| run.segment.event_times.min);
    let unsealed = history.unsealed().filter_map(|(_, run)| run.rows.earliest_event_time());
    sealed.chain(unsealed).any(|earliest| earliest < time)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        Removable,
        small_store::{open, push},
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_that_arrive_meanwhile_do_not_keep_the_others() {
        let directory = tempfile::tempdir().expect("a directory");
        let node = open(directory.path().to_owned()).await;
        // It can return old rows.
        let service = Removable::Node("service:s".parse().expect("a node"));
        node.definitions().remove(&system(), &service, "", Arc::new(|_| ())).await.expect("removes");
        let short_lived = serde_json::from_value(serde_json::json!({
            "project": "p",
            "views": [{
                "name": "counters", "entity": "thing", "event_time": "happened", "ttl": "1d", "retention": "2d",
                "features": [{"name": "value", "type": "int64"}]
            }]
        }));
        node.definitions().apply(&system(), &short_lived.expect("valid"), false).await.expect("applies");

        let remover = node.old_row_remover();
        // Keeps the background task from removing them.
        let guard = remover.compactor.lock().await;
        let history = push(&node).await;
        let kept_for = remover.replica.meta().catalog().kept_for(history).expect("not for ever");
        let now = remover.now().await.expect("the clock is right");
        let old = remover.choose(history, now.saturating_sub(kept_for)).await.expect("seals");
        push(&node).await;
        let removed = remover.replace(old.expect("a row is old"), &CancellationToken::new()).await;
        assert_eq!(removed.expect("removes"), 1);
        assert!(!remover.is_due(history, kept_for, now), "late rows wait for the next removal");
        let next = TimestampUs(now.0 + kept_for.0 / DELAY + 60_000_000);
        assert!(remover.is_due(history, kept_for, next));
        drop(guard);
        // Unless the background task was faster.
        remover.remove_old(history, &CancellationToken::new()).await.expect("removes");
        let status = node.health().status();
        assert_eq!((status.open_rows, status.sealed_rows), (0, 0));
        {
            let meta = remover.replica.meta();
            let seals = meta.row_arrivals(history);
            let table = meta.row_table(history).expect("a table");
            assert_eq!(seals.iter().filter(|seal| table.emptied.contains(seal.place)).count(), 2);
            assert_eq!(meta.ledger().replaced_pages().len(), 1);
        }
        assert_eq!(remover.replica.erasure_count(), 0, "backups must not take a retention for an erasure");
        node.shutdown().await.expect("stops");
    }
}
