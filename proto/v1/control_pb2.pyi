from pyswarm.proto.v1 import calls_pb2 as _calls_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Empty(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GetRequest(_message.Message):
    __slots__ = ("kind", "ref", "stale")
    KIND_FIELD_NUMBER: _ClassVar[int]
    REF_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    kind: str
    ref: str
    stale: bool
    def __init__(self, kind: _Optional[str] = ..., ref: _Optional[str] = ..., stale: _Optional[bool] = ...) -> None: ...

class ObjectReply(_message.Message):
    __slots__ = ("object", "warnings")
    OBJECT_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    object: bytes
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, object: _Optional[bytes] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class Values(_message.Message):
    __slots__ = ("values",)
    VALUES_FIELD_NUMBER: _ClassVar[int]
    values: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, values: _Optional[_Iterable[str]] = ...) -> None: ...

class ListRequest(_message.Message):
    __slots__ = ("kind", "filters", "after", "stale")
    class FiltersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: Values
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[Values, _Mapping]] = ...) -> None: ...
    KIND_FIELD_NUMBER: _ClassVar[int]
    FILTERS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    kind: str
    filters: _containers.MessageMap[str, Values]
    after: str
    stale: bool
    def __init__(self, kind: _Optional[str] = ..., filters: _Optional[_Mapping[str, Values]] = ..., after: _Optional[str] = ..., stale: _Optional[bool] = ...) -> None: ...

class ListReply(_message.Message):
    __slots__ = ("objects", "next", "warnings")
    OBJECTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    objects: _containers.RepeatedScalarFieldContainer[bytes]
    next: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, objects: _Optional[_Iterable[bytes]] = ..., next: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class CreateRequest(_message.Message):
    __slots__ = ("spec", "registry_auth")
    SPEC_FIELD_NUMBER: _ClassVar[int]
    REGISTRY_AUTH_FIELD_NUMBER: _ClassVar[int]
    spec: bytes
    registry_auth: str
    def __init__(self, spec: _Optional[bytes] = ..., registry_auth: _Optional[str] = ...) -> None: ...

class UpdateRequest(_message.Message):
    __slots__ = ("ref", "version", "spec", "rollback", "registry_auth", "registry_auth_from", "stack", "resolve_image", "restart", "is_from_file")
    REF_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    ROLLBACK_FIELD_NUMBER: _ClassVar[int]
    REGISTRY_AUTH_FIELD_NUMBER: _ClassVar[int]
    REGISTRY_AUTH_FROM_FIELD_NUMBER: _ClassVar[int]
    STACK_FIELD_NUMBER: _ClassVar[int]
    RESOLVE_IMAGE_FIELD_NUMBER: _ClassVar[int]
    RESTART_FIELD_NUMBER: _ClassVar[int]
    IS_FROM_FILE_FIELD_NUMBER: _ClassVar[int]
    ref: str
    version: int
    spec: bytes
    rollback: bool
    registry_auth: str
    registry_auth_from: str
    stack: str
    resolve_image: bool
    restart: bool
    is_from_file: bool
    def __init__(self, ref: _Optional[str] = ..., version: _Optional[int] = ..., spec: _Optional[bytes] = ..., rollback: _Optional[bool] = ..., registry_auth: _Optional[str] = ..., registry_auth_from: _Optional[str] = ..., stack: _Optional[str] = ..., resolve_image: _Optional[bool] = ..., restart: _Optional[bool] = ..., is_from_file: _Optional[bool] = ...) -> None: ...

class RemoveRequest(_message.Message):
    __slots__ = ("ref", "force")
    REF_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    ref: str
    force: bool
    def __init__(self, ref: _Optional[str] = ..., force: _Optional[bool] = ...) -> None: ...

class ListDomainsRequest(_message.Message):
    __slots__ = ("stale",)
    STALE_FIELD_NUMBER: _ClassVar[int]
    stale: bool
    def __init__(self, stale: _Optional[bool] = ...) -> None: ...

