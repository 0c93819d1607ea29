"""Reads from the kernel on which TCP ports containers listen, and whether they accept their connections. Blocking.

Nothing is sent to a container.
"""

import socket
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.tcp_sockets import tcp_listeners


class AcceptQueues(NamedTuple):
    """The state of the listening TCP sockets in one network namespace."""

    #: How many connections wait to be accepted, for each listening port. IPv4's loopback addresses are left out.
    waiting: dict[int, int]
    #: How many connections were ever accepted, on any port. It is read only if a connection waits, and else is 0.
    accepted: int = 0


def accept_queues(pids: Iterable[int]) -> dict[int, AcceptQueues]:
    """Returns the state of the network namespace of each process. A process is left out if it has ended, or if the
    kernel cannot be asked.
    """
    found = {}
    for pid in pids:
        with suppress(OSError, OverlayError):
            found[pid] = _queues_of(pid)
    return found


def _queues_of(pid: int) -> AcceptQueues:
    with entered(f"/proc/{pid}/ns/net"):
        listeners = [*tcp_listeners(socket.AF_INET), *tcp_listeners(socket.AF_INET6)]
    waiting: dict[int, int] = {}
    for listener in listeners:
        if not listener.addr.startswith("127."):
            waiting[listener.port] = waiting.get(listener.port, 0) + listener.waiting
    if not any(waiting.values()):
        return AcceptQueues(waiting)
    # A queue's length alone does not tell a server that hangs from a server that is busy.
    queued = passive_opens(Path(f"/proc/{pid}/net/snmp").read_text())
    return AcceptQueues(waiting, queued - sum(listener.waiting for listener in listeners))


def passive_opens(snmp: str) -> int:
    """Returns how many connections the kernel has put into the queues of listening sockets, according to the text
    of ``/proc/net/snmp``. Raises OverlayError if the text lacks that number.
    """
    rows = [line.split() for line in snmp.splitlines() if line.startswith("Tcp:")]
    try:
        names, values = rows
        return int(values[names.index("PassiveOpens")])
    except (ValueError, IndexError):
        raise OverlayError("the kernel does not count TCP connections") from None
