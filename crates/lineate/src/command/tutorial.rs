//! `lineate tutorial`.

use std::{
    fs::OpenOptions,
    io::{self, Write},
    path::PathBuf,
    process::Command,
};

use clap::Args;
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    error::Error,
    output::{Format, Output, Page, Report},
};

/// The notebook, with what its cells show.
const NOTEBOOK: &str = include_str!("../../../../examples/tutorial.ipynb");

/// Writes a notebook that shows the Python package, and opens it in Jupyter
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Where to write it. A file that exists is opened as it is
    #[arg(value_name = "FILE", default_value = "tutorial.ipynb")]
    file: PathBuf,
}

pub(crate) fn run(arguments: Arguments, output: &mut Output) -> Result<Outcome, Error> {
    let Arguments { file } = arguments;
    let written = OpenOptions::new().write(true).create_new(true).open(&file);
    let is_new = match written.and_then(|mut new| new.write_all(NOTEBOOK.as_bytes())) {
        Ok(()) => true,
        Err(cause) if cause.kind() == io::ErrorKind::AlreadyExists => false,
        Err(source) => return Err(Error::File { action: "write", path: file, source }),
    };
    output.report(&Notebook { file: file.display().to_string(), is_new })?;
    if output.format() == Format::Json {
        return Ok(Outcome::Done);
    }
    // It takes the place of this process, so that Ctrl-C reaches Jupyter alone.
    let failure = lineate_os::hand_over(Command::new("jupyter").arg("lab").arg(&file));
    match failure.kind() {
        io::ErrorKind::NotFound => Ok(Outcome::Done),
        _ => Err(Error::File { action: "open", path: file, source: failure }),
    }
}

struct Notebook {
    file: String,
    is_new: bool,
}

impl Report for Notebook {
    fn text(&self, page: &mut Page) {
        let verb = if self.is_new { "wrote" } else { "there is already a file" };
        page.verdict(true, &format!("{verb} {}", self.file), "");
        page.facts([
            ("needs", "pip install jupyterlab pandas scikit-learn".to_owned()),
            ("opens with", format!("jupyter lab {}", self.file)),
        ]);
    }

    fn json(&self) -> Value {
        json!({"file": self.file, "created": self.is_new})
    }
}
