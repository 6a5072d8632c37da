//! Recorded reads on their way to the log, and as a follower sends them to the leader.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryArray, BooleanArray, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray,
};
use lineate_segment::schema::ViewSchema;
use lineate_state::rows::{KeyTags, RowErasures};
use lineate_types::{Hash, Name, Principal, TimestampUs};
use minicbor::{Decode, Encode};
use uuid::Uuid;

use super::{
    Action, Read,
    buffer::{Group, Kind, Noted},
};
use crate::Result;

/// Stands in the place of a tag in a row that says that a buffer was full. No key has this tag.
pub(super) const BUFFER_FULL: Hash = Hash::from_bytes([0xff; 32]);
/// The most reads and the most tags in one command. Other commands wait while it is applied.
const PART_READS: usize = 1_024;
const PART_TAGS: usize = 16_384;

/// The key of a read.
pub(super) type ReadId = [u8; 16];

/// The rows of one command.
#[derive(Debug, Encode, Decode)]
pub(super) struct Part {
    #[n(0)]
    pub(super) project: Name,
    #[n(1)]
    pub(super) rows: PartRows,
}

#[derive(Debug, Encode, Decode)]
pub(super) enum PartRows {
    #[n(0)]
    Reads(#[n(0)] Vec<ReadRow>),
    #[n(1)]
    Keys(#[n(0)] KeyRows),
}

/// A row of `system.reads`.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct ReadRow {
    #[n(0)]
    id: ReadId,
    #[n(1)]
    time: TimestampUs,
    #[n(2)]
    pub(super) caller: Principal,
    /// `None` if the leader has to find or introduce it.
    #[n(3)]
    pub(super) agent: Option<Hash>,
    #[n(4)]
    action: Action,
    #[n(5)]
    object: String,
    #[n(6)]
    is_refused: bool,
    #[n(7)]
    requests: u64,
    /// Whether it has read only the entities whose tags refer to it.
    #[n(8)]
    by_key: bool,
}

/// Tags of keys, each with the id and the time of a read, and with the number of its requests that had the key.
#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(super) struct KeyRows(#[n(0)] Vec<(Hash, ReadId, TimestampUs, u32)>);

impl Part {
    /// Turns an interval into commands, and logs its reads. `tags_of` is [`lineate_replica::Replica::key_tagger`]. `is_by_key` says whether
    /// the rows of a group can have only the entities of its keys.
    pub(super) fn all_of(
        noted: Noted,
        now: TimestampUs,
        tags_of: impl Fn(&Name, &Name) -> KeyTags,
        is_by_key: impl Fn(&Group) -> bool,
    ) -> Vec<Self> {
        let mut groups: Vec<Group> = noted.groups.into_values().collect();
        groups.sort_by(|left, right| (&left.project, left.time).cmp(&(&right.project, right.time)));
        let mut parts = Vec::new();
        for (project, requests) in noted.overflows {
            let marker = (BUFFER_FULL, ReadId::default(), now, u32::try_from(requests).unwrap_or(u32::MAX));
            parts.push(Self { project, rows: PartRows::Keys(KeyRows(vec![marker])) });
        }
        for of_project in groups.chunk_by(|left, right| left.project == right.project) {
            let Some(Group { project, .. }) = of_project.first() else { continue };
            let (mut reads, mut keys) = (Vec::new(), Vec::new());
            for group in of_project {
                let Group { caller, action, object, kind, time, agent, requests, .. } = group;
                let row = ReadRow {
                    is_refused: *kind == Kind::Refused,
                    requests: *requests,
                    by_key: *kind == Kind::Keyed && is_by_key(group),
                    ..ReadRow::of_scan(Read { caller, action: *action, project, object }, *time, *agent)
                };
                row.log(project);
                keys.extend(
                    tags(group, &tags_of).into_iter().map(|(tag, count)| (tag, row.id, row.time, count)),
                );
                reads.push(row);
            }
            // The tags come first. Without them, a read by key would seem to be about other entities.
            let keys = keys.chunks(PART_TAGS).map(|keys| PartRows::Keys(KeyRows(keys.to_vec())));
            let reads = reads.chunks(PART_READS).map(|reads| PartRows::Reads(reads.to_vec()));
            parts.extend(keys.chain(reads).map(|rows| Self { project: project.clone(), rows }));
        }
        parts
    }
}

impl ReadRow {
    /// One request that may read any entity.
    pub(super) fn of_scan(read: Read<'_>, time: TimestampUs, agent: Option<Hash>) -> Self {
        Self {
            id: Uuid::new_v4().into_bytes(),
            time,
            caller: read.caller.clone(),
            agent,
            action: read.action,
            object: read.object.to_owned(),
            is_refused: false,
            requests: 1,
            by_key: false,
        }
    }

