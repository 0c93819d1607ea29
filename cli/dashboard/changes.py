"""Follows the swarm's events on one connection, for all pages.

Pages poll for them, with requests that wait for the next event. So a page that is slow or hidden holds nothing up.
"""

import json
import threading
from collections import deque
from contextlib import closing, suppress
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.shared.errors import CliError

_TYPES = ("backup", "config", "network", "node", "operation", "secret", "service", "standby", "task")
EVENT_FILTERS = json.dumps({"type": dict.fromkeys(_TYPES, True), "scope": {"swarm": True}})
_KEPT_EVENTS = 1000
_RETRY_S = 2.0
_CONNECT_TIMEOUT_S = 30.0


class RecentEvents:
    """The latest events, numbered in their order."""

    def __init__(self, host: DaemonHost) -> None:
        self._client = Client(host, _CONNECT_TIMEOUT_S)
        self._events: deque[Any] = deque(maxlen=_KEPT_EVENTS)
        #: The number of the next event.
        self._next = 0
        self._changed = threading.Condition()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="events", daemon=True)

    def start(self) -> None:
        """Starts following, in a thread."""
        self._thread.start()

    def since(self, number: int, timeout_s: float) -> dict[str, Any]:
        """Waits for the events from ``number`` on. If some are no longer known, ``Missed`` tells the page to read
        everything again."""
        with self._changed:
            self._changed.wait_for(lambda: self._next != number, timeout_s)
            first = self._next - len(self._events)
            events = list(self._events)[max(number - first, 0) :] if number >= 0 else []
            return {"Next": self._next, "Events": events, "Missed": number >= 0 and number < first}

    def close(self) -> None:
        """Stops following."""
        self._stopped.set()
        self._client.interrupt()

    def _run(self) -> None:
        while not self._stopped.is_set():
            # The page learns the reason from its other requests.
            with closing(self._client), suppress(CliError, ValueError):
                self._follow()
            self._stopped.wait(_RETRY_S)

    def _follow(self) -> None:
        reply = self._client.stream("/events", {"filters": EVENT_FILTERS})
        with self._changed:
            # Skipping a number marks the time without a connection as missed.
            self._events.clear()
            self._next += 1
            self._changed.notify_all()
        while not self._stopped.is_set() and (line := self._client.received(reply.read_line)):
            event = json.loads(line)
            with self._changed:
                self._events.append(event)
                self._next += 1
                self._changed.notify_all()
