//! Checks that the entries of a copied log can follow each other, by the ordering guarantees in `docs/formats/entry.md`.
//!
//! Two logs can have the same beginning and other entries later, for example after a recovery. A copy that has the first entries of
//! one and the later ones of the other usually breaks these rules where they meet.

use lineate_storage::log::LogEntry;

use super::times::{LogTimes, Mark};
use crate::{
    Result,
    codec::envelope::{self, Envelope},
};

/// What the entries of a log so far require of the next one. [`LogBeginning::order`](super::LogBeginning::order) returns the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOrder {
    index: u64,
    term: u64,
    times: LogTimes,
    term_has_command: bool,
}

impl LogOrder {
    pub(super) const fn at(index: u64, term: u64, times: LogTimes) -> Self {
        Self { index, term, times, term_has_command: false }
    }

    /// Takes the next entry. Returns why it cannot follow the earlier ones, or `None` if it can.
    ///
    /// # Errors
    /// [`Error::Malformed`](crate::Error::Malformed) if its bytes are not an entry of a known version.
    pub fn objection_to(&mut self, entry: &LogEntry) -> Result<Option<String>> {
        let LogEntry { index, term, payload } = entry;
        let envelope = envelope::decode(payload)?;
        let before = *self;
        let objection = match envelope {
            _ if before.index.checked_add(1) != Some(*index) => {
                Some(format!("entry {index} follows entry {}", before.index))
            }
            _ if *term < before.term => {
                Some(format!("entry {index} has term {term}, after term {}", before.term))
            }
            _ if *term > before.term && envelope != Envelope::Empty => {
                Some(format!("entry {index} continues term {term}, whose first entry is missing"))
            }
            Envelope::Command { commit_time, .. } if commit_time <= before.times.commit => {
                Some(format!("entry {index} was not committed after the entries before it"))
            }
            Envelope::Command { commit_time, .. } if commit_time > before.times.ceiling => {
                Some(format!("entry {index} has a commit time that no entry before it reserved"))
            }
            _ => None,
        };
        (self.index, self.term) = (*index, *term);
        self.times.take(Mark::of(&envelope));
        self.term_has_command =
            matches!(envelope, Envelope::Command { .. }) || (before.term_has_command && *term == before.term);
        Ok(objection)
    }

    /// Whether two logs that both have the entries so far can continue with these two.
    ///
    /// They can only part where a new leader begins. A term identifies no leader at its start, because each copy of a store begins the
    /// same term. It does from its first command on, which has a commit time.
    pub fn allows_both(&self, one: &LogEntry, other: &LogEntry) -> bool {
        one == other || !self.term_has_command || one.term != self.term || other.term != self.term
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use lineate_types::TimestampUs;

    use super::*;

    fn command(time: i64) -> Bytes {
        envelope::stamp(envelope::draft(Bytes::from_static(b"abc")), TimestampUs(time))
    }

    fn ceiling(time: i64) -> Bytes {
        envelope::ceiling(TimestampUs(time))
    }

    fn entry(index: u64, term: u64, payload: Bytes) -> LogEntry {
        LogEntry { index, term, payload }
    }

    /// The order after the first entries of a term: an empty one, a ceiling at 100, and a command at 50.
    fn after(entries: usize) -> LogOrder {
        let mut order = LogOrder::at(1, 1, LogTimes::EMPTY);
        for (index, payload) in (2..).zip([Bytes::new(), ceiling(100), command(50)]).take(entries) {
            assert_eq!(order.objection_to(&entry(index, 2, payload)).expect("reads"), None);
        }
        order
    }

    #[test]
    fn an_entry_of_another_log_gets_an_objection() {
        let objection = |entry: LogEntry| after(3).objection_to(&entry).expect("reads");
        for (term, payload) in [(2, command(51)), (2, command(100)), (2, ceiling(50)), (4, Bytes::new())] {
            assert_eq!(objection(entry(5, term, payload)), None);
        }
        for (entry, why) in [
            (entry(6, 2, command(51)), "follows entry 4"),
            (entry(5, 1, Bytes::new()), "after term 2"),
            (entry(5, 3, ceiling(200)), "first entry is missing"),
            (entry(5, 2, command(50)), "not committed after"),
            (entry(5, 2, command(101)), "reserved"),
        ] {
            let found = objection(entry).expect(why);
            assert!(found.contains(why), "{found}");
        }
    }

    #[test]
    fn logs_part_only_where_a_leader_begins() {
        let (one, other) = (entry(5, 2, command(51)), entry(5, 2, ceiling(200)));
        assert!(after(3).allows_both(&one, &one) && !after(3).allows_both(&one, &other));
        assert!(after(3).allows_both(&one, &entry(5, 3, Bytes::new())));
        assert!(after(3).allows_both(&entry(5, 3, Bytes::new()), &one));
        assert!(after(1).allows_both(&entry(3, 2, ceiling(100)), &entry(3, 2, ceiling(101))));
    }
}
