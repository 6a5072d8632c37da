//! Estimates the memory of a request in JSON before it is parsed, because a few bytes can become an object of hundreds.

use crate::{Error, Result};

/// The memory that the structure of one parsed request may take.
const BUDGET_BYTES: usize = 192 * 1024 * 1024;
/// The estimates for one object, and for any value.
const OBJECT_BYTES: usize = 512;
const VALUE_BYTES: usize = 48;
/// In a request with rows or entities, deeper lists and objects are values of features, which stay text.
const PARSED_DEPTH: usize = 3;

/// Checks that a document can be parsed within the budget. It need not be valid.
///
/// # Errors
/// It has too many values.
pub fn check(json: &[u8]) -> Result<()> {
    check_to_depth(json, usize::MAX)
}

/// Like [`check`], for rows or entities. The elements of their vectors and lists do not count.
///
/// # Errors
/// It has too many values.
pub fn check_rows(json: &[u8]) -> Result<()> {
    check_to_depth(json, PARSED_DEPTH)
}

fn check_to_depth(json: &[u8], parsed_depth: usize) -> Result<()> {
    if json.len() <= BUDGET_BYTES / OBJECT_BYTES || estimate(json, parsed_depth) <= BUDGET_BYTES {
        return Ok(());
    }
    Err(Error::Invalid("the body has too many values; send them in several requests".into()))
}

fn estimate(json: &[u8], parsed_depth: usize) -> usize {
    let (mut bytes, mut depth, mut is_in_string) = (0, 0_usize, false);
    let mut rest = json.iter();
    while let Some(byte) = rest.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = rest.next(),
            _ if is_in_string => {}
            b'{' | b'[' => {
                depth += 1;
                if depth <= parsed_depth {
                    bytes += if *byte == b'{' { OBJECT_BYTES } else { VALUE_BYTES };
                }
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' if depth <= parsed_depth => bytes += VALUE_BYTES,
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
        assert_eq!(estimate(br#"{"a": "{,\",[\\", "b": [1, 2]}"#, 2), OBJECT_BYTES + 3 * VALUE_BYTES);
    }

    #[test]
    fn a_vector_is_one_value_of_a_row() {
        let of = |json: &str| estimate(json.as_bytes(), PARSED_DEPTH);
        assert_eq!(of(r#"{"df": {"x": [[0, 1, 0], [1, 0, 0]]}}"#), of(r#"{"df": {"x": [0, 1]}}"#));
    }
}
