//! Changes of which files are in an object store (`docs/design/cluster.md#object-stores`).

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use lineate_types::Hash;
use minicbor::{Decode, Encode};

/// The name of an object, which is never used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct ObjectName {
    /// The term of the leader that uploaded it. The command that records it is proposed once, and only in this term.
    #[n(0)]
    pub term: u64,
    /// A big-endian number. Its first half is random and the same for a whole term. Its second half counts the objects of the term.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub id: [u8; 16],
}

impl ObjectName {
    /// The name of the first object of a term. Two copies of a store can have the same term, but not the same random number.
    pub fn first(term: u64, random: u64) -> Self {
        Self { term, id: (u128::from(random) << u64::BITS).to_be_bytes() }
    }

    /// The name of the next object of the same term.
    #[must_use]
    pub fn next(self) -> Self {
        Self { id: u128::from_be_bytes(self.id).wrapping_add(1).to_be_bytes(), ..self }
    }

    /// Whether this is `last`, or a name that its leader used before it.
    pub(crate) fn is_up_to(&self, last: &Self) -> bool {
        let random = (u128::from_be_bytes(last.id) >> u64::BITS) as u64;
        (Self::first(last.term, random)..=*last).contains(self)
    }
}

/// As in the object store.
impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:032x}", self.term, u128::from_be_bytes(self.id))
    }
}

/// A file that was uploaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct UploadedFile {
    /// The hash of the blob.
    #[n(0)]
    pub file: Hash,
    /// The size in bytes.
    #[n(1)]
    pub bytes: u64,
}

/// Objects that are about to be uploaded, were uploaded, are not needed any more, or were deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct ChangeObjects {
    /// New objects, with their files. If the store does not refer to a file, or if the file has an object, the new one is dropped.
    #[n(0)]
    pub uploaded: BTreeMap<ObjectName, UploadedFile>,
    /// Objects to drop, so that they are deleted. Those of files to which the store refers stay.
    #[n(1)]
    pub dropped: BTreeSet<ObjectName>,
    /// Dropped objects that were deleted.
    #[n(2)]
    pub deleted: BTreeSet<ObjectName>,
    /// The name under which the leader uploads next.
    #[n(3)]
    pub announced: Option<ObjectName>,
}
