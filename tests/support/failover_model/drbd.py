"""DRBD 8.4 with protocol C and ``fencing resource-and-stonith``, for one resource on several hosts.

The names in the docstrings are those of the functions in Linux's ``drivers/block/drbd`` that are modelled.
"""

import enum
from typing import Any

import msgspec
from msgspec.structs import replace

from pyswarm.common.types.synchronous import DrbdConnection, DrbdDisk, Role

BEHIND = (DrbdDisk.INCONSISTENT, DrbdDisk.OUTDATED)
WITHOUT_DISK = (DrbdDisk.UNKNOWN, DrbdDisk.DISKLESS)
NO_PEER = -1


class Handler(enum.IntEnum):
    """The state of DRBD's fence-peer handler on a host."""

    NONE = 0
    ASKING = 1
    #: It has its answer, and will exit with 4.
    GRANTED = 2


class Device(msgspec.Struct, frozen=True, cache_hash=True, gc=False):
    """The modelled DRBD state of one host, on its disk and in its kernel."""

    #: What the protocol must never rely on: whether the image has every acknowledged write.
    has_all: bool = False
    #: In the metadata: the UUIDs, oldest first, and the flags.
    uuids: tuple[int, ...] = ()
    saved_disk: DrbdDisk = DrbdDisk.INCONSISTENT
    saved_peer_outdated: bool = False
    saved_primary: bool = False

    role: Role = Role.DOWN
    connection: DrbdConnection = DrbdConnection.STANDALONE
    disk: DrbdDisk = DrbdDisk.UNKNOWN
    peer_disk: DrbdDisk = DrbdDisk.UNKNOWN
    is_suspended: bool = False
    is_mounted: bool = False
    handler: Handler = Handler.NONE
    secret: str = ""
    discards: bool = False
    #: The host that it dials. It accepts any other.
    address: int = NO_PEER
    #: The other end of a working connection. Each end notices its loss at its own time.
    peer: int = NO_PEER
    #: The UUIDs of the data that a primary without a disk has shown to its users.
    exposed: tuple[int, ...] = ()


Devices = tuple[Device, ...]


def changed(devices: Devices, host: int, **fields: Any) -> Devices:
    """Returns the devices with these fields of one host changed, and with the metadata flags that
    ``__drbd_set_state`` saves.
    """
    new = replace(devices[host], **fields)
    if new.disk not in WITHOUT_DISK:
        new = replace(
            new,
            saved_disk=new.disk if new.disk in BEHIND else DrbdDisk.CONSISTENT,
            saved_peer_outdated=new.peer_disk in BEHIND,
            saved_primary=new.role is Role.PRIMARY
            or (new.saved_primary and devices[host].role is not Role.PRIMARY),
        )
    return (*devices[:host], new, *devices[host + 1 :])


def cut(devices: Devices, host: int) -> Devices:
    """Returns the devices with the host's connection broken, which neither end has noticed yet."""
    peer = devices[host].peer
    return devices if peer == NO_PEER else changed(changed(devices, host, peer=NO_PEER), peer, peer=NO_PEER)


def down(devices: Devices, host: int) -> Devices:
    """Returns the devices with the host reduced to what is on its disk, as after a power cut."""
    old = devices[host]
    new = Device(old.has_all, old.uuids, old.saved_disk, old.saved_peer_outdated, old.saved_primary)
    devices = cut(devices, host)
    return (*devices[:host], new, *devices[host + 1 :])


def attach(devices: Devices, host: int) -> Devices:
    """Returns the devices after the host has attached its disk as a secondary, with the states from its metadata
    (``drbd_adm_attach``).
    """
    me = devices[host]
    disk = (
        DrbdDisk.UP_TO_DATE if me.saved_disk is DrbdDisk.CONSISTENT and me.saved_peer_outdated else me.saved_disk
    )
    peer_disk = DrbdDisk.OUTDATED if me.saved_peer_outdated else DrbdDisk.UNKNOWN
    return changed(devices, host, role=Role.SECONDARY, disk=disk, peer_disk=peer_disk)


def detach(devices: Devices, host: int) -> Devices:
    """Returns the devices after the host's disk has failed or was detached. Neither side calls the handler, and
    the metadata has no trace of it.
    """
    me = devices[host]
    devices = changed(devices, host, disk=DrbdDisk.DISKLESS, exposed=me.uuids if me.role is Role.PRIMARY else ())
    return devices if me.peer == NO_PEER else changed(devices, me.peer, peer_disk=DrbdDisk.DISKLESS)


