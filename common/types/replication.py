"""Copies of volumes on other nodes: what the swarm stores about them, and what it exchanges with nodes."""

from datetime import datetime
from typing import Annotated

import msgspec

from pyswarm.common.types.base import Object, Since
from pyswarm.common.types.sync_status import SyncStatus
from pyswarm.common.types.synchronous import Synchronous

#: An epoch that a node reports. The limit leaves room for counting on.
Epoch = Annotated[int, msgspec.Meta(ge=0, lt=2**32)]


class Replication(Object, frozen=True):
    """The state of a volume's copies."""

    #: Grows whenever a copy on another node becomes the volume. Of two copies, the higher epoch is the newer one.
    epoch: int = 0
    #: The node with the standby; empty until the first copy is complete.
    standby_node_id: str = ""
    #: The standby has all that was written before this time, by the leader's clock.
    copied_at: datetime | None = None
    #: Whether the standby is older than it should be.
    is_late: bool = False
    #: Why the last round has failed, or why none can be done.
    error: str = ""
    #: A node that has the volume with a higher epoch, as after a restore of the swarm. No task runs meanwhile.
    newer_node_id: str = ""
    #: ``HOST/NAME`` of the volume in which a former host last kept its unsent writes.
    unsent: str = ""
    #: The nodes on which a restore of the next epoch has begun. What they have of it is incomplete.
    restore_node_ids: Annotated[tuple[str, ...], Since(4)] = ()
    #: None unless the volume has or had a synchronous standby, which uses none of the fields about a standby.
    synchronous: Annotated[Synchronous | None, Since(4)] = None
    #: None while the volume is an ordinary one on its host.
    sync_status: Annotated[SyncStatus | None, Since(4)] = None

    @property
    def any_standby_id(self) -> str:
        """The node with a standby of either kind; empty without one."""
        return self.standby_node_id or (self.synchronous.roles.standby_id if self.synchronous is not None else "")


class ReplicaOrder(Object, frozen=True):
    """The volume that a job is about, as the swarm knows it."""

    uid: str = ""
    name: str = ""
    epoch: int = 0
    size_bytes: int = 0
    labels: dict[str, str] = {}
    #: The node that receives the copy.
    target_id: str = ""
    #: When the round of a standby began, by the leader's clock.
    began_at_s: int = 0
    #: For volumes that are copied at one moment: the id of their round, and the uids of all of them.
    set_id: str = ""
    set_uids: tuple[str, ...] = ()


class Replica(Object, frozen=True):
    """What a node has of a volume: one that tasks can mount (``is_live``), or a received copy."""

    uid: str = ""
    name: str = ""
    epoch: Epoch = 0
    is_live: bool = False
    #: Whether it is mounted, with the directory that tasks get.
    is_intact: bool = False
    #: Promoted, but not mounted by any task since.
    is_unused: bool = False
    #: The nodes for whose next round it keeps a snapshot.
    target_ids: tuple[str, ...] = ()
    #: ``began_at_s`` of the round that made the copy, or 0.
    copied_at_s: Annotated[int, msgspec.Meta(ge=0, lt=2**33)] = 0
    #: Known only by the label that a restore has given it.
    is_restored: bool = False


class StandbyStatus(Object, frozen=True):
    """A volume's standby as users see it. It has no age until its first copy is complete. Not stored."""

    is_wanted: bool = False
    hostname: str = ""
    age_s: int | None = None
    epoch: int = 0
    warnings: tuple[str, ...] = ()
    #: Only a synchronous standby has one, the value of a ``Condition``, and it has no age.
    state: str = ""
    #: What a resynchronization has yet to send.
    out_of_sync_bytes: int = 0


class FailoverVolume(Object, frozen=True):
    """A volume of a failover, with the age of its copy. That is None for the copy of a later epoch, and for a
    synchronous standby that was not recorded as behind."""

    name: str = ""
    age_s: int | None = None
    is_synchronous: bool = False
    #: The copy is known to have every acknowledged write.
    is_current: bool = False


class FailoverPlan(Object, frozen=True):
    """What a failover would do now. ``source`` and ``target`` are host names. Not stored."""

    source: str = ""
    target: str = ""
    source_is_up: bool = False
    volumes: tuple[FailoverVolume, ...] = ()
    #: Why a task would have to wait on the target, such as a lack of memory.
    obstacle: str = ""
    #: No standby is promoted: the volumes continue on the source, and ``target`` is the host that it waits for.
    stays: bool = False
    #: Names the volume and its epoch, so that a confirmation cannot apply to a later state.
    token: str = ""