class TimelineRequest(_message.Message):
    __slots__ = ("name", "since_s")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SINCE_S_FIELD_NUMBER: _ClassVar[int]
    name: str
    since_s: float
    def __init__(self, name: _Optional[str] = ..., since_s: _Optional[float] = ...) -> None: ...

class UsageHistoryRequest(_message.Message):
    __slots__ = ("service", "stack", "node")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    STACK_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    service: str
    stack: str
    node: str
    def __init__(self, service: _Optional[str] = ..., stack: _Optional[str] = ..., node: _Optional[str] = ...) -> None: ...

class MetricsReply(_message.Message):
    __slots__ = ("text",)
    TEXT_FIELD_NUMBER: _ClassVar[int]
    text: bytes
    def __init__(self, text: _Optional[bytes] = ...) -> None: ...

class DomainCA(_message.Message):
    __slots__ = ("certificate",)
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    certificate: bytes
    def __init__(self, certificate: _Optional[bytes] = ...) -> None: ...

class RenewDomainRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class RevocationRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class Revocation(_message.Message):
    __slots__ = ("pending", "obstacle")
    PENDING_FIELD_NUMBER: _ClassVar[int]
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    pending: int
    obstacle: str
    def __init__(self, pending: _Optional[int] = ..., obstacle: _Optional[str] = ...) -> None: ...

class AddZoneRequest(_message.Message):
    __slots__ = ("ref", "provider", "secret", "server")
    REF_FIELD_NUMBER: _ClassVar[int]
    PROVIDER_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    SERVER_FIELD_NUMBER: _ClassVar[int]
    ref: str
    provider: str
    secret: str
    server: str
    def __init__(self, ref: _Optional[str] = ..., provider: _Optional[str] = ..., secret: _Optional[str] = ..., server: _Optional[str] = ...) -> None: ...

class ReleaseDomainRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class AddBackupStoreRequest(_message.Message):
    __slots__ = ("name", "url", "secret", "recovery_key")
    NAME_FIELD_NUMBER: _ClassVar[int]
    URL_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    RECOVERY_KEY_FIELD_NUMBER: _ClassVar[int]
    name: str
    url: str
    secret: str
    recovery_key: str
    def __init__(self, name: _Optional[str] = ..., url: _Optional[str] = ..., secret: _Optional[str] = ..., recovery_key: _Optional[str] = ...) -> None: ...

class CheckBackupStoreRequest(_message.Message):
    __slots__ = ("url", "secret", "credentials", "recovery_key")
    URL_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    CREDENTIALS_FIELD_NUMBER: _ClassVar[int]
    RECOVERY_KEY_FIELD_NUMBER: _ClassVar[int]
    url: str
    secret: str
    credentials: str
    recovery_key: str
    def __init__(self, url: _Optional[str] = ..., secret: _Optional[str] = ..., credentials: _Optional[str] = ..., recovery_key: _Optional[str] = ...) -> None: ...

class HostLossRequest(_message.Message):
    __slots__ = ("node", "consistent")
    NODE_FIELD_NUMBER: _ClassVar[int]
    CONSISTENT_FIELD_NUMBER: _ClassVar[int]
    node: str
    consistent: bool
    def __init__(self, node: _Optional[str] = ..., consistent: _Optional[bool] = ...) -> None: ...

class RecoveryRequest(_message.Message):
    __slots__ = ("lost", "node", "consistent")
    LOST_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    CONSISTENT_FIELD_NUMBER: _ClassVar[int]
    lost: _containers.RepeatedScalarFieldContainer[str]
    node: str
    consistent: bool
    def __init__(self, lost: _Optional[_Iterable[str]] = ..., node: _Optional[str] = ..., consistent: _Optional[bool] = ...) -> None: ...

