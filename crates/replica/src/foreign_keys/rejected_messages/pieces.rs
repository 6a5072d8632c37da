//! Splits a text of any format into the pieces that can be values of keys.
//!
//! Nothing is parsed, because a message is often rejected for its syntax. Instead, the text is split at ever weaker separators, and the
//! pieces of all steps count. So `{"to": "mail:ada@example.com"` has the pieces `mail:ada@example.com`, `ada@example.com` and `ada`.

use std::{collections::BTreeSet, mem};

use arrow::{compute::kernels::cast_utils::Parser, datatypes::Date32Type};
use lineate_types::limits;
use uuid::{Uuid, fmt::Hyphenated};

use super::values::may_be_number_or_time;

/// The most distinct pieces of one message.
const PIECES: usize = 1 << 16;
/// The greatest length of a piece: that of a key in hexadecimal digits.
const PIECE_BYTES: usize = 2 * limits::KEY_BYTES;
/// The most levels of documents in the strings of others.
const NESTING: usize = 8;
/// The most parts of a word that are one piece. `ada@example.com` has three.
const JOINED_PARTS: usize = 8;

/// Whether a character separates two pieces. The first argument is the character before it.
type Separator = fn(char, char) -> bool;

/// From the strongest to the weakest. A colon after a digit may be part of a time.
const SEPARATORS: [Separator; 4] = [
    |_, next| ",;|&=`()[]{}<>\t\r\n".contains(next),
    |previous, next| next == ':' && !previous.is_ascii_digit(),
    |_, next| next.is_whitespace(),
    |_, next| "/\\:#?".contains(next),
];

/// The methods return `None` if a limit is exceeded.
#[derive(Default)]
struct Pieces(BTreeSet<String>);

/// Returns the distinct pieces of some texts. `None` if there are too many, or they are nested too deeply.
pub(super) fn pieces_of(texts: &[&str]) -> Option<BTreeSet<String>> {
    let mut pieces = Pieces::default();
    texts.iter().try_for_each(|text| pieces.add_document(text, NESTING))?;
    Some(pieces.0)
}

impl Pieces {
    fn add_document(&mut self, text: &str, levels_left: usize) -> Option<()> {
        self.add(text)?;
        // Errors quote with backticks, and some languages with apostrophes.
        text.split('`').chain(text.split('\'')).try_for_each(|quoted| self.add(quoted))?;
        // If a quote is missing, strings change places with what is between them. So both count.
        for part in split_at_quotes(text) {
            self.add(part)?;
            self.add_unquoted(part, &SEPARATORS)?;
            if let Some(plain) = part.contains('\\').then(|| unescaped(part)).filter(|plain| plain != part) {
                self.add_document(&plain, levels_left.checked_sub(1)?)?;
            }
        }
        Some(())
    }

    fn add_unquoted(&mut self, text: &str, separators: &[Separator]) -> Option<()> {
        let text = text.trim_matches(|next: char| next.is_whitespace() || next == '\'');
        if text.is_empty() {
            return Some(());
        }
        self.add(text)?;
        if text.chars().all(char::is_alphanumeric) || is_one_value(text) {
            return Some(());
        }
        let Some((separates, weaker)) = separators.split_first() else { return self.add_parts(text) };
        let mut previous = ' ';
        let mut parts = text.split(move |next: char| separates(mem::replace(&mut previous, next), next));
        parts.try_for_each(|part| self.add_unquoted(part, weaker))
    }

    /// Adds what lies between any two marks of a word, such as `c_17` of `card-c_17.json`.
    fn add_parts(&mut self, word: &str) -> Option<()> {
        let is_mark = |next: char| !next.is_alphanumeric();
        let after_marks = word.match_indices(is_mark).map(|(at, mark)| at + mark.len());
        for start in [0].into_iter().chain(after_marks) {
            let (_, rest) = word.split_at(start);
            let ends = rest.match_indices(is_mark).map(|(at, _)| at).chain([rest.len()]);
            for end in ends.take(JOINED_PARTS).filter(|end| *end > 0) {
                self.add(rest.split_at(end).0)?;
            }
        }
        Some(())
    }

    fn add(&mut self, piece: &str) -> Option<()> {
        if piece.len() <= PIECE_BYTES && !self.0.contains(piece) {
            self.0.insert(piece.to_owned());
        }
        (self.0.len() <= PIECES).then_some(())
    }
}

/// Whether a text is a number, a date, a time or a UUID. Their parts would be the keys of others in almost every message.
fn is_one_value(text: &str) -> bool {
    let is_number = || text.ends_with(|last: char| last.is_ascii_digit()) && text.parse::<f64>().is_ok();
    (text.len() == Hyphenated::LENGTH && Uuid::try_parse(text).is_ok())
        || (may_be_number_or_time(text) && (is_number() || Date32Type::parse(text).is_some()))
}

/// Splits at the double quotes that no backslash escapes.
fn split_at_quotes(text: &str) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |next: char| {
        let is_quote = next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        is_quote
    })
}

/// Replaces the escapes of JSON. Other backslashes stay.
fn unescaped(text: &str) -> String {
    let (mut units, mut rest) = (Vec::new(), text);
    while let Some((before, after)) = rest.split_once('\\') {
        let (unit, bytes) = escape(after).unwrap_or((u16::from(b'\\'), 0));
        units.extend(before.encode_utf16().chain([unit]));
        rest = after.split_at(bytes).1;
    }
    units.extend(rest.encode_utf16());
    String::from_utf16_lossy(&units)
}

/// Reads what follows a backslash. Returns the unit of UTF-16 that it stands for, and its length in bytes.
fn escape(after: &str) -> Option<(u16, usize)> {
    let plain = match after.bytes().next()? {
        b'u' => return Some((u16::from_str_radix(after.get(1..5)?, 16).ok()?, 5)),
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        itself @ (b'"' | b'\'' | b'\\' | b'/') => itself,
        _ => return None,
    };
    Some((u16::from(plain), 1))
}
