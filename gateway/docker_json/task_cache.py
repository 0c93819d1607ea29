"""Caches the JSON of listed tasks, because tools such as Traefik poll long lists in which little changes.

- The manager answers every request, and decides which tasks and networks the caller sees. The cache only saves
  their conversion.
- A task's JSON is found by the task's whole encoding, and is used only if the task's networks are equal too. So
  the JSON is always what a new conversion would return.
- The cache has two generations of limited size. A task that nobody lists for a whole generation is dropped.
"""

from collections.abc import Callable, Mapping
from functools import cache
from typing import NamedTuple

import msgspec

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Network, Task
from pyswarm.gateway.docker_json import service_views

#: The size of one generation, which is enough for about 8,000 tasks. Further tasks are converted for each request.
GENERATION_BYTES = 24 * 1024 * 1024
#: How long a generation lasts. It is longer than the minute between two polls of Prometheus.
GENERATION_S = 120.0
#: What Python needs for an entry besides its texts.
_ENTRY_BYTES = 300


class _Entry(NamedTuple):
    json: bytes
    network_ids: tuple[str, ...]
    #: The encoding of the networks with which the JSON was made.
    networks: bytes


class TaskCache:
    """The JSON of recently listed tasks."""

    def __init__(self, clock: Clock, generation_bytes: int = GENERATION_BYTES) -> None:
        self._clock = clock
        self._generation_bytes = generation_bytes
        self._current: dict[bytes, _Entry] = {}
        self._previous: dict[bytes, _Entry] = {}
        self._room_bytes = generation_bytes
        self._began_s = clock.monotonic()

    def converter(self, networks: Mapping[str, Network]) -> Callable[[bytes], bytes]:
        """Returns a function that converts a task from the manager's MessagePack to Docker's JSON. ``networks``
        has the networks that the caller of one request sees, by ID.
        """
        self._begin_generation_if_due()

        @cache
        def encoded_networks(network_ids: tuple[str, ...]) -> bytes:
            return msgspec.msgpack.encode([networks.get(network_id) for network_id in network_ids])

        def convert(encoded_task: bytes) -> bytes:
            current = self._current.get(encoded_task)
            entry = current or self._previous.pop(encoded_task, None)
            if entry is None or entry.networks != encoded_networks(entry.network_ids):
                task = msgspec.msgpack.decode(encoded_task, type=Task)
                network_ids = tuple(attachment.network_id for attachment in task.networks)
                # The encoder's result occupies its whole buffer, and a copy only what it needs.
                json = bytes(memoryview(msgspec.json.encode(service_views.task(task, networks))))
                entry = _Entry(json, network_ids, encoded_networks(network_ids))
            if entry is not current:
                self._keep(encoded_task, entry)
            return entry.json

        return convert

    def _begin_generation_if_due(self) -> None:
        now_s = self._clock.monotonic()
        if now_s - self._began_s >= GENERATION_S:
            self._previous, self._current = self._current, {}
            self._room_bytes, self._began_s = self._generation_bytes, now_s

    def _keep(self, encoded_task: bytes, entry: _Entry) -> None:
        """Puts an entry into the current generation in place of the task's former entry, if there is room."""
        if (former := self._current.pop(encoded_task, None)) is not None:
            self._room_bytes += _size_bytes(encoded_task, former)
        if (size_bytes := _size_bytes(encoded_task, entry)) <= self._room_bytes:
            self._current[encoded_task] = entry
            self._room_bytes -= size_bytes


def _size_bytes(encoded_task: bytes, entry: _Entry) -> int:
    return len(encoded_task) + len(entry.json) + len(entry.networks) + _ENTRY_BYTES
