//! Reads CSV that is not UTF-8 as Windows-1252, in which spreadsheets of Western Europe and the Americas save it.
//!
//! The first record that is not ASCII decides, so a file is read once. Almost any bytes are valid Windows-1252, so text that is much more
//! probably in another encoding is refused.

use std::borrow::Cow;

use encoding_rs::WINDOWS_1252;
use lineate_types::{Action, Phrase, phrase};

/// The bytes that Windows-1252 does not use.
const UNUSED: &[u8] = b"\x81\x8d\x8f\x90\x9d";
/// Signs that are letters in the encodings of Central Europe or of DOS: `‚„¡¢£¤¥¯±³¶¹¼¾¿`.
const FOREIGN_LETTERS: &[u8] = b"\x82\x84\xa1\xa2\xa3\xa4\xa5\xaf\xb1\xb3\xb6\xb9\xbc\xbe\xbf";
/// So many characters beyond ASCII in a row are a word of another script.
const FOREIGN_RUN: usize = 4;
const NO_BREAK_SPACE: u8 = 0xa0;

/// What the records so far have shown about their encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Charset {
    /// They are ASCII.
    Open,
    Utf8,
    Western,
}

impl Charset {
    /// Adds a record. Returns whether it must be [decoded].
    ///
    /// # Errors
    /// It is probably not in the encoding that it would be read in. The text follows the number of its line.
    pub(super) fn see(&mut self, record: &[u8]) -> Result<bool, Phrase> {
        if *self == Self::Utf8 || record.is_ascii() {
            return Ok(false);
        }
        if *self == Self::Open && (str::from_utf8(record).is_ok() || has_utf8(record)) {
            *self = Self::Utf8;
            return Ok(false);
        }
        if has_utf8(record) {
            return Err(phrase!(
                "looks like UTF-8, but earlier lines are not; save all of the file as UTF-8, or say {encoding} if all of it is that";
                encoding = Action::encoding("windows-1252")
            ));
        }
        if !is_western(record) {
            return Err(phrase!(
                "is not UTF-8, and does not look like Western text; name the encoding, such as {cyrillic} for Cyrillic, \
                 {central} for Central Europe, or {western}";
                cyrillic = Action::encoding("windows-1251"),
                central = Action::encoding("windows-1250"),
                western = Action::encoding("windows-1252")
            ));
        }
        *self = Self::Western;
        Ok(true)
    }
}

pub(super) fn decoded(field: &[u8]) -> Cow<'_, str> {
    WINDOWS_1252.decode_without_bom_handling(field).0
}

/// Whether a record has a Latin letter or a punctuation mark in UTF-8. Other characters arise by chance, as from `ß“`.
fn has_utf8(record: &[u8]) -> bool {
    let mut characters = record.utf8_chunks().flat_map(|chunk| chunk.valid().chars());
    characters
        .any(|character| matches!(character, '\u{a0}'..='\u{17f}' | '\u{2000}'..='\u{20cf}' | '\u{feff}'))
}

fn is_western(record: &[u8]) -> bool {
    let is_letter = |byte: &u8| byte.is_ascii_alphabetic() || *byte >= 0xc0;
    let is_foreign_letter = |three: &[u8]| matches!(three, [before, sign, after] if FOREIGN_LETTERS.contains(sign) && is_letter(before) && is_letter(after));
    let is_foreign_word = |run: &[u8]| {
        run.iter().all(|byte| !byte.is_ascii() && *byte != NO_BREAK_SPACE)
            && run.iter().any(|byte| Some(byte) != run.first())
    };
    !record.iter().any(|byte| UNUSED.contains(byte))
        && !record.windows(3).any(is_foreign_letter)
        && !record.windows(FOREIGN_RUN).any(is_foreign_word)
}
