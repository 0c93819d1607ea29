"""Reads the output of ``drbdsetup events2``. Pure."""

from typing import NamedTuple

from pyswarm.common.types.synchronous import DrbdConnection, DrbdDisk, Role

_CONNECTIONS = {"StandAlone": DrbdConnection.STANDALONE, "Connected": DrbdConnection.CONNECTED}
_DISKS = {
    "Diskless": DrbdDisk.DISKLESS,
    "Inconsistent": DrbdDisk.INCONSISTENT,
    "Outdated": DrbdDisk.OUTDATED,
    "Consistent": DrbdDisk.CONSISTENT,
    "UpToDate": DrbdDisk.UP_TO_DATE,
}
_KIB = 1024


class Resource(NamedTuple):
    """The state of a DRBD resource in the kernel. The defaults describe a resource that is not configured."""

    role: Role = Role.DOWN
    is_suspended: bool = False
    connection: DrbdConnection = DrbdConnection.STANDALONE
    #: None until the resource has a device.
    minor: int | None = None
    disk: DrbdDisk = DrbdDisk.UNKNOWN
    peer_disk: DrbdDisk = DrbdDisk.UNKNOWN
    size_bytes: int = 0
    out_of_sync_bytes: int = 0


def resource_in(text: str, name: str) -> Resource:
    """Returns the state of the named resource, parsed from the output of ``drbdsetup events2 --now --statistics``.
    Raises ValueError if the output is incomplete.
    """
    lines = text.splitlines()
    if "exists -" not in lines:
        raise ValueError("its last line is missing")
    objects = {line.split()[1]: _fields(line) for line in lines if resource_name(line) == name}
    if not objects:
        return Resource()
    device, peer = objects.get("device", {}), objects.get("peer-device", {})
    try:
        return Resource(
            role=Role(objects["resource"]["role"].lower()),
            is_suspended=objects["resource"]["suspended"] != "no",
            connection=_CONNECTIONS.get(objects["connection"]["connection"], DrbdConnection.CONNECTING),
            minor=int(device["minor"]) if device else None,
            disk=_DISKS.get(device.get("disk", "Diskless"), DrbdDisk.UNKNOWN),
            peer_disk=_DISKS.get(peer.get("peer-disk", ""), DrbdDisk.UNKNOWN),
            size_bytes=int(device.get("size", 0)) * _KIB,
            out_of_sync_bytes=int(peer.get("out-of-sync", 0)) * _KIB,
        )
    except KeyError as exc:
        raise ValueError(f"{exc} is missing") from exc


def resource_name(line: str) -> str:
    """Returns the name of the resource that a line of ``drbdsetup events2`` is about. The name is empty for the
    line that ends the initial state, and for the notice of lost events.
    """
    return _fields(line).get("name", "")


def _fields(line: str) -> dict[str, str]:
    return {key: value for key, _, value in (word.partition(":") for word in line.split()[2:])}