def disconnect(devices: Devices, host: int, to: DrbdConnection) -> Devices:
    """Returns the devices after the host's connection has ended in the state ``to`` (``conn_disconnect`` and
    ``sanitize_state``). A connected primary with an up-to-date disk freezes and calls the fence-peer handler,
    unless it knows that the peer is behind.
    """
    me = devices[host]
    devices = changed(cut(devices, host), host, connection=to)
    if to is DrbdConnection.STANDALONE:
        devices = changed(devices, host, secret="", discards=False, address=NO_PEER)
    if me.connection is not DrbdConnection.CONNECTED or me.peer_disk in BEHIND:
        return devices
    if me.role is Role.PRIMARY and me.disk is DrbdDisk.UP_TO_DATE:
        return changed(devices, host, peer_disk=DrbdDisk.UNKNOWN, is_suspended=True, handler=Handler.ASKING)
    return changed(devices, host, peer_disk=DrbdDisk.UNKNOWN)


def outdate_by_hand(devices: Devices, host: int) -> Devices:
    """Returns the devices after a plain ``drbdadm disconnect`` on a secondary, which outdates its disk and calls
    no handler.
    """
    peer = devices[host].peer
    devices = changed(changed(devices, host, disk=DrbdDisk.OUTDATED), peer, peer_disk=DrbdDisk.OUTDATED)
    return disconnect(disconnect(devices, host, DrbdConnection.STANDALONE), peer, DrbdConnection.CONNECTING)


def handler_exits(devices: Devices, host: int) -> Devices:
    """Returns the devices after the host's fence-peer handler has exited with 4 (``conn_try_outdate_peer``): the
    peer counts as outdated, and I/O resumes. A promotion that called the handler completes.
    """
    devices = changed(devices, host, handler=Handler.NONE, peer_disk=DrbdDisk.OUTDATED, is_suspended=False)
    has_disk = devices[host].disk in (DrbdDisk.CONSISTENT, DrbdDisk.UP_TO_DATE)
    return changed(devices, host, role=Role.PRIMARY, disk=DrbdDisk.UP_TO_DATE) if has_disk else devices


def promote(devices: Devices, host: int, *, force: bool) -> Devices:
    """Returns the devices after an attempt to make the host primary (``drbd_set_role``), which may first call the
    fence-peer handler. They are unchanged if the promotion is refused.
    """
    me = devices[host]
    if me.disk in WITHOUT_DISK or (me.peer != NO_PEER and devices[me.peer].role is Role.PRIMARY):
        return devices
    if me.connection is DrbdConnection.CONNECTED:
        return changed(devices, host, role=Role.PRIMARY) if me.peer != NO_PEER else devices
    if force:
        return changed(devices, host, role=Role.PRIMARY, disk=DrbdDisk.UP_TO_DATE, peer_disk=DrbdDisk.OUTDATED)
    if me.disk is DrbdDisk.UP_TO_DATE and me.peer_disk in BEHIND:
        return changed(devices, host, role=Role.PRIMARY)
    return devices if me.disk in BEHIND else changed(devices, host, handler=Handler.ASKING)


def handshake(devices: Devices, one: int, other: int) -> Devices:
    """Returns the devices after two connecting hosts have met (``drbd_sync_handshake``). They become connected, or
    both StandAlone if they disagree.
    """
    a, b = devices[one], devices[other]
    refused = disconnect(disconnect(devices, one, DrbdConnection.STANDALONE), other, DrbdConnection.STANDALONE)
    if a.secret != b.secret or a.role is b.role is Role.PRIMARY:
        return refused
    source = NO_PEER
    if DrbdDisk.DISKLESS in (a.disk, b.disk):
        for me, peer in ((a, b), (b, a)):
            if me.role is Role.PRIMARY and me.disk is DrbdDisk.DISKLESS and me.exposed != peer.uuids:
                return refused
    elif (found := _source(a, b)) is None:
        return refused
    elif found:
        source, target = (one, other) if found > 0 else (other, one)
        if devices[target].role is Role.PRIMARY or devices[source].disk is DrbdDisk.INCONSISTENT:
            return refused
        devices = changed(devices, target, disk=DrbdDisk.INCONSISTENT, has_all=False)
    for host, peer_host in ((one, other), (other, one)):
        # "D_CONSISTENT and D_OUTDATED vanish when we get connected", even to a peer without a disk.
        disk, peer_disk = (_vanished(devices[each].disk) for each in (host, peer_host))
        # A handler that is still running is ignored, as ``connect_cnt`` has changed.
        devices = changed(
            devices,
            host,
            connection=DrbdConnection.CONNECTED,
            peer=peer_host,
            disk=disk,
            peer_disk=peer_disk,
            is_suspended=False,
            handler=Handler.NONE,
            discards=False,
        )
    return devices


