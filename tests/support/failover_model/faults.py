"""What happens to the model from outside: faults, and users' commands."""

import enum
from collections.abc import Callable, Iterator

from msgspec.structs import replace

from pyswarm.common.types.synchronous import DrbdDisk, Intent, Role, Stage, Synchronous
from pyswarm.manager.volume_data.roles import decisions
from support.failover_model import drbd
from support.failover_model.actions import ask, receive
from support.failover_model.drbd import NO_PEER, Device, Handler
from support.failover_model.world import (
    COUNTER,
    NODES,
    Outage,
    Volume,
    World,
    accepted,
    after_writes,
    member_of,
    put,
    report_of,
    with_agent,
    with_record,
)

Successors = Iterator[tuple[str, World]]


class Event(enum.Enum):
    """A kind of momentary fault or user command in the model, as opposed to an outage, which lasts."""

    #: The connection between the hosts breaks, and can be made again at once.
    RESET = enum.auto()
    PLAIN_DISCONNECT = enum.auto()
    NEW_LEADER = enum.auto()
    LATE_MESSAGE = enum.auto()
    REPEATED_REQUEST = enum.auto()
    SWARM_BACKUP = enum.auto()
    SWARM_RESTORE = enum.auto()
    MOVE = enum.auto()
    FAILOVER = enum.auto()
    #: A user decides about a volume that is in doubt.
    OVERRULE = enum.auto()
    #: The setting is turned off, or on again.
    SETTING = enum.auto()
    OTHER_STANDBY = enum.auto()
    REPLACE_DATA = enum.auto()


Fault = Outage | Event


def begin(world: World, fault: Fault) -> Successors:
    """Yields every way in which the fault can begin now, as a description and the resulting state."""
    if isinstance(fault, Outage):
        for host in (NO_PEER,) if fault in (Outage.QUORUM, Outage.SLOW_LEADER) else world.hosts:
            if (fault, host) not in world.outages and not world.suffers(host, Outage.POWER):
                yield (
                    f"{fault.name} of {NODES[host] if host != NO_PEER else 'managers'}",
                    with_outage(world, fault, host),
                )
    elif fault in _OF_A_HOST:
        for host in world.hosts:
            for new in _OF_A_HOST[fault](world.volumes[0], host) if not world.suffers(host, Outage.POWER) else ():
                yield f"{fault.name} on {NODES[host]}", _with_first(world, new)
    else:
        yield from ((fault.name, new) for new in _of_the_swarm(world, fault))


def endings(world: World) -> Successors:
    """Yields the states, with descriptions, in which one outage has ended or the delayed message has arrived."""
    for kind, host in sorted(world.outages):
        yield f"end of {kind.name} {host}", replace(world, outages=world.outages - {(kind, host)})
    if world.volumes[0].late is not None:
        host, message = world.volumes[0].late
        volume = replace(world.volumes[0], late=None)
        if not isinstance(message, Synchronous):
            yield "the late report arrives", _with_first(world, receive(volume, host, message))
        elif volume.agents[host].step is None and not world.suffers(host, Outage.POWER, Outage.DAEMON):
            yield "the late order arrives", _with_first(world, with_agent(volume, host, order=message))


def _with_first(world: World, volume: Volume) -> World:
    return replace(world, volumes=put(world.volumes, 0, after_writes(volume)))


def _with_each(world: World, change: Callable[[Volume], Volume]) -> World:
    return replace(world, volumes=tuple(after_writes(change(volume)) for volume in world.volumes))


def with_outage(world: World, kind: Outage, host: int) -> World:
    world = replace(world, outages=world.outages | {(kind, host)})
    if kind in (Outage.POWER, Outage.DAEMON):
        world = _with_each(world, lambda v: with_agent(v, host, order=None, step=None, has_failed=False))
    if kind is Outage.POWER:
        return _with_each(world, lambda v: replace(v, devices=drbd.down(v.devices, host)))
    if kind in (Outage.NETWORK, Outage.REPLICATION):
        return _with_each(world, lambda v: replace(v, devices=drbd.cut(v.devices, host)))
    first = world.volumes[0]
    if kind is Outage.DISK and first.devices[host].role is not Role.DOWN:
        return _with_first(world, replace(first, devices=drbd.detach(first.devices, host)))
    return world


def _reset(volume: Volume, host: int) -> Iterator[Volume]:
    if volume.devices[host].peer > host:
        yield replace(volume, devices=drbd.cut(volume.devices, host))


