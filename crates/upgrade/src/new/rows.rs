//! Collects the rows of all shards. Segments keep their bytes. Unsealed rows become segments, because one open run cannot have the commit
//! times of several shards.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::api::OnProgress;
use lineate_segment::{
    SegmentInfo,
    run::{OpenRun, PreparedRows},
    schema::ViewSchema,
    segment::{CommitSource, write_run},
};
use lineate_state::{LoadId, rows::SealedRun};
use lineate_storage::blob::DirBlobs;
use lineate_types::{Hash, HistoryId, TimestampUs, ViewId};

use crate::{
    Error, Result,
    old::{self, Meta, records::Record, values::Outcome},
    progress,
};

/// The rows of a store.
#[derive(Debug, Default)]
pub(super) struct Rows {
    pub(super) segments: BTreeMap<HistoryId, Vec<SealedRun>>,
    /// The runs of streamed rows, whether they were sealed or not.
    pub(super) runs: BTreeMap<HistoryId, Vec<ShardRun>>,
    /// The files of the segments that are still to be copied, with their sizes.
    pub(super) old_files: BTreeMap<Hash, u64>,
}

/// Streamed rows of one shard.
#[derive(Debug, Clone)]
pub(super) struct ShardRun {
    /// `None` if it is not in the old ledger.
    pub(super) record: Option<Hash>,
    pub(super) views: BTreeSet<ViewId>,
    pub(super) first_commit: TimestampUs,
    pub(super) last_commit: TimestampUs,
    /// The rows of each writer.
    pub(super) writers: BTreeMap<u64, u64>,
}

/// Reads one shard after the other, and writes their unsealed rows to `blobs`.
///
/// # Errors
/// A shard is damaged, the shards do not have the rows that the ledger names, or an I/O error.
pub(super) fn read(
    old: &mut old::Store,
    shards: u16,
    meta: &Meta,
    blobs: &DirBlobs,
    on_progress: &OnProgress,
) -> Result<Rows> {
    let mut rows = Rows::default();
    rows.add_recorded_runs(meta)?;
    for number in 0..shards {
        on_progress(progress("reading the old log", u64::from(number) + 1, u64::from(shards) + 1, "groups"));
        let mut shard = old.shard(number)?;
        shard.resolve_all(|load| match meta.loads.get(&load)?.outcome {
            Outcome::Committed(commit_time) => Some(commit_time),
            Outcome::Pending | Outcome::Aborted => None,
        });
        for sealed in shard.segments.into_values().flat_map(BTreeMap::into_values) {
            let segment = SegmentInfo::from(sealed.segment);
            rows.old_files.extend([
                (segment.segment, segment.segment_bytes),
                (segment.key_index, segment.key_index_bytes),
            ]);
            rows.segments
                .entry(segment.history)
                .or_default()
                .push(SealedRun { segment, load: sealed.load.map(LoadId) });
        }
        for note in shard.notes.into_values().filter(|note| !meta.seals.contains_key(&(number, note.run))) {
            rows.runs.entry(note.run.history).or_default().push(ShardRun {
                record: None,
                views: note.earlier_views.into_iter().chain([note.view]).collect(),
                first_commit: note.first_commit,
                last_commit: note.last_commit,
                writers: note.writers.into_iter().collect(),
            });
        }
        for (key, run) in shard.runs.into_iter().filter(|(_, run)| run.rows > 0) {
            rows.seal(key.history, run, meta, blobs)?;
        }
    }
    // Compaction expects the older segments first.
    rows.segments.values_mut().for_each(|segments| {
        segments.sort_by_key(|sealed| sealed.segment.commit_times().map(|times| times.max));
    });
    rows.check_counts(meta)?;
    Ok(rows)
}

/// Returns the columns of a view version.
///
/// # Errors
/// It is not defined.
pub(super) fn schema_of(meta: &Meta, view: ViewId) -> Result<ViewSchema> {
    let missing = || Error::corrupt(format!("view number {view}"), "it has rows, but is not defined");
    meta.views.get(&view).map(ViewSchema::of).ok_or_else(missing)
}

impl Rows {
    fn add_recorded_runs(&mut self, meta: &Meta) -> Result<()> {
        let views: BTreeMap<Hash, ViewId> =
            meta.views.keys().filter_map(|view| Some((meta.view_record(*view)?, *view))).collect();
        for ((_, key), (id, _)) in &meta.seals {
            let Some(Record::Seal(seal)) = meta.ledger.record(id) else {
                return Err(Error::corrupt(format!("record {id}"), "it is missing in the ledger"));
            };
            let records = seal.earlier_views.iter().flatten().chain([&seal.view]);
            self.runs.entry(key.history).or_default().push(ShardRun {
                record: Some(*id),
                views: records.filter_map(|record| views.get(record).copied()).collect(),
                first_commit: seal.first_commit,
                last_commit: seal.last_commit,
                writers: seal.writers.clone(),
            });
        }
        Ok(())
    }

    fn seal(&mut self, history: HistoryId, run: old::Run, meta: &Meta, blobs: &DirBlobs) -> Result<()> {
        let schemas = run.views.iter().map(|view| Ok((*view, schema_of(meta, *view)?)));
        let mut schemas: BTreeMap<ViewId, ViewSchema> = schemas.collect::<Result<_>>()?;
        let mut open = OpenRun::new();
        for batch in &run.batches {
            let schema = schemas.get(&batch.view).expect("invariant: a run lists the views of its batches");
            open.append(&PreparedRows::of(batch.rows(schema)?, schema)?, batch.commit_time)?;
        }
        let (_, newest) = schemas.pop_last().expect("invariant: a run with rows has a view");
        let segment = write_run(blobs, history, newest, &open.freeze()?, CommitSource::Column, None)?;
        let times = segment.commit_times().expect("invariant: the commit times are a column");
        self.segments.entry(history).or_default().push(SealedRun { segment, load: None });
        self.runs.entry(history).or_default().push(ShardRun {
            record: None,
            views: run.views,
            first_commit: times.min,
            last_commit: times.max,
            writers: run.writers,
        });
        Ok(())
    }

    /// Checks that the segments of each history have as many rows as were loaded and streamed.
    fn check_counts(&self, meta: &Meta) -> Result<()> {
        let mut loaded: BTreeMap<HistoryId, u64> = BTreeMap::new();
        for (_, record) in &meta.ledger.records {
            if let Record::Load(load) = record
                && let Some(state) = meta.loads.get(&load.number)
            {
                *loaded.entry(state.history).or_default() += load.rows;
            }
        }
        for view in meta.views.values() {
            let runs = self.runs.get(&view.history).into_iter().flatten();
            let streamed: u64 = runs.flat_map(|run| run.writers.values()).sum();
            let written = streamed + loaded.get(&view.history).copied().unwrap_or_default();
            let found: u64 =
                self.segments.get(&view.history).into_iter().flatten().map(|run| run.segment.rows).sum();
            if found != written {
                let why = format!("its shards have {found} rows, but {written} were written");
                return Err(Error::corrupt(format!("view {}/{view}", view.project), why));
            }
        }
        Ok(())
    }
}
