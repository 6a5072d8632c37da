//! Which nodes of a cluster hold which files (`docs/design/cluster.md#where-files-are`).
//!
//! Every node computes this by itself from the members. While they learn of a change at different times, they can
//! disagree. Nothing is lost by that: a node removes a file only if others confirm that they hold it.

use std::{cmp::Reverse, collections::BTreeMap};

use lineate_segment::segment::SegmentInfo;
use lineate_types::{BucketRange, BucketRanges, Hash, PeerId};

use crate::peers::Members;

/// The key of the first range of buckets. With this number, the ranges are spread evenly over nodes that are numbered from 1
/// without gaps: none of 4 to 7 nodes has more than its share, rounded up.
const FIRST_RANGE: u64 = 36_379_493;

/// Where a file belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// On the nodes of a range of buckets, with all other rows of these buckets.
    Range(BucketRange),
    /// On nodes that a hash selects. Files with the same hash are on the same nodes.
    Hash(Hash),
    /// On every node.
    Everywhere,
    /// In the object store, and on no node.
    Object,
}

/// A file that the state or the log names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlacedFile {
    pub place: Place,
    /// Its size; 0 if that is not known, since it is small.
    pub bytes: u64,
}

/// Files by their hash.
pub type PlacedFiles = BTreeMap<Hash, PlacedFile>;

/// The nodes among which files are distributed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    members: Vec<PeerId>,
    /// Those of them that vote. In a joint configuration, the old voters: a majority of them is enough for small files, because they all
    /// stay members.
    voters: Vec<PeerId>,
    copies: usize,
}

impl Place {
    /// The place of the two files of a segment. A sealed run spans all ranges and is placed by its hash, because dividing it by range
    /// would make 16 times as many files.
    pub(crate) fn of_segment(segment: &SegmentInfo) -> Self {
        segment.bucket_range().map_or(Self::Hash(segment.segment), Self::Range)
    }
}

impl Placement {
    /// Each file is held by `copies` of the members, or by all of them if there are fewer.
    pub(crate) fn of(members: &Members, copies: usize) -> Self {
        Self { members: members.all(), voters: members.voters.clone(), copies }
    }

    /// For nodes that all vote.
    pub fn new(voters: Vec<PeerId>, copies: usize) -> Self {
        Self { members: voters.clone(), voters, copies }
    }

    /// The nodes.
    pub fn members(&self) -> &[PeerId] {
        &self.members
    }

    /// How many nodes hold a file.
    pub(crate) fn copies_of(&self, place: Place) -> usize {
        match place {
            Place::Everywhere => self.members.len(),
            Place::Object => 0,
            Place::Range(_) | Place::Hash(_) => self.copies.min(self.members.len()),
        }
    }

    /// All nodes. The first [`Self::copies_of`] ones hold the file, and the others replace them in this order.
    ///
    /// This is rendezvous hashing. If a node is added, files only move to it. If one is removed, only its files move.
    /// Consistent hashing with bounded loads would spread the ranges as evenly, but also move files between nodes that stay.
    pub(crate) fn ranked(&self, place: Place) -> Vec<PeerId> {
        let key = key(place);
        let mut ranked = self.members.clone();
        ranked.sort_unstable_by_key(|member| Reverse(weight(key, *member)));
        ranked
    }

    /// The nodes to which a file is copied before a command names it, and those that replace them, in this order. If it belongs on every
    /// node, those without a vote copy it when they apply the command. So the command does not wait for them.
    pub(crate) fn first_holders(&self, place: Place) -> (Vec<PeerId>, Vec<PeerId>) {
        if place == Place::Everywhere {
            return (self.voters.clone(), Vec::new());
        }
        let mut holders = self.ranked(place);
        let others = holders.split_off(self.copies_of(place));
        (holders, others)
    }

    /// The nodes that hold a file.
    pub(crate) fn holders(&self, place: Place) -> Vec<PeerId> {
        let mut holders = self.ranked(place);
        holders.truncate(self.copies_of(place));
        holders
    }

    /// Whether a node holds a file.
    pub fn is_holder(&self, node: PeerId, place: Place) -> bool {
        let key = key(place);
        let before = self.members.iter().filter(|member| weight(key, **member) > weight(key, node)).count();
        self.members.contains(&node) && before < self.copies_of(place)
    }

    /// The ranges of buckets that a node holds. For a node that is not a member yet, those that it is to hold when it is one.
    pub fn ranges_of(&self, node: PeerId) -> BucketRanges {
        let others = self.members.iter().copied().filter(|member| member.node() != node.node());
        let with_it = Self { members: others.chain([node]).collect(), ..self.clone() };
        BucketRange::all().filter(|range| with_it.is_holder(node, Place::Range(*range))).collect()
    }
}

fn key(place: Place) -> u64 {
    match place {
        Place::Range(BucketRange(range)) => FIRST_RANGE + u64::from(range),
        Place::Hash(hash) => {
            let [a, b, c, d, e, f, g, h, ..] = *hash.as_bytes();
            u64::from_le_bytes([a, b, c, d, e, f, g, h])
        }
        Place::Everywhere | Place::Object => 0,
    }
}

