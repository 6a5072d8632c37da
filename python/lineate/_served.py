"""The service behind a model. The server finds it for a lookup."""

from __future__ import annotations

import re
from typing import Any

import pyarrow as pa

from . import _wire
from ._client import Client
from ._times import from_us
from .errors import InvalidError, NotFoundError, PermissionDeniedError

_MODEL = "model:"


def looked_up(client: Client, name: str) -> str:
    """A service or a model, as the server is to read it."""
    return client.node(name) if is_model(name) else client.reference(name)


def is_model(name: str) -> bool:
    """Whether a lookup names a model."""
    return name.startswith(_MODEL)


def split_schema(schema: pa.Schema) -> tuple[pa.Schema, str | None, str]:
    """The schema of an answer without what it says about a model; the version of that model; that of its service."""
    metadata = dict(schema.metadata or {})
    model, service = (metadata.pop(key, b"").decode() for key in (b"lineate.model", b"lineate.service"))
    if not model:
        return schema, None, ""
    return schema.with_metadata(metadata) if metadata else schema.remove_metadata(), model, service


def served(client: Client, node: str, at_us: int | None) -> tuple[str, str]:
    """The version of a model, and the service that it was trained with. An alias of the model means the version that
    had it at the time of the lookup."""
    model, _, alias = node.partition("@")
    if at_us is not None and alias and not re.fullmatch("v[0-9]+", alias):
        node = _promoted(client, model, alias, at_us)
    shown = client.connection.read("Lineage.Show", _wire.ShowNodeRequest(node=node))
    services = trained_services(client, shown)
    if not services:
        raise NotFoundError(f"{shown.node.title} has no training set; name a service instead")
    if len(services) > 1:
        raise InvalidError(f"{shown.node.title} was trained with {', '.join(services)}; name one of them instead")
    return shown.node.title.removeprefix(_MODEL), services[0]


def served_after(refusal: InvalidError, client: Client, node: str, at_us: int | None) -> tuple[str, str]:
    """Like `served`, after a lookup by the model was refused. The role `serve` sees no records: it gets the refusal."""
    try:
        return served(client, node, at_us)
    except PermissionDeniedError:
        raise refusal from None


def trained_services(client: Client, shown: Any) -> list[str]:
    """The services of the training sets of a model, as `project/name@vN`."""
    sets = [one.node.title.removeprefix("dataset:") for one in shown.related if one.node.kind == "dataset"]
    found = [client.connection.read("Datasets.Show", _wire.ShowDatasetRequest(dataset=one)) for one in sets]
    return sorted({f"{one.project}/{one.service}" for one in found})


def _promoted(client: Client, model: str, alias: str, at_us: int) -> str:
    """The version to which an alias pointed at a time."""
    # Not the alias itself, which may have been removed since then.
    moves = client.connection.read("Lineage.Show", _wire.ShowNodeRequest(node=model)).moves
    then = [move.to for move in moves if move.alias == alias and move.commit_time_us <= at_us]
    if not then or not then[-1]:
        when = from_us(at_us).isoformat()
        raise NotFoundError(f"{model} had no alias `{alias}` at {when}; name a version instead, such as {model}@v1")
    return str(then[-1])
