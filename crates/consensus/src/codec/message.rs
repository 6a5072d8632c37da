//! Messages between peers, format `docs/formats/raft-message.md`.
//!
//! raft-rs encodes its messages with protobuf 2, whose decoder is unsafe for network input (RUSTSEC-2024-0437). So this
//! module has its own codec for raft-rs's structures. Invariants:
//! - a decoded message is one that raft-rs could have sent: its entries follow its index, terms do not decrease,
//!   numbers cannot overflow, and every entry has a valid envelope;
//! - messages that peers must not send are rejected: proposals (only the leader proposes), and raft-rs's local messages;
//! - encoding fails if the format cannot represent a field; fields are never dropped silently.
//!
//! A snapshot carries no state: it names the checkpoint, a blob that the recipient copies first. Two types of raft-rs for
//! forwarded reads carry questions and answers of our own ([`ReadMessage`](crate::core::ReadMessage)).

use bytes::{Bytes, BytesMut};
use lineate_storage::log::Cut;
use lineate_types::{GroupId, limits};
use raft::eraftpb::{Entry, EntryType, Message, MessageType, Snapshot};

use super::{
    envelope,
    reader::Reader,
    record::{self, Record},
};
use crate::{Error, Result};

/// Version of the format.
const VERSION: u8 = 1;
/// Terms and indexes stay below this, so that no sum of them overflows.
const NUMBER_LIMIT: u64 = 1 << 62;
/// Bytes of a context, which belongs to a read or a leadership transfer.
const CONTEXT_BYTES: usize = 64;
/// Bytes of the metadata of a snapshot, which names members and a checkpoint.
const SNAPSHOT_BYTES: usize = 4 * 1024;
/// Bytes before the context.
const HEADER_BYTES: usize = 71;
/// Bytes of an entry before its data.
const ENTRY_HEADER_BYTES: usize = 20;
/// Bytes of the checksum at the end.
const CHECKSUM_BYTES: usize = 4;

/// The message types that peers send, with their encoding.
const TYPES: [(u8, MessageType); 12] = [
    (1, MessageType::MsgAppend),
    (2, MessageType::MsgAppendResponse),
    (3, MessageType::MsgHeartbeat),
    (4, MessageType::MsgHeartbeatResponse),
    (5, MessageType::MsgRequestVote),
    (6, MessageType::MsgRequestVoteResponse),
    (7, MessageType::MsgRequestPreVote),
    (8, MessageType::MsgRequestPreVoteResponse),
    (9, MessageType::MsgTimeoutNow),
    (10, MessageType::MsgSnapshot),
    (11, MessageType::MsgReadIndex),
    (12, MessageType::MsgReadIndexResp),
];

/// A decoded message from a peer.
#[derive(Debug, Clone, PartialEq)]
pub struct PeerMessage {
    pub(crate) group: GroupId,
    pub(crate) message: Message,
}

impl PeerMessage {
    /// The group it belongs to.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The sender, according to the message.
    pub fn from(&self) -> u64 {
        self.message.from
    }

    /// The recipient.
    pub fn to(&self) -> u64 {
        self.message.to
    }

    /// Decodes a frame.
    ///
    /// # Errors
    /// [`Error::Malformed`] if the bytes are not a message of a known version and type, or if a correct peer could not
    /// have sent it.
    pub fn decode(frame: Bytes) -> Result<Self> {
        decode(frame)
    }
}

/// The snapshot of a log that was truncated, for peers that lack what is gone. `None` if it was never truncated.
pub(crate) fn snapshot(cut: Cut, record: &Record) -> Option<Snapshot> {
    record.checkpoint?;
    let mut snapshot = Snapshot { data: record::encode(record), ..Snapshot::default() };
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = (cut.index, cut.term);
    metadata.set_conf_state(record.members.conf_state());
    Some(snapshot)
}

