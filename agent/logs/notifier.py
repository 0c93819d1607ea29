"""Tracks the readers that follow each task's log, and wakes them when the container changes or the engine is
back.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager


class LogNotifier:
    """Wakes the log readers that wait for a change of a task's container, either for one task or for all tasks."""

    def __init__(self) -> None:
        self._listeners: dict[str, set[asyncio.Event]] = {}
        self._all_left: dict[str, asyncio.Event] = {}

    def wake(self, task_id: str) -> None:
        """Wakes the readers of one task's log, because something happened to the task or its container."""
        for listener in self._listeners.get(task_id, ()):
            listener.set()

    def wake_all(self) -> None:
        """Wakes the readers of all logs, because something may have happened to any container."""
        for listeners in self._listeners.values():
            for listener in listeners:
                listener.set()

    def all_left(self, task_id: str) -> asyncio.Event | None:
        """Returns an event that is set when the last reader that follows the task's log has finished; None if no
        reader follows the log now.
        """
        return self._all_left.get(task_id)

    @contextmanager
    def listening(self, task_id: str) -> Iterator[asyncio.Event]:
        """Registers a reader of a task's log for the duration of the block, and yields an event that is set
        whenever the container may have changed. The reader clears the event before it checks the container.
        """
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
