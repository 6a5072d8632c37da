//! The errors that go with a [`RejectionCode`](crate::messages::RejectionCode).
//!
//! A view that was first defined below level 20 has no column for the code. There, `read_stored_text` must know these words.

/// How an error ends if the key of its message is known to be plain, although its bytes could be Avro or Protobuf.
pub(super) const PLAIN_KEY: &str = " [plain key]";
/// The error of a change that would have to replace too many rows.
pub(super) const TOO_MANY_ROWS: &str = "its key has too many rows with later event times to replace them all; unless this message was only sent \
                             again, push its change for the present and for each of those times; then discard it here";
/// The error of a value that a retry has decoded. Only seen if the retry ends halfway.
pub(super) const DECODED: &str = "it is decoded now; `lineate source retry` converts it";
/// The error of a message whose key could be text or encoded.
pub(super) const LOST_KEY_SCHEMA: &str = "its key may be Avro or Protobuf, and messages that were rejected below level 15 lack the header \
                               `__key_schema_id`; make its row from `payload` and `message_key`, push it unless a later \
                               message has replaced it, and only then discard it here";
/// The error of a rejected file that a retry does not find.
pub(crate) const IS_GONE: &str =
    "it was not tried again, because the source no longer lists this file; put it back, or discard it here";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{RejectionCode, RejectionReason};

    #[test]
    fn each_error_tells_its_code() {
        for (error, reason) in [
            (TOO_MANY_ROWS, RejectionReason::TooManyRows),
            (DECODED, RejectionReason::Decoded),
            (LOST_KEY_SCHEMA, RejectionReason::LostKeySchema),
            (IS_GONE, RejectionReason::LostFile),
        ] {
            let code = RejectionCode::from_stored_error(&format!("{error}{PLAIN_KEY}"));
            assert_eq!(code, RejectionCode { reason: Some(reason), has_plain_key: true });
        }
    }
}
