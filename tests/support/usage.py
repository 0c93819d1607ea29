"""The kernel's counters as files of a test, and metrics as Prometheus reads them."""

from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from pyswarm.agent.host.usage.kernel import KernelCounters
from pyswarm.agent.host.usage.sampler import SampledContainer, UsageSampler
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types.usage import RequestCounts, ServedRequests

MIB = 1024 * 1024


class SampledHost:
    """A sampler on a host with cgroup v2, whose counters the test sets."""

    def __init__(self, root: Path, clock: Clock) -> None:
        self._root = root
        self.containers: dict[str, SampledContainer] = {}
        self.requests: dict[str, RequestCounts] = {}
        #: What the proxy sends to each task in every step.
        self.task_requests: dict[str, ServedRequests] = {}
        self.sampler = UsageSampler(
            clock,
            KernelCounters(root),
            containers=lambda: list(self.containers.values()),
            requests=lambda: dict(self.requests),
            take_task_requests=lambda: dict(self.task_requests),
            data_dirs=lambda: [str(root / "engine"), str(root), str(root / "missing")],
        )
        self.set_host(0)

    def set_host(self, cpu_s: int) -> None:
        write(self._root / "proc/stat", f"cpu  {cpu_s * 100} 0 0 999 9 0 0 0 0 0\n")
        write(self._root / "proc/meminfo", "MemTotal:   4096 kB\nMemFree:   10 kB\nMemAvailable:   1024 kB\n")

    def set_container(self, name: str, service_id: str, cpu_s: float, memory_bytes: int = MIB) -> None:
        container = SampledContainer(f"id-{name}", 100 + len(self.containers), service_id)
        container = self.containers.setdefault(name, container)
        path = f"system.slice/docker-{container.id}.scope"
        write(self._root / f"proc/{container.pid}/cgroup", f"0::/{path}\n")
        write(self._root / f"sys/fs/cgroup/{path}/cpu.stat", f"usage_usec {round(cpu_s * 1e6)}\nuser_usec 1\n")
        write(self._root / f"sys/fs/cgroup/{path}/memory.current", f"{memory_bytes + 4096}\n")
        write(self._root / f"sys/fs/cgroup/{path}/memory.stat", "anon 1\ninactive_file 4096\nactive_file 7\n")


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def values(text: str, **labels: str) -> dict[str, float]:
    """Parses Prometheus metrics, and returns the values of the samples that have these labels, by their names
    without ``pyswarm_``.
    """
    return {
        sample.name.removeprefix("pyswarm_"): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
        if labels.items() <= sample.labels.items()
    }
