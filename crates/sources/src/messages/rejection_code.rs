//! What a retry must know about a rejected message or file. The column `code` of `VIEW_rejected` keeps it.

use lineate_types::{StoredMeaning, read_stored_text};

/// The word in the column for [`RejectionCode::has_plain_key`].
const PLAIN_KEY: &str = "plain_key";

/// What decides how a message or file is retried. Most have the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RejectionCode {
    pub(crate) reason: Option<RejectionReason>,
    /// Whether its key is known to be plain, although its bytes could be Avro or Protobuf.
    pub(crate) has_plain_key: bool,
}

/// The reasons for a rejection to which a retry reacts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RejectionReason {
    /// The change would have to replace too many rows.
    TooManyRows,
    /// The message has no value.
    Tombstone,
    /// A retry has decoded the message, but has not converted it yet.
    Decoded,
    /// Its key may have lost the header with its schema.
    LostKeySchema,
    /// A retry has not found the file.
    LostFile,
}

/// Each reason with its word in the column, and with what an error says if the view lacks that column.
const REASONS: [(RejectionReason, &str, StoredMeaning); 5] = [
    (RejectionReason::TooManyRows, "too_many_rows", StoredMeaning::TooManyRows),
    (RejectionReason::Tombstone, "tombstone", StoredMeaning::Tombstone),
    (RejectionReason::Decoded, "decoded", StoredMeaning::Decoded),
    (RejectionReason::LostKeySchema, "lost_key_schema", StoredMeaning::LostKeySchema),
    (RejectionReason::LostFile, "lost_file", StoredMeaning::LostFile),
];

impl RejectionCode {
    /// Its value in the column: words with a space between them, or null.
    pub(super) fn encode(self) -> Option<String> {
        let reason = REASONS.into_iter().find(|(reason, ..)| Some(*reason) == self.reason);
        let words = [reason.map(|(_, word, _)| word), self.has_plain_key.then_some(PLAIN_KEY)];
        let words: Vec<&str> = words.into_iter().flatten().collect();
        (!words.is_empty()).then(|| words.join(" "))
    }

    /// Undoes [`Self::encode`].
    pub(super) fn decode(value: &str) -> Self {
        let has = |word: &str| value.split(' ').any(|one| one == word);
        let reason = REASONS.into_iter().find(|(_, word, _)| has(word));
        Self { reason: reason.map(|(reason, ..)| reason), has_plain_key: has(PLAIN_KEY) }
    }

    /// For a view that was first defined below level 20, and so has only the error.
    pub(crate) fn from_stored_error(error: &str) -> Self {
        let meanings = read_stored_text(error);
        let reason = REASONS.into_iter().find(|(.., meaning)| meanings.contains(meaning));
        let has_plain_key = meanings.contains(&StoredMeaning::PlainKey);
        Self { reason: reason.map(|(reason, ..)| reason), has_plain_key }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_is_read_back() {
        for reason in REASONS.into_iter().map(|(reason, ..)| Some(reason)).chain([None]) {
            for has_plain_key in [false, true] {
                let code = RejectionCode { reason, has_plain_key };
                assert_eq!(RejectionCode::decode(&code.encode().unwrap_or_default()), code);
            }
        }
    }
}
