//! The errors of rejected messages and files that decide what a retry does.
//!
//! The view `VIEW_rejected` keeps an error only as text. So these words are a stored format, and must not change.

/// How an error ends if the key of its message is known to be plain, although its bytes could be Avro or Protobuf.
pub(super) const PLAIN_KEY: &str = " [plain key]";
/// The error of a change that would have to replace too many rows.
pub(super) const TOO_MANY_ROWS: &str = "its key has too many rows with later event times to replace them all; unless this message was only sent \
                             again, push its change for the present and for each of those times; then discard it here";
/// How the error of a tombstone begins that a topic without `changes` has rejected.
const TOMBSTONE: &str = "the message has no value;";
/// The error of a rejected file that a retry does not find.
pub(crate) const IS_GONE: &str =
    "it was not tried again, because the source no longer lists this file; put it back, or discard it here";

/// What the stored error of a rejected message or file says.
pub(crate) struct StoredError {
    pub(super) has_plain_key: bool,
    pub(super) has_too_many_rows: bool,
    pub(super) is_of_tombstone: bool,
    pub(crate) is_of_lost_file: bool,
}

impl StoredError {
    pub(crate) fn parse(error: &str) -> Self {
        Self {
            has_plain_key: error.ends_with(PLAIN_KEY),
            has_too_many_rows: error.starts_with(TOO_MANY_ROWS),
            is_of_tombstone: error.starts_with(TOMBSTONE),
            is_of_lost_file: error == IS_GONE,
        }
    }
}
