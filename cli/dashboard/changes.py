"""Follows the swarm's events on one connection, for all open pages of the dashboard.

Pages fetch the events by long polling, so a slow or hidden page blocks nothing.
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
    """Follows the swarm's events in a thread, and keeps the latest ones with consecutive numbers for pages to
    poll.
    """

    def __init__(self, host: DaemonHost) -> None:
        self._client = Client(host, _CONNECT_TIMEOUT_S)
        self._events: deque[Any] = deque(maxlen=_KEPT_EVENTS)
        #: The number of the next event.
        self._next = 0
        self._changed = threading.Condition()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="events", daemon=True)

    def start(self) -> None:
        """Starts the thread that follows the swarm's events."""
        self._thread.start()

    def since(self, number: int, timeout_s: float) -> dict[str, Any]:
        """Returns the swarm's ``Events`` from the sequence number ``number`` on, and the ``Next`` number to ask
        for. Waits up to ``timeout_s`` if there are none yet.

        If some of the events are no longer known, ``Missed`` is true, which tells the dashboard's page to read
        everything again. A negative ``number`` only asks for the next number.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._next != number, timeout_s)
            first = self._next - len(self._events)
            events = list(self._events)[max(number - first, 0) :] if number >= 0 else []
            return {"Next": self._next, "Events": events, "Missed": number >= 0 and number < first}

    def close(self) -> None:
        """Stops following the swarm's events."""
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
