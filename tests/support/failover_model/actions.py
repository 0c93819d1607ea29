"""What kernels, agents and the leader do by themselves. Each action yields its description and the next state."""

from collections.abc import Iterator
from functools import cache

from msgspec.structs import replace

from pyswarm.agent.volumes.drbd.decisions import DrbdStep, may_start_task, next_step, shared_secret
from pyswarm.common.types.synchronous import (
    DrbdConnection,
    DrbdDisk,
    FenceRequest,
    FenceVerdict,
    Intent,
    Role,
    Stage,
    SyncReport,
)
from pyswarm.manager.volume_data.roles import decisions
from support.failover_model import drbd
from support.failover_model.drbd import NO_PEER, Device, Handler
from support.failover_model.world import (
    NODES,
    Outage,
    Violation,
    Volume,
    World,
    accepted,
    after_writes,
    copy_of,
    member_of,
    order_of,
    put,
    report_of,
    with_agent,
    with_record,
)

Outages = frozenset[tuple[Outage, int]]
_UNREACHABLE = frozenset({Outage.POWER, Outage.DAEMON, Outage.NETWORK})
_CONNECTS = (DrbdStep.CONNECT, DrbdStep.CONNECT_AS_STANDBY)
_PROMOTIONS = (DrbdStep.PROMOTE, DrbdStep.FORCE_PROMOTE)
#: Other events may come between the choice of these steps and their effect.
_IN_TWO_PARTS = (*_CONNECTS, *_PROMOTIONS, DrbdStep.DISCONNECT)


def actions(world: World) -> Iterator[tuple[str, World]]:
    """Yields every action that the leader, an agent or a kernel can take next, as its description and the
    resulting state.
    """
    if not any(kind in (Outage.QUORUM, Outage.SLOW_LEADER) for kind, _ in world.outages):
        yield from _leader(world)
    for index, volume in enumerate(world.volumes):
        # Only the first volume is on a disk that fails.
        outages = frozenset(each for each in world.outages if not (index and each[0] is Outage.DISK))
        for text, new in _of_volume(volume, outages):
            yield f"{text} (volume {index})", replace(world, volumes=put(world.volumes, index, after_writes(new)))


def _leader(world: World) -> Iterator[tuple[str, World]]:
    for host in world.hosts:
        is_silent = world.suffers(host, *_UNREACHABLE, Outage.TO_MANAGERS)
        if is_silent != (host in world.marked_down):
            text = f"{NODES[host]} is marked as {'down' if is_silent else 'ready'}"
            yield text, replace(world, marked_down=world.marked_down ^ {host})
    for index, volume in enumerate(world.volumes):
        record = volume.record
        if world.is_wanted and (record is None or (record.roles.stage is Stage.OFF and not record.is_restored)):
            new = decisions.adopted(record, record.roles.primary_id if record else NODES[0], index)
            yield "adoption", replace(world, volumes=put(world.volumes, index, with_record(volume, new)))
        if volume.replacing is not None and record is not None:
            new_volume = replace(volume, replacing=None)
            if record.roles.primary_id == NODES[volume.replacing]:
                new_volume = accepted(with_record(new_volume, decisions.replaced(record)), volume.replacing)
            yield "the restore ends", replace(world, volumes=put(world.volumes, index, after_writes(new_volume)))
    if all(volume.record for volume in world.volumes):
        records = decisions.advance([member_of(world, volume) for volume in world.volumes])
        if records != [volume.record for volume in world.volumes]:
            # A restored swarm may hear of a failover for only some volumes.
            was_restored = any(
                each.is_restored or each.roles.generation > decisions.RESTORE_GAP for each in records
            )
            if len({each.roles.primary_id for each in records}) > 1 and not was_restored:
                raise Violation("a part of the group has failed over")
            volumes = tuple(map(_decided, world.volumes, records))
            yield f"the leader decides {records}", replace(world, volumes=volumes)


def _decided(volume: Volume, record: decisions.Synchronous) -> Volume:
    assert volume.record is not None
    old, new = (NODES.index(each.roles.primary_id) for each in (volume.record, record))
    if old != new and volume.record.intent is Intent.FORCE:
        volume = accepted(with_agent(volume, old, is_overruled=True), new)
    elif old != new and not volume.devices[new].has_all:
        raise Violation("a failover to a copy that lacks an acknowledged write")
    return with_record(volume, record)


