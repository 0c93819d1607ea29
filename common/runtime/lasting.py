"""Tells faults that last from those that pass. Pure."""

from collections.abc import Iterable
from typing import Generic, TypeVar

T = TypeVar("T")


class Lasting(Generic[T]):
    """Finds the things that every look has found for at least ``duration_s``. The caller passes in the time.

    To ask whether something makes no progress, put a measure of its progress into the thing.
    """

    def __init__(self, duration_s: float) -> None:
        self._duration_s = duration_s
        self._since_s: dict[T, float] = {}

    @property
    def found(self) -> frozenset[T]:
        """The things of the last look, however new they are."""
        return frozenset(self._since_s)

    def note(self, found: Iterable[T], now_s: float) -> frozenset[T]:
        """Records all that a look has found, and returns the things that have lasted."""
        self._since_s = {thing: self._since_s.get(thing, now_s) for thing in found}
        return frozenset(thing for thing, since_s in self._since_s.items() if now_s - since_s >= self._duration_s)
