//! The notices of recent loads and training sets. They are in no record, but a request that is sent again because its
//! answer was lost must be answered with them.
//!
//! The ledger needs none: the record of a load commits to its files and to the rows that came of them, from which the notices follow.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
};

use lineate_types::{Hash, Notice, NoticeCode};

/// Loads and training sets whose notices are kept.
const RECORDS: usize = 256;

/// Notices of loads and training sets, oldest first. Each is identified by the commitment to its hashes, which is known before it is
/// recorded.
#[derive(Default)]
pub struct RecentNotices(Mutex<VecDeque<(Hash, Vec<Notice>)>>);

impl RecentNotices {
    /// Keeps the notices of a load or training set. Call this before proposing its command: a copy of the request can be answered as soon
    /// as the command is applied.
    pub fn keep(&self, hashes: Hash, notices: Vec<Notice>) {
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() >= RECORDS {
            recent.pop_front();
        }
        recent.push_back((hashes, notices));
    }

    /// The notices of a load or training set. If they are forgotten, a notice says so.
    pub fn of(&self, hashes: Hash) -> Vec<Notice> {
        let recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match recent.iter().rev().find(|(known, _)| *known == hashes) {
            Some((_, notices)) => notices.clone(),
            None => vec![Notice::new(
                NoticeCode::NoticesLeftOut,
                "this was done before, and the server no longer knows what was left out or converted",
            )],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_notices_are_forgotten_and_this_is_said() {
        let notices = RecentNotices::default();
        let records: Vec<Hash> = (0..=RECORDS).map(|number| Hash::of(&number.to_le_bytes())).collect();
        records.iter().for_each(|record| notices.keep(*record, Vec::new()));
        assert_eq!(notices.of(records[RECORDS]), []);
        assert_eq!(notices.of(records[1]), []);
        assert_eq!(
            notices.of(records[0]).first().map(|notice| notice.code),
            Some(NoticeCode::NoticesLeftOut)
        );
    }
}
