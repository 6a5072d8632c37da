//! Finds the table in a zip archive: its only file with data, or the workbook that the archive itself is.

use std::io::{self, Read};

use lineate_types::phrase;
use zip::{ZipArchive, result::ZipError};

use super::{ForeignFile, Stream, handle::FileReader, pipe::piped, unpacking::check_unpacked, unreadable};
use crate::{Error, Result, conversion_error::excerpt};

/// What to do about a spreadsheet that is not read.
pub(super) const OTHER_WORKBOOK: &str = "a workbook with a password, or in another format than xlsx; save it as xlsx without a password, or as CSV";
/// The names of files that describe a table, without their extensions, and the extensions of such files.
const DOCUMENT_NAMES: [&str; 5] = ["readme", "license", "licence", "changelog", "manifest"];
const DOCUMENT_EXTENSIONS: [&str; 9] = ["md", "rst", "html", "pdf", "doc", "docx", "names", "png", "jpg"];
/// The most files that an error lists.
const LISTED: usize = 5;
/// The size of the buffer in bytes.
const CHUNK: usize = 64 * 1024;

/// What an archive has.
pub(super) enum Content {
    Workbook,
    File(Member),
}

/// The file with the data.
#[derive(Debug, Clone, Copy)]
pub(super) struct Member {
    index: usize,
    /// Whether it has the name of a workbook.
    pub(super) is_workbook: bool,
    /// Whether the archive has documents beside it.
    pub(super) has_documents: bool,
}

/// # Errors
/// The archive is damaged, does not have exactly one file with data, or unpacks beyond the limit.
pub(super) fn content(file: &ForeignFile) -> Result<Content> {
    let archive = open(file)?;
    let entries = entries(&archive)?;
    let has = |is_wanted: fn(&str) -> bool| entries.iter().any(|entry| is_wanted(&entry.path));
    if has(|path| path.starts_with("xl/workbook") && path.ends_with(".xml")) {
        return Ok(Content::Workbook);
    }
    if has(|path| ["xl/workbook.bin", "meta-inf/manifest.xml"].contains(&path)) {
        return Err(Error::Format(phrase!("the file is {OTHER_WORKBOOK}")));
    }
    let files: Vec<&Entry> = entries.iter().filter(|entry| !entry.is_hidden()).collect();
    let tables: Vec<&Entry> = files.iter().copied().filter(|entry| !entry.is_document()).collect();
    let [table] = tables[..] else { return Err(not_one(&tables)) };
    if table.is_encrypted {
        return Err(Error::Format("the zip archive has a password; unpack it first".into()));
    }
    check_unpacked(table.bytes, file.bytes()).map_err(|cause| unreadable(&cause))?;
    let is_workbook = table.path.ends_with(".xlsx");
    Ok(Content::File(Member { index: table.index, is_workbook, has_documents: files.len() > 1 }))
}

impl Member {
    /// Opens its bytes. The library checks their number and their checksum.
    ///
    /// # Errors
    /// The archive is damaged.
    pub(super) fn open(self, file: &ForeignFile) -> Result<Stream> {
        let (mut archive, file) = (open(file)?, file.clone());
        piped(move |out| {
            let mut member = archive.by_index(self.index).map_err(io::Error::other)?;
            let (mut buffer, mut bytes) = (vec![0; CHUNK], 0);
            loop {
                let length = member.read(&mut buffer)?;
                if length == 0 {
                    return Ok(());
                }
                out.write_all(buffer.get(..length).unwrap_or_default())?;
                bytes += length as u64;
                file.set_share_read(bytes, member.size());
            }
        })
    }
}

/// A file or a directory of an archive.
pub(super) struct Entry {
    index: usize,
    name: String,
    /// The name in lower case, with slashes.
    pub(super) path: String,
    /// Its size when it is unpacked.
    pub(super) bytes: u64,
    is_encrypted: bool,
}

impl Entry {
    /// Whether it is a directory, or what macOS or Spark add.
    fn is_hidden(&self) -> bool {
        self.path.starts_with("__macosx/")
            || self.path.ends_with('/')
            || self.file_name().starts_with('.')
            || self.file_name() == "_success"
    }

    fn is_document(&self) -> bool {
        let (stem, extension) = self.file_name().rsplit_once('.').unwrap_or((self.file_name(), ""));
        DOCUMENT_NAMES.contains(&stem) && extension != "csv" || DOCUMENT_EXTENSIONS.contains(&extension)
    }

    fn file_name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

/// Reads the directory of an archive, which does not count as progress.
pub(super) fn open(file: &ForeignFile) -> Result<ZipArchive<FileReader>> {
    ZipArchive::new(file.without_progress().reader(0)).map_err(damaged)
}

pub(super) fn entries(archive: &ZipArchive<FileReader>) -> Result<Vec<Entry>> {
    if archive.has_duplicate_names() {
        return Err(Error::Format("the zip archive has two files of the same name; write it again".into()));
    }
    let entry = |index| {
        let entry = archive.by_index_data(index)?;
        let name = entry.name()?.into_owned();
        let path = name.to_lowercase().replace('\\', "/");
        Ok(Entry { index, name, path, bytes: entry.size(), is_encrypted: entry.encrypted() })
    };
    (0..archive.len()).map(entry).collect::<std::result::Result<_, ZipError>>().map_err(damaged)
}

/// At most so many bytes of the first file whose path has this end. Empty if there is none.
pub(super) fn read_part(file: &ForeignFile, end: &str, most: usize) -> Result<Vec<u8>> {
    let mut archive = open(file)?;
    let mut bytes = Vec::new();
    if let Some(entry) = entries(&archive)?.iter().find(|entry| entry.path.ends_with(end)) {
        let part = archive.by_index(entry.index).map_err(damaged)?;
        part.take(most as u64).read_to_end(&mut bytes).map_err(|cause| unreadable(&cause))?;
    }
    Ok(bytes)
}

fn damaged(cause: ZipError) -> Error {
    Error::Format(phrase!("the zip archive or workbook is truncated or damaged: {cause}"))
}

fn not_one(tables: &[&Entry]) -> Error {
    if tables.is_empty() {
        return Error::Format("the zip archive has no file with data".into());
    }
    let names: Vec<String> = tables.iter().take(LISTED).map(|entry| excerpt(&entry.name)).collect();
    Error::Format(phrase!(
        "the zip archive has {} files, such as {}; unpack it, and name the directory or some of its files",
        tables.len(),
        names.join(", ")
    ))
}
