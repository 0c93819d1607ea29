"""Asks the nodes on which ports the tasks behind domains listen, and keeps track of whether each service's domains
are available.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.types import EPOCH, Service, Task, timestamp
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.usage import RequestCounts
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.domains.availability import Availability, TaskPorts, judge
from pyswarm.manager.resources.domains.tasks import routed_domains, serving_tasks
from pyswarm.proto.queries import CONTAINER_LISTENERS

#: Returns the recent requests of the service with an id, by step.
RecentRequests = Callable[[str], Mapping[int, RequestCounts]]

#: How many services are checked in one round, taking turns. Up to as many again are checked because a port of
#: theirs was closed.
SERVICES_PER_ROUND = 50
#: The most tasks of one service that are checked in a round. The checks end sooner once each domain has a task
#: that listens.
_TASKS_PER_ROUND = 5
_PARALLEL_QUERIES = 8
_TIMEOUT_S = 2.0


class DomainObserver:
    """Checks in rounds whether the domains of each service are available, and keeps the last result in
    ``availability``.

    It judges by the ports on which tasks listen and by the proxies' counts of requests. Only the leader calls
    ``observe``.
    """

    def __init__(self, store: Store, queries: QueryBroker, clock: Clock, requests: RecentRequests) -> None:
        self._store = store
        self._queries = queries
        self._clock = clock
        self._requests = requests
        #: The last result for each service with domains, by the service's ID.
        self.availability: dict[str, Availability] = {}
        self._asked_at: dict[str, datetime] = {}
        #: The ports on which each task listened when it was last checked, by the task's ID.
        self._ports: dict[str, TaskPorts] = {}

    def forget(self) -> None:
        """Drops all results about the availability of domains. Call it while this manager does not lead, as it
        then cannot keep the results current.
        """
        self.availability, self._asked_at, self._ports = {}, {}, {}

    async def observe(self) -> None:
        """Asks the nodes on which ports some of the tasks listen. Then it updates ``availability``, the faults
        that keep visitors from each service's domains, for all services with domains.
        """
        due = iter(self._due_services())
        async with asyncio.TaskGroup() as group:
            for _ in range(_PARALLEL_QUERIES):
                group.create_task(self._ask_about_services(due), name="status.listeners")

        view, now, slices = self._store.view, timestamp(self._clock.now()), Slices(self._clock)
        judged = {}
        for service in self._services():
            earlier = judged[service.id] = self.availability.get(service.id, Availability())
            with Containment("manager.domain-availability", FailedObject("service", service.id)):
                requests = self._requests(service.id)
                judged[service.id] = judge(view, service, earlier, ports=self._ports, requests=requests, now=now)
            await slices.pause()
        self.availability = judged
        self._asked_at = {key: at for key, at in self._asked_at.items() if key in judged}
        self._ports = {key: ports for key, ports in self._ports.items() if key in view.tasks}

    def _services(self) -> list[Service]:
        return [service for service in self._store.view.services.values() if service.endpoint.domains]

    def _due_services(self) -> list[Service]:
        suspects, others = [], []
        for service in sorted(self._services(), key=lambda service: self._asked_at.get(service.id, EPOCH)):
            if self.availability.get(service.id, Availability()).closed_ports:
                suspects.append(service)
            else:
                others.append(service)
        return suspects[:SERVICES_PER_ROUND] + others[:SERVICES_PER_ROUND]

    async def _ask_about_services(self, services: Iterator[Service]) -> None:
        for service in services:
            self._asked_at[service.id] = timestamp(self._clock.now())
            with Containment("manager.domain-listeners", FailedObject("service", service.id)):
                await self._ask_about_service(service)

    async def _ask_about_service(self, service: Service) -> None:
        unserved = routed_domains(service)
        tasks = sorted(serving_tasks(self._store.view, service), key=self._order_of_asking)
        for task in tasks[:_TASKS_PER_ROUND]:
            ports = self._ports[task.id] = await self._ask_about_task(task)
            unserved = [domain for domain in unserved if task.port_of(domain) not in ports.open_ports]
            if not unserved:
                break

    def _order_of_asking(self, task: Task) -> tuple[bool, datetime]:
        """Returns the sort key that decides which of a service's tasks are checked first.

        A task that last listened on its HTTP port comes first, because the service's availability relies on that
        task. Otherwise the task that was checked longest ago comes first.
        """
        known = self._ports.get(task.id)
        if known is None:
            return True, EPOCH
        return task.http_port not in known.open_ports, known.asked_at

    async def _ask_about_task(self, task: Task) -> TaskPorts:
        known, container = self._ports.get(task.id), task.status.container_status
        ever_open = known.ever_open | known.open_ports if known is not None else frozenset()
        listeners = None
        if container is not None:
            try:
                listeners = await self._queries.ask(
                    task.node_id, CONTAINER_LISTENERS, container.container_id, at_most_s=_TIMEOUT_S
                )
            except PyswarmError:
                listeners = None  # a node that does not answer has a problem of its own
        # Only the ports of domains are remembered, as a task may open any number of others.
        wanted = {task.http_port, *task.domain_target.ports.values()}
        return TaskPorts(timestamp(self._clock.now()), listeners, ever_open & wanted)
