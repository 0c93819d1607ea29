"""The table of the calls of Control, the managers' gRPC service for users' requests.

The server's methods, the client's timeouts and retries, the checks of roles and the audit trail are all derived
from this table. ``proto/v1/control.proto`` describes the messages.
"""

import enum
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, Generic, Literal, TypeVar

from google.protobuf.message import Message

from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.proto.v1 import control_pb2 as pb

if TYPE_CHECKING:
    import grpc.aio

Request = TypeVar("Request", bound=Message)
Reply = TypeVar("Reply", bound=Message)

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


READ, IDEMPOTENT, WRITE = Effect.READ, Effect.IDEMPOTENT, Effect.WRITE

GET = Call("Get", pb.GetRequest, pb.ObjectReply, READ, None)
LIST = Call("List", pb.ListRequest, pb.ListReply, READ, None, large_reply=True)
CREATE_SERVICE = Call("CreateService", pb.CreateRequest, pb.ObjectReply, WRITE, "operator")
UPDATE_SERVICE = Call("UpdateService", pb.UpdateRequest, pb.ObjectReply, WRITE, "operator")
REMOVE_SERVICE = Call("RemoveService", pb.RemoveRequest, pb.WarningsReply, WRITE, "operator")
STOP_SERVICE = Call(
    "StopService", pb.StopServiceRequest, pb.WarningsReply, IDEMPOTENT, "operator", _ALL_NODES_TIMEOUT_S
)
START_SERVICE = Call("StartService", pb.StartServiceRequest, pb.WarningsReply, IDEMPOTENT, "operator")
SIGNAL_SERVICE = Call(
    "SignalService", pb.SignalServiceRequest, pb.Empty, WRITE, "operator", _ALL_NODES_TIMEOUT_S, permission="exec"
)
PULL_SERVICE = Call("PullService", pb.PullServiceRequest, pb.Empty, IDEMPOTENT, "operator")
PLAN_REBALANCE = Call("PlanRebalance", pb.Empty, pb.ListReply, READ, "admin", large_reply=True)
MOVE_TASK = Call("MoveTask", pb.MoveTaskRequest, pb.ObjectReply, WRITE, "admin")
CREATE_NETWORK = Call("CreateNetwork", pb.CreateRequest, pb.ObjectReply, WRITE, "operator")
UPDATE_NETWORK = Call(
    "UpdateNetwork", pb.UpdateNetworkRequest, pb.WarningsReply, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
REMOVE_NETWORK = Call("RemoveNetwork", pb.RemoveRequest, pb.Empty, WRITE, "operator", _REMOVE_TIMEOUT_S)
UPDATE_NODE = Call("UpdateNode", pb.UpdateRequest, pb.ObjectReply, IDEMPOTENT, "admin")
REMOVE_NODE = Call("RemoveNode", pb.RemoveRequest, pb.WarningsReply, WRITE, "admin")
READMIT_NODE = Call("ReadmitNode", pb.ReadmitRequest, pb.ObjectReply, IDEMPOTENT, "admin")
UPDATE_CLUSTER = Call("UpdateCluster", pb.UpdateClusterRequest, pb.ObjectReply, WRITE, "admin")
CREATE_SECRET = Call("CreateSecret", pb.CreateRequest, pb.ObjectReply, WRITE, "operator")
UPDATE_SECRET = Call("UpdateSecret", pb.UpdateRequest, pb.ObjectReply, WRITE, "operator")
REMOVE_SECRET = Call("RemoveSecret", pb.RemoveRequest, pb.Empty, WRITE, "operator", _REMOVE_TIMEOUT_S)
CREATE_CONFIG = Call("CreateConfig", pb.CreateRequest, pb.ObjectReply, WRITE, "operator")
UPDATE_CONFIG = Call("UpdateConfig", pb.UpdateRequest, pb.ObjectReply, WRITE, "operator")
REMOVE_CONFIG = Call("RemoveConfig", pb.RemoveRequest, pb.Empty, WRITE, "operator", _REMOVE_TIMEOUT_S)
WHY = Call("Why", pb.WhyRequest, pb.ObjectReply, READ, None)
GET_STATUS = Call("GetStatus", pb.Empty, pb.ObjectReply, READ, None, large_reply=True)
PLAN_HOST_LOSS = Call(
    "PlanHostLoss", pb.HostLossRequest, pb.ListReply, READ, None, _ALL_NODES_TIMEOUT_S, large_reply=True
)
LIST_VOLUMES = Call("ListVolumes", pb.VolumesRequest, pb.ListReply, READ, None, _ALL_NODES_TIMEOUT_S)
REMOVE_VOLUME = Call("RemoveVolume", pb.VolumesRequest, pb.WarningsReply, WRITE, "admin", _ALL_NODES_TIMEOUT_S)
PURGE_VOLUME = Call("PurgeVolume", pb.VolumesRequest, pb.WarningsReply, WRITE, "admin", _ALL_NODES_TIMEOUT_S)
LIST_TRASH = Call("ListTrash", pb.VolumesRequest, pb.ListReply, READ, None, _ALL_NODES_TIMEOUT_S, large_reply=True)
PURGE_TRASH = Call("PurgeTrash", pb.VolumesRequest, pb.Empty, WRITE, "admin", _ALL_NODES_TIMEOUT_S)
UNDELETE_VOLUMES = Call(
    "UndeleteVolumes", pb.UndeleteVolumesRequest, pb.ObjectReply, WRITE, "admin", _PROJECT_TIMEOUT_S
)
UPDATE_VOLUME = Call(
    "UpdateVolume", pb.UpdateVolumeRequest, pb.ObjectReply, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
BACKUP_VOLUME = Call(
    "BackupVolume", pb.BackupVolumeRequest, pb.BackupOperation, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
RESTORE_VOLUME = Call(
    "RestoreVolume", pb.RestoreVolumeRequest, pb.BackupOperation, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
BACKUP_PROJECT = Call("BackupProject", pb.ProjectDataRequest, pb.ObjectReply, WRITE, "operator")
PLAN_RESTORE = Call("PlanRestore", pb.ProjectDataRequest, pb.ObjectReply, READ, "operator", _ALL_NODES_TIMEOUT_S)
RESTORE_PROJECT = Call(
    "RestoreProject", pb.ProjectDataRequest, pb.ObjectReply, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
PLAN_DRILL = Call("PlanDrill", pb.ProjectDataRequest, pb.ObjectReply, READ, "operator")
DRILL_PROJECT = Call("DrillProject", pb.ProjectDataRequest, pb.ObjectReply, WRITE, "operator")
LIST_DRILLS = Call("ListDrills", pb.ListDrillsRequest, pb.ListReply, READ, None)
GET_REHEARSAL = Call("GetRehearsal", pb.ProjectDataRequest, pb.ObjectReply, READ, None)
PLAN_UNSENT_RESTORE = Call(
    "PlanUnsentRestore", pb.ProjectDataRequest, pb.ObjectReply, READ, "operator", _ALL_NODES_TIMEOUT_S
)
RESTORE_UNSENT = Call(
    "RestoreUnsent", pb.ProjectDataRequest, pb.ObjectReply, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
GET_BASELINE = Call("GetBaseline", pb.BaselineRequest, pb.ObjectReply, READ, None, large_reply=True)
COMPARE_FILES = Call(
    "CompareFiles", pb.BaselineRequest, pb.ObjectReply, READ, None, _COMPARE_TIMEOUT_S, large_reply=True
)
RECORD_VOLUME = Call("RecordVolume", pb.BaselineRequest, pb.Empty, WRITE, "operator")
SYNC_VOLUME = Call("SyncVolume", pb.BaselineRequest, pb.BackupOperation, WRITE, "operator")
VERIFY_BACKUP = Call("VerifyBackup", pb.ReadVolumeBackupRequest, pb.BackupOperation, WRITE, "operator")
DOWNLOAD_BACKUP = Call("DownloadBackup", pb.ReadVolumeBackupRequest, pb.BackupOperation, WRITE, "operator")
REMOVE_BACKUP = Call("RemoveBackup", pb.RemoveRequest, pb.WarningsReply, WRITE, "operator")
PLAN_FAILOVER = Call("PlanFailover", pb.FailoverRequest, pb.ObjectReply, READ, "operator", _ALL_NODES_TIMEOUT_S)
FAILOVER_VOLUME = Call(
    "FailoverVolume", pb.FailoverRequest, pb.ObjectReply, WRITE, "operator", _ALL_NODES_TIMEOUT_S
)
FAILOVER_NODE = Call("FailoverNode", pb.FailoverRequest, pb.ObjectReply, IDEMPOTENT, "admin", _SILENCE_TIMEOUT_S)
PRUNE_VOLUMES = Call("PruneVolumes", pb.VolumesRequest, pb.ListReply, WRITE, "admin", _ALL_NODES_TIMEOUT_S)
ADOPT_VOLUME = Call(
    "AdoptVolume", pb.AdoptVolumeRequest, pb.WarningsReply, IDEMPOTENT, "admin", _ALL_NODES_TIMEOUT_S
)
LIST_OPERATIONS = Call("ListOperations", pb.OperationRequest, pb.ListReply, READ, None)
CANCEL_OPERATION = Call("CancelOperation", pb.OperationRequest, pb.ObjectReply, IDEMPOTENT, "operator")
MOVE_VOLUME = Call("MoveVolume", pb.MoveVolumeRequest, pb.ObjectReply, WRITE, "admin", _ALL_NODES_TIMEOUT_S)
DRAIN_NODE = Call("DrainNode", pb.OperationRequest, pb.ObjectReply, WRITE, "admin")
CHECK_NETWORKS = Call("CheckNetworks", pb.CheckNetworksRequest, pb.ObjectReply, READ, None, _ALL_NODES_TIMEOUT_S)
LIST_REFUSALS = Call(
    "ListRefusals", pb.CheckNetworksRequest, pb.ObjectReply, READ, None, _ALL_NODES_TIMEOUT_S, large_reply=True
)
GET_USAGE = Call("GetUsage", pb.Empty, pb.ObjectReply, READ, None, large_reply=True)
GET_USAGE_HISTORY = Call("GetUsageHistory", pb.UsageHistoryRequest, pb.ObjectReply, READ, None)
GET_METRICS = Call("GetMetrics", pb.Empty, pb.MetricsReply, READ, None, large_reply=True)
GET_NETWORK_PATHS = Call(
    "GetNetworkPaths", pb.Empty, pb.ObjectReply, READ, None, _ALL_NODES_TIMEOUT_S, large_reply=True
)
GET_HOST_REPORT = Call(
    "GetHostReport", pb.HostReportRequest, pb.HostReport, READ, None, _REPORT_TIMEOUT_S, large_reply=True
)
CHECK_STACK = Call("CheckStack", pb.CheckStackRequest, pb.CheckStackReply, READ, None)
STAGE_STACK = Call("StageStack", pb.StageStackRequest, pb.Empty, READ, None)
FIND_HOSTS = Call("FindHosts", pb.FindHostsRequest, pb.ListReply, READ, None, _ALL_NODES_TIMEOUT_S)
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
LIST_DEPLOYMENTS = Call("ListDeployments", pb.DeploymentRequest, pb.ListReply, READ, None)
CREATE_DEPLOYMENT = Call(
    "CreateDeployment", pb.DeploymentRequest, pb.Empty, IDEMPOTENT, "operator", _PROJECT_TIMEOUT_S
)
UPDATE_DEPLOYMENT = Call(
    "UpdateDeployment", pb.DeploymentRequest, pb.Empty, IDEMPOTENT, "operator", _PROJECT_TIMEOUT_S
)
REMOVE_DEPLOYMENT = Call("RemoveDeployment", pb.DeploymentRequest, pb.Empty, IDEMPOTENT, "admin")
PLAN_ROLLBACK = Call(
    "PlanRollback", pb.RollbackRequest, pb.ObjectReply, READ, None, _PROJECT_TIMEOUT_S, large_reply=True
)
ROLLBACK_PROJECT = Call(
    "RollbackProject", pb.RollbackRequest, pb.WarningsReply, IDEMPOTENT, "operator", _PROJECT_TIMEOUT_S
)
CREATE_USER = Call("CreateUser", pb.UserRequest, pb.ObjectReply, WRITE, "admin")
UPDATE_USER = Call("UpdateUser", pb.UserRequest, pb.ObjectReply, WRITE, "admin")
REMOVE_USER = Call("RemoveUser", pb.RemoveRequest, pb.Empty, WRITE, "admin")
ROTATE_USER_CA = Call("RotateUserCA", pb.Empty, pb.Empty, WRITE, "admin")
AUDIT_REFUSAL = Call("AuditRefusal", pb.AuditRefusalRequest, pb.Empty, WRITE, None)
CERTIFY_SERVER = Call("CertifyServer", pb.CertifyServerRequest, pb.ObjectReply, READ, None)
LOGIN_REGISTRY = Call(
    "LoginRegistry", pb.LoginRegistryRequest, pb.Empty, IDEMPOTENT, "admin", always_fail_over=True
)
LOGOUT_REGISTRY = Call("LogoutRegistry", pb.RemoveRequest, pb.Empty, WRITE, "admin")
LIST_NOTIFIERS = Call("ListNotifiers", pb.ListNotifiersRequest, pb.ObjectReply, READ, None)
ADD_NOTIFIER = Call("AddNotifier", pb.NotifierRequest, pb.Empty, IDEMPOTENT, "admin", _NOTIFY_TIMEOUT_S)
REMOVE_NOTIFIER = Call("RemoveNotifier", pb.NotifierRequest, pb.Empty, WRITE, "admin")
TEST_NOTIFIER = Call("TestNotifier", pb.NotifierRequest, pb.Empty, WRITE, "admin", _NOTIFY_TIMEOUT_S)
SILENCE_NOTIFIERS = Call("SilenceNotifiers", pb.SilenceRequest, pb.Empty, IDEMPOTENT, "admin")
REACH_ENGINE = Call("ReachEngine", pb.ReachEngineRequest, pb.ReachEngineReply, READ, None)
CREATE_EXEC = Call("CreateExec", pb.CreateExecRequest, pb.Empty, READ, "operator", permission="exec")
SIGNAL_EXEC = Call("SignalExec", pb.SignalExecRequest, pb.Empty, WRITE, "operator", permission="exec")
LIST_IMAGES = Call("ListImages", pb.ImagesRequest, pb.ListReply, READ, None, _ALL_NODES_TIMEOUT_S)
PRUNE_IMAGES = Call("PruneImages", pb.ImagesRequest, pb.ListReply, WRITE, "admin", _ALL_NODES_TIMEOUT_S)
LIST_NEWER_IMAGES = Call("ListNewerImages", pb.NewerImagesRequest, pb.ObjectReply, READ, None, large_reply=True)
CHECK_IMAGES = Call(
    "CheckImages",
    pb.NewerImagesRequest,
    pb.ObjectReply,
    IDEMPOTENT,
    "operator",
    _REGISTRY_TIMEOUT_S,
    large_reply=True,
)
PUSH_IMAGE = Call("PushImage", pb.PushImageRequest, pb.PushImageReply, WRITE, "admin")
FOLLOW_IMAGE = Call("FollowImage", pb.PushImageRequest, pb.PushImageReply, READ, None)
COPY_IMAGES = Call("CopyImages", pb.CopyImagesRequest, pb.ListReply, READ, None, _ALL_NODES_TIMEOUT_S)
FIND_IMAGE = Call("FindImage", pb.FindImageRequest, pb.ListReply, READ, None)
GIVE_IMAGE = Call("GiveImage", pb.GiveImageRequest, pb.Empty, WRITE, None)
ADD_BACKUP_STORE = Call(
    "AddBackupStore", pb.AddBackupStoreRequest, pb.RecoveryKey, IDEMPOTENT, "admin", _STORE_TIMEOUT_S
)
LIST_BACKUP_STORES = Call("ListBackupStores", pb.Empty, pb.ListReply, READ, None)
REMOVE_BACKUP_STORE = Call("RemoveBackupStore", pb.RemoveRequest, pb.Empty, WRITE, "admin")
PLAN_RECOVERY = Call("PlanRecovery", pb.RecoveryRequest, pb.ObjectReply, READ, None)
RECOVER_VOLUMES = Call("RecoverVolumes", pb.RecoveryRequest, pb.ObjectReply, WRITE, "admin", _REMOVE_TIMEOUT_S)
READ_RECOVERY_KEY = Call("ReadRecoveryKey", pb.Empty, pb.RecoveryKey, IDEMPOTENT, "admin")
LIST_DOMAINS = Call("ListDomains", pb.ListDomainsRequest, pb.ListReply, READ, None, large_reply=True)
GET_DOMAIN_CA = Call("GetDomainCA", pb.Empty, pb.DomainCA, IDEMPOTENT, None, always_fail_over=True)
RENEW_DOMAIN = Call("RenewDomain", pb.RenewDomainRequest, pb.WarningsReply, WRITE, "operator")
REVOKE_DOMAIN = Call("RevokeDomain", pb.RevocationRequest, pb.Empty, WRITE, "admin")
GET_REVOCATION = Call("GetRevocation", pb.RevocationRequest, pb.Revocation, READ, None)
RELEASE_DOMAIN = Call("ReleaseDomain", pb.ReleaseDomainRequest, pb.Empty, WRITE, "operator")
LIST_ZONES = Call("ListZones", pb.ListDomainsRequest, pb.ListReply, READ, None, large_reply=True)
ADD_ZONE = Call("AddZone", pb.AddZoneRequest, pb.Empty, IDEMPOTENT, "admin", _STORE_TIMEOUT_S)
REMOVE_ZONE = Call("RemoveZone", pb.RemoveRequest, pb.Empty, WRITE, "admin")

CALLS = tuple(value for value in list(globals().values()) if isinstance(value, Call))
