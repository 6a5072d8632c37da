"""`python -m lineate.feast`."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from ..errors import LineateError
from ._move import run
from ._move.report import KINDS
from .repository import read

_COMMANDS = {
    "move": "convert the definitions, copy the history, and compare both systems",
    "compare": "compare both systems again",
    "convert": "only print the definitions; the default",
}


def main(words: list[str]) -> int:
    """Runs a command, and returns its exit code."""
    is_directory = len(words) == 1 and Path(words[0]).is_dir()
    if is_directory or (words and words[0] not in (*_COMMANDS, "-h", "--help")):
        words = ["convert", *words]
    options = _parser().parse_args(words)
    try:
        if options.command != "convert":
            return 0 if run(options) else 1
        print(read(options.repository).yaml(), end="")
    except (LineateError, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("interrupted; run the same command again to continue", file=sys.stderr)
        return 130
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m lineate.feast", description="Moves a Feast repository to Lineate.")
    commands = parser.add_subparsers(dest="command", required=True)
    for name, about in _COMMANDS.items():
        add = commands.add_parser(name, help=about, description=about).add_argument
        add("repository", help="the directory with feature_store.yaml")
        if name == "convert":
            continue
        add("--store", required=True, help="a directory, HOST:PORT or unix:PATH")
        add("--output", type=Path, default="moved", help="the directory for features.yaml and report.json (moved)")
        add("--since", metavar="TIME", help="only rows from this event time on, such as 2026-03-01")
        add("--labels", type=Path, metavar="FILE", help="an entity data frame in Parquet, to compare as well")
        add("--seed", type=int, default=0, help="chooses the sample of labels (0)")
        accept = f"a result that does not fail the comparison: {', '.join(KINDS)}"
        add("--accept", action="append", default=[], metavar="KIND[:NAME]", help=accept)
    return parser


if __name__ == "__main__":
    sys.dont_write_bytecode = True  # Feast imports modules of the repository.
    raise SystemExit(main(sys.argv[1:]))
