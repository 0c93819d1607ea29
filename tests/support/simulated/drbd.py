"""The synchronous volumes of simulated hosts: the agent's real decisions, on a DRBD that always works.

The model check has DRBD's faults and races. This one only gives the leader's loop hosts to talk to.
"""

import asyncio
import random
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from pyswarm.agent.volumes.drbd.decisions import DrbdStep, may_start_task, next_step
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Task
from pyswarm.common.types.copies import SetAsideReason
from pyswarm.common.types.synchronous import (
    DrbdConnection,
    DrbdCopy,
    DrbdDisk,
    FenceRequest,
    FenceVerdict,
    Role,
    Stage,
    SyncOrder,
    SyncReport,
)
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.tasks.dispatcher.statuses import StatusReport
from pyswarm.manager.volume_data.synchronous.loop import SynchronousLoop
from pyswarm.proto import queries
from support.simulated.agents import Agents, Application, Network
from support.simulated.host import Directory, Host

STEP_S, IDLE_S, RESYNC_STEPS = 0.1, 1.0, 30


@dataclass
class Resource:
    """The simulated DRBD resource of one volume on one host. While ``error`` is set, the host reports that error
    and takes no steps.
    """

    host: Host
    name: str
    order: SyncOrder | None = None
    copy: DrbdCopy = field(default_factory=DrbdCopy)
    image: Directory | None = None
    #: The state that the metadata has.
    saved_disk: DrbdDisk = DrbdDisk.INCONSISTENT
    error: str = ""
    #: The error of the last step that is ``failing``.
    failure: str = ""

    def set(self, **changes: Any) -> None:
        self.copy = replace(self.copy, **changes)


