"""The leader's order for a node to carry out a restore drill, and the node's report. Only the report is stored."""

import enum

from pyswarm.common.causes import ErrorCause
from pyswarm.common.types.backup import ReadOrder
from pyswarm.common.types.base import Object
from pyswarm.common.types.files import Config, Secret
from pyswarm.common.types.task import Task


class DrillLevel(enum.Enum):
    """How much a drill has proved. Each level includes those before it."""

    NONE = "none"
    #: All files came back, and no volume is unexpectedly empty.
    RESTORED = "restored"
    #: Every copy became healthy, except for optional copies.
    STARTED = "started"
    #: There is at least one check, and all checks have passed.
    CHECKED = "checked"

    @property
    def rank(self) -> int:
        """The position in the order above."""
        return list(DrillLevel).index(self)


class DrillCause(enum.Enum):
    """Why a drill has not passed."""

    #: The host lacks the disk space or the memory. This says nothing about the backups.
    NO_ROOM = "no-room"
    #: The host cannot isolate the copy. This says nothing about the backups.
    NOT_SEALED = "not-sealed"
    RESTORE = "restore"
    IMAGE = "image"
    START = "start"
    CHECK = "check"


class DrillData(Object, frozen=True):
    """A volume or a path of which the drill makes a copy."""

    #: Its name for users, which is unique in the order.
    name: str
    #: None for a cache, which starts as a new volume does.
    backup: ReadOrder | None = None
    #: Whether it is a path that is a single file.
    is_file: bool = False


class DrillMount(Object, frozen=True):
    """Where the copy of a service sees the copy of the ``DrillData`` with the name ``data``."""

    data: str
    target: str
    #: The part of the data that is mounted, as a relative path; empty for all of it.
    subpath: str = ""
    read_only: bool = False


class DrillService(Object, frozen=True):
    """A service of which the drill starts one copy."""

    #: A task that is in no store. It has the service's name, labels, spec, ``image_key`` and ``pull_auth``, and
    #: gives templates their values. Of the spec's mounts, only those of the type ``tmpfs`` are used.
    task: Task
    mounts: tuple[DrillMount, ...] = ()
    #: The names by which the other copies reach it, besides the service's name.
    aliases: tuple[str, ...] = ()
    #: The names of the services for which it waits before it starts. They come earlier in the order.
    depends_on: tuple[str, ...] = ()
    #: The TCP ports on which it has to listen if it has no health check.
    ports: tuple[int, ...] = ()
    #: The program and the arguments of its check; empty without a check.
    check: tuple[str, ...] = ()
    #: The memory that its live task uses; 0 if that is not known.
    memory_bytes: int = 0
    #: Whether the drill may pass although this copy fails.
    is_optional: bool = False
    #: Whether the copy has to exit with 0, and not to become healthy.
    is_job: bool = False
    #: If the copy has a newer image: the ``VOLUME`` paths of today's image at which the service has data.
    volume_paths: tuple[str, ...] = ()
    #: If it is a sidecar: the name of the service whose copy's network namespace it joins, which comes earlier in
    #: the order.
    owner: str = ""

    @property
    def name(self) -> str:
        """The service's name."""
        return self.task.service_name


class DrillOrder(Object, frozen=True):
    """The order for a node to restore backups, start copies of services from them, and remove all of it again."""

    data: tuple[DrillData, ...] = ()
    services: tuple[DrillService, ...] = ()
    #: The secrets and configs that the services refer to, with their contents.
    secrets: tuple[Secret, ...] = ()
    configs: tuple[Config, ...] = ()
    #: How long each service may take to become healthy, and each check to end.
    timeout_s: float = 600.0
    #: How long a service without a health check has to run.
    settle_s: float = 60.0


class DrillCopyState(enum.Enum):
    """How far the copy of a service has come."""

    WAITING = "waiting"
    STARTING = "starting"
    #: Its health check has passed. Without one, it has run for ``settle_s`` and listens on its ports.
    HEALTHY = "healthy"
    CHECKED = "checked"
    FAILED = "failed"
    #: It is a job, and has exited with 0. Only a rehearsal runs jobs.
    COMPLETED = "completed"


class CopyReport(Object, frozen=True):
    """What a drill has seen of the copy of one service."""

    name: str
    state: DrillCopyState = DrillCopyState.WAITING
    has_health_check: bool = False
    #: The time from its start until it was healthy or, as a job, had completed. None if it never was, or was no
    #: longer when the checks began.
    healthy_after_s: float | None = None
    #: Why it has failed, in the agent's words, such as ``its check exited with 1``.
    error: str = ""
    #: The end of the output of its failed check, or else of its log and health check. It may hold secrets.
    log: str = ""

    @property
    def has_failed_check(self) -> bool:
        """Whether the copy was healthy, and its check has then failed."""
        return self.state is DrillCopyState.FAILED and self.healthy_after_s is not None


class DrillReport(Object, frozen=True):
    """The result of a drill."""

    level: DrillLevel = DrillLevel.NONE
    #: None unless the drill has failed or was refused.
    cause: DrillCause | None = None
    #: The cause in one line, which has no output of a container.
    error: str = ""
    services: tuple[CopyReport, ...] = ()
    #: The name of the first ``DrillData`` whose restore has failed.
    failed_data: str = ""
    #: The names of all ``DrillData`` whose restore has failed.
    unrestored: tuple[str, ...] = ()
    #: What ``error`` says, for the drill's operation.
    noted_causes: tuple[ErrorCause, ...] = ()
