//! Decodes files of definitions and of settings.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// Finds the encoding as YAML does: by a byte order mark, or by the zero in a first character of ASCII. PowerShell writes UTF-16 for `>`.
///
/// # Errors
/// The bytes are not valid in it.
pub(crate) fn decode(content: &[u8]) -> Result<Cow<'_, str>, String> {
    let (encoding, mark_bytes) = Encoding::for_bom(content).unwrap_or(match content {
        [0, _, ..] => (UTF_16BE, 0),
        [_, 0, ..] => (UTF_16LE, 0),
        _ => (UTF_8, 0),
    });
    let text = encoding.decode_without_bom_handling_and_without_replacement(content.split_at(mark_bytes).1);
    text.ok_or_else(|| format!("it is not valid {}; save it as UTF-8", encoding.name()))
}
