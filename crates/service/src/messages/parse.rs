//! Parses references, nodes and session positions in requests.

use std::time::Duration;

use lineate_node::{
    RowRange,
    api::{ForeignMetadata, Freshness},
};
use lineate_proto::{
    Reference, match_mode,
    v1::{self, RequestPosition},
};
use lineate_types::{
    CountsFrom, FileOptions, Fingerprint, Name, NodeRef, Past, PastTime, Principal, Requester, RunRef,
    SessionId, SessionPosition, TimestampUs, limits,
};

use crate::{Error, Result};

/// Parses a reference.
///
/// # Errors
/// The text is not a reference. The error says what is expected.
pub fn reference(what: &str, text: &str) -> Result<Reference> {
    if text.is_empty() {
        return Err(Error::Invalid(format!("the {what} is missing; write [project/]name[@vN]")));
    }
    text.parse().map_err(|cause| Error::Invalid(format!("{what} {cause}")))
}

/// Parses a name without a version.
///
/// # Errors
/// The text is not a name, or has a version.
pub(crate) fn unversioned(what: &str, text: &str) -> Result<(Option<Name>, Name)> {
    let Reference { project, name } = reference(what, text)?;
    match name.version {
        None => Ok((project, name.name)),
        Some(version) => Err(Error::Invalid(format!(
            "`{text}` has version {version}, but the store assigns the version of a new {what}; write {}",
            name.name
        ))),
    }
}

/// Parses a node of the lineage graph.
///
/// # Errors
/// The text is not a node.
pub(crate) fn node(text: &str) -> Result<NodeRef> {
    text.parse().map_err(|cause| Error::Invalid(format!("{cause}")))
}

/// Parses a run; none if the text is empty.
///
/// # Errors
/// The text does not name a run.
pub(crate) fn run(text: &str) -> Result<Option<RunRef>> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|cause| Error::Invalid(format!("run {cause}")))
}

/// Parses one of a closed set of words; an empty text means the default.
///
/// # Errors
/// The text is none of them. The error lists them.
pub(crate) fn word<T: Copy + std::fmt::Display>(what: &str, text: &str, all: &[T], default: T) -> Result<T> {
    if text.is_empty() {
        return Ok(default);
    }
    all.iter().copied().find(|word| word.to_string() == text).ok_or_else(|| {
        let all: Vec<String> = all.iter().map(ToString::to_string).collect();
        Error::Invalid(format!("`{text}` is not a {what}; expected one of {}", all.join(", ")))
    })
}

/// Converts the metadata of another system. Empty fields become `None`.
pub(crate) fn foreign_metadata(sent: Option<v1::ForeignMetadata>) -> ForeignMetadata {
    let v1::ForeignMetadata { time_us, name, event } = sent.unwrap_or_default();
    ForeignMetadata {
        time: time(time_us),
        name: Some(name).filter(|name| !name.is_empty()),
        event: Some(event.to_vec()).filter(|event| !event.is_empty()),
    }
}

/// The principal of a change, and its position in a session.
///
/// # Errors
/// Those of [`position`].
pub(crate) fn requester(principal: &Principal, sent: Option<RequestPosition>) -> Result<Requester> {
    Ok(Requester { principal: principal.clone(), position: sent.as_ref().map(position).transpose()? })
}

/// The position of a request in a session.
///
/// # Errors
/// The fingerprint has the wrong length.
pub fn position(sent: &RequestPosition) -> Result<SessionPosition> {
    let RequestPosition { session_id, epoch, sequence, fingerprint } = sent;
    let fingerprint = match fingerprint.as_ref() {
        [] => Fingerprint::default(),
        bytes => Fingerprint(bytes.try_into().map_err(|_| {
            Error::Invalid(format!("a fingerprint has {} bytes; it must have 16, or none", bytes.len()))
        })?),
    };
    Ok(SessionPosition { session: SessionId(*session_id), epoch: *epoch, sequence: *sequence, fingerprint })
}

/// Some rows of a view.
///
/// # Errors
/// There are no such buckets.
pub fn row_range(sent: &v1::RowRange) -> Result<RowRange> {
    let v1::RowRange { after_us, up_to_us, first_bucket, end_bucket } = *sent;
    let buckets = u16::try_from(first_bucket).ok().zip(u16::try_from(end_bucket).ok());
    let (first, end) =
        buckets.filter(|(first, end)| first < end && *end <= limits::BUCKETS).ok_or_else(|| {
            let most = limits::BUCKETS;
            Error::Invalid(format!("there are {most} buckets, and none from {first_bucket} to {end_bucket}"))
        })?;
    Ok(RowRange { after: TimestampUs(after_us), up_to: TimestampUs(up_to_us), buckets: first..end })
}

/// How fresh the answer of a lookup must be.
pub fn freshness(max_staleness_us: u64, seen_us: Option<i64>) -> Freshness {
    Freshness {
        max_staleness: Duration::from_micros(max_staleness_us),
        seen: seen_us.map_or(TimestampUs::MIN, TimestampUs),
    }
}

/// The time of a lookup and its mode; none means now.
///
/// # Errors
/// The text is not a mode, or there is a mode without a time.
pub fn past_time(micros: Option<i64>, mode: &str) -> Result<Option<PastTime>> {
    let mode = match_mode("mode", mode)?;
    match (time(micros), mode) {
        (Some(time), mode) => Ok(Some(PastTime { time, mode })),
        (None, None) => Ok(None),
        (None, Some(mode)) => {
            Err(Error::Invalid(format!("mode {mode} needs a time; a lookup of now is always `served`")))
        }
    }
}

/// Converts an optional time.
pub(crate) fn time(micros: Option<i64>) -> Option<TimestampUs> {
    micros.map(TimestampUs)
}

/// Parses options about files.
///
/// # Errors
/// One is invalid.
pub fn file_options(message: Option<v1::FileOptions>) -> Result<FileOptions> {
    let options = lineate_proto::file_options(message)?;
    lineate_intake::check_file_options(&options).map_err(lineate_node::Error::from)?;
    Ok(options)
}

/// Parses the `past` of a push or a load, which is empty if the view decides.
///
/// # Errors
/// It is neither `keep` nor `restate`.
pub fn past(text: &str) -> Result<Option<Past>> {
    (!text.is_empty()).then(|| text.parse().map_err(Error::Invalid)).transpose()
}

/// Parses the `counts_from` of a push or a load, which is empty if the view decides.
///
/// # Errors
/// It is neither `own_time` nor `arrival`.
pub fn counts_from(text: &str) -> Result<Option<CountsFrom>> {
    (!text.is_empty()).then(|| text.parse().map_err(Error::Invalid)).transpose()
}

/// Parses the id of an upload.
///
/// # Errors
/// The text is not an id.
pub fn upload_id(text: &str) -> Result<u64> {
    text.parse().map_err(|_| Error::Invalid(format!("`{text}` is not the id of an upload")))
}
