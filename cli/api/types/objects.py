"""TypedDicts for the API's services, tasks, nodes, swarm, networks, volumes, secrets and configs."""

from __future__ import annotations

from typing import TypedDict

from pyswarm.cli.api.types.specs import (
    Driver,
    EndpointSpec,
    GenericResource,
    Platform,
    PortConfig,
    Resources,
    ServiceSpec,
    TaskSpec,
)


class Version(TypedDict, total=False):
    Index: int


class Stored(TypedDict, total=False):
    ID: str
    Version: Version
    CreatedAt: str
    UpdatedAt: str


# --- services


class Service(Stored, total=False):
    Spec: ServiceSpec
    PreviousSpec: ServiceSpec
    Endpoint: ServiceEndpoint
    UpdateStatus: UpdateStatus
    JobStatus: JobStatus
    ServiceStatus: ServiceStatus
    Pyswarm: ServiceState


class ServiceState(TypedDict, total=False):
    StoppedAt: str
    PulledImage: str
    Schedule: ScheduleStatus
    Canaries: Canaries
    Release: int
    Replicas: list[ReplicaVerdict]


class ReplicaVerdict(TypedDict, total=False):
    Slot: str
    State: str
    Since: str
    TaskID: str


class Canaries(TypedDict, total=False):
    Slots: list[str]


class ScheduleStatus(TypedDict, total=False):
    NextRun: str
    IsRunning: bool


class ServiceEndpoint(TypedDict, total=False):
    Spec: EndpointSpec
    Ports: list[PortConfig]
    VirtualIPs: list[VirtualIP]
    Pyswarm: EndpointExtras


class VirtualIP(TypedDict, total=False):
    NetworkID: str
    Addr: str


class EndpointExtras(TypedDict, total=False):
    Domains: list[str]
    DomainPort: int
    DomainPorts: dict[str, int]
    DomainRedirects: list[str]
    DomainAuthSecretID: str
    DomainAllow: list[str]
    DomainSticky: bool
    DomainTimeout: int
    DomainProtocol: str


class UpdateStatus(TypedDict, total=False):
    State: str
    StartedAt: str
    CompletedAt: str
    Message: str
    Pyswarm: UpdateExtras


class UpdateExtras(TypedDict, total=False):
    Cause: str
    Reason: str
    TaskID: str
    Obstacle: str
    Kept: str
    DescribedTaskID: str
    Failing: int
    Unplaced: int


class JobStatus(TypedDict, total=False):
    JobIteration: Version
    LastExecution: str


class ServiceStatus(TypedDict, total=False):
    RunningTasks: int
    DesiredTasks: int
    CompletedTasks: int


# --- tasks


class Task(Stored, total=False):
    Labels: dict[str, str]
    Spec: TaskSpec
    ServiceID: str
    Slot: int
    NodeID: str
    Status: TaskStatus
    DesiredState: str
    JobIteration: Version
    GenericResources: list[GenericResource]
    NetworksAttachments: list[NetworkAttachment]
    Pyswarm: TaskExtras


class TaskStatus(TypedDict, total=False):
    Timestamp: str
    State: str
    Message: str
    Err: str
    ContainerStatus: ContainerStatus
    PortStatus: PortStatus
    Pyswarm: TaskStatusExtras


class TaskStatusExtras(TypedDict, total=False):
    Causes: list[str]


class ContainerStatus(TypedDict, total=False):
    ContainerID: str
    PID: int
    ExitCode: int


class PortStatus(TypedDict, total=False):
    Ports: list[PortConfig]


class NetworkAttachment(TypedDict, total=False):
    Network: AttachedNetwork
    Addresses: list[str]


class AttachedNetwork(Stored, total=False):
    Spec: dict[str, object]
    DriverState: Driver
    IPAMOptions: dict[str, object]


class TaskExtras(TypedDict, total=False):
    Name: str
    SpecVersion: int
    Reason: str
    StopReason: str
    StopCause: str
    WaitingFor: str
    IsStranded: bool
    History: list[TaskEvent]
    #: The ID, node and status of the failed task that this task follows.
    PastFailure: Task


class TaskEvent(TypedDict, total=False):
    At: str
    Event: str
    Why: str
    Detail: str
    SpecVersion: int


# --- nodes


class Node(Stored, total=False):
    Spec: NodeSpec
    Description: NodeDescription
    Status: NodeStatus
    ManagerStatus: ManagerStatus


class NodeSpec(TypedDict, total=False):
    Name: str
    Labels: dict[str, str]
    Role: str
    Availability: str
    Pyswarm: NodeExtras


