"""Services: the spec that users write, named as in Docker's API, and what the cluster adds to it."""

from datetime import datetime
from enum import Enum
from typing import Annotated

import msgspec

from pyswarm.common.causes import NO_FACTS, UpdateCause, UpdateFacts
from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.container import ContainerSpec, Driver, HostOptions
from pyswarm.common.types.domain import Domain, DomainOptions, DomainTarget
from pyswarm.common.types.node import Platform, Resources

SECOND_NS = 1_000_000_000
#: The service label that, when ``true``, makes each host prefer its own ready tasks for published ports.
PREFER_LOCAL_LABEL = "pyswarm.mesh.prefer-local"
#: The service label that says how many replicas get a new version before the update waits for its promotion.
CANARY_LABEL = "pyswarm.update.canary"


class Limit(Object, frozen=True):
    """The upper limits for a task's CPU, memory and processes, which the engine enforces; 0 means no limit."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    pids: int = 0


class ResourceRequirements(Object, frozen=True):
    """A task's resources: ``reservations`` decide which nodes it fits on, and ``limits`` how much it may use."""

    limits: Limit = Limit()
    reservations: Resources = Resources()
    #: Swap in addition to memory; -1 means unlimited, None the engine's default.
    swap_bytes: int | None = None
    memory_swappiness: int | None = None


class RestartPolicy(Object, frozen=True):
    """Says when a task that has ended is replaced. ``condition`` is ``none``, ``on-failure`` or ``any``. None in
    the other fields means the default.
    """

    condition: str = "any"
    delay_ns: int | None = None
    max_attempts: int | None = None
    window_ns: int | None = None

    @property
    def effective_delay_s(self) -> float:
        """Seconds between a task's end and its replacement's start: 5 unless set."""
        return (5 * SECOND_NS if self.delay_ns is None else self.delay_ns) / SECOND_NS


class NetworkAttachmentConfig(Object, frozen=True):
    """A network that the tasks join. In a stored spec, ``target`` is the ID of an overlay network, or ``host``,
    ``none`` or ``bridge``.
    """

    target: str = ""
    aliases: tuple[str, ...] = ()
    driver_opts: dict[str, str] = {}
    #: The fixed address, without a mask, that each task has on this network. Empty if any address will do.
    ipv4_address: str = ""


class SpreadOver(Object, frozen=True):
    """The label over whose values tasks are spread: ``node.labels.N`` or ``engine.labels.N``."""

    spread_descriptor: str = ""


class PlacementPreference(Object, frozen=True):
    """A preference for spreading a service's tasks evenly over the values of a label. Several preferences are the
    levels of a tree.
    """

    spread: SpreadOver | None = None


class Placement(Object, frozen=True):
    """Where tasks may run: constraints for nodes, how tasks are spread, and how many one node takes (0: any)."""

    constraints: tuple[str, ...] = ()
    preferences: tuple[PlacementPreference, ...] = ()
    max_replicas: int = 0
    platforms: tuple[Platform, ...] = ()


class NetworkAttachmentSpec(Object, frozen=True):
    """Describes a user's standalone container on a network of the cluster."""

    #: The names by which other containers find it. The first is the name that was given to the engine, and is
    #: empty if the engine chose one. The others are aliases. See ``Task.own_names``.
    names: tuple[str, ...] = ()
    #: The servers that the container asks for names outside the cluster.
    nameservers: tuple[str, ...] = ()


