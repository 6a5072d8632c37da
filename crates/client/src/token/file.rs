//! A file with a token, which another program replaces before the token expires.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use lineate_types::limits;
use tonic::metadata::{Ascii, MetadataValue};

use super::Token;

/// How often a file is read that looks unchanged. Two writes can have the same length and time.
const REREAD_PAUSE: Duration = Duration::from_secs(1);

/// The newest token of a file.
#[derive(Debug)]
pub(super) struct TokenFile {
    path: PathBuf,
    last: Mutex<LastRead>,
}

#[derive(Debug)]
struct LastRead {
    header: MetadataValue<Ascii>,
    /// The length of the file and the time of its last change.
    version: Option<(u64, Option<SystemTime>)>,
    at: Instant,
}

impl TokenFile {
    /// `header` has the token that was read first.
    pub(super) fn new(path: PathBuf, header: MetadataValue<Ascii>) -> Self {
        Self { path, last: Mutex::new(LastRead { header, version: None, at: Instant::now() }) }
    }

    /// The value of the header `authorization` for a request that is sent now.
    pub(super) fn header(&self) -> MetadataValue<Ascii> {
        // A pipe can only be read once.
        let metadata = fs::metadata(&self.path).ok().filter(fs::Metadata::is_file);
        let version = metadata.map(|metadata| (metadata.len(), metadata.modified().ok()));
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if version.is_some() && (version != last.version || last.at.elapsed() >= REREAD_PAUSE) {
            (last.version, last.at) = (version, Instant::now());
            if let Some(header) = read(&self.path).ok().and_then(|text| Token::new(&text).ok()?.header().ok())
            {
                last.header = header;
            }
        }
        last.header.clone()
    }
}

/// Reads a file, unless it is longer than any token that a server takes.
pub(super) fn read(path: &Path) -> io::Result<String> {
    let (mut text, most) = (String::new(), u64::from(limits::HEADER_BYTES));
    if File::open(path)?.take(most + 1).read_to_string(&mut text)? as u64 > most {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a token has {most} bytes at most")));
    }
    Ok(text)
}
