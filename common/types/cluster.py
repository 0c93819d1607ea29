"""The cluster itself: settings, join tokens, certificate authority."""

from datetime import datetime
from typing import Annotated

from pyswarm.common.types.backup_store import BackupStores
from pyswarm.common.types.base import EPOCH, Object, Since, Version
from pyswarm.common.types.ca import CASettings, RootRotation
from pyswarm.common.types.container import Driver
from pyswarm.common.types.copies import DEFAULT_TRASH_S
from pyswarm.common.types.domain import ClosedPath, HttpsSettings
from pyswarm.common.types.domain_certificate import HttpsKeys
from pyswarm.common.types.large_data import LARGE_DATA_BYTES, LargeBackups
from pyswarm.common.types.node import NodeRole
from pyswarm.common.types.notify import Notifications
from pyswarm.common.types.registry import RegistryLogin
from pyswarm.common.types.saved_logs import DEFAULT_SAVED_LOGS_S
from pyswarm.common.types.service import SECOND_NS
from pyswarm.common.types.user import Access
from pyswarm.common.types.volume import RemovedStandby, RemovedVolume
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

#: The permissions that the first release allowed by default. Its swarms stored no policy, so this must never
#: change.
_ALLOWED_AT_FIRST = (
    *("bind", "blkio", "cap-add", "cpu-shares", "cpuset", "memory-reservation", "network-bridge", "network-none"),
    "shm-size",
)
#: What a new swarm allows by default: whatever services of Docker's swarms can do.
ALLOWED_AT_INIT = tuple(sorted((*_ALLOWED_AT_FIRST, "network-host", "security-opt")))
#: The permissions that a policy can grant; ``manager.access.policy`` says which options need them.
PERMISSIONS = tuple(sorted({*ALLOWED_AT_INIT, "device", *(o.permission for o in PLAIN_OPTIONS if o.permission)}))


class Policy(Object, frozen=True):
    """The swarm's policy for what services may use of their hosts, such as bind mounts and devices.

    The default value allows what pyswarm 0.1 allowed by default, because swarms of that release stored no policy
    unless a user changed it.
    """

    #: The granted permissions, from ``PERMISSIONS``.
    allowed: tuple[str, ...] = _ALLOWED_AT_FIRST
    #: For a permission that holds only on some nodes: the constraints that these nodes match.
    nodes: dict[str, tuple[str, ...]] = {}


class ClusterExtras(Object, frozen=True):
    """The swarm's settings that Docker Swarm does not have. In the API's JSON they are under ``Pyswarm``."""

    policy: Policy = Policy()
    https: HttpsSettings = HttpsSettings()
    #: The interval of the default backup schedule, which is for volumes that have no setting of their own; 0 for
    #: none.
    volume_backup_every_s: int = 0
    #: Whether that schedule backs up large data. On in a new swarm, and left off by an upgrade.
    large_backups: LargeBackups = LargeBackups.OFF
    large_data_bytes: int = LARGE_DATA_BYTES
    #: Whether the routing mesh's ports answer over IPv6. On by default in a new swarm, and left off by an upgrade.
    ipv6_ports: bool = False
    #: For how long the hosts' trash keeps deleted volumes; 0 turns the trash off.
    volume_trash_s: int = DEFAULT_TRASH_S
    #: The interval of restore drills, for the projects without a label of their own; 0 for none.
    drill_every_s: int = 0
    #: The interval at which the leader checks the services' tags for newer images; 0 for no checks.
    image_check_every_s: int = 0
    #: For how long hosts keep the logs of tasks whose containers they have removed; 0 for no saved logs.
    saved_logs_s: int = DEFAULT_SAVED_LOGS_S


class RaftSettings(Object, frozen=True):
    """Docker's settings for the managers' Raft log, with Docker's defaults.

    A snapshot is taken every ``snapshot_interval`` entries, or sooner if the entries are large.
    ``log_entries_for_slow_followers`` entries before the snapshot are kept, within a limit for their size; a value
    below 1,000 counts as 1,000. The other fields are only stored for clients: pyswarm keeps one snapshot, and does
    not count Raft's times in ticks.
    """

    snapshot_interval: int = 10_000
    keep_old_snapshots: int = 0
    log_entries_for_slow_followers: int = 500
    election_tick: int = 10
    heartbeat_tick: int = 1


