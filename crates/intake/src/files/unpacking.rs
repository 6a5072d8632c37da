//! The text of a file, as a stream of UTF-8: without its compression, and from its encoding.

use std::io::{self, BufRead, BufReader, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_16BE, UTF_16LE};
use flate2::bufread::GzDecoder;
use liblzma::{bufread::XzDecoder, stream};
use lineate_types::{Hash, Hasher, NoticeCode, limits, phrase};

use super::{
    ForeignFile,
    archive::{self, Content, Member},
};
use crate::{Error, Notices, Result};

/// The size of buffers in bytes.
const CHUNK: usize = 64 * 1024;
/// How zstd refuses a window above its default limit of 128 MiB. Its errors have only a text.
const WINDOW_TOO_LARGE: &str = "requires too much memory";
/// The most memory of xz in bytes, and how it refuses more. Its highest preset needs 65 MiB.
const XZ_BYTES: u64 = 129 * 1024 * 1024;
const DICTIONARY_TOO_LARGE: &str = "memory limit reached";
/// The bytes that tell the compression.
const MAGIC_BYTES: u64 = 10;
/// A text with so many bytes of UTF-8 beyond ASCII does not have them by chance.
const TELLING_BYTES: usize = 256;

/// A stream of bytes.
pub(crate) type Stream = Box<dyn Read + Send>;

/// How the text of a file is packed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Packing {
    pub(super) compression: Option<Compression>,
    /// `None` for UTF-8.
    pub(crate) encoding: Option<&'static Encoding>,
    /// Whether it is no text, but an xlsx workbook.
    pub(crate) is_workbook: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Compression {
    Gzip,
    Zstd,
    Bzip2,
    Xz,
    Zip(Member),
}

impl Compression {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Bzip2 => "bzip2",
            Self::Xz => "xz",
            Self::Zip(_) => "zip",
        }
    }

    /// Explains an error of its decoder.
    fn explain(self, cause: &io::Error) -> io::Error {
        if cause.to_string().contains(WINDOW_TOO_LARGE) {
            return io::Error::other(
                "its zstd window is larger than 128 MiB, which is the limit; decompress it with `zstd -d --long=31`, \
                 or compress it with at most `--long=27`",
            );
        }
        if cause.to_string().contains(DICTIONARY_TOO_LARGE) {
            return io::Error::other(
                "its xz dictionary is larger than 128 MiB, which is the limit; decompress it first",
            );
        }
        io::Error::other(format!("its {} data is truncated or damaged: {cause}", self.name()))
    }
}

