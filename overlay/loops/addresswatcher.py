"""A thread that acts on a container's network namespace before the container's first process runs."""

import os
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.threads import keep_in_thread
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.sandboxes import Sandboxes

log = get_logger("overlay")

#: The real-time priority of the thread. It is above all ordinary processes, or on a busy host the container would
#: run first.
_PRIORITY = 10


class OtherNamespace(NamedTuple):
    """A network namespace other than the host's, such as that of a starting container.

    ``number`` is the ID (nsid) by which the host's namespace knows it. ``find_path`` returns its path, or None if
    it is not visible to this process; that search takes milliseconds.
    """

    number: int
    find_path: Callable[[], str | None]


class AddressWatcher:
    """Runs a thread that calls ``on_added`` when the kernel reports that an interface in another network
    namespace, such as a container's, has got an IPv4 address.

    This lets the caller set up a container before its first process runs, and only saves time. If the call is
    missed or fails, the caller does the same work once the container runs.
    """

    def __init__(self, name: str, on_added: Callable[[str, OtherNamespace], None]) -> None:
        self._name = name
        self._on_added = on_added
        self._sandboxes: Sandboxes | None = None

    def start(self) -> None:
        """Starts the thread that listens for new addresses. If the kernel refuses the subscription, only logs a
        warning.
        """
        try:
            self._sandboxes = Sandboxes()
        except OverlayError as exc:
            log.warning("containers are set up only once they run", thread=self._name, reason=str(exc))
            return
        keep_in_thread(partial(self._run, self._sandboxes), self._name)

    def stop(self) -> None:
        """Tells the thread to end, without waiting for it."""
        sandboxes, self._sandboxes = self._sandboxes, None
        if sandboxes is not None:
            sandboxes.close()

    def _run(self, sandboxes: Sandboxes) -> None:
        try:
            os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(_PRIORITY))
        except OSError as exc:
            log.info("starting containers are set up without priority", thread=self._name, reason=exc.strerror)
        for addr, number in sandboxes.given():
            self._added(addr, OtherNamespace(number, partial(sandboxes.path_of, number)))
        sandboxes.free()

    def _added(self, addr: str, namespace: OtherNamespace) -> None:
        try:
            self._on_added(addr, namespace)
        except OverlayError as exc:
            log.info("a container is not set up before its start", thread=self._name, addr=addr, reason=str(exc))
