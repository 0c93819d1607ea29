#!/usr/bin/env python3
"""Writes ``docs/reference/commands`` from the help texts, the pages of differences from Docker Compose and from
Docker Swarm's API from the table of declared differences, and the page of labels. With --check, only compares the
pages.
"""

import inspect
import re
import string
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import click
from manual.labels import labels_page

from pyswarm.cli.composefile.cluster.differences import API_DIFFERENCES, DIFFERENCES, Difference
from pyswarm.cli.main import root
from pyswarm.cli.parsing.base import LazyGroup
from pyswarm.cli.parsing.similar_commands import similar_commands

_ROOT = Path(__file__).resolve().parents[1]
PAGES_DIR = _ROOT / "docs/reference/commands"
LABELS_PAGE = _ROOT / "docs/reference/labels.md"
DIFFERENCES_PAGE = _ROOT / "docs/reference/compose-differences.md"
_DIFFERENCES_HEAD = """\
# Differences from Docker Compose

<!-- Generated from cli/composefile/cluster/differences.py by `make docs`. Do not edit. -->

`compose up` prints a notice when one of these differences [first affects](compose.md#what-up-prints) a service
or a network. So does `up --move-in`, which takes a running project over from Docker Compose.
[Compose files](compose.md) has the details, and lists the keys that a swarm ignores or refuses.

The second and third columns have the words of that notice. So "restarts on failure" means that the affected
service restarts on failure. Words in capitals, such as SERVICE or PORT, stand for values from your project.
"""
API_DIFFERENCES_PAGE = _ROOT / "docs/reference/api-differences.md"
_API_DIFFERENCES_HEAD = """\
# Differences from Docker Swarm's API

<!-- Generated from cli/composefile/cluster/differences.py by `make docs`. Do not edit. -->

For the same services, networks, secrets and configs, the answers of pyswarm and of the swarm mode of Docker
Engine 28 differ only in the rows below, and in values that each swarm chooses, such as IDs, addresses and the
words of an error. [Differences from Docker](docker.md) lists what is refused.
"""
_NOTICE = "<!-- Generated from the help texts by `make docs`. Do not edit. -->"
_INTRODUCTION = (
    "`pyswarm COMMAND --help` prints the same texts. Square brackets after a description contain the default, or "
    "the environment variable that sets it."
)


class _Options(click.HelpFormatter):
    """Collects a command's options by their headings in the help."""

    def __init__(self) -> None:
        super().__init__()
        self.by_heading: dict[str, list[tuple[str, str]]] = {}
        self._heading = ""

    def write_heading(self, heading: str) -> None:
        self._heading = heading

    def write_dl(self, rows: Iterable[tuple[str, str]], col_max: int = 0, col_spacing: int = 0) -> None:
        if options := [row for row in rows if row[0].startswith("-") and row[0] != "--help"]:
            self.by_heading[self._heading] = options


def _prose(text: str) -> str:
    """Returns the text as one line, with Markdown's special characters escaped."""
    return re.sub(r"[\\`*<|~$]|(?<!\w)_|_(?!\w)|(?<=\])\(", r"\\\g<0>", " ".join(text.split()))


def _code(text: str) -> str:
    return f"```text\n{text}\n```"


def _table(heading: str, rows: Iterable[tuple[str, str]]) -> str:
    lines = [f"| {heading} | Description |", "|---|---|"]
    lines += ["| {} | {} |".format(name.replace("|", r"\|"), _prose(text)) for name, text in rows]
    return "\n".join(lines)


def _option_table(heading: str, rows: Iterable[tuple[str, str]]) -> str:
    return _table(heading, ((f"`{name}`", text) for name, text in rows))


def _children(ctx: click.Context) -> Iterator[click.Context]:
    if isinstance(ctx.command, click.Group):
        for name in sorted(ctx.command.list_commands(ctx)):
            command = ctx.command.get_command(ctx, name)
            if command is not None and not command.hidden:
                yield click.Context(command, info_name=name, parent=ctx)


def _name(ctx: click.Context) -> str:
    return ctx.command_path.removeprefix("pyswarm ")


def _link(path: str) -> str:
    """Returns a link to the description of a command, which is given by its words after ``pyswarm``."""
    first, anchor = path.split()[0], "#" + path.replace(" ", "-")
    if not isinstance(root.get_command(click.Context(root), first), click.Group):
        return f"[`{path}`](pyswarm.md{anchor})"
    return f"[`{path}`]({first}.md{'' if path == first else anchor})"


def _contents(ctx: click.Context) -> Iterator[str]:
    """Yields a table for each list of commands in a group's help."""
    if isinstance(ctx.command, LazyGroup):
        for heading, rows in ctx.command.sections().items():
            words = ctx.command_path.split()[1:]
            yield _table(heading, ((_link(" ".join([*words, name])), text) for name, text in rows.items()))


