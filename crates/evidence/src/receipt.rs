//! COSE receipts (RFC 9942): the root of a log, signed, together with a proof that an entry is under it.

use std::convert::Infallible;

use lineate_ledger::merkle::{InclusionProof, TreeHash};
use minicbor::{Encoder, data::Tag, encode};

use crate::note::Verifier;

/// The number of COSE_Sign1.
const SIGN1: Tag = Tag::new(18);

/// Labels of headers.
const ALGORITHM: u32 = 1;
const KEY: u32 = 4;
const CLAIMS: u32 = 15;
const DATA_STRUCTURE: u32 = 395;
const PROOFS: u32 = 396;

/// EdDSA.
const EDDSA: i8 = -8;
/// RFC 9162 with SHA-256.
const RFC9162_SHA256: u32 = 1;
const INCLUSION: i8 = -1;
/// Claims of RFC 8392.
const ISSUER: u32 = 1;
const SUBJECT: u32 = 2;

/// A receipt without its signature.
pub(crate) struct Draft {
    protected: Vec<u8>,
}

impl Draft {
    /// Of the log of a key, about a subject, such as the id of a record.
    pub(crate) fn new(verifier: &Verifier, subject: &str) -> Self {
        let protected = cbor(|e| {
            e.map(4)?.u32(ALGORITHM)?.i8(EDDSA)?.u32(KEY)?.bytes(&verifier.id())?;
            e.u32(CLAIMS)?.map(2)?.u32(ISSUER)?.str(verifier.name())?.u32(SUBJECT)?.str(subject)?;
            e.u32(DATA_STRUCTURE)?.u32(RFC9162_SHA256)?.ok()
        });
        Self { protected }
    }

    /// What is signed (RFC 9052, section 4.4). The root itself is not in the receipt: readers compute it from the entry and the proof.
    pub(crate) fn message(&self, root: &TreeHash) -> Vec<u8> {
        cbor(|e| {
            e.array(4)?.str("Signature1")?.bytes(&self.protected)?.bytes(&[])?.bytes(root.as_bytes())?.ok()
        })
    }

    /// The receipt for an entry.
    pub(crate) fn signed(&self, proof: &InclusionProof, signature: &[u8; 64]) -> Vec<u8> {
        let inclusion = cbor(|e| {
            e.array(3)?.u64(proof.size)?.u64(proof.index)?.array(proof.path.len() as u64)?;
            proof.path.iter().try_for_each(|hash| e.bytes(hash.as_bytes())?.ok())
        });
        cbor(|e| {
            e.tag(SIGN1)?.array(4)?.bytes(&self.protected)?;
            e.map(1)?.u32(PROOFS)?.map(1)?.i8(INCLUSION)?.array(1)?.bytes(&inclusion)?;
            e.null()?.bytes(signature)?.ok()
        })
    }
}

fn cbor(write: impl FnOnce(&mut Encoder<Vec<u8>>) -> Result<(), encode::Error<Infallible>>) -> Vec<u8> {
    let mut encoder = Encoder::new(Vec::new());
    write(&mut encoder).expect("invariant: a `Vec<u8>` takes every write");
    encoder.into_writer()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use lineate_ledger::MerkleLog;

    use super::*;

    #[test]
    fn a_receipt_has_the_form_of_the_rfc() {
        let mut log = MerkleLog::new();
        log.append(b"a");
        let proof = log.prove_inclusion(0, 1).expect("is there");
        let draft = Draft::new(&Verifier::new("log", [7; 32]), "b3:1");
        expect!["846a5369676e617475726531581aa40127044469de04d00fa201636c6f67026462333a3119018b01405820022a6979e6dab7aa5ae4c3e5e45f7e977112a7e63593820dbec1ec738a24f93c"].assert_eq(&hex::encode(draft.message(&log.root())));
        expect!["d284581aa40127044469de04d00fa201636c6f67026462333a3119018b01a119018ca120814483010080f6584009090909090909090909090909090909090909090909090909090909090909090909090909090909090909090909090909090909090909090909090909090909"].assert_eq(&hex::encode(draft.signed(&proof, &[9; 64])));
    }
}
