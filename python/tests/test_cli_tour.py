"""The examples of the README and then the tour, run as they are written, in order and in one directory."""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pyarrow.parquet as pq
import pytest
from program import DEADLINE_S, ROOT, binary, environment, free_port

README = (ROOT / "README.md").read_text()
TOUR = (ROOT / "docs/cli.md").read_text()
PORT = "7401"
MARK = "@@ "


@dataclass
class Step:
    """A command with its here-document, or a whole block in another language."""

    language: str
    text: str


def steps(page: str) -> list[Step]:
    """What a reader of a page types, in order."""
    found: list[Step] = []
    for language, block in re.findall(r"^```(\w*)\n(.*?)^```", page, flags=re.M | re.S):
        if language == "console":
            found += [Step(language, command.rstrip()) for command in re.split(r"^\$ ", block, flags=re.M)[1:]]
        elif language != "text":
            found.append(Step(language, block))
    return found


# The commands of cargo build the program, and run these tests.
STEPS = [step for step in steps(README) + steps(TOUR) if not step.text.startswith("cargo ")]


def in_bash(step: Step, port: int) -> str:
    """A step for bash: with another port, and a wait for the server that it starts."""
    text = step.text.replace(PORT, str(port))
    match step.language:
        case "console" if text.startswith("lineate serve"):
            wait = "until lineate cluster status > status.txt; do kill -0 $SERVER; done"
            return f"{text.partition('&')[0]} --listen 127.0.0.1:{port} &\nSERVER=$!\n{wait}"
        case "console":
            return text
        case "yaml":
            return f"cat > weather.yaml <<'YAML'\n{text}YAML"
        case "python":
            return f"{sys.executable} - <<'PYTHON'\n{text}PYTHON"
    raise AssertionError(f"a block in `{step.language}` cannot be run")


def script(port: int) -> str:
    """All steps for bash, each after a mark. The server is stopped also if one fails."""
    lines = ["set -e", "trap '[ -z \"$SERVER\" ] || { kill $SERVER; wait $SERVER || exit; }' EXIT"]
    for number, step in enumerate(STEPS):
        lines += [f"echo '{MARK}{number}'", in_bash(step, port)]
    return "\n".join(lines)


def with_program(directory: Path) -> Path:
    """A directory for the `PATH` in which the program has its name."""
    bin_directory = directory / "bin"
    bin_directory.mkdir()
    (bin_directory / "lineate").symlink_to(binary())
    return bin_directory


def searching(bin_directory: Path) -> str:
    """A `PATH` that begins with a directory."""
    return os.pathsep.join([str(bin_directory), os.environ["PATH"]])


@pytest.fixture(scope="module")
def tour(tmp_path_factory):
    """The directory, and what each step printed."""
    directory = tmp_path_factory.mktemp("tour")
    bin_directory = with_program(directory)
    if not shutil.which("curl"):
        ask = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[-1]).read().decode())"
        (bin_directory / "curl").write_text(f"#!/bin/sh\nexec {sys.executable} -c '{ask}' \"$@\"\n")
        (bin_directory / "curl").chmod(0o755)
    port = free_port()
    address, package = f"127.0.0.1:{port}", str(ROOT / "python")
    variables = environment(PATH=searching(bin_directory), LINEATE_ADDR=address, PYTHONPATH=package)
    ended = subprocess.run(
        ["bash", "-c", script(port)], cwd=directory, env=variables, capture_output=True, timeout=DEADLINE_S, check=False
    )
    assert ended.returncode == 0, ended.stdout.decode() + ended.stderr.decode()
    parts = re.split(rf"^{MARK}(\w+)\n", ended.stdout.decode(), flags=re.M)
    return directory, dict(zip(parts[1::2], parts[2::2], strict=True))


def printed(tour, start: str) -> str:
    """What the step that begins so printed."""
    numbers = [number for number, step in enumerate(STEPS) if step.text.startswith(start)]
    assert len(numbers) == 1, f"{start}: {numbers}"
    return tour[1][str(numbers[0])]


def test_the_readme_and_the_tour_run_from_first_line_to_last(tour):
    assert list(tour[1]) == [*map(str, range(len(STEPS)))]
    assert "verified" in printed(tour, "lineate --data-dir tour verify")
    assert printed(tour, "curl").startswith("# ")
    assert "weather.ndjson" in printed(tour, "lineate --data-dir tour trace model:delay")
    assert "model:flights/delay@v1" in printed(tour, "lineate --data-dir tour trace --file weather.ndjson")
    assert "erased" in printed(tour, "lineate --data-dir tour erase")


def test_at_noon_nobody_knew_the_correction_of_the_next_day(tour):
    noon = printed(tour, "lineate --data-dir tour get delay_model")
    line = next(line for line in noon.splitlines() if "weather__temp" in line and "dest_" not in line)
    assert line.split()[:3] == ["weather__temp", "21.5", "present"], noon
    assert "99.0" not in noon


def test_each_label_gets_what_was_known_at_its_time(tour):
    rows = pq.read_table(tour[0] / "delays.parquet")
    assert rows["weather__temp"].to_pylist() == [20.5, 21.5]
    assert rows["dest_weather__temp"].to_pylist() == [None, 19.0]
    assert rows["late"].to_pylist() == [1, 0]


def test_the_table_pulled_over_flight_is_the_file(tour):
    told = pq.read_table(tour[0] / "delays.parquet").to_pylist()
    assert printed(tour, "import pyarrow").strip() == str(told)


def test_the_readme_looks_up_what_was_known_at_midnight(tour):
    midnight = printed(tour, "lineate --data-dir shop get")
    values = [line.split()[:3] for line in midnight.splitlines() if "__" in line]
    assert values == [["sales__amount", "7.25", "present"], ["recent__spent_7d", "19.75", "present"]], midnight


def test_the_readme_trains_a_model_and_traces_it_to_the_file(tour):
    amounts, trace = printed(tour, "import lineate").split("\n", 1)
    assert amounts == "[19.75, 20.0]"
    assert f"# {amounts}" in README
    assert "run:shop/train@v1" in trace and "sales.csv" in trace


def test_the_readme_is_short_and_begins_with_its_two_commands():
    demo, gate = (step.text.partition("#")[0].strip() for step in steps(README)[:2])
    assert demo == "cargo run --locked --profile quick --no-default-features -p lineate -- demo"
    assert gate == "cargo xtask ci"
    assert len(README.split()) <= 1000