class DrbdNetwork(Network):
    """Carries the leader's queries to the hosts, and also simulates their DRBD resources and their agents' steps
    for them.

    ``without_daemon`` has the names of hosts that are not ``is_up``, but whose kernel goes on replicating.
    """

    leader: SynchronousLoop

    def __init__(self, store: Store, clock: Clock, hosts: list[Host], rng: random.Random) -> None:
        super().__init__(store, clock, hosts, rng)
        #: By host name and uid.
        self.resources: dict[tuple[str, str], Resource] = {}
        self.without_daemon: set[str] = set()
        #: By host name and step: the error with which it fails.
        self.failing: dict[tuple[str, str], str] = {}
        self.on_change = lambda: None
        self._has_orders = asyncio.Event()

    def _answer(self, host: Host, query: Any, request: Any) -> Any:
        if query is queries.GROW_VOLUME and self.resource(host, request.name) is not None:
            return None  # it only checks the space
        if query is not queries.ORDER_COPIES:
            answer = super()._answer(host, query, request)
            if query is queries.REMOVE_VOLUME:
                self.resources = {
                    k: r for k, r in self.resources.items() if (r.host, r.name) != (host, request.name)
                }
            return answer
        for each in self.resources.values():
            each.order = None if each.host is host else each.order
        for order in request:
            self.resources.setdefault((host.name, order.uid), Resource(host, order.name)).order = order
        self._has_orders.set()
        return None

    def resource(self, host: Host, name: str) -> Resource | None:
        found = [each for each in self.resources.values() if each.host is host and each.name == name]
        return found[-1] if found else None

    def reboot(self, host: Host) -> None:
        """Simulates a reboot: the host loses its containers and orders, and its DRBD resources go down."""
        for each in (each for each in self.resources.values() if each.host is host):
            each.order = None
            _down(each)
        host.containers.clear()

    async def replicate(self) -> None:
        await self._has_orders.wait()
        while True:
            await self._clock.sleep(STEP_S)
            before = [each.copy for each in self.resources.values()]
            self._has_orders.clear()
            for (_, uid), each in list(self.resources.items()):
                await self._link(uid, each)
            for host in self._hosts:
                if host.is_up:
                    await self._work(host)
            if before == [each.copy for each in self.resources.values()]:
                await wait_at_most(self._has_orders, self._clock, IDLE_S)

    async def _work(self, host: Host) -> None:
        own = {uid: each for (_, uid), each in self.resources.items() if each.host is host}
        for each in own.values():
            is_own = each.copy.roles.primary_id == host.node_id
            each.image = host.volumes.get(each.name) if is_own and each.image is None else each.image
            if is_own and each.copy.is_mounted and host.volumes.get(each.name, each.image) is not each.image:
                # A restore has exchanged the directory, which has no metadata.
                each.image, each.copy = host.volumes[each.name], DrbdCopy(roles=each.copy.roles)
            is_in_use = is_own and any(container.is_running for container in host.users(each.name))
            each.set(has_image=each.image is not None, is_in_use=is_in_use, error=each.error or each.failure)
            each.set(size_bytes=each.image.size_bytes if each.image else 0)
            if is_own and not each.copy.metadata_generation and is_in_use:
                each.set(is_mounted=True)
        reports = [
            SyncReport(uid, r.name, r.order.state.counter if r.order else 0, r.copy) for uid, r in own.items()
        ]
        try:
            self.leader.report(host.node_id, reports)
            for uid, each in own.items():
                if each.order is not None and not each.error:
                    step = next_step(host.node_id, each.order, each.copy)
                    if step is DrbdStep.WAIT or (host.name, step) in self.failing:
                        each.failure = self.failing.get((host.name, step), "")
                    elif step is not DrbdStep.WAIT_FOR_TASKS:
                        await self._take(step, uid, each, each.order)
                        self.on_change()
        except PyswarmError:
            pass  # between two leaders

    async def _is_granted(self, uid: str, each: Resource, *, is_for_connect: bool = False) -> bool:
        request = FenceRequest(uid=uid, is_for_connect=is_for_connect, generation=each.copy.roles.generation)
        return await self.leader.fence(each.host.node_id, request) is FenceVerdict.GRANTED

    async def _take(self, step: DrbdStep, uid: str, each: Resource, order: SyncOrder) -> None:
        is_connected = each.copy.connection is DrbdConnection.CONNECTED
        match step:
            case DrbdStep.CONNECT | DrbdStep.CONNECT_AS_STANDBY:
                if await self._is_granted(uid, each, is_for_connect=True):
                    each.set(connection=DrbdConnection.CONNECTING)
            case DrbdStep.PROMOTE | DrbdStep.FORCE_PROMOTE if is_connected:
                each.set(role=Role.PRIMARY)
            case DrbdStep.PROMOTE | DrbdStep.FORCE_PROMOTE:
                if await self._is_granted(uid, each):
                    each.set(role=Role.PRIMARY, disk=DrbdDisk.UP_TO_DATE, peer_disk=DrbdDisk.OUTDATED)
                    each.saved_disk = DrbdDisk.CONSISTENT
            case DrbdStep.DISCONNECT:
                is_sole = each.copy.role is Role.PRIMARY and not each.copy.is_suspended
                each.set(
                    connection=DrbdConnection.STANDALONE,
                    peer_disk=DrbdDisk.OUTDATED if is_sole else DrbdDisk.UNKNOWN,
                )
            case _:
                _take_locally(step, each, order)

    async def _link(self, uid: str, own: Resource) -> None:
        def runs(each: Resource) -> bool:
            is_on = each.host.is_up or each.host.name in self.without_daemon
            return is_on and each.copy.connection is not DrbdConnection.STANDALONE

        others = (each for (_, its), each in self.resources.items() if its == uid and each is not own)
        peer = next(
            (each for each in others if runs(each) and runs(own) and each.copy.roles == own.copy.roles), None
        )
        if peer is not None and own.copy.roles.primary_id == own.host.node_id:
            _resynchronize(own, peer)
        elif peer is None and own.copy.connection is DrbdConnection.CONNECTED:
            is_primary = own.copy.role is Role.PRIMARY
            own.set(connection=DrbdConnection.CONNECTING, peer_disk=DrbdDisk.UNKNOWN, is_suspended=is_primary)
        if own.copy.is_suspended and own.host.is_up and own.copy.disk is not DrbdDisk.DISKLESS:
            try:
                if await self._is_granted(uid, own):
                    own.set(is_suspended=False, peer_disk=DrbdDisk.OUTDATED)
            except PyswarmError:
                pass  # the handler asks again


