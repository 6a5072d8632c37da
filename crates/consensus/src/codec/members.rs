//! The members of a group, as entries and records contain them at their end: the voters, then the learners, each list after its length.
//! If a change of the voters is not finished, its stage and its peers follow.

use bytes::BufMut;

use super::reader::Reader;
use crate::{
    Result,
    core::{Change, Members},
};

const PLANNED: u8 = 1;
const JOINT: u8 = 2;

/// Appends members to some bytes.
pub(super) fn encode(members: &Members, bytes: &mut impl BufMut) {
    write_peers(members.voters(), bytes);
    write_peers(members.learners(), bytes);
    let (stage, peers) = match members.change() {
        None => return,
        Some(Change::Planned(peers)) => (PLANNED, peers),
        Some(Change::Joint(peers)) => (JOINT, peers),
    };
    bytes.put_u8(stage);
    write_peers(peers, bytes);
}

/// Reads members.
///
/// # Errors
/// [`Error::Malformed`](crate::Error::Malformed) if there are too many, none that votes, or one twice, or if their change is invalid.
pub(super) fn decode(reader: &mut Reader) -> Result<Members> {
    let voters = read_peers(reader, "voters", Members::VOTERS_MAX)?;
    let learners = read_peers(reader, "learners", Members::LEARNERS_MAX)?;
    if voters.is_empty() || learners.iter().any(|learner| voters.contains(learner)) {
        return Err(reader.malformed(format!(
            "voters {voters:?} and learners {learners:?}, but one must vote, and each is either of them"
        )));
    }
    let members = Members::new(voters, learners);
    if reader.is_at_end() {
        return Ok(members);
    }
    let change = read_change(reader, &members)?;
    Ok(members.during(change))
}

fn read_change(reader: &mut Reader, members: &Members) -> Result<Change> {
    let stage = reader.u8()?;
    let peers = read_peers(reader, "voters of a change", Members::VOTERS_MAX)?;
    let are_members = peers.iter().all(|peer| members.contains(*peer));
    if peers.is_empty() || !are_members || peers == members.voters().to_vec() {
        return Err(reader
            .malformed(format!("a change with {peers:?}, which must be other voters among the members")));
    }
    match stage {
        PLANNED => Ok(Change::Planned(peers)),
        JOINT => Ok(Change::Joint(peers)),
        _ => Err(reader.malformed(format!("stage {stage}, this release knows {PLANNED} and {JOINT}"))),
    }
}

fn write_peers(peers: &[u64], bytes: &mut impl BufMut) {
    let count = u32::try_from(peers.len()).expect("invariant: `Members::fits` was checked");
    bytes.put_u32_le(count);
    peers.iter().for_each(|peer| bytes.put_u64_le(*peer));
}

fn read_peers(reader: &mut Reader, what: &str, most: usize) -> Result<Vec<u64>> {
    let count = reader.count(what, most)?;
    let peers = (0..count).map(|_| reader.u64()).collect::<Result<Vec<_>>>()?;
    if peers.first() == Some(&0) || !peers.is_sorted_by(|one, next| one < next) {
        return Err(reader.malformed(format!("{what} {peers:?}, which must be above zero and ascend")));
    }
    Ok(peers)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn encoded(change: Change) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(&Members::new([1], [7]).during(change), &mut bytes);
        bytes
    }

    fn decoded(bytes: Vec<u8>) -> Option<Members> {
        decode(&mut Reader::new("members", bytes.into())).ok()
    }

    #[test]
    fn the_bytes_of_a_change_are_these() {
        expect!["01000000010000000000000001000000070000000000000001010000000700000000000000"]
            .assert_eq(&hex::encode(encoded(Change::Planned(vec![7]))));
        expect!["01000000010000000000000001000000070000000000000002010000000700000000000000"]
            .assert_eq(&hex::encode(encoded(Change::Joint(vec![7]))));
        for stage in [Change::Planned, Change::Joint] {
            let members = Members::new([1], [7]).during(stage(vec![1, 7]));
            assert_eq!(decoded(encoded(stage(vec![1, 7]))), Some(members));
        }
    }

    #[test]
    fn a_change_has_a_known_stage_and_other_voters_among_the_members() {
        for peers in [vec![], vec![1], vec![1, 8], vec![7, 1]] {
            assert_eq!(decoded(encoded(Change::Joint(peers.clone()))), None, "{peers:?}");
        }
        let mut unknown = encoded(Change::Joint(vec![7]));
        unknown[24] = 3;
        assert_eq!(decoded(unknown), None);
    }
}
