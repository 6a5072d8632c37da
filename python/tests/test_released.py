"""A program that was written against a release keeps working: the lists in `released/` can only grow.

After adding a command, flag, setting, route, protobuf field, SQL name or Python name, add its lines with
`UPDATE_EXPECT=1 cargo xtask python -- -k test_released`. Do that last: a line that is committed cannot be taken back.
"""

import os
import re
import subprocess
from pathlib import Path

import feast_packages
import interfaces
import pytest
from program import ROOT, Lineate

LISTS = Path(__file__).parent / "released"


def released(name):
    return set((LISTS / f"{name}.txt").read_text().splitlines())


def check(name, lines):
    listed, found = released(name), set(lines)
    assert sorted(listed - found) == [], "these were released; keep them, as aliases or deprecated"
    if os.environ.get("UPDATE_EXPECT"):
        (LISTS / f"{name}.txt").write_text("".join(f"{line}\n" for line in sorted(found)))
    else:
        assert sorted(found - listed) == [], f"these are new; UPDATE_EXPECT=1 adds them to released/{name}.txt"


def new_required_parameters(listed, found):
    """The parameters that callers of a released function do not pass, and cannot leave out."""
    new = (re.fullmatch(r"(.*)\(\w+\)", line) for line in found - listed)
    return sorted(line[0] for line in new if line and line[1] in listed and f"{line[0]} is optional" not in found)


def check_python(name, lines):
    found = set(lines)
    assert new_required_parameters(released(name), found) == []
    check(name, found)


def test_commands_and_flags(tmp_path):
    program = Lineate(tmp_path, ())
    found = set(interfaces.commands(program))
    # What is deprecated can be hidden from the help, and must still be accepted.
    hidden = released("commands") - found
    accepted = {line for line in hidden if program.run(*line.replace("VALUE", "1").split()[1:], "-h").code == 0}
    check("commands", found | accepted)


def test_settings(place):
    check("settings", interfaces.settings(place))


def test_routes(served):
    check("routes", interfaces.routes(served, released("routes")))


def test_protobuf():
    check("protobuf", interfaces.protobuf())


def test_sql_columns(served):
    check("sql-columns", interfaces.sql_columns(served))


def test_sql_functions(served):
    check("sql-functions", interfaces.sql_functions(served, released("sql-functions")))


def test_python():
    check_python("python", interfaces.python(interfaces.PACKAGE_MODULES))


def test_python_for_feast():
    run = feast_packages.run("-c", "from interfaces import *; print(*python(FEAST_MODULES), sep='\\n')")
    assert run.returncode == 0, run.stderr.decode()
    check_python("python-feast", run.stdout.decode().splitlines())


def test_a_new_parameter_needs_a_default():
    listed = {"f", "f(a)"}
    found = listed | {"f(b)", "f(c)", "f(c) is optional", "g", "g(a)"}
    assert new_required_parameters(listed, found) == ["f(b)"]


@pytest.mark.parametrize("name", sorted(path.stem for path in LISTS.glob("*.txt")))
def test_no_line_was_taken_from_a_list(name):
    log = ["git", "log", "--patch", "--format=", "--no-color", "--", LISTS / f"{name}.txt"]
    history = subprocess.run(log, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert sorted(set(re.findall(r"^\+(?!\+\+ )(.*)", history, re.MULTILINE)) - released(name)) == []
