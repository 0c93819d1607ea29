"""Reads the kernel's counters of CPU and memory: a container's from its cgroup, and the host's from ``/proc``.

The engine's ``stats`` would take a request and about a second for each container.
"""

import errno
import os
import re
from pathlib import Path
from typing import NamedTuple

from pyswarm.common.system.cgroups import cgroups_of

#: How much of a file is read. In each of the files, the needed lines come within this size.
_READ_BYTES = 8192
_NUMBER = re.compile(rb"\b[0-9]{1,20}\b")


class Counters(NamedTuple):
    """The cumulative CPU time and the current memory usage of a container or of the host."""

    cpu_s: float
    memory_bytes: int


class Cgroup(NamedTuple):
    """The directories of a container's cgroup for the CPU and the memory controller. They differ only in cgroup
    v1.
    """

    cpu_dir: str
    memory_dir: str
    is_v2: bool


class KernelCounters:
    """Reads the CPU and memory usage of containers and of the host from the kernel. The methods block, and may
    raise OSError for a container that has ended, or for a file that lacks its numbers.
    """

    def __init__(self, root: Path = Path("/")) -> None:
        self._proc = root / "proc"
        self._cgroups = root / "sys/fs/cgroup"

    def find_cgroup(self, container_id: str, pid: int) -> Cgroup:
        """Returns the cgroup of a container, given the PID of its main process. Raises ProcessLookupError if the
        process is not in the container.
        """
        paths: dict[str, str] = {}
        for controllers, path in cgroups_of(self._proc / str(pid)):
            # An init system in the container moves itself further down, and the pid may be another process's.
            above, found, below = path.partition(container_id)
            if found:
                paths |= dict.fromkeys(controllers.split(","), above + found + below.partition("/")[0])
        if "cpuacct" in paths:
            path = paths["cpuacct"]
            return Cgroup(f"{self._cgroups}/cpuacct{path}", f"{self._cgroups}/memory{path}", is_v2=False)
        if "" in paths:
            return Cgroup(f"{self._cgroups}{paths['']}", f"{self._cgroups}{paths['']}", is_v2=True)
        raise ProcessLookupError(f"process {pid} is not in the container {container_id}")

    def of_cgroup(self, cgroup: Cgroup) -> Counters:
        """Returns the CPU time and the memory usage of a cgroup. As in ``docker stats``, the memory excludes the
        inactive file cache, which the kernel would drop first. The memory is 0 on a kernel without the memory
        controller.
        """
        if cgroup.is_v2:
            cpu_s = _field(_read(f"{cgroup.cpu_dir}/cpu.stat"), b"usage_usec") / 1e6
            usage_file, inactive = "memory.current", b"inactive_file"
        else:
            cpu_s = _numbers(f"{cgroup.cpu_dir}/cpuacct.usage", 1)[0] / 1e9
            usage_file, inactive = "memory.usage_in_bytes", b"total_inactive_file"
        try:
            (used_bytes,) = _numbers(f"{cgroup.memory_dir}/{usage_file}", 1)
            cached_bytes = _field(_read(f"{cgroup.memory_dir}/memory.stat"), inactive)
        except FileNotFoundError:
            # Some kernels, such as the Raspberry Pi's, boot without the memory controller.
            return Counters(cpu_s, 0)
        return Counters(cpu_s, max(used_bytes - cached_bytes, 0))

    def of_host(self) -> Counters:
        """Returns the busy CPU time of the whole host, and its used memory, which is the total minus the available
        memory.
        """
        user, nice, system, _idle, _iowait, irq, softirq = _numbers(f"{self._proc}/stat", 7)
        memory = _read(f"{self._proc}/meminfo")
        used_kib = _field(memory, b"MemTotal:") - _field(memory, b"MemAvailable:")
        busy_ticks = user + nice + system + irq + softirq
        return Counters(busy_ticks / os.sysconf("SC_CLK_TCK"), max(used_kib, 0) * 1024)

    def idle_s(self) -> float:
        """Returns the time that all of the host's processors together have been idle or have waited for a disk."""
        idle, iowait = _numbers(f"{self._proc}/stat", 5)[3:]
        return (idle + iowait) / os.sysconf("SC_CLK_TCK")

    def available_bytes(self) -> int:
        """Returns the memory that new programs can use without swapping."""
        return _field(_read(f"{self._proc}/meminfo"), b"MemAvailable:") * 1024


def _read(path: str) -> bytes:
    """Returns the first ``_READ_BYTES`` of a file. It makes three system calls, where ``open`` and ``read`` make
    seven.
    """
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, _READ_BYTES)
    finally:
        os.close(descriptor)


def _numbers(path: str, count: int) -> list[int]:
    """Returns the first ``count`` numbers in the first line of a file. Raises OSError if the line has fewer."""
    numbers = _NUMBER.findall(_read(path).partition(b"\n")[0])[:count]
    if len(numbers) < count:
        raise OSError(errno.EBADMSG, "the file lacks its numbers", path)
    return [int(number) for number in numbers]


def _field(text: bytes, name: bytes) -> int:
    """Returns the number in the line of ``text`` that begins with ``name``, or 0 if there is no such line."""
    _, _, rest = (b"\n" + text).partition(b"\n" + name + b" ")
    number = _NUMBER.match(rest.lstrip(b" "))
    return int(number[0]) if number else 0
