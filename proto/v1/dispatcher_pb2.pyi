from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SessionRequest(_message.Message):
    __slots__ = ("description", "underlay_addr", "etcd_version", "data_path_addr", "local_addrs")
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    UNDERLAY_ADDR_FIELD_NUMBER: _ClassVar[int]
    ETCD_VERSION_FIELD_NUMBER: _ClassVar[int]
    DATA_PATH_ADDR_FIELD_NUMBER: _ClassVar[int]
    LOCAL_ADDRS_FIELD_NUMBER: _ClassVar[int]
    description: bytes
    underlay_addr: str
    etcd_version: str
    data_path_addr: str
    local_addrs: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, description: _Optional[bytes] = ..., underlay_addr: _Optional[str] = ..., etcd_version: _Optional[str] = ..., data_path_addr: _Optional[str] = ..., local_addrs: _Optional[_Iterable[str]] = ...) -> None: ...

class Peer(_message.Message):
    __slots__ = ("node_id", "addr")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    ADDR_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    addr: str
    def __init__(self, node_id: _Optional[str] = ..., addr: _Optional[str] = ...) -> None: ...

class SessionMessage(_message.Message):
    __slots__ = ("session_id", "node", "managers", "heartbeat_period_ms", "etcd_endpoints", "etcd_assignment", "root_ca", "etcd_refusal", "nat_warning", "volumes", "daily_backup_elsewhere", "saved_logs_s")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    MANAGERS_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_PERIOD_MS_FIELD_NUMBER: _ClassVar[int]
    ETCD_ENDPOINTS_FIELD_NUMBER: _ClassVar[int]
    ETCD_ASSIGNMENT_FIELD_NUMBER: _ClassVar[int]
    ROOT_CA_FIELD_NUMBER: _ClassVar[int]
    ETCD_REFUSAL_FIELD_NUMBER: _ClassVar[int]
    NAT_WARNING_FIELD_NUMBER: _ClassVar[int]
    VOLUMES_FIELD_NUMBER: _ClassVar[int]
    DAILY_BACKUP_ELSEWHERE_FIELD_NUMBER: _ClassVar[int]
    SAVED_LOGS_S_FIELD_NUMBER: _ClassVar[int]
    session_id: str
    node: bytes
    managers: _containers.RepeatedCompositeFieldContainer[Peer]
    heartbeat_period_ms: int
    etcd_endpoints: _containers.RepeatedScalarFieldContainer[str]
    etcd_assignment: bytes
    root_ca: bytes
    etcd_refusal: str
    nat_warning: str
    volumes: VolumeOrders
    daily_backup_elsewhere: bool
    saved_logs_s: int
    def __init__(self, session_id: _Optional[str] = ..., node: _Optional[bytes] = ..., managers: _Optional[_Iterable[_Union[Peer, _Mapping]]] = ..., heartbeat_period_ms: _Optional[int] = ..., etcd_endpoints: _Optional[_Iterable[str]] = ..., etcd_assignment: _Optional[bytes] = ..., root_ca: _Optional[bytes] = ..., etcd_refusal: _Optional[str] = ..., nat_warning: _Optional[str] = ..., volumes: _Optional[_Union[VolumeOrders, _Mapping]] = ..., daily_backup_elsewhere: _Optional[bool] = ..., saved_logs_s: _Optional[int] = ...) -> None: ...

class VolumeOrders(_message.Message):
    __slots__ = ("trash_s", "recorded", "claimed")
    TRASH_S_FIELD_NUMBER: _ClassVar[int]
    RECORDED_FIELD_NUMBER: _ClassVar[int]
    CLAIMED_FIELD_NUMBER: _ClassVar[int]
    trash_s: int
    recorded: _containers.RepeatedScalarFieldContainer[str]
    claimed: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, trash_s: _Optional[int] = ..., recorded: _Optional[_Iterable[str]] = ..., claimed: _Optional[_Iterable[str]] = ...) -> None: ...

class HeartbeatRequest(_message.Message):
    __slots__ = ("session_id", "description", "has_daily_backup")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    HAS_DAILY_BACKUP_FIELD_NUMBER: _ClassVar[int]
    session_id: str
    description: bytes
    has_daily_backup: bool
    def __init__(self, session_id: _Optional[str] = ..., description: _Optional[bytes] = ..., has_daily_backup: _Optional[bool] = ...) -> None: ...

class HeartbeatReply(_message.Message):
    __slots__ = ("period_ms",)
    PERIOD_MS_FIELD_NUMBER: _ClassVar[int]
    period_ms: int
    def __init__(self, period_ms: _Optional[int] = ...) -> None: ...

class AssignmentsRequest(_message.Message):
    __slots__ = ("session_id",)
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    session_id: str
    def __init__(self, session_id: _Optional[str] = ...) -> None: ...

