"""Finds out that clients get no answer from a running task, from the kernel's list of the task's sockets.

- ``CLOSED``: the task has listened on a TCP port that is published or serves a domain, and now listens on no
  such port. The end of a sidecar excuses that, because the sidecar may have been the listener.
- ``STALLED``: connections wait on one of its service's ports, and the task accepts no connection on any port. For
  a service that declares no TCP port, every port counts.

A fault is reported once it has lasted for a minute, and ends with the first look that does not find it. The
periodic check of all containers (``Worker.audit``) takes these looks, for all tasks at once.
"""

from pyswarm.agent.engine import ContainerInfo
from pyswarm.agent.tasks.context import NodeContext
from pyswarm.agent.tasks.watches.interface import Wait, WatchedTask
from pyswarm.agent.tasks.watches.port_readiness import published_ports, service_ports
from pyswarm.common.causes import PortFault
from pyswarm.common.docker.update_order import Port
from pyswarm.common.runtime.lasting import Lasting
from pyswarm.common.types import Task, TaskState
from pyswarm.overlay.api import AcceptQueues

#: A little less than a minute, so that the look after a minute counts however the timers fall.
LASTING_S = 59.0
#: The pauses before the first looks at a new task, which may close its ports before the next periodic check.
_FIRST_PAUSES_S = (0.1, 0.4, 1.5, 3.0, 5.0)


def has_own_sockets(task: Task) -> bool:
    """Returns whether the task is meant to keep running, and has a network namespace of its own."""
    return task.job_iteration is None and not task.shares_network_namespace


def _tcp_numbers(ports: frozenset[Port]) -> set[int]:
    return {number for protocol, number in ports if protocol == "tcp"}


class PortFaults:
    """Judges the listening sockets of one task. ``fault`` is the verdict, which a restarted agent takes over from
    the managers.
    """

    def __init__(self, watched: WatchedTask, context: NodeContext) -> None:
        self._watched = watched
        self._context = context
        self.fault = watched.task.status.port_fault
        self._has_listened = self.fault is PortFault.CLOSED
        self._sidecar_ids = frozenset[str]()
        self._lasting = Lasting[tuple[PortFault, int]](LASTING_S)
        #: How many connections the task had accepted at the last look.
        self._accepted: int | None = None
        self._first_pauses_s = list(_FIRST_PAUSES_S)

    @property
    def pid(self) -> int:
        """The process whose sockets are to be read, or 0 if the task is not watched at present."""
        watched, container = self._watched, self._watched.running_container
        if container is None or container.paused or watched.state is not TaskState.RUNNING:
            return 0
        return container.pid if watched.task.is_wanted and has_own_sockets(watched.task) else 0

    def wait(self, _container: ContainerInfo) -> Wait | None:
        is_due = self._first_pauses_s and not self._has_listened and self.pid and self._published
        return self._look_early() if is_due else None

    async def _look_early(self) -> None:
        while self._first_pauses_s and not self._has_listened:
            await self._context.clock.sleep(self._first_pauses_s[0])
            del self._first_pauses_s[0]
            if pid := self.pid:
                self.note((await self._context.accept_queues([pid])).get(pid))

    @property
    def _published(self) -> set[int]:
        return _tcp_numbers(published_ports(self._watched.task, self._watched.image_port))

    def note(self, queues: AcceptQueues | None) -> None:
        """Records a look at the task's sockets, and has the verdict reported if the managers have another verdict.
        None means that there was no look, which leaves the verdict as it is.
        """
        found = None if queues is None else self._fault_in(queues)
        lasting = self._lasting.note([found] if found else [], self._context.clock.monotonic())
        if queues is None:
            return
        if found is not None and lasting:
            self.fault = found[0]
        elif found is None or found[0] is not self.fault or self._has_progressed(queues):
            self.fault = None
        self._accepted = queues.accepted
        if self.fault is not self._watched.task.status.port_fault:
            self._watched.report_again()

    def _has_progressed(self, queues: AcceptQueues) -> bool:
        return self.fault is PortFault.STALLED and self._accepted not in (None, queues.accepted)

    def _fault_in(self, queues: AcceptQueues) -> tuple[PortFault, int] | None:
        """Returns the fault that one look shows, with a number that changes when the task makes progress."""
        published, sidecar_ids = self._published, self._context.shared_networks.sidecar_ids(self._watched.task.id)
        if not self._sidecar_ids <= sidecar_ids:
            self._has_listened = False
        self._sidecar_ids = sidecar_ids
        if not published.isdisjoint(queues.waiting):
            self._has_listened = True
        elif published and self._has_listened:
            return PortFault.CLOSED, 0
        ports = _tcp_numbers(service_ports(self._watched.task, self._watched.image_port)) or queues.waiting
        return (PortFault.STALLED, queues.accepted) if any(map(queues.waiting.get, ports)) else None
