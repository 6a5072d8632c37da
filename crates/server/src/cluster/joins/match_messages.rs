//! Encodes the tasks that other nodes run, and the parts of their outputs.

use bytes::Bytes;
use lineate_node::peers::{MatchTask, MatchedRows};
use lineate_proto::{Error, match_mode, peer};
use lineate_types::{BucketRange, Name, TimestampUs, VersionedName};
use prost::Message;

pub(in crate::cluster) fn encode_task(task: MatchTask) -> Bytes {
    let (keys, labels) = task.keys.into_iter().unzip();
    let message = peer::MatchTask {
        contract_version: task.contract_version,
        project: task.project.to_string(),
        service: task.service.to_string(),
        view: task.view.to_string(),
        range: task.range.0.into(),
        mode: task.mode.map(|mode| mode.to_string()).unwrap_or_default(),
        snapshot_us: task.snapshot.0,
        applied_index: task.applied_index,
        clock_corrections: task.clock_corrections,
        keys,
        labels,
        times_us: task.times.into_iter().map(|time| time.0).collect(),
        is_verification: task.is_verification,
    };
    message.encode_to_vec().into()
}

/// # Errors
/// It is not such a message, or a field is invalid.
pub(in crate::cluster) fn decode_task(encoded: Bytes) -> Result<MatchTask, Error> {
    let message = peer::MatchTask::decode(encoded).map_err(|cause| Error::field("task", cause))?;
    if message.keys.len() != message.labels.len() {
        return Err(Error::field("labels", "there must be one count for each key"));
    }
    let range = BucketRange::all().find(|range| u32::from(range.0) == message.range);
    let service = message.service.parse::<VersionedName>();
    Ok(MatchTask {
        contract_version: message.contract_version,
        project: message.project.parse::<Name>().map_err(|cause| Error::field("project", cause))?,
        service: service.map_err(|cause| Error::field("service", cause))?,
        view: message.view.parse::<Name>().map_err(|cause| Error::field("view", cause))?,
        range: range.ok_or_else(|| Error::field("range", "there is no such range"))?,
        mode: match_mode("mode", &message.mode)?,
        snapshot: TimestampUs(message.snapshot_us),
        applied_index: message.applied_index,
        clock_corrections: message.clock_corrections,
        keys: message.keys.into_iter().zip(message.labels).collect(),
        times: message.times_us.into_iter().map(TimestampUs).collect(),
        is_verification: message.is_verification,
    })
}

pub(in crate::cluster) fn encode_rows(rows: MatchedRows) -> Bytes {
    let MatchedRows { filled, expired, labels, rows, features } = rows;
    peer::MatchedRows { filled, expired, labels, rows, features }.encode_to_vec().into()
}

/// # Errors
/// It is not such a message.
pub(in crate::cluster) fn decode_rows(encoded: Bytes) -> Result<MatchedRows, Error> {
    let message = peer::MatchedRows::decode(encoded).map_err(|cause| Error::field("part", cause))?;
    let peer::MatchedRows { filled, expired, labels, rows, features } = message;
    Ok(MatchedRows { filled, expired, labels, rows, features })
}
