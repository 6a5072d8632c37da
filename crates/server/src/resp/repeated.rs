//! Recognizes lookups that differ only in their keys. Clients send the same one again and again, so it is rarely parsed, and those that
//! arrive together are answered together.

use std::sync::Arc;

use lineate_types::limits;

use super::{
    keys::SentKeys,
    parser::{Command, length},
    prepared_lookup::PreparedLookup,
};

/// Larger commands are parsed each time, so that connections need little memory.
const REMEMBERED_BYTES: usize = 64 * 1024;

/// The last lookup without its key.
pub(super) struct Repeated {
    /// What is before the key and its length.
    before: Vec<u8>,
    /// What follows the key.
    after: Vec<u8>,
    pub(super) prepared: Arc<PreparedLookup>,
}

/// The lookups at the start of some input.
pub(super) struct Repetitions<'a> {
    pub(super) keys: SentKeys<'a>,
    /// Where each of them ends in the input.
    pub(super) ends: Vec<usize>,
}

impl Repeated {
    /// Remembers a lookup, whose second word is the key. Returns `None` if it was typed or is large.
    pub(super) fn new(command: &Command<'_>, prepared: Arc<PreparedLookup>) -> Option<Self> {
        if command.is_line() || command.bytes() > REMEMBERED_BYTES {
            return None;
        }
        let (before, after) = command.around(1)?;
        Some(Self { before: before.to_vec(), after: after.to_vec(), prepared })
    }

    /// The lookups at the start of the input, while they have plain keys.
    pub(super) fn find<'a>(&'a self, input: &'a [u8]) -> Repetitions<'a> {
        let plan = self.prepared.plan();
        let together = plan.entities_locked().clamp(1, limits::RESP_LOOKUPS_TOGETHER);
        let mut found = Repetitions { keys: SentKeys::new(plan), ends: Vec::new() };
        let mut end = 0;
        while found.ends.len() < together
            && let Some((key, bytes)) = self.key(input.get(end..).unwrap_or_default())
            && found.keys.add_plain(key)
        {
            end += bytes;
            found.ends.push(end);
        }
        found
    }

    /// The key of the command at the start of the input, without the service, and the bytes of the command. Returns `None` if it is
    /// another command, or not complete.
    fn key<'a>(&self, input: &'a [u8]) -> Option<(&'a str, usize)> {
        let rest = input.strip_prefix(self.before.as_slice())?;
        let (length, line) = length(rest, b'$').ok()??;
        let (key, rest) = rest.get(line..)?.split_at_checked(length)?;
        let rest = rest.strip_prefix(b"\r\n")?.strip_prefix(self.after.as_slice())?;
        let key = std::str::from_utf8(key).ok()?.strip_prefix(self.prepared.service())?.strip_prefix(':')?;
        Some((key, input.len() - rest.len()))
    }
}
