//! `lineate model pull`.
//!
//! Invariants: nothing is written outside of the directory, and no file gets its name before all files have arrived with their hashes. A new
//! directory appears as a whole.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::{Component, Path, PathBuf},
};

use clap::Args;
use lineate_client::{
    Client,
    v1::{Model, ModelFile},
};
use lineate_types::{Hash, Hasher};
use serde_json::{Value, json};
use tempfile::TempPath;

use crate::{
    error::Error,
    output::{
        Page, Report,
        file::OutputFile,
        number,
        progress::{self, Bar},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate model pull late@production --output model
  lineate model pull late@v2 --output model --force

Every file is checked against the hash in the record of the model, and gets its name only when all have arrived. A file \
that is already there with the same content is kept. Other files in the directory are left alone.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The model: [project/]name, with @vN or @ALIAS unless it is the newest version
    #[arg(value_name = "NAME[@ALIAS]")]
    model: String,
    /// The directory; it is created if it does not exist
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Replace files that exist with other content
    #[arg(long)]
    force: bool,
}

/// A model whose files are in a directory.
pub(super) struct PulledModel {
    model: Model,
    directory: PathBuf,
    /// The number of files that were already there.
    kept: usize,
}

pub(super) async fn pull(arguments: Arguments, client: &Client) -> Result<PulledModel, Error> {
    let Arguments { model, output: directory, force } = arguments;
    let model = client.show_model(&model).await?;
    if model.files.is_empty() {
        // The server says why there are none.
        client.download_model_file(&model, "").next().await?;
    }
    let (files, target) = (model.files.clone(), directory.clone());
    let missing = progress::blocking(move |_| missing_files(files, &target, force)).await??;
    let kept = model.files.len() - missing.len();
    if !missing.is_empty() {
        write(client, &model, missing, &directory, force).await?;
    }
    Ok(PulledModel { model, directory, kept })
}

/// The files that the directory does not have yet. Refuses those that cannot be written, before anything is downloaded.
fn missing_files(files: Vec<ModelFile>, directory: &Path, force: bool) -> Result<Vec<ModelFile>, Error> {
    if directory.symlink_metadata().is_ok() && !directory.is_dir() {
        return Err(Error::Usage(format!("{} is not a directory; name one", directory.display())));
    }
    let mut missing = Vec::new();
    for file in files {
        let path = place(directory, &file.path)?;
        if path.symlink_metadata().is_ok() {
            if has_content(&path, &file) {
                continue;
            }
            OutputFile::new(path, force).check_place(None)?;
        }
        missing.push(file);
    }
    Ok(missing)
}

/// Where a file of a model belongs.
///
/// # Errors
/// The path would lead out of the directory: by its names, or through a link.
fn place(directory: &Path, inside: &str) -> Result<PathBuf, Error> {
    let mut path = directory.to_owned();
    for (depth, name) in inside.split('/').enumerate() {
        if depth > 0 && path.symlink_metadata().is_ok_and(|found| !found.is_dir()) {
            return Err(Error::Usage(format!(
                "{} is a file or a link, but the model has a directory there; name another directory",
                path.display()
            )));
        }
        if !Path::new(name).components().eq([Component::Normal(name.as_ref())]) {
            let source =
                io::Error::new(ErrorKind::InvalidInput, format!("`{inside}` is not a path inside it"));
            return Err(unwritten(directory, source));
        }
        path.push(name);
    }
    Ok(path)
}

fn has_content(path: &Path, file: &ModelFile) -> bool {
    let mut hasher = Hasher::new();
    path.symlink_metadata().is_ok_and(|found| found.is_file() && found.len() == file.bytes)
        && File::open(path).and_then(|mut content| io::copy(&mut content, &mut hasher)).is_ok()
        && Hash::finish(&hasher).to_string() == file.blake3
}

/// Downloads files to a temporary directory, and then gives them their names.
async fn write(
    client: &Client,
    model: &Model,
    files: Vec<ModelFile>,
    directory: &Path,
    force: bool,
) -> Result<(), Error> {
    let failed = |source| unwritten(directory, source);
    let exists = directory.is_dir();
    let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty());
    let beside = if exists { directory } else { parent.unwrap_or(Path::new(".")) };
    fs::create_dir_all(beside).map_err(failed)?;
    let part = lineate_os::temporary_directory().prefix(".lineate-").suffix(".part").tempdir_in(beside);
    let part = part.map_err(failed)?;
    let received = download(client, model, &files, part.path(), directory).await?;
    let root = if exists { directory.to_owned() } else { part.path().join("model") };
    for (file, received) in files.iter().zip(received) {
        let path = place(&root, &file.path)?;
        let put = fs::create_dir_all(path.parent().unwrap_or(&root)).and_then(|()| {
            // In a new directory, a file is only there if the file system does not tell two names apart.
            let put =
                if force && exists { received.persist(&path) } else { received.persist_noclobber(&path) };
            put.map_err(|refused| refused.error)
        });
        put.map_err(|source| unwritten(&directory.join(&file.path), source))?;
    }
    if exists { Ok(()) } else { lineate_os::rename_closed(&root, directory).map_err(failed) }
}

