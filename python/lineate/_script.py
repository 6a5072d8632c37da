"""Runs the Python files of `lineate apply`, and writes what they define.

`crates/lineate/src/command/apply/python.rs` starts it.
"""

from __future__ import annotations

import json
import runpy
import sys
import traceback
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NoReturn

from .definitions import (
    Aggregates,
    Check,
    Definition,
    Entity,
    Gate,
    Monitor,
    Service,
    View,
    _with_views,
    definitions_document,
)
from .errors import InvalidError, LineateError
from .store import Store

_MODULE = "__lineate__"
"""The `__name__` of the files."""
_KINDS = {Entity: "entity", View: "view", Aggregates: "view", Service: "service", Check: "check", Monitor: "monitor"}


def main() -> None:
    """Takes the path of the answer and those of the files from the command line. The answer is JSON."""
    answer, *files = sys.argv[1:]
    # A plan must change nothing, and an apply must be one change.
    Store.apply = _refuse_to_apply  # type: ignore[method-assign]
    try:
        text = json.dumps({"definitions": _document(files)}, allow_nan=False)
    except LineateError as error:
        text = json.dumps({"error": error.message})
    except (AttributeError, TypeError, ValueError) as error:
        text = json.dumps({"error": f"{', '.join(files)}: a definition has a value of a wrong type: {error}"})
    Path(answer).write_text(text, encoding="utf-8")


def _refuse_to_apply(*_: object, **__: object) -> NoReturn:
    raise InvalidError('the file calls `store.apply` itself; put that under `if __name__ == "__main__":`')


def _document(files: Sequence[str]) -> dict[str, Any]:
    """The definitions of all files. It has no `project` unless one of them names it."""
    found: list[Definition] = []
    gates: list[tuple[str, Gate]] = []
    projects: dict[str, str] = {}
    for file in files:
        names = _run(file)
        own = [one for _, one in _values(names) if isinstance(one, Definition)]
        if not own:
            advice = "assign each to a name at the top level, as in `sales = lineate.View(...)`"
            raise InvalidError(f"{file} has no definitions; {advice}")
        found += own
        gates += [(f"{file}: `{name}`", one) for name, one in _values(names) if isinstance(one, Gate)]
        if "project" in names and not isinstance(names["project"], Definition):
            if not isinstance(names["project"], str) or not names["project"]:
                raise InvalidError(f'{file}: `project` must be the name of the project, as in `project = "shop"`')
            projects[names["project"]] = file
    if len(projects) > 1:
        named = ", and ".join(f"{file} to `{project}`" for project, file in projects.items())
        raise InvalidError(f"the files belong to several projects: {named}; apply one project at a time")
    used = [one.gate for one in found if isinstance(one, Monitor)]
    for where, gate in gates:
        if gate not in used:
            advice = 'write `lineate.Monitor("MODEL@ALIAS", gate=...)`'
            raise InvalidError(f"{where} is a gate of no monitor, so it would guard nothing; {advice}")
    if not projects and (of_test := next(filter(None, (gate._tested()[0] for gate in used if gate)), None)):
        raise InvalidError(
            f'a gate has a test set of the project `{of_test}`; write `project = "{of_test}"` in its file'
        )
    document = definitions_document(_complete(found), next(iter(projects), ""))
    return {key: value for key, value in document.items() if value}


def _run(file: str) -> dict[str, Any]:
    """Runs a file as `python FILE` would, but not as the main program. Returns its names."""
    sys.argv = [file]
    sys.path.insert(0, str(Path(file).resolve().parent))
    try:
        return runpy.run_path(file, run_name=_MODULE)
    except (Exception, SystemExit) as error:
        lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == file]
        where = f"{file}, line {lines[-1]}" if lines else file
        why = error.message if isinstance(error, LineateError) else f"{type(error).__name__}: {error}"
        if isinstance(error, ModuleNotFoundError):
            why += f"; the file runs with {sys.executable}, and --python names another Python"
        raise InvalidError(f"{where}: {why}") from None


def _values(names: Mapping[str, Any]) -> Iterator[tuple[str, object]]:
    """The values of the public names, or the elements of those that are lists, tuples or dictionaries."""
    for name, value in names.items():
        if not name.startswith("_"):
            inner = list(value.values()) if isinstance(value, dict) else value
            yield from ((name, one) for one in (inner if isinstance(inner, list | tuple) else [inner]))


def _complete(given: Sequence[Definition]) -> list[Definition]:
    """The definitions with the views and entities that they hold. One that is given itself takes precedence."""
    found = _distinct(_with_views(list(_distinct(given).values())))
    events = [one.events for one in found.values() if isinstance(one, Aggregates) and isinstance(one.events, View)]
    found = _distinct(one for one in events if _key(one) not in found) | found
    entities = [one.entity for one in found.values() if isinstance(one, View | Aggregates)]
    _distinct(one for one in entities if isinstance(one, Entity) and _key(one) not in found)
    return list(found.values())


def _distinct(definitions: Iterable[Definition]) -> dict[tuple[str, str], Definition]:
    found: dict[tuple[str, str], Definition] = {}
    for one in definitions:
        first = found.setdefault(_key(one), one)
        if first is not one and first.document() != one.document():
            advice = "remove one, or begin its variable with `_`"
            raise InvalidError(f"the {_key(one)[0]} `{one.name}` has two different definitions; {advice}")
    return found


def _key(definition: Definition) -> tuple[str, str]:
    return next(word for kind, word in _KINDS.items() if isinstance(definition, kind)), definition.name
