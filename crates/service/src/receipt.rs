//! The receipt of a lookup: a copy of its keys and values, which the caller sends back with its predictions.
//!
//! So the log has exactly what the model got, whatever the caller's language does to numbers, and no node has to remember the lookup or
//! read it again. A receipt is not signed, since a caller that may log can also send any values without one.
//!
//! It is one frame of Zstandard with a size and a checksum, around a message of protobuf. Nodes of other releases read it, so fields are
//! only added.

use std::io;

use bytes::Bytes;
use lineate_node::RequestMemory;
use lineate_types::limits;
use prost::Message;
use uuid::Uuid;
use zstd::{bulk, zstd_safe};

use crate::{Error, Result};

/// The most bytes before compression. In Base64, the receipt still leaves room for the predictions in a request.
const MOST_BYTES: usize = limits::PUSH_BYTES / 2;
/// How often its content is in memory: encoded, compressed or converted, and in a message.
const COPIES: usize = 3;
/// The fastest usual level. The values of a shared key are repeated, and take next to no room.
const LEVEL: i32 = 1;

#[derive(Message)]
pub(crate) struct Receipt {
    /// Random, so that equal lookups lead to different predictions.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) nonce: Bytes,
    /// `project/name@vN`; empty if the lookup named a service.
    #[prost(string, tag = "2")]
    pub(crate) model: String,
    /// `project/name@vN`.
    #[prost(string, tag = "3")]
    pub(crate) service: String,
    #[prost(int64, tag = "4")]
    pub(crate) as_of_us: i64,
    #[prost(int64, optional, tag = "5")]
    pub(crate) at_us: Option<i64>,
    /// An Arrow stream with the entities as they were sent.
    #[prost(bytes = "bytes", tag = "6")]
    pub(crate) entities: Bytes,
    /// An Arrow stream with the features.
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) features: Bytes,
    /// The alias by which the lookup named the model, or nothing.
    #[prost(string, tag = "8")]
    pub(crate) alias: String,
    /// Whether new ids begin with the time of the lookup. The receipt decides, so that a retry after an upgrade gets the same ids.
    #[prost(bool, tag = "9")]
    pub(crate) has_ordered_ids: bool,
}

impl Receipt {
    /// An empty receipt with a new nonce.
    pub(crate) fn unique() -> Self {
        Self { nonce: Bytes::copy_from_slice(Uuid::new_v4().as_bytes()), ..Self::default() }
    }

    /// Its size before compression.
    pub(crate) fn bytes(&self) -> usize {
        self.encoded_len()
    }

    /// # Errors
    /// It is too large, or other requests have the memory.
    pub(crate) fn pack(&self, memory: &RequestMemory) -> Result<Bytes> {
        let bytes = self.bytes();
        if bytes > MOST_BYTES {
            return Err(Error::Invalid(format!(
                "the receipt would have {bytes} bytes of values, and may have {MOST_BYTES}; send fewer entities"
            )));
        }
        memory.try_reserve(COPIES * bytes)?;
        let compress = || -> io::Result<Vec<u8>> {
            let mut compressor = bulk::Compressor::new(LEVEL)?;
            compressor.include_checksum(true)?;
            compressor.compress(&self.encode_to_vec())
        };
        let failed =
            |cause| lineate_node::Error::Internal(format!("a receipt cannot be compressed: {cause}"));
        Ok(compress().map_err(failed)?.into())
    }

    /// Waits for the memory to unpack a receipt and convert its values.
    ///
    /// # Errors
    /// It is no receipt, or other requests keep the memory.
    pub(crate) async fn reserve(packed: &[u8], memory: &RequestMemory) -> Result<()> {
        Ok(memory.reserve(COPIES * unpacked_bytes(packed)?).await?)
    }

    /// # Errors
    /// It is no receipt.
    pub(crate) fn unpack(packed: &[u8]) -> Result<Self> {
        let encoded = bulk::decompress(packed, unpacked_bytes(packed)?).map_err(|_| damaged())?;
        Self::decode(Bytes::from(encoded)).map_err(|_| damaged())
    }
}

fn unpacked_bytes(packed: &[u8]) -> Result<usize> {
    let size = zstd_safe::get_frame_content_size(packed).ok().flatten();
    size.and_then(|size| usize::try_from(size).ok()).filter(|size| *size <= MOST_BYTES).ok_or_else(damaged)
}

pub(crate) fn damaged() -> Error {
    Error::Invalid(
        "the receipt is missing or damaged; ask the lookup for one, and send it back as it is".into(),
    )
}
