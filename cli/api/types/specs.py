"""TypedDicts for the spec of a service in the API's JSON, and for the spec's parts."""

from __future__ import annotations

from typing import TypedDict


class ServiceSpec(TypedDict, total=False):
    Name: str
    Labels: dict[str, str]
    TaskTemplate: TaskSpec
    Mode: ServiceMode
    UpdateConfig: UpdateConfig
    RollbackConfig: UpdateConfig
    EndpointSpec: EndpointSpec
    Pyswarm: ServiceExtras


class ServiceMode(TypedDict, total=False):
    Replicated: Replicated
    Global: dict[str, object]
    ReplicatedJob: ReplicatedJob
    GlobalJob: dict[str, object]


class Replicated(TypedDict, total=False):
    Replicas: int


class ReplicatedJob(TypedDict, total=False):
    MaxConcurrent: int
    TotalCompletions: int


class UpdateConfig(TypedDict, total=False):
    Parallelism: int
    Delay: int
    FailureAction: str
    Monitor: int
    MaxFailureRatio: float
    Order: str


class EndpointSpec(TypedDict, total=False):
    Mode: str
    Ports: list[PortConfig]


class PortConfig(TypedDict, total=False):
    Name: str
    Protocol: str
    TargetPort: int
    PublishedPort: int
    PublishMode: str
    HostIP: str


class ServiceExtras(TypedDict, total=False):
    DependsOn: list[Dependency]
    ProgressDeadline: int
    VolumePlacement: str
    PlacedWith: list[str]


class Dependency(TypedDict, total=False):
    Service: str
    Condition: str


class TaskSpec(TypedDict, total=False):
    ContainerSpec: ContainerSpec
    Resources: ResourceRequirements
    RestartPolicy: RestartPolicy
    Placement: Placement
    Networks: list[NetworkAttachmentConfig]
    LogDriver: Driver
    ForceUpdate: int
    Runtime: str
    NetworkAttachmentSpec: NetworkAttachmentSpec
    Pyswarm: HostOptions


class ContainerSpec(TypedDict, total=False):
    Image: str
    Labels: dict[str, str]
    Command: list[str]
    Args: list[str]
    Hostname: str
    Env: list[str]
    Dir: str
    User: str
    Groups: list[str]
    TTY: bool
    OpenStdin: bool
    ReadOnly: bool
    Init: bool
    StopSignal: str
    StopGracePeriod: int
    Secrets: list[FileReference]
    Configs: list[FileReference]
    Mounts: list[Mount]
    Healthcheck: HealthConfig
    Hosts: list[str]
    DNSConfig: DNSConfig
    CapabilityAdd: list[str]
    CapabilityDrop: list[str]
    Sysctls: dict[str, str]
    Ulimits: list[Ulimit]
    OomScoreAdj: int
    Privileges: Privileges
    Isolation: str


class FileReference(TypedDict, total=False):
    """A reference to a secret or to a config. It has the ID and the name of only one of the two."""

    File: FileTarget
    SecretID: str
    SecretName: str
    ConfigID: str
    ConfigName: str
    Pyswarm: ReferenceExtras


class FileTarget(TypedDict, total=False):
    Name: str
    UID: str
    GID: str
    Mode: int


class ReferenceExtras(TypedDict, total=False):
    Version: int


class Mount(TypedDict, total=False):
    Type: str
    Source: str
    Target: str
    ReadOnly: bool
    Consistency: str
    BindOptions: BindOptions
    VolumeOptions: VolumeOptions
    TmpfsOptions: TmpfsOptions


class BindOptions(TypedDict, total=False):
    Propagation: str
    NonRecursive: bool
    CreateMountpoint: bool
    ReadOnlyNonRecursive: bool
    ReadOnlyForceRecursive: bool


class TmpfsOptions(TypedDict, total=False):
    SizeBytes: int
    Mode: int
    Options: list[list[str]]


class VolumeOptions(TypedDict, total=False):
    NoCopy: bool
    Labels: dict[str, str]
    Subpath: str
    DriverConfig: Driver


class Driver(TypedDict, total=False):
    Name: str
    Options: dict[str, str]


class HealthConfig(TypedDict, total=False):
    Test: list[str]
    Interval: int
    Timeout: int
    Retries: int
    StartPeriod: int
    StartInterval: int


class DNSConfig(TypedDict, total=False):
    Nameservers: list[str]
    Search: list[str]
    Options: list[str]


class Privileges(TypedDict, total=False):
    CredentialSpec: None
    SELinuxContext: SELinuxContext | None
    NoNewPrivileges: bool
    Seccomp: Seccomp
    AppArmor: AppArmor


class SELinuxContext(TypedDict, total=False):
    Disable: bool
    User: str
    Role: str
    Type: str
    Level: str


class Seccomp(TypedDict, total=False):
    Mode: str
    Profile: str


class AppArmor(TypedDict, total=False):
    Mode: str


class Ulimit(TypedDict, total=False):
    Name: str
    Soft: int
    Hard: int


class ResourceRequirements(TypedDict, total=False):
    Limits: Limits
    Reservations: Resources
    SwapBytes: int
    MemorySwappiness: int


class Limits(TypedDict, total=False):
    NanoCPUs: int
    MemoryBytes: int
    Pids: int


class Resources(TypedDict, total=False):
    NanoCPUs: int
    MemoryBytes: int
    GenericResources: list[GenericResource]


class GenericResource(TypedDict, total=False):
    NamedResourceSpec: NamedResource
    DiscreteResourceSpec: DiscreteResource


class NamedResource(TypedDict, total=False):
    Kind: str
    Value: str


class DiscreteResource(TypedDict, total=False):
    Kind: str
    Value: int


class RestartPolicy(TypedDict, total=False):
    Condition: str
    Delay: int
    MaxAttempts: int
    Window: int


class Placement(TypedDict, total=False):
    Constraints: list[str]
    Preferences: list[PlacementPreference]
    MaxReplicas: int
    Platforms: list[Platform]


class PlacementPreference(TypedDict, total=False):
    Spread: Spread


class Spread(TypedDict, total=False):
    SpreadDescriptor: str


class Platform(TypedDict, total=False):
    Architecture: str
    OS: str


class NetworkAttachmentConfig(TypedDict, total=False):
    Target: str
    Aliases: list[str]
    DriverOpts: dict[str, str]
    IPv4Address: str


class NetworkAttachmentSpec(TypedDict, total=False):
    Names: list[str]
    Nameservers: list[str]


class HostOptions(TypedDict, total=False):
    Devices: list[DeviceMapping]
    Privileged: bool
    SecurityOpt: list[str]
    CpusetCpus: str
    CpuShares: int
    ShmSizeBytes: int
    BlkioWeight: int
    DeviceReadBps: list[DeviceRate]
    DeviceWriteBps: list[DeviceRate]
    DeviceReadIops: list[DeviceRate]
    DeviceWriteIops: list[DeviceRate]
    MemoryReservationBytes: int
    PidMode: str
    IpcMode: str
    Bandwidth: Bandwidth
    DiskLimitBytes: int
    SecretArchives: list[str]
    AwaitAttach: bool
    NetworkService: str


class DeviceMapping(TypedDict, total=False):
    PathOnHost: str
    PathInContainer: str
    CgroupPermissions: str


class DeviceRate(TypedDict, total=False):
    Path: str
    Rate: int


class Bandwidth(TypedDict, total=False):
    IngressBps: int
    EgressBps: int
