//! Stands in for the reader of Kafka on systems for which librdkafka is not built.

use std::convert::Infallible;

use bytes::Bytes;
use lineate_sources::reader::{Decoded, Failure, Gap, Request, Sink};

const UNSUPPORTED: &str = "the program for this system cannot read Kafka; run the server on Linux or macOS";

pub(crate) fn read(_: &Request, _: &mut Sink) -> Result<Infallible, Failure> {
    Err(Failure::Outage(UNSUPPORTED.into()))
}

pub(crate) fn decode(_: &Request, _: &[Bytes]) -> Decoded {
    Err(Failure::Outage(UNSUPPORTED.into()))
}

pub(crate) fn decode_keys(_: &Request, _: &[Bytes]) -> Decoded {
    Err(Failure::Outage(UNSUPPORTED.into()))
}

pub(crate) fn skip_gap(_: &Request) -> Result<Option<Gap>, Failure> {
    Err(Failure::Outage(UNSUPPORTED.into()))
}
