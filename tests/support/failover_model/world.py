"""The state of the model: the managers, and for each volume of one group its hosts' agents and kernels."""

import enum
from functools import cache
from typing import Any

import msgspec
from msgspec.structs import replace

from pyswarm.agent.volumes.drbd.decisions import DrbdStep
from pyswarm.common.types.synchronous import DrbdCopy, Roles, Synchronous, SyncOrder, SyncReport
from pyswarm.manager.volume_data.roles.decisions import GroupMember
from support.failover_model import drbd
from support.failover_model.drbd import Device, Devices

NODES = ("a", "b", "c")
#: Counters are only compared, so the record's is always this one, and every other is 0.
COUNTER = 1


class Violation(Exception):
    """Raised when the model breaks a safety or recovery property."""


class Outage(enum.IntEnum):
    """A fault of a host that lasts until it is repaired. ``QUORUM`` and ``SLOW_LEADER`` are the managers'."""

    POWER = enum.auto()
    DAEMON = enum.auto()
    DISK = enum.auto()
    #: It reaches nobody, and nobody reaches it.
    NETWORK = enum.auto()
    TO_MANAGERS = enum.auto()
    FROM_MANAGERS = enum.auto()
    #: Either direction stops TCP.
    REPLICATION = enum.auto()
    QUORUM = enum.auto()
    SLOW_LEADER = enum.auto()
    SLOW_AGENT = enum.auto()
    SLOW_KERNEL = enum.auto()


class Agent(msgspec.Struct, frozen=True, cache_hash=True, gc=False):
    """The modelled state of one host's agent for one volume: its files, its last order and its pending step."""

    roles: Roles = Roles()
    has_image: bool = False
    metadata_generation: int = 0
    order: Synchronous | None = None
    #: The step that it has chosen and not yet completed.
    step: DrbdStep | None = None
    has_failed: bool = False
    #: A user has given up its writes, which it has not heard yet.
    is_overruled: bool = False


class Volume(msgspec.Struct, frozen=True, cache_hash=True, gc=False):
    """The modelled state of one volume: the managers' record, and each host's DRBD device, agent and last
    report.
    """

    record: Synchronous | None
    devices: Devices
    agents: tuple[Agent, ...]
    #: In the leader's memory.
    reports: tuple[SyncReport | None, ...]
    #: The record in the swarm's backup.
    backup: Synchronous | None = None
    #: A copy of a message from or to a host, which may arrive at any time.
    late: tuple[int, SyncReport | Synchronous] | None = None
    #: The host whose image ``restore --replace`` has exchanged, until that is stored.
    replacing: int | None = None


class World(msgspec.Struct, frozen=True, cache_hash=True, gc=False):
    """One complete state of the model: all volumes, the current outages, the hosts marked down, and the user's
    settings.
    """

    volumes: tuple[Volume, ...]
    outages: frozenset[tuple[Outage, int]] = frozenset()
    marked_down: frozenset[int] = frozenset()
    is_wanted: bool = True
    wanted_standby_id: str = NODES[1]

    @property
    def hosts(self) -> range:
        return range(len(self.volumes[0].devices))

    def suffers(self, host: int, *kinds: Outage) -> bool:
        return any(each == host and kind in kinds for kind, each in self.outages)


def ordinary_volumes(count: int, hosts: int) -> World:
    """Returns an initial state with ``count`` volumes that have data on the first host, and are to get a standby
    on the second.
    """
    devices = (Device(has_all=True, is_mounted=True), *[Device()] * (hosts - 1))
    agents = (Agent(has_image=True), *[Agent()] * (hosts - 1))
    return World((Volume(None, devices, agents, (None,) * hosts),) * count)


def put(items: tuple[Any, ...], index: int, item: Any) -> tuple[Any, ...]:
    return (*items[:index], item, *items[index + 1 :])


def with_agent(volume: Volume, host: int, **fields: Any) -> Volume:
    return replace(volume, agents=put(volume.agents, host, replace(volume.agents[host], **fields)))


def with_record(volume: Volume, record: Synchronous | None) -> Volume:
    """Returns the volume with this record of the managers. If the record's counter is new, all existing orders and
    reports are marked as older.
    """
    if record is None or (volume.record is not None and record.counter == COUNTER):
        return replace(volume, record=record)
    late = volume.late and (volume.late[0], replace(volume.late[1], counter=0))
    return replace(
        volume,
        record=replace(record, counter=COUNTER),
        agents=tuple(replace(each, order=each.order and replace(each.order, counter=0)) for each in volume.agents),
        reports=tuple(each and replace(each, counter=0) for each in volume.reports),
        late=late,
    )


@cache
def copy_of(agent: Agent, device: Device) -> DrbdCopy:
    return DrbdCopy(
        roles=agent.roles,
        has_image=agent.has_image,
        metadata_generation=agent.metadata_generation,
        role=device.role,
        connection=device.connection,
        disk=device.disk,
        peer_disk=device.peer_disk,
        is_suspended=device.is_suspended,
        is_mounted=device.is_mounted,
        error="failed" if agent.has_failed else "",
    )


def report_of(volume: Volume, host: int) -> SyncReport:
    agent = volume.agents[host]
    return SyncReport(counter=agent.order.counter if agent.order else 0, copy=copy_of(agent, volume.devices[host]))


def order_of(agent: Agent) -> SyncOrder | None:
    return agent.order and SyncOrder(state=agent.order)


def member_of(world: World, volume: Volume) -> GroupMember:
    assert volume.record is not None
    roles = volume.record.roles
    primary, standby = NODES.index(roles.primary_id), NODES.index(roles.standby_id) if roles.standby_id else None
    return GroupMember(
        volume.record,
        volume.reports[primary],
        None if standby is None else volume.reports[standby],
        is_primary_down=primary in world.marked_down,
        is_standby_down=standby is None or standby in world.marked_down,
        is_wanted=world.is_wanted,
        wanted_standby_id=world.wanted_standby_id,
    )


def writers(volume: Volume) -> list[int]:
    """Returns the hosts that acknowledge writes to the volume, except those whose writes a user has given up."""
    mounted = (host for host, device in enumerate(volume.devices) if device.is_mounted)
    return [h for h in mounted if drbd.written_disks(volume.devices, h) and not volume.agents[h].is_overruled]


@cache
def after_writes(volume: Volume) -> Volume:
    """Returns the volume after every host that can write has done so, which is the worst case. Raises Violation
    for two writers, or for a writer whose disks lack an acknowledged write.
    """
    devices, hosts = volume.devices, writers(volume)
    for host, device in enumerate(devices):
        if device.role is not drbd.Role.DOWN and len(disks := drbd.written_disks(devices, host)) == 1:
            devices = drbd.with_new_uuid(devices, disks[0], volume.agents[disks[0]].metadata_generation)
    if len(hosts) > 1:
        raise Violation("two writers")
    if hosts and volume.replacing is None:
        disks = drbd.written_disks(devices, hosts[0])
        if not all(devices[each].has_all for each in disks):
            raise Violation("a volume is used without an acknowledged write")
        devices = tuple(
            each if host in disks else replace(each, has_all=False) for host, each in enumerate(devices)
        )
    return replace(volume, devices=devices)


def accepted(volume: Volume, host: int) -> Volume:
    """Returns the volume after a user has accepted this host's image as its data: only that image counts as having
    all writes.
    """
    devices = tuple(replace(device, has_all=each == host) for each, device in enumerate(volume.devices))
    return replace(volume, devices=devices)