def _plain_disconnect(volume: Volume, host: int) -> Iterator[Volume]:
    me = volume.devices[host]
    if (
        me.peer != NO_PEER
        and volume.devices[me.peer].role is Role.PRIMARY
        and me.disk is me.peer_disk is DrbdDisk.UP_TO_DATE
    ):
        yield replace(volume, devices=drbd.outdate_by_hand(volume.devices, host))


def _late_message(volume: Volume, host: int) -> Iterator[Volume]:
    agent = volume.agents[host]
    if volume.late is None and agent.order is not None and agent.step is None:
        yield replace(volume, late=(host, report_of(volume, host)))
        yield replace(volume, late=(host, agent.order))


def _repeated_request(volume: Volume, host: int) -> Iterator[Volume]:
    for is_for_connect in (False, True):
        yield ask(volume, host, is_for_connect=is_for_connect)[0]


def _replace_data(volume: Volume, host: int) -> Iterator[Volume]:
    me, record = volume.devices[host], volume.record
    is_idle = volume.agents[host].step is None and me.handler is Handler.NONE and volume.replacing is None
    if record and record.roles.primary_id == NODES[host] and me.role is Role.PRIMARY and is_idle:
        devices = put(drbd.cut(volume.devices, host), host, Device(has_all=True))
        yield replace(with_agent(volume, host, metadata_generation=0), devices=devices, replacing=host)


_OF_A_HOST = {
    Event.RESET: _reset,
    Event.PLAIN_DISCONNECT: _plain_disconnect,
    Event.LATE_MESSAGE: _late_message,
    Event.REPEATED_REQUEST: _repeated_request,
    Event.REPLACE_DATA: _replace_data,
}


def _of_the_swarm(world: World, event: Event) -> Iterator[World]:
    records = [volume.record for volume in world.volumes if volume.record]
    match event:
        case Event.NEW_LEADER:
            yield _with_each(world, lambda v: replace(v, reports=(None,) * len(v.reports)))
        case Event.SWARM_BACKUP:
            yield _with_each(world, lambda v: replace(v, backup=v.record))
        case Event.SWARM_RESTORE if world.volumes[0].replacing is None:
            yield _with_each(world, _restored)
        case Event.SETTING:
            yield replace(world, is_wanted=not world.is_wanted)
        case Event.OTHER_STANDBY if records:
            named = (records[0].roles.primary_id, records[0].roles.standby_id)
            yield from (replace(world, wanted_standby_id=NODES[h]) for h in world.hosts if NODES[h] not in named)
        case Event.MOVE | Event.FAILOVER if records and all(each.is_current for each in records):
            yield _requested(world, Intent.DEMOTE if event is Event.MOVE else Intent.PROMOTE)
        case Event.OVERRULE if records and decisions.doubt(member_of(world, world.volumes[0])):
            yield from _overruled(world, records[0])


def _requested(world: World, intent: Intent) -> World:
    return _with_each(world, lambda v: with_record(v, v.record and decisions.requested(v.record, intent)))


def _overruled(world: World, record: Synchronous) -> Iterator[World]:
    if record.roles.stage is Stage.OFF or not record.roles.standby_id:
        return
    primary, standby = NODES.index(record.roles.primary_id), NODES.index(record.roles.standby_id)
    # After a restore, the command is refused until a host is down. By then the other has reported.
    left = {primary, standby} - world.marked_down
    if record.is_restored and (len(left) > 1 or any(world.volumes[0].reports[host] is None for host in left)):
        return
    if not record.is_restored or primary in world.marked_down:
        yield _requested(world, Intent.FORCE)
    if primary not in world.marked_down and standby in world.marked_down:
        yield _with_each(world, lambda v: accepted(with_record(v, decisions.kept(v.record)), primary))


def _restored(volume: Volume) -> Volume:
    """Returns the volume after the swarm was restored from its backup. The record's counter has gone back, so
    unless it then skips far ahead, the agents' orders may have the same counter.
    """
    record = volume.backup and decisions.restored(volume.backup)
    counter = COUNTER if record and record.counter < COUNTER + 1000 else 0
    volume = with_record(replace(volume, record=None, late=None, reports=(None,) * len(volume.reports)), record)
    agents = tuple(
        replace(each, order=each.order and replace(each.order, counter=counter)) for each in volume.agents
    )
    return replace(volume, agents=agents)
