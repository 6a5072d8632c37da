//! The revision of the rules by which a definition is read (`docs/upgrading.md`).
//!
//! Correcting a wrong result changes the inputs of live models, and stored training sets would no longer verify. So a correction belongs to
//! a new revision, and a definition keeps its revision until it is upgraded.
//!
//! Invariant: only the table in this file says how revisions differ. [`Revision`] has no order, so other code asks for a named property. The
//! scripts of a certificate run without this program, so `added_sql.py` repeats the rows that they need.

use std::fmt;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

/// The comment at the end of a statement that gives its quotients 256 bits. An error names it if that could help.
pub const WIDE_QUOTIENTS: &str = "/*+ wide */";

/// The key in the metadata of the columns that are announced for a query. Each line of its value is a warning.
pub const QUERY_WARNINGS: &str = "lineate.warnings";

/// The key in the same metadata for the warning about a quotient that can have had a fraction up to the sixth revision. A check with it is
/// refused. Clients do not get this key.
pub const LOST_FRACTION: &str = "lineate.lost_fraction";

/// A revision of the rules by which views and services are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Revision(u32);

/// Defines a method for each property. It is true in the revision under which it is listed, and in all later ones.
macro_rules! properties {
    ($(since $first:ident { $($(#[$doc:meta])+ $property:ident,)+ })+) => {
        impl Revision {
            $($(
                $(#[$doc])+
                #[inline]
                pub const fn $property(self) -> bool {
                    self.0 >= Self::$first.0
                }
            )+)+
        }
    };
}

properties! {
    since SECOND {
        /// Whether SQL has the basic corrections: overflows fail, times are in UTC, and NaN equals NaN. Otherwise it has the values of
        /// the query engine alone.
        corrects_sql,
        /// Whether an event without a created time ranks by its corrected commit time in all reads. Otherwise it ranks lowest, except in
        /// windows.
        ranks_undated_events_by_commit,
        /// Whether `last_k` orders the events of one time by their ids and values, instead of by created time and arrival.
        breaks_ties_by_value,
        /// Whether a delay always counts in the `time_zone` of its view. Otherwise stored rows can have been counted in UTC.
        counts_delays_in_zone,
    }
    since THIRD {
        /// Whether a correlated subquery tells apart two columns of one name, and two keys such as `a + b` and `a - b`.
        tells_subquery_keys_apart,
    }
    since FOURTH {
        /// Whether a float stays one beside a decimal. The types of a query are then only final after planning.
        keeps_floats,
        /// Whether a constant keeps the digits that a `float64` does not hold, and `1_000` is 1000.
        keeps_digits,
        /// Whether `%` and casts are corrected for decimals of 256 bits, and an expression computes a large quotient with them.
        computes_with_256_bits,
        /// Whether `nvl2(x, a, b)` has the type of `a` and `b`, instead of that of `x`.
        types_nvl2_by_results,
        /// Whether a time can be compared with a constant that nanoseconds do not reach, such as `'9999-12-31'`.
        compares_far_times,
        /// Whether SQL has fields of JSON, differences of times, hashes and lambdas.
        has_added_sql,
    }
    since FIFTH {
        /// Whether the `epoch` of a year has 365.25 days, and the parts of an interval keep their fraction.
        corrects_interval_parts,
    }
    since SIXTH {
        /// Whether a number in a text, such as a field of JSON, is compared by its value.
        compares_text_as_numbers,
        /// Whether a pushed correction or deletion in a view with a delay counts from its commit, instead of from the delay.
        dates_late_changes,
        /// Whether a null created time ranks as the commit time in a view without an `identity`, too. Otherwise it ranks lowest.
        ranks_undated_rows_by_commit,
        /// Whether an event that is corrected to another second key only counts under that key, instead of under both.
        moves_corrected_events,
    }
    since SEVENTH {
        /// Whether arithmetic with written numbers is exact, lengths are signed, and local times follow their clocks.
        computes_exactly,
        /// Whether steps follow the days of the `time_zone` of their events, and weeks begin on Monday. Otherwise steps count from
        /// 1970-01-01 in UTC, which was a Thursday.
        steps_follow_calendar,
        /// Whether a delay such as `date + 1d` ends when the local day begins, even if the clocks change at midnight.
        ends_delays_with_local_days,
    }
    since EIGHTH {
        /// Whether a view with an event time always has a created time, and can become live. Its live rows have an empty created time, and
        /// so count from their commit. Otherwise a row counts from its own times, however late it comes.
        counts_live_rows_from_arrival,
        /// Whether a refresh of a live derived view reads all rows that have arrived, and counts from its commit. Otherwise it reads only
        /// those that were known at its time.
        refreshes_from_arrival,
        /// Whether a lookup of events gets the latest event that is not deleted. Otherwise a deletion of the latest one hides its key.
        skips_deleted_events,
        /// Whether rare forms have their right values, such as `regexp_instr` with a group and a later match, or the distance of vectors
        /// whose squares overflow. Otherwise they keep the mistakes of `DataFusion` 55.
        corrects_rare_forms,
    }
}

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
    /// The revision of new names and of rules at the levels 18 and 19.
    pub const SEVENTH: Self = Self(7);
    /// The revision of new names and of rules from level 20 on.
    pub const EIGHTH: Self = Self(8);
    /// The revision of ad hoc queries and checks. New names and rules get it once the store has its level.
    pub const LATEST: Self = Self::EIGHTH;
    /// How the checker of a certificate reads the expressions of later revisions: like the first, but with the added SQL. No definition
    /// has it.
    pub const CHECKER: Self = Self(0);
    /// The comment with which [`Self::for_checker`] begins an expression of the sixth revision or a later one.
    pub const SINCE_SIXTH: &'static str = "/* since revision 6 */ ";

    /// The text to compile with [`Self::CHECKER`] for an expression of this revision. The checker compares numbers in JSON as the
    /// definition does, so it needs to know both.
    pub fn for_checker(self, expression: &str) -> String {
        let comment = if self.compares_text_as_numbers() { Self::SINCE_SIXTH } else { "" };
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

    /// The revision that has the properties of both. It applies if a definition of one revision reads a view of the other.
    pub fn combined_with(self, other: Self) -> Self {
        Self(self.0.max(other.0))
    }

    /// The revisions that came after this one, in ascending order.
    pub fn successors(self) -> impl Iterator<Item = Self> {
        (self.0 + 1..=Self::LATEST.0).map(Self)
    }

    /// Whether it is encoded as an absent field.
    const fn is_first(self) -> bool {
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