impl Packing {
    /// Finds the packing from the first bytes of a file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(crate) fn of(file: &ForeignFile) -> Result<Self> {
        let first = file.read_at(0, file.bytes().min(MAGIC_BYTES) as usize)?;
        let compression = match first.as_ref() {
            [0x1f, 0x8b, ..] => Some(Compression::Gzip),
            // The second is a frame without data, which parallel compressors begin with.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Compression::Zstd),
            // A block follows, or the end.
            [b'B', b'Z', b'h', b'1'..=b'9', next @ ..] if next == b"1AY&SY" || next == b"\x17rE8P\x90" => {
                Some(Compression::Bzip2)
            }
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Compression::Xz),
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => match archive::content(file)? {
                Content::Workbook => return Ok(Self { is_workbook: true, ..Self::default() }),
                Content::File(member) => Some(Compression::Zip(member)),
            },
            _ => None,
        };
        let is_workbook = matches!(compression, Some(Compression::Zip(member)) if member.is_workbook);
        let bytes = Self { compression, encoding: None, is_workbook };
        let first = if compression.is_some() { bytes.head(file, 4)?.into() } else { first };
        let encoding = match first.as_ref() {
            // This is UTF-32.
            [0xff, 0xfe, 0, 0, ..] => None,
            [0xff, 0xfe, ..] | [b'\t'..=b'~', 0, b'\t'..=b'~', 0, ..] => Some(UTF_16LE),
            [0xfe, 0xff, ..] | [0, b'\t'..=b'~', 0, b'\t'..=b'~', ..] => Some(UTF_16BE),
            _ => None,
        };
        Ok(Self { encoding, ..bytes })
    }

    /// The same packing with this encoding, unless the text is UTF-16 or UTF-8. A view that states one also gets ordinary files.
    ///
    /// # Errors
    /// The file cannot be read or unpacked.
    pub(crate) fn or_encoding(self, encoding: &'static Encoding, file: &ForeignFile) -> Result<Self> {
        if self.encoding.is_some() || encoding == encoding_rs::UTF_8 {
            return Ok(self);
        }
        let is_utf8 = is_utf8(self.open(&file.without_progress())?).map_err(|cause| unreadable(&cause))?;
        Ok(Self { encoding: (!is_utf8).then_some(encoding), ..self })
    }

    /// The first bytes of the text; fewer if it is shorter.
    ///
    /// # Errors
    /// The file cannot be read or unpacked.
    pub(crate) fn head(self, file: &ForeignFile, length: usize) -> Result<Vec<u8>> {
        let mut head = Vec::new();
        let text = self.open(&file.without_progress())?;
        text.take(length as u64).read_to_end(&mut head).map_err(|cause| unreadable(&cause))?;
        Ok(head)
    }

    /// Opens the text.
    ///
    /// # Errors
    /// There is no memory for the decoder.
    pub(crate) fn open(self, file: &ForeignFile) -> Result<Stream> {
        let mut text: Stream = Box::new(file.reader(0));
        if let Some(compression) = self.compression {
            let packed = BufReader::with_capacity(CHUNK, text);
            let decoder: Stream = match compression {
                Compression::Gzip => Box::new(GzipMembers(Some(GzDecoder::new(packed)))),
                Compression::Zstd => {
                    Box::new(zstd::Decoder::with_buffer(packed).map_err(|cause| unreadable(&cause))?)
                }
                Compression::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(packed)),
                Compression::Xz => Box::new(xz_decoder(packed).map_err(|cause| unreadable(&cause))?),
                Compression::Zip(member) => member.open(file)?,
            };
            text = Box::new(Unpacked { decoder, compression, file: file.clone(), bytes: 0 });
        }
        if let Some(encoding) = self.encoding {
            let (source, decoder) =
                (BufReader::with_capacity(CHUNK, text), encoding.new_decoder_with_bom_removal());
            text = Box::new(Decoded {
                source,
                decoder: Some(decoder),
                text: io::Cursor::default(),
                is_broken: false,
                encoding,
            });
        }
        Ok(text)
    }

    /// Records it for the lineage.
    pub(crate) fn record(self, notices: &Notices) {
        self.compression.iter().for_each(|compression| notices.record("compression", compression.name()));
        self.encoding.iter().for_each(|encoding| notices.record("encoding", encoding.name()));
        if matches!(self.compression, Some(Compression::Zip(member)) if member.has_documents) {
            notices.add(
                NoticeCode::PartIgnored,
                "",
                "the documents in the archive, such as a README, are left out",
            );
        }
    }
}

impl ForeignFile {
    /// The hash that a compressed file has once it is unpacked. Returns `None` for other files, if `is_cancelled` returns true, and if
    /// it cannot be unpacked, which loading it reports.
    pub fn unpacked_hash(&self, is_cancelled: &dyn Fn() -> bool) -> Option<Hash> {
        let packing = Packing::of(self).ok().filter(|packing| packing.compression.is_some())?;
        let mut bytes = Packing { encoding: None, ..packing }.open(&self.without_progress()).ok()?;
        let (mut hasher, mut chunk) = (Hasher::new(), vec![0; CHUNK]);
        while !is_cancelled() {
            let length = bytes.read(&mut chunk).ok()?;
            if length == 0 {
                return Some(Hash::finish(&hasher));
            }
            hasher.update(chunk.get(..length)?);
        }
        None
    }
}

/// Decodes one xz stream after the other, with limited memory.
pub(super) fn xz_decoder<R: BufRead>(packed: R) -> io::Result<XzDecoder<R>> {
    Ok(XzDecoder::new_stream(packed, stream::Stream::new_stream_decoder(XZ_BYTES, stream::CONCATENATED)?))
}