class TaskSpec(Object, frozen=True):
    """The template for the tasks of a service: their container, resources, restart policy, networks and placement.
    An update of the service that changes it usually replaces the tasks.
    """

    container_spec: ContainerSpec = ContainerSpec()
    resources: ResourceRequirements = ResourceRequirements()
    restart_policy: RestartPolicy = RestartPolicy()
    networks: tuple[NetworkAttachmentConfig, ...] = ()
    #: A counter that is raised to replace the tasks although nothing else has changed.
    force_update: int = 0
    runtime: str = ""
    placement: Placement = Placement()
    log_driver: Driver | None = None
    pyswarm: HostOptions = HostOptions()
    #: Set for a task without a service, which only stands for a user's own container on a network.
    network_attachment_spec: NetworkAttachmentSpec | None = None

    @property
    def fixed_addresses(self) -> dict[str, str]:
        """The tasks' fixed addresses, without masks, by network."""
        return {attached.target: attached.ipv4_address for attached in self.networks if attached.ipv4_address}

    @property
    def stop_grace_s(self) -> float:
        """How many seconds a container may take to end after its stop signal, before it is killed: 10 unless
        set.
        """
        given = self.container_spec.stop_grace_period_ns
        return (10 * SECOND_NS if given is None else given) / SECOND_NS


class ReplicatedMode(Object, frozen=True):
    """The mode of a service that runs a fixed number of tasks, spread over the nodes. None means 1."""

    replicas: int | None = None


class GlobalService(Object, frozen=True):
    """The mode of a service that runs one task on each suitable node."""


class ReplicatedJob(Object, frozen=True):
    """The mode of a job that runs ``total_completions`` tasks to their end, at most ``max_concurrent`` at once.

    None means 1 for ``max_concurrent``, and the value of ``max_concurrent`` for ``total_completions``.
    """

    max_concurrent: int | None = None
    total_completions: int | None = None


class GlobalJob(Object, frozen=True):
    """The mode of a job that runs one task to its end on each suitable node."""


class ServiceMode(Object, frozen=True):
    """Says whether a service is replicated or global, and whether it is a job. In a valid spec, at most one of the
    fields is set, and none means replicated.
    """

    replicated: ReplicatedMode | None = None
    #: Docker's ``Global``, which is a keyword in Python.
    everywhere: GlobalService | None = msgspec.field(default=None, name="Global")
    replicated_job: ReplicatedJob | None = None
    global_job: GlobalJob | None = None

    @property
    def kind(self) -> str:
        """The mode's name: ``replicated`` (also when no field is set), ``global``, ``replicated-job`` or
        ``global-job``.
        """
        if self.everywhere is not None:
            return "global"
        if self.replicated_job is not None:
            return "replicated-job"
        return "global-job" if self.global_job is not None else "replicated"

    @property
    def is_job(self) -> bool:
        """Whether the service is a job, whose tasks are supposed to end."""
        return self.replicated_job is not None or self.global_job is not None

    @property
    def is_global(self) -> bool:
        """Whether there is one task for each node, rather than a given number."""
        return self.everywhere is not None or self.global_job is not None


class UpdateConfig(Object, frozen=True):
    """The settings for a rolling update or a rollback of a service."""

    #: How many tasks are replaced at once; 0 means all.
    parallelism: int = 1
    delay_ns: int = 0
    failure_action: str = "pause"
    #: For how long each new task is watched for a failure.
    monitor_ns: int = 5 * SECOND_NS
    max_failure_ratio: float = 0.0
    #: Whether a slot's old task is stopped before the new task starts (``stop-first``), or after
    #: (``start-first``).
    order: str = "stop-first"


class PortConfig(Object, frozen=True):
    """A port that a service publishes.

    With the ``publish_mode`` ``ingress`` it answers on every node, and with ``host`` only where a task runs. A
    ``published_port`` of 0 in a spec lets the swarm or the engine choose the number.
    """

    name: str = ""
    protocol: str = "tcp"
    target_port: int = 0
    published_port: int = 0
    publish_mode: str = "ingress"
    #: For mode ``host``: the address of the host on which the port is published; empty means all.
    host_ip: str = msgspec.field(default="", name="HostIP")


class EndpointSpec(Object, frozen=True):
    """How the service is reached. ``mode``: ``vip`` (also when empty) or ``dnsrr``."""

    mode: str = ""
    ports: tuple[PortConfig, ...] = ()


