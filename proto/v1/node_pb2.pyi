from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class SaveFormerLogsRequest(_message.Message):
    __slots__ = ("stacks",)
    class StacksEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    STACKS_FIELD_NUMBER: _ClassVar[int]
    stacks: _containers.ScalarMap[str, str]
    def __init__(self, stacks: _Optional[_Mapping[str, str]] = ...) -> None: ...

class SaveFormerLogsReply(_message.Message):
    __slots__ = ("failures",)
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    failures: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, failures: _Optional[_Iterable[str]] = ...) -> None: ...

class NodeInfoRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class NodeInfo(_message.Message):
    __slots__ = ("local_state", "node_id", "cluster_id", "role", "addr", "error", "manager_addrs", "engine", "certs_dir", "version", "manager_addr", "has_session")
    LOCAL_STATE_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    ADDR_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    MANAGER_ADDRS_FIELD_NUMBER: _ClassVar[int]
    ENGINE_FIELD_NUMBER: _ClassVar[int]
    CERTS_DIR_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    MANAGER_ADDR_FIELD_NUMBER: _ClassVar[int]
    HAS_SESSION_FIELD_NUMBER: _ClassVar[int]
    local_state: str
    node_id: str
    cluster_id: str
    role: str
    addr: str
    error: str
    manager_addrs: _containers.RepeatedScalarFieldContainer[str]
    engine: str
    certs_dir: str
    version: str
    manager_addr: str
    has_session: bool
    def __init__(self, local_state: _Optional[str] = ..., node_id: _Optional[str] = ..., cluster_id: _Optional[str] = ..., role: _Optional[str] = ..., addr: _Optional[str] = ..., error: _Optional[str] = ..., manager_addrs: _Optional[_Iterable[str]] = ..., engine: _Optional[str] = ..., certs_dir: _Optional[str] = ..., version: _Optional[str] = ..., manager_addr: _Optional[str] = ..., has_session: _Optional[bool] = ...) -> None: ...

class InitRequest(_message.Message):
    __slots__ = ("advertise_addr", "listen_addr", "default_addr_pool", "subnet_size", "data_path_port", "availability", "force_new_cluster", "spec", "etcd_endpoints", "given_settings", "data_path_addr", "former_swarm", "encrypt_if_public", "clear_without_wireguard")
    ADVERTISE_ADDR_FIELD_NUMBER: _ClassVar[int]
    LISTEN_ADDR_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_ADDR_POOL_FIELD_NUMBER: _ClassVar[int]
    SUBNET_SIZE_FIELD_NUMBER: _ClassVar[int]
    DATA_PATH_PORT_FIELD_NUMBER: _ClassVar[int]
    AVAILABILITY_FIELD_NUMBER: _ClassVar[int]
    FORCE_NEW_CLUSTER_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    ETCD_ENDPOINTS_FIELD_NUMBER: _ClassVar[int]
    GIVEN_SETTINGS_FIELD_NUMBER: _ClassVar[int]
    DATA_PATH_ADDR_FIELD_NUMBER: _ClassVar[int]
    FORMER_SWARM_FIELD_NUMBER: _ClassVar[int]
    ENCRYPT_IF_PUBLIC_FIELD_NUMBER: _ClassVar[int]
    CLEAR_WITHOUT_WIREGUARD_FIELD_NUMBER: _ClassVar[int]
    advertise_addr: str
    listen_addr: str
    default_addr_pool: _containers.RepeatedScalarFieldContainer[str]
    subnet_size: int
    data_path_port: int
    availability: str
    force_new_cluster: bool
    spec: bytes
    etcd_endpoints: _containers.RepeatedScalarFieldContainer[str]
    given_settings: _containers.RepeatedScalarFieldContainer[str]
    data_path_addr: str
    former_swarm: bytes
    encrypt_if_public: bool
    clear_without_wireguard: bool
    def __init__(self, advertise_addr: _Optional[str] = ..., listen_addr: _Optional[str] = ..., default_addr_pool: _Optional[_Iterable[str]] = ..., subnet_size: _Optional[int] = ..., data_path_port: _Optional[int] = ..., availability: _Optional[str] = ..., force_new_cluster: _Optional[bool] = ..., spec: _Optional[bytes] = ..., etcd_endpoints: _Optional[_Iterable[str]] = ..., given_settings: _Optional[_Iterable[str]] = ..., data_path_addr: _Optional[str] = ..., former_swarm: _Optional[bytes] = ..., encrypt_if_public: _Optional[bool] = ..., clear_without_wireguard: _Optional[bool] = ...) -> None: ...

