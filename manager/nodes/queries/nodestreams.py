"""Streams on which nodes receive the leader's requests, for logs and for node queries."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from pyswarm.common.errors import PermissionDenied, PyswarmError
from pyswarm.manager.consensus.leading.leadership import RaftLeadership, not_leader
from pyswarm.manager.consensus.state import Store

T = TypeVar("T")


class _NodeStream:
    """The state of one node's stream of requests: an event that wakes it, and whether it has ended, with which
    error.
    """

    def __init__(self) -> None:
        self.wakeup = asyncio.Event()
        self.ended = False
        self.error: PyswarmError | None = None

    def end(self, error: PyswarmError | None) -> None:
        self.ended, self.error = True, error
        self.wakeup.set()


class NodeStreams:
    """Tracks the streams on which nodes receive requests while this manager leads. A node's new stream ends its
    previous stream.
    """

    def __init__(self, store: Store, raft: RaftLeadership) -> None:
        self._store = store
        self._raft = raft
        self._leading = False
        self._streams: dict[str, _NodeStream] = {}

    @contextmanager
    def leading(self) -> Iterator[None]:
        """Lets nodes open streams for the duration of the ``with`` block. At its end, all streams end with
        NotLeader.
        """
        self._leading = True
        try:
            yield
        finally:
            self._leading = False
            error = not_leader(self._raft)
            for stream in self._streams.values():
                stream.end(error)
            self._streams.clear()

    def require_leading(self) -> None:
        """Raises NotLeader unless this manager serves nodes' streams as the leader, which it does while the
        ``with`` block of ``leading`` runs.
        """
        if not self._leading:
            raise not_leader(self._raft)

    def require_member(self, node_id: str) -> None:
        """Raises NotLeader unless this manager leads, and PermissionDenied if the node is not in the swarm."""
        self.require_leading()
        if node_id not in self._store.view.nodes:
            raise PermissionDenied(f"node {node_id} is not a member of this swarm")

    def node_ids(self) -> list[str]:
        """Returns the IDs of the nodes that have a stream open."""
        return list(self._streams)

    def notify(self, node_id: str) -> None:
        """Wakes the node's stream, if it has one, so that it checks for new messages to send."""
        stream = self._streams.get(node_id)
        if stream is not None:
            stream.wakeup.set()

    async def listen(self, node_id: str, due: Callable[[], Iterable[T]]) -> AsyncGenerator[T, None]:
        """Opens a node's stream, and yields the messages that ``due`` returns, at once and after each ``notify``.

        It ends when a newer stream of the node replaces it, and raises NotLeader when the leadership ends.
        """
        earlier = self._streams.get(node_id)
        if earlier is not None:
            earlier.end(None)
        stream = self._streams[node_id] = _NodeStream()
        try:
            while not stream.ended:
                stream.wakeup.clear()
                for message in due():
                    yield message
                if not stream.ended:
                    await stream.wakeup.wait()
        finally:
            if self._streams.get(node_id) is stream:
                del self._streams[node_id]
        if stream.error is not None:
            raise stream.error
