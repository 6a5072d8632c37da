//! The records of view and service versions.

use std::collections::BTreeSet;

use lineate_types::{Hash, Name};
use minicbor::{Decode, Encode};

/// A version of a feature view. Its owner, tags and description are separate assertions.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct View {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The name, unique in the project.
    #[n(1)]
    pub name: Name,
    /// The version, from 1.
    #[n(2)]
    pub version: u32,
    /// The BLAKE3 of the canonical bytes of the definition.
    #[n(3)]
    pub definition_hash: Hash,
    /// The name of the entity.
    #[n(4)]
    pub entity: Name,
    /// The record of the previous version, if there is one.
    #[n(5)]
    pub previous: Option<Hash>,
    /// The records of the view versions that it is computed from, at least one. `None` if it is not computed.
    #[n(6)]
    pub inputs: Option<BTreeSet<Hash>>,
}

/// A version of a feature service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Service {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The name, unique in the project.
    #[n(1)]
    pub name: Name,
    /// The version, from 1.
    #[n(2)]
    pub version: u32,
    /// The BLAKE3 of the canonical bytes of the definition.
    #[n(3)]
    pub definition_hash: Hash,
    /// The records of the view versions with its features, at least one.
    #[n(4)]
    pub views: BTreeSet<Hash>,
}
