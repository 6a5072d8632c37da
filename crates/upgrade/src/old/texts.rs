//! The files `sealed/texts-NNNNNN` of format 2: frames with a text, the name of a principal, or the mark of an erased text.

use std::{fs, path::Path};

use lineate_ledger::{Commitment, SealedText};
use lineate_types::Hash;
use minicbor::Decode;

use super::Input;
use crate::{Error, Result, directory::names};

/// The size of the header of a frame, without its check.
const HEADER_BYTES: usize = 44;
/// A check is the start of the BLAKE3 of the bytes before it.
const CHECK_BYTES: usize = 16;

/// An intact frame.
pub(crate) enum Frame {
    Text(SealedText),
    Principal(SealedText),
    Erased(Commitment),
}

/// A sealed text of version 1. Its commitment is computed as today.
#[derive(Decode)]
#[cbor(map)]
struct StoredText {
    #[cbor(n(1), with = "minicbor::bytes")]
    salt: [u8; 32],
    #[n(2)]
    text: String,
}

/// Calls `visit` with every intact frame, oldest first. Damaged ones are skipped, since they may have texts that no record needs.
///
/// # Errors
/// Any I/O error, and those of `visit`.
pub(crate) fn read(directory: &Path, mut visit: impl FnMut(Frame) -> Result<()>) -> Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    let is_texts =
        |name: &str| name.strip_prefix("texts-").is_some_and(|number| number.parse::<u32>().is_ok());
    for name in names(directory)?.into_iter().filter(|name| name.to_str().is_some_and(is_texts)) {
        let path = directory.join(name);
        let bytes = fs::read(&path).map_err(Error::io("read", &path))?;
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let (length, frame) = decode(rest).unzip();
            frame.map_or(Ok(()), &mut visit)?;
            rest = rest.get(length.unwrap_or(1)..).unwrap_or_default();
        }
    }
    Ok(())
}

/// Returns the frame at the start of some bytes, and its size.
fn decode(bytes: &[u8]) -> Option<(usize, Frame)> {
    let is_checked = |length: usize| {
        let check = bytes.get(length..length + CHECK_BYTES).zip(bytes.get(..length));
        check.is_some_and(|(check, covered)| Hash::of(covered).as_bytes().starts_with(check))
    };
    let mut input = Input(bytes.strip_prefix(b"LTXT").filter(|_| is_checked(HEADER_BYTES))?);
    let [kind, ..]: [u8; 4] = input.array()?;
    let length = u32::from_le_bytes(input.array()?) as usize;
    let commitment = Commitment(Hash::from_bytes(input.array()?));
    input.bytes(CHECK_BYTES)?;
    let end = HEADER_BYTES + CHECK_BYTES + length;
    let payload = input.bytes(length).filter(|_| is_checked(end))?;
    let text = || {
        let StoredText { salt, text } = minicbor::decode(payload).ok()?;
        SealedText::new(salt, text).ok().filter(|text| text.commitment() == commitment)
    };
    let frame = match kind {
        1 => Frame::Text(text()?),
        2 => Frame::Principal(text()?),
        3 => Frame::Erased(commitment),
        _ => return None,
    };
    Some((end + CHECK_BYTES, frame))
}
