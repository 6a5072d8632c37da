//! The files that a command reads rows from: paths, directories, patterns, URLs, Delta tables and standard input.

#[cfg(feature = "connectors")]
mod delta;
mod finder;
#[cfg(feature = "connectors")]
mod lz4_stream;
mod objects;
mod tree;
mod walk;

use std::{
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};

use lineate_client::UploadSource;
use lineate_intake::ForeignFile;
use lineate_types::limits;
use tempfile::{NamedTempFile, TempPath};
use tokio::{
    fs::File,
    io::{AsyncRead, AsyncWriteExt},
};

use self::finder::Finder;
use crate::{error::Error, output::progress, remote};

/// The argument that stands for standard input.
pub(crate) const STANDARD_INPUT: &str = "-";

/// Files in the order in which they are read.
#[derive(Debug, Default)]
pub(crate) struct Inputs {
    files: Vec<UploadSource>,
    /// Copies of what is no local file, or can be read only once. They are removed with this.
    copies: Vec<TempPath>,
}

/// A temporary file, and what its content is called in messages and records.
struct LocalCopy {
    path: TempPath,
    name: String,
}

impl Inputs {
    /// Finds the files of a load that some arguments stand for. Copies objects, Delta tables and standard input to temporary files.
    ///
    /// # Errors
    /// An argument stands for no file, or for something that is not a table.
    pub(crate) async fn find(arguments: &[PathBuf]) -> Result<Self, Error> {
        Self::find_in(arguments, std::env::temp_dir()).await
    }

    /// Like [`Self::find`], with the copies of objects and Delta tables in a directory.
    ///
    /// # Errors
    /// Those of [`Self::find`].
    pub(crate) async fn find_in(arguments: &[PathBuf], directory: PathBuf) -> Result<Self, Error> {
        Self::find_with(arguments, Finder::new(directory, limits::LOAD_FILES)).await
    }

    async fn find_with(arguments: &[PathBuf], mut finder: Finder) -> Result<Self, Error> {
        let is_standard = |argument: &PathBuf| argument.as_os_str() == STANDARD_INPUT;
        match arguments.iter().filter(|argument| is_standard(argument)).count() {
            2.. => {
                return Err(Error::Usage("standard input can be read only once; name `-` once".to_owned()));
            }
            1 if io::stdin().is_terminal() => {
                return Err(Error::Usage(
                    "`-` is standard input, which is a terminal; pipe rows into it".to_owned(),
                ));
            }
            _ => {}
        }
        for argument in arguments {
            if is_standard(argument) {
                finder.inputs.add_copy(name_of(argument), tokio::io::stdin()).await?;
            } else {
                let argument = argument.clone();
                finder =
                    progress::blocking(move |show| finder.add(&argument, show).map(|()| finder)).await??;
            }
        }
        Ok(finder.inputs)
    }

    /// Like [`Self::find`], for files that are read in this process. That takes several passes, so pipes are copied.
    ///
    /// # Errors
    /// Those of [`Self::find`], or a pipe cannot be copied.
    pub(crate) async fn find_to_read(arguments: &[PathBuf]) -> Result<Self, Error> {
        let mut inputs = Self::find_with(arguments, Finder::new(std::env::temp_dir(), usize::MAX)).await?;
        for file in std::mem::take(&mut inputs.files) {
            match file {
                UploadSource::File(path) if !path.is_file() => {
                    let pipe = File::open(&path).await.map_err(|source| unreadable(&path, source))?;
                    inputs.add_copy(name_of(&path), pipe).await?;
                }
                file => inputs.files.push(file),
            }
        }
        Ok(inputs)
    }

    /// Adds a temporary file with all that a reader returns.
    ///
    /// # Errors
    /// Reading or writing fails.
    pub(crate) async fn add_copy(
        &mut self,
        name: String,
        mut reader: impl AsyncRead + Unpin,
    ) -> Result<(), Error> {
        let failed =
            |source| Error::File { action: "make a temporary copy of", path: name.clone().into(), source };
        let (file, path) = temporary_file(&std::env::temp_dir(), &name)?;
        let mut file = tokio::io::BufWriter::with_capacity(COPY_BYTES, File::from_std(file));
        let mut reader = tokio::io::BufReader::with_capacity(COPY_BYTES, &mut reader);
        tokio::io::copy_buf(&mut reader, &mut file).await.map_err(failed)?;
        file.flush().await.map_err(failed)?;
        self.push_copy(LocalCopy { path, name });
        Ok(())
    }

    fn push_copy(&mut self, LocalCopy { path, name }: LocalCopy) {
        self.files.push(UploadSource::NamedFile { path: path.to_path_buf(), name });
        self.copies.push(path);
    }

    /// The paths and names of the files. The copies among them are not removed.
    pub(crate) fn keep(mut self) -> Vec<(PathBuf, String)> {
        self.copies.iter_mut().for_each(|copy| copy.disable_cleanup(true));
        self.files.iter().filter_map(|file| Some((file.path()?.to_owned(), file.name()))).collect()
    }

    /// The files. They can be read while this exists.
    pub(crate) fn files(&self) -> &[UploadSource] {
        &self.files
    }

    /// Opens one of the files.
    ///
    /// # Errors
    /// It is gone or cannot be read.
    pub(crate) fn open(&self, position: usize) -> lineate_intake::Result<ForeignFile> {
        let file = self.files.get(position).and_then(|file| Some((file.path()?, file.name())));
        let (path, name) = file.expect("invariant: callers count the files, and all have a path");
        ForeignFile::open_as(path, &name)
    }

    /// Opens all files.
    ///
    /// # Errors
    /// One is gone or cannot be read.
    pub(crate) fn open_all(&self) -> lineate_intake::Result<Vec<ForeignFile>> {
        (0..self.files.len()).map(|position| self.open(position)).collect()
    }

    /// The file among them that is the same as another one.
    pub(crate) fn same_as<'a>(&'a self, other: &'a Path) -> Option<&'a Path> {
        if let Some(url) = remote::url_of(other) {
            let with_version = format!("{url} (");
            return self.files.iter().any(|file| file.name().starts_with(&with_version)).then_some(other);
        }
        self.files.iter().filter_map(UploadSource::path).find(|path| lineate_os::is_same_file(path, other))
    }
}

/// How many bytes are copied at a time.
const COPY_BYTES: usize = 1024 * 1024;

/// What an argument is called in messages and records.
pub(crate) fn name_of(argument: &Path) -> String {
    match argument.as_os_str() == STANDARD_INPUT {
        true => "standard input".to_owned(),
        false => argument.display().to_string(),
    }
}

/// Whether a text has a wildcard.
pub(crate) fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?', '['])
}

/// A private file in a directory, for a copy of what is called `name`.
fn temporary_file(directory: &Path, name: &str) -> Result<(std::fs::File, TempPath), Error> {
    let file = NamedTempFile::with_prefix_in("lineate-input-", directory);
    file.map(NamedTempFile::into_parts).map_err(|source| Error::File {
        action: "make a temporary copy of",
        path: name.into(),
        source,
    })
}

fn unreadable(path: &Path, source: io::Error) -> Error {
    Error::File { action: "read", path: path.to_owned(), source }
}
