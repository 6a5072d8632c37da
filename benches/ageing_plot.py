"""Draws the figures of `ageing.py` against the age of the store."""

from __future__ import annotations

import html
import math

COLUMNS = 4
PANEL_WIDTH = 250
PANEL_HEIGHT = 160
PLOT_WIDTH = 180
PLOT_HEIGHT = 100


def plot_svg(ages: list[int], series: dict[str, list[float]], retention_days: int) -> str:
    """One panel for each series. All axes begin at zero."""
    width = COLUMNS * PANEL_WIDTH
    height = math.ceil(len(series) / COLUMNS) * PANEL_HEIGHT + 30
    caption = "By the age of the store in days. Times are processor times. The dashed line marks the retention."
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif"',
        f' font-size="11"><rect width="{width}" height="{height}" fill="white"/>',
        f'<text x="55" y="{height - 12}">{caption}</text>',
    ]
    for number, (title, values) in enumerate(series.items()):
        row, column = divmod(number, COLUMNS)
        lines.append(f'<g transform="translate({column * PANEL_WIDTH + 55} {row * PANEL_HEIGHT + 35})">')
        lines += panel(title, ages, values, retention_days)
        lines.append("</g>")
    return "\n".join([*lines, "</svg>\n"])


def panel(title: str, ages: list[int], values: list[float], retention_days: int) -> list[str]:
    """The elements of one plot, whose top left corner is the origin."""
    highest = max(*values, 1)
    step = 10 ** math.floor(math.log10(highest))
    top = math.ceil(highest / step) * step
    day_width = PLOT_WIDTH / ages[-1]
    points = " ".join(
        f"{age * day_width:.1f},{PLOT_HEIGHT * (1 - value / top):.1f}" for age, value in zip(ages, values, strict=True)
    )
    elements = [
        f'<text y="-12" font-weight="bold">{html.escape(title)}</text>',
        f'<path d="M0 0V{PLOT_HEIGHT}H{PLOT_WIDTH}" fill="none" stroke="gray"/>',
        f'<text x="-5" y="4" text-anchor="end">{top:,}</text>',
        f'<text x="-5" y="{PLOT_HEIGHT + 4}" text-anchor="end">0</text>',
        f'<polyline points="{points}" fill="none" stroke="steelblue" stroke-width="1.5"/>',
    ]
    for age in (ages[-1] * third // 3 for third in (1, 2, 3)):
        elements.append(f'<text x="{age * day_width:.1f}" y="{PLOT_HEIGHT + 14}" text-anchor="middle">{age:,}</text>')
    if retention_days < ages[-1]:
        elements.append(
            f'<path d="M{retention_days * day_width:.1f} 0V{PLOT_HEIGHT}" stroke="gray" stroke-dasharray="3"/>'
        )
    return elements
