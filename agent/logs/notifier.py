"""Knows who follows a container's log, and wakes them when the container starts or the engine is back."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager


class LogNotifier:
    """Wakes the listeners of one task, or all of them."""

    def __init__(self) -> None:
        self._listeners: dict[str, set[asyncio.Event]] = {}
        self._all_left: dict[str, asyncio.Event] = {}

    def about(self, task_id: str) -> None:
        """Wakes the task's listeners, as something happened to it or to its container."""
        for listener in self._listeners.get(task_id, ()):
            listener.set()

    def anything(self) -> None:
        """Wakes everybody, as something may have happened to any container."""
        for listeners in self._listeners.values():
            for listener in listeners:
                listener.set()

    def all_left(self, task_id: str) -> asyncio.Event | None:
        """An event that is set when the task has no listeners any more; None if it has none now."""
        return self._all_left.get(task_id)

    @contextmanager
    def listening(self, task_id: str) -> Iterator[asyncio.Event]:
        """An event that is set whenever there is something to look at; the listener clears it before it looks."""
        listener = asyncio.Event()
        listeners = self._listeners.setdefault(task_id, set())
        listeners.add(listener)
        self._all_left.setdefault(task_id, asyncio.Event())
        try:
            yield listener
        finally:
            listeners.discard(listener)
            if not listeners:
                del self._listeners[task_id]
                self._all_left.pop(task_id).set()
