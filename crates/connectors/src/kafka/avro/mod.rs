//! Decodes Avro in Confluent's framing: a zero, the id of a schema in four bytes, and one record.
//!
//! `arrow-avro` trusts its input, and reads a stream of messages without their bounds. So `shape` first checks each message alone.

mod registry;
mod schema;
mod shape;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    mem,
};

use arrow::{
    array::{Array, RecordBatch, RecordBatchOptions},
    error::ArrowError,
};
use arrow_avro::{
    errors::AvroError,
    reader::{Decoder, ReaderBuilder},
    schema::{AvroSchema, Fingerprint, FingerprintAlgorithm, SchemaStore},
};
use lineate_sources::reader::{Content, Decoded, Failure, Messages};
use lineate_storage::catch_panic;
use tokio::runtime::Handle;

use self::{
    registry::{Missing, Registry},
    shape::Shape,
};
use super::batch::{Message, NULL_VALUE, unreadable, with_content};

/// The most schemas that are kept.
const MOST_SCHEMAS: usize = 64;
const NOT_FRAMED: &str =
    "the message is not Avro from a schema registry: it does not begin with a zero and the id of a schema";

pub(super) struct Avro {
    registry: Registry,
    /// By id. An error says why the messages with that id are rejected.
    schemas: BTreeMap<u32, Result<Schema, String>>,
}

struct Schema {
    id: u32,
    text: String,
    shape: Shape,
    /// `None` after a failure, which leaves a part of a record in it.
    decoder: Option<Decoder>,
}

impl Avro {
    pub(super) fn new(
        url: &str,
        options: BTreeMap<String, String>,
        runtime: Handle,
    ) -> Result<Self, Failure> {
        let registry = Registry::new(url, options, runtime).map_err(Failure::Outage)?;
        Ok(Self { registry, schemas: BTreeMap::new() })
    }

    /// About how many bytes the row of a value takes, which can be many times its own. 0 if it will be rejected.
    pub(super) fn decoded_bytes(&mut self, value: Option<&[u8]>) -> Result<usize, Failure> {
        let Ok((id, record)) = unframe(value) else { return Ok(0) };
        Ok(self.schema(id)?.as_ref().map_or(0, |schema| schema.shape.decoded_bytes(record).unwrap_or(0)))
    }

    /// Returns the runs of messages in their order. Moves their content out.
    pub(super) fn decode(&mut self, messages: &mut [Message]) -> Decoded {
        let mut runs = Vec::new();
        let schema_id = |message: &Message| unframe(message.value.as_deref()).map(|(id, _)| id);
        for run in messages.chunk_by_mut(|one, next| schema_id(one) == schema_id(next)) {
            match run.first().map_or(Err(NOT_FRAMED), schema_id) {
                Ok(id) => match self.schema(id)? {
                    Ok(schema) => schema.emit(run, &mut runs),
                    Err(why) => runs.push(unreadable(run, &format!("schema {id} cannot be used: {why}"))),
                },
                Err(why) => runs.push(unreadable(run, why)),
            }
        }
        // An unknown id may be registered before the next commit.
        self.schemas.retain(|_, schema| schema.is_ok());
        Ok(runs)
    }

    fn schema(&mut self, id: u32) -> Result<&mut Result<Schema, String>, Failure> {
        if self.schemas.len() >= MOST_SCHEMAS && !self.schemas.contains_key(&id) {
            self.schemas.pop_first();
        }
        Ok(match self.schemas.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(match self.registry.schema(id) {
                Ok(texts) => Schema::new(id, &texts),
                Err(Missing::Unusable(why)) => Err(why),
                Err(Missing::Outage(why)) => {
                    return Err(Failure::Outage(format!("the schema registry {why}")));
                }
            }),
        })
    }
}

impl Schema {
    /// The last text is the schema. Those before it define names that it uses.
    fn new(id: u32, texts: &[String]) -> Result<Self, String> {
        let (text, shape) = schema::self_contained(texts)?;
        Ok(Self { id, decoder: Some(decoder(id, &text)?), text, shape })
    }