    /// Writes its line for a collector.
    pub(super) fn log(&self, project: &Name) {
        tracing::info!(
            target: "lineate_audit",
            time = %self.time,
            caller = self.caller.0.as_str(),
            action = self.action.as_str(),
            project = project.as_str(),
            object = self.object.as_str(),
            outcome = self.outcome(),
            requests = self.requests.cast_signed(),
            "read"
        );
    }

    /// Canonical rows of the view of reads. `agents` has one element per row.
    pub(super) fn batch(rows: &[Self], agents: &[Hash], schema: &ViewSchema) -> Result<RecordBatch> {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(BinaryArray::from_iter_values(rows.iter().map(|row| row.id))),
            times(rows.iter().map(|row| row.time)),
            Arc::new(BinaryArray::from_iter_values(agents.iter().map(Hash::as_bytes))),
            Arc::new(StringArray::from_iter_values(rows.iter().map(|row| row.action.as_str()))),
            Arc::new(StringArray::from_iter_values(rows.iter().map(|row| row.object.as_str()))),
            Arc::new(StringArray::from_iter_values(rows.iter().map(Self::outcome))),
            Arc::new(Int64Array::from_iter_values(rows.iter().map(|row| row.requests.cast_signed()))),
            Arc::new(BooleanArray::from(rows.iter().map(|row| row.by_key).collect::<Vec<bool>>())),
            Arc::new(BooleanArray::from(vec![false; rows.len()])),
        ];
        Ok(RecordBatch::try_new(schema.arrow().clone(), columns)?)
    }

    const fn outcome(&self) -> &'static str {
        if self.is_refused { "refused" } else { "allowed" }
    }
}

impl KeyRows {
    /// Whether one of them says that a buffer was full.
    pub(super) fn marks_full_buffer(&self) -> bool {
        self.0.first().is_some_and(|(tag, ..)| *tag == BUFFER_FULL)
    }

    /// Canonical rows of the view of keys, without those of keys that were erased since they were read.
    pub(super) fn batch(&self, erasures: &RowErasures, schema: &ViewSchema) -> Result<RecordBatch> {
        let is_erased =
            |tag: &Hash, time: TimestampUs| erasures.key(tag).is_some_and(|key| key.covers_late(time));
        let rows: Vec<_> = self.0.iter().filter(|(tag, _, time, _)| !is_erased(tag, *time)).collect();
        let columns: Vec<ArrayRef> = vec![
            Arc::new(BinaryArray::from_iter_values(rows.iter().map(|row| row.0.as_bytes()))),
            times(rows.iter().map(|row| row.2)),
            Arc::new(BinaryArray::from_iter_values(rows.iter().map(|row| row.1))),
            Arc::new(Int64Array::from_iter_values(rows.iter().map(|row| i64::from(row.3)))),
            Arc::new(BooleanArray::from(vec![false; rows.len()])),
        ];
        Ok(RecordBatch::try_new(schema.arrow().clone(), columns)?)
    }
}

/// The tag of each key of a group once, with the number of its requests.
fn tags(group: &Group, tags_of: &impl Fn(&Name, &Name) -> KeyTags) -> Vec<(Hash, u32)> {
    let mut tags: Vec<(Hash, u32)> = Vec::new();
    for (entity, counts) in &group.keys {
        let of_entity = tags_of(&group.project, entity);
        tags.extend(counts.iter().map(|(key, requests)| (of_entity.of(key), requests)));
    }
    // Several threads can have the same key.
    tags.sort_unstable();
    tags.dedup_by(|(tag, requests), (earlier, sum)| {
        let is_same = *tag == *earlier;
        if is_same {
            *sum = (*sum).saturating_add(*requests);
        }
        is_same
    });
    tags
}

fn times(times: impl Iterator<Item = TimestampUs>) -> ArrayRef {
    Arc::new(TimestampMicrosecondArray::from_iter_values(times.map(|time| time.0)).with_timezone("UTC"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_reads_for_the_leader() {
        let (caller, project) = (Principal("ann".to_owned()), Name::new("p").expect("a name"));
        let read = Read { caller: &caller, action: Action::Query, project: &project, object: "o" };
        let row = ReadRow { id: [7; 16], ..ReadRow::of_scan(read, TimestampUs(5), None) };
        let bytes = minicbor::to_vec(Part { project, rows: PartRows::Reads(vec![row]) }).expect("encodes");
        let expected =
            [&b"\x82\x61p\x82\x00\x81\x81\x89\x90"[..], &[7; 16], b"\x05\x63ann\xf6\x01\x61o\xf4\x01\xf4"];
        assert_eq!(bytes, expected.concat());
    }
}
