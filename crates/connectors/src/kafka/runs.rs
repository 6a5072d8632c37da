//! Turns the messages of one commit into runs of the same form, which is what the sink takes.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use bytes::Bytes;
use lineate_sources::reader::{Content, Envelope, Messages};

use super::avro::{self, Record, RecordTypeId};

/// The most times that Avro begins a run in one commit before its messages are grouped.
const MOST_AVRO_RUNS: usize = 16;
/// Why a tombstone is rejected. A retry recognises it by the words up to the semicolon.
const NULL_VALUE: &str = "the message has no value; to delete a row, say `changes: upsert` in the source (or `changes: debezium` for \
                          messages with `before` and `after`), or send its key and time with `__deleted`";

pub(super) struct Message {
    pub(super) envelope: Envelope,
    pub(super) payload: Payload,
}

/// The value of a message.
pub(super) enum Payload {
    Tombstone,
    Json(Bytes),
    Avro(Record),
    /// Why, and its bytes.
    Unreadable(String, Bytes),
}

/// What the messages of a run have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum PayloadForm {
    Tombstone,
    Json,
    Avro(RecordTypeId),
    Unreadable,
}

/// The decoded records of one type.
struct DecodedRecords {
    batch: RecordBatch,
    /// How many of them are in earlier runs.
    taken: usize,
}

impl Payload {
    /// About how many bytes it takes once it is decoded.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Tombstone => 0,
            Self::Json(bytes) | Self::Unreadable(_, bytes) => bytes.len(),
            Self::Avro(record) => record.decoded_bytes.max(record.framed.len()),
        }
    }

    fn form(&self) -> PayloadForm {
        match self {
            Self::Tombstone => PayloadForm::Tombstone,
            Self::Json(_) => PayloadForm::Json,
            Self::Avro(record) => PayloadForm::Avro(record.record_type_id()),
            Self::Unreadable(..) => PayloadForm::Unreadable,
        }
    }
}

/// Groups messages by their form if types of Avro alternate, since each run is converted alone. The node sorts the rows back by offset.
pub(super) fn grouped(mut messages: Vec<Message>) -> Vec<Message> {
    let alike = messages.chunk_by(|one, next| one.payload.form() == next.payload.form());
    if alike.filter(|run| matches!(run[0].payload, Payload::Avro(_))).count() > MOST_AVRO_RUNS {
        messages.sort_by_key(|message| message.payload.form());
    }
    messages
}

/// Returns the runs of messages in their order. Those of one type of Avro are slices of one batch.
pub(super) fn runs(mut messages: Vec<Message>) -> Vec<Messages> {
    let mut decoded = decode_avro(&mut messages);
    let alike = messages.chunk_by(|one, next| one.payload.form() == next.payload.form());
    let forms: Vec<(PayloadForm, usize)> = alike.map(|run| (run[0].payload.form(), run.len())).collect();
    let mut messages = messages.into_iter();
    let mut runs = Vec::with_capacity(forms.len());
    for (form, length) in forms {
        let mut envelopes = Vec::with_capacity(length);
        let mut objects = Vec::new();
        let mut unreadable = Vec::new();
        for Message { envelope, payload } in messages.by_ref().take(length) {
            envelopes.push(envelope);
            match payload {
                Payload::Tombstone => unreadable.push((NULL_VALUE.to_owned(), None)),
                Payload::Unreadable(why, bytes) => unreadable.push((why, Some(bytes))),
                Payload::Json(json) => objects.push(json),
                Payload::Avro(_) => {}
            }
        }
        let content = match form {
            PayloadForm::Json => Content::Json(objects),
            PayloadForm::Tombstone | PayloadForm::Unreadable => Content::Unreadable(unreadable),
            PayloadForm::Avro(id) => {
                let rows =
                    decoded.get_mut(&id).expect("invariant: a record without a row has become unreadable");
                rows.taken += length;
                Content::Arrow(rows.batch.slice(rows.taken - length, length))
            }
        };
        runs.push(Messages { envelopes, content });
    }
    runs
}

/// Decodes the records of each type as one batch. Those that fail become unreadable.
fn decode_avro(messages: &mut [Message]) -> BTreeMap<RecordTypeId, DecodedRecords> {
    let mut by_type: BTreeMap<RecordTypeId, Vec<&mut Payload>> = BTreeMap::new();
    for message in messages {
        if let PayloadForm::Avro(id) = message.payload.form() {
            by_type.entry(id).or_default().push(&mut message.payload);
        }
    }
    let mut decoded = BTreeMap::new();
    for (id, mut payloads) in by_type {
        // A checked record seldom fails, such as with text that is not UTF-8. Then each is tried alone.
        let batch = decode_together(&payloads).or_else(|_| {
            reject_where(&mut payloads, |record| avro::decode(&[record]).err());
            decode_together(&payloads)
        });
        match batch {
            Ok(batch) => {
                decoded.insert(id, DecodedRecords { batch, taken: 0 });
            }
            Err(why) => reject_where(&mut payloads, |_| Some(why.clone())),
        }
    }
    decoded
}

fn decode_together(payloads: &[&mut Payload]) -> Result<RecordBatch, String> {
    let records = payloads.iter().filter_map(|payload| match &**payload {
        Payload::Avro(record) => Some(record),
        _ => None,
    });
    avro::decode(&records.collect::<Vec<&Record>>())
}

fn reject_where(payloads: &mut [&mut Payload], error_of: impl Fn(&Record) -> Option<String>) {
    for payload in payloads {
        let Payload::Avro(record) = &**payload else { continue };
        if let Some(why) = error_of(record) {
            **payload = Payload::Unreadable(why, record.framed.clone());
        }
    }
}
