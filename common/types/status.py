"""What is broken in a swarm, in a form that clients can show. Made on request, never stored."""

from datetime import datetime
from enum import StrEnum
from typing import Literal, NamedTuple

from msgspec.structs import force_setattr

from pyswarm.common.types.base import Object
from pyswarm.common.types.image_checks import FailingCheck, ImageNotice
from pyswarm.common.types.operation import OperationProgress


class Severity(StrEnum):
    """How serious a problem is. With ``ERROR``, something does not work as it was asked to. With ``WARNING``, it
    works, but needs attention.
    """

    ERROR = "error"
    WARNING = "warning"


class Condition(StrEnum):
    """What a service or node is doing that is no problem, although it has fewer tasks or is not ready."""

    STARTING = "starting"
    UPDATING = "updating"
    #: The task has exited with 0, and the next task waits for its restart delay.
    AWAITING_RESTART = "awaiting restart"
    FINISHED = "finished"
    STOPPED = "stopped"
    #: Of a worker that is down, and has no data that a task needs.
    DRAINED_AND_OFF = "drained and off"


class ReplicaHealth(StrEnum):
    """The state of one replica of a service. ``common/services/replicas.py`` has the rules."""

    #: A task runs, is healthy and is not paused.
    SERVING = "serving"
    #: The task of a job runs.
    RUNNING = "running"
    #: The task has exited with 0, as it was meant to.
    FINISHED = "finished"
    #: The task before has exited with 0, and the next task waits for its restart delay.
    AWAITING_RESTART = "awaiting restart"
    #: The task gets on by itself. It is ``UNREADY`` once it is overdue to listen or to pass its health check.
    STARTING = "starting"
    UNREADY = "unready"
    #: The task waits for the scheduler, for another service, or for the end of the task that it replaces.
    WAITING = "waiting"
    #: The task is kept stopped because of its data, for example during a restore.
    HELD = "held"
    #: No node can take the task. It is ``STRANDED`` if its version is not to blame, as after the loss of a host.
    UNPLACED = "unplaced"
    STRANDED = "stranded"
    PAUSED = "paused"
    #: The task has ended, is unhealthy or has lost its node. It has ``FAILED`` if it is not restarted.
    FAILING = "failing"
    FAILED = "failed"
    #: The update has not reached the replica yet.
    OUTDATED = "outdated"


class ReplicaInfo(Object, frozen=True):
    """A replica as the API shows it. ``slot`` is its number, or its node's ID for a global service."""

    slot: str
    state: ReplicaHealth
    since: datetime
    task_id: str


class ServiceReplicas(Object, frozen=True):
    """The replicas of one service."""

    service_id: str
    replicas: tuple[ReplicaInfo, ...]


class ProblemKey(NamedTuple):
    """What identifies a problem: its kind, its subject, and what is wrong with the subject.

    ``subject_id`` is the ID of a node, service or volume, or else a name, such as that of a domain or ``leader``.
    ``aspect``, such as ``disk``, is empty for the subject's main problem.
    """

    kind: str
    subject_id: str
    aspect: str = ""

    @property
    def id(self) -> str:
        """The problem's ID, which never changes, as it is stored and users' scripts refer to it."""
        return "/".join(self).removesuffix("/")

    @classmethod
    def decode(cls, problem_id: str) -> "ProblemKey":
        """Returns the key for a record that has only the ID: a stored record, or a problem of release 0.10."""
        return cls(*[*problem_id.split("/", 2), ""][:3])


