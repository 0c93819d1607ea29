"""Prints the output of commands: lines, tables, ``--format`` templates, warnings and errors.

Names and messages may come from anybody, so control characters in them are escaped for the terminal.
"""

import json
import re
import sys
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

from pyswarm.cli.shared.errors import CliError, DaemonError, NotPyswarm, ReportedError, UsageError
from pyswarm.cli.shared.json_objects import JsonObject
from pyswarm.cli.shared.messages import add_warnings
from pyswarm.common.error_length import with_short_quotes
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.shared.template import Template

_MIN_WIDTH = 10
_PADDING = 3
#: The texts of one line of a list, by their field names.
Row = dict[str, str]


def table(rows: Sequence[Sequence[str]]) -> str:
    """Returns the rows as text whose columns are aligned as in Docker's tables. The last column is not padded."""
    if not rows:
        return ""
    rows = [[escaped(cell) for cell in row] for row in rows]
    widths: list[int] = []
    for column in range(max(len(row) for row in rows)):
        cells = [len(row[column]) for row in rows if column < len(row) - 1]
        widths.append(max([_MIN_WIDTH, *(cell + _PADDING for cell in cells)]))
    return "\n".join("".join(c.ljust(w) for c, w in zip(row[:-1], widths, strict=False)) + row[-1] for row in rows)


def truncated_id(text: str, no_trunc: bool = False) -> str:
    """Returns the first twelve characters of an id, or the whole id with ``no_trunc``."""
    return text if no_trunc else text[:12]


def natural(text: str) -> list[tuple[int, int, str]]:
    """Returns a sort key that compares the numbers in a text by value, so that ``web.10`` comes after
    ``web.9``.
    """
    return [(0, int(p), "") if p.isdecimal() else (1, 0, p) for p in re.split(r"(\d+)", text) if p]


def emit(text: str) -> None:
    """Prints text and a newline to stdout. Control characters are escaped, except for line feeds and tabs. Use
    ``emit_lines`` for text with users' values, which could otherwise forge lines.
    """
    sys.stdout.write(escaped(text, keep="\n\t") + "\n")
    # In a log of both streams, buffered lines would follow the warnings and errors that were printed after them.
    sys.stdout.flush()


def emit_lines(lines: Iterable[str]) -> None:
    """Prints each string as exactly one line, by escaping its line ends and other control characters except
    tabs.
    """
    if shown := [escaped(line, keep="\t") for line in lines]:
        emit("\n".join(shown))


def note(line: str) -> None:
    """Prints a line of progress, which goes to standard error."""
    print(escaped(line, keep="\t"), file=sys.stderr, flush=True)


def write_bytes(stream: Any, data: bytes | memoryview) -> None:
    """Writes a container's output to a text stream's binary buffer without escaping it, and flushes the stream."""
    if data:
        stream.buffer.write(data)
        stream.flush()


def template_of(form: str) -> "Template":
    """Returns the parsed template of a ``--format`` option, where ``json`` stands for ``{{json .}}``. The template
    engine is imported inside this function, as most commands run without it.
    """
    from pyswarm.cli.shared.template import Template

    return Template("{{json .}}" if form == "json" else form)


def list_rows(
    rows: Sequence[JsonObject], columns: dict[str, str], form: str | None, default: Sequence[str]
) -> None:
    """Prints ``rows`` as a table of the fields ``default``, or as the ``--format`` option ``form`` says.
    ``columns`` maps each available field to its heading.
    """
    if not form or form == "table":
        emit(table([[columns[c] for c in default], *([str(row[c]) for c in default] for row in rows)]))
        return
    with_head = form.startswith("table ")
    template = template_of(form.removeprefix("table ").lstrip() if with_head else form)
    for name in template.fields():
        if name not in columns:
            raise CliError(f"template: can't evaluate field {name}: there are {', '.join(sorted(columns))}")
    lines = [template.render_row({k: row.get(k) for k in sorted(columns)}) for row in rows]
    if with_head:
        emit(table([line.split("\t") for line in [template.render(columns), *lines]]))
    else:
        for line in lines:
            emit(line)


def inspect(refs: Sequence[str], get: Callable[[str], Any], form: str | None, kind: str | None) -> None:
    """Fetches each of ``refs`` with ``get``, and prints the objects as a JSON array or through the template
    ``form``. ``kind`` is the kind of the objects, such as ``task``.

    Objects that do not exist are reported at the end, and make the command fail. The message is "No such
    ``kind``", or the daemon's own if ``kind`` is None.
    """
    found: list[Any] = []
    errors: list[str] = []
    template = template_of(form) if form else None
    for ref in refs:
        try:
            found.append(get(ref))
        except DaemonError as exc:
            # As with docker, only a missing object is reported later; any other error ends the command.
            if exc.status != 404:
                raise
            errors.append(f"{exc.prefix}{exc}" if kind is None else f"Error: No such {kind}: {ref}")
    if template is not None:
        for obj in found:
            emit(template.render_object(obj, kind or ""))
    else:
        emit(json.dumps(found, indent=4, ensure_ascii=False))
    fail_with(errors)


def warn(answer: Any, before: Sequence[str] = ()) -> None:
    """Prints warnings to stderr: first ``before``, and then the ``Warnings`` of an API answer, which may be
    None. ``messages.py`` says when they appear.
    """
    given = (escaped(text) for text in (answer or {}).get("Warnings") or ())
    add_warnings((*before, *given))


def fail_with(errors: Sequence[str]) -> None:
    """Prints ``errors`` to stderr, and raises ReportedError if there are any."""
    for error in errors:
        print(with_short_quotes(escaped(error, keep="\t")), file=sys.stderr)
    if errors:
        raise ReportedError


def parse_filters(given: Sequence[str]) -> dict[str, list[str]]:
    """Parses ``--filter`` options such as ``name=web`` into the values for each filter name. Raises UsageError."""
    filters: dict[str, list[str]] = {}
    for text in given:
        name, separator, value = text.partition("=")
        if not separator:
            raise UsageError(f'invalid argument "{text}" for "-f, --filter" flag: expected name=value')
        filters.setdefault(name.strip().lower(), []).append(value.strip())
    return filters


def each(refs: Sequence[str], act: Callable[[str], Any]) -> None:
    """Calls ``act`` for each of ``refs``, the names or ids of objects, and prints the string that it returns, or
    else the ref.

    A CliError does not stop the other calls: all errors are printed at the end, and make the command fail. Only
    NotPyswarm, which says that another server answers, ends the command at once.
    """
    errors = []
    for ref in refs:
        try:
            if not ref:
                raise CliError("invalid empty name")
            result = act(ref)
        except NotPyswarm:
            raise
        except CliError as exc:
            errors.append(f"{exc.prefix}{exc}")
        else:
            emit(result if isinstance(result, str) else ref)
    fail_with(errors)
