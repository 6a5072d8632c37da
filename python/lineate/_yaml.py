"""Definition files in YAML, as people write them: a line for each feature."""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from .definitions import Definition, definitions_document
from .errors import InvalidError

_PLAIN = re.compile(r"[A-Za-z_][A-Za-z0-9_./@-]*( [A-Za-z0-9_./@-]+)*|[0-9]+(w|d|h|m|s|ms|us)+")
_RESERVED = {"true", "false", "yes", "no", "on", "off", "null", "y", "n"}
_WIDTH = 118
_ON_ONE_LINE = {"identity", "over", "offset", "nulls", "time_formats", "expect", "slices", "ignore", "approvers"}


def read_yaml(path: Path) -> str:
    """The text of a file in UTF-8, or in what its byte order mark says."""
    if path.suffix.lower() == ".py":
        raise InvalidError(f"{path} is no YAML; import it and pass its definitions, or give it to the command line")
    content = path.read_bytes()
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return content.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError as error:
        raise InvalidError(f"cannot read {path}: it is not valid {error.encoding.upper()}; save it as UTF-8") from None


def definitions_yaml(definitions: Iterable[Definition], project: str) -> str:
    """A definition file."""
    return "\n".join(_lines(definitions_document(definitions, project), "")) + "\n"


def definition_yaml(definition: Definition) -> str:
    """One definition, with the entity and the events of a view, as in a file."""
    document = definitions_document([definition], "")
    return "\n".join(_lines({part: found for part, found in document.items() if part != "project"}, ""))


def _lines(document: Mapping[str, Any], indent: str) -> Iterator[str]:
    for key, value in document.items():
        if not isinstance(value, list) or key in _ON_ONE_LINE:
            line = f"{indent}{_flow(key)}: {_flow(value)}"
            if len(line) > _WIDTH and isinstance(value, dict):
                yield f"{indent}{_flow(key)}:"
                yield from _lines(value, f"{indent}  ")
            else:
                yield line
            continue
        yield f"{indent}{key}:"
        for item in value:
            line = f"{indent}  - {_flow(item)}"
            has_parts = isinstance(item, dict) and not item.keys().isdisjoint(("features", "aggregates", "sql", "gate"))
            if isinstance(item, dict) and (len(line) > _WIDTH or has_parts) and "view" not in item:
                first, *others = _lines(item, f"{indent}    ")
                yield f"{indent}  - {first.lstrip()}"
                yield from others
            else:
                yield line


def _flow(value: Any) -> str:
    """A value on one line."""
    match value:
        case dict():
            return "{" + ", ".join(f"{_flow(key)}: {_flow(inner)}" for key, inner in value.items()) + "}"
        case list():
            return "[" + ", ".join(map(_flow, value)) + "]"
        case str() if _PLAIN.fullmatch(value) and value.lower() not in _RESERVED:
            return value
        case _:
            return json.dumps(value, ensure_ascii=False)
