"""Clients outside the swarm whose results can be read while they run."""

import http.client
import itertools
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import NamedTuple

from pyswarm.overlay.linux.netns import entered
from support.cluster import Cluster
from support.requester import TIMEOUT_S


class Visit(NamedTuple):
    """A request through the published port of ``host``, with either the page that it got or its error."""

    began_s: float
    ended_s: float
    host: str
    page: str = ""
    error: str = ""


class Clients:
    """Sends requests to all hosts in turn, each on a new connection. A request that hangs does not delay the next
    requests, so the results show exactly when an outage has ended.
    """

    def __init__(self, cluster: Cluster, port: int, interval_s: float = 0.05) -> None:
        self._interval_s = interval_s
        self._lab, self._hosts, self._port = cluster.lab, cluster.hosts, port
        self._visits: list[Visit] = []

    def since(self, moment_s: float) -> list[Visit]:
        """Returns the finished requests that began after a moment of ``time.monotonic``, the earliest first."""
        return sorted(visit for visit in self._visits if visit.began_s > moment_s)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Sends requests during the block, and then waits for the results of the last requests."""
        stop = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(self._send_until, stop)
            try:
                yield
            finally:
                stop.set()
                sending.result()

    def _send_until(self, stop: threading.Event) -> None:
        hosts = itertools.cycle(self._hosts)
        # The pool's threads inherit this thread's namespace.
        with (
            entered(f"/run/netns/{self._lab.netns('sw')}"),
            ThreadPoolExecutor(int(TIMEOUT_S / self._interval_s)) as pool,
        ):
            while not stop.wait(self._interval_s):
                pool.submit(self._visit, next(hosts))

    def _visit(self, host: str) -> None:
        began_s = time.monotonic()
        try:
            with closing(http.client.HTTPConnection(self._lab.ip(host), self._port, TIMEOUT_S)) as connection:
                connection.request("GET", "/")
                page = connection.getresponse().read().decode().strip()
                self._visits.append(Visit(began_s, time.monotonic(), host, page=page))
        except (OSError, http.client.HTTPException) as exc:
            self._visits.append(Visit(began_s, time.monotonic(), host, error=repr(exc)))