class AssignmentChange(_message.Message):
    __slots__ = ("action", "kind", "id", "object")
    class Action(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        UPDATE: _ClassVar[AssignmentChange.Action]
        REMOVE: _ClassVar[AssignmentChange.Action]
    UPDATE: AssignmentChange.Action
    REMOVE: AssignmentChange.Action
    ACTION_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    OBJECT_FIELD_NUMBER: _ClassVar[int]
    action: AssignmentChange.Action
    kind: str
    id: str
    object: bytes
    def __init__(self, action: _Optional[_Union[AssignmentChange.Action, str]] = ..., kind: _Optional[str] = ..., id: _Optional[str] = ..., object: _Optional[bytes] = ...) -> None: ...

class AssignmentsMessage(_message.Message):
    __slots__ = ("type", "applies_to", "results_in", "changes", "more")
    class Type(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        COMPLETE: _ClassVar[AssignmentsMessage.Type]
        INCREMENTAL: _ClassVar[AssignmentsMessage.Type]
    COMPLETE: AssignmentsMessage.Type
    INCREMENTAL: AssignmentsMessage.Type
    TYPE_FIELD_NUMBER: _ClassVar[int]
    APPLIES_TO_FIELD_NUMBER: _ClassVar[int]
    RESULTS_IN_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    type: AssignmentsMessage.Type
    applies_to: int
    results_in: int
    changes: _containers.RepeatedCompositeFieldContainer[AssignmentChange]
    more: bool
    def __init__(self, type: _Optional[_Union[AssignmentsMessage.Type, str]] = ..., applies_to: _Optional[int] = ..., results_in: _Optional[int] = ..., changes: _Optional[_Iterable[_Union[AssignmentChange, _Mapping]]] = ..., more: _Optional[bool] = ...) -> None: ...

class TaskStatusUpdate(_message.Message):
    __slots__ = ("task_id", "status", "macs")
    class MacsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    TASK_ID_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    MACS_FIELD_NUMBER: _ClassVar[int]
    task_id: str
    status: bytes
    macs: _containers.ScalarMap[str, str]
    def __init__(self, task_id: _Optional[str] = ..., status: _Optional[bytes] = ..., macs: _Optional[_Mapping[str, str]] = ...) -> None: ...

class UpdateTaskStatusRequest(_message.Message):
    __slots__ = ("session_id", "updates")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    UPDATES_FIELD_NUMBER: _ClassVar[int]
    session_id: str
    updates: _containers.RepeatedCompositeFieldContainer[TaskStatusUpdate]
    def __init__(self, session_id: _Optional[str] = ..., updates: _Optional[_Iterable[_Union[TaskStatusUpdate, _Mapping]]] = ...) -> None: ...

class UpdateTaskStatusReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AppliedRequest(_message.Message):
    __slots__ = ("session_id", "term", "index", "draining")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    session_id: str
    term: int
    index: int
    draining: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, session_id: _Optional[str] = ..., term: _Optional[int] = ..., index: _Optional[int] = ..., draining: _Optional[_Iterable[str]] = ...) -> None: ...

class AppliedReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AttachRequest(_message.Message):
    __slots__ = ("session_id", "network", "addr", "names", "nameservers", "hostname")
    SESSION_ID_FIELD_NUMBER: _ClassVar[int]
    NETWORK_FIELD_NUMBER: _ClassVar[int]
    ADDR_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    NAMESERVERS_FIELD_NUMBER: _ClassVar[int]
    HOSTNAME_FIELD_NUMBER: _ClassVar[int]
    session_id: str
    network: str
    addr: str
    names: _containers.RepeatedScalarFieldContainer[str]
    nameservers: _containers.RepeatedScalarFieldContainer[str]
    hostname: str
    def __init__(self, session_id: _Optional[str] = ..., network: _Optional[str] = ..., addr: _Optional[str] = ..., names: _Optional[_Iterable[str]] = ..., nameservers: _Optional[_Iterable[str]] = ..., hostname: _Optional[str] = ...) -> None: ...

class AttachReply(_message.Message):
    __slots__ = ("task_id",)
    TASK_ID_FIELD_NUMBER: _ClassVar[int]
    task_id: str
    def __init__(self, task_id: _Optional[str] = ...) -> None: ...

class LeaveClusterRequest(_message.Message):
    __slots__ = ("updates",)
    UPDATES_FIELD_NUMBER: _ClassVar[int]
    updates: _containers.RepeatedCompositeFieldContainer[TaskStatusUpdate]
    def __init__(self, updates: _Optional[_Iterable[_Union[TaskStatusUpdate, _Mapping]]] = ...) -> None: ...

class LeaveClusterReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RefusedRequest(_message.Message):
    __slots__ = ("addr", "hostname")
    ADDR_FIELD_NUMBER: _ClassVar[int]
    HOSTNAME_FIELD_NUMBER: _ClassVar[int]
    addr: str
    hostname: str
    def __init__(self, addr: _Optional[str] = ..., hostname: _Optional[str] = ...) -> None: ...

class RefusedReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
