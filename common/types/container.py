"""What runs in a task's container, named as in Docker's API."""

import msgspec

from pyswarm.common.types.base import Object


class FileTarget(Object, frozen=True):
    """Where a secret or config appears in the container, with its owner and permissions.

    ``name`` is a path; a relative one lies below /run/secrets for a secret, below / for a config.
    """

    name: str = ""
    uid: str = "0"
    gid: str = "0"
    mode: int = 0o444


class SecretReference(Object, frozen=True):
    """A service's reference to a secret that its tasks get as a file."""

    file: FileTarget = FileTarget()
    secret_id: str = ""
    secret_name: str = ""


class ConfigReference(Object, frozen=True):
    """A service's reference to a config that its tasks get as a file."""

    file: FileTarget = FileTarget()
    config_id: str = ""
    config_name: str = ""


class Driver(Object, frozen=True):
    """The name and the options of a driver, such as a log driver or a volume driver."""

    name: str = ""
    options: dict[str, str] = {}


class BindOptions(Object, frozen=True):
    """The options of a bind mount, which shows a path of the host in the container."""

    propagation: str = ""
    non_recursive: bool = False
    create_mountpoint: bool = False
    read_only_non_recursive: bool = False
    read_only_force_recursive: bool = False


class VolumeOptions(Object, frozen=True):
    """The options with which a mount creates and mounts a volume."""

    no_copy: bool = False
    labels: dict[str, str] = {}
    subpath: str = ""
    driver_config: Driver | None = None


class TmpfsOptions(Object, frozen=True):
    """The options of a tmpfs mount, which is a file system in memory."""

    size_bytes: int = 0
    #: Unix permission bits; 0 is the engine's default.
    mode: int = 0
    #: Further mount options, each a name or a name with its value.
    options: tuple[tuple[str, ...], ...] = ()


class Mount(Object, frozen=True):
    """One mount of a container. ``type`` is ``bind``, ``volume`` or ``tmpfs``."""

    type: str = ""
    source: str = ""
    target: str = ""
    read_only: bool = False
    consistency: str = ""
    bind_options: BindOptions | None = None
    volume_options: VolumeOptions | None = None
    tmpfs_options: TmpfsOptions | None = None


class HealthConfig(Object, frozen=True):
    """How the engine checks whether the container is healthy. 0 and empty values are taken from the image, or else
    from the engine's defaults.
    """

    test: tuple[str, ...] = ()
    interval_ns: int = 0
    timeout_ns: int = 0
    retries: int = 0
    start_period_ns: int = 0
    start_interval_ns: int = 0


class DNSConfig(Object, frozen=True):
    """How the container resolves names that are not the cluster's."""

    nameservers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


class Ulimit(Object, frozen=True):
    """A resource limit of the kernel for each process of a container; -1 means unlimited."""

    name: str = ""
    soft: int = 0
    hard: int = 0


class Seccomp(Object, frozen=True):
    """A container's seccomp setting, which says what system calls it may make. ``mode`` is ``default``,
    ``unconfined``, or ``custom`` with a ``profile``.
    """

    mode: str = ""
    profile: bytes = b""


class AppArmor(Object, frozen=True):
    """A container's AppArmor setting. ``mode`` is ``default`` or ``disabled``."""

    mode: str = ""


class SELinuxContext(Object, frozen=True):
    """The SELinux label of a container, or ``disable`` for none. Empty parts are the engine's defaults."""

    disable: bool = False
    user: str = ""
    role: str = ""
    type: str = ""
    level: str = ""


class Privileges(Object, frozen=True):
    """A container's security options, as far as Docker's API for services has them."""

    no_new_privileges: bool = False
    seccomp: Seccomp | None = None
    app_armor: AppArmor | None = None
    selinux_context: SELinuxContext | None = msgspec.field(default=None, name="SELinuxContext")


class ContainerSpec(Object, frozen=True):
    """What a task's container runs. ``command`` replaces the image's entry point, ``args`` its command."""

    image: str = ""
    labels: dict[str, str] = {}
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    hostname: str = ""
    env: tuple[str, ...] = ()
    dir: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    tty: bool = False
    open_stdin: bool = False
    read_only: bool = False
    init: bool | None = None
    stop_signal: str = ""
    stop_grace_period_ns: int | None = None
    secrets: tuple[SecretReference, ...] = ()
    configs: tuple[ConfigReference, ...] = ()
    mounts: tuple[Mount, ...] = ()
    healthcheck: HealthConfig | None = None
    #: Lines of /etc/hosts: ``IP NAME``.
    hosts: tuple[str, ...] = ()
    dns_config: DNSConfig = DNSConfig()
    capability_add: tuple[str, ...] = ()
    capability_drop: tuple[str, ...] = ()
    sysctls: dict[str, str] = {}
    ulimits: tuple[Ulimit, ...] = ()
    oom_score_adj: int = 0
    privileges: Privileges = Privileges()


class DeviceMapping(Object, frozen=True):
    """A device of the host that the container can use. ``cgroup_permissions`` has letters of ``rwm``."""

    path_on_host: str = ""
    path_in_container: str = ""
    cgroup_permissions: str = "rwm"


class DeviceRate(Object, frozen=True):
    """An I/O limit for one block device, in bytes or in operations per second."""

    path: str = ""
    rate: int = 0


class Bandwidth(Object, frozen=True):
    """Limits for what a task receives (``ingress``) and sends (``egress``), in bits per second; 0 is no limit."""

    ingress_bps: int = 0
    egress_bps: int = 0


class HostOptions(Object, frozen=True):
    """The options of a task that Docker's services do not have, such as access to the host and finer limits.

    Many of them, such as ``privileged``, need a permission of the swarm's policy. In the API's JSON they are under
    ``Pyswarm`` in the task template. 0 and empty values mean the engine's defaults.
    """

    devices: tuple[DeviceMapping, ...] = ()
    privileged: bool = False
    security_opt: tuple[str, ...] = ()
    cpuset_cpus: str = msgspec.field(default="", name="CpusetCpus")
    cpu_shares: int = 0
    shm_size_bytes: int = 0
    blkio_weight: int = 0
    device_read_bps: tuple[DeviceRate, ...] = ()
    device_write_bps: tuple[DeviceRate, ...] = ()
    device_read_iops: tuple[DeviceRate, ...] = ()
    device_write_iops: tuple[DeviceRate, ...] = ()
    memory_reservation_bytes: int = 0
    #: ``host`` or empty.
    pid_mode: str = msgspec.field(default="", name="PidMode")
    #: ``host``, ``private``, ``shareable`` or empty.
    ipc_mode: str = ""
    bandwidth: Bandwidth = Bandwidth()
    #: The limit of the container's writable layer.
    disk_limit_bytes: int = 0
    #: The paths in the container at which secrets are unpacked: ``common/docker/secret_archives.py``.
    secret_archives: tuple[str, ...] = ()
    #: Whether the container starts only once a client has attached to it, so that no output is lost. The
    #: container's input ends when that client's input does.
    await_attach: bool = False
    #: The name of another service, which makes this service its sidecar: each task runs in the network namespace
    #: of the other service's task in the same slot.
    network_service: str = ""
