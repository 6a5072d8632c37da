//! Evidence for one record: the records that it was made from, with their texts and one proof for all of them
//! (`docs/formats/evidence.md`).

use std::convert::Infallible;

use lineate_ledger::{SealedText, merkle::TreeHash};
use lineate_types::Hash;
use minicbor::{Encoder, encode};

const VERSION: u8 = 1;
/// The version in which members of collections, and inputs of loads and training sets, may be missing.
const FOLDED_VERSION: u8 = 2;

/// A record with what it commits to.
#[derive(Debug, Clone)]
pub struct Item {
    /// The canonical bytes of its entry.
    pub entry: Vec<u8>,
    /// Its canonical bytes.
    pub record: Vec<u8>,
    /// Sealed texts to which it is the first one to commit, as far as they are kept.
    pub texts: Vec<SealedText>,
    /// The definition of a view or service, whose hash the record contains.
    pub definition: Option<Vec<u8>>,
}

/// Everything that is needed to check a record and its ancestors.
#[derive(Debug, Clone)]
pub struct Bundle {
    /// The id of the record that it is about.
    pub subject: Hash,
    /// The signed checkpoint.
    pub checkpoint: String,
    /// The records, in the order of the ledger.
    pub items: Vec<Item>,
    /// Proves that all of them are in the ledger.
    pub proof: Vec<TreeHash>,
}

impl Bundle {
    /// Encodes the bundle as canonical CBOR. Equal bundles have equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_as(VERSION)
    }

    /// Like [`Self::encode`], for a bundle that lacks members of collections.
    pub fn encode_folded(&self) -> Vec<u8> {
        self.encode_as(FOLDED_VERSION)
    }

    fn encode_as(&self, version: u8) -> Vec<u8> {
        let mut encoder = Encoder::new(Vec::new());
        self.write(version, &mut encoder).expect("invariant: a `Vec<u8>` takes every write");
        encoder.into_writer()
    }

    fn write(&self, version: u8, e: &mut Encoder<Vec<u8>>) -> Result<(), encode::Error<Infallible>> {
        e.map(5)?.u8(0)?.u8(version)?.u8(1)?.bytes(self.subject.as_bytes())?.u8(2)?.str(&self.checkpoint)?;
        e.u8(3)?.array(self.items.len() as u64)?;
        for Item { entry, record, texts, definition } in &self.items {
            e.array(4)?.bytes(entry)?.bytes(record)?.array(texts.len() as u64)?;
            for text in texts {
                e.array(2)?.bytes(text.salt())?.bytes(text.text())?;
            }
            e.array(definition.is_some().into())?;
            if let Some(definition) = definition {
                e.bytes(definition)?;
            }
        }
        e.u8(4)?.array(self.proof.len() as u64)?;
        self.proof.iter().try_for_each(|hash| e.bytes(hash.as_bytes())?.ok())
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn golden_bytes_of_evidence() {
        let text = SealedText::new([7; 32], "ada").expect("short");
        let item = Item { entry: vec![1], record: vec![2], texts: vec![text], definition: Some(vec![3]) };
        let plain = Item { entry: vec![4], record: vec![5], texts: Vec::new(), definition: None };
        let bundle = Bundle {
            subject: Hash::from_bytes([8; 32]),
            checkpoint: "log\n".to_owned(),
            items: vec![item, plain],
            proof: vec![TreeHash::from_bytes([9; 32])],
        };
        let hex = hex::encode(bundle.encode());
        assert_eq!(hex::encode(bundle.encode_folded()), hex.replacen("a50001", "a50002", 1));
        expect!["a50001015820080808080808080808080808080808080808080808080808080808080808080802646c6f670a038284410141028182582007070707070707070707070707070707070707070707070707070707070707074361646181410384410441058080048158200909090909090909090909090909090909090909090909090909090909090909"].assert_eq(&hex);
    }
}
