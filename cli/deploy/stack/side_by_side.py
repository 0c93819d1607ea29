"""Sends several requests at the same time, so that their changes can share an entry of the Raft log."""

import threading
from collections.abc import Callable, Sequence
from typing import Self, TypeVar

from pyswarm.cli.api.client import Client

T = TypeVar("T")

#: The most requests at a time. Of changes that conflict, the leader stores one in each of its ten attempts.
MAX_WIDTH = 8
#: A further connection takes about as long to open as this many requests take one after the other.
REQUESTS_PER_CONNECTION = 4


class SideBySide:
    """Connections for sending ``count`` independent requests, ``width`` of them at a time. With few requests, it
    has only the command's own connection, and starts no thread.
    """

    def __init__(self, client: Client, count: int) -> None:
        # The lock and the lookups of images have connections too.
        most = min(MAX_WIDTH, client.host.transport.max_parallel // 2)
        self.width = max(1, min(most, count // REQUESTS_PER_CONNECTION))
        self._clients = [client, *(client.another() for _ in range(self.width - 1))]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_details: object) -> None:
        # After Ctrl-C, closing a connection would wait for the thread that still reads from it.
        if kind is None or issubclass(kind, Exception):
            for client in self._clients[1:]:
                client.close()

    def send(self, requests: Sequence[Callable[[Client], T]]) -> list[T | Exception]:
        """Calls at most ``width`` functions at the same time, each with a client of its own. Returns their results
        or exceptions in the same order, once all have ended. Ctrl-C ends the wait at once.
        """
        results: dict[int, T | Exception] = {}

        def call(position: int) -> None:
            try:
                results[position] = requests[position](self._clients[position])
            except Exception as exc:  # noqa: BLE001 - returned to the caller
                results[position] = exc

        positions = range(len(requests))
        threads = [threading.Thread(target=call, args=(position,), daemon=True) for position in positions[1:]]
        for thread in threads:
            thread.start()
        call(0)
        for thread in threads:
            thread.join()
        return [results[position] for position in positions]
