"""Finds out when a starting task listens on its ports, so that a task without a health check can be kept from
getting requests too early.
"""

import asyncio
from typing import NamedTuple

from pyswarm.agent.host.listening import reachable_ports
from pyswarm.common.docker.update_order import Port
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.start_times import LISTEN_TIMEOUT_S

#: How long optional ports are waited for once the task listens on the necessary ports. Compose files often declare
#: ports that are not in use, such as a debugger's.
OPTIONAL_TIMEOUT_S = 5.0
_FIRST_POLL_S, _LONGEST_POLL_S = 0.02, 0.25


class AwaitedPorts(NamedTuple):
    """The ports on which a starting task has to listen before it counts as running, unless the wait times out.

    The task must listen on all ``required`` ports, to which the HTTPS proxy sends the requests for its service's
    domain names. If there are none, it must listen on at least one ``optional`` port. The remaining optional ports
    are waited for only briefly. The optional ports are those that the service publishes or declares, and only some
    tasks that take over from another task have any, as in an update of a Compose project.
    """

    required: frozenset[Port] = frozenset()
    optional: frozenset[Port] = frozenset()


class PortReadiness:
    """Waits until one starting task listens on its ports, up to a timeout. It reads the kernel's list of sockets,
    so the task sees no connection.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._polls = Backoff(_FIRST_POLL_S, _LONGEST_POLL_S)
        self._deadline_s: float | None = None

    async def missing(self, pid: int, ports: AwaitedPorts) -> frozenset[Port]:
        """Returns those of ``ports`` on which the container with the process ``pid`` does not listen yet: the
        missing ``ports.required``, or else the missing ``ports.optional``. Listening only on loopback does not
        count.

        The result is empty once the wait has timed out. That is ``LISTEN_TIMEOUT_S`` after the first call or, if
        that is sooner, ``OPTIONAL_TIMEOUT_S`` after all required ports (or, if there are none, one optional port)
        were found open.
        """
        now_s = self._clock.monotonic()
        if self._deadline_s is None:
            self._deadline_s = now_s + LISTEN_TIMEOUT_S
        if now_s >= self._deadline_s:
            return frozenset()
        wanted = ports.required | ports.optional
        found = wanted & await asyncio.to_thread(reachable_ports, pid, {protocol for protocol, _ in wanted})
        if found and ports.required <= found:
            self._deadline_s = min(self._deadline_s, now_s + OPTIONAL_TIMEOUT_S)
        return ports.required - found or wanted - found

    async def until_ready(self, pid: int, ports: AwaitedPorts) -> None:
        """Polls until the container listens on all awaited ports, or the wait has timed out."""
        while await self.missing(pid, ports):
            await self._clock.sleep(self._polls.next_s())
