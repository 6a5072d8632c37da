//! The errors of rejected messages that decide what a retry does.
//!
//! The view `VIEW_rejected` keeps an error only as text. So these words are a stored format, and must not change.

/// How an error ends if the key of its message is known to be plain, although its bytes could be Avro or Protobuf.
pub(super) const PLAIN_KEY: &str = " [plain key]";
/// The error of a change that would have to replace too many rows.
pub(super) const TOO_MANY_ROWS: &str = "its key has too many rows with later event times to replace them all; unless this message was only sent \
                             again, push its change for the present and for each of those times; then discard it here";
/// How the error of a tombstone begins that a topic without `changes` has rejected.
const TOMBSTONE: &str = "the message has no value;";

/// What the stored error of a rejected message says.
pub(super) struct StoredError {
    pub(super) has_plain_key: bool,
    pub(super) has_too_many_rows: bool,
    pub(super) is_of_tombstone: bool,
}

impl StoredError {
    pub(super) fn parse(error: &str) -> Self {
        Self {
            has_plain_key: error.ends_with(PLAIN_KEY),
            has_too_many_rows: error.starts_with(TOO_MANY_ROWS),
            is_of_tombstone: error.starts_with(TOMBSTONE),
        }
    }
}
