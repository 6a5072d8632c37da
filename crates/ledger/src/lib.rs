//! The lineage ledger: records, their log with proofs, and queries over their graph. This crate has no I/O.
//!
//! - [`record`]: the nodes of the lineage graph. A record is canonical CBOR, and its id is a BLAKE3 hash
//!   (`docs/formats/record.md`). It contains the ids of its inputs, so its id commits to its whole ancestry.
//! - [`sealed`], [`document`]: personal data, free text and hashes of data. Records only contain salted commitments to
//!   them.
//! - [`entry`], [`merkle`]: the log of all records as a Merkle tree (RFC 9162), with inclusion and consistency proofs
//!   (`docs/formats/ledger.md`).
//! - [`graph`]: an in-memory index over the log. It resolves names, walks in both directions as of any prefix of the
//!   log, and compares ancestries.
//! - [`index`]: compact sets, by which the graph and the state find hashes.
//! - [`render`]: walks as a text tree, JSON, DOT and PROV-JSON.
//!
//! Invariants:
//! - equal values have equal bytes, and bytes that are not in the canonical form are rejected;
//! - a record only refers to earlier records, so the graph has no dangling edges, and only edges that were learned later
//!   can form cycles;
//! - the result of a query depends only on the prefix of the log that it covers, and says if it is incomplete.
//!
//! Deliberately absent: disks, clocks, randomness (salts are arguments), signatures, Arrow, and the rows themselves.

pub mod canonical;
pub mod document;
pub mod entry;
mod error;
pub mod graph;
pub mod index;
pub mod merkle;
pub mod record;
pub mod render;
pub mod row_table;
pub mod sealed;

pub use entry::Entry;
pub use error::Error;
pub use graph::Graph;
pub use merkle::MerkleLog;
pub use record::Record;
pub use sealed::{Commitment, SealedText};

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;
