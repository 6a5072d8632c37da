//! Collections of inputs.

use std::collections::BTreeSet;

use lineate_types::{Hash, Name};
use minicbor::{Decode, Encode};

/// A list of loads and sealed runs that training sets share as inputs. It keeps the record of a training set small,
/// even if a stream has thousands of runs. It has no information besides its members. Each sealed run keeps a
/// record of its own, which says who wrote how many rows and can be proved by itself.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Collection {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The members, at least one: loads, sealed runs and smaller collections.
    #[n(1)]
    pub members: BTreeSet<Hash>,
}
