"""Samples the usage of this host and its containers at a fixed interval, called a step. It keeps an hour of
samples, so that a new leader can fetch the whole hour.
"""

import asyncio
import os
import shutil
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, cast

import msgspec
from msgspec.structs import replace

from pyswarm.agent.host.usage.kernel import Cgroup, Counters, KernelCounters
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.nodes.disk_space import is_full, is_nearly_full, lacks_inodes
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.usage import (
    STEP_S,
    STEPS,
    RequestCounts,
    Sample,
    SamplePage,
    SampleQuery,
    ServedRequests,
    Used,
)
from pyswarm.proto import queries

log = get_logger("agent")

#: The size of a page of samples, which ends with the sample that exceeds this size. The leader decodes that much
#: in a few milliseconds.
PAGE_BYTES = 128 * 1024


class SampledContainer(NamedTuple):
    """A running container of a task, whose usage is sampled and attributed to its service."""

    id: str
    pid: int
    service_id: str


class _Room(NamedTuple):
    """The free and the total bytes, or inodes, of the file system with the directory ``path``."""

    free: int = 0
    total: int = 0
    path: str = ""


class _Reading(NamedTuple):
    """The CPU and memory counters of the host and its containers, and the host's disk space and inodes, at one
    moment.

    ``requests`` has the HTTPS proxy's cumulative request counts, by service name. ``unreadable`` has the error for
    each container whose counters could not be read.
    """

    at_s: float
    host: Counters
    containers: dict[SampledContainer, Counters]
    unreadable: dict[SampledContainer, str]
    requests: Mapping[str, RequestCounts]
    space: _Room
    inodes: _Room


class UsageSampler:
    """Samples this node's CPU, memory and disk usage and the requests through its HTTPS proxy, and serves the
    samples to the leader.

    Samples are stamped with the monotonic clock and shifted to the leader's time when the leader asks for them. So
    the samples of all nodes line up, whatever their own clocks say.
    """

    def __init__(
        self,
        clock: Clock,
        kernel: KernelCounters,
        *,
        containers: Callable[[], Sequence[SampledContainer]],
        requests: Callable[[], Mapping[str, RequestCounts]],
        take_task_requests: Callable[[], Mapping[str, ServedRequests]],
        data_dirs: Callable[[], Sequence[str]],
        trash_bytes: Callable[[Path], int] = lambda _directory: 0,
    ) -> None:
        self._clock = clock
        self._kernel = kernel
        self._containers = containers
        self._requests = requests
        self._take_task_requests = take_task_requests
        self._data_dirs = data_dirs
        self._trash_bytes = trash_bytes
        #: The leader's time minus the monotonic time. Until a leader asks, this host's clock stands in.
        self._offset_s = clock.now() - clock.monotonic()
        self._cgroups: dict[SampledContainer, Cgroup] = {}
        self._previous: _Reading | None = None
        self._has_warned = False
        #: The samples with their monotonic times. They are kept encoded, which takes a third of the memory.
        self._samples: deque[tuple[float, msgspec.Raw]] = deque(maxlen=STEPS)
        #: The versions of tasks that the leader has last named.
        self._versions: Mapping[str, str] = {}
        #: The newest sample, and its requests by task. The leader names a new canary only after its first step.
        self._newest: tuple[Sample, Mapping[str, ServedRequests]] | None = None

    def register_queries(self, handlers: QueryHandlers) -> None:
        """Registers the handler of the leader's query for usage samples."""
        # The cast is safe: the samples are encoded already, so the reply has the same bytes.
        handlers.register(queries.READ_USAGE, lambda query: cast(SamplePage[Sample], self.page(query)))

    async def run(self) -> None:
        """Takes a sample of the node's resource usage whenever the leader's clock reaches a multiple of ``STEP_S``
        seconds, until cancelled.
        """
        while True:
            now_s = self._clock.monotonic()
            await self._clock.sleep((self._step_at(now_s) + 1) * STEP_S - self._offset_s - now_s)
            await self.sample()

    async def sample(self) -> None:
        """Reads the CPU, memory, disk and request counters, and stores a sample of the usage since the previous
        reading, if there was one.
        """
        sources = (self._clock.monotonic(), self._containers(), self._requests(), self._data_dirs())
        task_requests = self._take_task_requests()
        try:
            reading = await asyncio.to_thread(self._read, *sources)
        except (OSError, ValueError) as exc:
            self._warn_once("cannot read the host's usage, so plots and metrics lack this node", str(exc))
            return
        if self._previous is not None:
            # A container that has just ended is unreadable once, so only a repeated failure is worth a warning.
            if lasting := reading.unreadable.keys() & self._previous.unreadable.keys():
                reason = reading.unreadable[min(lasting)]
                self._warn_once("cannot read the cgroups of containers, so plots and metrics lack them", reason)
            else:
                self._has_warned = False
            self._newest = _sample(self._previous, reading), task_requests
            self._samples.append((reading.at_s, self._encoded(*self._newest)))
        self._previous = reading

    def _encoded(self, sample: Sample, task_requests: Mapping[str, ServedRequests]) -> msgspec.Raw:
        """Returns the encoded sample, with the requests of the versions that the leader has named."""
        by_version: dict[str, ServedRequests] = {}
        for task_id, served in task_requests.items():
            if version := self._versions.get(task_id):
                by_version[version] = by_version.get(version, ServedRequests()) + served
        return msgspec.Raw(msgspec.msgpack.encode(replace(sample, versions=by_version)))

    def _warn_once(self, text: str, reason: str) -> None:
        if not self._has_warned:
            log.warning(text, reason=reason)
        self._has_warned = True

    def page(self, query: SampleQuery) -> SamplePage[msgspec.Raw]:
        """Returns the usage samples after ``query.after_step``, the oldest first, up to about ``PAGE_BYTES``. A
        step is a time on the leader's clock, divided by the sampling interval. It also updates the offset between
        this host's clock and the leader's, whose time the query carries.
        """
        self._offset_s = query.now_s - self._clock.monotonic()
        earlier, self._versions = self._versions, query.versions
        if self._newest is not None and query.versions != earlier:
            self._samples[-1] = self._samples[-1][0], self._encoded(*self._newest)
        found: list[tuple[int, msgspec.Raw]] = []
        size_bytes = 0
        for at_s, sample in self._samples:
            if (step := self._step_at(at_s)) > query.after_step:
                if size_bytes > PAGE_BYTES:
                    return SamplePage(found, has_more=True, now_s=self._clock.now())
                found.append((step, sample))
                size_bytes += len(sample)
        return SamplePage(found, now_s=self._clock.now())

    def _step_at(self, monotonic_s: float) -> int:
        """Returns the number of the sampling interval (step) for a time of this host's monotonic clock: the same
        time on the leader's clock, divided by ``STEP_S`` and rounded.
        """
        return round((monotonic_s + self._offset_s) / STEP_S)

    def _read(
        self,
        at_s: float,
        containers: Sequence[SampledContainer],
        requests: Mapping[str, RequestCounts],
        data_dirs: Sequence[str],
    ) -> _Reading:
        known, self._cgroups = self._cgroups, {}
        counters, unreadable = {}, {}
        for container in containers:
            try:
                cgroup = known.get(container) or self._kernel.find_cgroup(container.id, container.pid)
                counters[container] = self._kernel.of_cgroup(cgroup)
                self._cgroups[container] = cgroup
            except OSError as exc:
                unreadable[container] = str(exc)
        disk = _fullest_disk(data_dirs, self._trash_bytes), _fewest_inodes(data_dirs)
        return _Reading(at_s, self._kernel.of_host(), counters, unreadable, requests, *disk)


