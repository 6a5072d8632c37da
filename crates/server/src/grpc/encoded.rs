//! The codec of methods whose replies are encoded before they reach tonic.
//!
//! The layout of an acknowledgement depends on its session.

use std::marker::PhantomData;

use bytes::BufMut;
use lineate_proto::codec::BoundedCodec;
use prost::Name;
use tonic::{
    Status,
    codec::{Codec, EncodeBuf, Encoder},
};

/// Decodes requests of one type, and sends replies as they are.
pub(super) struct EncodedReplies<Request>(PhantomData<Request>);

impl<Request> EncodedReplies<Request> {
    pub(super) fn new() -> Self {
        Self(PhantomData)
    }
}

impl<Request: Name + Default + 'static> Codec for EncodedReplies<Request> {
    type Encode = Vec<u8>;
    type Decode = Request;
    type Encoder = Self;
    type Decoder = BoundedCodec<(), Request>;

    fn encoder(&mut self) -> Self {
        Self::new()
    }

    fn decoder(&mut self) -> Self::Decoder {
        BoundedCodec::default()
    }
}

impl<Request> Encoder for EncodedReplies<Request> {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, reply: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&reply);
        Ok(())
    }
}
