"""Decides which address each task gets on each of its networks.

The planner keeps its own record of the addresses in use, change by change, so that giving out an address costs the
same in a network of ten thousand tasks as in one of ten. Pure.
"""

import itertools
from collections.abc import Callable, Iterator

import msgspec

from pyswarm.common.types import Network, Service, Task, TaskNetwork, TaskState
from pyswarm.manager.consensus.state.containment import Contain, no_containment, owner_of
from pyswarm.manager.consensus.state.tables import AddressKey, held_addresses, owned_addresses
from pyswarm.manager.resources.allocator.pool import AddressPool, mac_of


class Allocation(msgspec.Struct, frozen=True):
    """The planner's result for one task: its addresses in ``networks``, or in ``err`` the reason why it has to
    wait.
    """

    task: Task
    networks: tuple[TaskNetwork, ...] = ()
    err: str = ""


def needs_allocation(task: Task) -> bool:
    """Returns whether a task should run and still waits for the allocator: it is new, or no address was free for
    it yet.
    """
    return task.is_wanted and (task.status.state is TaskState.NEW or task.waits_for_address)


class AddressPlanner:
    """Assigns free addresses to the tasks that wait for them. It keeps its own record of the addresses in use, so
    it has to be told of every change of a network, service or task.
    """

    def __init__(self) -> None:
        self._pools: dict[str, AddressPool] = {}
        self._held: dict[str, list[AddressKey]] = {}
        self._services: set[str] = set()
        #: The IDs of each address's holders, by network. Only a fixed address has several.
        self._users: dict[str, dict[AddressKey, list[str]]] = {}
        self._awaiting_fixed: dict[str, Task] = {}
        self._new: dict[str, Task] = {}
        self._blocked: dict[str, dict[str, Task]] = {}
        self._blocked_on: dict[str, str] = {}
        self._freed: set[str] = set()

    def observe_network(self, network_id: str, network: Network | None) -> None:
        """Updates the network's address pool after the network was created, changed or removed (None)."""
        pool = self._pools.get(network_id)
        if network is None or not network.subnet:
            self._pools.pop(network_id, None)
            return
        if pool is None or not pool.fits(network):
            pool = self._pools[network_id] = AddressPool(network)
            for key, holder_ids in self._users.get(network_id, {}).items():
                pool.hold(key[1], holder_ids[0], virtual=holder_ids[0] in self._services)
        self._freed.add(network_id)

    def observe_task(self, task_id: str, task: Task | None) -> None:
        """Records which addresses a task holds, and whether it waits for any, after it was created, changed or
        removed (None).
        """
        held = held_addresses(task) if task is not None else []
        if held != self._held.get(task_id, []):
            self._release(task_id)
            for key in held:
                self._hold(task_id, key)
        self._new.pop(task_id, None)
        self._awaiting_fixed.pop(task_id, None)
        self._unblock(task_id)
        if task is not None and needs_allocation(task):
            self._new[task_id] = task

    def observe_service(self, service_id: str, service: Service | None) -> None:
        """Records a service's virtual IPs and fixed addresses, which no task may get by chance, after the
        service was created, changed or removed (None).
        """
        held = owned_addresses(service) if service is not None else []
        if held == self._held.get(service_id, []):
            return
        self._release(service_id)
        self._services.discard(service_id)
        if held:
            self._services.add(service_id)
        for key in held:
            self._hold(service_id, key)

    def plan(
        self, why_busy: Callable[[Task], str] = lambda _task: "", contain: Contain = no_containment
    ) -> Iterator[Allocation]:
        """Yields an allocation for each waiting task: its new addresses, or a new reason why it still has to wait.

        The addresses count as in use at once. If an allocation cannot be stored, call ``observe_task`` with the
        stored task to free them. ``why_busy`` returns why a task cannot have its fixed addresses yet, or "".
        A task whose error ``contain`` has suppressed waits for the next call of ``observe_task``.
        """
        self._new |= self._awaiting_fixed
        self._awaiting_fixed.clear()
        while self._new or self._retry():
            task_id = next(iter(self._new))
            task = self._new.pop(task_id)
            self._unblock(task_id)
            with contain(owner_of(task)):
                if err := why_busy(task):
                    self._awaiting_fixed[task_id] = task
                    allocation = _waiting(task, err)
                else:
                    allocation = self._allocate(task)
                if allocation is not None:
                    yield allocation

    def _retry(self) -> bool:
        """Queues for another attempt the tasks that wait for a network in which addresses may have become free, on
        each network as many tasks as it has free addresses. Returns whether any task is queued.
        """
        for network_id in sorted(self._freed):
            pool, waiting = self._pools.get(network_id), self._blocked.get(network_id, {})
            left = pool.capacity - pool.used if pool is not None else 0
            if not waiting or left <= 0:
                self._freed.discard(network_id)
            for task in itertools.islice(waiting.values(), max(left, 0)):
                self._new.setdefault(task.id, task)
        return bool(self._new)

    def _allocate(self, task: Task) -> Allocation | None:
        """Takes an IP address for the task on each of its networks, and returns the allocation. If a network is
        full or missing, the task waits for that network, and the allocation has the error instead. Returns None if
        the task's status has that error already.
        """
        targets, fixed = task.network_ids, task.spec.fixed_addresses
        for target in targets:
            pool = self._pools.get(target)
            if pool is None or (pool.full and target not in fixed):
                self._blocked.setdefault(target, {})[task.id] = task
                self._blocked_on[task.id] = target
                err = _full_message(pool) if pool is not None else f"network {target} not found"
                return _waiting(task, err)
        networks: list[TaskNetwork] = []
        for target in targets:
            pool = self._pools[target]
            addr = f"{fixed[target]}/{pool.subnet.prefixlen}" if target in fixed else pool.take(task.id)
            if addr is None:  # not full a moment ago, and a task joins a network once
                raise AssertionError(f"no address for task {task.id} in network {target}")
            self._hold(task.id, (target, addr))
            networks.append(TaskNetwork(network_id=target, addr=addr, mac=mac_of(addr)))
        return Allocation(task, tuple(networks))

    def _hold(self, holder_id: str, key: AddressKey) -> None:
        """Records an address as in use by the task or the service with the ID ``holder_id``."""
        self._held.setdefault(holder_id, []).append(key)
        holder_ids = self._users.setdefault(key[0], {}).setdefault(key, [])
        holder_ids.append(holder_id)
        pool = self._pools.get(key[0])
        if pool is not None and len(holder_ids) == 1:
            pool.hold(key[1], holder_id, virtual=holder_id in self._services)

    def _release(self, holder_id: str) -> None:
        for key in self._held.pop(holder_id, []):
            users, pool = self._users[key[0]], self._pools.get(key[0])
            users[key].remove(holder_id)
            if users[key]:
                if pool is not None:
                    pool.hold(key[1], users[key][0], virtual=True)
                continue
            del users[key]
            if not users:
                del self._users[key[0]]
            if pool is not None:
                pool.release(key[1], holder_id)
            self._freed.add(key[0])

    def _unblock(self, task_id: str) -> None:
        target = self._blocked_on.pop(task_id, None)
        if target is not None:
            waiting = self._blocked[target]
            waiting.pop(task_id, None)
            if not waiting:
                del self._blocked[target]


def _waiting(task: Task, err: str) -> Allocation | None:
    """Returns the allocation that says why a task has to wait, or None if the task's status says so already."""
    if task.status.state is TaskState.PENDING and task.status.err == err:
        return None
    return Allocation(task, err=err)


def _full_message(pool: AddressPool) -> str:
    return f"no address left in network {pool.name} ({pool.subnet}: {pool.used} in use)"
