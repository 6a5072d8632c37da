//! A copy of events for one request, if the store has none by that key yet, or is still filling it.
//!
//! No command refers to its segments. They stay on this node, and become garbage when the copy is dropped or the process ends.

use std::{ops::Range, sync::Arc};

use arrow::datatypes::{FieldRef, Schema};
use lineate_bulk::Target;
use lineate_replica::{
    Cancellation, ForeignKey, Replica,
    read::{HistoryRuns, ViewRows, WantedRows},
};
use lineate_segment::{
    Rank,
    merge::{Scan, ScannedKeys},
    run::{KeyRef, RowSource},
    schema::ViewSchema,
    segment::Segment,
};
use lineate_state::Refusal;
use lineate_storage::blob::Lease;
use lineate_types::{BucketRange, HistoryId, TimestampUs, ViewDefinition};

use crate::{
    Error, Result,
    api::{OnProgress, Progress},
    write::{copy_writer::CopyWriter, moves},
};

/// The events of a history by another key, with their commit times and ordinals.
pub struct TemporaryCopy {
    segments: Vec<Arc<Segment>>,
    replica: Replica,
    /// The number of erasures that had begun before the events were read.
    erasures: u64,
    /// Keeps the files of the segments.
    _lease: Lease,
}

impl TemporaryCopy {
    /// Copies the events that were committed up to a time, sealed or not. Reads only the columns that `copy` has, and the foreign keys.
    ///
    /// Like a real copy, it leaves out the events of erased entities. The original still has them if an erasure is running, or if their
    /// column was no foreign key at its time. Blocks.
    pub(crate) fn write(
        replica: Replica,
        original: &Arc<ViewDefinition>,
        foreign_keys: &[ForeignKey],
        copy: &ViewDefinition,
        up_to: TimestampUs,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<Self> {
        let (erased, lease) = (replica.read_erased_keys()?, replica.blobs.lease());
        let (erasures, erased) = (erased.erasures().begun(), erased.of_view_with(original, foreign_keys));
        // The copy is at most about as large as the original.
        replica.blobs.check_space_for(sealed_bytes(&replica, original.history))?;
        let (stored, wanted) = (ViewSchema::of(original).stored(true), ViewSchema::of(copy).stored(true));
        let fields = stored.fields().iter().filter(|field| {
            let is_same = |other: &FieldRef| other.name() == field.name();
            wanted.fields().iter().any(is_same)
                || foreign_keys.iter().flat_map(ForeignKey::fields).any(is_same)
        });
        let columns = Arc::new(Schema::new(fields.cloned().collect::<Vec<_>>()));
        let rows =
            ViewRows::open(&replica, original.clone(), up_to, WantedRows::EVERYTHING, &Arc::default())?;
        let (total, mut done) = (rows.statistics(&[])?.rows, 0);
        let is_wanted = |key: KeyRef<'_>, rank: &Rank| {
            let is_erased =
                erased.get(key.bytes).is_some_and(|erased| erased.covers(rank.event_time, rank.commit_time));
            rank.commit_time <= up_to && !is_erased
        };

        let blobs = replica.blobs.new_blobs(&lease);
        let target = Target { blobs: &blobs, history: copy.history, schema: ViewSchema::of(copy) };
        let mut writer = CopyWriter::new(target, cancellation);
        for range in BucketRange::all() {
            // One run at a time, so that only its keys are in memory.
            for run in rows.runs_in(&range.buckets()) {
                let keys = ScannedKeys::Buckets(range.buckets());
                let scan = Scan { runs: &[run.as_ref()], keys, schema: &columns, first_rows: usize::MAX };
                scan.versions(is_wanted, |events| {
                    cancellation.check()?;
                    check_erasures(&replica, erasures)?;
                    writer.push(&erased.without_referring(events, original)?)?;
                    done += events.num_rows() as u64;
                    let total = Some(total.max(done));
                    progress(Progress { phase: "copying events", done, total, unit: "rows", rows: done });
                    Ok::<_, Error>(())
                })?;
            }
        }
        let check = || cancellation.check();
        moves::add_to_new_copy(&replica, original, copy, &erased, up_to, &check, |rows| writer.push(rows))?;
        // Not through the cache of open segments, which would keep them.
        let mut segments = Vec::new();
        for info in writer.finish()? {
            segments.push(Arc::new(Segment::open(&blobs, &info)?));
        }
        Ok(Self { segments, replica, erasures, _lease: lease })
    }

    /// The runs that may have events in a range of buckets, end exclusive.
    ///
    /// # Errors
    /// An erasure has begun since the events were read. It does not reach this copy, which must be dropped.
    pub fn runs_in(&self, buckets: &Range<u16>) -> Result<HistoryRuns> {
        check_erasures(&self.replica, self.erasures)?;
        let overlapping = self.segments.iter().filter(|segment| {
            segment.info().first_bucket.0 < buckets.end && buckets.start <= segment.info().last_bucket.0
        });
        Ok(overlapping.map(|segment| Arc::clone(segment) as Arc<dyn RowSource>).collect())
    }
}

fn check_erasures(replica: &Replica, known: u64) -> Result<()> {
    let begun = replica.rows().erasures().begun();
    if begun == known { Ok(()) } else { Err(Refusal::RowsErased.into()) }
}

fn sealed_bytes(replica: &Replica, history: HistoryId) -> u64 {
    let rows = replica.rows();
    let sealed = rows.history(history).into_iter().flat_map(|history| history.sealed.values());
    sealed.map(|run| run.segment.segment_bytes + run.segment.key_index_bytes).sum()
}