class ClusterSpec(Object, frozen=True):
    """The swarm's settings that users can change. The defaults are Docker's, except for the heartbeat, which is 1
    s.
    """

    name: str = "default"
    labels: dict[str, str] = {}
    task_history_limit: int = 5
    heartbeat_period_ns: int = 1 * SECOND_NS
    node_cert_expiry_ns: int = 90 * 24 * 3600 * SECOND_NS
    pyswarm: ClusterExtras = ClusterExtras()
    #: The log driver of services that name none.
    log_driver: Driver | None = None
    raft: RaftSettings = RaftSettings()
    #: Whether managers need the unlock key after each start.
    auto_lock_managers: bool = False
    ca: CASettings = CASettings()
    #: Whether new networks and the routing mesh are encrypted.
    encrypted: bool = False


class JoinTokens(Object, frozen=True):
    """The secret tokens with which a host joins the swarm as a worker or as a manager."""

    worker: str = ""
    manager: str = ""

    def __repr__(self) -> str:
        return "JoinTokens(...)"


class ReservedNode(Object, frozen=True):
    """Lets one host join with the ID that it had in Docker Swarm, and only with a token of its own."""

    id: str = ""
    role: NodeRole = NodeRole.WORKER
    #: The ``secret_digest`` of that token.
    token_digest: str = ""


class Cluster(Object, frozen=True):
    """The stored record of the swarm as a whole, with its settings, keys and users. There is exactly one.

    Its key material is kept out of ``repr``, so that it cannot get into a log.
    """

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    spec: ClusterSpec = ClusterSpec()
    join_tokens: JoinTokens = JoinTokens()
    root_ca_cert: bytes = b""
    root_ca_key: bytes = b""
    #: The ranges from which networks get their subnets.
    default_addr_pool: tuple[str, ...] = ("10.0.0.0/8",)
    #: The prefix length of those subnets.
    subnet_size: int = 24
    #: The UDP port of VXLAN.
    data_path_port: int = 4789
    #: When nodes were removed, by their IDs. Their certificates are refused from then on. An entry may be dropped
    #: once the node's certificate must have expired.
    removed_nodes: dict[str, datetime] = {}
    #: The longest lifetime that certificates had under earlier settings. It decides how long a removed node must
    #: be remembered.
    longest_cert_expiry_ns: int = ClusterSpec().node_cert_expiry_ns
    #: The etcd members that the managers run, as ``overlay.etcd`` encodes them; empty before the first.
    etcd_plan: bytes = b""
    #: Endpoints of an etcd the user runs; when given, managers run none of their own.
    etcd_endpoints: tuple[str, ...] = ()
    #: Who may use the API over TCP.
    access: Access = Access()
    #: The key that opens the managers' disks; empty unless autolock is on.
    unlock_key: bytes = b""
    #: Stored by releases up to 0.9, and not used: every manager encrypts its disk.
    encrypts_disks: bool = False
    #: None unless the root certificate is being replaced.
    root_rotation: RootRotation | None = None
    #: The chain that leads to the swarm's newest root: the first root, and then for each replacement a certificate
    #: of the new root that the old root's key has signed, if the managers had that key. Only the last 16 are kept.
    #: A node that was away verifies the present root with this chain. Empty if no replacement has ever begun.
    successors: tuple[bytes, ...] = ()
    #: The registries that the swarm is logged in to, by name.
    registries: tuple[RegistryLogin, ...] = ()
    #: The newest format that every manager was seen to read, or 0 before a leader has recorded one. Storing it
    #: raises the store's format, so that a manager that is down later blocks no change.
    manager_format: Annotated[int, Since(11, when=lambda number: number >= 11)] = 0
    #: The S3 stores of backups, and the recovery key.
    backup_stores: BackupStores = BackupStores()
    #: The keys with which the managers get certificates for domains; empty until a domain needs them.
    https_keys: HttpsKeys = HttpsKeys()
    #: What the swarm remembers of removed volumes, for later volumes of the same names.
    removed_volumes: tuple[RemovedVolume, ...] = ()
    #: The synchronous copies of removed volumes that nodes have yet to delete.
    removed_standbys: tuple[RemovedStandby, ...] = ()
    #: When the swarm was last restored from a backup. Older records may be behind what the nodes have.
    restored_at: datetime | None = None
    notifications: Notifications = Notifications()
    #: The protected paths of domains that have lost their service, and answer 403.
    closed_paths: tuple[ClosedPath, ...] = ()
    #: Whether the records of the copies that earlier releases have set aside say so. From then on, the name of a
    #: record means nothing.
    has_marked_copies: bool = False
    #: The nodes of the former Docker Swarm that have yet to join.
    reserved_nodes: tuple[ReservedNode, ...] = ()

    def __repr__(self) -> str:
        return f"Cluster(id={self.id!r}, version={self.version.index})"
