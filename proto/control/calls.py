"""The table of the calls of Control, the managers' gRPC service for users' requests.

The server's methods, the client's timeouts, retries and decoding, the checks of roles and the audit trail are all
derived from this table. ``proto/v1/control.proto`` describes the messages.
"""

import enum
from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING, Generic, Literal, TypeVar

from google.protobuf.message import Message

from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.common.types import (
    Cluster,
    Config,
    ImageArrival,
    ImageCopy,
    ImageInfo,
    ImagesPruned,
    Network,
    NetworkCheck,
    Node,
    Object,
    Secret,
    Service,
    ServiceDiagnosis,
    Task,
    UserCertificate,
    VolumeInfo,
)
from pyswarm.common.types.backup_store import BackupStoreStatus
from pyswarm.common.types.baseline import BaselineInfo
from pyswarm.common.types.conversion import VolumeUpdated
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.types.deployment import DeploymentInfo, RollbackPlan
from pyswarm.common.types.domain_status import DomainStatus
from pyswarm.common.types.drill import DrillPlan, ProjectDrills, RehearsalInfo
from pyswarm.common.types.host_loss import HostLossPlan
from pyswarm.common.types.hosts import HostAnswer
from pyswarm.common.types.image_checks import OutdatedImages
from pyswarm.common.types.notify import Notifications
from pyswarm.common.types.operation import Operation, OperationStatus
from pyswarm.common.types.paths import SwarmPaths
from pyswarm.common.types.project_data import ProjectData
from pyswarm.common.types.rebalance import TaskMove
from pyswarm.common.types.recovery import RecoveryPlan
from pyswarm.common.types.refusals import RefusalReport
from pyswarm.common.types.replication import FailoverPlan
from pyswarm.common.types.status import SwarmStatus
from pyswarm.common.types.timeline import TimelineLine
from pyswarm.common.types.undelete import Undeleted
from pyswarm.common.types.usage import Usage, UsageHistory
from pyswarm.common.types.zone import ZoneStatus
from pyswarm.proto.v1 import control_pb2 as pb

if TYPE_CHECKING:
    import grpc.aio

Request = TypeVar("Request", bound=Message)
Reply = TypeVar("Reply", bound=Message)
Result = TypeVar("Result", bound=Object)

SERVICE = pb.DESCRIPTOR.services_by_name["Control"]

#: The shortest timeout. It leaves a call the time to be carried out after the longest election.
_DEFAULT_TIMEOUT_S = LONGEST_ELECTION_S + 8.0
#: The timeout for slow removals, and for starting a recovery of volumes. Removing a network may wait for tasks
#: that are stopping, and removing a secret or config may wait for the end of an update.
_REMOVE_TIMEOUT_S = 30.0
#: The usual timeout for calls that may query one or all nodes, some of which may be slow.
_ALL_NODES_TIMEOUT_S = 30.0
#: The timeout for calls that test a new backup store or DNS zone.
_STORE_TIMEOUT_S = 30.0
#: The timeout for calls in which a child process checks a notification's URL, or sends a message to it.
_NOTIFY_TIMEOUT_S = 35.0
#: The timeout for comparing a volume's files, for which a node reads up to gigabytes.
_COMPARE_TIMEOUT_S = 180.0
#: The timeout for a node's failover, which waits until a node that does not answer is down.
_SILENCE_TIMEOUT_S = 60.0
#: The timeout for calls about a whole project, which has up to hundreds of services and secrets.
_PROJECT_TIMEOUT_S = 60.0
#: The timeout for a check of images, whose last lookup may wait for several managers in turn.
_REGISTRY_TIMEOUT_S = 90.0
#: The timeout for a host's report, for which the host runs ``pyswarm doctor``.
_REPORT_TIMEOUT_S = 60.0


