"""An environment for each tool of others, because no two of them agree on the releases of what they need."""

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import installed

ROOT = Path(__file__).parents[3]
# `NAME.txt` has all packages of an environment, pinned: what is named, an empty line, then what that needs.
LISTS = Path(__file__).parent / "tools"
# These tools, or what they need, do not run on the Python of the tests.
ON_OLDEST_PYTHON = {"drift", "kserve", "mlserver", "pydeequ", "tensorflow"}
# With these, no tool reports that it is used, or asks for its newest release.
SILENT = {
    "DO_NOT_TRACK": "true",
    "SCARF_ANALYTICS": "false",
    "DVC_NO_ANALYTICS": "true",
    "GX_ANALYTICS_ENABLED": "false",
    "NML_DISABLE_USAGE_LOGGING": "1",
    "HF_HUB_DISABLE_TELEMETRY": "1",
    "WANDB_MODE": "offline",
    "WANDB_ERROR_REPORTING": "false",
}


@dataclass
class Environment:
    """The programs of a tool. They import `lineate` from this checkout."""

    directory: Path

    def program(self, name):
        return self.directory / "bin" / name

    def variables(self, **more):
        path = os.pathsep.join([str(self.directory / "bin"), os.environ["PATH"]])
        return {**os.environ, **SILENT, "PATH": path, "PYTHONPATH": str(ROOT / "python"), **more}

    def run(self, program, *arguments, cwd=None, timeout=600, **variables):
        """Runs one of them, which must succeed, and returns what it printed."""
        command = [self.program(program), *arguments]
        run = subprocess.run(
            command, cwd=cwd, env=self.variables(**variables), capture_output=True, text=True, timeout=timeout
        )
        assert run.returncode == 0, f"{command}\n{run.stdout[-8000:]}\n{run.stderr[-8000:]}"
        return run.stdout


def environment(name):
    """Makes the environment if it is missing, or its list has changed."""
    python = installed.oldest_python() if name in ON_OLDEST_PYTHON else sys.executable
    return Environment(installed.python_environment(name, python, LISTS / f"{name}.txt"))
