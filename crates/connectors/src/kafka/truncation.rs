//! Stops a topic of Debezium where its table was truncated, and deletes the rows of the view once that is accepted.

use std::collections::BTreeMap;

use arrow::{
    array::{AsArray, BooleanArray},
    compute::filter_record_batch,
    datatypes::Int64Type,
};
use lineate_sources::reader::{Changes, Commit, Content, Failure, Gap, Messages, Offsets, Sink, Source};
use lineate_types::{Action, TimestampUs, phrase};
use serde::Deserialize;

use super::position::TopicPosition;

/// The `op` of a truncation.
const TRUNCATE: &str = "t";

/// As much of a message as tells a truncation, with or without its wrapper.
#[derive(Deserialize)]
struct ChangeEvent {
    op: Option<String>,
    source: Option<ChangeOrigin>,
    payload: Option<Box<ChangeEvent>>,
}

/// The `source` of a change.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
struct ChangeOrigin {
    ts_ms: Option<i64>,
}

/// Ends each partition of a batch before its first truncation. The position passes one of these, and names it.
pub(super) fn cut_batch(
    source: &Source,
    mut runs: Vec<Messages>,
    mut offsets: Offsets,
    position: &mut TopicPosition,
) -> Result<(Vec<Messages>, Offsets), Failure> {
    let ends =
        if source.changes == Some(Changes::Debezium) { first_truncations(&runs) } else { BTreeMap::new() };
    position.truncation = ends.first_key_value().map(|(partition, (offset, _))| (*partition, *offset));
    if ends.is_empty() {
        return Ok((runs, offsets));
    }
    position.last = None;
    let latest = ends.values().filter_map(|(_, origin)| origin.ts_ms).max();
    position.last_truncation_ms = position.last_truncation_ms.max(latest);
    // Other partitions can be ahead or behind, so with several, the view need not have exactly the rows that were truncated.
    if position.next.len() == 1 {
        position.truncated_at_ms = ends.values().find_map(|(_, origin)| origin.ts_ms);
    }
    for (&partition, &(end, _)) in &ends {
        let is_passed = position.truncation == Some((partition, end));
        if let Some(next) = usize::try_from(partition).ok().and_then(|at| position.next.get_mut(at)) {
            *next = end + i64::from(is_passed);
        }
        offsets.entry(partition).and_modify(|range| range.1 = end - 1);
    }
    offsets.retain(|_, range| range.0 <= range.1);
    let is_before =
        |(partition, offset): (i32, i64)| ends.get(&partition).is_none_or(|(end, _)| offset < *end);
    for run in &mut runs {
        let stays: Vec<bool> =
            run.envelopes.iter().map(|envelope| envelope.offset.is_none_or(is_before)).collect();
        keep(&mut run.envelopes, &stays);
        match &mut run.content {
            Content::Json(all) => keep(all, &stays),
            Content::Unreadable(all) => keep(all, &stays),
            Content::Arrow(rows) => {
                *rows = filter_record_batch(rows, &BooleanArray::from(stays))
                    .map_err(|cause| Failure::outage(cause.to_string()))?;
            }
        }
    }
    runs.retain(|run| !run.envelopes.is_empty());
    Ok((runs, offsets))
}

/// Stops the source if its position names a truncation.
pub(super) fn check(source: &Source, position: &TopicPosition) -> Result<(), Failure> {
    let Some((partition, offset)) = position.truncation else { return Ok(()) };
    let outcome = if position.truncated_at_ms.is_some() {
        "deletes them all, and goes on"
    } else {
        "goes on and keeps them, since it cannot tell them from later rows; the check then fails until you confirm their deletion; \
         if the table was refilled with erased people, erase them again"
    };
    Err(Failure::Stop(phrase!(
        "the table of {source} was truncated at offset {offset} of partition {partition}, but the view still has its rows; \
         {accept} {outcome}";
        accept = Action::accept_gap(&source.view)
    )))
}