class Effect(enum.Enum):
    """Whether a call is a read, an idempotent change, or any other change. That decides whether the manager that
    has received the call retries it when the leader is lost before it answers.
    """

    #: A read, which is retried. It may have side effects that can be repeated: ``CheckNetworks``, for example,
    #: also repairs networks.
    READ = enum.auto()
    #: A change that has the same result when it is made twice, and is retried.
    IDEMPOTENT = enum.auto()
    #: Any other change. It is not retried: the caller is told that the outcome is unknown.
    WRITE = enum.auto()


@dataclass(frozen=True)
class Call(Generic[Request, Reply]):
    """Declares one unary method of Control, the managers' gRPC service for users' requests: its messages, whether
    it reads or writes, the role that a user needs, and its timeout.

    Only managers' hosts may call such a method, for themselves or on behalf of a user.
    """

    #: The method's name. An audited call is named by a verb and a kind of object, which become the action and type
    #: of its event.
    name: str
    request: type[Request]
    reply: type[Reply]
    effect: Effect
    #: The lowest role that a user needs, which the leader checks. With None, the manager requires no role and does
    #: not audit the call: the role of the gateway's route applies, and any further check is up to the handler.
    role: Literal["operator", "admin"] | None
    timeout_s: float = _DEFAULT_TIMEOUT_S
    _: KW_ONLY
    #: A permission that an admin must have granted to an operator in addition to the role.
    permission: str = ""
    #: Whether the reply may have megabytes, so that the call must not share a stream with other calls.
    large_reply: bool = False
    #: Whether the client may repeat the call at another manager, even though it may then be audited twice.
    always_fail_over: bool = False

    @property
    def path(self) -> str:
        """The method's full name in gRPC."""
        return f"/{SERVICE.full_name}/{self.name}"

    @property
    def fails_over(self) -> bool:
        """Whether the client retries the call at another manager after a broken connection, even if the first
        manager may have received it.
        """
        return self.always_fail_over or (self.effect is Effect.READ and self.role is None)

    def stub(self, channel: "grpc.aio.Channel") -> "grpc.aio.UnaryUnaryMultiCallable[Request, Reply]":
        """Returns a function that makes this call on ``channel`` as a plain gRPC call, which has no default
        timeout, is not retried, and raises gRPC's own errors.
        """
        return channel.unary_unary(self.path, self.request.SerializeToString, self.reply.FromString)


@dataclass(frozen=True)
class ObjectCall(Call[Request, pb.ObjectReply], Generic[Request, Result]):
    """Declares a call whose reply has one encoded object of the type ``returns``."""

    reply: type[pb.ObjectReply] = field(default=pb.ObjectReply, init=False)
    returns: type[Result] = field(kw_only=True)


@dataclass(frozen=True)
class ListCall(Call[Request, pb.ListReply], Generic[Request, Result]):
    """Declares a call whose reply has a list of encoded objects of the type ``returns``."""

    reply: type[pb.ListReply] = field(default=pb.ListReply, init=False)
    returns: type[Result] = field(kw_only=True)


READ, IDEMPOTENT, WRITE = Effect.READ, Effect.IDEMPOTENT, Effect.WRITE

