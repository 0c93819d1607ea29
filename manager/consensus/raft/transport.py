"""The transport that the Raft library PySyncObj is given instead of its own, which unpickles whatever connects.

It has no sockets. What the library sends goes to a callback of the engine, which passes on only votes and requests
for votes. What comes in passes the engine's ``receive``.
"""

from collections.abc import Callable
from typing import Any

import pysyncobj.transport


class EngineTransport(pysyncobj.transport.Transport):  # type: ignore[misc]  # untyped base
    """A PySyncObj transport without sockets, which passes each outgoing message to the callback ``send``."""

    def __init__(self, send: Callable[[str, dict[str, Any]], None]) -> None:
        super().__init__(None, None, [])
        self._send = send

    @property
    def ready(self) -> bool:
        """Always True: there is nothing to bind."""
        return True

    def waitReady(self) -> None:
        """Returns at once, because the transport is always ready."""

    def addNode(self, node: Any) -> None:
        """Does nothing: the engine keeps the membership."""

    def dropNode(self, node: Any) -> None:
        """Does nothing: the engine keeps the membership."""

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        """Passes a message to the callback and returns True, although the network may still lose the message."""
        self._send(str(node.id), message)
        return True

    def destroy(self) -> None:
        """Does nothing: nothing is open."""
