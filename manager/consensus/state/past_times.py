"""Finds and replaces the timestamps of past events in stored objects. Pure.

A leader whose clock is ahead stores such timestamps in the future. After the clock is corrected, they would count
as newer than all later events, and whatever waits for an interval after them would wait until that future.
"""

from collections.abc import Collection, Iterator, Mapping
from datetime import datetime, timedelta
from typing import Any, TypeVar

import msgspec

from pyswarm.common.types.backup import Backup
from pyswarm.common.types.domain_certificate import DomainCertificate

T = TypeVar("T")

#: The names of the fields that are corrected, which hold the time at which something happened. Not every such
#: field is listed: the ``timestamp`` of a task's status, for example, is not. Deadlines are not listed either: the
#: code that sets a deadline has to deal with a wrong clock itself.
PAST_FIELDS = frozenset({
    "at", "checked_at", "compared_at", "completed_at", "copied_at", "created_at", "dependencies_met", "ended_at",
    "failing_since", "first_recorded_at", "found_at", "last_execution", "last_seen_at", "needed_since",
    "outdated_at", "previous_dependencies_met", "recorded_at", "redated_at", "removed_at", "resolved_at",
    "restored_at", "running_since", "seen_at", "since", "started_at", "unchanged_at", "updated_at", "verified_at",
})  # fmt: skip
#: Fields that are not searched, because they are large and have no timestamps.
_SKIPPED = frozenset({"spec", "previous_spec", "description", "endpoint"})
_STEP = timedelta(microseconds=1)


def past_times(value: object) -> Iterator[datetime]:
    """Yields the timestamps of past events, such as ``created_at``, in a stored object and its nested structs and
    tuples.

    ``PAST_FIELDS`` lists the fields that count. The certificates of domains are skipped, and so is the
    ``started_at`` of a backup whose time was corrected before.
    """
    for name, part in _fields(value):
        if not isinstance(part, datetime):
            items = part if isinstance(part, tuple) else (part,)
            for item in items:
                yield from past_times(item)
        elif name in PAST_FIELDS:
            yield part


def corrections(times: Collection[datetime], before: datetime) -> dict[datetime, datetime]:
    """Returns a dict with a replacement for each of the timestamps ``times``. The replacements lie just before
    ``before``, a microsecond apart, in the original order.
    """
    return {time: before - rank * _STEP for rank, time in enumerate(sorted(times, reverse=True), 1)}


def redated(value: T, corrected: Mapping[datetime, datetime]) -> T:
    """Returns the object with the timestamps of its past events replaced according to ``corrected``, which maps
    wrong timestamps to their replacements.

    A backup keeps its ``started_at``, and gets the corrected time as ``redated_at``.
    """
    changes: dict[str, Any] = {}
    for name, part in _fields(value):
        if isinstance(part, tuple):
            new: Any = tuple(redated(item, corrected) for item in part)
        elif isinstance(part, datetime):
            new = corrected.get(part, part) if name in PAST_FIELDS else part
        else:
            new = redated(part, corrected)
        if new != part:
            changes[name] = new
    if isinstance(value, Backup) and "started_at" in changes:
        changes["redated_at"] = changes.pop("started_at")
    return msgspec.structs.replace(value, **changes) if changes and isinstance(value, msgspec.Struct) else value


def _fields(value: object) -> Iterator[tuple[str, Any]]:
    """Yields the name and value of each field of a struct that is to be searched for timestamps; nothing for other
    values.
    """
    # Certificates are skipped: their times belong to their deadlines, and their own planner drops times that lie
    # in the future.
    if isinstance(value, msgspec.Struct) and not isinstance(value, DomainCertificate):
        is_redated = isinstance(value, Backup) and value.redated_at is not None
        for name in value.__struct_fields__:
            if name not in _SKIPPED and not (is_redated and name == "started_at"):
                yield name, getattr(value, name)
