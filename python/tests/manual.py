"""Runs the examples of the manual as a reader would, and compares what they print with what the pages show.

`CONTRIBUTING.md` describes how a page is marked. `python python/tests/manual.py [PAGE...]` writes the real output into
the pages.
"""

import contextlib
import getpass
import json
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from program import DEADLINE_S, ROOT, binary, clustered, copied, environment, free_port

DOCS = ROOT / "docs"
TESTED = re.compile(r"^<!-- tested(?: after (\S+))? -->$", re.M)
BLOCK = re.compile(
    r"^(?:<!-- (?P<mark>not run|output not shown) -->\n+)?"
    r'```(?P<language>\w*)(?: title="(?P<file>[^"]+)")?\n(?P<body>(?s:.*?))^```\n',
    re.M,
)
PYTHON_OUTPUT = re.compile(r"\n```text\n((?s:.*?))^```\n", re.M)
SHOWN_PORT = re.compile(r"\b74[0-3][1-3]\b")
SHOWN_DIRECTORY = "/data"
SHOWN_USER = "ada"
UNOPTIMISED = " (unoptimised build)"
# Commands that change the machine, and not only the directory of the page.
INSTALLS = re.compile(r"(sudo|sysctl|systemctl|apt-get|pip|cargo) ")
USER = re.escape(getpass.getuser())
# What differs from run to run. The data of examples is from before 2026, so its times are compared.
MASKS = [
    (re.escape(UNOPTIMISED), ""),
    (r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "HASH"),
    (r"(?<![.\d])\b(?:[0-9a-f]{8}|[0-9a-f]{12}|[0-9a-f]{16,})\b", "HASH"),
    # After the hashes, since one can begin like a date.
    (r"\b20(?:2[6-9]|[3-9]\d)-?\d\d-?\d\d(?:[T ]\d\d[:-]?\d\d[\d:.-]*(?:Z|\+00:00| UTC)?)?", "TIME"),
    (r"\b\d[\d.,]* (?:[mµun]?s|B|bytes|[kKMG]i?B)\b(?:/s)?|\b\d[\d.,]* ?[kM]? ?(?:rows)?/s\b", "AMOUNT"),
    (rf"\b(?:{USER}|{SHOWN_USER}|root)\b", "USER"),
    (r"([-─=])\1+", r"\1"),
    (r"[ \t]+", " "),
]
# Runs the blocks that it reads, and answers each with one line.
INTERPRETER = """
import ast, asyncio, contextlib, io, json, sys, traceback, warnings
warnings.formatwarning = lambda message, category, *_: f"{category.__name__}: {message}\\n"
blocks, sys.stdin, names = sys.stdin, io.StringIO(), {"__name__": "__main__"}
for line in blocks:
    printed, code = io.StringIO(), 0
    with contextlib.redirect_stdout(printed), contextlib.redirect_stderr(printed):
        try:
            if awaited := eval(compile(json.loads(line), "page", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names):
                asyncio.run(awaited)
        except Exception:
            traceback.print_exc()
            code = 1
    print(json.dumps([code, printed.getvalue()]), flush=True)
"""


@dataclass
class Step:
    """A command, a block of Python, or a file that the reader saves."""

    language: str
    text: str
    file: str | None = None
    shown: str | None = None
    """The output on the page. `None` if it is not compared."""
    span: tuple[int, int] = (0, 0)
    """Where the output is on the page, or would be."""


def pages() -> list[Path]:
    """The pages whose examples are run."""
    candidates = [ROOT / "README.md", *sorted(DOCS.rglob("*.md"))]
    return [page for page in candidates if TESTED.search(page.read_text())]


def name(page: Path) -> str:
    """The name of a page's test and of its directory. Two folders can have a page with the same file name."""
    if not page.is_relative_to(DOCS):
        return page.stem
    return "-".join(page.relative_to(DOCS).with_suffix("").parts)


