//! The fuzz target of the codecs: what is accepted encodes to the same bytes again, and damage is noticed.

use bytes::Bytes;
use lineate_harness::fuzz::Target;
use lineate_storage::{blob::BlobInfo, log::Cut};
use lineate_types::{GroupId, Hash, TimestampUs};
use raft::eraftpb::{Entry, Message, MessageType};

use super::{
    envelope::{self, Envelope},
    message::{self, PeerMessage},
    record::{self, Record},
};
use crate::core::{Change, LogTimes, Members};

#[test]
fn fuzz_raft() {
    // An input is a frame without its checksum, an entry and a record at once.
    let check = |input: &[u8]| {
        let input = Bytes::copy_from_slice(input);
        let outcomes = [check_frame(&input), check_entry(&input), check_record(&input)];
        // Each of them refuses the formats of the others by their version.
        let outcomes = outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(|cause| cause.to_string()));
        outcomes.filter(|outcome| !outcome.contains("format version")).collect()
    };
    Target { name: "raft", seeds: seeds(), dictionary: &[], short_run: 4_000, check: &check }.run();
}

fn check_frame(input: &Bytes) -> crate::Result<String> {
    let checksum = crc32c::crc32c(input);
    let with = |checksum: u32| Bytes::from([input.as_ref(), &checksum.to_le_bytes()].concat());
    assert!(PeerMessage::decode(with(checksum ^ 1)).is_err(), "a wrong checksum is accepted");
    let frame = with(checksum);
    let PeerMessage { group, message } = PeerMessage::decode(frame.clone())?;
    assert_eq!(message::encode(group, &message).expect("what was decoded can be sent"), frame);
    assert_eq!(message::is_append(&frame), message.msg_type == MessageType::MsgAppend);

    // What raft-rs relies on.
    assert!(message.to != message.from && message.to.min(message.from).min(message.term) > 0);
    assert!(message.term.max(message.index).max(message.commit).max(message.reject_hint) < 1 << 62);
    let terms = message.entries.iter().map(|entry| entry.term);
    assert!([message.log_term].into_iter().chain(terms).chain([message.term]).is_sorted());
    for (index, entry) in (message.index + 1..).zip(message.entries.iter()) {
        assert_eq!(entry.index, index);
        check_entry(&entry.data).expect("an entry of a message has an envelope");
    }
    Ok(format!("{:?} {}", message.msg_type, "entry ".repeat(message.entries.len().min(6))))
}

fn check_entry(input: &Bytes) -> crate::Result<String> {
    let (kind, again) = match envelope::decode(input)? {
        Envelope::Empty => ("empty", Bytes::new()),
        Envelope::Command { commit_time, payload } => {
            ("command", envelope::stamp(envelope::draft(payload), commit_time))
        }
        Envelope::Ceiling { at } => ("ceiling", envelope::ceiling(at)),
        Envelope::Members(members) => {
            check_members(&members);
            // The time of a change of members means nothing.
            let mut again = envelope::change_to(&members).to_vec();
            let time = again.len() - 10..again.len() - 2;
            again[time.clone()].copy_from_slice(&input[time]);
            ("members", again.into())
        }
    };
    assert_eq!(again, input);
    Ok(kind.to_owned())
}

fn check_record(input: &Bytes) -> crate::Result<String> {
    let record = record::decode(input.clone())?;
    check_members(&record.members);
    assert_eq!(record::encode(&record), input);
    Ok(format!("record {} {}", record.checkpoint.is_some(), record.members.is_joint()))
}

fn check_members(members: &Members) {
    assert_eq!(members.all().len(), members.voters().len() + members.learners().len());
    for stage in [members.before_change(), members.after_change()] {
        assert!(!stage.voters().is_empty() && stage.all().is_subset(&members.all()));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let members = Members::new([1, 2, 3], [4]).during(Change::Joint(vec![1, 2, 4]));
    let entries = [
        Bytes::new(),
        envelope::stamp(b"a command".to_vec(), TimestampUs(5)),
        envelope::ceiling(TimestampUs(9)),
        envelope::change_to(&members),
    ];
    let chain = Hash::from_bytes([7; 32]);
    let checkpoint = Some(BlobInfo { hash: chain, bytes: 9 });
    let record = Record { members, times: LogTimes::EMPTY, chain, checkpoint };
    let frames =
        [MessageType::MsgAppend, MessageType::MsgSnapshot, MessageType::MsgReadIndex].map(|msg_type| {
            let mut message = Message { msg_type, to: 2, from: 1, term: 7, index: 10, ..Message::default() };
            match msg_type {
                MessageType::MsgAppend => {
                    for (index, data) in (11..).zip(entries.clone()) {
                        message.entries.push(Entry { index, term: 6, data, ..Entry::default() });
                    }
                }
                MessageType::MsgSnapshot => {
                    message.set_snapshot(message::snapshot(Cut { index: 9, term: 3 }, &record).unwrap());
                }
                _ => message.context = Bytes::from_static(&[1; 8]),
            }
            let frame = message::encode(GroupId(3), &message).unwrap();
            frame.slice(..frame.len() - 4)
        });
    frames.into_iter().chain(entries).chain([record::encode(&record)]).map(Vec::from).collect()
}
