"""Writes the benchmarks' tables into ``docs/figures.md``.

- A table stands between the lines ``<!-- table NAME -->`` and ``<!-- end -->``, and a run replaces it as a whole.
- A caption gives the release, the processor, the number of rounds and the command.
- Every run prints its tables and samples. Only a run with ``WRITE_FIGURES=1`` changes the page, and only
  those tables that have a place there.
"""

import json
import os
import re
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

from storebench.figures import log

from pyswarm.common.version import VERSION

PAGE = Path(__file__).resolve().parent.parent / "docs/figures.md"
RELEASE = VERSION.removesuffix(".0")
_END = "<!-- end -->"


def publish_table(name: str, rows: Sequence[Sequence[str]], *, rounds: int, samples: object) -> None:
    """Prints a table, whose first row is its heading, and the ``samples`` from which it was made as JSON. If the
    run is meant for the page, the table also replaces the page's table of that name.
    """
    table = f"{_markdown_table(rows)}\n\n{_caption(rounds)}"
    log(f"\nsamples of {name}: {json.dumps(samples)}\n\n{table}\n")
    if is_for_the_page():
        PAGE.write_text(with_table(PAGE.read_text(), name, table))


def is_for_the_page() -> bool:
    """Returns whether this run was asked to write its figures into the manual."""
    return os.environ.get("WRITE_FIGURES") == "1"


def with_table(page: str, name: str, table: str) -> str:
    """Returns the page's text with ``table`` in the place of that name, if the page has such a place."""
    marker = _marker(name)
    before, found, rest = page.partition(marker)
    if not found:
        return page
    return f"{before}{marker}\n\n{table}\n\n{rest[rest.index(_END) :]}"


def rows_on_page(page: str, name: str) -> list[list[str]]:
    """Returns the heading and the rows of the page's table of that name, or nothing if there is no such table."""
    lines = page.partition(_marker(name))[2].partition(_END)[0].splitlines()
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines if line.startswith("| ")]


def quantity(value: float, unit: str = "") -> str:
    """Returns a value with its unit, rounded for a table."""
    if isinstance(value, int) or abs(value) >= 100:
        number = f"{value:,.0f}"
    elif abs(value) >= 1:
        number = f"{value:.1f}"
    else:
        number = f"{value:.2g}"
    return f"{number} {unit}".rstrip()


def _marker(name: str) -> str:
    return f"<!-- table {name} -->"


def _markdown_table(rows: Sequence[Sequence[str]]) -> str:
    """Returns the rows as a Markdown table, with the first row as its heading."""
    heading, *body = (f"| {' | '.join(row)} |" for row in rows)
    return "\n".join([heading, "|---" * len(rows[0]) + "|", *body])


def _caption(rounds: int) -> str:
    command = shlex.join([".venv/bin/python", f"benchmarks/{Path(sys.argv[0]).name}", *sys.argv[1:]])
    counted = "one round" if rounds == 1 else f"medians of {rounds} rounds"
    return f"Release {RELEASE}, {_processor()}, {counted}: `{command}`"


def _processor() -> str:
    model = re.search(r"^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    name = re.sub(r"\((R|TM)\)| Processor", "", model[1]) if model else os.uname().machine
    return f"{len(os.sched_getaffinity(0))} cores of {name}"