def _resynchronize(primary: Resource, standby: Resource) -> None:
    assert primary.image is not None
    assert standby.image is not None
    left = primary.copy.out_of_sync_bytes
    if DrbdConnection.CONNECTING in (primary.copy.connection, standby.copy.connection):
        left = primary.image.size_bytes
    left = max(left - primary.image.size_bytes // RESYNC_STEPS, 0)
    disk = DrbdDisk.INCONSISTENT if left else DrbdDisk.UP_TO_DATE
    connected = DrbdConnection.CONNECTED
    primary.set(
        connection=connected, disk=DrbdDisk.UP_TO_DATE, peer_disk=disk, out_of_sync_bytes=left, is_suspended=False
    )
    standby.set(connection=connected, disk=disk, peer_disk=DrbdDisk.UP_TO_DATE)
    standby.saved_disk = disk if left else DrbdDisk.CONSISTENT
    if not left:
        standby.image.data = primary.image.data


def _down(each: Resource) -> None:
    each.copy = DrbdCopy(roles=each.copy.roles, metadata_generation=each.copy.metadata_generation)


def _take_locally(step: DrbdStep, each: Resource, order: SyncOrder) -> None:
    host, roles = each.host, order.state.roles
    match step:
        case DrbdStep.SAVE_ROLES:
            each.set(roles=roles)
            if each.image is not None and roles.primary_id == host.node_id:
                host.volumes[each.name] = each.image
            elif each.image is not None and host.volumes.get(each.name) is each.image:
                del host.volumes[each.name]
        case DrbdStep.CREATE_METADATA:
            each.image = each.image or Directory(labels=order.labels, size_bytes=order.size_bytes)
            each.saved_disk = DrbdDisk.INCONSISTENT
            each.set(metadata_generation=roles.generation)
        case DrbdStep.UP:
            each.set(role=Role.SECONDARY, disk=each.saved_disk)
        case DrbdStep.DEMOTE:
            each.set(role=Role.SECONDARY)
        case DrbdStep.MOUNT | DrbdStep.UNMOUNT:
            each.set(is_mounted=step is DrbdStep.MOUNT)
        case DrbdStep.DETACH:
            each.set(disk=DrbdDisk.DISKLESS)
        case DrbdStep.RESUME_IO:
            each.set(is_suspended=False)
        case DrbdStep.EVICT:
            host.remove_containers(each.name)
            each.set(is_mounted=False)
        case DrbdStep.DOWN:
            _down(each)
        case DrbdStep.GROW:
            assert each.image is not None
            each.image.size_bytes = order.size_bytes
        case DrbdStep.REMOVE_METADATA | DrbdStep.REMOVE_COPY:
            each.image = None if step is DrbdStep.REMOVE_COPY else each.image
            each.set(metadata_generation=0)
        case DrbdStep.SET_ASIDE:
            assert each.image is not None
            reason = SetAsideReason.UNSENT if roles.primary_id else SetAsideReason.STANDBY
            name = f"{each.name}-{reason.value}"
            host.volumes[name], each.image = each.image, None
            host.mark(name, None, reason, order.uid, each.name)
            each.set(metadata_generation=0)
        case _:
            raise AssertionError(step)


class DrbdAgents(Agents):
    """Simulated agents whose tasks wait until they may use their synchronous volumes."""

    def __init__(
        self, store: Store, clock: Clock, hosts: list[Host], application: Application, drbd: DrbdNetwork
    ) -> None:
        super().__init__(store, clock, hosts, application)
        self._drbd = drbd
        drbd.on_change = lambda: self.wake_in(0)

    def _advance(self, host: Host, task: Task) -> StatusReport | None:
        for volume in task.volumes if task.is_wanted and task.id not in host.containers else ():
            each = self._drbd.resource(host, volume.name)
            if volume.is_synchronous and not volume.has_data and (each is None or each.image is None):
                host.volumes.setdefault(volume.name, Directory(size_bytes=volume.size_bytes))
            if volume.is_synchronous and (each is None or each.copy.roles.stage is Stage.OFF):
                return None
            if each is not None and each.image not in (None, host.volumes.get(volume.name)):
                return None  # a restore has exchanged it
            is_managed = each is not None and (volume.is_synchronous or each.image is not None)
            if each is not None and is_managed and not may_start_task(host.node_id, each.order, each.copy):
                return None
        return super()._advance(host, task)
