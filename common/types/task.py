"""Tasks: one attempt to run one container. A task is never restarted or moved; a replacement is a new task."""

from datetime import datetime
from enum import StrEnum
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import MESSAGE_CAUSES, Caused, DecisionCause, PortFault, TaskCause, caused
from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.container import Driver
from pyswarm.common.types.domain import Domain, DomainTarget
from pyswarm.common.types.node import GenericResource
from pyswarm.common.types.service import SECOND_NS, PortConfig, RegistryAuth, TaskSpec
from pyswarm.common.types.volume import TaskVolume


class TaskState(StrEnum):
    """The states of a task, in the order in which it passes them. An observed state never goes back."""

    NEW = "new"
    PENDING = "pending"
    ASSIGNED = "assigned"
    ACCEPTED = "accepted"
    PREPARING = "preparing"
    READY = "ready"
    STARTING = "starting"
    RUNNING = "running"
    COMPLETE = "complete"
    SHUTDOWN = "shutdown"
    FAILED = "failed"
    REJECTED = "rejected"
    REMOVE = "remove"
    ORPHANED = "orphaned"

    #: Position in the order above.
    rank: int
    #: Whether the state comes after ``RUNNING``, so that the task is over for the managers. The container of an
    #: ``ORPHANED`` task may still run, as the managers have given up the task without hearing of its end.
    ended: bool
    #: Whether a task with this desired state is to run or, for a job, to run to its end.
    is_wanted: bool

    def __init__(self, _value: str) -> None:
        # Attributes, not properties, as they are read several times whenever a task changes.
        before = type(self).__members__
        self.rank = len(before)
        self.ended = "RUNNING" in before
        self.is_wanted = "COMPLETE" not in before


#: The ``reason`` of a task that an update or a rollback made.
MADE_BY_UPDATE: Final = "update"
#: The ``reason`` of a task that the restart policy made.
MADE_BY_RESTART: Final = "restart"
#: The ``event`` in a task's history with which the task was told to stop.
STOPPED_EVENT: Final = "stopped"
#: The ``reason`` of a task that is to take over from one on a busier node.
MADE_BY_REBALANCE: Final = "rebalance"
#: How much of a container's id engines' clients show.
SHORT_ID_CHARS = 12


#: How many digests of its image a task's status has at most.
MAX_IMAGE_DIGESTS = 8
#: From this number on, the kills of a service's processes for lack of memory count as repeated.
REPEATED_KILLS = 2


class ContainerStatus(Object, frozen=True):
    """The ID, process ID and exit code of a task's container, once there is a container."""

    container_id: str = ""
    pid: int = 0
    exit_code: int = 0
    #: The engine's name for it. Reported only of users' own containers, which can be renamed.
    name: str = ""

    def is_called(self, ref: str) -> bool:
        """Returns whether ``ref`` names the container: by its reported name, or by at least the first 12
        characters of its ID.
        """
        return bool(ref) and (
            ref == self.name or (len(ref) >= SHORT_ID_CHARS and self.container_id.startswith(ref))
        )


class ContainerTraits(Object, frozen=True):
    """The properties of a task's container that the managers cannot tell from the spec, because they also depend
    on the image. The task's node reads them from the inspected container.
    """

    #: Whether the container exposes a port and has a health check.
    has_checked_port: bool = False
    #: Whether the container has a volume that the spec does not name, and that is not declared to be a cache.
    has_image_volume: bool = False
    #: Those of its service's TCP ports on which the task of a Compose project listens at present.
    open_ports: tuple[int, ...] = ()


