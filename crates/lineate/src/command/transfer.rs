//! `lineate transfer`, which is internal: the Python package reads and writes URLs and Delta tables with it (`python/lineate/_remote.py`).

use std::{fs::File, io, path::PathBuf};

use clap::Subcommand;
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    error::Error,
    inputs::Inputs,
    output::{Output, Page, Report, file::OutputFile},
};

/// Copies files for the Python package
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Copy what the arguments of a load stand for to local files
    Get {
        /// URLs and Delta tables
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// The directory for the copies
        #[arg(long, value_name = "DIR")]
        into: PathBuf,
    },
    /// Copy a local file to an object, which it replaces
    Put {
        /// The file
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// The object
        #[arg(long, value_name = "URL")]
        output: PathBuf,
    },
}

/// The paths of files, with their names for records.
struct Copied(Vec<(PathBuf, String)>);

pub(crate) async fn run(command: Command, output: &mut Output) -> Result<Outcome, Error> {
    let files = match command {
        Command::Get { files, into } => Inputs::find_in(&files, into).await?.keep(),
        Command::Put { file, output: url } => {
            let mut content = File::open(&file).map_err(|source| Error::File {
                action: "read",
                path: file.clone(),
                source,
            })?;
            let name = url.display().to_string();
            OutputFile::new(url, true).write(|object| io::copy(&mut content, object).map(drop))?;
            vec![(file, name)]
        }
    };
    output.report(&Copied(files))?;
    Ok(Outcome::Done)
}

impl Report for Copied {
    fn text(&self, page: &mut Page) {
        page.facts(self.0.iter().map(|(path, name)| (path.display().to_string(), name)));
    }

    fn json(&self) -> Value {
        let files =
            self.0.iter().map(|(path, name)| json!({"path": path.display().to_string(), "name": name}));
        json!({"files": files.collect::<Vec<_>>()})
    }
}