class NodeExtras(TypedDict, total=False):
    DrainOrder: str


class NodeDescription(TypedDict, total=False):
    Hostname: str
    Platform: Platform
    Resources: Resources
    Engine: EngineDescription
    TLSInfo: TLSInfo
    PublicAddrs: list[str]


class EngineDescription(TypedDict, total=False):
    EngineVersion: str
    Labels: dict[str, str]
    Plugins: list[Plugin]


class Plugin(TypedDict, total=False):
    Type: str
    Name: str


class TLSInfo(TypedDict, total=False):
    TrustRoot: str
    CertIssuerSubject: str
    CertIssuerPublicKey: str


class NodeStatus(TypedDict, total=False):
    State: str
    Message: str
    Addr: str
    DataPathAddr: str
    RoleError: str
    ProxyError: str
    Pyswarm: NodeStatusExtras


class NodeStatusExtras(TypedDict, total=False):
    Cause: str


class ManagerStatus(TypedDict, total=False):
    Leader: bool
    Reachability: str
    Addr: str
    Locked: bool


# --- the swarm


class SwarmInfo(TypedDict, total=False):
    """The value of ``Swarm`` in the answer to ``GET /info``. The answer's other keys are the engine's."""

    NodeID: str
    NodeAddr: str
    LocalNodeState: str
    ControlAvailable: bool
    Connected: bool
    Error: str
    RemoteManagers: list[RemoteManager] | None
    Nodes: int
    Managers: int
    #: The swarm without its join tokens.
    Cluster: Swarm


class RemoteManager(TypedDict, total=False):
    NodeID: str
    Addr: str


class Swarm(Stored, total=False):
    Spec: SwarmSpec
    TLSInfo: TLSInfo
    RootRotationInProgress: bool
    DefaultAddrPool: list[str]
    SubnetSize: int
    DataPathPort: int
    JoinTokens: JoinTokens


class JoinTokens(TypedDict, total=False):
    Worker: str
    Manager: str


class SwarmSpec(TypedDict, total=False):
    Name: str
    Labels: dict[str, str]
    Orchestration: Orchestration
    Raft: RaftConfig
    Dispatcher: DispatcherConfig
    CAConfig: CAConfig
    TaskDefaults: TaskDefaults
    EncryptionConfig: EncryptionConfig
    Pyswarm: SwarmExtras


class Orchestration(TypedDict, total=False):
    TaskHistoryRetentionLimit: int


class RaftConfig(TypedDict, total=False):
    SnapshotInterval: int
    KeepOldSnapshots: int
    LogEntriesForSlowFollowers: int
    ElectionTick: int
    HeartbeatTick: int


class DispatcherConfig(TypedDict, total=False):
    HeartbeatPeriod: int


class TaskDefaults(TypedDict, total=False):
    LogDriver: Driver


class CAConfig(TypedDict, total=False):
    NodeCertExpiry: int
    ForceRotate: int
    ExternalCAs: list[ExternalCA]
    #: The API accepts a new root certificate and its key, and never shows them.
    SigningCACert: str
    SigningCAKey: str


class ExternalCA(TypedDict, total=False):
    Protocol: str
    URL: str
    Options: dict[str, str]
    CACert: str


class EncryptionConfig(TypedDict, total=False):
    AutoLockManagers: bool


class SwarmExtras(TypedDict, total=False):
    Policy: Policy
    Encrypted: bool
    Https: HttpsSettings
    VolumeBackupEvery: int
    LargeBackups: str
    LargeDataBytes: int
    IPv6Ports: bool
    VolumeTrash: int
    DrillEvery: int
    ImageCheckEvery: int
    SavedLogs: int


class Policy(TypedDict, total=False):
    Allowed: list[str]
    Nodes: dict[str, list[str]]


class HttpsSettings(TypedDict, total=False):
    AcmeEmail: str
    AcmeDirectory: str
    AcmeCA: str
    TrustedProxies: list[str]
    AccessLog: bool


# --- networks


class Network(TypedDict, total=False):
    Id: str
    Name: str
    Created: str
    Scope: str
    Driver: str
    EnableIPv4: bool
    EnableIPv6: bool
    IPAM: IPAM
    Internal: bool
    Attachable: bool
    Ingress: bool
    ConfigFrom: dict[str, object]
    ConfigOnly: bool
    Containers: dict[str, object] | None
    Options: dict[str, str]
    Labels: dict[str, str]
    Peers: list[dict[str, object]]