class RecoveryKey(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: str
    def __init__(self, key: _Optional[str] = ...) -> None: ...

class ListNotifiersRequest(_message.Message):
    __slots__ = ("stale",)
    STALE_FIELD_NUMBER: _ClassVar[int]
    stale: bool
    def __init__(self, stale: _Optional[bool] = ...) -> None: ...

class NotifierRequest(_message.Message):
    __slots__ = ("name", "url")
    NAME_FIELD_NUMBER: _ClassVar[int]
    URL_FIELD_NUMBER: _ClassVar[int]
    name: str
    url: str
    def __init__(self, name: _Optional[str] = ..., url: _Optional[str] = ...) -> None: ...

class SilenceRequest(_message.Message):
    __slots__ = ("duration_s", "rebooted_node_id")
    DURATION_S_FIELD_NUMBER: _ClassVar[int]
    REBOOTED_NODE_ID_FIELD_NUMBER: _ClassVar[int]
    duration_s: int
    rebooted_node_id: str
    def __init__(self, duration_s: _Optional[int] = ..., rebooted_node_id: _Optional[str] = ...) -> None: ...

class LoginRegistryRequest(_message.Message):
    __slots__ = ("ref", "username", "auth")
    REF_FIELD_NUMBER: _ClassVar[int]
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    AUTH_FIELD_NUMBER: _ClassVar[int]
    ref: str
    username: str
    auth: str
    def __init__(self, ref: _Optional[str] = ..., username: _Optional[str] = ..., auth: _Optional[str] = ...) -> None: ...

class ReadmitRequest(_message.Message):
    __slots__ = ("ref",)
    REF_FIELD_NUMBER: _ClassVar[int]
    ref: str
    def __init__(self, ref: _Optional[str] = ...) -> None: ...

class UpdateClusterRequest(_message.Message):
    __slots__ = ("version", "spec", "rotate_worker_token", "rotate_manager_token", "rotate_unlock_key", "ca_cert", "ca_key")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    ROTATE_WORKER_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ROTATE_MANAGER_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ROTATE_UNLOCK_KEY_FIELD_NUMBER: _ClassVar[int]
    CA_CERT_FIELD_NUMBER: _ClassVar[int]
    CA_KEY_FIELD_NUMBER: _ClassVar[int]
    version: int
    spec: bytes
    rotate_worker_token: bool
    rotate_manager_token: bool
    rotate_unlock_key: bool
    ca_cert: bytes
    ca_key: bytes
    def __init__(self, version: _Optional[int] = ..., spec: _Optional[bytes] = ..., rotate_worker_token: _Optional[bool] = ..., rotate_manager_token: _Optional[bool] = ..., rotate_unlock_key: _Optional[bool] = ..., ca_cert: _Optional[bytes] = ..., ca_key: _Optional[bytes] = ...) -> None: ...

class WhyRequest(_message.Message):
    __slots__ = ("ref", "slot")
    REF_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    ref: str
    slot: str
    def __init__(self, ref: _Optional[str] = ..., slot: _Optional[str] = ...) -> None: ...

class HostReportRequest(_message.Message):
    __slots__ = ("node",)
    NODE_FIELD_NUMBER: _ClassVar[int]
    node: str
    def __init__(self, node: _Optional[str] = ...) -> None: ...

class HostReport(_message.Message):
    __slots__ = ("report",)
    REPORT_FIELD_NUMBER: _ClassVar[int]
    report: bytes
    def __init__(self, report: _Optional[bytes] = ...) -> None: ...

class HostRules(_message.Message):
    __slots__ = ("listing",)
    LISTING_FIELD_NUMBER: _ClassVar[int]
    listing: bytes
    def __init__(self, listing: _Optional[bytes] = ...) -> None: ...

class UpdateNetworkRequest(_message.Message):
    __slots__ = ("ref", "isolate", "replaces_shared", "shared", "shared_add", "shared_rm")
    REF_FIELD_NUMBER: _ClassVar[int]
    ISOLATE_FIELD_NUMBER: _ClassVar[int]
    REPLACES_SHARED_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    SHARED_ADD_FIELD_NUMBER: _ClassVar[int]
    SHARED_RM_FIELD_NUMBER: _ClassVar[int]
    ref: str
    isolate: str
    replaces_shared: bool
    shared: _containers.RepeatedScalarFieldContainer[str]
    shared_add: _containers.RepeatedScalarFieldContainer[str]
    shared_rm: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, ref: _Optional[str] = ..., isolate: _Optional[str] = ..., replaces_shared: _Optional[bool] = ..., shared: _Optional[_Iterable[str]] = ..., shared_add: _Optional[_Iterable[str]] = ..., shared_rm: _Optional[_Iterable[str]] = ...) -> None: ...