/// Encodes a message.
///
/// # Errors
/// [`Error::Refused`] if the format cannot represent the message.
pub(crate) fn encode(group: GroupId, message: &Message) -> Result<Bytes> {
    check_carried(message)?;
    let kind = TYPES.iter().find(|(_, kind)| *kind == message.msg_type);
    let Some((kind, _)) = kind else {
        return Err(Error::Refused { reason: format!("{:?} is never sent", message.msg_type) });
    };
    let data: usize = message.entries.iter().map(|entry| ENTRY_HEADER_BYTES + entry.data.len()).sum();
    let length = HEADER_BYTES + 8 + message.context.len() + data + CHECKSUM_BYTES;
    let mut bytes = BytesMut::with_capacity(length);
    bytes.extend_from_slice(&[VERSION, *kind, u8::from(message.reject)]);
    bytes.extend_from_slice(&group.0.to_le_bytes());
    for number in numbers(message) {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    put_count(&mut bytes, message.context.len());
    bytes.extend_from_slice(&message.context);
    put_count(&mut bytes, message.entries.len());
    for entry in message.entries.iter() {
        bytes.extend_from_slice(&entry.term.to_le_bytes());
        bytes.extend_from_slice(&entry.index.to_le_bytes());
        put_count(&mut bytes, entry.data.len());
        bytes.extend_from_slice(&entry.data);
    }
    if message.msg_type == MessageType::MsgSnapshot {
        let snapshot = message.get_snapshot();
        for number in [snapshot.get_metadata().index, snapshot.get_metadata().term] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        put_count(&mut bytes, snapshot.data.len());
        bytes.extend_from_slice(&snapshot.data);
    }
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    Ok(bytes.freeze())
}

/// Whether a frame from [`encode`] is an append, with or without entries.
pub(crate) fn is_append(frame: &[u8]) -> bool {
    TYPES.iter().any(|(byte, kind)| *kind == MessageType::MsgAppend && frame.get(1) == Some(byte))
}

/// Whether a frame from [`encode`] is an append without entries, which only carries the commit index.
pub(crate) fn is_empty_append(frame: &[u8]) -> bool {
    is_append(frame) && frame.len() == HEADER_BYTES + 8 + CHECKSUM_BYTES
}

fn decode(frame: Bytes) -> Result<PeerMessage> {
    if frame.len() > limits::PEER_MESSAGE_BYTES {
        return Err(Error::Malformed {
            what: "a message of a peer",
            found: format!("{} bytes, at most {} are allowed", frame.len(), limits::PEER_MESSAGE_BYTES),
        });
    }
    let mut reader = Reader::new("a message of a peer", checked(frame)?);
    let version = reader.u8()?;
    if version != VERSION {
        return Err(reader.malformed(format!("format version {version}, this release knows {VERSION}")));
    }
    let kind = reader.u8()?;
    let Some((_, kind)) = TYPES.iter().find(|(byte, _)| *byte == kind) else {
        return Err(reader.malformed(format!("type {kind}, which peers do not send")));
    };
    let reject = match reader.u8()? {
        0 => false,
        1 => true,
        flags => return Err(reader.malformed(format!("flags {flags}, this release knows 0 and 1"))),
    };
    let mut message = Message { msg_type: *kind, reject, ..Message::default() };
    let group = GroupId(reader.u32()?);
    for field in numbers_mut(&mut message) {
        *field = reader.u64()?;
    }
    let context = reader.count("bytes of context", CONTEXT_BYTES)?;
    message.context = reader.bytes(context)?;
    let count = reader.count("entries", limits::PEER_MESSAGE_ENTRIES)?;
    for _ in 0..count {
        message.entries.push(read_entry(&mut reader)?);
    }
    if *kind == MessageType::MsgSnapshot {
        message.set_snapshot(read_snapshot(&mut reader)?);
    }
    check_plausible(&reader, &message)?;
    reader.end()?;
    Ok(PeerMessage { group, message })
}

fn put_count(bytes: &mut BytesMut, count: usize) {
    let count = u32::try_from(count).expect("invariant: `limits` keeps all there is to count far below 2^32");
    bytes.extend_from_slice(&count.to_le_bytes());
}

/// The numeric fields of a message, in encoding order.
fn numbers(message: &Message) -> [u64; 8] {
    [
        message.to,
        message.from,
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.reject_hint,
    ]
}

fn numbers_mut(message: &mut Message) -> [&mut u64; 8] {
    [
        &mut message.to,
        &mut message.from,
        &mut message.term,
        &mut message.log_term,
        &mut message.index,
        &mut message.commit,
        &mut message.commit_term,
        &mut message.reject_hint,
    ]
}

fn check_carried(message: &Message) -> Result<()> {
    let normal = |entry: &Entry| {
        entry.entry_type == EntryType::EntryNormal && entry.context.is_empty() && !entry.sync_log
    };
    let carried = message.has_snapshot() == (message.msg_type == MessageType::MsgSnapshot)
        && message.request_snapshot == 0
        && message.priority == 0
        && message.context.len() <= CONTEXT_BYTES
        && message.entries.len() <= limits::PEER_MESSAGE_ENTRIES
        && message.entries.iter().all(normal);
    if carried {
        return Ok(());
    }
    Err(Error::Refused {
        reason: format!("this {:?} says more than the message format carries", message.msg_type),
    })
}

/// Checks the checksum and returns the bytes before it.
fn checked(mut frame: Bytes) -> Result<Bytes> {
    let malformed = |found: String| Error::Malformed { what: "a message of a peer", found };
    let Some(length) = frame.len().checked_sub(CHECKSUM_BYTES) else {
        return Err(malformed(format!("{} bytes, the checksum alone has {CHECKSUM_BYTES}", frame.len())));
    };
    let checksum = frame.split_off(length);
    if checksum.as_ref() != crc32c::crc32c(&frame).to_le_bytes() {
        return Err(malformed("its checksum does not match".to_owned()));
    }
    Ok(frame)
}

fn read_entry(reader: &mut Reader) -> Result<Entry> {
    let (term, index) = (reader.u64()?, reader.u64()?);
    let length = reader.count("bytes of an entry", limits::LOG_ENTRY_BYTES)?;
    let data = reader.bytes(length)?;
    envelope::decode(&data)?;
    Ok(Entry { term, index, data, ..Entry::default() })
}

fn read_snapshot(reader: &mut Reader) -> Result<Snapshot> {
    let cut = Cut { index: reader.u64()?, term: reader.u64()? };
    let length = reader.count("bytes of a snapshot", SNAPSHOT_BYTES)?;
    let record = record::decode(reader.bytes(length)?)?;
    if cut.index == 0 || cut.index >= NUMBER_LIMIT || cut.term == 0 || cut.term >= NUMBER_LIMIT {
        return Err(reader.malformed("a snapshot of nothing, or near overflow"));
    }
    snapshot(cut, &record).ok_or_else(|| reader.malformed("a snapshot without a checkpoint"))
}

/// Rejects messages that no correct peer sends, and those that would make raft-rs panic.
fn check_plausible(reader: &Reader, message: &Message) -> Result<()> {
    let refuse = |found: &str| Err(reader.malformed(found));
    if message.to == 0 || message.from == 0 || message.to == message.from {
        return refuse("peers that are zero or the same");
    }
    if message.term == 0 || numbers(message).iter().skip(2).any(|number| *number >= NUMBER_LIMIT) {
        return refuse("a term of zero, or a term or index near overflow");
    }
    if message.log_term > message.term || message.commit_term > message.term {
        return refuse("a log term above the term");
    }
    if !message.entries.is_empty() && message.msg_type != MessageType::MsgAppend {
        return refuse("entries in a message that has none");
    }
    let (mut index, mut term) = (message.index, message.log_term);
    for entry in message.entries.iter() {
        if entry.index != index + 1 || entry.term < term || entry.term == 0 || entry.term > message.term {
            return refuse("entries that do not follow each other");
        }
        (index, term) = (entry.index, entry.term);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use lineate_storage::blob::BlobInfo;
    use lineate_types::{Hash, TimestampUs};
    use proptest::prelude::*;

    use super::*;
    use crate::core::{LogTimes, Members};

    fn append(entries: Vec<(u64, Bytes)>) -> Message {
        let mut message = Message { msg_type: MessageType::MsgAppend, ..Message::default() };
        (message.to, message.from, message.term, message.log_term) = (2, 1, 7, 3);
        (message.index, message.commit) = (10, 9);
        for (index, (term, data)) in (message.index + 1..).zip(entries) {
            message.entries.push(Entry { index, term, data, ..Entry::default() });
        }
        message
    }

    fn command(payload: &[u8]) -> Bytes {
        envelope::stamp(envelope::draft(Bytes::copy_from_slice(payload)), TimestampUs(5))
    }

    /// Writes a message as [`encode`] does, whatever it says.
    fn forge(change: impl FnOnce(&mut Vec<u8>)) -> Result<PeerMessage> {
        let good = encode(GroupId(3), &append(vec![(3, Bytes::new()), (7, command(b"x"))])).unwrap();
        let mut bytes = good[..good.len() - CHECKSUM_BYTES].to_vec();
        change(&mut bytes);
        let checksum = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        decode(bytes.into())
    }

    #[test]
    fn the_bytes_of_a_message_are_these() {
        let message = append(vec![(3, Bytes::new()), (7, command(b"x"))]);
        expect!["0101000300000002000000000000000100000000000000070000000000000003000000000000000a00000000000000090000000000000000000000000000000000000000000000000000000200000003000000000000000b000000000000000000000007000000000000000c000000000000000b000000780500000000000000010208526007"].assert_eq(&hex::encode(encode(GroupId(3), &message).unwrap()));
    }

    #[test]
    fn a_message_of_another_version_type_or_shape_is_refused() {
        assert!(forge(|_| ()).is_ok());
        assert!(forge(|bytes| bytes[0] = 2).is_err(), "version");
        for kind in [0, 10, 255] {
            assert!(forge(|bytes| bytes[1] = kind).is_err(), "type {kind}");
        }
        assert!(forge(|bytes| bytes[1] = 3).is_err(), "entries in a heartbeat");
        assert!(forge(|bytes| bytes[2] = 2).is_err(), "flags");
        assert!(forge(|bytes| bytes[7] = 1).is_err(), "to itself");
        assert!(forge(|bytes| bytes[30] = 0x80).is_err(), "a term near overflow");
        assert!(forge(|bytes| bytes[39] = 11).is_err(), "a gap before the entries");
        assert!(forge(|bytes| bytes[31] = 4).is_err(), "a term that falls");
        assert!(forge(|bytes| bytes.push(0)).is_err(), "too long");
        assert!(forge(|bytes| bytes[71] = 65).is_err(), "a context beyond the bound");
        assert!(forge(|bytes| bytes.truncate(80)).is_err(), "too short");
    }

    #[test]
    fn a_frame_with_a_flipped_bit_is_refused() {
        let good = encode(GroupId(3), &append(vec![(7, command(b"x"))])).unwrap();
        for position in 0..good.len() {
            let mut bytes = good.to_vec();
            bytes[position] ^= 1;
            assert!(decode(bytes.into()).is_err(), "byte {position}");
        }
    }

    #[test]
    fn proposals_and_messages_of_a_peer_to_itself_are_never_written() {
        for kind in [
            MessageType::MsgPropose,
            MessageType::MsgHup,
            MessageType::MsgBeat,
            MessageType::MsgSnapshot,
            MessageType::MsgTransferLeader,
        ] {
            let mut message = append(Vec::new());
            message.msg_type = kind;
            assert!(encode(GroupId(0), &message).is_err(), "{kind:?}");
        }
    }

    fn messages() -> impl Strategy<Value = Message> {
        let numbers = prop::array::uniform6(1..NUMBER_LIMIT);
        let kind = prop::sample::select(TYPES.map(|(_, kind)| kind).to_vec());
        let payloads = prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 0..5);
        let context = prop::collection::vec(any::<u8>(), 0..=CONTEXT_BYTES);
        (kind, numbers, any::<bool>(), context, payloads).prop_map(
            |(kind, [to, term, index, commit, hint, low], reject, context, payloads)| {
                let mut message = Message { msg_type: kind, ..Message::default() };
                (message.to, message.from) = (to, to - 1 + 2 * u64::from(to == 1));
                (message.term, message.log_term, message.commit_term) = (term, low.min(term), low.min(term));
                (message.index, message.commit, message.reject_hint) = (index / 2, commit, hint);
                message.reject = reject;
                message.context = context.into();
                if kind == MessageType::MsgAppend {
                    for (index, payload) in (message.index + 1..).zip(payloads) {
                        let data = command(&payload);
                        message.entries.push(Entry { index, term, data, ..Entry::default() });
                    }
                }
                if kind == MessageType::MsgSnapshot {
                    let (times, chain) = (LogTimes::EMPTY, Hash::from_bytes([7; 32]));
                    let checkpoint = Some(BlobInfo { hash: chain, bytes: commit });
                    let members = Members::new([term, term + 1], [term + 2]);
                    let record = Record { members, times, chain, checkpoint };
                    message.set_snapshot(snapshot(Cut { index: commit, term: low }, &record).unwrap());
                }
                message
            },
        )
    }

    proptest! {
        #[test]
        fn messages_round_trip(message in messages(), group in any::<u32>()) {
            let group = GroupId(group);
            let frame = encode(group, &message).unwrap();
            prop_assert_eq!(decode(frame).unwrap(), PeerMessage { group, message });
        }

        #[test]
        fn any_bytes_decode_or_are_refused(mut bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode(bytes.clone().into());
            let checksum = crc32c::crc32c(&bytes);
            bytes.extend_from_slice(&checksum.to_le_bytes());
            let _ = decode(bytes.into());
        }
    }
}
