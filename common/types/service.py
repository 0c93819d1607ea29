"""Services: the spec that users write, named as in Docker's API, and what the cluster adds to it."""

from datetime import datetime
from typing import Annotated

import msgspec

from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.container import ContainerSpec, Driver, HostOptions
from pyswarm.common.types.domain import Domain, DomainOptions, DomainTarget
from pyswarm.common.types.node import Platform, Resources

SECOND_NS = 1_000_000_000
#: The service label that, when ``true``, makes each host prefer its own ready tasks for published ports.
PREFER_LOCAL_LABEL = "pyswarm.mesh.prefer-local"


class Limit(Object, frozen=True):
    """Upper limits that the engine enforces; 0 means none."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    pids: int = 0


def _names_things(reserved: Resources) -> bool:
    """Whether a particular resource is asked for. The first release would give any resource of its kind."""
    return any(resource.named_resource_spec is not None for resource in reserved.generic_resources)


class ResourceRequirements(Object, frozen=True):
    """``reservations`` decide which nodes a task fits on, ``limits`` how much it may use."""

    limits: Limit = Limit()
    reservations: Annotated[Resources, Since(2, when=_names_things)] = Resources()
    #: Swap in addition to memory; -1 means unlimited, None the engine's default.
    swap_bytes: int | None = None
    memory_swappiness: int | None = None


class RestartPolicy(Object, frozen=True):
    """When an ended task is replaced: ``none``, ``on-failure`` or ``any``; None means the default."""

    condition: str = "any"
    delay_ns: int | None = None
    max_attempts: int | None = None
    window_ns: int | None = None

    @property
    def effective_delay_s(self) -> float:
        """Seconds between a task's end and its replacement's start: 5 unless set."""
        return (5 * SECOND_NS if self.delay_ns is None else self.delay_ns) / SECOND_NS


class NetworkAttachmentConfig(Object, frozen=True):
    """A network that the tasks join; ``target`` is the network's id once stored. The first release refuses
    ``driver_opts``, and its agents ignore them."""

    target: str = ""
    aliases: tuple[str, ...] = ()
    driver_opts: Annotated[dict[str, str], Since(2)] = {}


class SpreadOver(Object, frozen=True):
    """The label over whose values tasks are spread: ``node.labels.N`` or ``engine.labels.N``."""

    spread_descriptor: str = ""


class PlacementPreference(Object, frozen=True):
    """One level of the tree over which tasks are spread."""

    spread: SpreadOver | None = None


class Placement(Object, frozen=True):
    """Where tasks may run: constraints for nodes, how tasks are spread, and how many one node takes (0: any)."""

    constraints: tuple[str, ...] = ()
    preferences: tuple[PlacementPreference, ...] = ()
    max_replicas: int = 0
    platforms: tuple[Platform, ...] = ()


class NetworkAttachmentSpec(Object, frozen=True):
    """A user's own container on a network of the cluster: others find it there by ``names``, and it asks
    ``nameservers`` for names that are not the cluster's. The first name is the one given to the engine, empty if
    the engine chose it; the others are aliases. See ``Task.own_names``."""

    names: tuple[str, ...] = ()
    nameservers: tuple[str, ...] = ()


class TaskSpec(Object, frozen=True):
    """What the tasks of a service are like. Tasks are only replaced when their spec changes."""

    container_spec: ContainerSpec = ContainerSpec()
    resources: ResourceRequirements = ResourceRequirements()
    restart_policy: RestartPolicy = RestartPolicy()
    networks: tuple[NetworkAttachmentConfig, ...] = ()
    force_update: int = 0
    runtime: str = ""
    placement: Placement = Placement()
    log_driver: Driver | None = None
    pyswarm: HostOptions = HostOptions()
    #: Set for a task without a service, which only stands for a user's own container on a network.
    network_attachment_spec: NetworkAttachmentSpec | None = None

    @property
    def stop_grace_s(self) -> float:
        """How many seconds its container may take to end by itself: 10 unless set."""
        given = self.container_spec.stop_grace_period_ns
        return (10 * SECOND_NS if given is None else given) / SECOND_NS


class ReplicatedMode(Object, frozen=True):
    """A number of tasks, spread over the nodes. None means 1."""

    replicas: int | None = None


class GlobalService(Object, frozen=True):
    """One task on each suitable node."""


class ReplicatedJob(Object, frozen=True):
    """Tasks that end: ``total_completions`` in total, ``max_concurrent`` at once.

    None means 1 for ``max_concurrent``, and the value of ``max_concurrent`` for ``total_completions``.
    """

    max_concurrent: int | None = None
    total_completions: int | None = None


class GlobalJob(Object, frozen=True):
    """One task that ends on each suitable node."""


class ServiceMode(Object, frozen=True):
    """Exactly one of its fields is set."""

    replicated: ReplicatedMode | None = None
    #: ``global`` is a keyword of Python.
    everywhere: GlobalService | None = msgspec.field(default=None, name="Global")
    replicated_job: ReplicatedJob | None = None
    global_job: GlobalJob | None = None

    @property
    def kind(self) -> str:
        """``replicated`` (also when nothing is set), ``global``, ``replicated-job`` or ``global-job``."""
        if self.everywhere is not None:
            return "global"
        if self.replicated_job is not None:
            return "replicated-job"
        return "global-job" if self.global_job is not None else "replicated"

    @property
    def is_job(self) -> bool:
        """Whether its tasks are supposed to end."""
        return self.replicated_job is not None or self.global_job is not None

    @property
    def is_global(self) -> bool:
        """Whether there is one task for each node, rather than a given number."""
        return self.everywhere is not None or self.global_job is not None


class UpdateConfig(Object, frozen=True):
    """How tasks are replaced: ``parallelism`` at once (0 = all), ``delay`` between, ``order`` within a slot."""

    parallelism: int = 1
    delay_ns: int = 0
    failure_action: str = "pause"
    monitor_ns: int = 5 * SECOND_NS
    max_failure_ratio: float = 0.0
    order: str = "stop-first"


class PortConfig(Object, frozen=True):
    """A published port. ``publish_mode``: ``ingress`` on every node, ``host`` where a task runs.

    ``published_port`` 0 in a spec means any; in ``Endpoint.ports`` it is the one chosen.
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
    """A service's own address on one of its networks; ``addr`` carries its mask."""

    network_id: str = ""
    addr: str = ""


