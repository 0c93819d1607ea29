"""Parses the specs that clients send as Docker's JSON into the objects that the cluster stores."""

from typing import Annotated, Any

from msgspec import Meta
from msgspec.structs import asdict, replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import (
    BindOptions,
    CASettings,
    ClusterExtras,
    ClusterSpec,
    ConfigSpec,
    Driver,
    ExternalCA,
    HttpsSettings,
    NetworkAttachmentConfig,
    NetworkSpec,
    NodeSpec,
    RaftSettings,
    SecretSpec,
    ServiceSpec,
    TaskSpec,
)
from pyswarm.common.types.base import Object
from pyswarm.common.types.cluster import ALLOWED_AT_INIT, Policy
from pyswarm.common.types.large_data import LargeBackups
from pyswarm.common.types.network import IPAMConfig
from pyswarm.common.types.takeover import FormerSwarm
from pyswarm.common.values import new_swarm
from pyswarm.gateway.docker_json.docker_fields import EXTRAS
from pyswarm.gateway.docker_json.fields import Body, not_supported, read


class ServiceRequest(ServiceSpec, frozen=True):
    """The body of a request to create or update a service."""

    #: Old clients send a service's networks here, and not in its task template.
    networks: tuple[NetworkAttachmentConfig, ...] = ()


def read_service(raw: Any) -> Body[ServiceRequest]:
    """Reads the JSON of a service spec. Raises InvalidArgument for what is invalid or not supported."""
    return read(raw, ServiceRequest, "service spec")


def service_spec(raw: Any, present: ServiceSpec | None = None) -> ServiceSpec:
    """Parses a service spec from Docker's JSON, as ``read_service`` and ``to_service_spec`` do together."""
    return to_service_spec(read_service(raw), present)


def to_service_spec(sent: Body[ServiceRequest], present: ServiceSpec | None = None) -> ServiceSpec:
    """Returns the spec that a request describes. Raises InvalidArgument for a runtime that is not supported.

    The key ``Pyswarm`` holds the options that Docker does not have, and Docker's clients drop it when they send a
    spec back. So where that key is absent, its value is kept from ``present``, the stored spec.
    """
    fields, template = asdict(sent.value), sent.value.task_template
    # Clients are shown the runtime "container", and send it back.
    if template.runtime not in ("", "container"):
        raise not_supported(f"Runtime {excerpt(template.runtime)}")
    # An old client is shown the networks in both places, and sends both back.
    networks = fields.pop("networks")
    template = replace(_without_ineffective(template), runtime="", networks=template.networks or networks)
    if present is not None and not sent.has(EXTRAS):
        fields["pyswarm"] = present.pyswarm
    if present is not None and not sent.has("TaskTemplate", EXTRAS):
        template = replace(template, pyswarm=present.task_template.pyswarm)
    return ServiceSpec(**{**fields, "task_template": template})


def _without_ineffective(template: TaskSpec) -> TaskSpec:
    """Returns the task template without the values that Docker Swarm does not pass on to a container: a negative
    limit of processes, and empty bind options of a mount of another type.
    """
    container, resources = template.container_spec, template.resources
    mounts = tuple(
        replace(mount, bind_options=None)
        if mount.type != "bind" and mount.bind_options == BindOptions()
        else mount
        for mount in container.mounts
    )
    if resources.limits.pids < 0:
        resources = replace(resources, limits=replace(resources.limits, pids=0))
    return replace(template, container_spec=replace(container, mounts=mounts), resources=resources)


def needs_present(sent: Body[ServiceRequest]) -> bool:
    """Returns whether a request's service spec, or its task template, lacks the key ``Pyswarm``, which holds the
    options that Docker does not have. The service's stored spec is then needed to keep those options.
    """
    return not sent.has(EXTRAS) or not sent.has("TaskTemplate", EXTRAS)


def secret_spec(raw: Any) -> SecretSpec:
    """Parses the spec of a secret from Docker's JSON, in which the content is in base64."""
    spec = read(raw, SecretSpec, "secret spec").value
    return replace(spec, templating=_driver_or_none(spec.templating))


def config_spec(raw: Any) -> ConfigSpec:
    """Parses the spec of a config from Docker's JSON."""
    spec = read(raw, ConfigSpec, "config spec").value
    return replace(spec, templating=_driver_or_none(spec.templating))


class _IPAM(Object, frozen=True):
    driver: str = ""
    config: tuple[IPAMConfig, ...] = ()


