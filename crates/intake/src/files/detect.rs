//! Detects the format of a file from its content. The file name only matters if there is no content.

use std::fmt;

use lineate_types::phrase;

use super::{ForeignFile, Packing, archive::OTHER_WORKBOOK, avro};
use crate::{Error, Result};

/// A supported file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileFormat {
    /// Apache Parquet.
    Parquet,
    /// The Arrow IPC file format, also called Feather 2.
    ArrowFile,
    /// The Arrow IPC streaming format.
    ArrowStream,
    /// One JSON object per line, or an array of objects.
    Ndjson,
    /// RFC 4180 with a header line, or a sheet of an xlsx workbook.
    Csv,
    /// An Avro container file.
    Avro,
}

impl FileFormat {
    /// Returns the name of the format in the ledger.
    pub const fn family(self) -> &'static str {
        match self {
            Self::Parquet => "parquet",
            Self::ArrowFile | Self::ArrowStream | Self::Avro => "arrow",
            Self::Ndjson => "ndjson",
            Self::Csv => "csv",
        }
    }
}

impl fmt::Display for FileFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Parquet => "parquet",
            Self::ArrowFile => "arrow file",
            Self::ArrowStream => "arrow stream",
            Self::Ndjson => "ndjson",
            Self::Csv => "csv",
            Self::Avro => "avro",
        })
    }
}

/// The number of bytes to inspect.
const HEAD: usize = 4_096;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const TWICE: &str = "compressed twice; decompress it first";
/// Unsupported formats by their first bytes, with a suggestion.
const REFUSED: [(&[u8], &str); 19] = [
    (b"PARE", "a parquet file with an encrypted footer; decrypt it first"),
    (b"\x1f\x8b", TWICE),
    (b"\x28\xb5\x2f\xfd", TWICE),
    (b"BZh", TWICE),
    (b"\xfd7zXZ", TWICE),
    (b"\x04\x22\x4d\x18", "compressed with lz4; decompress it first, or use gzip or zstd"),
    (b"7z\xbc\xaf", "a 7z archive; unpack it first"),
    (b"PK\x03\x04", TWICE),
    (b"\xd0\xcf\x11\xe0", OTHER_WORKBOOK),
    (b"ORC", "an orc file; write it as parquet"),
    (b"FEA1", "a feather file of version 1; write version 2"),
    (b"SQLite format 3", "an SQLite database; export a table as CSV"),
    (b"\x89HDF", "an HDF5 file; write it as parquet"),
    (b"\x80\x04\x95", "a pickle of Python; write it as parquet"),
    (b"\x80\x05\x95", "a pickle of Python; write it as parquet"),
    (b"X\n\0\0", "an RDS file of R; write it as parquet or CSV"),
    (b"RDX", "a workspace of R; write a table as parquet or CSV"),
    (b"\xff\xfe\0\0", "text in UTF-32; write it as UTF-8"),
    (b"\0\0\xfe\xff", "text in UTF-32; write it as UTF-8"),
];

/// The extensions of formats that have a header or a footer even without rows.
const NEVER_EMPTY: [&str; 15] = [
    "parquet", "parq", "pq", "arrow", "arrows", "feather", "ipc", "orc", "avro", "xlsx", "zip", "gz", "zst",
    "bz2", "xz",
];

/// Whether a file or a stream with these first bytes is NDJSON in UTF-8, and not compressed.
pub fn is_json_lines(head: &[u8]) -> bool {
    let text = head.strip_prefix(BYTE_ORDER_MARK).unwrap_or(head).trim_ascii_start();
    text.first().is_none_or(|first| *first == b'{') && !spans_lines(text) && text.get(1) != Some(&0)
}

/// Whether JSON is an array, or has objects that take several lines or share one.
pub(crate) fn spans_lines(head: &[u8]) -> bool {
    let text = head.strip_prefix(BYTE_ORDER_MARK).unwrap_or(head).trim_ascii_start();
    [&b"["[..], b"{\n", b"{\r"].iter().any(|start| text.starts_with(start)) || shares_first_line(text)
}

/// Whether another object follows the first one without a line break, as in the files of Amazon Data Firehose.
fn shares_first_line(text: &[u8]) -> bool {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<serde::de::IgnoredAny>();
    matches!(values.next(), Some(Ok(_)))
        && text.iter().skip(values.byte_offset()).find(|byte| !matches!(byte, b' ' | b'\t')) == Some(&b'{')
}