class TaskStatus(Object, frozen=True):
    """The last observed status of a task. ``message`` is for people; ``err`` is why the task waits or failed.

    Change these texts with ``with_message`` and ``with_error``, which also replace their causes.
    """

    timestamp: datetime = EPOCH
    state: TaskState = TaskState.NEW
    message: str = ""
    err: str = ""
    container_status: ContainerStatus | None = None
    #: The ports published on its host: those of mode ``host``, with the numbers that the engine chose.
    port_status: tuple[PortConfig, ...] = ()
    #: When a leader, by its own clock, first knew that the task runs, and that it has ended or is out of service.
    #: None means that this has not happened, or was not reported.
    running_since: datetime | None = None
    ended_at: datetime | None = None
    #: Whether the task gets no more traffic, and has to end. Its container has failed its health check, unless the
    #: causes say that the container was disconnected from a network or that its process has ended.
    is_out_of_service: bool = msgspec.field(default=False, name="Unhealthy")
    #: The only TCP port that its image exposes, or else 80. Reported only if the task's ``domain_port`` is 0.
    image_port: int = 0
    #: By path, the volumes of its image that have data. Managers record these outside the status.
    image_volumes: dict[str, str] = {}
    #: None until its node has reported them.
    traits: ContainerTraits | None = None
    #: The paths of its mounts that are a ``VOLUME`` of its image, once a project's container has started. Managers
    #: record these with the volumes, not in the status.
    declared_paths: tuple[str, ...] | None = None
    #: Whether the task of a Compose project was ever seen to listen on one of its service's ports.
    has_listened: bool = False
    #: What the message and the error say.
    causes: tuple[TaskCause, ...] = msgspec.field(default=(), name="NotedCauses")
    #: The digests that its container's image has in its registry. Reported only if the spec names no digest.
    image_digests: tuple[str, ...] = ()
    #: What its node has found wrong with the running task's TCP ports for a minute, or None.
    port_fault: Annotated[PortFault | None, Since(11)] = None
    #: How many of its processes the kernel has killed for lack of memory while the task lived on.
    memory_kills: Annotated[int, Since(11)] = 0
    #: When a leader, by its own clock, heard of the last ``REPEATED_KILLS`` of these kills.
    memory_killed_at: Annotated[tuple[datetime, ...], Since(11)] = ()

    def with_message(self, message: str, *causes: TaskCause) -> "TaskStatus":
        """Returns the status with another message, and with that message's causes."""
        of_error = (cause for cause in self.causes if cause not in MESSAGE_CAUSES)
        return replace(self, message=message, causes=(*causes, *of_error))

    def with_error(self, error: str, *causes: TaskCause) -> "TaskStatus":
        """Returns the status with another error, and with that error's causes."""
        of_message = (cause for cause in self.causes if cause in MESSAGE_CAUSES)
        return replace(self, err=error, causes=(*of_message, *causes))

    @property
    def open_ports(self) -> tuple[int, ...]:
        """The open ports in the task's traits, or none before its node has reported these."""
        return self.traits.open_ports if self.traits is not None else ()

    @property
    def has_process(self) -> bool:
        """Whether the task's container runs, also before it is healthy. It is also true for a stopped standalone
        container, whose task stays in the state ``running``.
        """
        has_pid = self.container_status is not None and self.container_status.pid > 0
        return self.state is TaskState.RUNNING or (self.state is TaskState.STARTING and has_pid)

    @property
    def is_paused(self) -> bool:
        """Whether the task's container is paused."""
        return self.state is TaskState.RUNNING and TaskCause.PAUSED in self.causes

    @property
    def unhealthy(self) -> bool:
        """Whether the task's container ran, and has then failed its health check."""
        has_other_cause = TaskCause.DISCONNECTED in self.causes or TaskCause.EXIT_UNREPORTED in self.causes
        return self.is_out_of_service and not has_other_cause

    @property
    def is_stuck(self) -> bool:
        """Whether the task's node has reported that a step of the task hangs."""
        return TaskCause.STEP_HANGS in self.causes and not self.state.ended

    @property
    def can_serve(self) -> bool:
        """Whether the task's container runs, is healthy and is not paused."""
        return self.state is TaskState.RUNNING and not (self.is_out_of_service or (self.causes and self.is_paused))

    @property
    def is_stopped(self) -> bool:
        """Whether the standalone container that this task stands for is stopped. Such a task runs nothing, and
        only holds the address of a user's container on an overlay network.
        """
        return self.state is TaskState.RUNNING and TaskCause.STOPPED in self.causes

    @property
    def was_interrupted(self) -> bool:
        """Whether the task failed because a user or the engine stopped its container, or because the container was
        disconnected from one of its networks.
        """
        return self.state is TaskState.FAILED and TaskCause.INTERRUPTED in self.causes