def steps(page: str) -> list[Step]:
    """What a reader of a page does, in order."""
    found = []
    for block in BLOCK.finditer(page):
        if block["mark"] == "not run":
            continue
        new = []
        if block["file"]:
            new = [Step(block["language"], block["body"], block["file"])]
        elif block["language"] == "console":
            new = commands(block["body"], block.start("body"))
        elif block["language"] == "python":
            output = PYTHON_OUTPUT.match(page, block.end())
            shown, end = (output[1], output.end()) if output else ("", block.end())
            new = [Step("python", block["body"], None, shown, (block.end(), end))]
        found += [Step(step.language, step.text, step.file) for step in new] if block["mark"] else new
    return found


def commands(block: str, offset: int) -> list[Step]:
    """The commands of a block that begins at an offset of its page."""
    found = []
    for part in re.finditer(r"^\$ (.*\n(?:(?!\$ ).*\n)*)", block, re.M):
        command, *rest = part[1].splitlines(keepends=True)
        while rest and not is_complete(command):
            command += rest.pop(0)
        span = (offset + part.start(1) + len(command), offset + part.end())
        found.append(Step("console", command, None, "".join(rest), span))
    return found


def is_complete(command: str) -> bool:
    """Whether a shell would run it without asking for another line."""
    if document := re.search(r"<<'(\w+)'", command):
        return command.endswith(f"\n{document[1]}\n")
    try:
        shlex.split(command, comments=True)
    except ValueError:
        return False
    return not command.endswith("\\\n")


def masked(output: str) -> list[str]:
    """The lines that are not empty, without what differs from run to run."""
    for pattern, mask in MASKS:
        output = re.sub(pattern, mask, output)
    return [line.strip() for line in output.splitlines() if line.strip()]


def agrees(shown: str, printed: str) -> bool:
    """Whether a page shows this output. `...` stands for any lines if it is alone, and else for a part of its line."""
    patterns = (
        r"(?:.*\n)*" if line == "..." else ".*".join(map(re.escape, line.split("..."))) + "\n" for line in masked(shown)
    )
    return re.fullmatch("".join(patterns), "".join(f"{line}\n" for line in masked(printed))) is not None


