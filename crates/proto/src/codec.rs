//! The codec of the generated services. It estimates the memory of a request before it decodes one, because two bytes on the wire can
//! become a struct of hundreds.

use std::{
    collections::{BTreeMap, BTreeSet},
    marker::PhantomData,
    sync::LazyLock,
};

use prost::{
    Message, Name,
    bytes::Buf,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use prost_types::{DescriptorProto, FileDescriptorSet, field_descriptor_proto::Type};
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder},
};
use tonic_prost::ProstEncoder;

/// The memory that the structure of one decoded request may take.
const BUDGET_BYTES: usize = 128 * 1024 * 1024;
/// The estimates for one nested message, and for any other field.
const MESSAGE_BYTES: usize = 256;
const FIELD_BYTES: usize = 32;
/// A field takes at least two bytes, so a request of this size is within the budget.
const UNCOUNTED_BYTES: usize = 2 * BUDGET_BYTES / MESSAGE_BYTES;
/// Prost refuses deeper messages.
const DEPTH: usize = 100;

static SHAPES: LazyLock<Shapes> = LazyLock::new(Shapes::read);

/// Sends `Sent` and receives `Received`.
pub struct BoundedCodec<Sent, Received>(PhantomData<(Sent, Received)>);

impl<Sent, Received> Default for BoundedCodec<Sent, Received> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Sent: Message + 'static, Received: Name + Default + 'static> Codec for BoundedCodec<Sent, Received> {
    type Encode = Sent;
    type Decode = Received;
    type Encoder = ProstEncoder<Sent>;
    type Decoder = BoundedCodec<(), Received>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::default())
    }

    fn decoder(&mut self) -> Self::Decoder {
        BoundedCodec::default()
    }
}

impl<Received: Name + Default> Decoder for BoundedCodec<(), Received> {
    type Item = Received;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Received>, Status> {
        // The buffer of tonic is contiguous.
        check(Received::full_name, buffer.chunk()).map_err(Status::invalid_argument)?;
        // gRPC prescribes this status for messages that cannot be parsed.
        Received::decode(buffer).map(Some).map_err(|cause| Status::internal(cause.to_string()))
    }
}

/// Checks an encoded message. One that is not a request always passes.
///
/// # Errors
/// Decoding it would take too much memory.
pub fn check(full_name: impl FnOnce() -> String, bytes: &[u8]) -> Result<(), String> {
    if bytes.len() <= UNCOUNTED_BYTES {
        return Ok(());
    }
    let (name, mut estimate) = (format!(".{}", full_name()), 0);
    if SHAPES.requests.contains(&name) {
        SHAPES.add(&name, bytes, DEPTH, &mut estimate);
    }
    if estimate <= BUDGET_BYTES {
        return Ok(());
    }
    Err(format!(
        "the request has too many values; send at most {} nested messages or {} other values at a time",
        BUDGET_BYTES / MESSAGE_BYTES,
        BUDGET_BYTES / FIELD_BYTES
    ))
}

/// Messages by their full names, which begin with a dot.
#[derive(Default)]
struct Shapes {
    requests: BTreeSet<String>,
    /// For each message, the types of its fields that are messages, by their numbers.
    nested: BTreeMap<String, BTreeMap<u32, String>>,
}

impl Shapes {
    fn read() -> Self {
        let files = FileDescriptorSet::decode(crate::DESCRIPTORS)
            .expect("invariant: the build has compiled these descriptors");
        let mut shapes = Self::default();
        // They only arrive in pieces, so no method names them.
        let in_pieces = [
            crate::v1::PreviewRequest::full_name(),
            crate::v1::JoinPartRequest::full_name(),
            crate::v1::VerifyPartRequest::full_name(),
        ];
        shapes.requests.extend(in_pieces.map(|name| format!(".{name}")));
        for file in &files.file {
            let methods = file.service.iter().flat_map(|service| &service.method);
            shapes.requests.extend(methods.map(|method| method.input_type().to_owned()));
            shapes.insert(&format!(".{}", file.package()), &file.message_type);
        }
        shapes
    }

    fn insert(&mut self, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.insert(&name, &message.nested_type);
            let fields = message.field.iter().filter(|field| field.r#type() == Type::Message);
            self.nested.insert(
                name,
                fields.map(|field| (field.number().unsigned_abs(), field.type_name().to_owned())).collect(),
            );
        }
    }

    /// Adds the memory of a message to an estimate, until that exceeds the budget. Returns `None` where prost will refuse the message.
    fn add(&self, message: &str, mut bytes: &[u8], depth: usize, estimate: &mut usize) -> Option<()> {
        let fields = self.nested.get(message);
        while !bytes.is_empty() && *estimate <= BUDGET_BYTES {
            let (number, wire_type) = decode_key(&mut bytes).ok()?;
            match fields.and_then(|fields| fields.get(&number)) {
                Some(nested) if wire_type == WireType::LengthDelimited => {
                    *estimate += MESSAGE_BYTES;
                    let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                    self.add(nested, bytes.split_off(..length)?, depth.checked_sub(1)?, estimate)?;
                }
                _ => {
                    *estimate += FIELD_BYTES;
                    skip_field(wire_type, number, &mut bytes, DecodeContext::default()).ok()?;
                }
            }
        }
        Some(())
    }
}