class TaskNetwork(Object, frozen=True):
    """A task's addresses on one network. ``addr`` carries its mask (``10.0.1.3/24``)."""

    network_id: str
    addr: str = ""
    mac: str = ""


#: The engine's own networks. A task on one of them has no address of the cluster's there.
ENGINE_NETWORKS = ("host", "none", "bridge")


class TaskEvent(Object, frozen=True):
    """An entry of a task's history, which records one decision of the leader about the task."""

    at: datetime = EPOCH
    #: ``made``, ``kept``, ``updated``, ``placed``, ``held``, ``released`` or ``stopped``.
    event: str = ""
    #: The reason and its details, for people.
    why: str = ""
    detail: str = ""
    #: The service's ``spec_version`` at that time.
    spec_version: int = 0
    #: What ``why`` says. Set only for a placement, as the task has the causes of its creation and of its stop.
    cause: DecisionCause | None = msgspec.field(default=None, name="NotedCause")


class PastFailure(Object, frozen=True):
    """What a later task of the same slot remembers of a task that has ended by itself."""

    task_id: str = ""
    node_id: str = ""
    created_at: datetime = EPOCH
    status: TaskStatus = TaskStatus()


class UnnamedVolumes(Object, frozen=True):
    """The anonymous volumes in which a task outside Compose projects has data, apart from a known database's."""

    #: The volumes' names, by their paths in the container. Once they are left behind, only those that the replica
    #: has lost.
    names: dict[str, str] = {}
    #: Whether the task has taken over volumes from an earlier task.
    is_reused: bool = False
    #: How many tasks in a row have failed to start on the reused volumes. It includes this task once it has ended.
    failed_starts: int = 0
    #: Whether the replica has gone on without the volumes, so that the task's node moves them into its trash.
    is_left_behind: bool = False


