//! ZIP files without compression and without times, so that equal files make equal archives (APPNOTE 6.3).

use std::io::{self, Write};

use super::File;

const LOCAL: [u8; 4] = *b"PK\x03\x04";
const CENTRAL: [u8; 4] = *b"PK\x01\x02";
const END: [u8; 4] = *b"PK\x05\x06";
/// The version that can read them: 1.0.
const VERSION: u16 = 10;
/// The attributes are those of Unix.
const MADE_BY: u16 = 3 << 8 | VERSION;
/// Names are UTF-8.
const FLAGS: u16 = 1 << 11;
/// The first day that the format knows: 1980-01-01.
const DATE: u16 = 1 << 5 | 1;
/// A regular file that all users can read.
const ATTRIBUTES: u32 = 0o100_644 << 16;

/// Writes files in a row.
///
/// # Errors
/// The output cannot be written, or the files take more than 4 GiB.
pub(super) fn write<'a>(files: impl Iterator<Item = &'a File>, output: &mut impl Write) -> io::Result<()> {
    let (mut written, mut central, mut count) = (0_u64, Vec::new(), 0_u64);
    for File { name, content } in files {
        let start = fits(written)?;
        let shared = shared(name, content)?;
        let header = [&LOCAL[..], &VERSION.to_le_bytes(), &shared, name.as_bytes()].concat();
        output.write_all(&header)?;
        output.write_all(content)?;
        written += (header.len() + content.len()) as u64;
        central.extend([&CENTRAL[..], &MADE_BY.to_le_bytes(), &VERSION.to_le_bytes(), &shared].concat());
        // No comment, the first disk, no internal attributes.
        central.extend([0; 6]);
        central.extend(ATTRIBUTES.to_le_bytes());
        central.extend(start.to_le_bytes());
        central.extend(name.as_bytes());
        count += 1;
    }
    let (start, length, count) = (fits(written)?, fits(central.len() as u64)?, fits(count)?);
    let count = u16::try_from(count).map_err(|_| too_large())?;
    output.write_all(&central)?;
    output.write_all(&END)?;
    // One disk, which has all files.
    output.write_all(&[0; 4])?;
    output.write_all(&[count.to_le_bytes(), count.to_le_bytes()].concat())?;
    output.write_all(&[length.to_le_bytes(), start.to_le_bytes()].concat())?;
    // No comment.
    output.write_all(&[0; 2])
}

/// What both headers of a file have, from the flags to the length of the extra field.
fn shared(name: &str, content: &[u8]) -> io::Result<Vec<u8>> {
    let size = fits(content.len() as u64)?.to_le_bytes();
    let name = u16::try_from(name.len()).map_err(|_| too_large())?;
    let (stored, midnight, extra) = ([0; 2], [0; 2], [0; 2]);
    let crc = crc32fast::hash(content).to_le_bytes();
    let parts: [&[u8]; 9] = [
        &FLAGS.to_le_bytes(),
        &stored,
        &midnight,
        &DATE.to_le_bytes(),
        &crc,
        &size,
        &size,
        &name.to_le_bytes(),
        &extra,
    ];
    Ok(parts.concat())
}

fn fits(number: u64) -> io::Result<u32> {
    u32::try_from(number).map_err(|_| too_large())
}

fn too_large() -> io::Error {
    io::Error::new(io::ErrorKind::FileTooLarge, "an archive has at most 4 GiB")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn an_archive_has_the_published_form() {
        let files = [("a.txt", "one"), ("b.txt", "")]
            .map(|(name, content)| File { name: name.to_owned(), content: content.into() });
        let mut bytes = Vec::new();
        write(files.iter(), &mut bytes).expect("writes");
        let hex = hex::encode(&bytes);
        expect!["504b03040a000008000000002100f1866c7a030000000300000005000000612e7478746f6e65504b03040a00000800000000210000000000000000000000000005000000622e747874504b01020a030a000008000000002100f1866c7a0300000003000000050000000000000000000000a48100000000612e747874504b01020a030a000008000000002100000000000000000000000000050000000000000000000000a48126000000622e747874504b0506000000000200020066000000490000000000"].assert_eq(&hex);
    }
}
