//! Reads the files of a training set in parts, from a directory or a bucket.
//!
//! The recorded location is the text of another user. So content is only returned if it has the recorded size and hash: no other file can
//! be made to leave this machine.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use lineate_client::v1::{Part, verify_report::Finding};
use lineate_os::RemoteDirectory;
use lineate_sources::bucket;
use lineate_types::{ErrorKind, Hash};
use object_store::path::Path as Key;

use crate::{
    error::Error,
    local_path,
    output::{number, plain},
    remote::{self, Prefix},
};

/// The directory with the files.
#[derive(Clone)]
pub(super) enum PartFiles {
    Local(PathBuf),
    Bucket { url: String, objects: Prefix },
}

/// What has the name of a part.
enum Found {
    Nothing,
    OtherSize(u64),
    Content(Vec<u8>),
}

impl PartFiles {
    /// The directory that the caller has named. Requests nothing yet.
    ///
    /// # Errors
    /// Those of [`Prefix::open`].
    pub(super) fn at(path: &Path) -> Result<Self, Error> {
        match remote::url_of(path) {
            Some(url) => Ok(Self::Bucket { url: url.to_owned(), objects: Prefix::open(url)? }),
            None => Ok(Self::Local(path.to_owned())),
        }
    }

    /// The directory that was recorded with a training set.
    ///
    /// # Errors
    /// It was erased, or is a URL that this program cannot read.
    pub(super) fn recorded(dataset: &str, location: &str) -> Result<Self, Error> {
        let why = match readable(location) {
            _ if location.is_empty() => "was erased".to_owned(),
            Some(path) => return Self::at(&path),
            None => format!("is {}, which this command cannot read", plain(location)),
        };
        Err(Error::Usage(format!(
            "the location of the parts of {dataset} {why}; name a directory or an s3://, gs:// or az:// URL with them: --location DIR"
        )))
    }

    /// Its path or URL.
    pub(super) fn shown(&self) -> String {
        match self {
            Self::Local(directory) => directory.display().to_string(),
            Self::Bucket { url, .. } => url.clone(),
        }
    }

    /// Returns the content of a part, or how its file differs from the record. It blocks.
    ///
    /// # Errors
    /// The file cannot be read, although it may exist.
    pub(super) fn read(&self, part: &Part) -> Result<Result<Bytes, Finding>, Error> {
        let found = self.find(part).map_err(|source| {
            let path = plain(&format!("{}/{}", self.shown().trim_end_matches('/'), part.name));
            Error::File { action: "read", path: path.into(), source }
        })?;
        let finding = |kind: ErrorKind, problem: String| Finding {
            kind: kind.as_str().to_owned(),
            subject: part.name.clone(),
            problem,
            ..Finding::default()
        };
        Ok(match found {
            Found::Nothing => Err(finding(ErrorKind::NotFound, "the file is missing".to_owned())),
            Found::OtherSize(bytes) => {
                let (found, recorded) = (number::counted(bytes, "byte"), number::count(part.bytes));
                Err(finding(
                    ErrorKind::Corrupt,
                    format!("the file has {found}, but {recorded} were recorded"),
                ))
            }
            Found::Content(content) => match Hash::of(&content).to_string() {
                hash if hash == part.hash => Ok(Bytes::from(content)),
                hash => Err(Finding {
                    expected: Some(part.hash.clone()),
                    found: Some(hash),
                    ..finding(ErrorKind::Corrupt, "its bytes are not those that were recorded".to_owned())
                }),
            },
        })
    }

    fn find(&self, part: &Part) -> io::Result<Found> {
        match self {
            Self::Local(directory) => find_file(&directory.join(&part.name), part.bytes),
            Self::Bucket { objects, .. } => Ok(match objects.size(&part.name)? {
                None => Found::Nothing,
                Some(bytes) if bytes != part.bytes => Found::OtherSize(bytes),
                Some(bytes) => Found::Content(objects.read_range(&part.name, 0..bytes)?),
            }),
        }
    }
}

fn find_file(path: &Path, bytes: u64) -> io::Result<Found> {
    let metadata = match fs::metadata(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        metadata => metadata?,
    };
    // Opening a pipe would block.
    if !metadata.is_file() {
        return Ok(Found::Nothing);
    }
    if metadata.len() != bytes {
        return Ok(Found::OtherSize(metadata.len()));
    }
    let mut content = Vec::with_capacity(bytes as usize);
    File::open(path)?.take(bytes).read_to_end(&mut content)?;
    Ok(Found::Content(content))
}

/// A location as a local path or the URL of a bucket, if it is one. It can be spelled as in Hadoop.
fn readable(location: &str) -> Option<PathBuf> {
    if bucket::is_url(location) || local_path::check(location).is_ok() {
        return Some(location.into());
    }
    let (scheme, rest) = location.split_once(':')?;
    match scheme.to_ascii_lowercase().as_str() {
        "s3a" | "s3n" if rest.starts_with("//") => Some(format!("s3:{rest}").into()),
        "file" => {
            let path = rest.strip_prefix("//localhost").or_else(|| rest.strip_prefix("//")).unwrap_or(rest);
            // Otherwise it names another host.
            let key = Key::from_url_path(path.strip_prefix('/')?).ok()?;
            Some(Path::new("/").join(key.to_string()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_can_be_spelled_as_spark_takes_it() {
        for (location, expected) in [
            ("/sets/a%20b", Some("/sets/a%20b")),
            ("sets/a", Some("sets/a")),
            ("file:///sets/a%20b/", Some("/sets/a b")),
            ("file:/sets/a", Some("/sets/a")),
            ("file://localhost/sets/a", Some("/sets/a")),
            ("gs://company/sets", Some("gs://company/sets")),
            ("s3a://company/sets", Some("s3://company/sets")),
            ("file://other/sets/a", None),
            ("hdfs://company/sets", None),
        ] {
            assert_eq!(readable(location), expected.map(PathBuf::from), "{location}");
        }
    }

    #[test]
    fn only_the_recorded_bytes_are_returned() {
        let directory = tempfile::tempdir().expect("a directory");
        let files = PartFiles::Local(directory.path().to_owned());
        let part = Part { name: "p".to_owned(), hash: Hash::of(b"rows").to_string(), bytes: 4, rows: 1 };
        let read = || files.read(&part).expect("can be read").map_err(|finding| finding.problem);
        assert_eq!(read(), Err("the file is missing".to_owned()));
        for (content, expected) in [
            ("other", Err("the file has 5 bytes, but 4 were recorded".to_owned())),
            ("rats", Err("its bytes are not those that were recorded".to_owned())),
            ("rows", Ok(Bytes::from_static(b"rows"))),
        ] {
            fs::write(directory.path().join("p"), content).expect("writes");
            assert_eq!(read(), expected);
        }
    }
}