class InitReply(_message.Message):
    __slots__ = ("node_id",)
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    def __init__(self, node_id: _Optional[str] = ...) -> None: ...

class RestoreRequest(_message.Message):
    __slots__ = ("piece", "advertise_addr", "listen_addr", "force", "hosts_lost", "data_path_addr")
    PIECE_FIELD_NUMBER: _ClassVar[int]
    ADVERTISE_ADDR_FIELD_NUMBER: _ClassVar[int]
    LISTEN_ADDR_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    HOSTS_LOST_FIELD_NUMBER: _ClassVar[int]
    DATA_PATH_ADDR_FIELD_NUMBER: _ClassVar[int]
    piece: bytes
    advertise_addr: str
    listen_addr: str
    force: bool
    hosts_lost: bool
    data_path_addr: str
    def __init__(self, piece: _Optional[bytes] = ..., advertise_addr: _Optional[str] = ..., listen_addr: _Optional[str] = ..., force: _Optional[bool] = ..., hosts_lost: _Optional[bool] = ..., data_path_addr: _Optional[str] = ...) -> None: ...

class NoteDailyBackupRequest(_message.Message):
    __slots__ = ("directory",)
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    directory: str
    def __init__(self, directory: _Optional[str] = ...) -> None: ...

class NoteDailyBackupReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class JoinRequest(_message.Message):
    __slots__ = ("remote_addrs", "token", "advertise_addr", "listen_addr", "availability", "data_path_addr", "moves_in")
    REMOTE_ADDRS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    ADVERTISE_ADDR_FIELD_NUMBER: _ClassVar[int]
    LISTEN_ADDR_FIELD_NUMBER: _ClassVar[int]
    AVAILABILITY_FIELD_NUMBER: _ClassVar[int]
    DATA_PATH_ADDR_FIELD_NUMBER: _ClassVar[int]
    MOVES_IN_FIELD_NUMBER: _ClassVar[int]
    remote_addrs: _containers.RepeatedScalarFieldContainer[str]
    token: str
    advertise_addr: str
    listen_addr: str
    availability: str
    data_path_addr: str
    moves_in: bool
    def __init__(self, remote_addrs: _Optional[_Iterable[str]] = ..., token: _Optional[str] = ..., advertise_addr: _Optional[str] = ..., listen_addr: _Optional[str] = ..., availability: _Optional[str] = ..., data_path_addr: _Optional[str] = ..., moves_in: _Optional[bool] = ...) -> None: ...

class JoinReply(_message.Message):
    __slots__ = ("node_id", "role")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    role: str
    def __init__(self, node_id: _Optional[str] = ..., role: _Optional[str] = ...) -> None: ...

class AdvertiseRequest(_message.Message):
    __slots__ = ("addr",)
    ADDR_FIELD_NUMBER: _ClassVar[int]
    addr: str
    def __init__(self, addr: _Optional[str] = ...) -> None: ...

class AdvertiseReply(_message.Message):
    __slots__ = ("addr",)
    ADDR_FIELD_NUMBER: _ClassVar[int]
    addr: str
    def __init__(self, addr: _Optional[str] = ...) -> None: ...

class NetworkMapRequest(_message.Message):
    __slots__ = ("ref",)
    REF_FIELD_NUMBER: _ClassVar[int]
    ref: str
    def __init__(self, ref: _Optional[str] = ...) -> None: ...

class NetworkMapReply(_message.Message):
    __slots__ = ("map",)
    MAP_FIELD_NUMBER: _ClassVar[int]
    map: bytes
    def __init__(self, map: _Optional[bytes] = ...) -> None: ...

class LeaveRequest(_message.Message):
    __slots__ = ("force",)
    FORCE_FIELD_NUMBER: _ClassVar[int]
    force: bool
    def __init__(self, force: _Optional[bool] = ...) -> None: ...