class NetworkRequest(Object, frozen=True):
    """The body of ``POST /networks/create``, as far as it applies to cluster networks."""

    name: str = ""
    driver: str = ""
    scope: str = ""
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    ipam: _IPAM = _IPAM()
    options: dict[str, str] = {}
    labels: dict[str, str] = {}


def read_network(raw: Any) -> Body[NetworkRequest]:
    """Reads the JSON of a request to create a cluster network."""
    return read(raw, NetworkRequest, "network")


def network_spec(raw: Any) -> NetworkSpec:
    """Parses the spec of a cluster network from the body of ``POST /networks/create``."""
    return to_network_spec(read_network(raw).value)


def to_network_spec(request: NetworkRequest) -> NetworkSpec:
    """Returns the spec that a request describes. Raises InvalidArgument for an IPAM driver."""
    if request.ipam.driver not in ("", "default"):
        raise not_supported(f"IPAM driver {request.ipam.driver}")
    return NetworkSpec(
        name=request.name,
        labels=request.labels,
        driver=request.driver,
        internal=request.internal,
        attachable=request.attachable,
        ingress=request.ingress,
        options=request.options,
        ipam=tuple(config for config in request.ipam.config if config != IPAMConfig()),
    )


def node_spec(raw: Any, present: NodeSpec | None = None) -> NodeSpec:
    """Parses the spec of a node from Docker's JSON. As in Docker, the role and the availability are required.

    If the JSON has no key ``Pyswarm``, which holds the fields that Docker does not have, their values are kept
    from ``present``, the stored spec.
    """
    sent = read(raw, NodeSpec, "node spec")
    for name in ("Role", "Availability"):
        if not sent.json.get(name):
            raise InvalidArgument(f"invalid node spec: {name} is missing")
    if present is None or sent.has(EXTRAS):
        return sent.value
    return replace(sent.value, pyswarm=present.pyswarm)


class _Orchestration(Object, frozen=True):
    task_history_retention_limit: int | None = None


class _Dispatcher(Object, frozen=True):
    heartbeat_period_ns: int = 0


class _CAConfig(Object, frozen=True):
    node_cert_expiry_ns: int = 0
    force_rotate: Annotated[int, Meta(ge=0)] = 0
    external_cas: tuple[ExternalCA, ...] = ()
    #: A root certificate to change to, and its key. They are never shown.
    signing_ca_cert: str = ""
    signing_ca_key: str = ""


class _EncryptionConfig(Object, frozen=True):
    auto_lock_managers: bool = False


class _TaskDefaults(Object, frozen=True):
    log_driver: Driver | None = None


class _Raft(Object, frozen=True):
    snapshot_interval: int = 0
    keep_old_snapshots: int | None = None
    log_entries_for_slow_followers: int = 0
    election_tick: int = 0
    heartbeat_tick: int = 0


class _SwarmExtras(Object, frozen=True):
    policy: Policy = Policy()
    encrypted: bool | None = None
    https: HttpsSettings | None = None
    volume_backup_every_s: int | None = None
    large_backups: LargeBackups | None = None
    large_data_bytes: int | None = None
    ipv6_ports: bool | None = None
    volume_trash_s: int | None = None
    drill_every_s: int | None = None
    image_check_every_s: int | None = None
    saved_logs_s: int | None = None


class SwarmSpec(Object, frozen=True):
    """A cluster's settings, in the structure that they have in Docker's API."""

    name: str = ""
    labels: dict[str, str] = {}
    orchestration: _Orchestration = _Orchestration()
    dispatcher: _Dispatcher = _Dispatcher()
    ca_config: _CAConfig = _CAConfig()
    task_defaults: _TaskDefaults = _TaskDefaults()
    raft: _Raft = _Raft()
    encryption_config: _EncryptionConfig = _EncryptionConfig()
    pyswarm: _SwarmExtras = _SwarmExtras()