def _fullest_disk(directories: Sequence[str], trash_bytes: Callable[[Path], int]) -> _Room:
    """Returns the free and total bytes of the fullest file system among those of ``directories``; zeros if none
    can be read. What the trash of deleted volumes would give up counts as free.
    """
    disks = []
    for directory in directories:
        with suppress(OSError):
            _, used_bytes, free_bytes = shutil.disk_usage(directory)
            # The total excludes the reserve for root, because most tasks cannot write to the reserve.
            total_bytes = used_bytes + free_bytes
            disks.append(
                _Room(min(free_bytes + trash_bytes(Path(directory)), total_bytes), total_bytes, directory)
            )
    return max((disk for disk in disks if disk.total), key=_fullness, default=_Room())


def _fullness(disk: _Room) -> tuple[bool, bool, float]:
    """Returns a key by which a small disk that is a problem comes before a large disk of which a greater share is
    used. The share is rounded, so that of the directories on one file system the first is named.
    """
    free_bytes, size_bytes = disk.free, disk.total
    return (
        is_full(free_bytes, size_bytes),
        is_nearly_full(free_bytes, size_bytes),
        -round(free_bytes / size_bytes, 3),
    )


def _fewest_inodes(directories: Sequence[str]) -> _Room:
    """Returns the free and total inodes of the file system with the fewest free inodes among those of
    ``directories``. File systems that count no inodes, such as btrfs, are skipped; the result is zeros if none is
    left. A file system that lacks inodes comes before one that is only small.
    """
    disks = []
    for directory in directories:
        with suppress(OSError):
            if (found := os.statvfs(directory)).f_files:
                disks.append(_Room(found.f_favail, found.f_files, directory))
    return min(disks, key=lambda disk: (not lacks_inodes(disk.free, disk.total), disk.free), default=_Room())


def _sample(before: _Reading, after: _Reading) -> Sample:
    """Returns the usage between two readings of the counters: CPU time, memory and proxied requests for the host
    and for each service, and the host's disk space and inodes.
    """
    duration_s = max(after.at_s - before.at_s, 1.0)
    host_cpu_s = max(after.host.cpu_s - before.host.cpu_s, 0.0)
    containers: dict[str, Used] = {}
    for container, counters in after.containers.items():
        if (earlier := before.containers.get(container)) is not None:
            cpu_s = max(counters.cpu_s - earlier.cpu_s, 0.0)
        else:
            # A new container has usually just started, so all its CPU time counts. But it may have run unseen for
            # long while the engine did not answer.
            cpu_s = counters.cpu_s if counters.cpu_s <= host_cpu_s else 0.0
        service_total = containers.get(container.service_id, Used())
        containers[container.service_id] = Used(
            service_total.cpu_s + cpu_s, service_total.memory_bytes + counters.memory_bytes
        )
    requests = {}
    for name, totals in after.requests.items():
        # The counters can be reset, because the proxy forgets a service that has no domain for a moment.
        counts = totals.since(before.requests.get(name, RequestCounts()))
        if counts.total:
            requests[name] = counts
    proxied = {name: Used(requests=counts.total, errors=counts.errors) for name, counts in requests.items()}
    host = Used(
        host_cpu_s,
        after.host.memory_bytes,
        sum(used.requests for used in proxied.values()),
        sum(used.errors for used in proxied.values()),
    )
    return Sample(
        duration_s,
        host,
        disk_used_bytes=after.space.total - after.space.free,
        disk_size_bytes=after.space.total,
        containers=containers,
        proxied=proxied,
        free_inodes=after.inodes.free,
        inodes=after.inodes.total,
        requests=requests,
        disk_path=after.space.path,
        inodes_path=after.inodes.path,
    )