@cache
def _of_volume(volume: Volume, outages: Outages) -> list[tuple[str, Volume]]:
    has_quorum = all(kind is not Outage.QUORUM for kind, _ in outages)
    kernels, messages, agents = [], [], []
    for host in range(len(volume.devices)):
        kinds = {kind for kind, each in outages if each == host}
        if Outage.POWER in kinds:
            continue
        sends = has_quorum and not kinds & {*_UNREACHABLE, Outage.TO_MANAGERS}
        receives = has_quorum and not kinds & {*_UNREACHABLE, Outage.FROM_MANAGERS}
        name = NODES[host]
        if Outage.SLOW_KERNEL not in kinds:
            kernels += [
                (f"{name}: {text}", new) for text, new in _kernel(volume, host, outages, sends and receives)
            ]
        if not kinds & {Outage.DAEMON, Outage.SLOW_AGENT}:
            messages += [(f"{name}: {text}", new) for text, new in _messages(volume, host, sends, receives)]
            steps = _agent(volume, host, sends and receives, Outage.DISK in kinds)
            agents += [(f"{name}: {text}", new) for text, new in steps]
    return [(text, new) for text, new in (*messages, *kernels, *agents) if new != volume]


def ask(volume: Volume, host: int, *, is_for_connect: bool) -> tuple[Volume, FenceVerdict]:
    """Lets the leader decide a host's fence request. Returns the volume with the updated record, and the
    verdict.
    """
    request = FenceRequest(is_for_connect=is_for_connect, generation=volume.agents[host].roles.generation)
    record, verdict = decisions.fence(volume.record, NODES[host], request)
    return with_record(volume, record), verdict


def receive(volume: Volume, host: int, report: SyncReport) -> Volume:
    """Returns the volume's state after the leader has received a host's report."""
    volume = replace(volume, reports=put(volume.reports, host, report))
    return with_record(volume, decisions.rediscovered(volume.record, report))


def _kernel(volume: Volume, host: int, outages: Outages, can_ask: bool) -> Iterator[tuple[str, Volume]]:
    devices, me = volume.devices, volume.devices[host]
    if me.connection is DrbdConnection.CONNECTED and me.peer == NO_PEER:
        yield (
            "DRBD loses its peer",
            replace(volume, devices=drbd.disconnect(devices, host, DrbdConnection.CONNECTING)),
        )
    if me.handler is Handler.GRANTED:
        yield "the handler exits with 4", replace(volume, devices=drbd.handler_exits(devices, host))
    if me.handler is Handler.ASKING and can_ask:
        new, verdict = ask(volume, host, is_for_connect=False)
        # During a promotion the handler gives up, so that the agent can report.
        if verdict is not FenceVerdict.RETRY or me.role is not Role.PRIMARY:
            handler = Handler.GRANTED if verdict is FenceVerdict.GRANTED else Handler.NONE
            yield f"the handler gets {verdict}", replace(new, devices=drbd.changed(devices, host, handler=handler))
    if me.connection is DrbdConnection.CONNECTING and devices[me.address].connection is DrbdConnection.CONNECTING:
        blocking = (Outage.NETWORK, Outage.REPLICATION)
        if not any(kind in blocking and each in (host, me.address) for kind, each in outages):
            yield "handshake", replace(volume, devices=drbd.handshake(devices, host, me.address))
    if (new_devices := drbd.resynchronize(devices, host)) is not None:
        yield "the resynchronization ends", replace(volume, devices=new_devices)


def _messages(volume: Volume, host: int, sends: bool, receives: bool) -> Iterator[tuple[str, Volume]]:
    agent, record = volume.agents[host], volume.record
    if agent.step is not None or _is_promoting(volume.devices[host]):
        return
    is_named = record is not None and NODES[host] in (record.roles.primary_id, record.roles.standby_id)
    if receives and record is not None and (is_named or volume.reports[host] is not None):
        yield "order", with_agent(volume, host, order=record)
    if sends and (agent.order is not None or agent.roles.generation):
        yield "report", receive(volume, host, report_of(volume, host))


def _is_promoting(device: Device) -> bool:
    return device.handler is not Handler.NONE and device.role is not Role.PRIMARY