pub(super) fn format(file: &ForeignFile) -> Result<FileFormat> {
    let packing = Packing::of(file)?;
    if packing.is_workbook {
        return Ok(FileFormat::Csv);
    }
    let head = packing.head(file, HEAD)?;
    let extension = file.name().rsplit_once('.').map(|(_, extension)| extension.to_ascii_lowercase());
    if let Some(extension) = extension.filter(|extension| NEVER_EMPTY.contains(&extension.as_str()))
        && packing.compression.is_none()
        && file.bytes() <= HEAD as u64
        && head.trim_ascii().is_empty()
    {
        return Err(Error::Format(phrase!(
            "the file is empty, which a `.{extension}` file never is, even without rows; its export has probably failed, so write it \
             again, or remove it"
        )));
    }
    let typed = match head.as_slice() {
        head if head.starts_with(b"PAR1") => FileFormat::Parquet,
        head if head.starts_with(b"ARROW1") => FileFormat::ArrowFile,
        head if head.starts_with(avro::MAGIC) => FileFormat::Avro,
        [0xff, 0xff, 0xff, 0xff, ..] => FileFormat::ArrowStream,
        head => return format_of_text(head),
    };
    match packing.compression {
        None => Ok(typed),
        Some(compression) => Err(Error::Format(phrase!(
            "the file is {} inside {}; decompress it first, since the format has compression of its own",
            if typed == FileFormat::Avro { "avro" } else { typed.family() },
            compression.name()
        ))),
    }
}

fn format_of_text(head: &[u8]) -> Result<FileFormat> {
    if let Some(what) = refused(head) {
        return Err(Error::Format(phrase!("the file is {what}")));
    }
    let text = head.strip_prefix(BYTE_ORDER_MARK).unwrap_or(head).trim_ascii_start();
    match text {
        // Without any text, there are no objects.
        [] | [b'{', ..] => Ok(FileFormat::Ndjson),
        [b'[', rest @ ..] => match rest.trim_ascii_start().first() {
            None | Some(b'{' | b']') => Ok(FileFormat::Ndjson),
            Some(b'[' | b'"') => Err(Error::Format(
                "the file is a json array of other things than objects; write one object a row, in pandas with `orient=\"records\"`".into(),
            )),
            // Some databases write names in brackets.
            Some(_) => Ok(FileFormat::Csv),
        },
        [b'/', b'/', ..] | [b'`', b'`', b'`', ..] if continues_with_object(text) => Err(Error::Format(
            "the file is json with a comment or a code fence in its first line; remove all lines that are not json".into(),
        )),
        _ => Ok(FileFormat::Csv),
    }
}

/// Whether the second line begins like a JSON object.
fn continues_with_object(text: &[u8]) -> bool {
    text.split(|byte| *byte == b'\n').nth(1).is_some_and(|line| line.starts_with(b"{\""))
}

/// What a file is, if it is not text. A header can begin like a magic number: `PARENT_ID` and `ORCID` do.
fn refused(head: &[u8]) -> Option<&'static str> {
    let has_controls =
        |bytes: &[u8]| bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace());
    let is_binary = |bytes: &[u8]| {
        has_controls(bytes) || str::from_utf8(bytes).is_err_and(|cause| cause.error_len().is_some())
    };
    let known = REFUSED.iter().find(|(magic, _)| head.starts_with(magic));
    let first_line = head.split(|byte| matches!(byte, b'\n' | b'\r')).find(|line| !line.is_empty());
    match known.filter(|(magic, _)| has_controls(head) || !magic.is_ascii() || head.len() == magic.len()) {
        Some((_, what)) => Some(what),
        None if head.get(257..262) == Some(b"ustar") && head.contains(&0) => {
            Some("a tar archive; unpack it first")
        }
        // The length of a message, and the start of its table.
        None if matches!(head, [_, _, _, 0, 0x0c..=0x18, 0, 0, 0, ..]) => {
            Some("an arrow stream in the format before version 0.15; write it again with a later library")
        }
        None if first_line.is_some_and(|line| line.contains(&0) || is_binary(line) && head.contains(&0)) => {
            Some("of an unknown file format; expected parquet, arrow, avro, json, csv or xlsx")
        }
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_below_a_comment_is_not_taken_for_csv() {
        for first in ["// exported today", "```json"] {
            let refusal = format_of_text(format!("{first}\n{{\"id\": 1}}\n").as_bytes()).expect_err(first);
            assert!(refusal.to_string().contains("remove all lines that are not json"), "{refusal}");
        }
        assert_eq!(format_of_text(b"// exported today\nid,name\n").ok(), Some(FileFormat::Csv));
    }
}
