//! Converts tasks, and the parts of their outputs, to and from the messages between nodes.

use lineate_node::peers::{MatchTask, MatchedRows};
use lineate_proto::{Error, match_mode, peer};
use lineate_types::{BucketRange, Name, TimestampUs, VersionedName};

pub(super) fn task_to_message(task: MatchTask) -> peer::MatchTask {
    let (keys, labels) = task.keys.into_iter().unzip();
    peer::MatchTask {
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
    }
}

/// # Errors
/// A field is invalid.
pub(super) fn task_from_message(message: peer::MatchTask) -> Result<MatchTask, Error> {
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

pub(super) fn rows_to_message(rows: MatchedRows) -> peer::MatchedRows {
    let MatchedRows { filled, expired, labels, rows, features } = rows;
    peer::MatchedRows { filled, expired, labels, rows, features }
}

pub(super) fn rows_from_message(message: peer::MatchedRows) -> MatchedRows {
    let peer::MatchedRows { filled, expired, labels, rows, features } = message;
    MatchedRows { filled, expired, labels, rows, features }
}