def _agent(volume: Volume, host: int, can_ask: bool, has_bad_disk: bool) -> Iterator[tuple[str, Volume]]:
    agent, device = volume.agents[host], volume.devices[host]
    if _is_promoting(device):
        return
    if agent.step is not None:
        yield f"{agent.step} takes effect", _carry_out(with_agent(volume, host, step=None), host, agent.step)
        return
    copy, order = copy_of(agent, device), order_of(agent)
    is_placed = (volume.record.roles.primary_id if volume.record else NODES[0]) == NODES[host]
    if is_placed and agent.has_image and not device.is_mounted and may_start_task(NODES[host], order, copy):
        yield (
            "a task mounts the image",
            replace(volume, devices=drbd.changed(volume.devices, host, is_mounted=True)),
        )
    step = DrbdStep.WAIT if order is None else next_step(NODES[host], order, copy)
    if step in _CONNECTS:
        if can_ask:
            new, verdict = ask(volume, host, is_for_connect=True)
            yield (
                f"may it connect? {verdict}",
                with_agent(new, host, step=step if verdict is FenceVerdict.GRANTED else None),
            )
    elif step in _IN_TWO_PARTS:
        yield f"chooses {step}", with_agent(volume, host, step=step)
    elif has_bad_disk and step in (DrbdStep.UP, DrbdStep.CREATE_METADATA):
        yield f"{step} fails", with_agent(volume, host, has_failed=True)
    else:
        yield str(step), _carry_out(with_agent(volume, host, has_failed=False), host, step)


def _carry_out(volume: Volume, host: int, step: DrbdStep) -> Volume:
    agent, devices = volume.agents[host], volume.devices
    blank = put(devices, host, Device(has_all=devices[host].has_all))
    match step:
        case DrbdStep.SAVE_ROLES:
            assert agent.order is not None
            return with_agent(volume, host, roles=agent.order.roles)
        case DrbdStep.CREATE_METADATA:
            volume = with_agent(volume, host, has_image=True, metadata_generation=agent.roles.generation)
            return replace(volume, devices=blank)
        case DrbdStep.REMOVE_METADATA:
            return replace(with_agent(volume, host, metadata_generation=0), devices=blank)
        case DrbdStep.REMOVE_COPY | DrbdStep.SET_ASIDE:
            volume = with_agent(volume, host, has_image=False, metadata_generation=0)
            return replace(volume, devices=put(devices, host, Device()))
        case DrbdStep.CONNECT | DrbdStep.CONNECT_AS_STANDBY:
            is_standby = step is DrbdStep.CONNECT_AS_STANDBY
            devices = drbd.changed(
                devices,
                host,
                connection=DrbdConnection.CONNECTING,
                address=NODES.index(agent.roles.primary_id if is_standby else agent.roles.standby_id),
                secret=shared_secret("", agent.roles),
                discards=is_standby,
            )
            return replace(volume, devices=devices)
        case DrbdStep.PROMOTE | DrbdStep.FORCE_PROMOTE if agent.order and agent.order.counter:
            volume = with_agent(volume, host, is_overruled=False)
    return replace(volume, devices=_run(devices, host, step))


def _run(devices: drbd.Devices, host: int, step: DrbdStep) -> drbd.Devices:
    match step:
        case DrbdStep.UP:
            return drbd.attach(devices, host)
        case DrbdStep.DOWN:
            if devices[host].role is Role.PRIMARY and devices[host].disk is not DrbdDisk.DISKLESS:
                devices = drbd.changed(devices, host, role=Role.SECONDARY)
            return drbd.down(devices, host)
        case DrbdStep.DISCONNECT:
            return drbd.disconnect(devices, host, DrbdConnection.STANDALONE)
        case DrbdStep.PROMOTE | DrbdStep.FORCE_PROMOTE:
            return drbd.promote(devices, host, force=step is DrbdStep.FORCE_PROMOTE)
        case DrbdStep.DEMOTE:
            return drbd.changed(devices, host, role=Role.SECONDARY)
        case DrbdStep.MOUNT | DrbdStep.UNMOUNT | DrbdStep.EVICT:
            return drbd.changed(devices, host, is_mounted=step is DrbdStep.MOUNT)
        case DrbdStep.DETACH:
            return drbd.detach(devices, host)
        case DrbdStep.RESUME_IO:
            return drbd.changed(devices, host, is_suspended=False)
    assert step is DrbdStep.WAIT
    return devices