GET = Call("Get", pb.GetRequest, pb.ObjectReply, READ, None)
LIST = Call("List", pb.ListRequest, pb.ListReply, READ, None, large_reply=True)
CREATE_SERVICE = ObjectCall("CreateService", pb.CreateRequest, WRITE, "operator", returns=Service)
UPDATE_SERVICE = ObjectCall("UpdateService", pb.UpdateRequest, WRITE, "operator", returns=Service)
REMOVE_SERVICE = Call("RemoveService", pb.RemoveRequest, pb.WarningsReply, WRITE, "operator")
STOP_SERVICE = Call(
    "StopService", pb.StopServiceRequest, pb.WarningsReply, IDEMPOTENT, "operator", _ALL_NODES_TIMEOUT_S
)
START_SERVICE = Call("StartService", pb.StartServiceRequest, pb.WarningsReply, IDEMPOTENT, "operator")
PROMOTE_SERVICE = Call("PromoteService", pb.PromoteServiceRequest, pb.Empty, WRITE, "operator")
SIGNAL_SERVICE = Call(
    "SignalService", pb.SignalServiceRequest, pb.Empty, WRITE, "operator", _ALL_NODES_TIMEOUT_S, permission="exec"
)
PULL_SERVICE = Call("PullService", pb.PullServiceRequest, pb.Empty, IDEMPOTENT, "operator")
PLAN_REBALANCE = ListCall("PlanRebalance", pb.Empty, READ, "admin", returns=TaskMove, large_reply=True)
MOVE_TASK = ObjectCall("MoveTask", pb.MoveTaskRequest, WRITE, "admin", returns=Task)
CREATE_NETWORK = ObjectCall("CreateNetwork", pb.CreateRequest, WRITE, "operator", returns=Network)
UPDATE_NETWORK = Call(
    "UpdateNetwork", pb.UpdateNetworkRequest, pb.WarningsReply, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
REMOVE_NETWORK = Call("RemoveNetwork", pb.RemoveRequest, pb.Empty, WRITE, "operator", _REMOVE_TIMEOUT_S)
UPDATE_NODE = ObjectCall("UpdateNode", pb.UpdateRequest, IDEMPOTENT, "admin", returns=Node)
REMOVE_NODE = Call("RemoveNode", pb.RemoveRequest, pb.WarningsReply, WRITE, "admin")
READMIT_NODE = ObjectCall("ReadmitNode", pb.ReadmitRequest, IDEMPOTENT, "admin", returns=Node)
UPDATE_CLUSTER = ObjectCall("UpdateCluster", pb.UpdateClusterRequest, WRITE, "admin", returns=Cluster)
CREATE_SECRET = ObjectCall("CreateSecret", pb.CreateRequest, WRITE, "operator", returns=Secret)
UPDATE_SECRET = ObjectCall("UpdateSecret", pb.UpdateRequest, WRITE, "operator", returns=Secret)
REMOVE_SECRET = Call("RemoveSecret", pb.RemoveRequest, pb.Empty, WRITE, "operator", _REMOVE_TIMEOUT_S)
CREATE_CONFIG = ObjectCall("CreateConfig", pb.CreateRequest, WRITE, "operator", returns=Config)
UPDATE_CONFIG = ObjectCall("UpdateConfig", pb.UpdateRequest, WRITE, "operator", returns=Config)
REMOVE_CONFIG = Call("RemoveConfig", pb.RemoveRequest, pb.Empty, WRITE, "operator", _REMOVE_TIMEOUT_S)
WHY = ObjectCall("Why", pb.WhyRequest, READ, None, returns=ServiceDiagnosis)
GET_STATUS = ObjectCall("GetStatus", pb.Empty, READ, None, returns=SwarmStatus, large_reply=True)
LIST_TIMELINE = ListCall("ListTimeline", pb.TimelineRequest, READ, None, returns=TimelineLine, large_reply=True)
PLAN_HOST_LOSS = ListCall(
    "PlanHostLoss", pb.HostLossRequest, READ, None, _ALL_NODES_TIMEOUT_S, returns=HostLossPlan, large_reply=True
)
LIST_VOLUMES = ListCall("ListVolumes", pb.VolumesRequest, READ, None, _ALL_NODES_TIMEOUT_S, returns=VolumeInfo)
REMOVE_VOLUME = Call("RemoveVolume", pb.VolumesRequest, pb.WarningsReply, WRITE, "admin", _ALL_NODES_TIMEOUT_S)
PURGE_VOLUME = Call("PurgeVolume", pb.VolumesRequest, pb.WarningsReply, WRITE, "admin", _ALL_NODES_TIMEOUT_S)
LIST_TRASH = ListCall(
    "ListTrash", pb.VolumesRequest, READ, None, _ALL_NODES_TIMEOUT_S, returns=TrashEntry, large_reply=True
)
PURGE_TRASH = Call("PurgeTrash", pb.VolumesRequest, pb.Empty, WRITE, "admin", _ALL_NODES_TIMEOUT_S)
UNDELETE_VOLUMES = ObjectCall(
    "UndeleteVolumes", pb.UndeleteVolumesRequest, WRITE, "admin", _PROJECT_TIMEOUT_S, returns=Undeleted
)
UPDATE_VOLUME = ObjectCall(
    "UpdateVolume", pb.UpdateVolumeRequest, WRITE, "operator", _ALL_NODES_TIMEOUT_S, returns=VolumeUpdated
)
BACKUP_VOLUME = Call(
    "BackupVolume", pb.BackupVolumeRequest, pb.BackupOperation, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
RESTORE_VOLUME = Call(
    "RestoreVolume", pb.RestoreVolumeRequest, pb.BackupOperation, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
BACKUP_PROJECT = ObjectCall("BackupProject", pb.ProjectDataRequest, WRITE, "operator", returns=ProjectData)
PLAN_RESTORE = ObjectCall(
    "PlanRestore", pb.ProjectDataRequest, READ, "operator", _ALL_NODES_TIMEOUT_S, returns=ProjectData
)
RESTORE_PROJECT = ObjectCall(
    "RestoreProject", pb.ProjectDataRequest, WRITE, "operator", _ALL_NODES_TIMEOUT_S, returns=ProjectData
)
PLAN_DRILL = ObjectCall("PlanDrill", pb.ProjectDataRequest, READ, "operator", returns=DrillPlan)
DRILL_PROJECT = ObjectCall("DrillProject", pb.ProjectDataRequest, WRITE, "operator", returns=DrillPlan)
LIST_DRILLS = ListCall("ListDrills", pb.ListDrillsRequest, READ, None, returns=ProjectDrills)
GET_REHEARSAL = ObjectCall("GetRehearsal", pb.ProjectDataRequest, READ, None, returns=RehearsalInfo)
PLAN_UNSENT_RESTORE = ObjectCall(
    "PlanUnsentRestore", pb.ProjectDataRequest, READ, "operator", _ALL_NODES_TIMEOUT_S, returns=ProjectData
)
RESTORE_UNSENT = ObjectCall(
    "RestoreUnsent", pb.ProjectDataRequest, WRITE, "operator", _ALL_NODES_TIMEOUT_S, returns=ProjectData
)
GET_BASELINE = ObjectCall("GetBaseline", pb.BaselineRequest, READ, None, returns=BaselineInfo, large_reply=True)
COMPARE_FILES = Call(
    "CompareFiles", pb.BaselineRequest, pb.ObjectReply, READ, None, _COMPARE_TIMEOUT_S, large_reply=True
)
RECORD_VOLUME = Call("RecordVolume", pb.BaselineRequest, pb.Empty, WRITE, "operator")
SYNC_VOLUME = Call("SyncVolume", pb.BaselineRequest, pb.BackupOperation, WRITE, "operator")
VERIFY_BACKUP = Call("VerifyBackup", pb.ReadVolumeBackupRequest, pb.BackupOperation, WRITE, "operator")
DOWNLOAD_BACKUP = Call("DownloadBackup", pb.ReadVolumeBackupRequest, pb.BackupOperation, WRITE, "operator")
REMOVE_BACKUP = Call("RemoveBackup", pb.RemoveRequest, pb.WarningsReply, WRITE, "operator")
PLAN_FAILOVER = ObjectCall(
    "PlanFailover", pb.FailoverRequest, READ, "operator", _ALL_NODES_TIMEOUT_S, returns=FailoverPlan
)
FAILOVER_VOLUME = ObjectCall(
    "FailoverVolume", pb.FailoverRequest, WRITE, "operator", _ALL_NODES_TIMEOUT_S, returns=Operation
)
FAILOVER_NODE = ObjectCall(
    "FailoverNode", pb.FailoverRequest, IDEMPOTENT, "admin", _SILENCE_TIMEOUT_S, returns=Operation
)
PRUNE_VOLUMES = ListCall(
    "PruneVolumes", pb.VolumesRequest, WRITE, "admin", _ALL_NODES_TIMEOUT_S, returns=VolumeInfo
)
ADOPT_VOLUME = Call(
    "AdoptVolume", pb.AdoptVolumeRequest, pb.WarningsReply, IDEMPOTENT, "admin", _ALL_NODES_TIMEOUT_S
)
LIST_OPERATIONS = ListCall("ListOperations", pb.OperationRequest, READ, None, returns=OperationStatus)
CANCEL_OPERATION = ObjectCall("CancelOperation", pb.OperationRequest, IDEMPOTENT, "operator", returns=Operation)
MOVE_VOLUME = ObjectCall(
    "MoveVolume", pb.MoveVolumeRequest, WRITE, "admin", _ALL_NODES_TIMEOUT_S, returns=Operation
)
DRAIN_NODE = ObjectCall("DrainNode", pb.OperationRequest, WRITE, "admin", returns=Operation)
CHECK_NETWORKS = ObjectCall(
    "CheckNetworks", pb.CheckNetworksRequest, READ, None, _ALL_NODES_TIMEOUT_S, returns=NetworkCheck
)
LIST_REFUSALS = ObjectCall(
    "ListRefusals",
    pb.CheckNetworksRequest,
    READ,
    None,
    _ALL_NODES_TIMEOUT_S,
    returns=RefusalReport,
    large_reply=True,
)
GET_USAGE = ObjectCall("GetUsage", pb.Empty, READ, None, returns=Usage, large_reply=True)
GET_USAGE_HISTORY = ObjectCall("GetUsageHistory", pb.UsageHistoryRequest, READ, None, returns=UsageHistory)
GET_METRICS = Call("GetMetrics", pb.Empty, pb.MetricsReply, READ, None, large_reply=True)
GET_NETWORK_PATHS = ObjectCall(
    "GetNetworkPaths", pb.Empty, READ, None, _ALL_NODES_TIMEOUT_S, returns=SwarmPaths, large_reply=True
)
GET_HOST_REPORT = Call(
    "GetHostReport", pb.HostReportRequest, pb.HostReport, READ, None, _REPORT_TIMEOUT_S, large_reply=True
)
GET_HOST_RULES = Call(
    "GetHostRules", pb.HostReportRequest, pb.HostRules, READ, None, _REPORT_TIMEOUT_S, large_reply=True
)
CHECK_STACK = Call("CheckStack", pb.CheckStackRequest, pb.CheckStackReply, READ, None)
STAGE_STACK = Call("StageStack", pb.StageStackRequest, pb.Empty, READ, None)
FIND_HOSTS = ListCall("FindHosts", pb.FindHostsRequest, READ, None, _ALL_NODES_TIMEOUT_S, returns=HostAnswer)
RECORD_PATHS = Call(
    "RecordPaths", pb.RecordPathsRequest, pb.WarningsReply, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
ADOPT_SERVICE = Call(
    "AdoptService", pb.AdoptServiceRequest, pb.WarningsReply, IDEMPOTENT, "admin", _ALL_NODES_TIMEOUT_S
)
COMPARE_STACK = Call(
    "CompareStack", pb.CompareStackRequest, pb.CompareStackReply, READ, None, _ALL_NODES_TIMEOUT_S
)
LOCK_PROJECT = Call("LockProject", pb.LockProjectRequest, pb.LockProjectReply, IDEMPOTENT, None)
UNLOCK_PROJECT = Call("UnlockProject", pb.LockProjectRequest, pb.Empty, IDEMPOTENT, None)
LIST_DEPLOYMENTS = ListCall("ListDeployments", pb.DeploymentRequest, READ, None, returns=DeploymentInfo)
CREATE_DEPLOYMENT = Call(
    "CreateDeployment", pb.DeploymentRequest, pb.Empty, IDEMPOTENT, "operator", _PROJECT_TIMEOUT_S
)
UPDATE_DEPLOYMENT = Call(
    "UpdateDeployment", pb.DeploymentRequest, pb.Empty, IDEMPOTENT, "operator", _PROJECT_TIMEOUT_S
)
REMOVE_DEPLOYMENT = Call("RemoveDeployment", pb.DeploymentRequest, pb.Empty, IDEMPOTENT, "admin")
DECLARE_NAMES = Call("DeclareNames", pb.DeclareNamesRequest, pb.Empty, IDEMPOTENT, None)
PLAN_ROLLBACK = ObjectCall(
    "PlanRollback", pb.RollbackRequest, READ, None, _PROJECT_TIMEOUT_S, returns=RollbackPlan, large_reply=True
)
ROLLBACK_PROJECT = Call(
    "RollbackProject", pb.RollbackRequest, pb.WarningsReply, IDEMPOTENT, "operator", _PROJECT_TIMEOUT_S
)
ROLLBACK_DATA = ObjectCall(
    "RollbackData", pb.RollbackRequest, IDEMPOTENT, "operator", _PROJECT_TIMEOUT_S, returns=ProjectData
)
CREATE_USER = ObjectCall("CreateUser", pb.UserRequest, WRITE, "admin", returns=UserCertificate)
UPDATE_USER = ObjectCall("UpdateUser", pb.UserRequest, WRITE, "admin", returns=UserCertificate)
REMOVE_USER = Call("RemoveUser", pb.RemoveRequest, pb.Empty, WRITE, "admin")
ROTATE_USER_CA = Call("RotateUserCA", pb.Empty, pb.Empty, WRITE, "admin")
AUDIT_REFUSAL = Call("AuditRefusal", pb.AuditRefusalRequest, pb.Empty, WRITE, None)
CERTIFY_SERVER = ObjectCall("CertifyServer", pb.CertifyServerRequest, READ, None, returns=UserCertificate)
LOGIN_REGISTRY = Call(
    "LoginRegistry", pb.LoginRegistryRequest, pb.Empty, IDEMPOTENT, "admin", always_fail_over=True
)
LOGOUT_REGISTRY = Call("LogoutRegistry", pb.RemoveRequest, pb.Empty, WRITE, "admin")
LIST_NOTIFIERS = ObjectCall("ListNotifiers", pb.ListNotifiersRequest, READ, None, returns=Notifications)
ADD_NOTIFIER = Call("AddNotifier", pb.NotifierRequest, pb.Empty, IDEMPOTENT, "admin", _NOTIFY_TIMEOUT_S)
REMOVE_NOTIFIER = Call("RemoveNotifier", pb.NotifierRequest, pb.Empty, WRITE, "admin")
TEST_NOTIFIER = Call("TestNotifier", pb.NotifierRequest, pb.Empty, WRITE, "admin", _NOTIFY_TIMEOUT_S)
SILENCE_NOTIFIERS = Call("SilenceNotifiers", pb.SilenceRequest, pb.Empty, IDEMPOTENT, "admin")
REACH_ENGINE = Call("ReachEngine", pb.ReachEngineRequest, pb.ReachEngineReply, READ, None)
CREATE_EXEC = Call("CreateExec", pb.CreateExecRequest, pb.Empty, READ, "operator", permission="exec")
SIGNAL_EXEC = Call("SignalExec", pb.SignalExecRequest, pb.Empty, WRITE, "operator", permission="exec")
LIST_IMAGES = ListCall("ListImages", pb.ImagesRequest, READ, None, _ALL_NODES_TIMEOUT_S, returns=ImageInfo)
PRUNE_IMAGES = ListCall(
    "PruneImages", pb.ImagesRequest, WRITE, "admin", _ALL_NODES_TIMEOUT_S, returns=ImagesPruned
)
LIST_NEWER_IMAGES = ObjectCall(
    "ListNewerImages", pb.NewerImagesRequest, READ, None, returns=OutdatedImages, large_reply=True
)
CHECK_IMAGES = ObjectCall(
    "CheckImages",
    pb.NewerImagesRequest,
    IDEMPOTENT,
    "operator",
    _REGISTRY_TIMEOUT_S,
    returns=OutdatedImages,
    large_reply=True,
)
PUSH_IMAGE = Call("PushImage", pb.PushImageRequest, pb.PushImageReply, WRITE, "admin")
FOLLOW_IMAGE = Call("FollowImage", pb.PushImageRequest, pb.PushImageReply, READ, None)
COPY_IMAGES = ListCall("CopyImages", pb.CopyImagesRequest, READ, None, _ALL_NODES_TIMEOUT_S, returns=ImageArrival)
FIND_IMAGE = ListCall("FindImage", pb.FindImageRequest, READ, None, returns=ImageCopy)
GIVE_IMAGE = Call("GiveImage", pb.GiveImageRequest, pb.Empty, WRITE, None)
ADD_BACKUP_STORE = Call(
    "AddBackupStore", pb.AddBackupStoreRequest, pb.RecoveryKey, IDEMPOTENT, "admin", _STORE_TIMEOUT_S
)
ADD_READ_ONLY_BACKUP_STORE = Call(
    "AddReadOnlyBackupStore", pb.AddBackupStoreRequest, pb.Empty, IDEMPOTENT, "admin", _STORE_TIMEOUT_S
)
CHECK_BACKUP_STORE = Call(
    "CheckBackupStore", pb.CheckBackupStoreRequest, pb.Empty, READ, "admin", _STORE_TIMEOUT_S
)
LIST_BACKUP_STORES = ListCall("ListBackupStores", pb.Empty, READ, None, returns=BackupStoreStatus)
REMOVE_BACKUP_STORE = Call("RemoveBackupStore", pb.RemoveRequest, pb.Empty, WRITE, "admin")
PLAN_RECOVERY = ObjectCall("PlanRecovery", pb.RecoveryRequest, READ, None, returns=RecoveryPlan)
RECOVER_VOLUMES = ObjectCall(
    "RecoverVolumes", pb.RecoveryRequest, WRITE, "admin", _REMOVE_TIMEOUT_S, returns=RecoveryPlan
)
READ_RECOVERY_KEY = Call("ReadRecoveryKey", pb.Empty, pb.RecoveryKey, IDEMPOTENT, "admin")
READ_KNOWN_RECOVERY_KEY = Call("ReadKnownRecoveryKey", pb.Empty, pb.RecoveryKey, IDEMPOTENT, "admin")
LIST_DOMAINS = ListCall("ListDomains", pb.ListDomainsRequest, READ, None, returns=DomainStatus, large_reply=True)
GET_DOMAIN_CA = Call("GetDomainCA", pb.Empty, pb.DomainCA, IDEMPOTENT, None, always_fail_over=True)
RENEW_DOMAIN = Call("RenewDomain", pb.RenewDomainRequest, pb.WarningsReply, WRITE, "operator")
REVOKE_DOMAIN = Call("RevokeDomain", pb.RevocationRequest, pb.Empty, WRITE, "admin")
GET_REVOCATION = Call("GetRevocation", pb.RevocationRequest, pb.Revocation, READ, None)
RELEASE_DOMAIN = Call("ReleaseDomain", pb.ReleaseDomainRequest, pb.Empty, WRITE, "operator")
LIST_ZONES = ListCall("ListZones", pb.ListDomainsRequest, READ, None, returns=ZoneStatus, large_reply=True)
ADD_ZONE = Call("AddZone", pb.AddZoneRequest, pb.Empty, IDEMPOTENT, "admin", _STORE_TIMEOUT_S)
REMOVE_ZONE = Call("RemoveZone", pb.RemoveRequest, pb.Empty, WRITE, "admin")

CALLS = tuple(value for value in list(globals().values()) if isinstance(value, Call))
