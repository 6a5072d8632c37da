"""Makes the archives of stores that an earlier release has written. It needs `faketime`."""

import contextlib
import datetime
import os
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

# A store rejects writes while the clock is behind its last commit, so this day must be in the past on every machine.
WRITTEN = datetime.datetime(2024, 6, 1, tzinfo=datetime.UTC)


@contextlib.contextmanager
def archiving(path: Path) -> Iterator[None]:
    """Enters an empty directory and sets back the clock of child processes. On leaving, packs the directory `store`."""
    library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()
    days = (datetime.datetime.now(datetime.UTC) - WRITTEN).days
    os.environ.update(LD_PRELOAD=library, FAKETIME=f"-{days}d", FAKETIME_DONT_FAKE_MONOTONIC="1")
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        # The package refuses the server of an earlier release, but these scripts use only what it knows.
        with mock.patch("lineate._release.refusal", return_value=None):
            yield
        # With this file, the real time would count as a jump of the clock until the machine restarts.
        Path("store/CLOCK").unlink()
        with tarfile.open(path, "w:gz") as archive:
            archive.add("store", filter=lambda entry: entry.replace(uid=0, gid=0, uname="", gname="", deep=False))
