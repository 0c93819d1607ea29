"""Adds up the nodes' samples of CPU, memory and requests by service and by node, for the last hour. Pure.

A step is one sampling interval of ``STEP_S`` seconds. Steps are numbered by the leader's clock.
"""

from array import array
from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from pyswarm.common.types.usage import (
    STEP_S,
    STEPS,
    NodeUsage,
    RequestCounts,
    Sample,
    ServiceUsage,
    Usage,
    UsageHistory,
    Used,
)
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.monitoring.usage.canaries import CanaryLedger
from pyswarm.manager.resources.domains.spells import WINDOW_STEPS

#: A node's latest sample counts as current for this many steps, so that one late response leaves no gap.
_CURRENT_STEPS = 2
#: How many numbers each step has: cores, bytes of memory, requests per second, and errors per second.
_WIDTH = 4
#: The number of steps in a ring. It exceeds an hour, so that the step being collected does not overwrite the
#: oldest step that is shown.
_SLOTS = STEPS + 2


class _Series:
    """The CPU, memory and request usage of one service or node over the last hour, with one sum of each for every
    15-second sampling interval (step).

    It is a ring buffer of 5 KB, in which a new step overwrites the step from about an hour ago.
    """

    __slots__ = ("_steps", "_values", "cpu_total_s")

    def __init__(self) -> None:
        self._steps = array("i", [-1]) * _SLOTS
        self._values = array("f", [0.0]) * (_SLOTS * _WIDTH)
        self.cpu_total_s = 0.0

    def add(self, step: int, used: Used, duration_s: float) -> None:
        slot, values = step % _SLOTS, self._values
        first = slot * _WIDTH
        if self._steps[slot] != step:
            self._steps[slot] = step
            values[first] = values[first + 1] = values[first + 2] = values[first + 3] = 0.0
        values[first] += used.cpu_s / duration_s
        values[first + 1] += used.memory_bytes
        if used.requests:
            values[first + 2] += used.requests / duration_s
            values[first + 3] += used.errors / duration_s

    def at(self, step: int) -> Iterable[float] | None:
        """Returns the usage in the sampling interval with the number ``step``: CPU cores, bytes of memory,
        requests per second and errors per second. Returns None if the ring buffer has nothing for that interval.
        """
        slot = step % _SLOTS
        return self._values[slot * _WIDTH : (slot + 1) * _WIDTH] if self._steps[slot] == step else None


