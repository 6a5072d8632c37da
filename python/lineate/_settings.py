"""The settings of a server that `lineate.open` starts."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from typing import Any

from ._local import local_path
from .errors import WrongTypeError, unexpected


def settings_of(connections: object) -> str | None:
    """A configuration file with some connections; none if there are none. The server checks their fields."""
    if connections is None:
        return None
    if not isinstance(connections, list | tuple) or not all(isinstance(one, Mapping) for one in connections):
        example = '[{"name": "lake", "projects": ["main"], "url": "s3://company/features"}]'
        raise WrongTypeError(f"`connections` is a list of dictionaries, such as {example}")
    # YAML does not read the pairs of escapes that JSON has for some characters.
    return json.dumps({"connections": list(map(_connection, connections))}, ensure_ascii=False, default=_plain)


def _connection(connection: Mapping[str, Any]) -> dict[str, Any]:
    found = dict(connection)
    if isinstance(files := found.get("secret_files"), Mapping):
        # The process may change its working directory before it starts the server again.
        found["secret_files"] = {name: local_path(path).absolute() for name, path in files.items()}
    return found


def _plain(value: object) -> object:
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    if isinstance(value, Mapping):
        return dict(value)
    raise unexpected(value, "text, a number, a boolean, a path, a list or a dictionary in `connections`")
