"""A client that keeps sending requests to a web server, and counts the failures and the slow ones, in any network
namespace.

Tests use it as a context manager. It runs this file as a script inside the namespace.
"""

import http.client
import json
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from contextlib import closing
from datetime import datetime
from types import TracebackType
from typing import Any, Self

TIMEOUT_S = 5.0
#: Between two requests of a worker. The first finds gaps as short as one change of a table. The second finds what
#: a process or a repair takes, for a tenth of the processor time.
DENSE_PAUSE_S, PAUSE_S = 0.002, 0.02
#: TCP repeats the first packet of a connection after 1 s. A request that takes as long has lost one.
SLOW_S = 0.9


class Tally:
    """The results of the requests so far."""

    def __init__(
        self,
        good: int,
        failures: dict[str, int],
        first_failures: list[list[Any]],
        last_failure_s: float = 0.0,
        slow: list[str] | None = None,
    ) -> None:
        self.good = good
        #: Requests that took more than `SLOW_S`, and for which TCP had to repeat a packet: when, from which port,
        #: and which part took long.
        self.slow = slow or []
        #: In seconds since the start.
        self.last_failure_s = last_failure_s
        #: Each kind of failure, and how often it occurred.
        self.failures = failures
        #: The first few, as (seconds since the start, kind).
        self.first_failures = first_failures

    @property
    def failed(self) -> int:
        """Returns how many requests failed."""
        return sum(self.failures.values())

    def __repr__(self) -> str:
        failures = f"{self.failures} {self.first_failures}, the last after {self.last_failure_s} s"
        text = f"{self.good} good, {self.failed} failed" + (f": {failures}" if self.failed else "")
        return f"{text}, slow: {self.slow}" if self.slow else text


class Requester:
    """Requests ``http://host:port/`` from the namespace at ``netns`` until it is left.

    Each request is a new connection. There is one at a time, unless ``dense`` says how many shall follow each
    other closely side by side.
    """

    def __init__(
        self, netns: str, host: str, port: int = 80, *, dense: int = 0, timeout_s: float = TIMEOUT_S
    ) -> None:
        asked = (host, str(port), str(dense), str(timeout_s))
        self._argv = ["nsenter", f"--net={netns}", sys.executable, __file__, *asked]
        self._timeout_s = timeout_s
        self._process: subprocess.Popen[str] | None = None
        self.tally = Tally(0, {}, [])

    def __enter__(self) -> Self:
        self._process = subprocess.Popen(self._argv, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "started\n"
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        process = self._process
        assert process is not None
        process.send_signal(signal.SIGTERM)
        output, _ = process.communicate(timeout=self._timeout_s * 3)
        self.tally = Tally(**json.loads(output.strip().splitlines()[-1]))


class _Course:
    """The times at which the phases of one request ended, to tell which phase took long."""

    def __init__(self) -> None:
        self._at = datetime.now()
        self._began = time.monotonic()
        self._passed: list[tuple[str, float]] = []
        self.port = 0
        self.repeated = 0

    def note(self, what: str) -> None:
        """Records that the phase ``what`` has just ended."""
        self._passed.append((what, time.monotonic() - self._began))

    def slow(self) -> str:
        """Returns a description if the request was slow because of a lost packet. On a busy machine the server may
        take as long."""
        self.note("end")
        if self._passed[-1][1] < SLOW_S or not self.repeated:
            return ""
        parts = ", ".join(f"{what} after {s:.3f} s" for what, s in self._passed)
        return f"{self._at:%H:%M:%S.%f} from port {self.port}: {parts}"


def _repeated_packets(connection: socket.socket) -> int:
    """Returns how many packets this end has retransmitted, from `struct tcp_info`."""
    return int.from_bytes(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 104)[100:], sys.byteorder)


def _request(host: str, port: int, timeout_s: float, course: _Course) -> None:
    connection = http.client.HTTPConnection(host, port, timeout=timeout_s)
    with closing(connection):
        connection.connect()
        course.note("connected")
        # A second way to the socket, which ``http.client`` closes with the answer.
        with connection.sock.dup() as same:
            course.port = same.getsockname()[1]
            try:
                connection.request("GET", "/")
                reply = connection.getresponse()
                course.note("answer")
                reply.read()
            finally:
                course.repeated = _repeated_packets(same)
        if reply.status != http.client.OK:
            raise OSError(f"status {reply.status}")


def main(host: str, port: int, dense: int, timeout_s: float) -> None:
    """Sends requests until SIGTERM, then prints the tally."""
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda _number, _frame: stop.set())
    began = time.monotonic()
    lock = threading.Lock()
    good = 0
    last_s = 0.0
    failures: Counter[str] = Counter()
    first: list[tuple[float, str]] = []
    slow: list[str] = []

    def work() -> None:
        nonlocal good, last_s
        while not stop.is_set():
            course = _Course()
            try:
                _request(host, port, timeout_s, course)
            except (OSError, http.client.HTTPException) as exc:
                with lock:
                    last_s = round(time.monotonic() - began, 2)
                    failures[f"{type(exc).__name__}: {exc}"] += 1
                    if len(first) < 10:
                        first.append((last_s, str(exc)))
            else:
                with lock:
                    good += 1
            if text := course.slow():
                with lock:
                    slow.append(text)
            time.sleep(DENSE_PAUSE_S if dense else PAUSE_S)

    threads = [threading.Thread(target=work) for _ in range(dense or 1)]
    for thread in threads:
        thread.start()
    print("started", flush=True)
    while not stop.wait(0.1):
        pass
    for thread in threads:
        thread.join()
    result = {"good": good, "failures": failures, "first_failures": first, "last_failure_s": last_s, "slow": slow}
    print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4]))