/// Accepts the truncation that a position names.
pub(super) fn skip(source: &Source, position: &TopicPosition) -> Option<Gap> {
    let (partition, offset) = position.truncation?;
    let deleted = if position.truncated_at_ms.is_some() { "all" } else { "no" };
    let mut doubts = position.doubts.clone();
    doubts.retain(|doubt| doubt != "truncation");
    doubts.extend(position.truncated_at_ms.is_none().then(|| "truncation".to_owned()));
    Some(Gap {
        description: format!(
            "{source} goes on after the truncation at offset {offset} of partition {partition}, which deletes {deleted} rows"
        ),
        position: TopicPosition { truncation: None, doubts, ..position.clone() }.to_stored(),
    })
}

/// Has the view compared with an empty table, if the position is behind a truncation that was just accepted.
pub(super) fn delete_rows(
    source: &Source,
    position: &mut TopicPosition,
    sink: &mut Sink,
) -> Result<(), Failure> {
    let Some(milliseconds) = position.truncated_at_ms.take() else { return Ok(()) };
    if source.changes != Some(Changes::Debezium) {
        return Ok(());
    }
    sink.commit(Commit {
        position: position.to_stored(),
        origin: format!("the truncation in {source}"),
        offsets: Offsets::new(),
        snapshot: Some(TimestampUs(milliseconds.saturating_mul(1_000))),
    })
}

/// Their offsets and origins, by partition.
fn first_truncations(runs: &[Messages]) -> BTreeMap<i32, (i64, ChangeOrigin)> {
    let mut found: BTreeMap<i32, (i64, ChangeOrigin)> = BTreeMap::new();
    for run in runs {
        for (at, envelope) in run.envelopes.iter().enumerate() {
            if let Some((partition, offset)) = envelope.offset
                && let Some(origin) = truncation_at(&run.content, at)
                && found.get(&partition).is_none_or(|(first, _)| offset < *first)
            {
                found.insert(partition, (offset, origin));
            }
        }
    }
    found
}

/// The origin of a message, if it is a truncation.
fn truncation_at(content: &Content, at: usize) -> Option<ChangeOrigin> {
    match content {
        Content::Json(all) => truncation_in_json(all.get(at)?),
        Content::Arrow(rows) => {
            if rows.column_by_name("op")?.as_string_opt::<i32>()?.value(at) != TRUNCATE {
                return None;
            }
            let times = rows.column_by_name("source").and_then(|origins| {
                origins.as_struct_opt()?.column_by_name("ts_ms")?.as_primitive_opt::<Int64Type>()
            });
            Some(ChangeOrigin { ts_ms: times.and_then(|times| times.iter().nth(at)).flatten() })
        }
        Content::Unreadable(_) => None,
    }
}

fn truncation_in_json(message: &[u8]) -> Option<ChangeOrigin> {
    let without_header = message.strip_prefix(b"\0").and_then(|rest| rest.get(4..)).unwrap_or(message);
    // Searching is much faster than parsing.
    let json = std::str::from_utf8(without_header).ok().filter(|json| json.contains("\"t\""))?;
    let mut event: ChangeEvent = serde_json::from_str(json).ok()?;
    if let Some(payload) = event.payload.take() {
        event = *payload;
    }
    (event.op.as_deref() == Some(TRUNCATE)).then_some(event.source.unwrap_or_default())
}

fn keep<T>(all: &mut Vec<T>, stays: &[bool]) {
    let mut stays = stays.iter();
    all.retain(|_| stays.next() == Some(&true));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_operation_of_a_message_makes_it_a_truncation() {
        assert!(truncation_in_json(br#"{"op": "t"}"#).is_some());
        let wrapped = truncation_in_json(br#"{"schema":{},"payload":{"op":"t","source":{"ts_ms":7}}}"#);
        assert_eq!(wrapped, Some(ChangeOrigin { ts_ms: Some(7) }));
        assert!(truncation_in_json(br#"{"after":{"op":"t"},"op":"c"}"#).is_none());
    }
}
