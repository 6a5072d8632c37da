//! The encodings of consensus: envelopes of entries, the record of a group, and messages between peers.
//!
//! These codecs are written by hand, so that every length is checked against its limit before memory is allocated, and
//! unknown data is rejected.

pub(crate) mod envelope;
#[cfg(test)]
mod fuzz;
mod members;
pub(crate) mod message;
mod reader;
pub(crate) mod record;