class Problem(Object, frozen=True, kw_only=True, omit_defaults=False):
    """One problem that ``pyswarm status`` shows: a root cause, what it affects, and what to do about it.

    ``id`` follows from ``key``, and stays the same while the problem lasts. An application's
    output belongs in ``detail`` and ``log``, as ``pyswarm support`` blanks just those two fields. From the other
    texts, such as ``cause``, it removes only known private values and patterns.
    """

    id: str = ""
    severity: Severity
    kind: Literal["swarm", "node", "service", "volume", "network", "domain", "backup"]
    subject_id: str = ""
    aspect: str = ""
    name: str
    title: str
    since: datetime | None = None
    cause: str
    #: The words of an engine, a health check or a CA.
    detail: str = ""
    #: The last lines of the task ``task_id``, which has failed.
    log: tuple[str, ...] = ()
    task_id: str = ""
    remedy: str
    #: What to do if the remedy is not possible. If it is set, ``commands`` belong to it and not to the remedy, and
    #: they may have effects that cannot be undone.
    last_resort: str = ""
    #: The suggested commands, quoted for a shell.
    commands: tuple[str, ...] = ()
    #: The names of the services that the problem affects.
    affected: tuple[str, ...] = ()
    #: Set only for a spell of failed requests: when the last requests that it counts have ended.
    failed_until: datetime | None = None

    def __post_init__(self) -> None:
        if not self.id:
            force_setattr(self, "id", self.key.id)

    @property
    def key(self) -> ProblemKey:
        """The problem's kind, subject and aspect."""
        return ProblemKey(self.kind, self.subject_id, self.aspect)


class ProblemSubject(Object, frozen=True):
    """The service or volume that a problem is about. Texts use it to give a project one entry for each cause."""

    #: Empty unless the subject belongs to exactly one project or stack.
    project: str = ""
    name: str = ""
    #: The name or, for an anonymous volume, its service and mount.
    display_name: str = ""
    #: The size of a volume's newest backup.
    size_bytes: int = 0


class Unprotected(Object, frozen=True, kw_only=True, omit_defaults=False):
    """A volume or path that has no copy on another host or in a backup store. ``status`` lists it, but not as a
    problem. For a path or a volume of which the swarm keeps no record, ``hostname`` may list several hosts.
    """

    kind: Literal["volume", "path"]
    hostname: str
    #: The name of the volume, or the path on the host.
    name: str
    services: tuple[str, ...]
    remedy: str
    #: The name or, for an anonymous volume, its service and mount.
    display_name: str = ""
    #: For a volume whose services are all in one project or stack: its name.
    project: str = ""


class OpenPort(Object, frozen=True, kw_only=True):
    """The published port of a database that everybody may reach. ``status`` lists it, but not as a problem."""

    service: str
    port: int
    database: str
    remedy: str


class IgnoredLimits(Object, frozen=True, kw_only=True):
    """The services whose memory limits are not in force, and the nodes without the memory cgroup on which they
    run. ``status`` lists them, but not as a problem.
    """

    services: tuple[str, ...]
    nodes: tuple[str, ...]


class ClearTraffic(Object, frozen=True, kw_only=True):
    """Containers' traffic that crosses public addresses in clear. ``status`` lists it, but not as a problem."""

    #: The names of the nodes whose address for the data path is public.
    nodes: tuple[str, ...]
    #: The UDP port that encrypted traffic needs.
    wireguard_port: int


class RunningOperation(Object, frozen=True, kw_only=True, omit_defaults=False):
    """A restore, failover or move that is running. ``status`` lists it, but not as a problem."""

    id: str
    kind: str
    title: str
    since: datetime
    #: The projects and stacks whose data it works on.
    projects: tuple[str, ...]
    step: str
    progress: OperationProgress
    #: The names of the services whose tasks it keeps stopped.
    stopped: tuple[str, ...]


class VersionRequests(Object, frozen=True, kw_only=True, omit_defaults=False):
    """The requests that the proxies have sent to one of the two versions of a service with canaries."""

    version: Literal["canary", "stable"]
    requests: int
    #: The responses with a 5xx status, and their share from 0 to 1.
    errors: int
    error_share: float
    #: The 95th percentile of the requests' durations. None without requests.
    p95_ms: int | None


class CanaryTraffic(Object, frozen=True, kw_only=True, omit_defaults=False):
    """What the visitors of a service with canaries get from each version."""

    versions: tuple[VersionRequests, ...] = ()
    #: Why there are no counts, or why they lead to no verdict.
    note: str = ""


