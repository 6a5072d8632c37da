"""Warns about definition objects that differ from what the store has. Requests send only their names."""

from __future__ import annotations

import contextlib
import copy
import json
from collections.abc import Sequence
from typing import Any

from . import _wire
from ._client import Client, warn
from .definitions import Aggregates, Definition, Service, View, _held_views, _with_views, definitions_document
from .errors import InvalidError, LineateError, NotFoundError, WrongTypeError
from .plan import Plan

_TIMEOUT_S = 5.0
_MOST_REMEMBERED = 1024


def definitions_file(definitions: Sequence[Definition], project: str) -> Any:
    """Definitions as a file of a request."""
    try:
        # JSON is YAML. By the file's name and the indentation, the server finds the object that an error is about.
        text = json.dumps(definitions_document(definitions, project), ensure_ascii=False, indent=1)
    except (AttributeError, TypeError, ValueError) as error:
        raise WrongTypeError(f"a definition has a value of a wrong type: {error}") from error
    return _wire.DefinitionFile(name="definitions in Python", yaml=text)


class EditCheck:
    """Compares each object with the store once, so that further lookups need no extra request."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._compared: dict[tuple[type, str], Sequence[Definition]] = {}

    def forget(self) -> None:
        """Has all objects compared again, because the store's definitions may have changed."""
        self._compared.clear()

    def warn_if_edited(self, given: object) -> None:
        """Warns if applying a view or a service would change the store. Ignores anything else, such as a name."""
        if not isinstance(given, View | Aggregates | Service):
            return
        key, definitions = (type(given), given.name), [*_held_views([given]), given]
        if self._compared.get(key) == definitions:
            return
        if differences := self._differences([given]):
            found = f"the object `{given.name}` differs from the stored definition, which is used instead"
            warn((), [f"{found} ({'; '.join(differences)}); apply the object, or pass only its name"])
        if len(self._compared) >= _MOST_REMEMBERED:
            self.forget()
        # Its dictionaries can be edited in place, except for read-only ones, which cannot be copied.
        with contextlib.suppress(TypeError):
            definitions = copy.deepcopy(definitions)
        self._compared[key] = definitions

    def _differences(self, definitions: Sequence[Definition]) -> list[str]:
        call, project = self._client.connection.call, self._client.project
        timeout_s = min(_TIMEOUT_S, self._client.connection.timeout_s)
        try:
            project = project or call("Catalog.List", _wire.ListCatalogRequest(), timeout_s=timeout_s).default_project
            if not project:
                return []
            # With `empty`, the plan reads no rows.
            files = [definitions_file(_with_views(definitions), project)]
            request = _wire.ApplyRequest(files=files, plan_only=True, empty=True)
            changes = Plan.of(call("Catalog.Apply", request, timeout_s=timeout_s)).changes
        except (InvalidError, NotFoundError) as error:
            return [error.message]
        except LineateError:
            # A plan needs a leader and the role `read`. The caller's own request may need neither.
            return []
        changed = [one for one in changes if one.kind == "changed" and not one.name.startswith("entity ")]
        return [f"{one.name.partition('@')[0]}: {', '.join(one.details)}" for one in changed]
