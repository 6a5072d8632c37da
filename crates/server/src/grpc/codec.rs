//! Encodes the replies of lookups faster than the codec of tonic. Clients decode the same messages.
//!
//! prost writes numbers byte by byte. In the buffer of tonic each byte is a function call, and in a `Vec` it is not. A reply has an event time
//! for each entity and view, so the views are encoded into a `Vec`, and appended. In protobuf, fields may come in any order.

use bytes::BufMut;
use lineate_proto::v1::{GetFeaturesReply, GetFeaturesRequest};
use prost::Message;
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// The codec of `GetFeatures` on the server.
pub(super) struct LookupCodec;

impl Codec for LookupCodec {
    type Encode = GetFeaturesReply;
    type Decode = GetFeaturesRequest;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for LookupCodec {
    type Item = GetFeaturesReply;
    type Error = Status;

    fn encode(&mut self, mut reply: GetFeaturesReply, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let views = take_views(&mut reply);
        buffer.reserve(reply.encoded_len() + views.len());
        reply.encode(buffer).map_err(|cause| Status::internal(cause.to_string()))?;
        buffer.put_slice(&views);
        Ok(())
    }
}

impl Decoder for LookupCodec {
    type Item = GetFeaturesRequest;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<GetFeaturesRequest>, Status> {
        // gRPC prescribes this status for messages that cannot be parsed.
        GetFeaturesRequest::decode(buffer).map(Some).map_err(|cause| Status::internal(cause.to_string()))
    }
}

/// Removes the views from a reply, and returns them encoded.
fn take_views(reply: &mut GetFeaturesReply) -> Vec<u8> {
    let views = std::mem::take(&mut reply.views);
    GetFeaturesReply { views, ..GetFeaturesReply::default() }.encode_to_vec()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use lineate_proto::v1::get_features_reply::ViewAnswer;

    use super::*;

    #[test]
    fn a_reply_with_its_views_at_the_end_is_the_same_message() {
        let view = |alias: &str| ViewAnswer {
            alias: alias.to_owned(),
            view: "weather@v1".to_owned(),
            columns: vec![0, 2],
            event_times_us: vec![1_700_000_000_000_000, 0, -1],
        };
        let whole = GetFeaturesReply {
            service: "delays@v1".to_owned(),
            features: Bytes::from_static(b"features"),
            views: vec![view("origin"), view("destination")],
            entities: 3,
            schema_id: 7,
            ..GetFeaturesReply::default()
        };
        let mut rest = whole.clone();
        let views = take_views(&mut rest);
        let sent = [rest.encode_to_vec(), views].concat();
        assert_eq!(sent.len(), whole.encoded_len());
        assert_eq!(GetFeaturesReply::decode(sent.as_slice()).expect("decodes"), whole);
    }
}
