"""Keeps an error in the leader's work for one object from harming the other objects, and says when to try that
object again.

- A loop works in *rounds*. An object for which the work raises is left as it is for the rest of the round.
- The object is due again after a pause that grows with each failed round, and at once when it changes.
- The failure is over when a round in which the object was due has had no error for it. One successful step does
  not end the failure, because a plan may succeed every time, and the transaction that stores it fail every time.

See docs/design/supervision.md.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from types import TracebackType
from typing import TypeVar

from pyswarm.common.errors import NotLeader, OutcomeUnknown, Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES, LONGEST_PAUSE_S
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state.entry import kind_of
from pyswarm.manager.consensus.state.event import Event
from pyswarm.manager.consensus.state.store import Store
from pyswarm.manager.consensus.state.transaction import ChangeTooLarge, Transaction

ItemT = TypeVar("ItemT")

#: The errors that say nothing about a loop or an object: the leadership is being lost, or the store or another
#: manager cannot be reached at the moment.
PASSING_ERRORS = (NotLeader, OutcomeUnknown, Unavailable)

#: From this many failing objects on, each gets the longest pause, so that retries do not keep the leader busy.
_MANY = 100


class ObjectRetries:
    """The objects for which the part ``part`` of the leader fails, each with the time of its next attempt."""

    def __init__(self, part: str, store: Store, clock: Clock) -> None:
        self._part = part
        self._store = store
        self._clock = clock
        self._due_s: dict[FailedObject, float] = {}
        self._failed_in_round: set[FailedObject] = set()

    def contain(self, obj: FailedObject) -> "_Attempt":
        """Returns a context manager for work on one object. An exception ends the block and is then suppressed,
        unless it is one of ``PASSING_ERRORS``. The value of the ``with`` statement says whether the
        object has already failed in this round.
        """
        return _Attempt(self, obj)

    def fail(self, obj: FailedObject, error: Exception) -> None:
        """Reports that the work for an object has raised, and schedules the next attempt."""
        if obj not in self._failed_in_round:
            self._failed_in_round.add(obj)
            pause_s = FAILURES.report(self._part, error, obj).pause_s
            self._due_s[obj] = self._clock.monotonic() + (pause_s if len(self._due_s) < _MANY else LONGEST_PAUSE_S)

    def has_failed(self, obj: FailedObject) -> bool:
        """Returns whether the work for an object has raised since the last round began."""
        return obj in self._failed_in_round

    @property
    def is_failing(self) -> bool:
        """Whether any object waits for another attempt."""
        return bool(self._due_s)

    def changed(self, events: Iterable[Event]) -> None:
        """Makes the failing objects that these changes of the store concern due at once."""
        if not self._due_s:
            return
        for event in events:
            if (key := FailedObject(kind_of(event.obj), event.obj.id)) in self._due_s:
                self._due_s[key] = self._clock.monotonic()

    def next_in_s(self) -> float | None:
        """Returns the seconds until the next object is due, or None if no object fails."""
        return min(self._due_s.values()) - self._clock.monotonic() if self._due_s else None

    @contextmanager
    def round(self) -> Iterator[list[FailedObject]]:
        """Begins a round, and yields the objects that are due. The block must try each of them again."""
        now_s = self._clock.monotonic()
        due = [obj for obj, due_s in self._due_s.items() if due_s <= now_s]
        self._failed_in_round.clear()
        yield due
        for obj in due:
            if obj not in self._failed_in_round:
                del self._due_s[obj]
                FAILURES.succeeded(self._part, obj)

    async def update_each(
        self,
        object_of: Callable[[ItemT], FailedObject],
        items: Sequence[ItemT],
        carry_out: Callable[[Transaction, ItemT], bool],
        *,
        reason: str,
        instead: Callable[[ItemT], Sequence[ItemT]] = lambda _item: (),
    ) -> list[ItemT]:
        """Does what ``Store.update_each`` does, but an item that raises, or that the store refuses, keeps out only
        the items of the same object. The items of an object that has failed in this round are neither stored nor
        returned.
        """

        async def store_apart(part: Sequence[ItemT]) -> list[ItemT]:
            objects = list(dict.fromkeys(map(object_of, part)))
            if len(objects) == 1:
                with self.contain(objects[0]):
                    return await self._store.update_each(part, carry_out, reason=reason, instead=instead)
                return []
            first = set(objects[: len(objects) // 2])
            obsolete = await store_together([item for item in part if object_of(item) in first])
            return obsolete + await store_together([item for item in part if object_of(item) not in first])

        async def store_together(part: Sequence[ItemT]) -> list[ItemT]:
            try:
                return await self._store.update(
                    lambda tx: [i for i in part if not carry_out(tx, i)], reason=reason
                )
            except PASSING_ERRORS:
                raise
            except ChangeTooLarge:
                return await store_apart(part)
            except Exception as exc:  # noqa: BLE001 - nothing was stored, so the items can be tried apart
                failed_before = len(self._failed_in_round)
                obsolete = await store_apart(part)
                if len(self._failed_in_round) == failed_before:
                    FAILURES.report(self._part, exc)  # No object is to blame, but the error must not be lost.
                return obsolete

        if self._failed_in_round:
            items = [item for item in items if not self.has_failed(object_of(item))]
        return await store_together(items) if items else []


class _Attempt:
    """The context manager that ``ObjectRetries.contain`` returns."""

    __slots__ = ("_object", "_retries")

    def __init__(self, retries: ObjectRetries, obj: FailedObject) -> None:
        self._retries = retries
        self._object = obj

    def __enter__(self) -> bool:
        return self._retries.has_failed(self._object)

    def __exit__(
        self, _kind: type[BaseException] | None, error: BaseException | None, _traceback: TracebackType | None
    ) -> bool:
        if not isinstance(error, Exception) or isinstance(error, PASSING_ERRORS):
            return False
        self._retries.fail(self._object, error)
        return True
