//! What erasures leave behind: texts that may be gone, and keys whose rows must not return.

pub(super) mod erased_keys;
pub(super) mod texts;
