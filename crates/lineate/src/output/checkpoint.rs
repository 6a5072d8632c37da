//! The state of the ledger that an answer was computed at.

use lineate_client::v1::Checkpoint;
use serde_json::{Map, Value, json};

/// A checkpoint in a sentence. It has all digits of the root, so that later answers can be checked against it.
pub(crate) fn line(checkpoint: &Checkpoint) -> String {
    format!("ledger head {}", head(checkpoint))
}

/// A checkpoint as `--head` takes it: `SIZE:ROOT`, with all digits of the root.
pub(crate) fn head(checkpoint: &Checkpoint) -> String {
    format!("{}:{}", checkpoint.size, hex::encode(&checkpoint.root))
}

/// Reads what [`head`] wrote.
///
/// # Errors
/// It is not a size and a root; the error says what would be right.
pub(crate) fn parse_head(text: &str) -> Result<Checkpoint, String> {
    let wrong = || "write SIZE:ROOT, the head that `lineate verify` printed".to_owned();
    let (size, digits) = text.split_once(':').ok_or_else(wrong)?;
    let size: u64 = size.parse().map_err(|_| wrong())?;
    let bytes = digits.as_bytes().chunks(2).map(|pair| {
        let is_hex = pair.len() == 2 && pair.iter().all(u8::is_ascii_hexdigit);
        let digits = std::str::from_utf8(pair).ok().filter(|_| is_hex)?;
        u8::from_str_radix(digits, 16).ok()
    });
    let root: Vec<u8> = bytes.collect::<Option<_>>().ok_or_else(wrong)?;
    let is_root = root.len() == ROOT_BYTES || (size == 0 && root.is_empty());
    if is_root { Ok(Checkpoint { size, root: root.into() }) } else { Err(wrong()) }
}

/// Bytes of a root.
const ROOT_BYTES: usize = 32;

/// `at ` and the checkpoint; nothing if there is none.
pub(crate) fn place(checkpoint: Option<&Checkpoint>) -> String {
    checkpoint.map_or(String::new(), |checkpoint| format!("at {}", line(checkpoint)))
}

/// Adds a checkpoint to a document: `size`, and `root` as hex.
pub(crate) fn put(document: &mut Value, checkpoint: Option<&Checkpoint>) {
    if let Value::Object(fields) = document {
        fields.extend(Map::from_iter([
            ("size".to_owned(), json!(checkpoint.map(|checkpoint| checkpoint.size))),
            ("root".to_owned(), json!(checkpoint.map(|checkpoint| hex::encode(&checkpoint.root)))),
        ]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_read_as_it_is_printed_and_nothing_else_is() {
        for (size, root) in [(17, vec![0xab; 32]), (0, Vec::new())] {
            let checkpoint = Checkpoint { size, root: root.into() };
            assert_eq!(parse_head(&head(&checkpoint)), Ok(checkpoint));
        }
        let root = "ab".repeat(32);
        for wrong in [
            String::new(),
            "17".to_owned(),
            "17:".to_owned(),
            root.clone(),
            format!("x:{root}"),
            format!("-1:{root}"),
            format!("17:{root}a"),
            format!("17:{root}ab"),
            format!("17:+b{}", &root[2..]),
            format!("17:é{}", &root[2..]),
        ] {
            assert!(parse_head(&wrong).is_err(), "{wrong}");
        }
    }
}