/// Downloads each file to a durable temporary one in `part`, with a bar. `directory` is for errors.
async fn download(
    client: &Client,
    model: &Model,
    files: &[ModelFile],
    part: &Path,
    directory: &Path,
) -> Result<Vec<TempPath>, Error> {
    let mut bar = Bar::new();
    let show = bar.bytes("writing", Some(files.iter().map(|file| file.bytes).sum()));
    let (mut received, mut done) = (Vec::new(), 0);
    for file in files {
        let failed = |source| unwritten(&directory.join(&file.path), source);
        let mut content = client.download_model_file(model, &file.path);
        let mut temporary = lineate_os::temporary_file().suffix(".part").tempfile_in(part).map_err(failed)?;
        while let Some(bytes) = content.next().await? {
            temporary.as_file_mut().write_all(&bytes).map_err(failed)?;
            done += bytes.len() as u64;
            show(done);
        }
        temporary.as_file().sync_all().map_err(failed)?;
        received.push(temporary.into_temp_path());
    }
    Ok(received)
}

fn unwritten(path: &Path, source: io::Error) -> Error {
    Error::File { action: "write", path: path.to_owned(), source }
}

impl Report for PulledModel {
    fn text(&self, page: &mut Page) {
        let Model { name, version, files, .. } = &self.model;
        let count = number::counted(files.len() as u64, "file");
        let bytes = number::bytes(files.iter().map(|file| file.bytes).sum());
        let kept = if self.kept == 0 { String::new() } else { format!(" · {} already there", self.kept) };
        let title = format!("{count} of model {name}@v{version} in {}", self.directory.display());
        page.verdict(true, &title, &format!("{bytes} · hashes checked{kept}"));
    }

    fn json(&self) -> Value {
        let Model { project, name, version, record, files, .. } = &self.model;
        let files = files.iter().map(
            |file| json!({"path": file.path, "bytes": file.bytes, "blake3": file.blake3, "sha256": file.sha256}),
        );
        json!({
            "model": format!("{project}/{name}@v{version}"),
            "record": record,
            "directory": self.directory.display().to_string(),
            "files": files.collect::<Vec<_>>(),
            "kept": self.kept,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Servers refuse to register such paths, but the client does not rely on that.
    #[test]
    fn no_path_of_a_model_leads_out_of_the_directory() {
        let directory = Path::new("out");
        assert_eq!(place(directory, "a/b.bin").expect("is inside"), directory.join("a").join("b.bin"));
        for path in ["", "/etc/a", "../a", "a/../../b", "a//b", "./a", "a/", "a/.."] {
            assert!(place(directory, path).is_err(), "{path}");
        }
    }
}
