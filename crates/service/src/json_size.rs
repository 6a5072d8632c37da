//! Estimates the memory of a request in JSON before it is parsed, because a few bytes can become an object of hundreds. Internal.

use crate::{Error, Result};

/// The memory that the structure of one parsed request may take.
const BUDGET_BYTES: usize = 192 * 1024 * 1024;
/// The estimates for one object, and for any value.
const OBJECT_BYTES: usize = 512;
const VALUE_BYTES: usize = 48;
/// Deeper objects are values of features, which stay text.
const PARSED_DEPTH: usize = 3;

/// Checks that a document can be parsed within the budget. It need not be valid.
///
/// # Errors
/// It has too many values.
pub fn check(json: &[u8]) -> Result<()> {
    if json.len() <= BUDGET_BYTES / OBJECT_BYTES || estimate(json) <= BUDGET_BYTES {
        return Ok(());
    }
    Err(Error::Invalid("the body has too many values; send them in several requests".into()))
}

fn estimate(json: &[u8]) -> usize {
    let (mut bytes, mut depth, mut is_in_string) = (0, 0_usize, false);
    let mut rest = json.iter();
    while let Some(byte) = rest.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = rest.next(),
            _ if is_in_string => {}
            b'{' | b'[' => {
                depth += 1;
                bytes += if *byte == b'{' && depth <= PARSED_DEPTH { OBJECT_BYTES } else { VALUE_BYTES };
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => bytes += VALUE_BYTES,
            _ => {}
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_in_a_string_is_not_counted() {
        assert_eq!(estimate(br#"{"a": "{,\",[\\", "b": [1, 2]}"#), OBJECT_BYTES + 3 * VALUE_BYTES);
    }
}
