//! The Merkle tree over the entries of the ledger (RFC 9162, section 2.1), with SHA-256.
//!
//! External verifiers expect SHA-256. Ids of records and contents use BLAKE3. The hash of a *complete* subtree
//! (2^level aligned leaves) never changes, so it can be stored once. Roots and proofs of any size combine O(log n) such
//! hashes.
//!
//! [`Frontier`] appends with O(log n) memory and returns the completed nodes. [`Nodes`] abstracts where they are
//! stored. [`proof`] creates and verifies proofs. [`MerkleLog`] keeps all nodes in memory, and [`UpperNodes`] few of them.

mod frontier;
mod log;
mod log_tree;
mod node;
pub mod proof;
mod set_proof;

pub use frontier::Frontier;
pub use log::MerkleLog;
pub use log_tree::{Leaves, LogTree, UpperNodes};
pub use node::{NodeIndex, Nodes, TreeHash};
pub use proof::{ConsistencyProof, InclusionProof};
pub use set_proof::{SetProof, prove_set};