class VirtualIP(Object, frozen=True):
    """A service's virtual IP on one of its networks; ``addr`` carries its mask."""

    network_id: str = ""
    addr: str = ""


class Endpoint(Object, frozen=True):
    """The ports and addresses at which the cluster makes a service reachable."""

    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualIP, ...] = ()
    #: The network on which the service's ingress ports and domains reach the tasks; empty if it has neither.
    mesh_network_id: str = ""
    #: The domains that the proxy routes to the service, from the labels that ``common.domains.labels`` reads.
    domains: tuple[Domain, ...] = ()
    #: The port on which new tasks serve HTTP; 0 means the image's.
    domain_port: int = 0
    #: The id of the secret with the user's own certificate; empty if the swarm provides one.
    domain_certificate: str = ""
    domain_options: DomainOptions = DomainOptions()
    #: How the proxy reaches new tasks.
    domain_target: DomainTarget = DomainTarget()
    #: The networks of the clients that reach ``ports``; empty for all.
    ports_allow: tuple[str, ...] = ()
    #: The fixed addresses that the service owns, with masks, by network ID. It has no virtual IP on these
    #: networks.
    fixed_addresses: dict[str, str] = {}

    @property
    def exclusive_part(self) -> str:
        """What a task must give up before its replacement can start: "host port" for a fixed port in host mode,
        "fixed address", or "" if there is no such thing.
        """
        if any(port.publish_mode == "host" and port.published_port for port in self.ports):
            return "host port"
        return "fixed address" if self.fixed_addresses else ""

    @property
    def has_domain_options(self) -> bool:
        """Whether the service's domains have an option (such as a login), a port of their own or another protocol
        than HTTP.
        """
        return self.domain_options != DomainOptions() or self.domain_target != DomainTarget()


class Dependency(Object, frozen=True):
    """Says that a service's tasks wait until another service, given by name, has reached ``condition``:
    ``started``, ``healthy`` or ``completed``.
    """

    service: str = ""
    condition: str = "started"


class ServiceExtras(Object, frozen=True):
    """A service's settings that Docker's services do not have. In the API's JSON they are under ``Pyswarm``."""

    depends_on: tuple[Dependency, ...] = ()
    #: How long an update may go without progress.
    progress_deadline_ns: int = 600 * SECOND_NS
    #: ``follow``: a slot's tasks stay on the node with its named volumes. ``free``: they may run on any node.
    volume_placement: str = "follow"
    #: The key (``common.docker.image_content``) of the content that the image's name meant when the service got
    #: this spec. Empty if a registry's digest identifies the content, or no node had the image. Managers fill in
    #: this field and the next two, and do not show them.
    image_key: str = ""
    #: Whether the key has changed while the task template stayed the same, so that tasks without a key have an
    #: older build.
    image_rebuilt: bool = False
    #: The image's CPU architecture, if the image is a build of a Compose project. No other image of the same name
    #: may then stand in for it.
    build_architecture: str = ""
    #: The names of services that are about to share its volumes. Until these volumes have a node, its tasks wait
    #: for those services to be created, so that the node is chosen for all of them.
    placed_with: tuple[str, ...] = ()


