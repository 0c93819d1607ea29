"""Collects the notices that tell a user where a project behaves differently in a swarm than on one host. Pure."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.differences import DIFFERENCES, NoticeKind
from pyswarm.cli.composefile.syntax.merge import Config

#: A brief line counts its services if they are more than this.
_MAX_NAMED = 10


class ProjectNotice(NamedTuple):
    """One notice about ``subject``, which is a service's name, or a kind and a name such as ``network back``."""

    subject: str
    #: The text, with a placeholder such as ``{path}`` for each of the ``fields``.
    cause: str
    fields: tuple[tuple[str, str], ...] = ()
    kind: NoticeKind = NoticeKind.NEWS


class Notices:
    """Collects notices for the user, each one once."""

    def __init__(self) -> None:
        self._notices: dict[ProjectNotice, None] = {}

    def __iter__(self) -> Iterator[ProjectNotice]:
        return iter(self._notices)

    def add(self, text: str, subject: str, kind: NoticeKind = NoticeKind.NEWS, /, **fields: object) -> None:
        """Adds a notice about ``subject``. With ``fields``, the text is a template for ``str.format``."""
        cause = text if fields else literal(text)
        values = tuple((name, str(value)) for name, value in fields.items())
        self._notices[ProjectNotice(subject, cause, values, kind)] = None

    def declare(self, row: str, subject: str, /, **fields: object) -> None:
        """Adds the notice of a row of ``DIFFERENCES`` about ``subject``."""
        difference = DIFFERENCES[row]
        self.add(difference.template if fields else difference.notice(), subject, difference.kind, **fields)

    def declare_affecting(self, name: str, service: Config) -> None:
        """Adds the notice of each row of ``DIFFERENCES`` whose ``affects`` is true for a project's service."""
        for row, difference in DIFFERENCES.items():
            if difference.affects is not None and difference.affects(service):
                self.declare(row, name)

    def lines(self) -> list[str]:
        """Returns one line for each cause."""
        return notice_lines(self)


def literal(text: str) -> str:
    """Returns the template that ``str.format`` turns into the text."""
    return text.replace("{", "{{").replace("}", "}}")


def notice_lines(notices: Iterable[ProjectNotice], *, is_brief: bool = False) -> list[str]:
    """Returns one line for each cause, in the form ``web, db: text``. Values that differ follow their subjects,
    and the text has their name instead: ``web (./a, ./b), db (./c): PATH is read-only``.
    """
    by_cause: dict[str, list[ProjectNotice]] = {}
    for notice in notices:
        by_cause.setdefault(notice.cause, []).append(notice)
    return [_line(group, is_brief=is_brief) for group in by_cause.values()]


def _line(notices: list[ProjectNotice], *, is_brief: bool) -> str:
    first = dict(notices[0].fields)
    varying = {name: name.upper() for notice in notices for name, value in notice.fields if value != first[name]}
    values: dict[str, list[str]] = {}
    for notice in notices:
        own = " | ".join(value for name, value in notice.fields if name in varying)
        values.setdefault(notice.subject, []).append(own)
    text = notices[0].cause.format(**first | varying)
    are_services = not any(" " in subject for subject in values)
    if is_brief and are_services and len(values) > _MAX_NAMED:
        distinct = dict.fromkeys(value for listed in values.values() for value in listed)
        values = {f"{len(values)} services": list(distinct)}
        text += " ('up --verbose' names them)"
    subjects = (f"{subject} ({', '.join(values[subject])})" if varying else subject for subject in values)
    return f"{', '.join(subjects)}: {text}"
