"""Lets an outside observer compare the answers of the project's services with the verdict of the status."""

import http.client
import itertools
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from endurance.project import Books
from support.outside_observer import OutsideObserver

_INTERVAL_S = 2.0


@contextmanager
def observed(project: Books, *, is_calm: bool = False) -> Iterator[OutsideObserver]:
    """Asks the managers in turn for the status during the block, and then fails if a verdict was wrong."""
    swarm, observer, stop = project.cluster, OutsideObserver(is_calm=is_calm), threading.Event()

    def watch() -> None:
        asked_s = time.monotonic()
        for host in itertools.cycle(swarm.managers):
            if stop.wait(_INTERVAL_S):
                return
            # A verdict is compared with what was known before it was requested, however long it takes.
            answers, asked_s = project.answers_since(asked_s), time.monotonic()
            observer.asked(answers, asked_s)
            with suppress(OSError, http.client.HTTPException):
                code, status = swarm.request("GET", "/pyswarm/status", host=host)
                if code == http.client.OK:
                    errors = [each["Title"] for each in status["Problems"] if each["Severity"] == "error"]
                    observer.heard([] if status["Healthy"] else errors, asked_s)

    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(watch)
        try:
            yield observer
        finally:
            stop.set()
            print(*observer.violations, sep="\n", end="", flush=True)
    watching.result()
    assert observer.verdicts, "no manager has given a status"
    assert not observer.violations, "\n".join(["wrong verdicts:", *observer.violations])