def cluster_spec(raw: Any, present: ClusterSpec | None = None) -> ClusterSpec:
    """Parses a cluster's settings from Docker's JSON. Docker's settings get their defaults if they are absent, and
    most also if they are zero. pyswarm's own settings, under the key ``Pyswarm``, keep their values in ``present``
    if they are absent. The exception is an empty ``Pyswarm``, which resets the policy of what services may use.
    """
    sent = read(raw, SwarmSpec, "swarm spec")
    spec = to_cluster_spec(sent.value)
    if present is None:
        return spec
    extras = sent.value.pyswarm
    # An empty ``Pyswarm`` resets the policy.
    every_s, trash_s = extras.volume_backup_every_s, extras.volume_trash_s
    others = (extras.encrypted, extras.https, every_s, extras.ipv6_ports, trash_s, extras.drill_every_s)
    check_s, large = extras.image_check_every_s, (extras.large_backups, extras.large_data_bytes)
    sets_others = any(value is not None for value in (*others, *large, check_s, extras.saved_logs_s))
    sets_policy = sent.has(EXTRAS, "Policy") or (sent.has(EXTRAS) and not sets_others)
    return replace(
        spec,
        encrypted=present.encrypted if extras.encrypted is None else extras.encrypted,
        pyswarm=ClusterExtras(
            policy=extras.policy if sets_policy else present.pyswarm.policy,
            https=present.pyswarm.https if extras.https is None else extras.https,
            volume_backup_every_s=present.pyswarm.volume_backup_every_s if every_s is None else every_s,
            large_backups=extras.large_backups or present.pyswarm.large_backups,
            large_data_bytes=extras.large_data_bytes or present.pyswarm.large_data_bytes,
            ipv6_ports=present.pyswarm.ipv6_ports if extras.ipv6_ports is None else extras.ipv6_ports,
            volume_trash_s=present.pyswarm.volume_trash_s if trash_s is None else trash_s,
            drill_every_s=present.pyswarm.drill_every_s if extras.drill_every_s is None else extras.drill_every_s,
            image_check_every_s=present.pyswarm.image_check_every_s if check_s is None else check_s,
            saved_logs_s=present.pyswarm.saved_logs_s if extras.saved_logs_s is None else extras.saved_logs_s,
        ),
    )


def first_cluster_spec(raw: Any) -> ClusterSpec:
    """Parses the settings of a new cluster from Docker's JSON.

    Unless the request says otherwise, the permissions that services may use, such as bind mounts, are the default
    for new swarms, ports are published over IPv6 too, volumes are backed up even if they are large, and images are
    checked. Raises InvalidArgument for the user's own signing certificate, which can only be set later.
    """
    sent = read(raw, SwarmSpec, "swarm spec")
    given = sent.value
    if given.ca_config.signing_ca_cert or given.ca_config.signing_ca_key:
        raise InvalidArgument(
            "a new swarm begins with a root certificate of its own: change to yours afterwards, with 'pyswarm "
            "swarm ca --rotate --ca-cert FILE --ca-key FILE'"
        )
    spec = to_cluster_spec(given)
    every_s, check_s = given.pyswarm.volume_backup_every_s, given.pyswarm.image_check_every_s
    extras = replace(
        spec.pyswarm,
        volume_backup_every_s=new_swarm.BACKUP_EVERY_S if every_s is None else every_s,
        image_check_every_s=new_swarm.IMAGE_CHECK_EVERY_S if check_s is None else check_s,
        ipv6_ports=given.pyswarm.ipv6_ports is not False,
        large_backups=given.pyswarm.large_backups or LargeBackups.ON,
    )
    spec = replace(spec, pyswarm=extras)
    if sent.has(EXTRAS, "Policy", "Allowed"):
        return spec
    policy = replace(spec.pyswarm.policy, allowed=ALLOWED_AT_INIT)
    return replace(spec, pyswarm=replace(spec.pyswarm, policy=policy))


def to_cluster_spec(given: SwarmSpec) -> ClusterSpec:
    """Converts a cluster's settings from Docker's structure to the stored structure, and fills in the defaults."""
    default = ClusterSpec()
    limit, trash_s = given.orchestration.task_history_retention_limit, given.pyswarm.volume_trash_s
    logs_s = given.pyswarm.saved_logs_s
    return ClusterSpec(
        name=given.name or default.name,
        labels=given.labels,
        task_history_limit=default.task_history_limit if limit is None else limit,
        heartbeat_period_ns=given.dispatcher.heartbeat_period_ns or default.heartbeat_period_ns,
        node_cert_expiry_ns=given.ca_config.node_cert_expiry_ns or default.node_cert_expiry_ns,
        pyswarm=ClusterExtras(
            policy=given.pyswarm.policy,
            https=given.pyswarm.https or HttpsSettings(),
            volume_backup_every_s=given.pyswarm.volume_backup_every_s or 0,
            large_backups=given.pyswarm.large_backups or default.pyswarm.large_backups,
            large_data_bytes=given.pyswarm.large_data_bytes or default.pyswarm.large_data_bytes,
            ipv6_ports=bool(given.pyswarm.ipv6_ports),
            volume_trash_s=default.pyswarm.volume_trash_s if trash_s is None else trash_s,
            drill_every_s=given.pyswarm.drill_every_s or 0,
            image_check_every_s=given.pyswarm.image_check_every_s or 0,
            saved_logs_s=default.pyswarm.saved_logs_s if logs_s is None else logs_s,
        ),
        encrypted=bool(given.pyswarm.encrypted),
        log_driver=_driver_or_none(given.task_defaults.log_driver),
        auto_lock_managers=given.encryption_config.auto_lock_managers,
        raft=RaftSettings(**{name: value for name, value in asdict(given.raft).items() if value}),
        ca=CASettings(force_rotate=given.ca_config.force_rotate, external_cas=given.ca_config.external_cas),
    )


