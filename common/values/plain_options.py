"""The table of plain service options, such as ``--shm-size``. Each is a single value, and all but ``--limit-disk``
go unchanged into Docker Engine's ``HostConfig``. Pure.

The flag, the key in stack files, the range check, the permission in the swarm's policy and the container's
configuration are all derived from the table. The client loads it at every ``service`` command, so it does not
import ``common.types``.
"""

from functools import cache
from typing import Any, Literal, NamedTuple

from pyswarm.common.text import excerpt


class ComposeKey(NamedTuple):
    """The key, such as ``shm_size``, under which a stack file sets a single-valued option of a service, and the
    minor version of Compose file format 3 that introduced the key.
    """

    name: str
    #: The minor version of format 3 that introduced it.
    since: int = 0
    nullable: bool = False


class PlainOption(NamedTuple):
    """Describes one service option with a single value, such as ``--shm-size``: its flag, its places in the API
    and in Docker Engine's ``HostConfig``, its valid values, and the permission that it needs in the swarm's
    policy, if any.

    Zero, false and the empty string mean that the option is not set, and are always valid.
    """

    flag: str
    kind: Literal["switch", "int", "bytes", "text"]
    help: str
    #: Where ``service create --help`` lists it.
    heading: str
    #: The part of the API's ``TaskTemplate``, and the field in it.
    api_path: tuple[Literal["ContainerSpec", "Pyswarm"], str]
    #: The field of ``HostConfig``; empty if the agent applies the option itself.
    engine_field: str
    compose: ComposeKey | None = None
    #: The lowest and the highest number. A size is only required to be positive.
    range: tuple[int, int] | None = None
    choices: tuple[str, ...] = ()
    #: What errors call the value, if not by its flag.
    noun: str = ""
    metavar: str | None = None
    #: What the swarm's policy must allow: for ``restricted_value`` if there is one, else for any value.
    permission: str = ""
    restricted_value: str = ""
    #: Its title under "Host Options" in ``service inspect --pretty``.
    title: str = ""

    def value_in(self, task_spec: object) -> Any:
        """Returns the option's value in a ``TaskSpec``."""
        value: Any = task_spec
        for name in self.api_path:
            value = getattr(value, _attributes(value.__class__)[name])
        return value

    def check(self, value: Any, noun: str = "") -> None:
        """Raises ValueError if the value is outside the option's range or choices, or is a negative size. Zero,
        false and "" always pass. ``noun`` is what the message calls the option.
        """
        if not value:
            return
        invalid = f"invalid {noun or self.noun or self.flag}"
        if self.range is not None and not self.range[0] <= value <= self.range[1]:
            raise ValueError(f"{invalid} {value}: it must be from {self.range[0]} to {self.range[1]}")
        if self.kind == "bytes" and value < 0:
            raise ValueError(f"{invalid} {value}: it must be greater than 0")
        if self.choices and value not in self.choices:
            allowed = " or ".join(filter(None, (", ".join(self.choices[:-1]), self.choices[-1])))
            raise ValueError(f'{invalid} "{excerpt(value)}": it must be {allowed}')

    def needs_permission(self, value: Any) -> bool:
        """Returns whether a service may have this value only if the swarm's policy grants the option's
        permission.
        """
        return bool(self.permission and (value == self.restricted_value if self.restricted_value else value))


@cache
def _attributes(struct: Any) -> dict[str, str]:
    """Returns the Python name of each field of a msgspec struct, by the field's name in the API."""
    return dict(zip(struct.__struct_encode_fields__, struct.__struct_fields__, strict=True))


PLAIN_OPTIONS = (
    PlainOption(
        "privileged", "switch", "Give extended privileges to the container", "Privileges",
        ("Pyswarm", "Privileged"), "Privileged", ComposeKey("privileged"),
        permission="privileged", title="Privileged",
    ),
    PlainOption(
        "cpuset-cpus", "text", 'CPUs on which the container may run ("0-3", "0,1")', "Resources",
        ("Pyswarm", "CpusetCpus"), "CpusetCpus",
        metavar="CPUS", permission="cpuset", title="CPUs",
    ),
    PlainOption(
        "cpu-shares", "int", "CPU shares, a weight relative to other containers", "Resources",
        ("Pyswarm", "CpuShares"), "CpuShares",
        range=(2, 262_144), noun="CPU shares", permission="cpu-shares", title="CPU Shares",
    ),
    PlainOption(
        "blkio-weight", "int", "Block IO weight, 10 to 1000", "Resources",
        ("Pyswarm", "BlkioWeight"), "BlkioWeight",
        range=(10, 1000), noun="blkio weight", permission="blkio", title="Block IO Weight",
    ),
    PlainOption(
        "pid", "text", "PID namespace", "Privileges",
        ("Pyswarm", "PidMode"), "PidMode", ComposeKey("pid", nullable=True),
        choices=("host",), noun="PID mode", permission="pid-host", restricted_value="host", title="PID Mode",
    ),
    PlainOption(
        "ipc", "text", "IPC namespace", "Privileges",
        ("Pyswarm", "IpcMode"), "IpcMode", ComposeKey("ipc"),
        choices=("host", "private", "shareable"), noun="IPC mode",
        permission="ipc-host", restricted_value="host", title="IPC Mode",
    ),
    PlainOption(
        "shm-size", "bytes", "Size of /dev/shm", "Storage, secrets and configs",
        ("Pyswarm", "ShmSizeBytes"), "ShmSize", ComposeKey("shm_size"),
        noun="shm size", permission="shm-size", title="Shm Size",
    ),
    PlainOption(
        "memory-reservation", "bytes", "Memory soft limit", "Resources",
        ("Pyswarm", "MemoryReservationBytes"), "MemoryReservation",
        noun="memory reservation", permission="memory-reservation", title="Memory Reservation",
    ),
    PlainOption(
        "limit-disk", "bytes", "Limit the container's writable layer; a task above it is evicted", "Resources",
        ("Pyswarm", "DiskLimitBytes"), "",
        noun="disk limit", title="Disk Limit",
    ),
    PlainOption(
        "oom-score-adj", "int", "Tune the host's OOM preferences (-1000 to 1000)", "Resources",
        ("ContainerSpec", "OomScoreAdj"), "OomScoreAdj", ComposeKey("oom_score_adj", since=13),
        range=(-1000, 1000), noun="oom score adjustment",
    ),
)  # fmt: skip
