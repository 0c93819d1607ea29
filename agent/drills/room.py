"""Decides whether a host has the disk space and the memory for a drill. Pure."""

from collections.abc import Sequence

from pyswarm.agent.drills.failure import DrillFailed
from pyswarm.common.types.drill_order import DrillCause, DrillData, DrillService
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.floor import kept_free_by_trash_bytes
from pyswarm.common.volumes.settings import GIB, MIB

#: The memory that is left to the host.
RESERVE_BYTES = 128 * MIB
#: The least memory that a copy is expected to use.
_MIN_COPY_BYTES = 32 * MIB
#: A drill leaves this much of a disk free even if ``volume-min-free`` is lower, because a full host loses backups.
_MIN_FREE_BYTES = 256 * MIB


def restored_bytes(data: Sequence[DrillData]) -> int:
    """Returns the disk space that the restored backups take."""
    snapshots = [copied.backup.backup.snapshot for copied in data if copied.backup is not None]
    return sum(snapshot.disk_bytes or snapshot.size_bytes for snapshot in snapshots)


def kept_free_bytes(disk_bytes: int, floor_bytes: int, *, has_trash: bool) -> int:
    """Returns how much of a disk a drill leaves free. ``floor_bytes`` is what all other data leaves free.

    The trash deletes its entries well above the floor, so a drill stays above that mark too. The margin is for
    what a copy writes until it is stopped.
    """
    if has_trash:
        floor_bytes = kept_free_by_trash_bytes(disk_bytes, floor_bytes) + min(disk_bytes // 20, 5 * GIB)
    return max(floor_bytes, _MIN_FREE_BYTES)


def require_disk(needed_bytes: int, free_bytes: int, floor_bytes: int) -> None:
    """Raises DrillFailed if writing ``needed_bytes`` would leave a disk with less than ``floor_bytes``."""
    if needed_bytes > free_bytes - floor_bytes:
        needs = f"it needs {human_bytes(needed_bytes)}, and " if needed_bytes else ""
        raise DrillFailed(
            DrillCause.NO_ROOM,
            f"there is no disk space for the drill: {needs}{human_bytes(free_bytes)} is free, of which "
            f"{human_bytes(floor_bytes)} must stay free",
        )


def memory_limits(services: Sequence[DrillService], available_bytes: int) -> dict[str, int]:
    """Returns the memory limit of each copy, by the service's name. Raises DrillFailed if the host lacks the
    memory that the live tasks use.

    A program may need more to start than to run, so each copy may use all that the others are not expected to
    need, up to its service's own limit.
    """
    needs = {service.name: max(service.memory_bytes, _MIN_COPY_BYTES) for service in services}
    spare_bytes = available_bytes - RESERVE_BYTES - sum(needs.values())
    if spare_bytes < 0:
        raise DrillFailed(
            DrillCause.NO_ROOM,
            f"there is no memory for the drill: it needs {human_bytes(sum(needs.values()))}, and "
            f"{human_bytes(available_bytes)} is available, of which {human_bytes(RESERVE_BYTES)} must stay free",
        )
    limits = {}
    for service in services:
        most_bytes = needs[service.name] + spare_bytes
        limits[service.name] = min(service.task.spec.resources.limits.memory_bytes or most_bytes, most_bytes)
    return limits
