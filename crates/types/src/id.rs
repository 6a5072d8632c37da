//! Numbers that identify: Raft groups, buckets and their ranges, views and their histories.

use std::{fmt, ops::Range};

use minicbor::{Decode, Encode};

use crate::limits;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
        #[cbor(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

id!(
    /// A Raft group. A store has only one; the formats keep the number in case a store ever needs several logs.
    GroupId(u32)
);
id!(
    /// One of the [`limits::BUCKET_RANGES`] equal ranges of buckets that large files and long joins are split into.
    BucketRange(u16)
);
id!(
    /// A bucket of the entity-key space, `0..limits::BUCKETS`.
    Bucket(u16)
);
id!(
    /// One version of one feature view, unique in the store.
    ViewId(u32)
);
id!(
    /// The rows of a view. Versions share one history if they only differ in the TTL and in added or renamed features.
    HistoryId(u32)
);

impl GroupId {
    /// The group of a store.
    pub const STORE: Self = Self(0);
}

/// Buckets of one range.
const RANGE_BUCKETS: u16 = limits::BUCKETS / limits::BUCKET_RANGES;

/// A set of ranges of buckets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BucketRanges(u16);

const _: () = assert!(limits::BUCKET_RANGES as u32 == u16::BITS, "a set has one bit for each range");

impl BucketRange {
    /// All ranges, ascending.
    pub fn all() -> impl ExactSizeIterator<Item = Self> {
        (0..limits::BUCKET_RANGES).map(Self)
    }

    /// Its buckets, the end exclusive.
    pub const fn buckets(self) -> Range<u16> {
        self.0 * RANGE_BUCKETS..(self.0 + 1) * RANGE_BUCKETS
    }
}

impl BucketRanges {
    /// No range.
    pub const NONE: Self = Self(0);
    /// All ranges.
    pub const ALL: Self = Self(u16::MAX);

    /// Whether a range is in the set.
    pub fn contains(self, range: BucketRange) -> bool {
        !self.common(Self::of(range)).is_empty()
    }

    /// Whether the range of a key is in the set, given the canonical bytes of the key. Hashes them only if the set has some ranges and
    /// lacks others.
    pub fn has_key(self, key: &[u8]) -> bool {
        match self {
            Self::NONE => false,
            Self::ALL => true,
            _ => self.contains(Bucket::of_key(key).range()),
        }
    }

    /// Whether there is no range.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The number of ranges.
    pub const fn len(self) -> u32 {
        self.0.count_ones()
    }

    /// The ranges of both sets together.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The ranges that are in both sets.
    #[must_use]
    pub const fn common(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The ranges that are not in the other set.
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// The buckets of all ranges, ascending, the ends exclusive. Neighbouring ranges are joined.
    pub fn buckets(self) -> Vec<Range<u16>> {
        let mut parts: Vec<Range<u16>> = Vec::new();
        for buckets in BucketRange::all().filter(|range| self.contains(*range)).map(BucketRange::buckets) {
            match parts.last_mut() {
                Some(last) if last.end == buckets.start => last.end = buckets.end,
                _ => parts.push(buckets),
            }
        }
        parts
    }

    fn of(range: BucketRange) -> Self {
        Self(1_u16.checked_shl(range.0.into()).unwrap_or(0))
    }
}

impl FromIterator<BucketRange> for BucketRanges {
    fn from_iter<Ranges: IntoIterator<Item = BucketRange>>(ranges: Ranges) -> Self {
        ranges.into_iter().map(Self::of).fold(Self::NONE, Self::with)
    }
}

impl Bucket {
    /// The range that contains it.
    #[inline]
    pub const fn range(self) -> BucketRange {
        BucketRange(self.0 / RANGE_BUCKETS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_contiguous_and_hold_every_bucket_once() {
        let buckets: Vec<u16> = BucketRange::all().flat_map(BucketRange::buckets).collect();
        assert!(buckets.iter().copied().eq(0..limits::BUCKETS));
        for range in BucketRange::all() {
            assert!(range.buckets().all(|bucket| Bucket(bucket).range() == range));
        }
    }

    #[test]
    fn a_set_has_the_buckets_of_its_ranges() {
        let some: BucketRanges = [0, 1, 5].map(BucketRange).into_iter().collect();
        assert_eq!((some.len(), some.buckets()), (3, vec![0..128, 320..384]));
        assert_eq!(BucketRanges::ALL.buckets().first(), Some(&(0..limits::BUCKETS)));
        assert_eq!(BucketRange::all().collect::<BucketRanges>(), BucketRanges::ALL);
        let others = BucketRanges::ALL.without(some);
        assert_eq!((others.common(some), others.with(some)), (BucketRanges::NONE, BucketRanges::ALL));
        for key in 0..100_u8 {
            let range = Bucket::of_key(&[key]).range();
            assert_eq!(some.has_key(&[key]), [0, 1, 5].contains(&range.0));
            assert!(BucketRanges::ALL.has_key(&[key]) && !BucketRanges::NONE.has_key(&[key]));
        }
    }
}
