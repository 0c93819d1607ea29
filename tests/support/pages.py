"""Reads the pages of the documentation and their blocks of code."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_OUTSIDE_DOCS = ("README.md", "CONTRIBUTING.md", "vagrant/README.md", "examples/shop/README.md")
PAGES = sorted([*(ROOT / name for name in _OUTSIDE_DOCS), *(ROOT / "docs").rglob("*.md")])
_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def section(page: Path, title: str) -> str:
    """Returns the text under a heading, up to the next one of its level."""
    level, text = title.partition(" ")[0], page.read_text()
    _, found, rest = text.partition(f"\n{title}\n")
    assert found, f"{page.name} has no heading {title}"
    return re.split(rf"^#{{1,{len(level)}}} ", rest, maxsplit=1, flags=re.MULTILINE)[0]


def blocks(text: str, language: str = "") -> Iterator[str]:
    """Yields the blocks of code in a language. Those without one are commands, or what they print."""
    return (body for given, body in _BLOCK.findall(text) if given == language)


def commands(text: str) -> Iterator[list[str]]:
    """Yields each ``pyswarm`` command in the blocks of code, except those within a session or a pipe."""
    for block in blocks(text):
        for line in block.replace("\\\n", "").splitlines():
            if line.startswith("pyswarm "):
                yield shlex.split(line, comments=True)[1:]
