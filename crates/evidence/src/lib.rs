//! Evidence for people who do not trust this system: heads of the ledger that are signed, and proofs, in forms that the tools of others
//! read (`docs/formats/evidence.md`).
//!
//! - [`Checkpoint`] is the signed form of a head: a [`note`] with Ed25519 signatures (C2SP tlog-checkpoint);
//! - a [`Signer`] makes them, with [`SigningKeys`] in files or behind a program, and [`LastSigned`] outside of the store;
//! - [`proof_text`] and [`tile`] are proofs for third-party tools;
//! - a [`Bundle`] has a record with everything it was made from, and [`archive`] makes a file of it that opens offline.
//!
//! Invariants:
//! - two checkpoints of one log that were signed with the same directory of keys never contradict each other, even if the store is
//!   replaced by an older copy in between;
//! - a private key never leaves this crate, except in the file that it is made in.
//!
//! Deliberately absent: the store. The caller says what the ledger is.

pub mod archive;
mod bundle;
pub mod certificate;
mod checkpoint;
mod error;
mod keys;
mod last_signed;
pub mod note;
pub mod proof_text;
mod receipt;
mod signer;
pub mod tile;

pub use bundle::{Bundle, Item};
pub use checkpoint::Checkpoint;
pub use error::{Error, Result};
pub use keys::{SigningKeys, create_key};
pub use last_signed::LastSigned;
pub use signer::{SignedCheckpoint, Signer, SigningOptions};
