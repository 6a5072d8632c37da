//! The scripts in `benches` that also run alone. `sections.py` makes a section of the report from each.

use std::{env, process::Command};

use super::{Bench, tell};
use crate::{Error, Result, peer::python, report::Section};

const SCRIPT: &str = "benches/sections.py";

pub(super) fn run(bench: &Bench, workload: &str) -> Result<Section> {
    let mut command = Command::new(bench.python()?);
    tell(workload);
    let modules = env::join_paths(["python", "python/tests"].map(|path| bench.root.join(path)));
    command.env("PYTHONPATH", modules.map_err(|cause| Error::program(SCRIPT, cause))?);
    command.env("LINEATE_BIN", &bench.lineate).arg(bench.root.join(SCRIPT)).arg(workload).arg(&bench.scratch);
    command.args(["--runs", &bench.scale.runs.to_string(), "--scale", &bench.scale.histories.to_string()]);
    python::answer(command, SCRIPT)
}
