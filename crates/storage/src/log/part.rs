//! A part of the log of one group as a file of its own (`docs/formats/backup.md`), for copies outside of a log.
//!
//! Its reader checks the format, and that the indexes are consecutive. Deliberately absent: a checksum. The file is named by its hash.

use bytes::Bytes;
use lineate_types::limits;

use super::LogEntry;
use crate::{Error, Result};

const MAGIC: &[u8; 8] = b"LINEPART";
/// The only supported version.
const VERSION: u32 = 1;
/// The bytes before the payload of an entry: its index, its term, and the length of the payload.
const ENTRY_HEADER: usize = 20;

/// Encodes consecutive entries.
pub fn encode_part(entries: &[LogEntry]) -> Vec<u8> {
    let payloads: usize = entries.iter().map(|entry| entry.payload.len()).sum();
    let mut part = Vec::with_capacity(MAGIC.len() + 4 + entries.len() * ENTRY_HEADER + payloads);
    part.extend_from_slice(MAGIC);
    part.extend_from_slice(&VERSION.to_le_bytes());
    for LogEntry { index, term, payload } in entries {
        let length = u32::try_from(payload.len()).expect("invariant: the log took the entry, and bounds it");
        part.extend_from_slice(&index.to_le_bytes());
        part.extend_from_slice(&term.to_le_bytes());
        part.extend_from_slice(&length.to_le_bytes());
        part.extend_from_slice(payload);
    }
    part
}

/// Decodes the entries of a part. Their payloads share its bytes.
///
/// # Errors
/// [`Error::Version`] if the part has another version, [`Error::Corrupt`] if it is damaged.
pub fn decode_part(part: Bytes) -> Result<Vec<LogEntry>> {
    let mut rest = part;
    if take(&mut rest, MAGIC.len())?[..] != MAGIC[..] {
        return Err(damaged("it does not begin with `LINEPART`"));
    }
    let version = u32::from_le_bytes(array(&mut rest)?);
    if version != VERSION {
        return Err(Error::Version { what: WHAT.to_owned(), found: version, known: VERSION });
    }
    let mut entries: Vec<LogEntry> = Vec::new();
    while !rest.is_empty() {
        let [index, term] = [array(&mut rest)?, array(&mut rest)?].map(u64::from_le_bytes);
        let length = u32::from_le_bytes(array(&mut rest)?) as usize;
        if length > limits::LOG_ENTRY_BYTES {
            return Err(damaged(format!(
                "entry {index} has {length} bytes; at most {} are allowed",
                limits::LOG_ENTRY_BYTES
            )));
        }
        if let Some(last) = entries.last()
            && last.index.checked_add(1) != Some(index)
        {
            return Err(damaged(format!("entry {index} follows entry {}", last.index)));
        }
        entries.push(LogEntry { index, term, payload: take(&mut rest, length)? });
    }
    Ok(entries)
}

const WHAT: &str = "a copied part of the raft log";

fn damaged(found: impl Into<String>) -> Error {
    Error::corrupt(WHAT, found)
}

fn take(rest: &mut Bytes, length: usize) -> Result<Bytes> {
    if length > rest.len() {
        return Err(damaged(format!("{length} bytes are expected, {} are left", rest.len())));
    }
    Ok(rest.split_to(length))
}

fn array<const N: usize>(rest: &mut Bytes) -> Result<[u8; N]> {
    let bytes = take(rest, N)?;
    Ok(*bytes.first_chunk().expect("invariant: `take` returns as many bytes as it was asked for"))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn entries() -> Vec<LogEntry> {
        let entry = |index, payload: &'static [u8]| LogEntry { index, term: 3, payload: payload.into() };
        vec![entry(258, b"abc"), entry(259, b"")]
    }

    #[test]
    fn golden_bytes_of_a_log_part() {
        let hex = hex::encode(encode_part(&entries()));
        expect!["4c494e45504152540100000002010000000000000300000000000000030000006162630301000000000000030000000000000000000000"].assert_eq(&hex);
        assert_eq!(decode_part(encode_part(&entries()).into()).expect("decodes"), entries());
        assert!(decode_part(encode_part(&[]).into()).expect("decodes").is_empty());
    }

    #[test]
    fn other_bytes_are_rejected() {
        let good = encode_part(&entries());
        let rejected = |change: &dyn Fn(&mut Vec<u8>)| {
            let mut part = good.clone();
            change(&mut part);
            decode_part(part.into()).expect_err("is rejected").to_string()
        };
        assert!(rejected(&|part| part[0] = b'X').contains("LINEPART"));
        assert!(rejected(&|part| part[8] = 2).contains("version 2"));
        assert!(rejected(&|part| part[35] = 9).contains("follows"), "a gap");
        assert!(rejected(&|part| part[31] = 0xff).contains("at most"), "a length beyond the limit");
        assert!(rejected(&|part| part.truncate(part.len() - 1)).contains("expected"));
    }
}
