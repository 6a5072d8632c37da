"""The lineage graph: what something was made from, what was made from it, and how two things differ."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, SupportsIndex

from . import _html, _picture, _svg, _wire
from ._client import Client
from ._times import Time, TimeLike, from_us, to_us
from .errors import InvalidError

_DIRECTION_UP, _DIRECTION_DOWN = 1, 2
_DRAWING_TREE = 1


@dataclass(frozen=True)
class Node:
    """A record, such as a load, a training set or a model."""

    id: str
    kind: str
    title: str
    """The full name, such as `dataset:flights/delays@v3`."""
    rows: int | None
    note: str | None
    """The path of a file, or the name of an agent."""
    time: Time
    depth: int
    """The number of steps from the first node."""

    @classmethod
    def of(cls, message: Any) -> Node:
        """The node in a message."""
        rows = message.rows if message.HasField("rows") else None
        note = message.note if message.HasField("note") else None
        time = from_us(message.commit_time_us)
        return cls(message.id, message.kind, message.title, rows, note, time, message.depth)

    def box(self) -> _svg.Box:
        """The node in a drawing."""
        match self.kind:
            case "source":
                title = " ".join((self.note or self.id).split())
            case "seal":
                title = "streamed rows"
            case kind:
                title = self.title.removeprefix(f"{kind}:")
        rows = f"{self.rows:,} rows" if self.rows is not None else f"{self.time:%Y-%m-%d %H:%M}"
        return _svg.Box(self.kind, title, f"{self.kind}, {rows}")


@dataclass(frozen=True)
class Edge:
    """What a record was made from."""

    made: str
    source: str
    role: str


@dataclass(frozen=True, repr=False)
class Lineage:
    """A walk through the graph. A terminal shows a tree, and a notebook a picture."""

    nodes: list[Node]
    edges: list[Edge]
    tree: str
    is_folded: bool = False
    """Whether the tree and the picture show many loads of a view as one. `nodes` has them all."""

    def __repr__(self) -> str:
        return self.tree

    def _repr_html_(self) -> str:
        return _picture.draw(self.nodes, self.edges, fold=self.is_folded)


def trace(
    client: Client, node: str, down: bool, depth: int | None, at: TimeLike | None, all_loads: bool = False
) -> Lineage:
    """Walks from a node to everything that it was made from, or that was made from it."""
    if depth is not None and not (isinstance(depth, SupportsIndex) and 0 <= depth < 2**32):
        raise InvalidError(f"the depth is {depth!r}; expected a number of steps, such as 3")
    request = _wire.TraceRequest(
        node=client.node(node), direction=_DIRECTION_DOWN if down else _DIRECTION_UP, depth=depth, at_us=to_us(at)
    )
    nodes: dict[str, Node] = {}
    edges: list[Edge] = []
    page = client.connection.read("Lineage.Trace", request)
    while True:
        nodes |= {message.id: Node.of(message) for message in page.nodes}
        edges += [_edge(message) for message in page.edges]
        if page.complete:
            break
        page = client.connection.read("Lineage.Trace", _wire.TraceRequest(cursor=page.cursor))
    request.drawing, request.fold = _DRAWING_TREE, not all_loads
    drawn = client.connection.read("Lineage.Trace", request)
    advice = "many loads are one line; `all_loads=True` lists each" if drawn.folded else ""
    return Lineage(list(nodes.values()), edges, f"{drawn.drawing}{advice}".rstrip(), not all_loads)


def _edge(message: Any) -> Edge:
    made, source = message.to, getattr(message, "from")
    if message.role != "generated":
        made, source = source, made
    return Edge(made, source, message.role)


@dataclass(frozen=True)
class Difference:
    """A value that differs between two versions."""

    name: str
    """The two versions, or the one that has it."""
    what: str
    left: str
    right: str


@dataclass(frozen=True, repr=False)
class Diff:
    """How the ancestries of two nodes differ. It is true if they do."""

    left: str
    right: str
    differences: list[Difference]
    only_left: list[str]
    only_right: list[str]
    caveats: list[str] = field(default_factory=list)
    """Why the two may have read other data from the same records, such as an erasure in between."""
    withdrawals: list[str] = field(default_factory=list)
    """The compared records that are withdrawn, or were made from withdrawn rows."""
    incomplete: str | None = None
    """Why differences may be missing, if they may."""

    def __bool__(self) -> bool:
        return bool(self.differences or self.only_left or self.only_right or self.caveats or self.incomplete)

    def _remarks(self) -> list[tuple[str, str]]:
        remarks = [("withdrawn rows", text) for text in self.withdrawals]
        remarks += [("data may differ", text) for text in self.caveats]
        return remarks + ([("incomplete", self.incomplete)] if self.incomplete else [])

    def __repr__(self) -> str:
        lines = [f"{one.name}: {one.what}: {one.left or '-'} -> {one.right or '-'}" for one in self.differences]
        lines += [f"only {self.left}: {title}" for title in self.only_left]
        lines += [f"only {self.right}: {title}" for title in self.only_right]
        lines += [] if self else [f"{self.left} and {self.right} were made from the same"]
        return "\n".join(lines + [f"{what}: {text}" for what, text in self._remarks()])

    def _repr_html_(self) -> str:
        rows = [[one.name, one.what, one.left, one.right] for one in self.differences]
        rows += [["", "made from", title, ""] for title in self.only_left]
        rows += [["", "made from", "", title] for title in self.only_right]
        rows += [[what, text, "", ""] for what, text in self._remarks()]
        return _html.table(["", "What", self.left, self.right], rows)


def diff(client: Client, left: str, right: str) -> Diff:
    """Compares what two nodes were made from."""
    reply = client.connection.read("Lineage.Diff", _wire.DiffRequest(left=client.node(left), right=client.node(right)))
    differences = []
    for changed in reply.changed:
        name = f"{changed.left.title} -> {changed.right.title}"
        if not changed.differences:
            differences.append(Difference(name, "version", changed.left.title, changed.right.title))
        for one in changed.differences:
            what = f"{one.what} {one.of}".strip()
            differences.append(Difference(name, what, one.left, one.right))
        if changed.differences_left_out:
            differences.append(Difference(name, f"{changed.differences_left_out:,} more differences", "…", "…"))
    only_left, only_right = ([one.note or one.title for one in nodes] for nodes in (reply.only_left, reply.only_right))
    caveats, withdrawals = (
        [f"{one.node.note or one.node.title}: {one.text}" for one in remarks]
        for remarks in (reply.data.caveats, reply.data.withdrawals)
    )
    incomplete = reply.data.incomplete or None
    return Diff(
        reply.left.title, reply.right.title, differences, only_left, only_right, caveats, withdrawals, incomplete
    )
