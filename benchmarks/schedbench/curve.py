"""Draws the cost of a decision over the number of nodes as SVG."""

from collections.abc import Sequence
from typing import Any

WIDTH, HEIGHT = 720, 400
LEFT, RIGHT, TOP, BOTTOM = 70, 150, 40, 50
COLOURS = {"plain": "#1f77b4", "plugins": "#ff7f0e", "constraints": "#2ca02c", "spread": "#d62728"}


def svg(cases: Sequence[dict[str, Any]]) -> str:
    """Returns an SVG chart with a line for each case: microseconds of processor time per task against nodes."""
    most_nodes = max(case["nodes"] for case in cases)
    most_us = max(case["cpu_us_per_task"] for case in cases)
    top_us = 20 * (int(most_us) // 20 + 1)

    def at(case: dict[str, Any]) -> tuple[float, float]:
        return _x(case["nodes"], most_nodes), _y(case["cpu_us_per_task"], top_us)

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" '
        'font-family="sans-serif" font-size="12">',
        f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/>',
        f'<text x="{LEFT}" y="22" font-size="14">Processor time per task, of {cases[0]["tasks"]:,} tasks</text>',
    ]
    for us in range(0, top_us + 1, 20):
        y = _y(us, top_us)
        parts.append(f'<line x1="{LEFT}" y1="{y:.1f}" x2="{WIDTH - RIGHT}" y2="{y:.1f}" stroke="#ddd"/>')
        parts.append(f'<text x="{LEFT - 8}" y="{y + 4:.1f}" text-anchor="end">{us} µs</text>')
    for nodes in range(0, most_nodes + 1, 1_000):
        x = _x(nodes, most_nodes)
        parts.append(f'<text x="{x:.1f}" y="{HEIGHT - BOTTOM + 18}" text-anchor="middle">{nodes:,}</text>')
    parts.append(
        f'<text x="{_x(most_nodes / 2, most_nodes):.0f}" y="{HEIGHT - 8}" text-anchor="middle">nodes</text>'
    )
    for number, name in enumerate(dict.fromkeys(case["case"] for case in cases)):
        points = [at(case) for case in cases if case["case"] == name]
        line = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
        colour = COLOURS[name]
        parts.append(f'<polyline points="{line}" fill="none" stroke="{colour}" stroke-width="2"/>')
        parts += (f'<circle cx="{x:.1f}" cy="{y:.1f}" r="3" fill="{colour}"/>' for x, y in points)
        y = TOP + 20 * number + 10
        parts.append(f'<text x="{WIDTH - RIGHT + 16}" y="{y}" fill="{colour}">{name}</text>')
    return "\n".join([*parts, "</svg>", ""])


def _x(nodes: float, most: float) -> float:
    return LEFT + (WIDTH - LEFT - RIGHT) * nodes / most


def _y(us: float, most: float) -> float:
    return HEIGHT - BOTTOM - (HEIGHT - TOP - BOTTOM) * us / most