class CheckNetworksRequest(_message.Message):
    __slots__ = ("networks",)
    NETWORKS_FIELD_NUMBER: _ClassVar[int]
    networks: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, networks: _Optional[_Iterable[str]] = ...) -> None: ...

class CheckStackRequest(_message.Message):
    __slots__ = ("removed", "networks", "services", "secrets", "configs", "volumes", "lists_files", "keeps_containers", "upload", "batches", "paths", "adoptions")
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    NETWORKS_FIELD_NUMBER: _ClassVar[int]
    SERVICES_FIELD_NUMBER: _ClassVar[int]
    SECRETS_FIELD_NUMBER: _ClassVar[int]
    CONFIGS_FIELD_NUMBER: _ClassVar[int]
    VOLUMES_FIELD_NUMBER: _ClassVar[int]
    LISTS_FILES_FIELD_NUMBER: _ClassVar[int]
    KEEPS_CONTAINERS_FIELD_NUMBER: _ClassVar[int]
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    BATCHES_FIELD_NUMBER: _ClassVar[int]
    PATHS_FIELD_NUMBER: _ClassVar[int]
    ADOPTIONS_FIELD_NUMBER: _ClassVar[int]
    removed: _containers.RepeatedScalarFieldContainer[str]
    networks: _containers.RepeatedScalarFieldContainer[bytes]
    services: _containers.RepeatedScalarFieldContainer[bytes]
    secrets: _containers.RepeatedScalarFieldContainer[bytes]
    configs: _containers.RepeatedScalarFieldContainer[bytes]
    volumes: _containers.RepeatedCompositeFieldContainer[UpdateVolumeRequest]
    lists_files: bool
    keeps_containers: bool
    upload: str
    batches: int
    paths: _containers.RepeatedCompositeFieldContainer[RecordPathsRequest]
    adoptions: _containers.RepeatedCompositeFieldContainer[UpdateVolumeRequest]
    def __init__(self, removed: _Optional[_Iterable[str]] = ..., networks: _Optional[_Iterable[bytes]] = ..., services: _Optional[_Iterable[bytes]] = ..., secrets: _Optional[_Iterable[bytes]] = ..., configs: _Optional[_Iterable[bytes]] = ..., volumes: _Optional[_Iterable[_Union[UpdateVolumeRequest, _Mapping]]] = ..., lists_files: _Optional[bool] = ..., keeps_containers: _Optional[bool] = ..., upload: _Optional[str] = ..., batches: _Optional[int] = ..., paths: _Optional[_Iterable[_Union[RecordPathsRequest, _Mapping]]] = ..., adoptions: _Optional[_Iterable[_Union[UpdateVolumeRequest, _Mapping]]] = ...) -> None: ...

class StageStackRequest(_message.Message):
    __slots__ = ("upload", "position", "batch")
    UPLOAD_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    upload: str
    position: int
    batch: CheckStackRequest
    def __init__(self, upload: _Optional[str] = ..., position: _Optional[int] = ..., batch: _Optional[_Union[CheckStackRequest, _Mapping]] = ...) -> None: ...

class CheckStackReply(_message.Message):
    __slots__ = ("kind", "name", "error", "holder")
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    kind: str
    name: str
    error: str
    holder: str
    def __init__(self, kind: _Optional[str] = ..., name: _Optional[str] = ..., error: _Optional[str] = ..., holder: _Optional[str] = ...) -> None: ...

class FindHostsRequest(_message.Message):
    __slots__ = ("query",)
    QUERY_FIELD_NUMBER: _ClassVar[int]
    query: bytes
    def __init__(self, query: _Optional[bytes] = ...) -> None: ...

