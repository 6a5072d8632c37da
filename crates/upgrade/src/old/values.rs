//! The commands and stored values of format 2: one byte `02`, then CBOR. Fields that the upgrade does not need are left out, and types that
//! have kept their encoding are today's.

use std::collections::BTreeSet;

use lineate_segment::segment::{SegmentCommit, SegmentInfo, TimeRange};
use lineate_state::command::{AssertionDraft, FileDraft, Promote, RunKey, ViewMatches};
use lineate_types::{
    Bucket, DataType, DurationUs, EntityDefinition, Feature, Hash, HistoryId, KeyColumn, MatchMode, Name,
    ServiceDefinition, TimestampUs, ViewDefinition, ViewId,
};
use minicbor::{Decode, Decoder, bytes::ByteVec};

use crate::{Error, Result};

/// A command of the group for definitions and records.
#[derive(Debug, Clone, Decode)]
pub(crate) enum MetaCommand {
    #[n(0)]
    Define(#[n(0)] Define),
    /// Has the writer if it is opened again.
    #[n(1)]
    OpenWriter(#[n(0)] Option<u64>),
    #[n(2)]
    BeginLoad(#[n(0)] BeginLoad),
    #[n(3)]
    CommitLoad(#[n(0)] CommitLoad),
    #[n(4)]
    AbortLoad(#[n(0)] u64),
    /// Has the shard first.
    #[n(5)]
    RecordSeal(#[n(0)] u16, #[n(1)] SealNote),
    #[n(6)]
    CreateDataset(#[n(0)] CreateDataset),
    #[n(7)]
    RegisterModel(#[n(0)] RegisterModel),
    #[n(8)]
    Promote(#[n(0)] Promote),
    /// Has the record or agent, and the commitments to its texts.
    #[n(9)]
    Erase(#[n(0)] (Hash, BTreeSet<Hash>)),
}

/// A command of a shard.
#[derive(Debug, Clone, Decode)]
pub(crate) enum ShardCommand {
    #[n(0)]
    Define(#[n(0)] View),
    #[n(1)]
    Write(#[n(0)] Write),
    #[n(2)]
    Freeze(#[n(0)] HistoryId),
    #[n(3)]
    Seal(#[n(0)] (RunKey, Segment)),
    /// Has a load, its view and its segments.
    #[n(4)]
    Stage(#[n(0)] (u64, ViewId, Vec<Segment>)),
    #[n(5)]
    Resolve(#[n(0)] Resolve),
    /// Has a history, the numbers of the old segments, and the new one.
    #[n(6)]
    Compact(#[n(0)] (HistoryId, Vec<u64>, Segment)),
    #[n(7)]
    Recorded(#[n(0)] RunKey),
    /// Has a writer, its new epoch, and when it was opened.
    #[n(8)]
    Fence(#[n(0)] (u64, u32, TimestampUs)),
}

/// How a load ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Decode)]
pub(crate) enum Outcome {
    #[n(0)]
    Pending,
    /// Has the commit time.
    #[n(1)]
    Committed(#[n(0)] TimestampUs),
    #[n(2)]
    Aborted,
}

/// New definitions and assertions.
#[derive(Debug, Clone, Decode)]
pub(crate) struct Define {
    #[n(0)]
    pub(crate) catalog_version: u64,
    #[n(1)]
    pub(crate) definitions: (Vec<EntityDefinition>, Vec<View>, Vec<ServiceDefinition>),
    #[n(2)]
    pub(crate) assertions: Vec<AssertionDraft>,
}

/// A view version.
#[derive(Debug, Clone, Decode)]
pub(crate) struct View {
    #[n(0)]
    pub(crate) id: ViewId,
    #[n(1)]
    pub(crate) history: HistoryId,
    #[n(2)]
    pub(crate) project: Name,
    #[n(3)]
    pub(crate) name: Name,
    #[n(4)]
    pub(crate) version: u32,
    #[n(5)]
    pub(crate) entity: Name,
    #[n(6)]
    pub(crate) keys: Vec<KeyColumn>,
    #[n(7)]
    pub(crate) event_time: Name,
    #[n(8)]
    pub(crate) created_time: Option<Name>,
    #[n(9)]
    pub(crate) ttl: Option<DurationUs>,
    #[n(10)]
    pub(crate) naive_times_are_utc: bool,
    #[n(11)]
    pub(crate) features: Vec<(Name, DataType)>,
}

/// A file of a load.
#[derive(Debug, Clone, Decode)]
pub(crate) struct Source {
    #[n(0)]
    pub(crate) physical: Hash,
    #[n(1)]
    pub(crate) bytes: u64,
    #[n(2)]
    pub(crate) format: String,
    #[n(3)]
    pub(crate) path: Option<Hash>,
}

/// The start of a load.
#[derive(Debug, Clone, Decode)]
pub(crate) struct BeginLoad {
    #[n(0)]
    pub(crate) view: ViewId,
    #[n(1)]
    pub(crate) sources: Vec<Source>,
    #[n(2)]
    pub(crate) again: bool,
}

/// The end of a load whose segments are staged in the shards.
#[derive(Debug, Clone, Decode)]
pub(crate) struct CommitLoad {
    #[n(0)]
    pub(crate) load: u64,
    #[n(1)]
    pub(crate) floor: TimestampUs,
    #[n(2)]
    pub(crate) source_rows: Vec<u64>,
    #[n(3)]
    pub(crate) tombstones: u64,
    #[n(4)]
    pub(crate) logical: Hash,
    /// The shard, hash and rows of each.
    #[n(5)]
    pub(crate) segments: Vec<(u16, Hash, u64)>,
}

/// A load.
#[derive(Debug, Clone, Decode)]
pub(crate) struct LoadState {
    #[n(0)]
    pub(crate) view: ViewId,
    #[n(1)]
    pub(crate) history: HistoryId,
    #[n(2)]
    pub(crate) sources: Vec<Source>,
    #[n(3)]
    pub(crate) again: bool,
    #[n(4)]
    pub(crate) outcome: Outcome,
}

/// A run that a shard has sealed.
#[derive(Debug, Clone, Decode)]
pub(crate) struct SealNote {
    #[n(0)]
    pub(crate) run: RunKey,
    #[n(1)]
    pub(crate) view: ViewId,
    #[n(2)]
    pub(crate) first_commit: TimestampUs,
    #[n(3)]
    pub(crate) last_commit: TimestampUs,
    /// The rows of each writer.
    #[n(4)]
    pub(crate) writers: Vec<(u64, u64)>,
    #[n(5)]
    pub(crate) segment: Segment,
    #[cbor(n(6), default)]
    pub(crate) earlier_views: Vec<ViewId>,
}

/// A column of a training set.
#[derive(Debug, Clone, Decode)]
pub(crate) struct Column {
    #[n(0)]
    pub(crate) name: String,
    #[n(1)]
    pub(crate) data_type: String,
    #[n(2)]
    pub(crate) logical: Hash,
}

/// The labels of a training set.
#[derive(Debug, Clone, Decode)]
pub(crate) struct Spine {
    #[n(0)]
    pub(crate) physical: Hash,
    #[n(1)]
    pub(crate) bytes: u64,
    #[n(2)]
    pub(crate) rows: u64,
    #[n(3)]
    pub(crate) time_column: String,
    #[n(4)]
    pub(crate) columns: Vec<Column>,
}

/// A training set.
#[derive(Debug, Clone, Decode)]
pub(crate) struct CreateDataset {
    #[n(0)]
    pub(crate) project: Name,
    #[n(1)]
    pub(crate) name: Name,
    #[n(2)]
    pub(crate) service: Name,
    #[n(3)]
    pub(crate) service_version: u32,
    #[n(4)]
    pub(crate) mode: Option<MatchMode>,
    #[n(5)]
    pub(crate) snapshot: TimestampUs,
    #[n(6)]
    pub(crate) spine: Spine,
    #[n(7)]
    pub(crate) rows: u64,
    #[n(8)]
    pub(crate) columns: Vec<Column>,
    #[n(9)]
    pub(crate) files: Vec<FileDraft>,
    #[n(10)]
    pub(crate) matches: Vec<ViewMatches>,
}

/// A stored training set.
#[derive(Debug, Clone, Decode)]
pub(crate) struct DatasetState {
    #[n(1)]
    pub(crate) record: Hash,
    #[n(4)]
    pub(crate) draft: CreateDataset,
}

/// A model.
#[derive(Debug, Clone, Decode)]
pub(crate) struct RegisterModel {
    #[n(0)]
    pub(crate) project: Name,
    #[n(1)]
    pub(crate) name: Name,
    #[n(2)]
    pub(crate) datasets: Vec<Hash>,
    #[n(3)]
    pub(crate) run: [u8; 16],
    #[n(4)]
    pub(crate) code: Option<Hash>,
    #[n(5)]
    pub(crate) parameters: Vec<(String, Hash)>,
    #[n(6)]
    pub(crate) metrics: Vec<(String, String)>,
    #[n(7)]
    pub(crate) artifact: Option<FileDraft>,
}

/// A stored model.
#[derive(Debug, Clone, Decode)]
pub(crate) struct ModelState {
    #[n(1)]
    pub(crate) record: Hash,
    #[n(3)]
    pub(crate) draft: RegisterModel,
}

/// Streamed rows of one shard.
#[derive(Debug, Clone, Decode)]
pub(crate) struct Write {
    #[n(0)]
    pub(crate) view: ViewId,
    /// The writer, its epoch and the sequence number.
    #[n(1)]
    pub(crate) position: Option<(u64, u32, u64)>,
    /// An Arrow IPC stream.
    #[n(2)]
    pub(crate) rows: ByteVec,
    /// When the writer was opened in this epoch.
    #[n(3)]
    pub(crate) opened: Option<TimestampUs>,
}

/// The end of a staged load.
#[derive(Debug, Clone, Decode)]
pub(crate) struct Resolve {
    #[n(0)]
    pub(crate) load: u64,
    /// `None` if it was aborted.
    #[n(1)]
    pub(crate) commit_time: Option<TimestampUs>,
}

/// The manifest entry of a segment.
#[derive(Debug, Clone, Decode)]
pub(crate) struct Segment {
    #[n(0)]
    pub(crate) segment: Hash,
    #[n(1)]
    pub(crate) segment_bytes: u64,
    #[n(2)]
    pub(crate) key_index: Hash,
    #[n(3)]
    pub(crate) key_index_bytes: u64,
    #[n(4)]
    pub(crate) logical: Hash,
    #[n(5)]
    pub(crate) history: HistoryId,
    #[n(6)]
    pub(crate) rows: u64,
    #[n(7)]
    pub(crate) keys: u64,
    #[n(8)]
    pub(crate) tombstones: u64,
    #[n(9)]
    pub(crate) first_bucket: Bucket,
    #[n(10)]
    pub(crate) last_bucket: Bucket,
    #[n(11)]
    pub(crate) event_times: TimeRange,
    #[n(12)]
    pub(crate) created_times: Option<TimeRange>,
    #[n(13)]
    pub(crate) commit: SegmentCommit,
}

/// A segment in the manifest.
#[derive(Debug, Clone, Decode)]
pub(crate) struct SealedRun {
    #[n(0)]
    pub(crate) segment: Segment,
    #[n(1)]
    pub(crate) load: Option<u64>,
}

/// A writer.
#[derive(Debug, Clone, Decode)]
pub(crate) struct WriterState {
    #[n(0)]
    pub(crate) agent: Hash,
}

/// The start of what a shard remembers of a writer.
#[derive(Debug, Clone, Decode)]
pub(crate) struct WindowFloor {
    #[n(0)]
    pub(crate) epoch: u32,
    /// Sequence numbers up to this one are not remembered.
    #[n(1)]
    pub(crate) forgotten: u64,
    #[cbor(n(2), default)]
    pub(crate) opened: TimestampUs,
}

/// Decodes a command or a stored value. `what` names it in errors.
///
/// # Errors
/// It has another version or another form.
pub(super) fn decode<'b, T: Decode<'b, ()>>(what: &str, bytes: &'b [u8]) -> Result<T> {
    let body = bytes.strip_prefix(&[2]).ok_or_else(|| Error::corrupt(what, "its version is not 2"))?;
    let mut decoder = Decoder::new(body);
    let value = decoder.decode().map_err(|cause| Error::corrupt(what, cause))?;
    match decoder.position() == body.len() {
        true => Ok(value),
        false => Err(Error::corrupt(what, "it has extra bytes")),
    }
}

impl From<View> for ViewDefinition {
    fn from(view: View) -> Self {
        let View { id, history, project, name, version, entity, keys, event_time, created_time, ttl, .. } =
            view;
        Self {
            id,
            history,
            project,
            name,
            version,
            entity,
            keys,
            event_time,
            created_time,
            ttl,
            naive_times_are_utc: view.naive_times_are_utc,
            features: view
                .features
                .into_iter()
                .map(|(name, data_type)| Feature::new(name, data_type))
                .collect(),
            sources: None,
            retention: None,
            identity: None,
            computation: None,
            files: None,
            revision: lineate_types::Revision::FIRST,
        }
    }
}

impl From<Segment> for SegmentInfo {
    fn from(old: Segment) -> Self {
        Self {
            segment: old.segment,
            segment_bytes: old.segment_bytes,
            key_index: old.key_index,
            key_index_bytes: old.key_index_bytes,
            history: old.history,
            rows: old.rows,
            keys: old.keys,
            tombstones: old.tombstones,
            first_bucket: old.first_bucket,
            last_bucket: old.last_bucket,
            event_times: old.event_times,
            created_times: old.created_times,
            commit: old.commit,
        }
    }
}