class ServiceSpec(Object, frozen=True):
    """The definition of a service, which the user gives. The managers complete it when they store it, for example
    with the IDs of its networks.
    """

    name: str = ""
    labels: dict[str, str] = {}
    task_template: TaskSpec = TaskSpec()
    mode: ServiceMode = ServiceMode()
    update_config: UpdateConfig | None = None
    endpoint_spec: EndpointSpec | None = None
    rollback_config: UpdateConfig | None = None
    pyswarm: ServiceExtras = ServiceExtras()

    @property
    def image(self) -> str:
        """The name of the image of the tasks' containers, which may include a digest."""
        return self.task_template.container_spec.image

    @property
    def replicas(self) -> int:
        """How many tasks of a replicated service the user wants."""
        if self.mode.replicated is None or self.mode.replicated.replicas is None:
            return 1
        return self.mode.replicated.replicas

    @property
    def canary_count(self) -> int:
        """How many replicas get a new version before the update waits for its promotion; 0 if it does not wait."""
        text = self.labels.get(CANARY_LABEL, "")
        return int(text) if text.isdecimal() and not self.mode.is_job else 0

    @property
    def max_concurrent(self) -> int:
        """How many tasks of a replicated job run at once."""
        job = self.mode.replicated_job
        return 1 if job is None or job.max_concurrent is None else job.max_concurrent

    @property
    def completions(self) -> int:
        """How many tasks of a replicated job are to end successfully."""
        job = self.mode.replicated_job
        return self.max_concurrent if job is None or job.total_completions is None else job.total_completions


class UpdateStatus(Object, frozen=True):
    """The progress of a service's rolling update or rollback."""

    #: ``updating``, ``paused``, ``completed``, ``rollback_started``, ``rollback_paused`` or
    #: ``rollback_completed``.
    state: str = ""
    started_at: datetime | None = None
    completed_at: datetime | None = None
    message: str = ""
    #: What the message says.
    facts: UpdateFacts = msgspec.field(default=NO_FACTS, name="NotedFacts")

    @property
    def awaits_promotion(self) -> bool:
        """Whether the update's canaries have started, and the other replicas wait for a user."""
        return self.facts.cause is UpdateCause.AWAITS_PROMOTION

    @property
    def docker_state(self) -> str:
        """The state in Docker's API, for which an update that waits for a user is paused."""
        return "paused" if self.awaits_promotion else self.state


class Canaries(Object, frozen=True):
    """The slots that run an update which is not promoted yet. The other slots run the *stable* version, which is
    the service's previous spec. The fields ``stable_*`` have what a task of that version needs beyond the spec.
    """

    #: The numbers of the replicas, or for a global service the IDs of the nodes.
    slots: tuple[str, ...] = ()
    stable_spec_version: int = 0
    stable_ports: tuple[PortConfig, ...] = ()
    stable_mesh_id: str = ""
    #: None if the stable version had no domain.
    stable_domain_port: int | None = None
    stable_domain_target: DomainTarget = DomainTarget()
    #: While a rotation replaces the replicas: the IDs of the versions of secrets and configs that the stable
    #: version had before. The service returns to these versions if the rotation fails.
    rotated_from: tuple[str, ...] = ()
    #: Whether a scale-down has left no more replicas than canaries. One replica then keeps the stable version.
    keeps_stable: Annotated[bool, Since(11)] = False


class ScheduleStatus(Object, frozen=True):
    """The state of a scheduled job, which runs only when it is due or forced."""

    #: None once the job's schedule was removed.
    next_run: datetime | None = None
    #: Whether a run is under way. Only then does the job get tasks.
    is_running: bool = False


class JobStatus(Object, frozen=True):
    """The number of a job's present run, and when it was requested."""

    job_iteration: Version = Version()
    last_execution: datetime = EPOCH
    schedule: ScheduleStatus | None = None


class RegistryAuth(Object, frozen=True):
    """The ``X-Registry-Auth`` header that a client sent. Kept out of ``repr``, so that it cannot get into a
    log."""

    value: str = ""
    #: The swarm's login, which a node tries if the registry refuses ``value``. It is set only in orders to nodes.
    fallback: str = ""

    def __repr__(self) -> str:
        return "RegistryAuth(...)"


class GivenAuth(Object, frozen=True):
    """The registry credentials with which a service's image is pulled."""

    #: The ``X-Registry-Auth`` header, as in ``RegistryAuth``.
    value: str = ""
    #: The user who gave the credentials; empty for somebody without limits.
    given_by: str = ""

    def __repr__(self) -> str:
        return "GivenAuth(...)"


