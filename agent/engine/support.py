"""Finds out which container options, such as a swap limit, an engine would refuse or leave out on this host,
before a task asks for them.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from pyswarm.common.nodes.engine_description import reported_as_lacking

CGROUPS = Path("/sys/fs/cgroup")


def lacking_options(info: Mapping[str, Any], cgroups: Path = CGROUPS) -> list[str]:
    """Returns the names of the service options that this host's engine or kernel is known not to support, sorted.
    ``info`` is the engine's ``GET /info``; a field that is missing from it rules out no option. On cgroup v1, the
    directory ``cgroups`` is also checked for ``blkio-weight``. Options that need a newer version of the engine's
    API are not covered.
    """
    lacking = set(reported_as_lacking(info))
    # On cgroup v1 the engine looks for this file, and does not warn of its absence.
    blkio = cgroups / "blkio"
    if info.get("CgroupVersion") == "1" and blkio.is_dir() and not (blkio / "blkio.weight").exists():
        lacking.add("blkio-weight")
    return sorted(lacking)


def cpuset_cpus(cgroups: Path = CGROUPS) -> str:
    """Returns the list of CPUs that a cpuset may name, such as ``0-3``, from the cgroup files that the engine
    reads. The result is empty if the files cannot be read.

    The engine's ``NCPU`` cannot be used, because it leaves out isolated CPUs, which cpusets are made for.
    """
    for name in ("cpuset.cpus.effective", "cpuset/cpuset.cpus"):
        with suppress(OSError):
            return (cgroups / name).read_text().strip()
    return ""
