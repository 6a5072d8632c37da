"""Reads the records that `Lineage.Show` returns. `docs/formats/record.md` has their encoding and their fields."""

from __future__ import annotations

import io
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from .. import _wire
from .._client import Client
from .._times import Time, from_us

_KEPT = 1
"""The state of a sealed text that is returned."""
_FIELDS = 2
_PREDICATE, _VALUE, _REPLACED, _PRINCIPAL = 2, 3, 4, 5
_ERASED_ROWS = 5
_INPUTS = {"run": 5, "run_event": 4}
_ENVIRONMENT = {"run": 7, "run_event": 12}


@dataclass(frozen=True)
class Approval:
    """What `lineate approve` has recorded."""

    subject: str
    note: str
    principal: str
    time: Time
    record: str
    alias: str = ""
    is_by_author: bool = False

    def statement(self, time: str) -> str:
        """Who approved what, at a time as the document writes it."""
        verb = "self-approved" if self.is_by_author else "approved"
        purpose = f" for {self.alias}" if self.alias else ""
        return f"{self.principal or 'Someone'} {verb} {self.subject}{purpose} at {time}"


class Shown:
    """A node with its related records."""

    def __init__(self, client: Client, node: str) -> None:
        self.detail = client.connection.read("Lineage.Show", _wire.ShowNodeRequest(node=node))
        self._texts = {text.commitment: text.text for text in self.detail.texts if text.state == _KEPT}

    def text(self, commitment: str | bytes | None) -> str:
        """A sealed text; empty if it was erased or left out."""
        key = _id(commitment) if isinstance(commitment, bytes) else commitment
        return str(self._texts.get(key, b"").decode(errors="replace"))

    def approvals(self) -> Iterator[Approval]:
        """The approvals of the node that still hold."""
        assertions = list(self._related("assertion"))
        replaced = {_id(fields[_REPLACED]) for _, fields in assertions if _REPLACED in fields}
        described = {one.record: (one.alias, one.self_approved) for one in self.detail.approvals}
        for node, fields in assertions:
            is_withdrawal = _REPLACED in fields and _VALUE not in fields
            if fields[_PREDICATE] == "approval" and node.id not in replaced and not is_withdrawal:
                note, principal = self.text(fields.get(_VALUE)), self.text(fields[_PRINCIPAL])
                alias, is_by_author = described.get(node.id, ("", False))
                time = from_us(node.commit_time_us)
                yield Approval(self.detail.node.title, note, principal, time, node.id, alias, is_by_author)

    def erasures(self) -> Iterator[tuple[int, Any]]:
        """The erasures of entities that have changed a training set: how many rows each took, and its node."""
        for node, fields in self._related("erasure"):
            if _ERASED_ROWS in fields:
                yield fields[_ERASED_ROWS], node

    def inputs(self) -> Iterator[tuple[str, str, str]]:
        """What the run of a model has used: the title, the role, and the record that says so."""
        titles = {node.id: node.title for node in self.detail.named}
        for node, fields in self._related(*_INPUTS):
            for used in fields.get(_INPUTS[node.kind], ()):
                yield titles.get(_id(used[0]), _id(used[0])), used[1], node.id

    def environment(self) -> tuple[str, str] | None:
        """The last environment of the run of a model, and the record that has it."""
        found = [
            (self.text(fields.get(_ENVIRONMENT[node.kind])), node.id) for node, fields in self._related(*_ENVIRONMENT)
        ]
        return next((one for one in reversed(found) if one[0]), None)

    def _related(self, *kinds: str) -> Iterator[tuple[Any, dict[int, Any]]]:
        """The nodes and fields of records, oldest first."""
        for related in sorted(self.detail.related, key=lambda related: related.node.sequence):
            if related.node.kind in kinds:
                yield related.node, _decoded(io.BytesIO(related.record))[_FIELDS]


def _id(digest: bytes) -> str:
    return f"b3:{digest.hex()}"


def _decoded(data: io.BytesIO) -> Any:
    """The next value of canonical CBOR, which has no floats, tags or indefinite lengths."""
    major, number = divmod(data.read(1)[0], 32)
    if number >= 24:
        number = int.from_bytes(data.read(1 << (number - 24)), "big")
    match major:
        case 0:
            return number
        case 1:
            return -1 - number
        case 2:
            return data.read(number)
        case 3:
            return data.read(number).decode()
        case 4:
            return [_decoded(data) for _ in range(number)]
        case 5:
            return {_decoded(data): _decoded(data) for _ in range(number)}
        case _:
            return number == 21
