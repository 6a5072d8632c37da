//! The erasure of sealed texts, and of rows.

use std::collections::BTreeSet;

use lineate_types::{Hash, Name};
use minicbor::{Decode, Encode};

use crate::Commitment;

/// Records that sealed texts were erased permanently. Their commitments remain in the records, so all ids and proofs
/// stay valid.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Erasure {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The record that contained the commitments. If a name was erased: the commitment to the agent.
    #[n(1)]
    pub about: Hash,
    /// The commitments to the erased texts. There can be none only if rows were erased, because the hashes of the
    /// record may have been erased with other rows before.
    #[n(2)]
    pub texts: BTreeSet<Commitment>,
    /// The principal who requested the erasure.
    #[n(3)]
    pub principal: Commitment,
    /// The order or the reason for the erasure.
    #[n(4)]
    pub order: Option<Commitment>,
    /// The number of rows that were erased from the load, sealed run or training set in `about`. `None` if only texts were
    /// erased.
    #[n(5)]
    pub rows: Option<u64>,
}