class Endpoint(Object, frozen=True):
    """The ports and addresses at which the cluster makes a service reachable."""

    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualIP, ...] = ()
    #: The network on which its ingress ports and its domains reach the tasks; empty without either.
    mesh_network_id: str = ""
    #: What the proxy routes to it, from the labels that ``common.domains.labels`` reads.
    domains: Annotated[tuple[Domain, ...], Since(3)] = ()
    #: The port on which new tasks serve HTTP; 0 means the image's.
    domain_port: Annotated[int, Since(3)] = 0
    #: The id of the secret with the user's own certificate; empty if the swarm provides one.
    domain_certificate: Annotated[str, Since(3)] = ""
    domain_options: Annotated[DomainOptions, Since(4)] = DomainOptions()
    #: That of new tasks.
    domain_target: Annotated[DomainTarget, Since(4)] = DomainTarget()
    #: The networks of the clients that reach ``ports``; empty for all.
    ports_allow: Annotated[tuple[str, ...], Since(5)] = ()

    @property
    def has_domain_options(self) -> bool:
        """Whether its domains use anything that release 0.3 does not know."""
        return self.domain_options != DomainOptions() or self.domain_target != DomainTarget()


class Dependency(Object, frozen=True):
    """A service, by name, that must first reach ``condition``: ``started``, ``healthy`` or ``completed``."""

    service: str = ""
    condition: str = "started"


class ServiceExtras(Object, frozen=True):
    """Settings that Docker's services do not have. In the API's JSON they are under ``Pyswarm``."""

    depends_on: tuple[Dependency, ...] = ()
    #: How long an update may go without progress.
    progress_deadline_ns: int = 600 * SECOND_NS
    #: ``follow``: a slot's tasks stay on the node with its named volumes. ``free``: they may run on any node.
    volume_placement: str = "follow"
    #: Filled in by managers, and not shown: the content that the image's name meant when the service got this
    #: spec, by its key (``common.docker.image_content``). Empty if a registry's digest says that, or no node
    #: had it.
    image_key: Annotated[str, Since(2)] = ""
    #: Likewise: the key has changed while the task template stayed, so tasks without a key have an older build.
    image_rebuilt: Annotated[bool, Since(3)] = False
    #: Likewise: if that content is a build of a Compose project, its CPU architecture. No other image of the name
    #: may stand in for it then.
    build_architecture: Annotated[str, Since(5)] = ""
    #: The names of services that are about to share its volumes. Until these volumes have a node, its tasks wait
    #: for those services to be created, so that the node is chosen for all of them.
    placed_with: Annotated[tuple[str, ...], Since(4)] = ()


