//! Decodes Protobuf by a schema of a registry. A message begins with indexes, which select its type among those of the schema.
//!
//! The result is JSON and not Arrow, because types can be recursive, and messages of all types can then share a batch.

mod compile;
mod json;

use std::sync::Arc;

use bytes::Bytes;
use lineate_storage::catch_panic;
use lineate_types::limits;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor};

use super::framing::take_index;

/// The largest message. While it is decoded, it takes many times its bytes.
const MESSAGE_BYTES: usize = 2 * limits::ROW_BYTES;
/// The JSON of a message may take this many times its bytes, beyond [`limits::ROW_BYTES`]. Names and zeros take none in a message.
const MOST_EXPANSION: usize = 64;

pub(super) struct ProtobufSchema {
    file: FileDescriptor,
    /// Whether the registry lists the types for the entries of maps. Otherwise, the compiler has added them.
    lists_map_entries: bool,
}

impl ProtobufSchema {
    /// `imports` has the name and the text of each schema that it refers to.
    pub(super) fn new(text: &str, imports: &[(String, String)]) -> Result<Self, String> {
        let file = catch_panic(|| compile::compile(text, imports))??;
        Ok(Self { file, lists_map_entries: !text.contains("map<") && !text.contains("map <") })
    }

    /// Returns the name of the type of a message, and its JSON.
    pub(super) fn json(&self, mut body: &[u8]) -> Result<(Arc<str>, Bytes), String> {
        if body.len() > MESSAGE_BYTES {
            return Err(format!("it has more than {MESSAGE_BYTES} bytes"));
        }
        let message_type = self.take_type(&mut body).ok_or("its indexes name no message of the schema")?;
        let name: Arc<str> = Arc::from(message_type.name());
        let most_bytes = (body.len() * MOST_EXPANSION + limits::ROW_BYTES).min(limits::INTAKE_BATCH_BYTES);
        // The library panics at some schemas that it has accepted, such as one with a map without keys.
        let json = catch_panic(|| -> Result<Bytes, String> {
            let message = DynamicMessage::decode(message_type, body).map_err(|cause| cause.to_string())?;
            json::of_message(&message, most_bytes)
        })??;
        Ok((name, json))
    }

    /// Takes the number of indexes from the start of a message, and then one index for each level of nested types.
    fn take_type(&self, body: &mut &[u8]) -> Option<MessageDescriptor> {
        let levels = take_index(body)?;
        let first = if levels == 0 { 0 } else { take_index(body)? };
        let mut selected = self.file.messages().nth(first)?;
        for _ in 1..levels {
            let index = take_index(body)?;
            // Confluent's serializer for Java counts the types that the registry lists. Others also count the entries of maps.
            let is_listed = |child: &MessageDescriptor| self.lists_map_entries || !child.is_map_entry();
            let listed = selected.child_messages().filter(is_listed).nth(index);
            let child = listed.or_else(|| selected.child_messages().nth(index))?;
            selected = child;
        }
        Some(selected).filter(|selected| !selected.is_map_entry())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRICE: &str = r#"syntax = "proto3"; package shop; message Price { sint64 cents = 1; }"#;
    const ORDERS: &str = r#"
        syntax = "proto3";
        package shop;
        import "price.proto";
        import "confluent/meta.proto";
        import "confluent/type/decimal.proto";
        import "google/protobuf/timestamp.proto";
        import "google/protobuf/wrappers.proto";
        import "google/type/date.proto";
        message Order {
          uint64 id = 1 [(confluent.field_meta) = { doc: "}" }];
          optional int32 count = 2;
          State state = 3;
          map<int32, string> tags = 4;
          oneof by { string card = 5; bool cash = 6; }
          message Tree { repeated Tree children = 1; }
        }
        enum State { NEW = 0; PAID = 1; }
        message Typed {
          google.protobuf.Timestamp at = 1;
          google.protobuf.Int32Value count = 2;
          confluent.type.Decimal amount = 3;
          google.type.Date day = 4;
          Price price = 5;
        }
        message Listed {
          repeated TagsEntry tags = 1;
          message TagsEntry { option map_entry = true; string key = 1; string value = 2; }
        }"#;

    fn decoded(body: &[u8]) -> String {
        let schema = ProtobufSchema::new(ORDERS, &[("price.proto".into(), PRICE.into())]).unwrap();
        match schema.json(body) {
            Ok((name, json)) => format!("{name} {}", String::from_utf8_lossy(&json)),
            Err(why) => why,
        }
    }

    #[test]
    fn an_absent_field_is_zero_unless_it_has_presence() {
        assert_eq!(
            decoded(b"\0"),
            r#"Order {"id":0,"count":null,"state":"NEW","tags":{},"card":null,"cash":null}"#
        );
        assert_eq!(
            decoded(b"\0\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x10\0\x18\x07\x22\x05\x08\x03\x12\x01x\x30\0"),
            r#"Order {"id":18446744073709551615,"count":0,"state":"7","tags":{"3":"x"},"card":null,"cash":false}"#
        );
    }

    #[test]
    fn well_known_types_are_single_values() {
        assert_eq!(
            decoded(b"\x02\x02\x0a\x02\x08\x01\x12\0\x1a\x06\x0a\x02\x04\xd2\x18\x02\x22\x07\x08\xe8\x0f\x10\x01\x18\x02\x2a\x02\x08\x01"),
            r#"Typed {"at":"1970-01-01T00:00:01.000000Z","count":0,"amount":12.34,"day":"2024-01-02","price":{"cents":-1}}"#
        );
        assert_eq!(decoded(b"\x02\x04\x0a\x03\x0a\x01k"), r#"Listed {"tags":{"k":""}}"#);
    }

    #[test]
    fn indexes_select_the_type() {
        for body in [b"\x04\0\0\x0a\0", b"\x04\0\x02\x0a\0"] {
            assert_eq!(decoded(body), r#"Tree {"children":[{"children":[]}]}"#);
        }
        for body in [b"".as_slice(), b"\x01", b"\x02\x08", b"\x04\0"] {
            assert_eq!(decoded(body), "its indexes name no message of the schema");
        }
    }

    #[test]
    fn a_schema_that_cannot_be_compiled_says_why() {
        let refusal = |text: &str| ProtobufSchema::new(text, &[]).err().unwrap();
        assert!(refusal(ORDERS).contains("Price"));
        assert!(refusal(&"message A { /* } */".repeat(100)).contains("levels"));
    }
}