class Terminal(contextlib.ExitStack):
    """A directory with a shell and a Python session. Leaving it ends the processes that it started."""

    def __init__(self, directory: Path, programs: Path):
        super().__init__()
        self.directory, port = directory, free_port(2)
        self.ports = {"7401": str(port), "7403": str(port + 2)}
        """The port that is used for each that pages show."""
        self.python = self.server = None
        self.variables = environment(
            LINEATE_ADDR=f"127.0.0.1:{port}",
            LINEATE_LISTEN=f"127.0.0.1:{port}",
            LINEATE_BIN=str((programs / "lineate").resolve()),
            PYTHONPATH=str(ROOT / "python"),
            COLUMNS="120",
            MLFLOW_DISABLE_TELEMETRY="true",
            no_proxy="*",
        )
        if self.variables.pop("PYTHONDONTWRITEBYTECODE", None):
            # Otherwise each page would compile pandas again.
            self.variables["PYTHONPYCACHEPREFIX"] = str(directory.parent / "bytecode")
        self.variables["PATH"] = f"{programs}:{Path(sys.executable).parent}:{self.variables['PATH']}"

    def run(self, step: Step) -> str:
        """Returns what a step prints, as a page shows it."""
        text = SHOWN_PORT.sub(lambda shown: self.ports[shown[0]], step.text)
        if step.file:
            (self.directory / step.file).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / step.file).write_text(text)
            return ""
        code, printed = self.interpret(text) if step.language == "python" else self.shell(text)
        assert (code != 0) == ("# fails" in text), f"{step.text}ended with {code}:\n{printed}"
        for shown, used in self.ports.items():
            printed = re.sub(rf":{used}\b", f":{shown}", printed)
        printed = printed.replace(UNOPTIMISED, "")
        printed = re.sub(rf"{re.escape(str(self.directory.parent))}/[\w-]+", SHOWN_DIRECTORY, printed)
        printed = re.sub(rf"\b{USER}\b(?! +(?:hash|[0-9a-f]{{8}}))", SHOWN_USER, printed)
        return "".join(f"{line.rstrip()}\n" for line in printed.strip("\n").splitlines())

    def shell(self, command: str) -> tuple[int, str]:
        assert not INSTALLS.match(command), f"put <!-- not run --> before the block with {command}"
        if variable := re.match(r"export (\w+)=(\S+)$", command):
            self.variables[variable[1]] = variable[2]
            return 0, ""
        if command == "lineate cluster up --data-dir cluster &\n":
            for node, address in enumerate(self.enter_context(clustered(self.directory)), 1):
                self.ports[f"74{node}1"] = address.rpartition(":")[2]
            return 0, ""
        if server := re.match(r"(lineate serve .*?) &( |$)", command):
            self.server = self.start(shlex.split(server[1]), stderr=subprocess.DEVNULL)
            self.callback(self.server.terminate)
            # Its first line says that it listens.
            return (0 if self.server.stdout.readline() else 1), ""
        if command.startswith("kill %1"):
            self.server.terminate()
            return self.server.wait(DEADLINE_S), ""
        ended = subprocess.run(
            ["bash", "-c", f"exec 2>&1\n{command}"],
            cwd=self.directory,
            env=self.variables,
            input="",
            stdout=subprocess.PIPE,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
        return ended.returncode, ended.stdout

    def interpret(self, block: str) -> tuple[int, str]:
        self.python = self.python or self.start([sys.executable, "-c", INTERPRETER])
        print(json.dumps(block), file=self.python.stdin, flush=True)
        return json.loads(self.python.stdout.readline())

    def start(self, words: list[str], **more) -> subprocess.Popen:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        return self.enter_context(subprocess.Popen(words, cwd=self.directory, env=self.variables, **pipes, **more))


class Reader:
    """Follows pages, each in a directory of its own."""

    def __init__(self, directory: Path, program: Path | None = None):
        self.directory, self.followed = directory.resolve(), {}
        self.programs = self.directory / "bin"
        self.programs.mkdir()
        (self.programs / "lineate").symlink_to(program or binary())

    def follow(self, page: Path) -> str:
        """Returns the page with the real output in the place of any that differs."""
        if page not in self.followed:
            text, directory = page.read_text(), self.directory / name(page)
            shutil.rmtree(directory, ignore_errors=True)
            if earlier := TESTED.search(text)[1]:
                # Without `..` in its path, the earlier page is followed only once, from whichever folder.
                earlier_page = (page.parent / earlier).resolve()
                self.follow(earlier_page)
                copied(self.directory / name(earlier_page), directory)
            directory.mkdir(exist_ok=True)
            with Terminal(directory, self.programs) as terminal:
                results = [(step, terminal.run(step)) for step in steps(text)]
            for step, printed in reversed(results):
                if step.shown is not None and not agrees(step.shown, printed):
                    block = f"\n```text\n{printed}```\n" if step.language == "python" and printed else printed
                    text = text[: step.span[0]] + block + text[step.span[1] :]
            self.followed[page] = text
        return self.followed[page]


def update(paths: list[str]) -> int:
    """Writes the real output into some pages, or into all. Returns 1 if an example fails."""
    code = 0
    with tempfile.TemporaryDirectory() as directory:
        reader = Reader(Path(directory))
        for page in [Path(path).resolve() for path in paths] or pages():
            try:
                if (text := reader.follow(page)) != page.read_text():
                    page.write_text(text)
                    print(f"updated {name(page)}")
            except AssertionError as failure:
                print(f"{name(page)}: {failure}")
                code = 1
    return code


if __name__ == "__main__":
    sys.exit(update(sys.argv[1:]))