class LeaveReply(_message.Message):
    __slots__ = ("warnings",)
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class UnlockRequest(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: str
    def __init__(self, key: _Optional[str] = ...) -> None: ...

class UnlockReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AttachNetworkRequest(_message.Message):
    __slots__ = ("network", "addr", "names", "nameservers", "egress", "container_id", "hostname")
    NETWORK_FIELD_NUMBER: _ClassVar[int]
    ADDR_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    NAMESERVERS_FIELD_NUMBER: _ClassVar[int]
    EGRESS_FIELD_NUMBER: _ClassVar[int]
    CONTAINER_ID_FIELD_NUMBER: _ClassVar[int]
    HOSTNAME_FIELD_NUMBER: _ClassVar[int]
    network: str
    addr: str
    names: _containers.RepeatedScalarFieldContainer[str]
    nameservers: _containers.RepeatedScalarFieldContainer[str]
    egress: bool
    container_id: str
    hostname: str
    def __init__(self, network: _Optional[str] = ..., addr: _Optional[str] = ..., names: _Optional[_Iterable[str]] = ..., nameservers: _Optional[_Iterable[str]] = ..., egress: _Optional[bool] = ..., container_id: _Optional[str] = ..., hostname: _Optional[str] = ...) -> None: ...

class AttachNetworkReply(_message.Message):
    __slots__ = ("place_id", "network", "addr", "nameservers", "egress", "mac")
    PLACE_ID_FIELD_NUMBER: _ClassVar[int]
    NETWORK_FIELD_NUMBER: _ClassVar[int]
    ADDR_FIELD_NUMBER: _ClassVar[int]
    NAMESERVERS_FIELD_NUMBER: _ClassVar[int]
    EGRESS_FIELD_NUMBER: _ClassVar[int]
    MAC_FIELD_NUMBER: _ClassVar[int]
    place_id: str
    network: str
    addr: str
    nameservers: _containers.RepeatedScalarFieldContainer[str]
    egress: str
    mac: str
    def __init__(self, place_id: _Optional[str] = ..., network: _Optional[str] = ..., addr: _Optional[str] = ..., nameservers: _Optional[_Iterable[str]] = ..., egress: _Optional[str] = ..., mac: _Optional[str] = ...) -> None: ...

class DetachNetworkRequest(_message.Message):
    __slots__ = ("place_id",)
    PLACE_ID_FIELD_NUMBER: _ClassVar[int]
    place_id: str
    def __init__(self, place_id: _Optional[str] = ...) -> None: ...

class DetachNetworkReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PruneHostImagesRequest(_message.Message):
    __slots__ = ("filter",)
    FILTER_FIELD_NUMBER: _ClassVar[int]
    filter: bytes
    def __init__(self, filter: _Optional[bytes] = ...) -> None: ...

class PruneHostImagesReply(_message.Message):
    __slots__ = ("pruned",)
    PRUNED_FIELD_NUMBER: _ClassVar[int]
    pruned: bytes
    def __init__(self, pruned: _Optional[bytes] = ...) -> None: ...

class ImageRemovalRequest(_message.Message):
    __slots__ = ("ref",)
    REF_FIELD_NUMBER: _ClassVar[int]
    ref: str
    def __init__(self, ref: _Optional[str] = ...) -> None: ...

class ImageRemovalReply(_message.Message):
    __slots__ = ("needed_by", "keeps_parents")
    NEEDED_BY_FIELD_NUMBER: _ClassVar[int]
    KEEPS_PARENTS_FIELD_NUMBER: _ClassVar[int]
    needed_by: str
    keeps_parents: bool
    def __init__(self, needed_by: _Optional[str] = ..., keeps_parents: _Optional[bool] = ...) -> None: ...

class TaskVolumesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TaskVolumesReply(_message.Message):
    __slots__ = ("names",)
    NAMES_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, names: _Optional[_Iterable[str]] = ...) -> None: ...

class RemoveHostVolumeRequest(_message.Message):
    __slots__ = ("name", "force")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    name: str
    force: bool
    def __init__(self, name: _Optional[str] = ..., force: _Optional[bool] = ...) -> None: ...

class RemoveHostVolumeReply(_message.Message):
    __slots__ = ("is_in_swarm",)
    IS_IN_SWARM_FIELD_NUMBER: _ClassVar[int]
    is_in_swarm: bool
    def __init__(self, is_in_swarm: _Optional[bool] = ...) -> None: ...

class PruneHostVolumesRequest(_message.Message):
    __slots__ = ("order",)
    ORDER_FIELD_NUMBER: _ClassVar[int]
    order: bytes
    def __init__(self, order: _Optional[bytes] = ...) -> None: ...

class PruneHostVolumesReply(_message.Message):
    __slots__ = ("pruned",)
    PRUNED_FIELD_NUMBER: _ClassVar[int]
    pruned: bytes
    def __init__(self, pruned: _Optional[bytes] = ...) -> None: ...
