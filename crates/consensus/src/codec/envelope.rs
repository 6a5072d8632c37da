//! The envelope of a log entry, format `docs/formats/entry.md`: payload, time, kind, version.
//!
//! The envelope is a trailer, so that a command in a buffer with [`TRAILER_BYTES`] of spare capacity becomes an entry
//! without a copy. Invariants:
//! - only the first entry of a leader's term is empty;
//! - every other entry has a trailer; an unknown version or kind is rejected.

use bytes::Bytes;
use lineate_types::TimestampUs;

use super::{members, reader::Reader};
use crate::{Error, Result, core::Members};

/// Version of the format.
const VERSION: u8 = 2;
/// Bytes after the payload.
const TRAILER_BYTES: usize = 10;

const COMMAND: u8 = 1;
const CEILING: u8 = 2;
const MEMBERS: u8 = 3;

/// A decoded entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Envelope {
    /// The first entry of a leader's term.
    Empty,
    /// A command and its commit time.
    Command {
        /// Strictly after every earlier time in the log.
        commit_time: TimestampUs,
        /// The bytes that were proposed.
        payload: Bytes,
    },
    /// The leader may use times up to `at` for commits and reads. The next leader starts above the last ceiling.
    Ceiling {
        /// The ceiling.
        at: TimestampUs,
    },
    /// From here on these peers get the log. Any majority of them overlaps with any majority of those before.
    Members(Members),
}

/// Prepares a command for the trailer. Copies its bytes only if they are shared, or if their buffer cannot grow in
/// place.
pub(crate) fn draft(command: Bytes) -> Vec<u8> {
    let length = command.len() + TRAILER_BYTES;
    if command.is_unique() {
        let mut bytes = Vec::from(command);
        bytes.reserve_exact(TRAILER_BYTES);
        return bytes;
    }
    let mut bytes = Vec::with_capacity(length);
    bytes.extend_from_slice(&command);
    bytes
}

/// Turns a draft into an entry.
pub(crate) fn stamp(draft: Vec<u8>, commit_time: TimestampUs) -> Bytes {
    seal(draft, COMMAND, commit_time)
}

/// Encodes a ceiling.
pub(crate) fn ceiling(at: TimestampUs) -> Bytes {
    seal(Vec::with_capacity(TRAILER_BYTES), CEILING, at)
}

/// Encodes a change of the members.
pub(crate) fn change_to(new: &Members) -> Bytes {
    let mut payload = Vec::new();
    members::encode(new, &mut payload);
    seal(payload, MEMBERS, TimestampUs(0))
}

/// Decodes an entry. The payload shares the bytes of the entry.
///
/// # Errors
/// [`Error::Malformed`] if the bytes are not an envelope of a known version and kind.
pub(crate) fn decode(data: &Bytes) -> Result<Envelope> {
    if data.is_empty() {
        return Ok(Envelope::Empty);
    }
    let malformed = |found: String| Error::Malformed { what: "an entry of the raft log", found };
    let Some((payload, trailer)) = data.split_last_chunk::<TRAILER_BYTES>() else {
        return Err(malformed(format!("{} bytes, the trailer alone has {TRAILER_BYTES}", data.len())));
    };
    let [time @ .., kind, version] = *trailer;
    if version != VERSION {
        return Err(malformed(format!("format version {version}, this release knows {VERSION}")));
    }
    let time = TimestampUs(i64::from_le_bytes(time));
    match kind {
        COMMAND => Ok(Envelope::Command { commit_time: time, payload: data.slice(..payload.len()) }),
        CEILING if payload.is_empty() => Ok(Envelope::Ceiling { at: time }),
        CEILING => Err(malformed(format!("a ceiling with a payload of {} bytes", payload.len()))),
        MEMBERS => {
            let mut reader = Reader::new("an entry of the raft log", data.slice(..payload.len()));
            let members = members::decode(&mut reader)?;
            reader.end()?;
            Ok(Envelope::Members(members))
        }
        _ => Err(malformed(format!("kind {kind}, this release knows {COMMAND}, {CEILING} and {MEMBERS}"))),
    }
}

fn seal(mut payload: Vec<u8>, kind: u8, time: TimestampUs) -> Bytes {
    payload.extend_from_slice(&time.0.to_le_bytes());
    payload.extend_from_slice(&[kind, VERSION]);
    payload.into()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use proptest::prelude::*;

    use super::*;

    fn command(payload: &[u8], commit_time: TimestampUs) -> Bytes {
        stamp(draft(Bytes::copy_from_slice(payload)), commit_time)
    }

    #[test]
    fn the_bytes_of_every_kind_are_these() {
        let time = TimestampUs(1_370_088_000_000_000);
        expect!["61626300108d7816de04000102"].assert_eq(&hex::encode(command(b"abc", time)));
        expect!["ffffffffffffffff0202"].assert_eq(&hex::encode(ceiling(TimestampUs(-1))));
        expect!["020000000100000000000000030200000000000001000000070000000000000000000000000000000302"]
            .assert_eq(&hex::encode(change_to(&Members::new([1, 515], [7]))));
    }

    #[test]
    fn what_is_not_an_envelope_is_refused() {
        for bytes in [
            &[2][..],
            &[0, 0, 0, 0, 0, 0, 0, 1, 2],
            &[0, 0, 0, 0, 0, 0, 0, 0, 1, 0],
            &[0, 0, 0, 0, 0, 0, 0, 0, 1, 1],
            &[0, 0, 0, 0, 0, 0, 0, 0, 1, 3],
            &[0, 0, 0, 0, 0, 0, 0, 0, 0, 2],
            &[0, 0, 0, 0, 0, 0, 0, 0, 3, 2],
            &[0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 2],
        ] {
            assert!(decode(&Bytes::copy_from_slice(bytes)).is_err(), "{bytes:?}");
        }
        assert_eq!(decode(&Bytes::new()).ok(), Some(Envelope::Empty));
    }

    #[test]
    fn a_command_with_room_behind_it_is_not_copied() {
        let mut own = Vec::with_capacity(3 + TRAILER_BYTES);
        own.extend_from_slice(b"abc");
        let place = own.as_ptr();
        let entry = stamp(draft(own.into()), TimestampUs(5));
        assert_eq!(entry.as_ptr(), place);
        let shared = entry.slice(..3);
        let copy = stamp(draft(shared), TimestampUs(5));
        assert_eq!(copy, entry);
        assert_ne!(copy.as_ptr(), place, "shared bytes are copied");
    }

    proptest! {
        #[test]
        fn envelopes_round_trip(time in any::<i64>(), payload in prop::collection::vec(any::<u8>(), 0..64)) {
            let time = TimestampUs(time);
            let expected = Envelope::Command { commit_time: time, payload: payload.clone().into() };
            prop_assert_eq!(decode(&command(&payload, time)).ok(), Some(expected));
            prop_assert_eq!(decode(&ceiling(time)).ok(), Some(Envelope::Ceiling { at: time }));
        }

        #[test]
        fn members_round_trip(peers in prop::collection::btree_map(1_u64.., any::<bool>(), 1..20)) {
            let with = |votes: bool| peers.iter().filter(move |peer| *peer.1 == votes).map(|peer| *peer.0);
            let members = Members::new(with(true), with(false));
            let decoded = decode(&change_to(&members)).ok();
            let expected = (!members.voters().is_empty()).then_some(Envelope::Members(members));
            prop_assert_eq!(decoded, expected);
        }

        #[test]
        fn any_bytes_decode_or_are_refused(bytes in prop::collection::vec(any::<u8>(), 0..32)) {
            let _ = decode(&Bytes::from(bytes));
        }
    }
}
