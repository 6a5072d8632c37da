//! Reads what a text means if it was stored without a code or without its actions.
//!
//! The words in this file are a stored format, so they never change. Records with a code do not come here.

use super::Action;
use crate::{Hash, TimestampUs};

/// Something that a stored text says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredMeaning {
    /// It names an action.
    Advice(Action),

    /// The key of a rejected message is plain, although its bytes could be Avro or Protobuf.
    PlainKey,
    /// A rejected change would have had to replace too many rows.
    TooManyRows,
    /// A rejected message has no value.
    Tombstone,
    /// A retry has decoded a rejected message.
    Decoded,
    /// The key of a rejected message may have lost the header with its schema.
    LostKeySchema,
    /// A retry has not found a rejected file.
    LostFile,
    /// It is the whole error of the row that stands for a rejected message once that is erased. So it quotes nothing.
    Placeholder,

    /// No version had the alias that a monitor watches.
    NoVersion,
    /// A monitor has not compared the distribution of a column.
    NotCompared,
    /// Where the log has a prediction that shows skew.
    Example {
        /// The commit of its row.
        commit_time: TimestampUs,
        /// The position of the row in that commit.
        ordinal: i64,
    },

    /// The note of a withdrawal names one file of a load.
    WithdrawnFile,
    /// The note of a rewrite says that it only removes rows.
    RemovedRows,
}

const BEGINNINGS: [(&str, StoredMeaning); 8] = [
    ("its key has too many rows with later event times", StoredMeaning::TooManyRows),
    ("the message has no value;", StoredMeaning::Tombstone),
    ("it is decoded now;", StoredMeaning::Decoded),
    ("its key may be Avro or Protobuf, and messages that were rejected", StoredMeaning::LostKeySchema),
    ("it was not tried again, because the source no longer lists this file;", StoredMeaning::LostFile),
    ("no version has the alias", StoredMeaning::NoVersion),
    ("not compared", StoredMeaning::NotCompared),
    ("earlier rows were rewritten by the remaining rows of ", StoredMeaning::RemovedRows),
];

/// These must be the whole text, since anything after them could be a value of a row.
const PLACEHOLDERS: [&str; 2] =
    ["its error and payload were erased", "a placeholder, which replaces the message once that is erased"];

/// All that a stored text says. A caller looks only for the meanings that its kind of record can have.
pub fn read_stored_text(text: &str) -> Vec<StoredMeaning> {
    let mut meanings: Vec<_> = text.split('`').filter_map(Action::parse).map(StoredMeaning::Advice).collect();
    for (words, meaning) in BEGINNINGS {
        if text.starts_with(words) {
            meanings.push(meaning);
        }
    }
    if PLACEHOLDERS.contains(&text) {
        meanings.push(StoredMeaning::Placeholder);
    }
    if text.ends_with(" [plain key]") {
        meanings.push(StoredMeaning::PlainKey);
    }

    if let Some((_, rest)) = text.split_once("`lineate check` names a prediction to explain (row ")
        && let Some((ordinal, rest)) = rest.split_once(" of those logged at ")
        && let Some(time) = rest.strip_suffix(')')
        && let (Ok(commit_time), Ok(ordinal)) = (time.parse::<TimestampUs>(), ordinal.parse::<i64>())
    {
        meanings.push(StoredMeaning::Example { commit_time, ordinal });
    }

    // The note of a replacement is the caller's own reason, which can begin with the same words. But it does not go on with a record.
    let record = text.strip_prefix("for its file ").and_then(|rest| rest.split(": ").next());
    if record.is_some_and(|record| record.parse::<Hash>().is_ok()) {
        meanings.push(StoredMeaning::WithdrawnFile);
    }
    meanings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_can_have_several_meanings() {
        let meanings = read_stored_text("the message has no value; run `lineate source retry a` [plain key]");
        let advice = StoredMeaning::Advice(Action::retry_source("a"));
        assert_eq!(meanings, [advice, StoredMeaning::Tombstone, StoredMeaning::PlainKey]);
    }

    #[test]
    fn only_a_note_with_a_record_names_a_file() {
        let note = format!("for its file {}: wrong prices", Hash::of(b"file"));
        assert_eq!(read_stored_text(&note), [StoredMeaning::WithdrawnFile]);
        assert!(read_stored_text("for its file b.csv").is_empty());
    }
}
