"""Bounds a dictionary whose keys keep coming, in a process that runs for months."""

from typing import TypeVar

K = TypeVar("K")
V = TypeVar("V")


def remember(recent: dict[K, V], key: K, value: V, limit: int) -> None:
    """Stores ``value`` under ``key`` as the newest entry of the dictionary, and drops the oldest entries beyond
    ``limit``.
    """
    recent.pop(key, None)
    recent[key] = value
    while len(recent) > limit:
        del recent[next(iter(recent))]