/// A pseudorandom number for a key and a node. It depends on the number of the node, not on its disk, so a node whose disk is
/// replaced gets the same files again.
const fn weight(key: u64, node: PeerId) -> u64 {
    // The constants are those of SplitMix64.
    let mut mixed = key ^ (node.node() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use lineate_types::limits;
    use proptest::prelude::*;

    use super::*;

    fn nodes(numbers: impl IntoIterator<Item = u16>) -> Vec<PeerId> {
        numbers.into_iter().map(|node| PeerId::new(node, 7)).collect()
    }

    /// How many of the places the fullest node holds.
    fn most(placement: &Placement, places: &[Place]) -> usize {
        let held = |node: &PeerId| places.iter().filter(|place| placement.is_holder(*node, **place)).count();
        placement.members().iter().map(held).max().expect("a node")
    }

    #[test]
    fn ranges_are_spread_evenly_over_the_nodes_of_usual_clusters() {
        let ranges: Vec<Place> = BucketRange::all().map(Place::Range).collect();
        for (count, expected) in [(3, 16), (4, 12), (5, 10), (6, 8), (7, 7), (8, 7), (9, 7)] {
            assert_eq!(most(&Placement::new(nodes(1..=count), 3), &ranges), expected, "{count} nodes");
        }
    }

    #[test]
    fn a_node_knows_its_ranges_before_it_is_a_member() {
        let (before, after) = (Placement::new(nodes(1..=4), 3), Placement::new(nodes(1..=5), 3));
        let joining = PeerId::new(5, 7);
        assert_eq!(before.ranges_of(joining), after.ranges_of(joining));
        let held: u32 = after.members().iter().map(|node| after.ranges_of(*node).len()).sum();
        assert_eq!(held, 3 * u32::from(limits::BUCKET_RANGES));
        assert_eq!(Placement::new(nodes(1..=2), 3).ranges_of(PeerId::new(3, 7)), BucketRanges::ALL);
    }

    #[test]
    fn files_are_spread_evenly_over_the_nodes() {
        const FILES: u32 = 4_000;
        let files: Vec<Place> = (0..FILES).map(|file| Place::Hash(Hash::of(&file.to_le_bytes()))).collect();
        for count in 4..=9 {
            let share = FILES as usize * 3 / usize::from(count);
            let most = most(&Placement::new(nodes(1..=count), 3), &files);
            assert!(most < share * 11 / 10, "{most} of {share} files on one of {count} nodes");
        }
    }

    #[test]
    fn no_command_waits_until_nodes_without_a_vote_have_its_small_files() {
        let members = Members { voters: nodes(1..=3), learners: nodes(4..=9), ..Members::default() };
        let placement = Placement::of(&members, 3);
        assert_eq!(placement.first_holders(Place::Everywhere), (nodes(1..=3), vec![]));
        assert!((1..=9).all(|node| placement.is_holder(PeerId::new(node, 7), Place::Everywhere)));
        let files: Vec<Place> = (0..100_u32).map(|file| Place::Hash(Hash::of(&file.to_le_bytes()))).collect();
        let is_held_by =
            |node: PeerId| files.iter().any(|place| placement.first_holders(*place).0.contains(&node));
        assert!(placement.members().iter().copied().all(is_held_by), "large files are on all kinds of nodes");
    }

    fn place() -> impl Strategy<Value = Place> {
        let ranges: Vec<BucketRange> = BucketRange::all().collect();
        prop_oneof![
            prop::sample::select(ranges).prop_map(Place::Range),
            any::<u64>().prop_map(|file| Place::Hash(Hash::of(&file.to_le_bytes()))),
            Just(Place::Everywhere),
            Just(Place::Object),
        ]
    }

    proptest! {
        #[test]
        fn files_only_move_to_a_node_that_joins_and_from_one_that_leaves(
            numbers in prop::collection::btree_set(1_u16..100, 1..10),
            joining in 100_u16..200,
            copies in 1_usize..5,
            place in place(),
        ) {
            let before = Placement::new(nodes(numbers.iter().copied()), copies);
            let after = Placement::new(nodes(numbers.iter().copied().chain([joining])), copies);
            let [few, many] = [&before, &after].map(|placement| {
                let holders: BTreeSet<PeerId> = placement.holders(place).into_iter().collect();
                assert_eq!(holders.len(), placement.copies_of(place));
                let members = placement.members().iter().copied();
                let of_each: BTreeSet<PeerId> = members.filter(|node| placement.is_holder(*node, place)).collect();
                assert_eq!(of_each, holders);
                holders
            });
            let joined = PeerId::new(joining, 7);
            prop_assert!(many.difference(&few).all(|node| *node == joined));
            // The node that had to make room is the next one to hold the file.
            let others = after.ranked(place).into_iter().filter(|node| *node != joined);
            let first: BTreeSet<PeerId> = others.take(few.len()).collect();
            prop_assert_eq!(first, few);
            prop_assert!(!before.is_holder(joined, place));
        }

        #[test]
        fn a_node_with_another_disk_holds_the_same_files(node in 1_u16..9, disk in any::<u64>(), place in place()) {
            let before = Placement::new(nodes(1..9), 3);
            let mut members = nodes((1..9).filter(|other| *other != node));
            members.push(PeerId::new(node, disk));
            let after = Placement::new(members, 3);
            let was_holder = before.is_holder(PeerId::new(node, 7), place);
            prop_assert_eq!(after.is_holder(PeerId::new(node, disk), place), was_holder);
        }
    }
}
