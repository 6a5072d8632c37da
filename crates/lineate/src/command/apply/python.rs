//! Runs Python files, and takes the definitions that they leave (`python/lineate/_script.py`).
//!
//! All files run in one interpreter, so that they can share definitions. It has no standard input, and what it prints goes to standard error.

use std::{
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use lineate_client::{Client, check_input, v1::DefinitionFile};
use lineate_types::limits;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::error::Error;

/// Its arguments are the path of the answer, and the files. It is one line, and reports a missing package without needing it.
const START: &str = "import json, sys; from importlib.util import find_spec as find; \
    __import__('lineate._script')._script.main() if find('lineate') and find('lineate._script') \
    else json.dump({'without_package': sys.executable}, open(sys.argv[1], 'w'))";
/// The names of the interpreter, in the order in which they are tried.
const NAMES: [&str; 2] = if cfg!(windows) { ["python.exe", "python3.exe"] } else { ["python3", "python"] };
/// The project of the first definitions of a store, if nothing names one.
const FIRST_PROJECT: &str = "main";

/// What some Python files define.
#[derive(Debug)]
pub(super) struct PythonDefinitions {
    /// The files, for errors.
    pub(super) name: String,
    /// As in a YAML file, but `project` can be missing.
    document: Map<String, Value>,
}

/// What the interpreter writes.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    Definitions(Map<String, Value>),
    Error(String),
    /// The path of the interpreter.
    WithoutPackage(String),
}

pub(super) fn is_script(path: &Path) -> bool {
    path.extension().is_some_and(|end| end.eq_ignore_ascii_case("py"))
}

impl PythonDefinitions {
    /// Runs files with an interpreter, or with the default one. Blocks.
    pub(super) fn run(scripts: &[PathBuf], interpreter: Option<PathBuf>) -> Result<Self, Error> {
        scripts.iter().try_for_each(|path| check_input(path))?;
        let name = scripts.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
        let failed = |action: &'static str, path: &Path, source: io::Error| Error::File {
            action,
            path: path.to_owned(),
            source,
        };
        let directory = tempfile::Builder::new().prefix("lineate-apply-").tempdir();
        let directory = directory.map_err(|cause| failed("write", &std::env::temp_dir(), cause))?;
        let path = directory.path().join("answer.json");
        let program = interpreter.or_else(default_interpreter).ok_or_else(|| {
            Error::Input(format!(
                "{name} needs Python, and there is none on the PATH; name one with --python"
            ))
        })?;
        let mut command = Command::new(&program);
        command.args(["-c", START]).arg(&path).args(scripts).stdin(Stdio::null()).stdout(io::stderr());
        let status = command.status().map_err(|cause| failed("run", &program, cause))?;
        let Some(written) = std::fs::metadata(&path).ok().filter(|_| status.success()) else {
            return Err(Error::Input(format!(
                "{name}: {} ended without definitions ({status}); nothing was applied; if it lacks a package, install that \
                 there, or name another Python with --python",
                program.display()
            )));
        };
        if written.len() > limits::DEFINITION_BYTES as u64 {
            return Err(Error::Input(format!(
                "{name}: the definitions have {} bytes; the limit is {}",
                written.len(),
                limits::DEFINITION_BYTES
            )));
        }
        let bytes = std::fs::read(&path).map_err(|cause| failed("read", &path, cause))?;
        match serde_json::from_slice::<Answer>(&bytes) {
            Ok(Answer::Definitions(document)) => Ok(Self { name, document }),
            Ok(Answer::Error(why)) => Err(Error::Input(why)),
            Ok(Answer::WithoutPackage(python)) => Err(Error::Input(format!(
                "{name} needs the package `lineate` 0.11 or later, which {python} lacks; install it there, or name another \
                 Python with --python"
            ))),
            Err(cause) => Err(Error::Input(format!("{name}: the definitions cannot be read: {cause}"))),
        }
    }

    /// The project that the files name, if any.
    pub(super) fn project(&self) -> Option<&str> {
        self.document.get("project")?.as_str()
    }

    /// The definitions as a file. Unless they name a project, they belong to that of the client, or else to the store's default.
    pub(super) async fn into_file(self, client: &Client) -> Result<DefinitionFile, Error> {
        let Self { name, mut document } = self;
        if !document.contains_key("project") {
            let default = match client.project() {
                Some(project) => project.to_string(),
                None => client.list_definitions("").await?.default_project,
            };
            let project = if default.is_empty() { FIRST_PROJECT } else { default.as_str() };
            document.insert("project".to_owned(), project.into());
        }
        // JSON is YAML. By this name and the indentation, the server finds the object that an error is about.
        Ok(DefinitionFile {
            name: format!("{name} (as YAML)"),
            yaml: format!("{:#}", Value::Object(document)),
        })
    }
}

/// The interpreter of the virtual environment that has this program, and so its package. Otherwise the first one on the `PATH`.
pub(in crate::command) fn default_interpreter() -> Option<PathBuf> {
    let program = std::env::current_exe().and_then(std::fs::canonicalize).ok();
    let beside = program.as_deref().and_then(Path::parent);
    let own = beside.filter(|directory| directory.with_file_name("pyvenv.cfg").is_file()).map(Path::to_owned);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = own.into_iter().chain(std::env::split_paths(&path));
    directories.flat_map(|directory| NAMES.map(|name| directory.join(name))).find(|found| found.is_file())
}