class CanaryNotice(Object, frozen=True, kw_only=True, omit_defaults=False):
    """An update whose canaries await promotion. ``status`` lists it, but not as a problem."""

    service: str
    title: str
    since: datetime
    #: The command that promotes the update, and the command that rolls it back.
    commands: tuple[str, str]
    traffic: CanaryTraffic = CanaryTraffic()


class NodeCount(Object, frozen=True):
    """How many of the swarm's nodes are ready, without the workers that are down on purpose."""

    ready: int
    total: int


class ManagerCount(Object, frozen=True):
    """How many of the swarm's managers the answering manager reaches, including itself."""

    reachable: int
    total: int


class ServiceCount(Object, frozen=True):
    """How many services have no error."""

    healthy: int
    total: int


class TaskCount(Object, frozen=True):
    """How many tasks run and how many should, without jobs and without replicas that have finished or await a
    restart after an exit with 0. No service counts with more running tasks than it should have.
    """

    running: int
    desired: int


class Summary(Object, frozen=True):
    """The counts of nodes, managers, services and tasks that ``pyswarm status`` shows."""

    nodes: NodeCount
    managers: ManagerCount
    services: ServiceCount
    tasks: TaskCount


class Level(StrEnum):
    """How much attention a node, service or stack needs, from the most to the least."""

    ERROR = "error"
    WARNING = "warning"
    #: Starting or being updated.
    BUSY = "busy"
    OK = "ok"
    #: Not running, on purpose.
    IDLE = "idle"


class Standing(Object, frozen=True):
    """The state of one node, service or stack according to the status."""

    level: Level
    #: The state in a few words, such as ``healthy`` or ``starting``.
    label: str
    #: The title of the worst problem that concerns the object.
    reason: str = ""


class StackStanding(Object, frozen=True):
    """The state of a stack, with its numbers of services and tasks."""

    standing: Standing
    services: int
    tasks: TaskCount


class Standings(Object, frozen=True):
    """The states of all nodes and services by their IDs, and of all stacks by their names."""

    nodes: dict[str, Standing]
    services: dict[str, Standing]
    stacks: dict[str, StackStanding]


class SwarmStatus(Object, frozen=True):
    """The reply to ``pyswarm status``: the swarm's counts, problems and hints."""

    #: Whether no problem is an error.
    healthy: bool
    #: Whether a manager has answered from its own state, without the leader.
    stale: bool
    time: datetime
    summary: Summary
    problems: tuple[Problem, ...]
    #: How many problems were left out because the list has a limit.
    omitted: int
    unprotected: tuple[Unprotected, ...] = ()
    #: What the loss of any one host that is up would mean. Empty while that is not known.
    host_loss: str = ""
    #: Whether ``swarm rebalance`` would move a task.
    can_rebalance: bool = False
    open_ports: tuple[OpenPort, ...] = ()
    #: The names of the ready nodes whose hosts ask for a reboot, and are not being rebooted already.
    reboot_required: tuple[str, ...] = ()
    operations: tuple[RunningOperation, ...] = ()
    #: The last day on which the takeover of a Docker Swarm can be undone; empty unless that would work now.
    undo_until: str = ""
    #: Why a takeover that is not finished cannot be undone now.
    undo_obstacle: str = ""
    #: The subjects of the problems that are about one service or volume, by the problem's ID.
    subjects: dict[str, ProblemSubject] = {}
    newer_images: tuple[ImageNotice, ...] = ()
    failing_checks: tuple[FailingCheck, ...] = ()
    canaries: tuple[CanaryNotice, ...] = ()
    clear_traffic: ClearTraffic | None = None
    ignored_limits: IgnoredLimits | None = None
    #: Whether the daily backups are in clear text until somebody has been shown the recovery key.
    recovery_key_unseen: bool = False
    #: The names of the services and nodes in each ``Condition``, unless they have an error.
    conditions: dict[str, tuple[str, ...]] = {}
    standings: Standings = Standings(nodes={}, services={}, stacks={})
