//! Reads the row table of a history, and commits the next one (`docs/design/erasure-and-backup.md#row-tables`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_ledger::{
    Commitment,
    record::Kind,
    row_table::{HashOrigin, RowTableEntry, RowTablePage},
};
use lineate_replica::{Cancellation, Replica, system};
use lineate_segment::segment::SegmentInfo;
use lineate_state::command::{
    Command, HistoryErasure, OldHashesErasure, RemoveOldRows, RewrittenBlob, RowErasureStep, RowTable,
    RowTableChange,
};
use lineate_storage::blob::Lease;
use lineate_types::{Hash, HistoryId, TimestampUs};

use super::{
    HashedRows, RowHashes, RowsOfKeys,
    next_table::{LeavingRows, NextRowTable},
    unless_damaged,
};
use crate::{
    Result,
    api::OnProgress,
    meta::{OtherBlobs, erase_from_blobs},
};

/// An erasure in at most this many loads and seals of a history may record each of them.
const RECORDED_LOADS: usize = 4;
/// The most assertions about one load or seal, after which erasures write a table instead.
const ASSERTIONS_PER_LOAD: usize = 3;
/// The most loads and seals whose old hashes one command erases.
const OLD_HASHES_AT_ONCE: usize = 8_192;
/// The most loads and seals without a hash that the report of an erasure names for one history.
const NAMED_LOADS: usize = 20;

/// A row table with the content of its pages. It is empty if the history has none.
pub(super) struct OpenedRowTable {
    pub(super) table: RowTable,
    /// By their places. Those of an erased or damaged page are missing.
    pub(super) entries: BTreeMap<u64, RowTableEntry>,
    pub(super) lacks_pages: bool,
}

impl OpenedRowTable {
    /// Reads from disk.
    pub(super) fn read(replica: &Replica, history: HistoryId) -> Result<Self> {
        let table = replica.meta().row_table(history).cloned().unwrap_or_default();
        let mut entries = BTreeMap::new();
        let mut lacks_pages = false;
        for page in &table.pages {
            let text = unless_damaged(replica.erasable_text(Commitment(*page)))?.ok().flatten();
            if let Some(page) = text.and_then(|text| RowTablePage::read(text.text())) {
                entries.extend(page.entries.into_iter().map(|entry| (entry.place, entry)));
            } else {
                lacks_pages = true;
            }
        }
        Ok(Self { table, entries, lacks_pages })
    }

    /// What is left of a load or seal, if the table lists it. `most_rows` stands in for a count whose page is gone.
    pub(super) fn entry(&self, place: u64, most_rows: impl FnOnce() -> u64) -> Option<RowTableEntry> {
        if !self.table.listed.contains(place) {
            return None;
        }
        Some(self.entries.get(&place).copied().unwrap_or_else(|| RowTableEntry {
            place,
            rows: if self.table.emptied.contains(place) { 0 } else { most_rows() },
            origin: if self.table.changed.contains(place) {
                HashOrigin::Changed
            } else {
                HashOrigin::Unverified
            },
            hash: None,
        }))
    }
}

impl RowHashes {
    /// Whether a history has records, which a row table can list. Copies of events and logs of reads have none.
    pub(in crate::background) fn may_have_table(&self, history: HistoryId) -> bool {
        self.replica.meta().catalog().views().any(|view| view.history == history && view.copy().is_none())
    }

    /// Whether new hashes for some loads and seals go into a row table. Records of their own say more, but only a few are affordable.
    pub(in crate::background) fn needs_table(
        &self,
        history: HistoryId,
        losing: &BTreeMap<Hash, u64>,
    ) -> bool {
        if !self.may_have_table(history) {
            return false;
        }
        let has_expired_rows =
            self.replica.rows().history(history).is_some_and(|rows| rows.removal.is_some());
        let meta = self.replica.meta();
        let has_many_records =
            |record: &Hash| meta.ledger().graph().assertions_about(record).count() >= ASSERTIONS_PER_LOAD;
        has_expired_rows
            || meta.row_table(history).is_some()
            || losing.len() > RECORDED_LOADS
            || losing.keys().any(has_many_records)
    }

