"""Records when a project's containers start, get signals and end, from the events of their engine."""

import json
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple


class Event(NamedTuple):
    """An event of a service's container. ``detail`` is the signal of a ``kill``, or the exit code of a ``die``."""

    service: str
    container_id: str
    action: str
    detail: str
    time_s: float


class Timeline:
    """The events of a project's containers, under Docker Compose or in the swarm."""

    def __init__(self, project: str) -> None:
        self._project = project
        self._events: list[Event] = []

    def events(self, service: str, action: str) -> list[Event]:
        """Returns the service's events of one kind so far, the oldest first."""
        return [event for event in self._events[:] if (event.service, event.action) == (service, action)]

    @contextmanager
    def recording(self, engine_socket: str, since_s: float) -> Iterator[None]:
        """Records the events from ``since_s`` on during the block."""
        filters = [f"--filter=event={action}" for action in ("start", "kill", "die")]
        command = ["docker", "-H", f"unix://{engine_socket}", "events", f"--since={since_s}", *filters]
        with subprocess.Popen([*command, "--format={{json .}}"], stdout=subprocess.PIPE, text=True) as client:
            reader = threading.Thread(target=self._read, args=(client.stdout,))
            reader.start()
            try:
                yield
            finally:
                client.kill()
                reader.join()

    def _read(self, lines: Iterator[str]) -> None:
        for line in lines:
            event = json.loads(line)
            attributes = event["Actor"]["Attributes"]
            # A container also has the labels of its image, which Docker Compose may have built.
            in_swarm = attributes.get("com.docker.swarm.service.name", "").removeprefix(f"{self._project}_")
            service = in_swarm or attributes.get("com.docker.compose.service", "")
            detail = attributes.get("signal") or attributes.get("exitCode", "")
            self._events.append(
                Event(service, event["Actor"]["ID"], event["Action"], detail, event["timeNano"] / 1e9)
            )