    /// Adds the runs of messages that all have this schema.
    fn emit(&mut self, messages: &mut [Message], runs: &mut Vec<Messages>) {
        let misfit_of = |message: &Message| {
            unframe(message.value.as_deref()).and_then(|(_, record)| self.shape.decoded_bytes(record)).err()
        };
        let misfits: Vec<Option<&'static str>> = messages.iter().map(misfit_of).collect();
        let mut rest = messages;
        for alike in misfits.chunk_by(|one, next| one == next) {
            let (run, later) = mem::take(&mut rest).split_at_mut(alike.len());
            rest = later;
            match alike.first() {
                Some(Some(why)) => runs.push(unreadable(run, &self.misfit(why))),
                _ => self.emit_checked(run, runs),
            }
        }
    }

    /// Decodes messages as one batch. If one of them fails that, such as with text that is not UTF-8, halving finds it.
    fn emit_checked(&mut self, messages: &mut [Message], runs: &mut Vec<Messages>) {
        let half = messages.len() / 2;
        match self.decode(messages) {
            Ok(batch) => runs.push(with_content(messages, Content::Arrow(batch))),
            Err(why) if half == 0 => runs.push(unreadable(messages, &self.misfit(&why))),
            Err(_) => {
                let (first, second) = messages.split_at_mut(half);
                self.emit_checked(first, runs);
                self.emit_checked(second, runs);
            }
        }
    }

    fn decode(&mut self, messages: &[Message]) -> Result<RecordBatch, String> {
        let mut decoder = self.decoder.take().map_or_else(|| decoder(self.id, &self.text), Ok)?;
        let decoded = catch_panic(|| -> Result<Option<RecordBatch>, AvroError> {
            for bytes in messages.iter().filter_map(|message| message.value.as_deref()) {
                if decoder.decode(bytes)? != bytes.len() {
                    return Ok(None);
                }
            }
            decoder.flush()
        });
        let batch =
            decoded?.map_err(|cause| cause.to_string())?.filter(|batch| batch.num_rows() == messages.len());
        let batch = batch.ok_or("it is not one record")?;
        self.decoder = Some(decoder);
        without_spare_room(batch).map_err(|cause| cause.to_string())
    }

    fn misfit(&self, why: &str) -> String {
        format!("the message does not fit schema {}: {why}", self.id)
    }
}

/// The id of the schema, and the record.
fn unframe(value: Option<&[u8]>) -> Result<(u32, &[u8]), &'static str> {
    match value.ok_or(NULL_VALUE)?.split_first_chunk::<5>() {
        // Ids are signed. A registry would answer a negative one like a wrong URL, and so the message would block its source.
        Some((&[0, first @ 0..=0x7f, second, third, fourth], record)) => {
            Ok((u32::from_be_bytes([first, second, third, fourth]), record))
        }
        _ => Err(NOT_FRAMED),
    }
}

/// The decoder leaves room for a thousand rows in each column. If schemas alternate, a commit has thousands of batches with one row.
fn without_spare_room(batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
    let (schema, mut columns, rows) = batch.into_parts();
    columns.iter_mut().for_each(Array::shrink_to_fit);
    RecordBatch::try_new_with_options(schema, columns, &RecordBatchOptions::new().with_row_count(Some(rows)))
}

fn decoder(id: u32, schema: &str) -> Result<Decoder, String> {
    let built = catch_panic(|| -> Result<Decoder, ArrowError> {
        let mut store = SchemaStore::new_with_type(FingerprintAlgorithm::Id);
        store.set(Fingerprint::Id(id), AvroSchema::new(schema.to_owned()))?;
        ReaderBuilder::new().with_batch_size(usize::MAX).with_writer_schema_store(store).build_decoder()
    });
    built?.map_err(|cause| cause.to_string())
}

#[cfg(test)]
mod tests {
    use arrow::util::display::array_value_to_string;
    use lineate_sources::reader::Envelope;

    use super::*;