/// Checks that so many bytes of a file may unpack to so many.
pub(super) fn check_unpacked(unpacked: u64, packed: u64) -> io::Result<()> {
    let limit = packed.saturating_mul(limits::INTAKE_TEXT_EXPANSION as u64);
    if unpacked <= limit.max(limits::INTAKE_LEAST_BYTES as u64) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "it unpacks to more than {} MiB and {} times its size, which is the limit; if the data is correct, decompress it first",
        limits::INTAKE_LEAST_BYTES >> 20,
        limits::INTAKE_TEXT_EXPANSION
    )))
}

/// Reads a text until it has shown whether it is UTF-8.
fn is_utf8(mut text: Stream) -> io::Result<bool> {
    let (mut chunk, mut beyond_ascii) = (Vec::new(), 0);
    while beyond_ascii < TELLING_BYTES {
        if text.by_ref().take(CHUNK as u64).read_to_end(&mut chunk)? == 0 {
            return Ok(chunk.is_empty());
        }
        let valid = match str::from_utf8(&chunk) {
            Ok(valid) => valid.len(),
            // A character goes on in the next chunk.
            Err(cause) if cause.error_len().is_none() => cause.valid_up_to(),
            Err(_) => return Ok(false),
        };
        beyond_ascii += chunk.drain(..valid).filter(|byte| !byte.is_ascii()).count();
    }
    Ok(true)
}

/// The error about a stream that fails.
pub(crate) fn unreadable(cause: &io::Error) -> Error {
    Error::Format(phrase!("the text cannot be read: {cause}"))
}

/// Decompresses a file, up to a limit that grows with what has been read of it. So a large file that unpacks beyond it is refused as soon as a
/// small one.
struct Unpacked {
    decoder: Stream,
    compression: Compression,
    file: ForeignFile,
    bytes: u64,
}

impl Read for Unpacked {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.decoder.read(buffer).map_err(|cause| self.compression.explain(&cause))?;
        self.bytes += length as u64;
        // An archive declares its sizes, which were checked.
        if !matches!(self.compression, Compression::Zip(_)) {
            check_unpacked(self.bytes, self.file.bytes_read())?;
        }
        Ok(length)
    }
}

/// Decodes one member of a gzip file after the other. Unlike the decoder of the library, it accepts zeros behind the last one, as
/// `gzip` does. It has no decoder at the end.
struct GzipMembers(Option<GzDecoder<BufReader<Stream>>>);

impl Read for GzipMembers {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let length = member.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            let is_last = skip_padding(member.get_mut())?;
            self.0 = self.0.take().filter(|_| !is_last).map(|member| GzDecoder::new(member.into_inner()));
        }
        Ok(0)
    }
}

/// Skips the zeros at the end of a file, and returns whether it has ended. Zeros before other data can be a lost member, and are an error.
fn skip_padding(rest: &mut impl BufRead) -> io::Result<bool> {
    if rest.fill_buf()?.first().is_some_and(|byte| *byte != 0) {
        return Ok(false);
    }
    match rest.bytes().find(|byte| !matches!(byte, Ok(0))).transpose()? {
        None => Ok(true),
        Some(_) => Err(io::Error::other("it has zeros between its members")),
    }
}

/// Decodes another encoding than UTF-8. Unlike the adapters of the library, it replaces nothing.
struct Decoded {
    source: BufReader<Stream>,
    /// `None` at the end.
    decoder: Option<Decoder>,
    text: io::Cursor<Vec<u8>>,
    is_broken: bool,
    encoding: &'static Encoding,
}

impl Read for Decoded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.text.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            if self.is_broken {
                return Err(io::Error::other(format!(
                    "it is truncated, or not valid {}",
                    self.encoding.name()
                )));
            }
            let Some(decoder) = &mut self.decoder else { return Ok(0) };
            let (source, mut text) = (self.source.fill_buf()?, std::mem::take(&mut self.text).into_inner());
            let is_last = source.is_empty();
            text.resize(2 * CHUNK, 0);
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(source, &mut text, is_last);
            self.source.consume(read);
            text.truncate(written);
            self.text = io::Cursor::new(text);
            self.is_broken = matches!(result, DecoderResult::Malformed(..));
            self.decoder.take_if(|_| is_last);
        }
    }
}
