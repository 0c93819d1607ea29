"""The CPU, memory, disk and requests that services and nodes use: the samples that agents take, and the API's
replies that are made from them.
"""

import operator
from collections import Counter
from collections.abc import Mapping
from typing import Annotated, Final, Generic, TypeVar

import msgspec
from msgspec.structs import astuple

from pyswarm.common.types.base import Object

#: The length of a step. Samples are taken when the leader's clock is at a multiple of this, and that multiple is
#: the number of the step.
STEP_S: Final = 15
#: How many steps agents and the leader keep, which is an hour.
STEPS: Final = 240

T = TypeVar("T")
#: The bounds keep NaN and infinity, which JSON cannot express, out of sums.
_Amount = Annotated[float, msgspec.Meta(ge=0, le=1e18)]
_Count = Annotated[int, msgspec.Meta(ge=0)]


class Used(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a host or a service has used in one sampling interval of 15 seconds: the CPU time and the HTTP requests
    since the previous sample, and the memory at the end.
    """

    cpu_s: _Amount = 0
    memory_bytes: _Amount = 0
    requests: _Amount = 0
    #: The requests with a status of 500 or above.
    errors: _Amount = 0


class RequestCounts(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Counts the requests for a service's domains by how they have ended."""

    total: _Count = 0
    #: The requests with a status of 500 or above, from a task or from the proxy.
    errors: _Count = 0
    #: The requests that have certainly reached a task. A redirect by the proxy, for example, has not.
    connected: _Count = 0
    #: The errors for which the proxy could connect to no task.
    unconnected: _Count = 0

    def __add__(self, other: "RequestCounts") -> "RequestCounts":
        return RequestCounts(*map(operator.add, astuple(self), astuple(other)))

    def since(self, earlier: "RequestCounts") -> "RequestCounts":
        """Returns what was counted after ``earlier``, or everything if the counters were reset in between."""
        differences = list(map(operator.sub, astuple(self), astuple(earlier)))
        return self if min(differences) < 0 else RequestCounts(*differences)


class ServedRequests(msgspec.Struct, frozen=True, array_like=True):
    """The requests that the proxies have sent to one task, or to the tasks of one version of a service."""

    total: _Count = 0
    #: The requests with a 5xx status.
    errors: _Count = 0
    #: How many requests have taken each time. WebSockets are left out.
    durations_ms: dict[int, _Count] = {}

    @classmethod
    def of(cls, total: int, errors: int, durations_ms: Mapping[int, int]) -> "ServedRequests":
        """Returns the counts with the times rounded to two significant digits, which bounds their number."""
        rounded: Counter[int] = Counter()
        for duration_ms, count in durations_ms.items():
            rounded[round(duration_ms, 2 - len(str(duration_ms)))] += count
        return cls(total, errors, dict(rounded))

    def __add__(self, other: "ServedRequests") -> "ServedRequests":
        durations_ms = dict(self.durations_ms)
        for duration_ms, count in other.durations_ms.items():
            durations_ms[duration_ms] = durations_ms.get(duration_ms, 0) + count
        return ServedRequests(self.total + other.total, self.errors + other.errors, durations_ms)

    @property
    def p95_ms(self) -> int | None:
        """The time that 95 % of the requests have not exceeded, or None if no request has a time."""
        timed, faster = sum(self.durations_ms.values()), 0
        for duration_ms, count in sorted(self.durations_ms.items()):
            faster += count
            if 100 * faster >= 95 * timed:
                return duration_ms
        return None


class Sample(msgspec.Struct, frozen=True, array_like=True):
    """The resource usage that one node has measured in one step of 15 seconds, for its host and for each
    service.
    """

    duration_s: Annotated[float, msgspec.Meta(ge=1, le=1e9)]
    host: Used
    disk_used_bytes: _Amount = 0
    disk_size_bytes: _Amount = 0
    #: The usage of the containers, summed by the ID of their service.
    containers: dict[str, Used] = {}
    #: The requests that the node's proxy has served, by the name of the service, as the proxy knows no IDs.
    proxied: dict[str, Used] = {}
    #: The free and all inodes of the file system with the fewest free inodes, among those that the node watches;
    #: both 0 if none of them has a limit.
    free_inodes: _Amount = 0
    inodes: _Amount = 0
    #: More about the requests in ``proxied``.
    requests: dict[str, RequestCounts] = {}
    #: A directory on the file system whose space is given, and on that whose inodes are.
    disk_path: str = ""
    inodes_path: str = ""
    #: The requests to the tasks in ``SampleQuery.versions``, by the key of their version.
    versions: dict[str, ServedRequests] = {}


class SampleQuery(Object, frozen=True):
    """Asks a node for its samples of resource usage after the one with the number ``after_step``. Samples are
    numbered by their 15-second interval of the leader's clock. ``now_s`` is the leader's time.
    """

    now_s: Annotated[float, msgspec.Meta(ge=0, le=1e12)]
    after_step: int
    #: The tasks of the services that run two versions: a key for each task's version, by the task's ID.
    versions: dict[str, str] = {}


class SamplePage(msgspec.Struct, Generic[T], frozen=True):
    """A node's reply with its samples of resource usage, the oldest first, each with the number of its 15-second
    interval.
    """

    samples: list[tuple[int, T]]
    #: Whether the node has later samples.
    has_more: bool = False
    #: The node's time.
    now_s: _Amount | None = None


class ServiceUsage(Object, frozen=True):
    """The CPU, memory and requests of a service in the latest sample; ``cpu`` is in cores."""

    cpu: float = msgspec.field(name="CPU")
    memory_bytes: int
    requests_per_second: float


class NodeUsage(Object, frozen=True):
    """The CPU and memory that a whole host uses in the latest sample, and the disk space of the fullest file
    system that its node watches; ``cpu`` is in cores.
    """

    cpu: float = msgspec.field(name="CPU")
    memory_bytes: int
    disk_used_bytes: int
    disk_size_bytes: int
    free_inodes: int = 0
    inodes: int = 0
    disk_path: str = ""
    inodes_path: str = ""


class Usage(Object, frozen=True):
    """The latest resource usage of all services and nodes, by ID. Those without a recent sample are left out."""

    services: dict[str, ServiceUsage]
    nodes: dict[str, NodeUsage]


class UsageHistory(Object, frozen=True):
    """Resource usage over time. Each list has a value for each interval of ``step_seconds`` from ``start_s`` on,
    or None where there is no sample.
    """

    start_s: int
    step_seconds: int
    cpu: list[float | None] = msgspec.field(name="CPU")
    memory_bytes: list[int | None]
    requests_per_second: list[float | None]
    errors_per_second: list[float | None]
