//! Assertions about existing records.

use std::collections::BTreeSet;

use lineate_types::{Hash, Name};
use minicbor::{Decode, Encode};

use super::Foreign;
use crate::Commitment;

/// An assertion about a record, such as its owner, a tag, a description or an approval.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Assertion {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The record that it describes.
    #[n(1)]
    pub about: Hash,
    /// The property: `owner`, `tag`, `description`, `approval` or another name.
    #[n(2)]
    pub predicate: Name,
    /// The value; `None` withdraws the assertion in `replaces`.
    #[n(3)]
    pub value: Option<Commitment>,
    /// The earlier assertion that this one replaces.
    #[n(4)]
    pub replaces: Option<Hash>,
    /// The principal who made the assertion.
    #[n(5)]
    pub principal: Commitment,
    /// Metadata of another system, if the assertion was imported.
    #[n(6)]
    pub foreign: Option<Foreign>,
    /// Only in an approval for an alias, and in the change of a monitor whose gate has approvers. Since level 12.
    #[n(7)]
    pub review: Option<Review>,
}

/// An alias of a model, and approvers of its gate.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Review {
    /// The alias.
    #[n(0)]
    pub alias: Name,
    /// The agents of callers and groups. A change of a monitor has all approvers; an approval has those that its principal was or
    /// belonged to, which can be none.
    #[n(1)]
    pub approvers: BTreeSet<Commitment>,
}

impl Assertion {
    /// The predicate of an approval.
    pub const APPROVAL: &str = "approval";
    /// The predicate of an assertion that the version of a record was removed, or the alias of a promotion.
    pub const REMOVAL: &str = "removal";
    /// The predicate of an assertion that the rows of a training set were removed. The version stays.
    pub const ROW_REMOVAL: &str = "row_removal";
    /// The predicate of an assertion that an entity of the project was removed. The value names it.
    pub const ENTITY_REMOVAL: &str = "entity_removal";
    /// The predicate of a request to erase rows of the project before a deadline. The value is the order.
    pub const ERASURE_REQUEST: &str = "erasure_request";
    /// The predicate of an order to erase keys of the project for good. The value is the order.
    pub const EXCLUSION: &str = "exclusion";
    /// The predicate of an order to admit such keys again. The value is the order.
    pub const ADMISSION: &str = "admission";
    /// The predicate of an assertion that a service version was retired.
    pub const RETIREMENT: &str = "retirement";
    /// The predicate of an assertion that rules, a check or a monitor of the project changed. The value describes them.
    pub const WATCH: &str = "watch";
    /// The predicate of an assertion that the source of a view went on after a gap. The value says what was lost or read again.
    pub const SOURCE_GAP: &str = "source_gap";
    /// The predicate of an assertion that a model version got an alias through a gate. The value is the report.
    pub const GATE: &str = "gate";
    /// The predicate of an assertion that the explanation of a prediction of a model version was exported. The value is its salted hash.
    pub const EXPLANATION: &str = "explanation";
    /// The predicate of the hash of the rows that an erasure has left of a load or seal. They matched the hash before it.
    pub const REMAINING_ROWS: &str = "remaining_rows";
    /// The predicate of such a hash that an operator has recorded, because there was none to compare the rows with.
    pub const UNVERIFIED_ROWS: &str = "unverified_rows";
    /// The predicate of an assertion that the rows of a load or seal did not match their hash, when an erasure was about to replace it.
    pub const CHANGED_ROWS: &str = "changed_rows";

    /// The alias, if this is an approval for one.
    pub fn approved_alias(&self) -> Option<&Name> {
        self.review.as_ref().filter(|_| self.predicate.as_str() == Self::APPROVAL).map(|review| &review.alias)
    }

    /// Whether its value is the hash of the rows that are left of a load or seal.
    pub fn is_hash_of_rows(&self) -> bool {
        [Self::REMAINING_ROWS, Self::UNVERIFIED_ROWS].contains(&self.predicate.as_str())
    }
}
