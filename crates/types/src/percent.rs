//! Percent-encoding, which lets names and values contain the characters that separate them.

use std::borrow::Cow;

/// A text is not percent-encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PercentError {
    /// A `%` does not begin an encoded byte.
    #[error("a `%` in `{0}` is not followed by two hex digits; write % itself as %25")]
    NoDigits(String),
    /// The decoded bytes are not UTF-8.
    #[error("`{0}` does not decode to UTF-8 text")]
    NotText(String),
}

/// Decodes a text in which some bytes are written as `%` and two hexadecimal digits.
///
/// # Errors
/// A `%` is not followed by two digits, or the decoded bytes are not UTF-8.
pub fn percent_decode(text: &str) -> Result<Cow<'_, str>, PercentError> {
    if !text.contains('%') {
        return Ok(Cow::Borrowed(text));
    }
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let decoded = tail
            .get(..2)
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
            .and_then(|digits| u8::from_str_radix(digits, 16).ok())
            .ok_or_else(|| PercentError::NoDigits(text.to_owned()))?;
        bytes.push(decoded);
        rest = tail.get(2..).unwrap_or_default();
    }
    String::from_utf8(bytes).map(Cow::Owned).map_err(|_| PercentError::NotText(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_bytes_are_decoded_and_others_stay() {
        for (text, expected) in
            [("", ""), ("größer", "größer"), ("L%2CA%3d%25", "L,A=%"), ("gr%C3%B6%C3%9F", "größ")]
        {
            assert_eq!(percent_decode(text).as_deref(), Ok(expected), "{text}");
        }
        for text in ["%", "a%4", "%zz", "%+1"] {
            assert_eq!(percent_decode(text), Err(PercentError::NoDigits(text.to_owned())), "{text}");
        }
        assert_eq!(percent_decode("%ff"), Err(PercentError::NotText("%ff".to_owned())));
    }
}