def _vanished(disk: DrbdDisk) -> DrbdDisk:
    return DrbdDisk.UP_TO_DATE if disk in (DrbdDisk.CONSISTENT, DrbdDisk.OUTDATED) else disk


def _source(a: Device, b: Device) -> int | None:
    """Returns the direction of the resynchronization (``drbd_uuid_compare``): 1 if ``a`` sends, -1 if ``b`` does,
    0 if they are equal, None for a conflict.
    """
    if a.uuids and b.uuids and a.uuids[0] != b.uuids[0]:
        return None
    if (a.disk is DrbdDisk.INCONSISTENT) != (b.disk is DrbdDisk.INCONSISTENT):
        return -1 if a.disk is DrbdDisk.INCONSISTENT else 1
    if a.uuids == b.uuids:
        return _has_crashed(a) - _has_crashed(b)
    if a.uuids[: len(b.uuids)] == b.uuids:
        return 1
    if b.uuids[: len(a.uuids)] == a.uuids:
        return -1
    return (b.discards - a.discards) or None


def _has_crashed(device: Device) -> bool:
    return device.saved_primary and device.role is not Role.PRIMARY


def resynchronize(devices: Devices, host: int) -> Devices | None:
    """Returns the devices after the host has learnt that a resynchronization to or from it has ended, or None if
    there is nothing to learn. The target learns of the end first.
    """
    me = devices[host]
    if me.peer == NO_PEER:
        return None
    peer = devices[me.peer]
    if me.disk is DrbdDisk.INCONSISTENT and peer.disk is DrbdDisk.UP_TO_DATE:
        # Only the first UUID is kept, so that equal situations are equal states.
        uuids = peer.uuids[:1]
        devices = tuple(replace(each, uuids=(-1,)) if each.uuids else each for each in devices)
        devices = changed(devices, me.peer, uuids=uuids, saved_primary=False)
        return changed(
            devices, host, disk=DrbdDisk.UP_TO_DATE, uuids=uuids, has_all=peer.has_all, saved_primary=False
        )
    if me.peer_disk is DrbdDisk.INCONSISTENT and peer.disk is DrbdDisk.UP_TO_DATE:
        return changed(devices, host, peer_disk=DrbdDisk.UP_TO_DATE)
    return None


def written_disks(devices: Devices, host: int) -> tuple[int, ...]:
    """Returns the hosts whose up-to-date disks get a write that ``host`` acknowledges now. Empty if it
    acknowledges no writes.
    """
    me = devices[host]
    if me.role is Role.DOWN:
        return (host,) if me.is_mounted else ()
    waits_for_peer = (
        me.connection is DrbdConnection.CONNECTED and me.peer == NO_PEER and me.peer_disk is not DrbdDisk.DISKLESS
    )
    if me.role is not Role.PRIMARY or me.is_suspended or waits_for_peer:
        return ()
    return tuple(each for each in (host, me.peer) if each != NO_PEER and devices[each].disk is DrbdDisk.UP_TO_DATE)


def with_new_uuid(devices: Devices, host: int, first: int) -> Devices:
    """Returns the devices after the only disk that a primary writes to has got a new current UUID, if it needs one
    (``drbd_uuid_new_current``). ``first`` is the UUID for new metadata.
    """
    me = devices[host]
    others = (each.uuids for index, each in enumerate(devices) if index != host)
    if not me.uuids or any(uuids[: len(me.uuids)] == me.uuids for uuids in others):
        devices = changed(devices, host, uuids=(*me.uuids, host) if me.uuids else (first,))
    if me.peer != NO_PEER and devices[me.peer].role is Role.PRIMARY:
        return changed(devices, me.peer, exposed=devices[host].uuids)
    return devices