class ServiceSpec(Object, frozen=True):
    """What the user asked for."""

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
        """The image of the tasks' containers, as the user named it."""
        return self.task_template.container_spec.image

    @property
    def replicas(self) -> int:
        """How many tasks of a replicated service the user wants."""
        if self.mode.replicated is None or self.mode.replicated.replicas is None:
            return 1
        return self.mode.replicated.replicas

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
    """How a rolling update is doing: ``updating``, ``paused``, ``completed``, ``rollback_started``,
    ``rollback_paused`` or ``rollback_completed``."""

    state: str = ""
    started_at: datetime | None = None
    completed_at: datetime | None = None
    message: str = ""


class ScheduleStatus(Object, frozen=True):
    """The state of a job that runs only when it is due or forced. ``next_run`` is None once its schedule was
    removed. Only while ``is_running`` does the job get tasks."""

    next_run: datetime | None = None
    is_running: bool = False


class JobStatus(Object, frozen=True):
    """The number of a job's present run, and when it was requested."""

    job_iteration: Version = Version()
    last_execution: datetime = EPOCH
    schedule: Annotated[ScheduleStatus | None, Since(4)] = None


class RegistryAuth(Object, frozen=True):
    """The ``X-Registry-Auth`` header that a client sent. Kept out of ``repr``, so that it cannot get into a
    log."""

    value: str = ""

    def __repr__(self) -> str:
        return "RegistryAuth(...)"


class GivenAuth(Object, frozen=True):
    """The credentials of a service. ``value`` is that of a ``RegistryAuth``; ``given_by`` is the user who gave it,
    and empty for somebody without limits."""

    value: str = ""
    given_by: Annotated[str, Since(2)] = ""

    def __repr__(self) -> str:
        return "GivenAuth(...)"


class ServiceStop(Object, frozen=True):
    """A user has stopped the service. ``grace_ns`` replaces the grace period of its tasks; 0 kills them."""

    at: datetime = EPOCH
    grace_ns: int | None = None


class Service(Object, frozen=True):
    """A service as stored. ``spec_version`` grows with each change of the spec, including rollbacks, except for
    changes that do not affect an update; ``spec_after`` is the last version of the service that had another
    spec, or after which an update has run a job again."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: ServiceSpec = ServiceSpec()
    previous_spec: ServiceSpec | None = None
    update_status: UpdateStatus | None = None
    endpoint: Endpoint = Endpoint()
    spec_version: int = 0
    job_status: JobStatus | None = None
    #: When all its present dependencies were first met.
    dependencies_met: datetime | None = None
    #: The same for the previous spec.
    previous_dependencies_met: datetime | None = None
    pull_auth: GivenAuth = GivenAuth()
    previous_pull_auth: GivenAuth = GivenAuth()
    spec_after: int = 0
    #: The sources of the mounts whose options are settings for pyswarm:
    #: ``manager/resources/volume_records/managed.py``.
    managed_volumes: Annotated[tuple[str, ...], Since(3)] = ()
    #: While set, it has no tasks. This is not in the spec, so that stopping is no update and a rollback skips it.
    stopped: Annotated[ServiceStop | None, Since(4)] = None
    #: Its image with the digest that ``compose pull`` found, for the next ``compose up``.
    pulled_image: Annotated[str, Since(4)] = ""
    #: The paths of a host that contain its mounts and have the records of volumes.
    paths: Annotated[tuple[str, ...], Since(5)] = ()

    @property
    def schedule(self) -> ScheduleStatus | None:
        """None unless it is a scheduled job."""
        return self.job_status.schedule if self.job_status is not None else None

    @property
    def has_new_build(self) -> bool:
        """Whether its spec has another build of the image than its previous spec."""
        extras, before = self.spec.pyswarm, self.previous_spec
        return extras.image_rebuilt and before is not None and before.pyswarm.image_key != extras.image_key

    @property
    def has_vips(self) -> bool:
        """Whether its name resolves to a virtual IP rather than to its tasks' addresses."""
        return self.spec.endpoint_spec is None or self.spec.endpoint_spec.mode != "dnsrr"
