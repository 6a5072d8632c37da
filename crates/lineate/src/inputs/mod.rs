//! The files that a command reads rows from: paths, directories, patterns and standard input.

mod walk;

use std::{
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};

use lineate_client::UploadSource;
use lineate_intake::ForeignFile;
use tempfile::TempPath;
use tokio::{
    fs::File,
    io::{AsyncRead, AsyncWriteExt},
};

use crate::error::Error;

/// The argument that stands for standard input.
pub(crate) const STANDARD_INPUT: &str = "-";

/// Files in the order in which they are read.
#[derive(Debug, Default)]
pub(crate) struct Inputs {
    files: Vec<UploadSource>,
    /// Copies of what can be read only once. They are removed with this.
    copies: Vec<TempPath>,
}

impl Inputs {
    /// Finds the files that some arguments stand for. Reads standard input to its end, if it is among them.
    ///
    /// # Errors
    /// An argument stands for no file, or for something that is not a table.
    pub(crate) async fn find(arguments: &[PathBuf]) -> Result<Self, Error> {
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
        let mut inputs = Self::default();
        for argument in arguments {
            if is_standard(argument) {
                inputs.add_copy(name_of(argument), tokio::io::stdin()).await?;
            } else {
                let argument = argument.clone();
                let found = tokio::task::spawn_blocking(move || walk::files_of(&argument));
                inputs
                    .files
                    .extend(found.await.map_err(io::Error::other)??.into_iter().map(UploadSource::File));
            }
        }
        Ok(inputs)
    }

    /// Like [`Self::find`], for files that are read in this process. That takes several passes, so pipes are copied.
    ///
    /// # Errors
    /// Those of [`Self::find`], or a pipe cannot be copied.
    pub(crate) async fn find_to_read(arguments: &[PathBuf]) -> Result<Self, Error> {
        let mut inputs = Self::find(arguments).await?;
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
        let (file, path) =
            tempfile::Builder::new().prefix("lineate-input-").tempfile().map_err(failed)?.into_parts();
        let mut file = tokio::io::BufWriter::with_capacity(COPY_BYTES, File::from_std(file));
        let mut reader = tokio::io::BufReader::with_capacity(COPY_BYTES, &mut reader);
        tokio::io::copy_buf(&mut reader, &mut file).await.map_err(failed)?;
        file.flush().await.map_err(failed)?;
        self.files.push(UploadSource::NamedFile { path: path.to_path_buf(), name });
        self.copies.push(path);
        Ok(())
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
    pub(crate) fn same_as(&self, other: &Path) -> Option<&Path> {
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

fn unreadable(path: &Path, source: io::Error) -> Error {
    Error::File { action: "read", path: path.to_owned(), source }
}
