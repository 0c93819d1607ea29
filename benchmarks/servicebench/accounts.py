"""Sums up the processor time of a lab's processes by kind, from the kernel's own counts.

The time of a process that has ended is added to the one that waited for it. So each kind has a second line, for
the ended processes that it started: for shims these are runc and the engine's hooks in it, for dockerd iptables
and the like.
"""

import re
import time
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from lab import network, processes
from lab.names import lab_of

from pyswarm.overlay.types.proxy import RELAY_UID

TICKS_PER_S = 100.0
#: By the beginning of the process name that the kernel has, which is at most 15 characters long.
_BY_NAME = {
    "dockerd": "dockerd",
    "containerd-shim": "shims",
    "containerd": "containerd",
    "docker-proxy": "docker-proxy",
    "etcd": "etcd",
    "haproxy": "haproxy",
    "wireguard-go": "wireguard-go",
}
ENGINE_KINDS = ("dockerd", "shims", "containerd", "docker-proxy")
_BY_ARGUMENT = {
    "pyswarm.manager": "manager",
    "pyswarm.gateway": "gateway",
    "pyswarmd": "pyswarmd",
    "proxy/supervisor.py": "proxy's supervisor",
}
_STARTED = {"dockerd": "started by dockerd", "containerd": "started by containerd", "shims": "runc and its hooks"}


@dataclass(frozen=True)
class Spent:
    """Processor seconds of one process, and of the ended processes that it waited for."""

    kind: str
    own_s: float
    children_s: float


def _stat(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def kind_of(pid: int) -> str:
    """Returns the kind under which a process is counted, such as ``dockerd``, ``manager`` or ``containers``."""
    name = Path(f"/proc/{pid}/comm").read_text().strip()
    if Path(f"/proc/{pid}").stat().st_uid == RELAY_UID:
        return "IPv6 relays"  # They run the engine's docker-proxy, but their cost is ours.
    for beginning, kind in _BY_NAME.items():
        if name.startswith(beginning):
            return kind
    arguments = Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:4]
    for word, kind in _BY_ARGUMENT.items():
        if any(word in argument for argument in arguments):
            return kind
    return "holders" if name.startswith("python") else "containers"


class Accounts:
    """Measures the processor time of a lab's processes by kind, from its creation until ``read`` is called."""

    def __init__(self, prefix: str, host: str = "") -> None:
        """Measures the lab with this prefix, or only one of its hosts."""
        lab = lab_of(prefix)
        self._owned = re.compile(re.escape(f"{prefix}-{host}")) if host else lab.owned
        self._namespaces = [path for path in network.namespaces(lab) if self._owned.fullmatch(path.name)]
        self._before = self._now()
        self._machine_s = _machine_busy_s()
        self._client_s = time.process_time()
        self._began_s = time.monotonic()

    def _now(self) -> dict[tuple[int, str], Spent]:
        found = {}
        for pid in processes.lab_processes(self._owned, self._namespaces):
            try:
                fields = _stat(pid)
                own, children = int(fields[11]) + int(fields[12]), int(fields[13]) + int(fields[14])
                spent = Spent(kind_of(pid), own / TICKS_PER_S, children / TICKS_PER_S)
            except (OSError, ValueError, IndexError):
                continue
            found[pid, fields[19]] = spent
        return found

    def read(self) -> dict[str, float]:
        """Returns the seconds by kind, the largest first, and their sum.

        Then come this process, and everything on the machine including the kernel's own work.
        """
        used: defaultdict[str, float] = defaultdict(float)
        nothing = Spent("", 0.0, 0.0)
        for key, spent in self._now().items():
            before = self._before.get(key, nothing)
            used[spent.kind] += spent.own_s - before.own_s
            used[_STARTED.get(spent.kind, spent.kind)] += spent.children_s - before.children_s
        largest_first = sorted(used.items(), key=lambda item: -item[1])
        kinds = {kind: round(s, 2) for kind, s in largest_first if s >= 0.05}
        return {
            **kinds,
            "together": round(sum(used.values()), 2),
            "this benchmark": round(time.process_time() - self._client_s, 2),
            "machine": round(_machine_busy_s() - self._machine_s, 2),
        }

    def percent(self) -> dict[str, float]:
        """Returns what ``read`` does, as percentages of a core."""
        spent_s = self.read()
        elapsed_s = time.monotonic() - self._began_s
        return {kind: round(100 * seconds / elapsed_s, 2) for kind, seconds in spent_s.items()}


def of_control_plane(spent: dict[str, float]) -> float:
    """Returns the sum for pyswarm's daemons, managers, gateways and etcd, from amounts by kind of process."""
    return sum(spent.get(kind, 0.0) for kind in ("pyswarmd", "manager", "gateway", "etcd"))


def _machine_busy_s() -> float:
    """Returns user, nice, system, irq and softirq time of all processors."""
    fields = [int(field) for field in Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:]]
    return (sum(fields[:3]) + fields[5] + fields[6]) / TICKS_PER_S