class Task(Object, frozen=True):
    """The stored record of a task, which is one attempt to run one container of a service. A task without a
    service only holds the address of a user's standalone container on an overlay network.
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    service_id: str = ""
    service_name: str = ""
    service_labels: dict[str, str] = {}
    #: The number of the replica that the task fills, from 1; 0 for the task of a global service or without a
    #: service.
    slot: int = 0
    node_id: str = ""
    spec: TaskSpec = TaskSpec()
    status: TaskStatus = TaskStatus()
    desired_state: TaskState = TaskState.RUNNING
    networks: tuple[TaskNetwork, ...] = ()
    #: The service's published ports when the task was created.
    ports: tuple[PortConfig, ...] = ()
    #: The network on which the routing mesh reached its service when the task was created, if any.
    mesh_network_id: str = ""
    #: Why the task was created: words, or a keyword (``scale``, ``restart``, ``update`` or ``rebalance``).
    reason: str = ""
    #: Why the task was told to end.
    stop_reason: str = ""
    #: The service's ``spec_version`` when the task was created, or that of the task whose settings it has kept.
    spec_version: int = 0
    #: The run of a job that the task belongs to; None if the service is not a job.
    job_iteration: int | None = None
    #: The generic resources of its node that the task was given.
    generic_resources: tuple[GenericResource, ...] = ()
    #: What the task is held for, in words.
    waiting_for: str = ""
    history: tuple[TaskEvent, ...] = ()
    pull_auth: RegistryAuth = RegistryAuth()
    #: How many times a task of this spec in its slot was replaced because it had ended, this time included.
    restarts: int = 0
    #: The cluster's log driver when the task was created, for a spec that names none.
    log_driver: Driver | None = None
    #: The service's ``image_key`` when the task was created. Empty also in a task of an earlier release.
    image_key: str = ""
    #: The service's ``build_architecture``, which belongs to that key.
    build_architecture: str = ""
    #: The ID of the slot's running task that this task is to take over from. In a stop-first update, that task is
    #: stopped once this task is prepared. ``swarm rebalance`` sets the field too.
    replaces: str = ""
    #: The task's volumes that have a ``uid``, as they were when the task was placed.
    volumes: tuple[TaskVolume, ...] = ()
    #: The port on which it serves its service's domains; 0 means the image's. None without domains.
    domain_port: int | None = None
    domain_target: DomainTarget = DomainTarget()
    #: Replaces the grace period of its spec: ``ServiceStop.grace_ns``.
    stop_grace_ns: int | None = None
    #: For a sidecar, once it is placed: the ``container_name`` of the task whose network namespace it uses.
    network_container: str = ""
    #: The recorded paths that contain the task's mounts, from ``Service.paths``.
    paths: tuple[str, ...] = ()
    #: Whether the task is ready only once it listens on one of its service's ports, however long that takes.
    must_listen: bool = False
    #: The TCP ports on which the old task of its slot listens. The task is ready only once it listens on each of
    #: them that its service still has. The field is emptied when the old task is told to stop.
    inherited_ports: tuple[int, ...] = ()
    #: Whether the task gets ``SLOW_START_S`` to become healthy, even if its health check gives up sooner.
    may_start_slowly: bool = False
    #: The last tasks of its slot that have failed in a row before it, the newest first.
    past_failures: tuple[PastFailure, ...] = ()
    #: What ``reason`` says, unless it is one of the keywords, such as ``restart``.
    cause: DecisionCause | None = msgspec.field(default=None, name="NotedCause")
    #: What ``stop_reason`` says.
    stop_cause: DecisionCause | None = msgspec.field(default=None, name="NotedStopCause")
    #: Whether an update goes on while no node can take the task, because the slot's old task is no better off.
    may_lack_node: bool = False
    #: Whether the slot's old task has completed, or there was none. It is set only during an update.
    may_complete: bool = False
    #: Since when the slot has waited for a node, if the task replaces a task that had no node.
    needed_since: datetime | None = None
    #: For each mount with a known database's data or a path to record on which the task's node has reported, by
    #: the mount's source: whether the data is on a file server.
    is_on_file_server: dict[str, bool] = {}
    #: None until the task's node has reported data in such a volume.
    unnamed_volumes: Annotated[UnnamedVolumes | None, Since(11)] = None
    #: The task is rejected if its image's port is one of these, as a published port would then bypass the
    #: protection of its domains.
    forbidden_image_ports: Annotated[tuple[int, ...], Since(11)] = ()

    def with_stop_reason(self, reason: str | Caused[DecisionCause]) -> "Task":
        """Returns the task with another stop reason, and with that reason's cause."""
        text, cause = caused(reason)
        return replace(self, stop_reason=text, stop_cause=cause)

    @property
    def network_task_id(self) -> str:
        """The ID of the other service's task whose network namespace this task uses. Empty if this task has its
        own, or has no node yet.
        """
        return self.network_container.rpartition(".")[2]

    @property
    def is_wanted(self) -> bool:
        """Whether the task is to run or, for a job, to run to its end."""
        return self.desired_state.is_wanted

    @property
    def is_successor(self) -> bool:
        """Whether the task is being prepared, in a stop-first update, to take over from the running task whose ID
        is in ``replaces``. Its desired state is then ``ready``, and it has not ended.
        """
        return bool(self.replaces) and self.desired_state is TaskState.READY and not self.status.state.ended

    @property
    def is_serving(self) -> bool:
        """Whether the task may get traffic: it runs, is healthy, is not paused, and is to go on."""
        return self.desired_state.is_wanted and self.status.can_serve

    @property
    def shares_network_namespace(self) -> bool:
        """Whether the task runs in the network namespace of its host, or of another task."""
        return bool(self.network_container) or any(network.target == "host" for network in self.spec.networks)

    @property
    def is_attachment(self) -> bool:
        """Whether the task runs nothing, and only holds the address of a user's standalone container on an overlay
        network.
        """
        return self.spec.network_attachment_spec is not None

    @property
    def own_names(self) -> tuple[str, ...]:
        """The DNS names of the standalone container for which this task holds an address on an overlay network:
        the container's name, as last reported, and then its aliases. Empty for the task of a service.
        """
        spec = self.spec.network_attachment_spec
        if spec is None:
            return ()
        seen = self.status.container_status
        names = (seen.name, *spec.names[1:]) if seen is not None and seen.name else spec.names
        return tuple(dict.fromkeys(name for name in names if name))

    @property
    def waits_for_address(self) -> bool:
        """Whether the task is pending because one of its networks had no free address for it."""
        return self.status.state is TaskState.PENDING and len(self.networks) < len(self.network_ids)

    @property
    def is_placed(self) -> bool:
        """Whether the scheduler placed the task. A task of a global service has its node even before that."""
        return bool(self.node_id) and self.status.state.rank >= TaskState.ASSIGNED.rank

    @property
    def lacks_node(self) -> bool:
        """Whether the scheduler has tried to place the task, and has found no suitable node."""
        return not self.is_placed and TaskCause.NO_SUITABLE_NODE in self.status.causes

    @property
    def is_stranded(self) -> bool:
        """Whether the task is to run and finds no node, for a reason other than its service's new version."""
        return self.may_lack_node and self.is_wanted and self.lacks_node

    @property
    def slot_key(self) -> int | str:
        """What identifies the task's slot within its service: the replica's number or, for a global service, the
        node's ID.
        """
        return self.slot or self.node_id

    @property
    def number(self) -> int | None:
        """The number of the task's replica as users see it, such as 3 in ``web.3``. As with Docker, it counts from
        0 for jobs and otherwise from 1. None for a global service's task.
        """
        if not self.slot:
            return None
        return self.slot if self.job_iteration is None else self.slot - 1

    @property
    def slot_name(self) -> str:
        """The part of the task's name that follows the service's name: the replica's number, as in ``web.3``, or
        the node's ID for a global service's task.
        """
        return self.node_id if self.number is None else str(self.number)

    @property
    def http_port(self) -> int:
        """The task's port to which the HTTPS proxy sends the requests for domains that name no port of their own.
        It is the service's configured port, or else the port that the task's node has read from the image. 0 if
        the service has no domains, or the node has not reported that port yet.
        """
        return 0 if self.domain_port is None else self.domain_port or self.status.image_port

    @property
    def stop_grace_s(self) -> float:
        """How many seconds the task's container may take to end after its stop signal, before it is killed."""
        return self.spec.stop_grace_s if self.stop_grace_ns is None else self.stop_grace_ns / SECOND_NS

    @property
    def drain_timeout_s(self) -> float:
        """For how many seconds the task's stop signal may be delayed, so that the HTTPS proxies can finish the
        requests that they have sent to it. That is the task's stop grace period. It is 0 if its service has no
        domains, and for a task that is out of service, whose requests are unlikely to end.
        """
        return 0.0 if self.domain_port is None or self.status.is_out_of_service else self.stop_grace_s

    @property
    def stop_timeout_s(self) -> float:
        """How long the task may take to end once it is told to: the time for draining requests plus the grace
        period.
        """
        return self.drain_timeout_s + self.stop_grace_s

    def port_of(self, domain: Domain) -> int:
        """Returns the task's port to which the proxy sends the requests for one domain."""
        return self.domain_target.ports.get(str(domain), self.http_port)

    @property
    def network_ids(self) -> tuple[str, ...]:
        """The IDs of the overlay networks that the task joins: those of its spec, in order, and then the one on
        which the routing mesh reaches it, each once. ``host``, ``none`` and ``bridge`` are left out.
        """
        attached = (attachment.target for attachment in self.spec.networks)
        targets = [target for target in attached if target not in ENGINE_NETWORKS]
        return tuple(dict.fromkeys([*targets, self.mesh_network_id] if self.mesh_network_id else targets))

    @property
    def name(self) -> str:
        """The task's name for users, such as ``web.3``, or ``web.NODE`` for a global service. The tasks that
        follow one another as the same replica share it. A task that only stands for a standalone container has
        that container's name.

        Code identifies a replica by ``slot_key`` instead.
        """
        if self.is_attachment:
            return next(iter(self.own_names), self.id)
        return f"{self.service_name}.{self.slot_name}"

    @property
    def container_name(self) -> str:
        """The name that the engine has for the container of a service's task: ``web.3.<id>``."""
        return f"{self.name}.{self.id}"