    const SHOP: &str =
        r#"{"type": "record", "name": "bank.Shop", "fields": [{"name": "name", "type": "string"}]}"#;
    const PAYMENT: &str = r#"{"type": "record", "name": "Payment", "namespace": "bank", "fields": [
        {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
        {"name": "at", "type": {"type": "long", "logicalType": "local-timestamp-millis"}},
        {"name": "shop", "type": ["null", "Shop"]},
        {"name": "flags", "type": {"type": "array", "items": "null"}}]}"#;
    const GOOD: &[u8] = b"\x02a\x02\x02\x02b\x00";

    /// A line for each chunk: its first row, or its first error.
    fn chunks(records: &[&[u8]]) -> Vec<String> {
        let framed = |record: &&[u8]| Message {
            envelope: Envelope::default(),
            value: Some([b"\0\0\0\0\x07".as_slice(), *record].concat().into()),
        };
        let mut messages: Vec<Message> = records.iter().map(framed).collect();
        let line = |messages: Messages| {
            let first = match messages.content {
                Content::Arrow(batch) => {
                    let values = batch
                        .columns()
                        .iter()
                        .take(3)
                        .map(|column| array_value_to_string(column, 0).unwrap());
                    values.collect::<Vec<_>>().join(" ")
                }
                Content::Unreadable(rejected) => {
                    rejected[0].0.replace("the message does not fit schema 7: ", "")
                }
                Content::Json(_) => panic!("not Avro"),
            };
            format!("{} x {first}", messages.envelopes.len())
        };
        let mut runs = Vec::new();
        Schema::new(7, &[SHOP.into(), PAYMENT.into()]).unwrap().emit(&mut messages, &mut runs);
        runs.into_iter().map(line).collect()
    }

    #[test]
    fn only_the_messages_that_do_not_decode_are_rejected() {
        let good = |count: usize| format!("{count} x a 1970-01-01T00:00:00.001 {{name: b}}");
        let cases: [(&[u8], &str); 7] = [
            (b"", "it ends too early"),
            (b"\x02a\x02\x02\x02b", "it ends too early"),
            (b"\x02a\x02\x02\x02b\x00\x00", "bytes are left after its record"),
            (b"\xfe\xff\xff\xff\x0fa", "it ends too early"),
            (b"\x01a\x02\x00\x00", "it has a negative length"),
            (b"\x02a\x02\x04\x02b\x00", "it names a branch that its union lacks"),
            (b"\x02a\x02\x00\xfe\xff\xff\xff\x0f\x00", "it would take too much memory"),
        ];
        for (bad, why) in cases {
            assert_eq!(chunks(&[GOOD, GOOD, bad, GOOD]), [good(2), format!("1 x {why}"), good(1)]);
        }
        let not_text: &[u8] = b"\x02\xff\x02\x00\x00";
        let found = chunks(&[GOOD, GOOD, not_text, GOOD]);
        assert_eq!(
            (&found[0], found[1].to_lowercase().contains("utf"), &found[2]),
            (&good(2), true, &good(1))
        );
    }

    #[test]
    fn a_schema_that_cannot_be_decoded_says_why() {
        let refusal = |texts: &[String]| Schema::new(1, texts).err().unwrap();
        let pair = |name: &str, of: &str| {
            let fields =
                [("a", of), ("b", of)].map(|(name, of)| serde_json::json!({"name": name, "type": of}));
            serde_json::json!({"type": "record", "name": name, "fields": fields}).to_string()
        };
        assert_eq!(refusal(&[r#""string""#.into()]), "it is not a record");
        assert_eq!(refusal(&[PAYMENT.into()]), "it does not define the type `Shop`");
        assert!(refusal(&[pair("Tree", "Tree")]).starts_with("it is recursive"));
        let mut doubling = vec![pair("T0", "int")];
        doubling.extend((1..16).map(|level| pair(&format!("T{level}"), &format!("T{}", level - 1))));
        assert!(refusal(&doubling).starts_with("it is too large"));
    }
}
