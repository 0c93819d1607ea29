"""Finds the differences between two observations, and the line of a move's plan that announces each of them."""

import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

from support.before_after.network import NO_ANSWER
from support.before_after.probe import Observation, Question

_ABSENT = "absent"


class Difference(NamedTuple):
    """A question whose answer has changed. ``listed_as`` is the plan's line for it, and empty if there is none."""

    question: Question
    before: str
    after: str
    listed_as: str

    def __str__(self) -> str:
        kind, service, subject, observer = self.question
        listed = f'listed as "{self.listed_as}"' if self.listed_as else "NOT LISTED"
        return f"{kind} {subject} of {service} ({observer}): {self.before!r} became {self.after!r}, {listed}"


def differences(
    before: Observation,
    after: Observation,
    plan: str,
    source_of: Callable[[Question], str],
    *,
    has_moved_out: bool,
) -> list[Difference]:
    """Returns all differences. ``plan`` is what ``up --move-in`` printed before it asked."""
    lines = list(_lines_with_headings(plan))
    rescaled = {q.service for q in before if q.kind == "replicas" and before[q] != after[q]}
    found = []
    for question in sorted(before.keys() | after.keys()):
        old, new = before.get(question, _ABSENT), after.get(question, _ABSENT)
        if old == new:
            continue
        if _ABSENT in (old, new) and question.observer.rpartition(".")[0] in rescaled:
            continue  # The observer itself has come or gone, which is a difference of its own.
        if has_moved_out:
            patterns = _announcements_of_move_out(question)
        else:
            patterns = _announcements_of_move_in(question, old, new, source_of(question))
        listed_as = next((line for pattern in patterns for line in lines if re.search(pattern, line)), "")
        found.append(Difference(question, old, new, listed_as))
    return found


def _lines_with_headings(plan: str) -> Iterator[str]:
    """Yields the plan's lines. An indented line comes after its heading and a ``|``."""
    heading = ""
    for line in plan.splitlines():
        if line.startswith("  "):
            yield from (f"{heading} | {notice}" for notice in _single_notices(line.strip()))
        else:
            heading = line
            yield line


def _single_notices(line: str) -> Iterator[str]:
    """Yields the line, and for a line such as ``web (a, b): NAME is lost`` also a line for each value."""
    yield line
    subjects, _, text = line.partition(": ")
    fields = list(dict.fromkeys(re.findall(r"\b(?:NAMES?|PORTS?|TARGET)\b", text)))
    for subject, entries in re.findall(r"([\w.-]+) \((.*?)\)", subjects):
        for entry in entries.split(", "):
            filled = text
            for field, value in zip(fields, entry.split(" | "), strict=False):
                filled = re.sub(rf"\b{field}\b", value, filled)
            yield f"{subject}: {filled}"


def _about(service: str) -> str:
    """Returns a pattern for the start of a line that names the service among its subjects."""
    return rf"\| ([^:]*, )?{re.escape(service)}(, [^:]*)?: .*"


def _announcements_of_move_in(question: Question, old: str, new: str, source: str) -> list[str]:
    """Returns patterns for the lines that would tell a user of this very difference."""
    about, subject = _about(question.service), re.escape(question.subject)
    about_client = _about(question.observer.partition(" at ")[0].rpartition(".")[0])
    secret = rf"^These become copies.*\({re.escape(question.service)}\): the (secret|config) at {subject},"
    by_kind = {
        "replicas": [about + f"(has {old} running containers|does not run now|runs on every host)"],
        "process": [about + rf"gets the .*\b{subject}\b", about + "the image that it runs was replaced"],
        "hostname": [about + "hostname"],
        "variable": [about + rf"other variables \((.*, )?{subject}[,)]"],
        "mount": [secret, about + f"at {subject} becomes a read-only mount"],
        "content": [secret, about + f"sees the {re.escape(source)} of the host"],
        "change": [secret, rf"^These become copies.*:{re.escape(source)} live"],
        "name": [about + f"the name {subject} no longer resolves", rf"each of the names (.*, )?{subject}[, ]"],
        "port": [about + f"no longer has the port {subject}", about_client + "can no longer connect to programs"],
    }
    if question.kind == "name" and old == "unknown":
        return ["links become network aliases, which other services see too"]
    if question.kind == "port" and old == NO_ANSWER and new != NO_ANSWER:
        return [rf"^These ports open on every host.* {subject} "]
    if question.kind == "port" and "IPv6" in question.observer:
        number = question.subject.partition("/")[0]
        over_ipv6 = [about + "no longer answer over IPv6", about + f"port {number} is published on 127.0.0.1 only"]
        return [*by_kind["port"], *over_ipv6]
    return by_kind[question.kind]


def _announcements_of_move_out(question: Question) -> list[str]:
    """Returns patterns for the plan's lines that would announce this difference after moving out. Back under
    Docker Compose, only anonymous volumes and ports, which Docker Compose itself chooses again, may differ.
    """
    about, subject = _about(question.service), re.escape(question.subject)
    number = subject.partition("/")[0]
    by_kind = {
        "change": [about + f"the anonymous volume at {subject} has to be saved"],
        "port": [about + f"no longer has the port {subject}", about + f"port {number}, the first of"],
    }
    return by_kind.get(question.kind, [])
