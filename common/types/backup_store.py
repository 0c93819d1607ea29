"""The types that say where backups are kept (S3 buckets, and restic repositories in them or on nodes' disks), and
the signed permissions that let a node use a repository.
"""

import enum
from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since
from pyswarm.common.types.large_data import LargeDataOutsideS3


class S3Credentials(Object, frozen=True):
    """The access key and secret key of an S3 store. Workers never get them."""

    access_key: str = ""
    secret_key: str = ""

    def __repr__(self) -> str:
        return "S3Credentials(...)"


class BackupStore(Object, frozen=True):
    """A named place for backups in S3: a bucket, or a prefix in a bucket. Clients never get its keys."""

    name: str
    url: str = ""
    credentials: S3Credentials = S3Credentials()
    created_at: datetime = EPOCH
    #: The recovery key of the other swarm whose backups a read-only store has. Empty for any other store.
    recovery_key: Annotated[str, Since(11)] = ""

    @property
    def is_read_only(self) -> bool:
        """Whether the store has another swarm's backups, so that nothing may be written to it."""
        return bool(self.recovery_key)

    def __repr__(self) -> str:
        return f"BackupStore({self.name!r}, url={self.url!r})"


class BackupStores(Object, frozen=True):
    """The S3 buckets in which the swarm keeps backups, and the recovery key, from which the keys of these backups
    are derived.
    """

    recovery_key: str = ""
    #: The first store is the default.
    stores: tuple[BackupStore, ...] = ()
    #: Whether the managers have recorded that they gave the recovery key to a user.
    was_key_shown: bool = False
    #: The stores with the backups of other swarms. They are apart from ``stores``, which all get backups.
    read_only: Annotated[tuple[BackupStore, ...], Since(11)] = ()

    @property
    def is_key_known(self) -> bool:
        """Whether the recovery key has been shown to somebody. Adding a store shows it in every release."""
        return self.was_key_shown or bool(self.stores)

    def __repr__(self) -> str:
        return f"BackupStores(stores={self.stores!r})"


class BackupStoreStatus(Object, frozen=True):
    """What the leader tells clients about an S3 bucket for backups, such as when it last saved a backup of the
    swarm there, and any error. Not stored.
    """

    name: str
    url: str = ""
    is_default: bool = False
    #: When this leader last saved a backup of the swarm itself in the store.
    saved_at: datetime | None = None
    #: Whether the store has the swarm as it is now, and the swarm's images.
    is_current: bool = False
    error: str = ""
    #: What needs attention in a store that works.
    warning: str = ""
    large_left_out: tuple[LargeDataOutsideS3, ...] = ()
    #: Whether the store has another swarm's backups. ``is_current`` then says that they have been listed.
    is_read_only: bool = False


class Repository(Object, frozen=True):
    """Says where a restic repository with the backups of one volume is: in an S3 store, or on a node's disk."""

    #: The name of the S3 store; empty if the repository is on the disk of ``node_id``.
    store: str = ""
    node_id: str = ""
    #: The volume's ``uid``, which it keeps when it moves to another node. In a ``RepositoryGrant`` this field has
    #: the whole ``directory``, and ``generation`` is 0.
    volume_id: str = ""
    #: How many earlier repositories of the volume in this store were given up as damaged.
    generation: int = 0

    @property
    def directory(self) -> str:
        """The name of the restic repository's directory in the bucket or on the node's disk: the volume's ID,
        followed by ``.N`` if N earlier repositories of the volume were given up as damaged.
        """
        return f"{self.volume_id}.{self.generation}" if self.generation else self.volume_id


class RepositoryAccess(enum.Enum):
    """What a node may do in a repository. Each level includes the levels before it, and every level may take and
    release restic's locks.
    """

    READ = "read"
    APPEND = "append"
    DELETE = "delete"


class RepositoryGrant(Object, frozen=True):
    """A signed permission for one node to use one restic repository, with the repository's password. A worker's
    permission holds only while the operation ``operation_id``, such as a backup or a restore, runs. Not stored.

    Any manager can check ``signature``, so the permission outlasts a change of leader.
    """

    repository: Repository
    node_id: str
    access: RepositoryAccess
    operation_id: str = ""
    signature: str = ""
    #: restic's password for the repository.
    password: str = ""

    def __repr__(self) -> str:
        return f"RepositoryGrant({self.repository!r}, node_id={self.node_id!r}, access={self.access.value!r})"