def _help(ctx: click.Context) -> Iterator[str]:
    """Yields the paragraphs about one command: usage, description, example, options and similar commands."""
    command = ctx.command
    yield _code(" ".join([ctx.command_path, *command.collect_usage_pieces(ctx)]))
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        # Click keeps the lines of a paragraph that begins with a backspace.
        yield _code(paragraph.removeprefix("\b\n")) if paragraph.startswith("\b") else _prose(paragraph)
    if example := getattr(command, "example", ""):
        yield "Example:"
        yield _code(example)
    options = _Options()
    command.format_options(ctx, options)
    for heading, rows in options.by_heading.items():
        yield _option_table(heading, rows)
    if similar := similar_commands(ctx):
        yield f"See also {', '.join(map(_link, similar))}."


def _sections(commands: Iterable[click.Context]) -> Iterator[str]:
    for ctx in commands:
        yield f"## {_name(ctx)}"
        yield from _help(ctx)
        yield from _sections(_children(ctx))


def _page(ctx: click.Context, commands: list[click.Context]) -> list[str]:
    # The contents of ``pyswarm`` itself are on the first page.
    contents = [] if ctx.parent is None else _contents(ctx)
    return [f"# {ctx.command_path}", *_help(ctx), *contents, *_sections(commands)]


def _daemon_page() -> list[str]:
    # At this width nothing is wrapped, which Python's releases do differently.
    argv = [str(Path(sys.executable).with_name("pyswarmd")), "--help"]
    text = subprocess.run(argv, env={"COLUMNS": "10000"}, capture_output=True, text=True, check=True).stdout
    _usage, description, options, example = text.strip().split("\n\n")
    return [
        "# pyswarmd",
        _code("pyswarmd [OPTIONS]"),
        _prose(description),
        "Example:",
        _code(example.removeprefix("example: ")),
        _option_table("Options", re.findall(r"^  (--\S+(?: \S+)?)\s{2,}(.+)$", options, re.MULTILINE)),
    ]


def pages() -> dict[str, str]:
    """Returns the text of each page by its file name."""
    top = click.Context(root, info_name="pyswarm")
    commands = list(_children(top))
    groups = [ctx for ctx in commands if isinstance(ctx.command, click.Group)]
    paragraphs = {
        "README": [
            "# Commands",
            _INTRODUCTION,
            *_contents(top),
            "See also the [global options](pyswarm.md), and those of the daemon, [`pyswarmd`](pyswarmd.md).",
        ],
        "pyswarm": _page(top, [ctx for ctx in commands if ctx not in groups]),
        "pyswarmd": _daemon_page(),
        **{_name(ctx): _page(ctx, list(_children(ctx))) for ctx in groups},
    }
    return {f"{name}.md": "\n\n".join([_NOTICE, *parts]) + "\n" for name, parts in paragraphs.items()}


def differences_page() -> str:
    """Returns the page with the table of declared differences from Docker Compose."""
    columns = "| When | What happens to the service or network | What you can do |"
    return _table_page(_DIFFERENCES_HEAD, columns, DIFFERENCES.values())


def api_differences_page() -> str:
    """Returns the page with the table of declared differences from Docker Swarm's API."""
    columns = "| Fields | What differs in pyswarm | How to get Docker's answer |"
    return _table_page(_API_DIFFERENCES_HEAD, columns, API_DIFFERENCES.values())


def _table_page(head: str, columns: str, differences: Iterable[Difference]) -> str:
    lines = [head, columns, "|---|---|---|"]
    for difference in differences:
        cells = (difference.when, _with_placeholders(difference.differs), _with_placeholders(difference.instead))
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def _with_placeholders(template: str) -> str:
    """Returns the text with each field, such as ``{port}``, replaced by its name in capitals."""
    fields = [field for _, field, _, _ in string.Formatter().parse(template) if field]
    return template.format(**{field: field.upper() for field in fields})


def main() -> int:
    wanted = {PAGES_DIR / name: text for name, text in pages().items()}
    wanted[DIFFERENCES_PAGE] = differences_page()
    wanted[API_DIFFERENCES_PAGE] = api_differences_page()
    wanted[LABELS_PAGE] = labels_page()
    paths = [*PAGES_DIR.glob("*.md"), *wanted]
    present = {path: path.read_text(encoding="utf-8") for path in paths if path.exists()}
    outdated = sorted(path for path in {*wanted, *present} if wanted.get(path) != present.get(path))
    if sys.argv[1:] == ["--check"]:
        for path in outdated:
            print(f"out of date: {path.relative_to(_ROOT)} (run: make docs)", file=sys.stderr)
        return 1 if outdated else 0
    PAGES_DIR.mkdir(parents=True, exist_ok=True)
    for path in outdated:
        if path in wanted:
            path.write_text(wanted[path], encoding="utf-8")
        else:
            path.unlink()
    return 0


if __name__ == "__main__":
    sys.exit(main())
