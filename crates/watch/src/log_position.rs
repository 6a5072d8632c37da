//! How a finding refers to a prediction. An id can be personal data, so the recorded detail says only where the log has it.

use lineate_types::TimestampUs;

const BEFORE_ORDINAL: &str = "`lineate check` names a prediction to explain (row ";
const BEFORE_TIME: &str = " of those logged at ";

/// Where a log has a row. Neither compaction nor the erasure of other rows changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub(crate) commit_time: TimestampUs,
    pub(crate) ordinal: i64,
}

impl LogPosition {
    /// The words for it, with which a detail ends.
    pub(crate) fn words(self) -> String {
        format!("{BEFORE_ORDINAL}{}{BEFORE_TIME}{})", self.ordinal, self.commit_time)
    }

    /// The one with which a detail ends.
    pub fn in_detail(detail: &str) -> Option<Self> {
        let (_, words) = detail.split_once(BEFORE_ORDINAL)?;
        let (ordinal, time) = words.strip_suffix(')')?.split_once(BEFORE_TIME)?;
        Some(Self { commit_time: time.parse().ok()?, ordinal: ordinal.parse().ok()? })
    }

    /// Removes the position from a detail, and returns the cause that names its prediction instead.
    pub fn replace_by_id(detail: &mut String, id: &str) -> Option<String> {
        let start = detail.find(BEFORE_ORDINAL)?;
        let is_plain = id.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.:".contains(letter));
        let word = if is_plain { id.to_owned() } else { format!("'{}'", id.replace('\'', r"'\''")) };
        detail.replace_range(start.., "there is an example");
        Some(format!("`lineate explain {word}`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_read_back_and_replaced_by_a_quoted_id() {
        let position = LogPosition { commit_time: TimestampUs(1_700_000_000_000_001), ordinal: 17 };
        let mut detail = format!("it differs; {}", position.words());
        assert_eq!(LogPosition::in_detail(&detail), Some(position));
        let cause = LogPosition::replace_by_id(&mut detail, "order 7");
        assert_eq!(detail, "it differs; there is an example");
        assert_eq!(cause.as_deref(), Some("`lineate explain 'order 7'`"));
        assert_eq!(LogPosition::in_detail(&detail), None);
    }
}
