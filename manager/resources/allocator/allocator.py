"""The loop that allocates addresses to tasks."""

from collections.abc import Sequence

import msgspec

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Network, Service, Task, TaskState, TaskStatus
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.consensus.state.containment import owner_of
from pyswarm.manager.resources.allocator.addresses import AddressPlanner, Allocation, needs_allocation
from pyswarm.manager.resources.allocator.fixed_addresses import why_address_is_busy
from pyswarm.manager.resources.allocator.subnets import allocate_network


class Allocator(StoreLoop):
    """The leader's loop that gives new tasks their addresses, and so moves them from NEW to PENDING.

    A task for which no address is free becomes PENDING too, with an error that says why, and is retried when an
    address is freed. The scheduler places no task before it has its addresses.
    """

    name = "allocator"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._planner = AddressPlanner()
        #: Networks that were stored without a subnet or VNI.
        self._bare: dict[str, Network] = {}

    async def begin(self, view: View) -> None:
        networks, tasks = list(view.networks.values()), list(view.tasks.values())
        services = list(view.services.values())
        self._planner = AddressPlanner()
        self._bare = {}
        for network in networks:
            self._observe_network(network.id, network)
        for service in services:
            self._planner.observe_service(service.id, service)
        # Older tasks get their addresses first.
        for task in sorted(tasks, key=lambda t: t.created_at):
            self._planner.observe_task(task.id, task)
            await self.slices.pause()

    def retry(self, failed: Sequence[FailedObject]) -> None:
        view = self.store.view
        for kind, object_id in failed:
            if kind == "network":
                self._observe_network(object_id, view.networks.get(object_id))
            else:
                for task in filter(needs_allocation, view.tasks.by_service(object_id)):
                    self._planner.observe_task(task.id, task)

    def handle(self, event: Event) -> None:
        new = event.new
        if isinstance(event.obj, Task):
            self._planner.observe_task(event.obj.id, new if isinstance(new, Task) else None)
        elif isinstance(event.obj, Service):
            self._planner.observe_service(event.obj.id, new if isinstance(new, Service) else None)
        elif isinstance(event.obj, Network):
            self._observe_network(event.obj.id, new if isinstance(new, Network) else None)

    def _observe_network(self, network_id: str, network: Network | None) -> None:
        self._planner.observe_network(network_id, network)
        self._bare.pop(network_id, None)
        if network is not None and not (network.subnet and network.vni):
            self._bare[network_id] = network

    async def tick(self) -> None:
        for network_id in list(self._bare):
            await self._complete_network(network_id)
        batch: list[Allocation] = []
        for allocation in self._planner.plan(
            lambda task: why_address_is_busy(self.store.view, task), self.retries.contain
        ):
            batch.append(allocation)
            if len(batch) >= MAX_CHANGES:
                await self._commit(batch)
                batch = []
            await self.slices.pause()
        if batch:
            await self._commit(batch)

    async def _commit(self, batch: Sequence[Allocation]) -> None:
        outdated = await self.retries.update_each(
            lambda item: owner_of(item.task), batch, _carry_out, reason="allocator"
        )
        for allocation in outdated:
            task_id = allocation.task.id
            self._planner.observe_task(task_id, self.store.view.tasks.get(task_id))

    async def _complete_network(self, network_id: str) -> None:
        """Allocates and stores the subnet and VNI of a network that lacks them. Most networks get them in the
        transaction that creates them.
        """

        def build(tx: Transaction) -> None:
            network = tx.view.networks.get(network_id)
            if network is not None and not (network.subnet and network.vni):
                tx.update(allocate_network(tx.view, network))

        del self._bare[network_id]
        with self.retries.contain(FailedObject("network", network_id)):
            await self.store.update(build, reason="allocator")


def _carry_out(tx: Transaction, allocation: Allocation) -> bool:
    """Stores an allocation in its task, and returns True. Returns False if the task has changed, or one of the
    addresses was taken, since the allocation was planned.
    """
    task = tx.view.tasks.get(allocation.task.id)
    if task is None or task.version != allocation.task.version or not needs_allocation(task):
        return False
    if allocation.networks and why_address_is_busy(tx.view, task):
        return False
    for attached in allocation.networks:
        if attached.network_id in task.spec.fixed_addresses:
            continue
        key = (attached.network_id, attached.addr)
        if tx.view.tasks.by_address(*key) is not None or tx.view.services.by_address(*key) is not None:
            return False
    message = "waiting for an address" if allocation.err else "pending task scheduling"
    status = TaskStatus(timestamp=tx.now, state=TaskState.PENDING, message=message, err=allocation.err)
    tx.update(msgspec.structs.replace(task, status=status, networks=allocation.networks))
    return True