    /// Commits a step of an erasure together with the next table. `step` counts the rows by load and seal, and `lease` keeps its new
    /// segments. The caller holds the lock of the compactor.
    pub(in crate::background::erasure) async fn commit_erasure(
        &self,
        lease: &Lease,
        mut step: HistoryErasure,
        rows: RowsOfKeys,
        progress: &OnProgress,
        stop: &Cancellation,
    ) -> Result<()> {
        let losing = std::mem::take(&mut step.records);
        for (record, count) in &losing {
            let view = self.replica.meta().view_written_by(record);
            *step.records.entry(view.unwrap_or(*record)).or_default() += count;
        }
        let next =
            self.next_table(step.history, LeavingRows::Erased { rows, losing }, progress, stop).await?;
        let others = OtherBlobs {
            named: files_of(&step.outputs),
            dropped: step.inputs.iter().flat_map(|input| [input.segment, input.key_index]).collect(),
            texts: None,
        };
        let agent = self.replica.commands.agent(&system()).await?;
        let command = |change, _| {
            Command::EraseRows(RowErasureStep::History(HistoryErasure {
                table: Some(change),
                ..step.clone()
            }))
        };
        self.commit_table(lease, agent, next, None, others, command).await
    }

    /// Commits a removal of old rows together with the next table. The command gets the commitment to `note`. `inputs` are the segments
    /// that it replaces, and `lease` keeps the new ones. The caller holds the lock of the compactor.
    pub(in crate::background) async fn commit_retention(
        &self,
        lease: &Lease,
        removal: RemoveOldRows,
        inputs: &[SegmentInfo],
        note: String,
        stop: &Cancellation,
    ) -> Result<()> {
        let up_to = inputs.iter().filter_map(|info| info.commit_times()).map(|times| times.max).max();
        let leaving =
            LeavingRows::Expired { before: removal.before, up_to: up_to.unwrap_or(TimestampUs::MIN) };
        let progress: OnProgress = Arc::new(|_| ());
        let next = self.next_table(removal.history, leaving, &progress, stop).await?;
        let others = OtherBlobs { named: files_of(&removal.outputs), dropped: files_of(inputs), texts: None };
        let agent = self.replica.commands.agent(&system()).await?;
        let command = |change, note: Option<Hash>| {
            let note = note.expect("invariant: a stored note has a commitment");
            Command::RemoveOldRows(RemoveOldRows { note, table: Some(change), ..removal.clone() })
        };
        self.commit_table(lease, agent, next, Some(note), others, command).await
    }

    /// Adds the missing counts and hashes to the table of a history. The caller holds the lock of the compactor.
    pub(super) async fn complete_table(
        &self,
        agent: Hash,
        history: HistoryId,
        progress: &OnProgress,
        stop: &Cancellation,
    ) -> Result<HashedRows> {
        let mut next = self.next_table(history, LeavingRows::Nothing, progress, stop).await?;
        let report = std::mem::take(&mut next.report);
        if next.differs {
            let lease = self.replica.blobs.lease();
            let command = |change, _| Command::EraseRows(RowErasureStep::RehashTable { history, change });
            self.commit_table(&lease, agent, next, None, OtherBlobs::default(), command).await?;
        }
        Ok(report)
    }

    /// Stores the pages and a note, and proposes the command that takes them in the place of the old pages.
    async fn commit_table(
        &self,
        lease: &Lease,
        agent: Hash,
        next: NextRowTable,
        note: Option<String>,
        mut others: OtherBlobs,
        command: impl Fn(RowTableChange, Option<Hash>) -> Command + Send + Sync,
    ) -> Result<()> {
        let NextRowTable { mut change, pages: mut texts, .. } = next;
        let page_count = texts.len();
        texts.extend(note.map(String::into_bytes));
        let store = self.replica.commands.texts().clone();
        let target = lease.clone();
        let (commitments, blob) =
            tokio::task::spawn_blocking(move || store.store_together(&target, &texts)).await??;
        change.table.pages = commitments[..page_count].to_vec();
        let note = commitments.get(page_count).copied();
        others.named.insert(blob.blob);
        others.texts = Some(blob);
        let replaced: BTreeSet<Hash> = change.replaced.iter().copied().collect();
        self.propose_erasing(lease, agent, &replaced, &others, |rewritten| {
            command(RowTableChange { rewritten, ..change.clone() }, note)
        })
        .await
    }