class ServiceStop(Object, frozen=True):
    """Records that a user has stopped a service."""

    at: datetime = EPOCH
    #: Replaces the stop grace period of the service's tasks; 0 kills them at once.
    grace_ns: int | None = None


class ServiceRecovery(Object, frozen=True):
    """Records that a recovery, such as a failover or a restore, has last brought a service back."""

    #: When the service's tasks could start again, or began to wait for their dependencies.
    at: datetime = EPOCH
    #: Whether its new tasks still wait for the dependencies that a recovery brings back too.
    is_waiting: bool = False


class TakeoverStage(Enum):
    """How far this swarm has taken a service over from Docker Swarm."""

    #: The service was created in this swarm.
    NONE = ""
    #: Docker Swarm still runs the service. Here it has neither tasks nor ports.
    PREPARED = "prepared"
    STARTED = "started"


class Service(Object, frozen=True):
    """The stored record of a service: the user's spec, and the state that the cluster keeps for it."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: ServiceSpec = ServiceSpec()
    previous_spec: ServiceSpec | None = None
    update_status: UpdateStatus | None = None
    endpoint: Endpoint = Endpoint()
    #: Grows with each change of the spec, including rollbacks. It stays the same if the service is only scaled or
    #: relabelled while an update or a rollback is under way or paused.
    spec_version: int = 0
    job_status: JobStatus | None = None
    #: When all dependencies of the present spec were found to be met; None while they have yet to be awaited.
    dependencies_met: datetime | None = None
    #: The same as ``dependencies_met`` for the previous spec.
    previous_dependencies_met: datetime | None = None
    pull_auth: GivenAuth = GivenAuth()
    previous_pull_auth: GivenAuth = GivenAuth()
    #: The last version of the service that had another spec, or after which an update has run a job again.
    spec_after: int = 0
    #: The sources of the mounts whose options are settings for pyswarm:
    #: ``manager/resources/volume_records/managed.py``.
    managed_volumes: tuple[str, ...] = ()
    #: While this is set, the service's tasks are told to end and are not replaced. It is not in the spec, so that
    #: stopping is no update and a rollback skips it.
    stopped: ServiceStop | None = None
    #: The service's image with the digest that ``compose pull`` found, for the next ``compose up``.
    pulled_image: str = ""
    #: The recorded paths that contain the service's mounts. These are paths of a host that the swarm keeps like
    #: volumes.
    paths: tuple[str, ...] = ()
    recovery: ServiceRecovery | None = None
    move_in: TakeoverStage = TakeoverStage.NONE
    #: Set from the beginning of an update with canaries until it is promoted or rolled back.
    canaries: Canaries | None = None
    #: Changes when the service gets another version of its application, also by a rollback. A client that waits
    #: for a promotion sees from it whether the update is still the same.
    release_index: Annotated[int, Since(11)] = 0

    @property
    def has_worse_canaries(self) -> bool:
        """Whether the service has canaries that were found to fail more requests than its stable replicas."""
        if self.canaries is None or self.update_status is None:
            return False
        facts = self.update_status.facts
        return facts.cause is UpdateCause.WORSE_CANARIES or (self.awaits_promotion and bool(facts.reason))

    @property
    def awaits_promotion(self) -> bool:
        """Whether the service's canaries have started, and its other replicas wait for a user."""
        return self.update_status is not None and self.update_status.awaits_promotion

    @property
    def update_state(self) -> str:
        """The state of the service's latest update or rollback, or "" if it has had none."""
        return self.update_status.state if self.update_status is not None else ""

    @property
    def job_run(self) -> int | None:
        """The ``job_iteration`` of the tasks of a job's present run; None if the service is no job."""
        return self.job_status.job_iteration.index if self.job_status is not None else None

    @property
    def schedule(self) -> ScheduleStatus | None:
        """The state of the service's schedule; None unless the service is a scheduled job."""
        return self.job_status.schedule if self.job_status is not None else None
