"""Finds out which container options, such as a swap limit, an engine would refuse or leave out on this host,
before a task asks for them.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from pyswarm.common.nodes.engine_support import NOT_WITH_USERNS

CGROUPS = Path("/sys/fs/cgroup")

#: The options that need a field of ``GET /info`` to be true.
_BY_FIELD = {
    "CpuCfsQuota": ("limit-cpu",),
    "CPUShares": ("cpu-shares",),
    "CPUSet": ("cpuset-cpus",),
    "MemoryLimit": ("limit-memory", "memory-reservation", "memory-swappiness"),
    "SwapLimit": ("memory-swap",),
}
#: The options whose lack ``GET /info`` shows only by a warning. The warnings differ between cgroup v2 and v1.
_BY_WARNING = {
    "blkio-weight": ("No io.weight support",),
    "device-read-bps": ("No io.max (rbps) support", "No blkio throttle.read_bps_device support"),
    "device-read-iops": ("No io.max (riops) support", "No blkio throttle.read_iops_device support"),
    "device-write-bps": ("No io.max (wbps) support", "No blkio throttle.write_bps_device support"),
    "device-write-iops": ("No io.max (wiops) support", "No blkio throttle.write_iops_device support"),
}


def lacking_options(info: Mapping[str, Any], cgroups: Path = CGROUPS) -> list[str]:
    """Returns the names of the service options that this host's engine or kernel is known not to support, sorted.
    ``info`` is the engine's ``GET /info``; a field that is missing from it rules out no option. On cgroup v1, the
    directory ``cgroups`` is also checked for ``blkio-weight``. Options that need a newer version of the engine's
    API are not covered.
    """
    return sorted(set(_lacking(info, cgroups)))


def _lacking(info: Mapping[str, Any], cgroups: Path) -> Iterator[str]:
    for field, options in _BY_FIELD.items():
        if info.get(field) is False:
            yield from options
    warnings = {text.removeprefix("WARNING: ") for text in info.get("Warnings") or ()}
    yield from (option for option, texts in _BY_WARNING.items() if not warnings.isdisjoint(texts))
    if info.get("CgroupVersion") == "2":
        yield "memory-swappiness"
    # On cgroup v1 the engine looks for this file, and does not warn of its absence.
    blkio = cgroups / "blkio"
    if info.get("CgroupVersion") == "1" and blkio.is_dir() and not (blkio / "blkio.weight").exists():
        yield "blkio-weight"
    if "SecurityOptions" in info:
        security = {text.partition(",")[0] for text in info["SecurityOptions"] or ()}
        if "name=seccomp" not in security:
            yield "seccomp=custom"
        if "name=selinux" not in security:
            yield "selinux"
        if "name=userns" in security:
            yield from NOT_WITH_USERNS


def cpuset_cpus(cgroups: Path = CGROUPS) -> str:
    """Returns the list of CPUs that a cpuset may name, such as ``0-3``, from the cgroup files that the engine
    reads. The result is empty if the files cannot be read.

    The engine's ``NCPU`` cannot be used, because it leaves out isolated CPUs, which cpusets are made for.
    """
    for name in ("cpuset.cpus.effective", "cpuset/cpuset.cpus"):
        with suppress(OSError):
            return (cgroups / name).read_text().strip()
    return ""
