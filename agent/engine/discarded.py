"""Finds options that an engine accepted and then left out, as its host's kernel lacks something. Pure.

The engine only warns of that, but a task must not run without what it asked for.
"""

from collections.abc import Mapping
from typing import Any

#: The keys of ``HostConfig`` that an engine may leave out, and what users call them. A memory limit's default swap
#: and the limit of processes are not among them, as Docker's own services run without them too.
_OPTIONS = {
    "BlkioWeight": "blkio-weight",
    "BlkioDeviceReadBps": "device-read-bps",
    "BlkioDeviceWriteBps": "device-write-bps",
    "BlkioDeviceReadIOps": "device-read-iops",
    "BlkioDeviceWriteIOps": "device-write-iops",
    "CpuShares": "cpu-shares",
    "CpusetCpus": "cpuset-cpus",
    "Memory": "limit-memory",
    "MemoryReservation": "memory-reservation",
    "MemorySwap": "memory-swap",
    "MemorySwappiness": "memory-swappiness",
}


def can_be_discarded(wanted: Mapping[str, Any]) -> bool:
    """Whether an engine may leave out something that is ``wanted``."""
    return not _OPTIONS.keys().isdisjoint(wanted)


def discarded(wanted: Mapping[str, Any], shown: Mapping[str, Any]) -> list[str]:
    """The options in ``wanted`` that a container, as the engine shows it, does not have."""
    return [option for key, option in _OPTIONS.items() if key in wanted and _differs(wanted[key], shown.get(key))]


def _differs(wanted: object, shown: object) -> bool:
    # Lists come back with the engine's own additions to each entry.
    return not shown if isinstance(wanted, list) else shown != wanted
