"""Finds container options that an engine accepted and then dropped, because its host's kernel does not support
them. Pure.

The engine only warns of a dropped option. ``common/nodes/engine_support.py`` says without which options a task may
still run.
"""

from collections.abc import Mapping
from typing import Any

#: The keys of ``HostConfig`` that an engine may drop, each with the option's name for users. A memory limit's
#: default swap and the limit of processes are not listed, because Docker's own services run without them too.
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
    """Returns whether the ``HostConfig`` in ``wanted`` has an option that an engine drops without an error if the
    kernel lacks support, such as a swap limit or a cpuset.
    """
    return not _OPTIONS.keys().isdisjoint(wanted)


def discarded(wanted: Mapping[str, Any], shown: Mapping[str, Any]) -> list[str]:
    """Returns the names of the resource options that the engine has dropped, such as ``limit-memory``: those of
    the requested ``HostConfig`` (``wanted``) that the container's actual ``HostConfig`` (``shown``) lacks or has
    with another value. A list counts as dropped only if it is missing or empty. Only the options in ``_OPTIONS``
    are compared.
    """
    return [option for key, option in _OPTIONS.items() if key in wanted and _differs(wanted[key], shown.get(key))]


def _differs(wanted: object, shown: object) -> bool:
    # Lists come back with the engine's own additions to each entry.
    return not shown if isinstance(wanted, list) else shown != wanted
