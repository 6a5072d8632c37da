//! The revision of the rules by which a definition is read (`docs/upgrading.md`).
//!
//! Correcting a wrong result changes the inputs of live models, and stored training sets would no longer verify. So a correction belongs to
//! a new revision, and a definition keeps its revision until it is upgraded.

use std::fmt;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

/// The comment at the end of a statement that gives its quotients 256 bits. An error names it if that could help.
pub const WIDE_QUOTIENTS: &str = "/*+ wide */";

/// The key in the metadata of the columns that are announced for a query. Each line of its value is a warning.
pub const QUERY_WARNINGS: &str = "lineate.warnings";

/// The warning about a quotient that can have had a fraction up to the sixth revision. A check with it is refused.
pub const DIVIDED_LENGTH: &str = "a length or a position in a list is divided as an integer here, so `/` drops the fraction; write `CAST(a AS DOUBLE) / b` to keep it, or cast the length to `BIGINT` to drop it";

/// A revision of the rules by which views and services are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(u32);

impl Revision {
    /// The revision of definitions that were made below level 7. It is encoded as an absent field.
    pub const FIRST: Self = Self(1);
    /// The revision of new names and of rules at level 7.
    pub const SECOND: Self = Self(2);
    /// The revision of new names and of rules at level 8.
    pub const THIRD: Self = Self(3);
    /// The revision of new names and of rules at the levels 9 to 11.
    pub const FOURTH: Self = Self(4);
    /// The revision of new names and of rules at the levels 12 and 13.
    pub const FIFTH: Self = Self(5);
    /// The revision of new names and of rules at the levels 14 to 17.
    pub const SIXTH: Self = Self(6);
    /// The revision of new names and of rules from level 18 on.
    pub const SEVENTH: Self = Self(7);
    /// The revision of ad hoc queries and checks. New names and rules get it once the store has its level.
    pub const LATEST: Self = Self::SEVENTH;
    /// How the checker of a certificate reads the expressions of later revisions: like the first, but with the added SQL. No definition
    /// has it.
    pub const CHECKER: Self = Self(0);
    /// The comment with which [`Self::for_checker`] begins an expression of the sixth revision or a later one.
    pub const SINCE_SIXTH: &'static str = "/* since revision 6 */ ";

    /// The text to compile with [`Self::CHECKER`] for an expression of this revision. The checker compares numbers in JSON as the
    /// definition does, so it needs to know both.
    pub fn for_checker(self, expression: &str) -> String {
        let comment = if self >= Self::SIXTH { Self::SINCE_SIXTH } else { "" };
        format!("{comment}{expression}")
    }

    /// The revision with this number. `None` if this release does not know it.
    pub fn new(number: u32) -> Option<Self> {
        (Self::FIRST.0..=Self::LATEST.0).contains(&number).then_some(Self(number))
    }

    /// Its number, from 1.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// Whether it lacks all corrections, as [`Self::FIRST`] does.
    #[inline]
    pub const fn is_first(self) -> bool {
        self.0 <= Self::FIRST.0
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<C> Encode<C> for Revision {
    fn encode<W: encode::Write>(
        &self,
        to: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        (!self.is_first()).then_some(self.0).encode(to, context)
    }

    fn is_nil(&self) -> bool {
        self.is_first()
    }
}

impl<'b, C> Decode<'b, C> for Revision {
    fn decode(from: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        let Some(number) = Option::<u32>::decode(from, context)? else { return Ok(Self::FIRST) };
        Self::new(number)
            .ok_or_else(|| decode::Error::message(format!("revision {number} needs a later release")))
    }

    fn nil() -> Option<Self> {
        Some(Self::FIRST)
    }
}