    /// Erases the hashes that loads and seals had before their first erasure in the table. The state remembers which these are, so an
    /// interrupted erasure finds them again. The caller holds the lock of the compactor.
    pub(in crate::background) async fn erase_old_hashes(
        &self,
        erasure: u64,
        history: HistoryId,
    ) -> Result<()> {
        let table = self.replica.meta().row_table(history).cloned();
        let Some(table) = table.filter(|table| !table.with_old_hashes.is_empty()) else { return Ok(()) };
        let mut arrivals = self.replica.meta().row_arrivals(history);
        arrivals.retain(|arrival| table.with_old_hashes.contains(arrival.place));
        let agent = self.replica.commands.agent(&system()).await?;
        let lease = self.replica.blobs.lease();
        while !arrivals.is_empty() {
            let some = arrivals.split_off(arrivals.len().saturating_sub(OLD_HASHES_AT_ONCE));
            let replica = self.replica.clone();
            let reading = tokio::task::spawn_blocking(move || -> Result<BTreeSet<Hash>> {
                let mut texts = BTreeSet::new();
                for arrival in some {
                    texts.extend(replica.meta().hashes_of_rows(&arrival.record)?);
                }
                Ok(texts)
            });
            let step = OldHashesErasure {
                erasure,
                history,
                pages: table.pages.clone(),
                texts: reading.await??,
                rewritten: Vec::new(),
                is_last: arrivals.is_empty(),
            };
            let command = |rewritten| {
                Command::EraseRows(RowErasureStep::OldHashes(OldHashesErasure { rewritten, ..step.clone() }))
            };
            self.propose_erasing(&lease, agent, &step.texts, &OtherBlobs::default(), command).await?;
        }
        Ok(())
    }

    /// Like [`erase_from_blobs`], but also proposes a command that drops nothing.
    async fn propose_erasing(
        &self,
        lease: &Lease,
        agent: Hash,
        texts: &BTreeSet<Hash>,
        others: &OtherBlobs,
        command: impl Fn(Vec<RewrittenBlob>) -> Command + Send + Sync,
    ) -> Result<()> {
        if texts.is_empty() && others.dropped.is_empty() {
            let command = command(Vec::new());
            return self
                .replica
                .commands
                .propose_naming(lease, agent, None, command, others.texts)
                .await
                .map(drop);
        }
        erase_from_blobs(&self.replica, agent, None, texts, None, others, |rewritten, _| command(rewritten))
            .await
            .map(drop)
    }

    /// The loads and seals with erased rows that have no hash in the tables which an erasure has written, and whether their rows were
    /// changed. At most [`NAMED_LOADS`] of each history. Reads from disk.
    pub(super) fn unhashed_in_tables(&self, order: &Hash) -> Result<Vec<(Hash, bool)>> {
        let histories: BTreeSet<HistoryId> = {
            let meta = self.replica.meta();
            let views =
                meta.erased_by(order)?.into_iter().filter(|(_, record, _)| record.kind() == Kind::View);
            views.filter_map(|(view, ..)| meta.history_of_view_record(&view)).collect()
        };
        let mut found = Vec::new();
        for history in histories {
            let OpenedRowTable { table, mut entries, .. } = OpenedRowTable::read(&self.replica, history)?;
            entries.retain(|place, entry| entry.hash.is_none() && table.erased.contains(*place));
            if entries.is_empty() {
                continue;
            }
            let arrivals = self.replica.meta().row_arrivals(history);
            let unhashed = arrivals.iter().filter_map(|arrival| {
                Some((arrival.record, entries.get(&arrival.place)?.origin == HashOrigin::Changed))
            });
            found.extend(unhashed.take(NAMED_LOADS));
        }
        Ok(found)
    }
}

fn files_of(segments: &[SegmentInfo]) -> BTreeSet<Hash> {
    segments.iter().flat_map(|info| [info.segment, info.key_index]).collect()
}
