//! Stops a topic of Debezium where its table was truncated. That message does not say which rows are gone.

use std::collections::BTreeMap;

use arrow::{
    array::{AsArray, BooleanArray},
    compute::filter_record_batch,
};
use lineate_sources::reader::{Changes, Content, Failure, Gap, Messages, Offsets, Source};
use serde::Deserialize;

use super::position::TopicPosition;

/// The `op` of a truncation.
const TRUNCATE: &str = "t";

/// As much of a message as tells a truncation, with or without its wrapper.
#[derive(Deserialize)]
struct ChangeEvent {
    op: Option<String>,
    payload: Option<Box<ChangeEvent>>,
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
    position.truncation = ends.first_key_value().map(|(partition, offset)| (*partition, *offset));
    if ends.is_empty() {
        return Ok((runs, offsets));
    }
    position.last = None;
    for (&partition, &end) in &ends {
        let is_passed = position.truncation == Some((partition, end));
        if let Some(next) = usize::try_from(partition).ok().and_then(|at| position.next.get_mut(at)) {
            *next = end + i64::from(is_passed);
        }
        offsets.entry(partition).and_modify(|range| range.1 = end - 1);
    }
    offsets.retain(|_, range| range.0 <= range.1);
    let is_before = |(partition, offset): (i32, i64)| ends.get(&partition).is_none_or(|end| offset < *end);
    for run in &mut runs {
        let stays: Vec<bool> =
            run.envelopes.iter().map(|envelope| envelope.offset.is_none_or(is_before)).collect();
        keep(&mut run.envelopes, &stays);
        match &mut run.content {
            Content::Json(all) => keep(all, &stays),
            Content::Unreadable(all) => keep(all, &stays),
            Content::Arrow(rows) => {
                *rows = filter_record_batch(rows, &BooleanArray::from(stays))
                    .map_err(|cause| Failure::Outage(cause.to_string()))?;
            }
        }
    }
    runs.retain(|run| !run.envelopes.is_empty());
    Ok((runs, offsets))
}

/// Stops the source if its position names a truncation.
pub(super) fn check(source: &Source, position: &TopicPosition) -> Result<(), Failure> {
    let Some((partition, offset)) = position.truncation else { return Ok(()) };
    Err(Failure::Stop(format!(
        "the table of {source} was truncated at offset {offset} of partition {partition}, but the view still has its rows; push their \
         deletions if they should go; `lineate source resume {} --accept-gap` goes on",
        source.view
    )))
}

/// Accepts the truncation that a position names.
pub(super) fn skip(source: &Source, position: &TopicPosition) -> Option<Gap> {
    let (partition, offset) = position.truncation?;
    Some(Gap {
        description: format!(
            "{source} goes on after the truncation at offset {offset} of partition {partition}, which deletes no rows"
        ),
        position: TopicPosition { truncation: None, ..position.clone() }.to_stored(),
    })
}

/// Their offsets, by partition.
fn first_truncations(runs: &[Messages]) -> BTreeMap<i32, i64> {
    let mut found: BTreeMap<i32, i64> = BTreeMap::new();
    for run in runs {
        for (at, envelope) in run.envelopes.iter().enumerate() {
            if let Some((partition, offset)) = envelope.offset
                && is_truncation(&run.content, at)
            {
                found.entry(partition).and_modify(|first| *first = offset.min(*first)).or_insert(offset);
            }
        }
    }
    found
}

fn is_truncation(content: &Content, at: usize) -> bool {
    match content {
        Content::Json(all) => all.get(at).is_some_and(|message| is_truncation_in_json(message)),
        Content::Arrow(rows) => {
            let operations = rows.column_by_name("op").and_then(|column| column.as_string_opt::<i32>());
            operations.is_some_and(|operations| operations.value(at) == TRUNCATE)
        }
        Content::Unreadable(_) => false,
    }
}

fn is_truncation_in_json(message: &[u8]) -> bool {
    let without_header = message.strip_prefix(b"\0").and_then(|rest| rest.get(4..)).unwrap_or(message);
    let Ok(json) = std::str::from_utf8(without_header) else { return false };
    // Searching is much faster than parsing.
    json.contains("\"t\"")
        && serde_json::from_str::<ChangeEvent>(json).is_ok_and(|ChangeEvent { op, payload }| {
            op.or(payload.and_then(|inner| inner.op)).as_deref() == Some(TRUNCATE)
        })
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
        assert!(is_truncation_in_json(br#"{"op": "t"}"#));
        assert!(is_truncation_in_json(br#"{"schema":{},"payload":{"op":"t"}}"#));
        assert!(!is_truncation_in_json(br#"{"after":{"op":"t"},"op":"c"}"#));
    }
}
