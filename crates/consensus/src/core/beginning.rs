//! The beginning of a log: the position up to which it was truncated, and the record of what was truncated.
//!
//! Together with the checkpoint and the entries after it, it is a whole copy of the log. A log that continues a copied state starts with
//! one, too.

use bytes::Bytes;
use lineate_storage::{
    blob::BlobInfo,
    log::{Cut, GroupBatch, GroupState, HardState, LogBatch, LogEntry, RaftLog},
};
use lineate_types::{GroupId, TimestampUs};

use super::{
    effects::Committed, founding::read_record, log_order::LogOrder, membership::Members, times::LogTimes,
};
use crate::{
    Error, LogPosition, Result,
    codec::{
        envelope::{self, Envelope},
        record::{self, Record},
    },
};

/// The beginning of the log of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogBeginning {
    cut: Cut,
    record: Record,
}

impl LogBeginning {
    /// The beginning of an existing log.
    ///
    /// # Errors
    /// [`Error::UnknownGroup`] if the log does not exist, [`Error::Malformed`] or [`Error::CorruptLog`] if it is damaged.
    pub fn of(log: &dyn RaftLog, group: GroupId) -> Result<Self> {
        let state = log.state(group).ok_or(Error::UnknownGroup { group })?;
        Ok(Self { cut: state.cut, record: read_record(&state)? })
    }

    /// The beginning with this cut and this [record](Self::record).
    ///
    /// # Errors
    /// [`Error::Malformed`] or [`Error::CorruptLog`] if they are damaged.
    pub fn decode(cut: Cut, record: Bytes) -> Result<Self> {
        let state = GroupState { cut, conf: Some(record), ..GroupState::default() };
        Ok(Self { cut, record: read_record(&state)? })
    }

    /// The beginning of a log that continues a state, with a single voter. All its commit times are above `commit_time`, which is the
    /// last one of the state.
    pub fn continuing(at: LogPosition, commit_time: TimestampUs, checkpoint: BlobInfo, voter: u64) -> Self {
        let times = LogTimes { commit: commit_time, ceiling: commit_time };
        let (members, checkpoint) = (Members::new([voter], []), Some(checkpoint));
        let record = Record { members, times, chain: at.chain, checkpoint };
        Self { cut: Cut { index: at.index, term: at.term }, record }
    }

    /// The position up to which the log was truncated.
    pub fn cut(&self) -> Cut {
        self.cut
    }

    /// The encoded record, `docs/formats/raft-group.md`.
    pub fn record(&self) -> Bytes {
        record::encode(&self.record)
    }

    /// The state at or after the cut. `None` if the log was never truncated.
    pub fn checkpoint(&self) -> Option<BlobInfo> {
        self.record.checkpoint
    }

    /// The voters at the cut.
    pub fn voters(&self) -> &[u64] {
        self.record.members.voters()
    }

    /// The last commit time at or before the cut.
    pub fn commit_time(&self) -> TimestampUs {
        self.record.times.commit
    }

    /// The position of the cut, which is that of the state before the first entry.
    pub fn position(&self) -> LogPosition {
        LogPosition { index: self.cut.index, term: self.cut.term, chain: self.record.chain }
    }

    /// What the truncated entries require of the first one after them.
    pub fn order(&self) -> LogOrder {
        LogOrder::at(self.cut.index, self.cut.term, self.record.times)
    }

    /// The first batch of a log that begins here.
    pub fn found(&self, group: GroupId) -> GroupBatch {
        GroupBatch {
            hard_state: Some(HardState { term: self.cut.term, vote: 0, commit: self.cut.index }),
            conf: Some(self.record()),
            cut: Some(self.cut),
            ..GroupBatch::new(group)
        }
    }
}

/// Makes a peer the only one of a log whose members never changed. No peer may be using the log.
///
/// # Errors
/// The errors of [`LogBeginning::of`], and those of the log.
pub fn set_only_voter(log: &dyn RaftLog, group: GroupId, voter: u64) -> Result<()> {
    let LogBeginning { mut record, .. } = LogBeginning::of(log, group)?;
    record.members = Members::new([voter], []);
    let conf = Some(record::encode(&record));
    Ok(log.append(&LogBatch::of(GroupBatch { conf, ..GroupBatch::new(group) }))?)
}

/// Reads a stored entry, which must be committed.
///
/// # Errors
/// [`Error::Malformed`] if its bytes are not an entry of a known version.
pub fn committed(LogEntry { index, term, payload: data }: LogEntry) -> Result<Committed> {
    let command = match envelope::decode(&data)? {
        Envelope::Command { commit_time, payload } => Some((commit_time, payload)),
        Envelope::Empty | Envelope::Ceiling { .. } | Envelope::Members(_) => None,
    };
    Ok(Committed { index, term, data, command })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lineate_storage::log::MemLog;
    use lineate_types::Hash;

    use super::*;
    use crate::{Options, core::Group};

    const GROUP: GroupId = GroupId(3);

    #[test]
    fn a_log_continues_a_copied_state() {
        let at = LogPosition { index: 40, term: 7, chain: Hash::from_bytes([5; 32]) };
        let checkpoint = BlobInfo { hash: Hash::from_bytes([6; 32]), bytes: 9 };
        let beginning = LogBeginning::continuing(at, TimestampUs(100), checkpoint, 1);
        assert_eq!((beginning.position(), beginning.checkpoint()), (at, Some(checkpoint)));
        let decoded = LogBeginning::decode(beginning.cut(), beginning.record());
        assert_eq!(decoded.ok().as_ref(), Some(&beginning));

        let log = Arc::new(MemLog::new());
        log.append(&LogBatch::of(beginning.found(GROUP))).expect("appends");
        assert_eq!(LogBeginning::of(log.as_ref(), GROUP).ok().as_ref(), Some(&beginning));
        set_only_voter(log.as_ref(), GROUP, 9).expect("appends");
        let group = Group::open(log, GROUP, 9, at, &Options::default()).expect("opens");
        assert_eq!((group.position(), group.voters().to_vec()), (at, vec![9]));
        assert_eq!(group.status().latest, TimestampUs(100));
    }

    #[test]
    fn a_stored_command_is_read_as_it_was_committed() {
        let payload = envelope::stamp(envelope::draft(Bytes::from_static(b"abc")), TimestampUs(5));
        let read = committed(LogEntry { index: 2, term: 1, payload: payload.clone() }).expect("reads");
        let command = Some((TimestampUs(5), Bytes::from_static(b"abc")));
        assert_eq!(read, Committed { index: 2, term: 1, data: payload, command });
        let ceiling = LogEntry { index: 3, term: 1, payload: envelope::ceiling(TimestampUs(9)) };
        assert_eq!(committed(ceiling).expect("reads").command, None);
    }
}
