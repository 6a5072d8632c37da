//! Tells the plain key of a rejected message from an encoded one that has lost its header.
//!
//! Levels below 15 did not keep that header, and a stored rejection does not show its level. So the code of a new one says that its key
//! is plain, if the bytes leave that open.

use lineate_state::{
    catalog::{
        sources::{MessageFormat, Origin},
        watches::Watch,
    },
    meta::Meta,
};
use lineate_types::TimestampUs;

use super::retry_errors::PLAIN_KEY;
use crate::messages::{Rejected, RejectionCode, RejectionReason};

/// The earliest time of day at which the store is known to have had level 15. It does not record when it reached that level.
pub(super) fn headers_kept_since(meta: &Meta) -> Option<TimestampUs> {
    let sources = meta.catalog().watches().filter(|defined| needs_level_15(&defined.watch));
    // Loads and seals have a first event time from level 16 on. An upgrade also gives one to earlier refreshes.
    let timed = meta.records_by_history(|history, record| {
        meta.event_times_of(history, record).min > TimestampUs::MIN
            && meta.load_of_record(record).is_none_or(|(_, load)| load.kind().refreshed_for().is_none())
    });
    let records = sources.map(|defined| defined.record).chain(timed.into_values().flatten());
    let first =
        records.filter_map(|record| meta.ledger().entry(&record)).map(|entry| entry.commit_time).min()?;
    Some(meta.clock_corrections().time_of(first))
}

fn needs_level_15(watch: &Watch) -> bool {
    let Watch::Source(source) = watch else { return false };
    source.changes.is_some()
        || source.compare.is_some()
        || source.filter.is_some()
        || source.deleted.is_some()
        || matches!(source.origin, Origin::Topic { format: MessageFormat::Protobuf, .. })
}

/// Call this for a message that cannot have lost its headers.
pub(super) fn mark_plain_key(rejected: &mut Rejected) {
    if may_lack_key_schema(rejected, true) {
        rejected.code.has_plain_key = true;
        rejected.error.push_str(PLAIN_KEY);
    }
}

/// The same message with another error. It keeps the mark of a plain key.
pub(super) fn with_error(rejected: &Rejected, error: &str, reason: Option<RejectionReason>) -> Rejected {
    let mark = if rejected.code.has_plain_key { PLAIN_KEY } else { "" };
    Rejected {
        error: format!("{error}{mark}"),
        code: RejectionCode { reason, ..rejected.code },
        ..rejected.clone()
    }
}

/// Whether a message may have been rejected below level 15, and its key may have had the id of a schema in a header.
pub(super) fn may_lack_key_schema(rejected: &Rejected, has_registry: bool) -> bool {
    if rejected.code.has_plain_key {
        return false;
    }
    let envelope = &rejected.envelope;
    let seems_plain = envelope.decoded_key.is_none() && envelope.key_schema_id.is_none();
    let Some(key) = envelope.key.as_deref().filter(|key| seems_plain && may_be_encoded(key)) else {
        return false;
    };
    // Later levels keep the name of the schema with each decoded value.
    if rejected.decoded.is_some() && envelope.schema.is_none() {
        return true;
    }
    // Nothing shows the level of JSON, or of a value that a retry has decoded. Most of those have plain keys, so it takes more.
    let may_be_old = envelope.schema.is_none()
        || matches!(rejected.code.reason, Some(RejectionReason::Decoded | RejectionReason::LostKeySchema));
    // Without a registry, a key that is JSON is read as such, whatever its header says.
    let needs_header = has_registry || serde_json::from_slice::<serde_json::Value>(key).is_err();
    may_be_old && (key.first().is_some_and(u8::is_ascii_control) || (needs_header && has_shape_of_avro(key)))
}

/// Whether a key consists of strings of Avro and at most one small number, or has a byte that text would not have.
fn has_shape_of_avro(key: &[u8]) -> bool {
    let mut rest = key;
    while let [length, after @ ..] = rest
        && length.is_multiple_of(2)
        && let Some(next) = after.get(usize::from(*length / 2)..)
    {
        rest = next;
    }
    rest.len() <= 1 || key.iter().any(u8::is_ascii_control)
}

/// Whether a key could be a small number of Avro, or begin with a string of Avro or a field of Protobuf.
fn may_be_encoded(key: &[u8]) -> bool {
    match key {
        [] | [0 | 1, _, ..] => false,
        // Avro doubles numbers and lengths.
        [first, rest @ ..] => {
            let fits = rest.is_empty() || usize::from(*first / 2) <= rest.len();
            first.is_ascii_control() || (first.is_multiple_of(2) && fits)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use lineate_node::api::Envelope;

    #[test]
    fn a_message_of_unknown_level_is_refused_if_its_key_has_the_shape_of_an_encoded_one() {
        for (key, expected) in [
            ("2", [false, true]),
            ("0507f1f77bcf86cd799439011", [true, true]),
            ("\x04eu\x04u1", [true, true]),
            ("\x08\x07", [true, true]),
            ("0e8400aa-e29b-41d4-a716-446655440000", [false, false]),
            ("2048", [false, false]),
        ] {
            for (schema, reason) in [
                (None, None),
                (Some("Paid"), Some(RejectionReason::Decoded)),
                (Some("Paid"), Some(RejectionReason::LostKeySchema)),
            ] {
                let mut message = Rejected {
                    envelope: Envelope {
                        key: Some(key.into()),
                        schema: schema.map(Arc::from),
                        ..Envelope::default()
                    },
                    error: String::new(),
                    code: RejectionCode { reason, has_plain_key: false },
                    payload: Some("{}".into()),
                    decoded: schema.map(|_| Bytes::new()),
                    rejected_at: TimestampUs(0),
                };
                let found = [false, true].map(|has_registry| may_lack_key_schema(&message, has_registry));
                assert_eq!(found, expected, "{key:?}");
                mark_plain_key(&mut message);
                let message = with_error(&message, "it is decoded", Some(RejectionReason::Decoded));
                assert!(!may_lack_key_schema(&message, true), "{key:?}");
            }
        }
    }

    #[test]
    fn only_an_old_message_with_an_ambiguous_key_may_lack_a_schema() {
        for (key, is_ambiguous) in [
            ("2", true),
            ("0507f1f77bcf86cd799439011", true),
            ("\x04eu\x04u1", true),
            ("\x08\x07", true),
            ("u1", false),
            ("2048", false),
        ] {
            let mut message = Rejected {
                envelope: Envelope { key: Some(key.into()), ..Envelope::default() },
                error: String::new(),
                code: RejectionCode::default(),
                payload: Some("{}".into()),
                decoded: Some(Bytes::new()),
                rejected_at: TimestampUs(0),
            };
            assert_eq!(may_lack_key_schema(&message, true), is_ambiguous, "{key:?}");
            message.envelope.schema = Some("Paid".into());
            assert!(!may_lack_key_schema(&message, true), "{key:?}");
        }
    }
}