def new_root(raw: Any) -> tuple[bytes, bytes]:
    """Returns the root certificate to which a swarm spec in JSON asks to rotate, and its key. Both are empty if
    the spec has none.
    """
    config = read(raw, SwarmSpec, "swarm spec").value.ca_config
    return config.signing_ca_cert.encode(), config.signing_ca_key.encode()


def _driver_or_none(driver: Driver | None) -> Driver | None:
    """Returns ``driver``, or None if it has neither a name nor options, which means that the client chose no
    driver.
    """
    return None if driver == Driver() else driver


def given_settings(given: SwarmSpec) -> tuple[str, ...]:
    """Returns the names of the settings that a client has set in a swarm spec, so that ``--force-new-cluster`` can
    refuse them. Each setting is named by its CLI option, or by its field in the API if it has no option. A few,
    such as Raft's tick counts, are not checked.
    """
    https = given.pyswarm.https or HttpsSettings()
    settings = {
        "--task-history-limit": given.orchestration.task_history_retention_limit is not None,
        "--dispatcher-heartbeat": bool(given.dispatcher.heartbeat_period_ns),
        "--cert-expiry": bool(given.ca_config.node_cert_expiry_ns),
        "--external-ca": bool(given.ca_config.external_cas),
        "Spec.Name": bool(given.name),
        "Spec.Labels": bool(given.labels),
        "--log-driver": _driver_or_none(given.task_defaults.log_driver) is not None,
        "--max-snapshots": given.raft.keep_old_snapshots is not None,
        "--snapshot-interval": bool(given.raft.snapshot_interval),
        "--autolock": given.encryption_config.auto_lock_managers,
        "--allow": given.pyswarm.policy != Policy(),
        "--encrypted": given.pyswarm.encrypted is not None,
        "--volume-backup-every": given.pyswarm.volume_backup_every_s is not None,
        "--large-backups": bool(given.pyswarm.large_backups or given.pyswarm.large_data_bytes),
        "--ipv6-ports": given.pyswarm.ipv6_ports is not None,
        "--volume-trash": given.pyswarm.volume_trash_s is not None,
        "--drill-every": bool(given.pyswarm.drill_every_s),
        "--image-check-every": given.pyswarm.image_check_every_s is not None,
        "--saved-logs": given.pyswarm.saved_logs_s is not None,
        "--acme-email": bool(https.acme_email),
        "--acme-directory": bool(https.acme_directory),
        "--trusted-proxy": bool(https.trusted_proxies),
        "--access-log": https.access_log,
    }
    return tuple(name for name, is_given in settings.items() if is_given)


class SwarmInitRequest(Object, frozen=True):
    """The body of ``POST /swarm/init``; ``etcd_endpoints`` and ``former_swarm`` are pyswarm's own."""

    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    data_path_port: int = 0
    force_new_cluster: bool = False
    default_addr_pool: tuple[str, ...] = ()
    subnet_size: int = 0
    availability: str = ""
    auto_lock_managers: bool = False
    spec: SwarmSpec = SwarmSpec()
    etcd_endpoints: tuple[str, ...] = ()
    former_swarm: FormerSwarm | None = None


class SwarmJoinRequest(Object, frozen=True):
    """The body of ``POST /swarm/join``; ``moves_in`` is pyswarm's own."""

    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    remote_addrs: tuple[str, ...] = ()
    join_token: str = ""
    availability: str = ""
    moves_in: bool = False


class SwarmUnlockRequest(Object, frozen=True):
    """The body of ``POST /swarm/unlock``."""

    unlock_key: str = ""

    def __repr__(self) -> str:
        return "SwarmUnlockRequest(...)"