class RecordPathsRequest(_message.Message):
    __slots__ = ("record",)
    RECORD_FIELD_NUMBER: _ClassVar[int]
    record: bytes
    def __init__(self, record: _Optional[bytes] = ...) -> None: ...

class AdoptServiceRequest(_message.Message):
    __slots__ = ("service", "registry_auth")
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    REGISTRY_AUTH_FIELD_NUMBER: _ClassVar[int]
    service: bytes
    registry_auth: str
    def __init__(self, service: _Optional[bytes] = ..., registry_auth: _Optional[str] = ...) -> None: ...

class CompareStackRequest(_message.Message):
    __slots__ = ("secrets", "configs", "services")
    SECRETS_FIELD_NUMBER: _ClassVar[int]
    CONFIGS_FIELD_NUMBER: _ClassVar[int]
    SERVICES_FIELD_NUMBER: _ClassVar[int]
    secrets: _containers.RepeatedScalarFieldContainer[bytes]
    configs: _containers.RepeatedScalarFieldContainer[bytes]
    services: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, secrets: _Optional[_Iterable[bytes]] = ..., configs: _Optional[_Iterable[bytes]] = ..., services: _Optional[_Iterable[str]] = ...) -> None: ...

class CompareStackReply(_message.Message):
    __slots__ = ("secrets", "configs", "services", "unsettled_services")
    SECRETS_FIELD_NUMBER: _ClassVar[int]
    CONFIGS_FIELD_NUMBER: _ClassVar[int]
    SERVICES_FIELD_NUMBER: _ClassVar[int]
    UNSETTLED_SERVICES_FIELD_NUMBER: _ClassVar[int]
    secrets: _containers.RepeatedScalarFieldContainer[str]
    configs: _containers.RepeatedScalarFieldContainer[str]
    services: _containers.RepeatedScalarFieldContainer[str]
    unsettled_services: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, secrets: _Optional[_Iterable[str]] = ..., configs: _Optional[_Iterable[str]] = ..., services: _Optional[_Iterable[str]] = ..., unsettled_services: _Optional[_Iterable[str]] = ...) -> None: ...

class VolumesRequest(_message.Message):
    __slots__ = ("name", "node", "force", "all_nodes", "filters", "must_keep", "deletion_id")
    class FiltersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: Values
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[Values, _Mapping]] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    ALL_NODES_FIELD_NUMBER: _ClassVar[int]
    FILTERS_FIELD_NUMBER: _ClassVar[int]
    MUST_KEEP_FIELD_NUMBER: _ClassVar[int]
    DELETION_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    node: str
    force: bool
    all_nodes: bool
    filters: _containers.MessageMap[str, Values]
    must_keep: _containers.RepeatedScalarFieldContainer[str]
    deletion_id: str
    def __init__(self, name: _Optional[str] = ..., node: _Optional[str] = ..., force: _Optional[bool] = ..., all_nodes: _Optional[bool] = ..., filters: _Optional[_Mapping[str, Values]] = ..., must_keep: _Optional[_Iterable[str]] = ..., deletion_id: _Optional[str] = ...) -> None: ...

class UndeleteVolumesRequest(_message.Message):
    __slots__ = ("name", "options")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    name: str
    options: bytes
    def __init__(self, name: _Optional[str] = ..., options: _Optional[bytes] = ...) -> None: ...

class UpdateVolumeRequest(_message.Message):
    __slots__ = ("ref", "settings")
    class SettingsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    REF_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    ref: str
    settings: _containers.ScalarMap[str, str]
    def __init__(self, ref: _Optional[str] = ..., settings: _Optional[_Mapping[str, str]] = ...) -> None: ...

class BackupVolumeRequest(_message.Message):
    __slots__ = ("ref", "store", "max_pause")
    REF_FIELD_NUMBER: _ClassVar[int]
    STORE_FIELD_NUMBER: _ClassVar[int]
    MAX_PAUSE_FIELD_NUMBER: _ClassVar[int]
    ref: str
    store: str
    max_pause: str
    def __init__(self, ref: _Optional[str] = ..., store: _Optional[str] = ..., max_pause: _Optional[str] = ...) -> None: ...

