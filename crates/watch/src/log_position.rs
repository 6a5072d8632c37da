//! How a finding refers to a prediction. An id can be personal data, so a recorded finding says only where the log has it.

use lineate_types::{Action, Phrase, TimestampUs, phrase};

/// Where a log has a row. Neither compaction nor the erasure of other rows changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub(crate) commit_time: TimestampUs,
    pub(crate) ordinal: i64,
}

impl LogPosition {
    /// The words for it, with which a detail ends.
    pub(crate) fn words(self) -> Phrase {
        let Self { commit_time, ordinal } = self;
        phrase!(
            "{check} names a prediction to explain (row {ordinal} of those logged at {commit_time})";
            check = Action::command_check()
        )
    }

    /// Its value in the column `example_row` of the results.
    pub(crate) fn encode(self) -> String {
        format!("{}/{}", self.commit_time, self.ordinal)
    }

    /// Undoes [`Self::encode`].
    pub(crate) fn decode(value: &str) -> Option<Self> {
        let (time, ordinal) = value.split_once('/')?;
        Some(Self { commit_time: time.parse().ok()?, ordinal: ordinal.parse().ok()? })
    }

    /// Removes the position from a detail, and returns the cause that names its prediction instead.
    pub fn replace_by_id(self, detail: &mut String, id: &str) -> Phrase {
        *detail = detail.replace(self.words().as_str(), "there is an example");
        let is_plain = id.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.:".contains(letter));
        Phrase::from(if is_plain { Action::explain(id) } else { Action::explain_quoted(id) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_read_back_and_replaced_by_a_quoted_id() {
        let position = LogPosition { commit_time: TimestampUs(1_700_000_000_000_001), ordinal: 17 };
        assert_eq!(LogPosition::decode(&position.encode()), Some(position));
        let mut detail = format!("it differs; {}", position.words());
        let cause = position.replace_by_id(&mut detail, "order 7");
        assert_eq!(detail, "it differs; there is an example");
        assert_eq!(cause, "`lineate explain 'order 7'`");
    }
}
