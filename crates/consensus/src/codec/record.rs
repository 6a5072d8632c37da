//! The record of a group, format `docs/formats/raft-group.md`: its members, and the times, the chain and the checkpoint
//! at the cut, up to which the log was truncated.

use bytes::{Bytes, BytesMut};
use lineate_storage::blob::BlobInfo;
use lineate_types::{Hash, TimestampUs};

use super::{members, reader::Reader};
use crate::{
    Result,
    core::{LogTimes, Members},
};

/// Version of the format.
const VERSION: u8 = 5;
/// Encodes that there is no checkpoint. Real ones are never empty.
const NO_CHECKPOINT: BlobInfo = BlobInfo { hash: Hash::from_bytes([0; 32]), bytes: 0 };

/// What must be stored besides the entries and the hard state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// The peers that have the log.
    pub(crate) members: Members,
    /// The times of the entries at or below the cut.
    pub(crate) times: LogTimes,
    /// The chain of the entries at or below the cut.
    pub(crate) chain: Hash,
    /// The state at or after the cut; `None` if the log was never truncated.
    pub(crate) checkpoint: Option<BlobInfo>,
}

/// Encodes a record.
pub(crate) fn encode(record: &Record) -> Bytes {
    let mut bytes = BytesMut::with_capacity(97 + 8 * record.members.all().len());
    bytes.extend_from_slice(&[VERSION]);
    for time in [record.times.commit, record.times.ceiling] {
        bytes.extend_from_slice(&time.0.to_le_bytes());
    }
    bytes.extend_from_slice(record.chain.as_bytes());
    let checkpoint = record.checkpoint.unwrap_or(NO_CHECKPOINT);
    bytes.extend_from_slice(&checkpoint.bytes.to_le_bytes());
    bytes.extend_from_slice(checkpoint.hash.as_bytes());
    members::encode(&record.members, &mut bytes);
    bytes.freeze()
}

/// Decodes a record.
///
/// # Errors
/// [`Error::Malformed`](crate::Error::Malformed) if the bytes are not a record of a known version.
pub(crate) fn decode(bytes: Bytes) -> Result<Record> {
    let mut reader = Reader::new("the record of a raft group", bytes);
    let version = reader.u8()?;
    if version != VERSION {
        return Err(reader.malformed(format!("format version {version}, this release knows {VERSION}")));
    }
    let [commit, ceiling] = [reader.i64()?, reader.i64()?].map(TimestampUs);
    let chain = Hash::from_bytes(reader.array()?);
    let checkpoint = BlobInfo { bytes: reader.u64()?, hash: Hash::from_bytes(reader.array()?) };
    if checkpoint.bytes == 0 && checkpoint != NO_CHECKPOINT {
        return Err(reader.malformed(format!("checkpoint {} of no bytes", checkpoint.hash)));
    }
    let members = members::decode(&mut reader)?;
    reader.end()?;
    let checkpoint = Some(checkpoint).filter(|checkpoint| *checkpoint != NO_CHECKPOINT);
    Ok(Record { members, times: LogTimes { commit, ceiling }, chain, checkpoint })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use proptest::prelude::*;

    use super::*;

    const CHAIN: Hash = Hash::from_bytes([9; 32]);

    #[test]
    fn the_bytes_of_a_record_are_these() {
        let times = LogTimes { commit: TimestampUs(1), ceiling: TimestampUs(-1) };
        let members = Members::new([1, 515], []);
        let founded = encode(&Record { members, times, chain: CHAIN, checkpoint: None });
        expect!["050100000000000000ffffffffffffffff090909090909090909090909090909090909090909090909090909090909090900000000000000000000000000000000000000000000000000000000000000000000000000000000020000000100000000000000030200000000000000000000"].assert_eq(&hex::encode(&founded));
        let checkpoint = Some(BlobInfo { hash: Hash::from_bytes([7; 32]), bytes: 258 });
        let members = Members::new([1, 515], [7]);
        let cut = encode(&Record { members, times, chain: CHAIN, checkpoint });
        expect!["050100000000000000ffffffffffffffff0909090909090909090909090909090909090909090909090909090909090909020100000000000007070707070707070707070707070707070707070707070707070707070707070200000001000000000000000302000000000000010000000700000000000000"].assert_eq(&hex::encode(&cut));
    }

    #[test]
    fn a_record_of_another_version_or_shape_is_refused() {
        let members = Members::new([3], []);
        let good = encode(&Record { members, times: LogTimes::EMPTY, chain: CHAIN, checkpoint: None });
        assert!(decode(good.clone()).is_ok());
        let changed = |change: &dyn Fn(&mut Vec<u8>)| {
            let mut bytes = good.to_vec();
            change(&mut bytes);
            decode(bytes.into())
        };
        assert!(changed(&|bytes| bytes[0] = 3).is_err(), "version");
        assert!(changed(&|bytes| bytes[57] = 1).is_err(), "a checkpoint of no bytes");
        assert!(changed(&|bytes| bytes.push(0)).is_err(), "too long");
        assert!(changed(&|bytes| bytes[89] = 2).is_err(), "fewer voters than counted");
        assert!(changed(&|bytes| bytes[92] = 0xff).is_err(), "a count beyond the bound");
        assert!(changed(&|bytes| bytes[93] = 0).is_err(), "voter zero");
        let learns_too = |bytes: &mut Vec<u8>| {
            let voter: Vec<u8> = bytes[93..101].to_vec();
            bytes[101] = 1;
            bytes.extend(voter);
        };
        assert!(changed(&learns_too).is_err(), "a voter that is also a learner");
        for length in 0..good.len() {
            assert!(decode(good.slice(..length)).is_err(), "cut to {length} bytes");
        }
    }

    proptest! {
        #[test]
        fn records_round_trip(
            voters in prop::collection::btree_set(1_u64..1_000, 1..8),
            learners in prop::collection::btree_set(1_000_u64.., 0..8),
            times in any::<[i64; 2]>(),
            chain in any::<[u8; 32]>(),
            checkpoint in any::<Option<([u8; 32], u64)>>(),
        ) {
            let [commit, ceiling] = times.map(TimestampUs);
            let checkpoint = checkpoint.map(|(hash, bytes)| {
                BlobInfo { hash: Hash::from_bytes(hash), bytes: bytes.max(1) }
            });
            let times = LogTimes { commit, ceiling };
            let members = Members::new(voters, learners);
            let record = Record { members, times, chain: Hash::from_bytes(chain), checkpoint };
            prop_assert_eq!(decode(encode(&record)).ok(), Some(record));
        }
    }
}
