"""Reads the pages of the documentation and their blocks of code, and checks what they name."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import click

from pyswarm.cli.main import root
from support.repository import git

ROOT = Path(__file__).resolve().parents[2]
_OUTSIDE_DOCS = ("README.md", "CONTRIBUTING.md", "SECURITY.md", "vagrant/README.md", "examples/shop/README.md")
PAGES = sorted([*(ROOT / name for name in _OUTSIDE_DOCS), *(ROOT / "docs").rglob("*.md")])
_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def section(page: Path, title: str) -> str:
    """Returns the text under a heading, up to the next one of its level. A comment in a block of code is none."""
    level, text = title.partition(" ")[0], page.read_text()
    _, found, rest = text.partition(f"\n{title}\n")
    assert found, f"{page.name} has no heading {title}"
    for heading in re.finditer(rf"^#{{1,{len(level)}}} ", rest, re.MULTILINE):
        before = rest[: heading.start()]
        if before.count("```") % 2 == 0:
            return before
    return rest


def anchors(page: Path) -> set[str]:
    """Returns the anchors that GitHub makes of a page's headings."""
    prose = re.sub(r"^```.*?^```$", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    titles = re.findall(r"^#+ (.+)$", prose, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def blocks(text: str, language: str = "") -> Iterator[str]:
    """Yields the blocks of code in a language. Those without one are commands, or what they print."""
    return (body for given, body in _BLOCK.findall(text) if given == language)


def commands(text: str) -> Iterator[list[str]]:
    """Yields each ``pyswarm`` command in the blocks of code, except those within a session or a pipe."""
    for block in blocks(text):
        for line in block.replace("\\\n", "").splitlines():
            if line.startswith("pyswarm "):
                yield shlex.split(line, comments=True)[1:]


def parse_command(argv: list[str]) -> None:
    """Fails unless ``pyswarm`` accepts these arguments. Runs nothing."""
    command: click.Command = root
    # The shell takes a redirection of the output.
    rest = argv[: argv.index(">")] if ">" in argv else argv
    while isinstance(command, click.Group):
        # A group's own options, as in `compose -f FILE up`, all take a value.
        while any(rest[0] in param.opts for param in command.params):
            rest = rest[2:]
        found = command.get_command(click.Context(command), rest[0])
        assert found is not None, argv
        command, rest = found, rest[1:]
    command.make_context(command.name, [*rest])


def documented_metrics() -> set[str]:
    """Returns the names of the metrics in the reference."""
    return set(re.findall(r"\bpyswarm_[a-z_]+", (ROOT / "docs/reference/metrics.md").read_text()))


def metrics() -> set[str]:
    """Returns the names of the metrics in the source, without ``_total``."""
    found = git("grep", "-hoE", '"pyswarm_[a-z_]+"', "--", "*.py", ":!tests")
    return {name.strip('"').removesuffix("_total") for name in found.split()}
