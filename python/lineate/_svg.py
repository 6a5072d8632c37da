"""Draws a lineage graph as SVG: what was made from other things stands to the right of them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from html import escape

_WIDTH, _HEIGHT = 210, 40
_GAP_X, _GAP_Y = 70, 14
_LETTERS = 27
_NODES = 200
_SWEEPS = 4
_COLOURS = {
    "source": "#dbeafe",
    "load": "#e0e7ff",
    "seal": "#e0e7ff",
    "view": "#dcfce7",
    "service": "#d1fae5",
    "dataset": "#fef9c3",
    "run": "#ffedd5",
    "model": "#fee2e2",
}


@dataclass(frozen=True)
class Box:
    """A node of the drawing."""

    kind: str
    title: str
    subtitle: str


def draw(boxes: Mapping[str, Box], edges: Iterable[tuple[str, str]]) -> str:
    """The graph. An edge goes from what was made to what it was made from. One that closes a circle is left out."""
    shown = dict(list(boxes.items())[:_NODES])
    one_way = _without_circles(edge for edge in edges if edge[0] in shown and edge[1] in shown)
    known = _without_shortcuts(sorted(one_way))
    layers = _ordered(_layers(list(shown), known), known)
    height = max(len(layer) for layer in layers) * (_HEIGHT + _GAP_Y) + _GAP_Y
    width = len(layers) * (_WIDTH + _GAP_X)
    places = {
        node: (
            width - _GAP_X / 2 - _WIDTH - column * (_WIDTH + _GAP_X),
            (height - len(layer) * (_HEIGHT + _GAP_Y) + _GAP_Y) / 2 + row * (_HEIGHT + _GAP_Y),
        )
        for column, layer in enumerate(layers)
        for row, node in enumerate(layer)
    }
    lines = "".join(_line(places[made], places[source]) for made, source in known)
    drawn = "".join(_box(box, *places[node]) for node, box in shown.items())
    left_out = f"<p>and {len(boxes) - _NODES:,} more nodes</p>" if len(boxes) > _NODES else ""
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" '
        f'style="max-width:100%;height:auto" font-family="system-ui,sans-serif" role="img">'
        f"<title>Lineage</title>{lines}{drawn}</svg>{left_out}"
    )


def _without_circles(edges: Iterable[tuple[str, str]]) -> set[tuple[str, str]]:
    """The edges without those that close a circle with earlier ones."""
    kept = set()
    ancestors: dict[str, set[str]] = {}
    for made, source in edges:
        further = ancestors.setdefault(source, {source})
        if made in further:
            continue
        kept.add((made, source))
        if source not in ancestors.setdefault(made, {made}):
            for known in ancestors.values():
                if made in known:
                    known |= further
    return kept


def _without_shortcuts(edges: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
    """The edges without those that say the same as a longer way."""
    sources: defaultdict[str, set[str]] = defaultdict(set)
    for made, source in edges:
        sources[made].add(source)

    def is_shortcut(made: str, source: str) -> bool:
        seen, waiting = {made}, list(sources[made] - {source})
        while waiting:
            node = waiting.pop()
            if node == source:
                return True
            if node not in seen:
                seen.add(node)
                waiting.extend(sources[node])
        return False

    return [edge for edge in edges if not is_shortcut(*edge)]


def _layers(nodes: Sequence[str], edges: Sequence[tuple[str, str]]) -> list[list[str]]:
    """Columns of nodes. What something was made from is in a later one."""
    layer = dict.fromkeys(nodes, 0)
    for _ in nodes:
        moved = False
        for made, source in edges:
            if layer[made] >= layer[source] and layer[made] + 1 < len(nodes):
                layer[source], moved = layer[made] + 1, True
        if not moved:
            break
    columns: defaultdict[int, list[str]] = defaultdict(list)
    for node in nodes:
        columns[layer[node]].append(node)
    return [columns[number] for number in sorted(columns)]


def _ordered(layers: list[list[str]], edges: Sequence[tuple[str, str]]) -> list[list[str]]:
    """The columns with each node near its neighbours, so that fewer lines cross."""
    neighbours: defaultdict[str, list[str]] = defaultdict(list)
    for made, source in edges:
        neighbours[made].append(source)
        neighbours[source].append(made)
    for _ in range(_SWEEPS):
        place = {node: row / len(layer) for layer in layers for row, node in enumerate(layer)}
        layers = [sorted(layer, key=lambda node: _mean(node, neighbours[node], place)) for layer in layers]
    return layers


def _mean(node: str, others: Sequence[str], place: Mapping[str, float]) -> float:
    return sum(place[other] for other in others) / len(others) if others else place[node]


def _line(made: tuple[float, float], source: tuple[float, float]) -> str:
    start_x, start_y = source[0] + _WIDTH, source[1] + _HEIGHT / 2
    end_x, end_y = made[0], made[1] + _HEIGHT / 2
    middle = (start_x + end_x) / 2
    path = f"M{start_x:g} {start_y:g}C{middle:g} {start_y:g} {middle:g} {end_y:g} {end_x:g} {end_y:g}"
    return f'<path d="{path}" fill="none" stroke="#8888" stroke-width="1.5"/>'


def _box(box: Box, x: float, y: float) -> str:
    colour = _COLOURS.get(box.kind, "#f3f4f6")
    whole = f"{box.title}\n{box.subtitle}".strip()
    title, subtitle = escape(_cut(box.title)), escape(_cut(box.subtitle))
    return (
        f'<g><title>{escape(whole)}</title><rect x="{x:g}" y="{y:g}" width="{_WIDTH}" height="{_HEIGHT}" rx="6" '
        f'fill="{colour}" stroke="#8888"/>'
        f'<text x="{x + 8:g}" y="{y + 17:g}" font-size="12" font-weight="600" fill="#111">{title}</text>'
        f'<text x="{x + 8:g}" y="{y + 32:g}" font-size="11" fill="#444">{subtitle}</text></g>'
    )


def _cut(text: str) -> str:
    """Text that fits into a box. Its end says more than its middle."""
    half = _LETTERS // 2
    return text if len(text) <= _LETTERS else f"{text[: half - 1]}…{text[-half:]}"