class ProjectDataRequest(_message.Message):
    __slots__ = ("name", "options")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OPTIONS_FIELD_NUMBER: _ClassVar[int]
    name: str
    options: bytes
    def __init__(self, name: _Optional[str] = ..., options: _Optional[bytes] = ...) -> None: ...

class ListDrillsRequest(_message.Message):
    __slots__ = ("stale",)
    STALE_FIELD_NUMBER: _ClassVar[int]
    stale: bool
    def __init__(self, stale: _Optional[bool] = ...) -> None: ...

class RestoreVolumeRequest(_message.Message):
    __slots__ = ("name", "backup", "node", "settings", "labels", "replace")
    class SettingsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class LabelsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    BACKUP_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    name: str
    backup: str
    node: str
    settings: _containers.ScalarMap[str, str]
    labels: _containers.ScalarMap[str, str]
    replace: bool
    def __init__(self, name: _Optional[str] = ..., backup: _Optional[str] = ..., node: _Optional[str] = ..., settings: _Optional[_Mapping[str, str]] = ..., labels: _Optional[_Mapping[str, str]] = ..., replace: _Optional[bool] = ...) -> None: ...

class ReadVolumeBackupRequest(_message.Message):
    __slots__ = ("ref", "node", "path")
    REF_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    ref: str
    node: str
    path: str
    def __init__(self, ref: _Optional[str] = ..., node: _Optional[str] = ..., path: _Optional[str] = ...) -> None: ...

class LockProjectRequest(_message.Message):
    __slots__ = ("name", "token", "command", "client", "store", "shown_notices")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    STORE_FIELD_NUMBER: _ClassVar[int]
    SHOWN_NOTICES_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: str
    command: str
    client: str
    store: bool
    shown_notices: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., token: _Optional[str] = ..., command: _Optional[str] = ..., client: _Optional[str] = ..., store: _Optional[bool] = ..., shown_notices: _Optional[_Iterable[str]] = ...) -> None: ...

class LockProjectReply(_message.Message):
    __slots__ = ("holder", "is_half_done", "shown_notices")
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    IS_HALF_DONE_FIELD_NUMBER: _ClassVar[int]
    SHOWN_NOTICES_FIELD_NUMBER: _ClassVar[int]
    holder: str
    is_half_done: bool
    shown_notices: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, holder: _Optional[str] = ..., is_half_done: _Optional[bool] = ..., shown_notices: _Optional[_Iterable[str]] = ...) -> None: ...

class DeploymentRequest(_message.Message):
    __slots__ = ("name", "token", "note", "backups", "state", "is_from_files")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    BACKUPS_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    IS_FROM_FILES_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: str
    note: bytes
    backups: _containers.RepeatedScalarFieldContainer[str]
    state: str
    is_from_files: bool
    def __init__(self, name: _Optional[str] = ..., token: _Optional[str] = ..., note: _Optional[bytes] = ..., backups: _Optional[_Iterable[str]] = ..., state: _Optional[str] = ..., is_from_files: _Optional[bool] = ...) -> None: ...

class DeclareNamesRequest(_message.Message):
    __slots__ = ("name", "names")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    name: str
    names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., names: _Optional[_Iterable[str]] = ...) -> None: ...

class RollbackRequest(_message.Message):
    __slots__ = ("name", "token", "number", "with_data", "prune", "backups")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    WITH_DATA_FIELD_NUMBER: _ClassVar[int]
    PRUNE_FIELD_NUMBER: _ClassVar[int]
    BACKUPS_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: str
    number: int
    with_data: bool
    prune: bool
    backups: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., token: _Optional[str] = ..., number: _Optional[int] = ..., with_data: _Optional[bool] = ..., prune: _Optional[bool] = ..., backups: _Optional[_Iterable[str]] = ...) -> None: ...

class BaselineRequest(_message.Message):
    __slots__ = ("name", "version", "content")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    name: str
    version: int
    content: bytes
    def __init__(self, name: _Optional[str] = ..., version: _Optional[int] = ..., content: _Optional[bytes] = ...) -> None: ...

