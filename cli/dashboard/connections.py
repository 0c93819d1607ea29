"""The dashboard's connections to the swarm, shared by all its pages."""

import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.values.moments import parse_moment

_POOL_SIZE = 4
_TIMEOUT_S = 30.0
#: How long a new stream waits for a free connection. A page that changes its view opens the next stream before the
#: end of the last one is noticed.
_STREAM_WAIT_S = 3.0


def daemon_time_s(client: Client) -> float:
    """Returns the time on the clock of the daemon's host, which may differ from this machine's."""
    return float(parse_moment(client.get("/info", stale="1").get("SystemTime") or "0s", time.time()))


class ClientPool:
    """Lends API clients to the dashboard's handlers, for short requests and for streams.

    The number of clients stays within the transport's ``max_parallel``, because over SSH each connection is a
    session, and sshd limits the sessions. Following the swarm's events takes one more connection, outside this
    pool.
    """

    def __init__(self, host: DaemonHost) -> None:
        self.host = host
        self._idle: list[Client] = []
        self._calls = threading.Semaphore(_POOL_SIZE)
        self._max_streams = host.transport.max_parallel - _POOL_SIZE
        self._streams = threading.Semaphore(self._max_streams)

    @contextmanager
    def client(self) -> Iterator[Client]:
        """Lends a client for short requests, and waits for one if all are in use."""
        with self._calls:
            try:
                client = self._idle.pop()
            except IndexError:
                client = Client(self.host, _TIMEOUT_S)
            try:
                yield client
            finally:
                self._idle.append(client)

    @contextmanager
    def stream_client(self) -> Iterator[Client]:
        """Yields a new client for a log or a shell, and closes it afterwards. Raises DaemonError if too many
        streams are open.
        """
        if not self._streams.acquire(timeout=_STREAM_WAIT_S):
            text = f"this connection allows {self._max_streams} logs and shells at a time: close one"
            raise DaemonError(HTTPStatus.TOO_MANY_REQUESTS, text)
        try:
            with closing(Client(self.host, _TIMEOUT_S)) as client:
                yield client
        finally:
            self._streams.release()

    def close(self) -> None:
        """Closes the idle connections."""
        for client in self._idle:
            client.close()
