//! Finds the id of the schema that a registry's serializer puts before a key or a value.

use std::fmt;

use lineate_types::KeyValue;

/// How a registry finds a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SchemaId {
    /// It follows a zero.
    Number(u32),
    /// It follows a one.
    Guid([u8; 16]),
}

impl SchemaId {
    /// The error of a message that is not what this schema describes.
    pub(super) fn misfit(self, why: &str) -> String {
        format!("the message does not fit schema {self}: {why}")
    }

    /// The error of all messages with this schema.
    pub(super) fn unusable(self, why: &str) -> String {
        format!("schema {self} cannot be used: {why}")
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Guid(guid) => write!(f, "{}", KeyValue::Uuid(*guid)),
        }
    }
}

/// The id of the schema, and the bytes after it.
pub(super) fn unframe(framed: &[u8]) -> Option<(SchemaId, &[u8])> {
    match framed.split_first()? {
        (0, rest) => {
            let (number, body) = rest.split_first_chunk::<4>()?;
            // Ids are signed. A registry would answer a negative one like a wrong URL, and so the message would block its source.
            let number = u32::try_from(i32::from_be_bytes(*number)).ok()?;
            Some((SchemaId::Number(number), body))
        }
        (1, rest) => rest.split_first_chunk::<16>().map(|(guid, body)| (SchemaId::Guid(*guid), body)),
        _ => None,
    }
}

/// Takes a count or an index in zigzag encoding from the start of some bytes. `None` if it is negative or incomplete.
pub(super) fn take_index(rest: &mut &[u8]) -> Option<usize> {
    let bits = prost::encoding::decode_varint(rest).ok().filter(|bits| bits & 1 == 0)?;
    usize::try_from(bits >> 1).ok()
}