class NetworkSpec(TypedDict, total=False):
    """The body of ``POST /networks/create``."""

    Name: str
    CheckDuplicate: bool
    Driver: str
    Internal: bool
    Attachable: bool
    Ingress: bool
    IPAM: IPAM
    Options: dict[str, str]
    Labels: dict[str, str]


class NetworkUpdate(TypedDict, total=False):
    """The body of ``POST /pyswarm/networks/{ref}/update``. ``Shared`` replaces all shared services."""

    Isolate: str
    Shared: list[str]
    SharedAdd: list[str]
    SharedRm: list[str]


class Refusal(TypedDict, total=False):
    """A line of ``GET /pyswarm/networks/refused``."""

    Network: str
    Mode: str
    Source: str
    Target: str
    Protocol: str
    Port: int
    Count: int
    Last: str


class IPAM(TypedDict, total=False):
    Driver: str
    Options: dict[str, str] | None
    #: The engine shows None for its networks ``host`` and ``none``.
    Config: list[IPAMConfig] | None


class IPAMConfig(TypedDict, total=False):
    Subnet: str
    IPRange: str
    Gateway: str
    AuxiliaryAddresses: dict[str, str]


# --- volumes


class VolumeList(TypedDict, total=False):
    Volumes: list[Volume]
    Warnings: list[str]


class Volume(TypedDict, total=False):
    Name: str
    CreatedAt: str
    Driver: str
    Labels: dict[str, str] | None
    Mountpoint: str
    Options: dict[str, str] | None
    Scope: str
    Pyswarm: VolumeExtras


class VolumeExtras(TypedDict, total=False):
    NodeID: str
    Hostname: str
    NodeRef: str
    UID: str
    UsedBy: list[str]
    Claims: list[VolumeClaim]
    LastBackupAt: str
    BackupBytes: int
    DisplayName: str
    Restore: str
    Standby: StandbyStatus
    Usage: VolumeUsage
    Settings: VolumeSettings
    Protection: Protection
    SetMembers: list[str]
    ImageMount: ImageMount
    Shadowed: bool
    DeclaredAt: list[ImageMount]
    State: str
    SetAside: SetAside
    Provenance: Provenance
    NameTaken: bool
    TrashFor: int


class SetAside(TypedDict, total=False):
    Reason: str
    At: str
    OperationID: str
    UID: str
    Name: str
    IsReturned: bool
    SeenAt: str


class Provenance(TypedDict, total=False):
    MadeFor: str
    IsExternal: bool


class TrashEntry(TypedDict, total=False):
    ID: str
    Name: str
    NodeID: str
    Hostname: str
    Labels: dict[str, str]
    DeletedAt: str
    ExpiresAt: str
    Grace: int
    DiskBytes: int
    SizeBytes: int
    SetAside: SetAside
    DisplayName: str
    Deletion: str


class ImageMount(TypedDict, total=False):
    ServiceName: str
    Slot: int
    Target: str
    ServiceID: str


class VolumeClaim(TypedDict, total=False):
    ServiceID: str
    ServiceName: str
    Slot: int


class StandbyStatus(TypedDict, total=False):
    IsWanted: bool
    Hostname: str
    NodeRef: str
    Age: int
    Epoch: int
    Warnings: list[str]
    State: str
    OutOfSyncBytes: int


class Protection(TypedDict, total=False):
    Copies: list[str]
    BackupEvery: int
    Problem: str


class VolumeUsage(TypedDict, total=False):
    SizeBytes: int
    UsedBytes: int
    FileSystem: str
    Problem: str
    IsDamaged: bool


class VolumeSettings(TypedDict, total=False):
    SizeBytes: int
    FileSystem: str
    BackupEvery: int
    BackupKeep: str
    BackupTo: str
    BackupMaxPause: float
    BackupsOff: bool
    Standby: int
    IsSynchronous: bool
    IsCache: bool


# --- secrets and configs


class SecretOrConfig(Stored, total=False):
    Spec: FileSpec
    Pyswarm: FileExtras


class FileSpec(TypedDict, total=False):
    Name: str
    Labels: dict[str, str]
    Data: str
    #: An update sends None to turn templating off.
    Templating: Templating | None


class Templating(TypedDict, total=False):
    Name: str


class FileExtras(TypedDict, total=False):
    Version: int
    Versions: list[FileVersion]
    ChangedSinceDeploy: bool


class FileVersion(TypedDict, total=False):
    Number: int
    CreatedAt: str
    Services: list[str]
    Left: list[LeftBy]


class LeftBy(TypedDict, total=False):
    Service: str
    Why: str