class BackupOperation(_message.Message):
    __slots__ = ("operation", "node_id")
    OPERATION_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    operation: bytes
    node_id: str
    def __init__(self, operation: _Optional[bytes] = ..., node_id: _Optional[str] = ...) -> None: ...

class FailoverRequest(_message.Message):
    __slots__ = ("ref", "token", "consistent")
    REF_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENT_FIELD_NUMBER: _ClassVar[int]
    ref: str
    token: str
    consistent: bool
    def __init__(self, ref: _Optional[str] = ..., token: _Optional[str] = ..., consistent: _Optional[bool] = ...) -> None: ...

class AdoptVolumeRequest(_message.Message):
    __slots__ = ("name", "node", "slot")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    name: str
    node: str
    slot: str
    def __init__(self, name: _Optional[str] = ..., node: _Optional[str] = ..., slot: _Optional[str] = ...) -> None: ...

class OperationRequest(_message.Message):
    __slots__ = ("ref", "stale")
    REF_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    ref: str
    stale: bool
    def __init__(self, ref: _Optional[str] = ..., stale: _Optional[bool] = ...) -> None: ...

class MoveVolumeRequest(_message.Message):
    __slots__ = ("ref", "target")
    REF_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    ref: str
    target: str
    def __init__(self, ref: _Optional[str] = ..., target: _Optional[str] = ...) -> None: ...

class WarningsReply(_message.Message):
    __slots__ = ("warnings",)
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class UserRequest(_message.Message):
    __slots__ = ("spec", "csr_pem")
    SPEC_FIELD_NUMBER: _ClassVar[int]
    CSR_PEM_FIELD_NUMBER: _ClassVar[int]
    spec: bytes
    csr_pem: bytes
    def __init__(self, spec: _Optional[bytes] = ..., csr_pem: _Optional[bytes] = ...) -> None: ...

class AuditRefusalRequest(_message.Message):
    __slots__ = ("event",)
    EVENT_FIELD_NUMBER: _ClassVar[int]
    event: bytes
    def __init__(self, event: _Optional[bytes] = ...) -> None: ...

class CertifyServerRequest(_message.Message):
    __slots__ = ("csr_pem", "served_at")
    CSR_PEM_FIELD_NUMBER: _ClassVar[int]
    SERVED_AT_FIELD_NUMBER: _ClassVar[int]
    csr_pem: bytes
    served_at: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, csr_pem: _Optional[bytes] = ..., served_at: _Optional[_Iterable[str]] = ...) -> None: ...

class ReachEngineRequest(_message.Message):
    __slots__ = ("node_id", "manager_id")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    MANAGER_ID_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    manager_id: str
    def __init__(self, node_id: _Optional[str] = ..., manager_id: _Optional[str] = ...) -> None: ...

class CreateExecRequest(_message.Message):
    __slots__ = ("ref",)
    REF_FIELD_NUMBER: _ClassVar[int]
    ref: str
    def __init__(self, ref: _Optional[str] = ...) -> None: ...

class StopServiceRequest(_message.Message):
    __slots__ = ("ref", "timeout_s")
    REF_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_S_FIELD_NUMBER: _ClassVar[int]
    ref: str
    timeout_s: int
    def __init__(self, ref: _Optional[str] = ..., timeout_s: _Optional[int] = ...) -> None: ...

class StartServiceRequest(_message.Message):
    __slots__ = ("ref",)
    REF_FIELD_NUMBER: _ClassVar[int]
    ref: str
    def __init__(self, ref: _Optional[str] = ...) -> None: ...

class PromoteServiceRequest(_message.Message):
    __slots__ = ("ref", "force")
    REF_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    ref: str
    force: bool
    def __init__(self, ref: _Optional[str] = ..., force: _Optional[bool] = ...) -> None: ...

