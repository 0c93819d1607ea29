"""Lets texts speak of a project instead of each of its services and volumes. Pure."""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar

from pyswarm.common.types.status import ProblemSubject

Entry = TypeVar("Entry")

_MAX_NAMED = 3


def names_or_projects(members: Iterable[tuple[str, str]], before_projects: str = "") -> str:
    """Joins the names of services or volumes, each of which is given after its project. A project with many
    members is named instead of them, after the words ``before_projects``. An empty project means none.
    """
    unique = list(dict.fromkeys(members))
    all_projects = [project for project, _ in unique if project]
    large = [project for project in dict.fromkeys(all_projects) if all_projects.count(project) > _MAX_NAMED]
    words = (f"{before_projects}project {project}" if project in large else name for project, name in unique)
    return ", ".join(dict.fromkeys(words))


def by_project_and_cause(
    entries: Iterable[Entry],
    subject_of: Callable[[Entry], ProblemSubject],
    texts_of: Callable[[Entry], Iterable[str]],
) -> list[list[Entry]]:
    """Groups the entries of one project whose texts differ only in the name of their subject. The groups keep the
    order of the entries, and each begins with its largest subject.
    """
    groups: dict[object, list[Entry]] = {}
    for position, entry in enumerate(entries):
        subject = subject_of(entry)
        cause = tuple(_renamed(text, subject.name, "") for text in texts_of(entry))
        groups.setdefault((subject.project, cause) if subject.project else position, []).append(entry)
    return [sorted(group, key=lambda entry: -subject_of(entry).size_bytes) for group in groups.values()]


def shared_title(title: str, subjects: Sequence[ProblemSubject]) -> str:
    """Returns the title for a group of ``by_project_and_cause``, from the title of its first entry."""
    first, *others = subjects
    title = _renamed(title, first.name, first.display_name)
    names = dict.fromkeys(other.display_name for other in others if other != first)
    return f"{title}. In project {first.project}, the same holds for {', '.join(names)}" if names else title


def _renamed(text: str, name: str, new_name: str) -> str:
    """Returns the text with ``name`` replaced wherever it is not a part of a longer name or path."""
    return re.sub(rf"(?<![\w.-]){re.escape(name)}(?![\w/-])", lambda _: new_name, text) if name else text


def operation_title(kind: str, name: str) -> str:
    """Returns an operation's name, such as ``move of h1/data``. The API's ``WaitsFor`` names an operation so."""
    return f"{kind} of {name}"