class Ledger:
    """Holds the last hour's CPU, memory and request usage of all services and nodes, which one leader has
    collected.

    The totals of CPU time count from the sampling interval with the number ``first_step`` on, so that Prometheus
    sees a counter reset when the leader changes, and not an hour's usage at once.
    """

    def __init__(self, first_step: int) -> None:
        self._first_step = first_step
        #: The latest step that all nodes were asked for.
        self._complete_step = first_step - 1
        self._services: dict[str, _Series] = {}
        self._nodes: dict[str, _Series] = {}
        #: The requests of the last minutes, by the id of their service and by step.
        self._requests: dict[str, dict[int, RequestCounts]] = {}
        #: The latest step and sample of each node, by the node's ID.
        self._latest: dict[str, tuple[int, Sample]] = {}
        self.current = Usage(services={}, nodes={})
        self.canaries = CanaryLedger()

    def last_step(self, node_id: str, now_step: int) -> int:
        """Returns the number of the sampling interval (step) after which a node's usage samples are still needed:
        the latest one received from the node, but at most an hour before ``now_step``.
        """
        return max(self._latest[node_id][0] if node_id in self._latest else 0, now_step - STEPS)

    def add(self, view: View, node_id: str, samples: Iterable[tuple[int, Sample]], now_step: int) -> None:
        """Adds a node's samples of CPU, memory and requests to the usage of the node and of its services. Each
        sample comes with the number of its sampling interval (step). Skips steps that were already added, are too
        old or lie in the future, and the usage of services that no longer exist.
        """
        for step, sample in samples:
            if not self.last_step(node_id, now_step) < step <= now_step:
                continue
            self._latest[node_id] = (step, sample)
            self._add(self._nodes, node_id, step, sample.host, sample.duration_s)
            for service_id, used in _by_service(view, sample):
                self._add(self._services, service_id, step, used, sample.duration_s)
            self.canaries.add(step, sample.versions)
            if step > now_step - WINDOW_STEPS:
                self._add_requests(view, step, sample)

    def _add_requests(self, view: View, step: int, sample: Sample) -> None:
        for name, counts in sample.requests.items():
            if (service := view.services.by_name(name)) is not None:
                by_step = self._requests.setdefault(service.id, {})
                by_step[step] = by_step.get(step, RequestCounts()) + counts

    def _add(self, table: dict[str, _Series], key: str, step: int, used: Used, duration_s: float) -> None:
        series = table.get(key) or table.setdefault(key, _Series())
        series.add(step, used, duration_s)
        if step >= self._first_step:
            series.cpu_total_s += used.cpu_s

    def complete(self, view: View, step: int) -> None:
        """Marks the sampling interval with the number ``step`` as collected from all nodes, and recomputes
        ``current``, the present usage of each service and node. Also forgets the services and nodes that were
        removed.
        """
        self._complete_step = step
        self._services = {key: series for key, series in self._services.items() if key in view.services}
        self._nodes = {key: series for key, series in self._nodes.items() if key in view.nodes}
        self._latest = {key: latest for key, latest in self._latest.items() if key in view.nodes}
        self._forget_old_requests(view, step)
        self.current = self._usage_without(view, ())

    def _usage_without(self, view: View, node_ids: Collection[str]) -> Usage:
        """Adds up the current samples of all nodes except these."""
        oldest = self._complete_step - _CURRENT_STEPS + 1
        recent = {
            key: sample for key, (at, sample) in self._latest.items() if at >= oldest and key not in node_ids
        }
        return Usage(
            services=_service_usage(view, recent.values()),
            nodes={key: _node_usage(sample) for key, sample in recent.items()},
        )

    def without_lost_nodes(self, view: View) -> Usage:
        """Returns ``current`` without the last samples of the nodes that have stopped reporting since."""
        nodes = (view.nodes.get(node_id) for node_id in self.current.nodes)
        lost_ids = {node.id for node in nodes if node and (node.status.is_away or node.status.is_suspect)}
        return self._usage_without(view, lost_ids) if lost_ids else self.current

    def _forget_old_requests(self, view: View, now_step: int) -> None:
        for service_id, by_step in list(self._requests.items()):
            for step in [step for step in by_step if step <= now_step - WINDOW_STEPS]:
                del by_step[step]
            if not by_step or service_id not in view.services:
                del self._requests[service_id]

    def recent_requests(self, service_id: str) -> dict[int, RequestCounts]:
        """Returns the counts of a service's HTTP requests through all hosts' proxies in the last five minutes, by
        the number of the sampling interval. An interval for which some nodes are still being asked is left out.
        """
        by_step = self._requests.get(service_id, {})
        return {step: counts for step, counts in by_step.items() if step <= self._complete_step}

    def service_cpu_s(self, service_id: str) -> float | None:
        """Returns the total CPU time of a service since this ledger began, or None if no node has reported any
        usage of the service.
        """
        return self._services[service_id].cpu_total_s if service_id in self._services else None

    def node_cpu_s(self, node_id: str) -> float | None:
        """Returns the total CPU time of a host since this ledger began, or None if the node has reported no
        usage.
        """
        return self._nodes[node_id].cpu_total_s if node_id in self._nodes else None

    def of_services(self, service_ids: Iterable[str], *, with_requests: bool) -> UsageHistory:
        """Returns the summed CPU and memory usage of these services for each 15-second sampling interval of the
        last hour. With ``with_requests``, it also has their rates of requests and errors.
        """
        found = [self._services[key] for key in service_ids if key in self._services]
        return self._history(found, with_requests)

    def of_node(self, node_id: str) -> UsageHistory:
        """Returns the CPU, memory and request usage of a host for each 15-second sampling interval of the last
        hour.
        """
        return self._history([self._nodes[node_id]] if node_id in self._nodes else [], with_requests=True)

    def _history(self, found: Collection[_Series], with_requests: bool) -> UsageHistory:
        steps = range(self._complete_step - STEPS + 1, self._complete_step + 1)
        sums: list[list[float]] = []
        for step in steps:
            rows = filter(None, (series.at(step) for series in found))
            sums.append([round(sum(column), 4) for column in zip(*rows, strict=True)])
        return UsageHistory(
            start_s=steps[0] * STEP_S,
            step_seconds=STEP_S,
            cpu=[row[0] if row else None for row in sums],
            memory_bytes=[round(row[1]) if row else None for row in sums],
            requests_per_second=[row[2] if row and with_requests else None for row in sums],
            errors_per_second=[row[3] if row and with_requests else None for row in sums],
        )


def _by_service(view: View, sample: Sample) -> Iterator[tuple[str, Used]]:
    """Yields the usage in one node's sample, as pairs of service ID and usage: first that of the containers, and
    then that of the requests through the HTTPS proxy. Skips services that no longer exist.
    """
    for service_id, used in sample.containers.items():
        if view.services.get(service_id) is not None:
            yield service_id, used
    for name, used in sample.proxied.items():
        if (service := view.services.by_name(name)) is not None:
            yield service.id, used


def _service_usage(view: View, samples: Iterable[Sample]) -> dict[str, ServiceUsage]:
    cores: dict[str, float] = {}
    requests: dict[str, float] = {}
    memory: Counter[str] = Counter()
    for sample in samples:
        for key, used in _by_service(view, sample):
            cores[key] = cores.get(key, 0.0) + used.cpu_s / sample.duration_s
            requests[key] = requests.get(key, 0.0) + used.requests / sample.duration_s
            memory[key] += round(used.memory_bytes)
    return {
        key: ServiceUsage(
            cpu=round(cores[key], 4), memory_bytes=memory[key], requests_per_second=round(requests[key], 4)
        )
        for key in cores
    }


def _node_usage(sample: Sample) -> NodeUsage:
    return NodeUsage(
        cpu=round(sample.host.cpu_s / sample.duration_s, 4),
        memory_bytes=round(sample.host.memory_bytes),
        disk_used_bytes=round(sample.disk_used_bytes),
        disk_size_bytes=round(sample.disk_size_bytes),
        free_inodes=round(sample.free_inodes),
        inodes=round(sample.inodes),
        disk_path=sample.disk_path,
        inodes_path=sample.inodes_path,
    )