class MoveTaskRequest(_message.Message):
    __slots__ = ("ref", "slot", "node")
    REF_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    ref: str
    slot: int
    node: str
    def __init__(self, ref: _Optional[str] = ..., slot: _Optional[int] = ..., node: _Optional[str] = ...) -> None: ...

class SignalServiceRequest(_message.Message):
    __slots__ = ("ref", "signal")
    REF_FIELD_NUMBER: _ClassVar[int]
    SIGNAL_FIELD_NUMBER: _ClassVar[int]
    ref: str
    signal: int
    def __init__(self, ref: _Optional[str] = ..., signal: _Optional[int] = ...) -> None: ...

class PullServiceRequest(_message.Message):
    __slots__ = ("ref", "image")
    REF_FIELD_NUMBER: _ClassVar[int]
    IMAGE_FIELD_NUMBER: _ClassVar[int]
    ref: str
    image: str
    def __init__(self, ref: _Optional[str] = ..., image: _Optional[str] = ...) -> None: ...

class SignalExecRequest(_message.Message):
    __slots__ = ("node_id", "exec_id", "signal")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    EXEC_ID_FIELD_NUMBER: _ClassVar[int]
    SIGNAL_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    exec_id: str
    signal: int
    def __init__(self, node_id: _Optional[str] = ..., exec_id: _Optional[str] = ..., signal: _Optional[int] = ...) -> None: ...

class ReachEngineReply(_message.Message):
    __slots__ = ("socket",)
    SOCKET_FIELD_NUMBER: _ClassVar[int]
    socket: str
    def __init__(self, socket: _Optional[str] = ...) -> None: ...

class ImagesRequest(_message.Message):
    __slots__ = ("node", "filters")
    class FiltersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: Values
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[Values, _Mapping]] = ...) -> None: ...
    NODE_FIELD_NUMBER: _ClassVar[int]
    FILTERS_FIELD_NUMBER: _ClassVar[int]
    node: str
    filters: _containers.MessageMap[str, Values]
    def __init__(self, node: _Optional[str] = ..., filters: _Optional[_Mapping[str, Values]] = ...) -> None: ...

class PushImageRequest(_message.Message):
    __slots__ = ("name", "node", "key", "push_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PUSH_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    node: str
    key: str
    push_id: str
    def __init__(self, name: _Optional[str] = ..., node: _Optional[str] = ..., key: _Optional[str] = ..., push_id: _Optional[str] = ...) -> None: ...

class PushImageReply(_message.Message):
    __slots__ = ("key", "push_id", "arrivals", "warnings")
    KEY_FIELD_NUMBER: _ClassVar[int]
    PUSH_ID_FIELD_NUMBER: _ClassVar[int]
    ARRIVALS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    key: str
    push_id: str
    arrivals: _containers.RepeatedScalarFieldContainer[bytes]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, key: _Optional[str] = ..., push_id: _Optional[str] = ..., arrivals: _Optional[_Iterable[bytes]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class NewerImagesRequest(_message.Message):
    __slots__ = ("name", "resume")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RESUME_FIELD_NUMBER: _ClassVar[int]
    name: str
    resume: str
    def __init__(self, name: _Optional[str] = ..., resume: _Optional[str] = ...) -> None: ...

class CopyImagesRequest(_message.Message):
    __slots__ = ("services",)
    SERVICES_FIELD_NUMBER: _ClassVar[int]
    services: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, services: _Optional[_Iterable[str]] = ...) -> None: ...

class FindImageRequest(_message.Message):
    __slots__ = ("name", "key")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    name: str
    key: str
    def __init__(self, name: _Optional[str] = ..., key: _Optional[str] = ...) -> None: ...

class GiveImageRequest(_message.Message):
    __slots__ = ("node_id", "name", "key", "manager_id", "order_id")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    MANAGER_ID_FIELD_NUMBER: _ClassVar[int]
    ORDER_ID_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    name: str
    key: str
    manager_id: str
    order_id: str
    def __init__(self, node_id: _Optional[str] = ..., name: _Optional[str] = ..., key: _Optional[str] = ..., manager_id: _Optional[str] = ..., order_id: _Optional[str] = ...) -> None: ...
