"""Copies of volumes on other nodes: what the swarm stores about them, and what it exchanges with nodes."""

from datetime import datetime
from typing import Annotated

import msgspec

from pyswarm.common.types.base import Object
from pyswarm.common.types.copies import SetAside
from pyswarm.common.types.sync_status import SyncStatus
from pyswarm.common.types.synchronous import Synchronous

#: An epoch that a node reports. The limit leaves room for counting on.
Epoch = Annotated[int, msgspec.Meta(ge=0, lt=2**32)]


class Replication(Object, frozen=True):
    """What the managers store about a volume's copies on other nodes: its standby and its epoch."""

    #: Grows when another copy becomes the volume, for example in a failover or a recovery from a backup, but not
    #: in a move by rsync. Of two copies, the copy with the higher epoch is the newer one.
    epoch: int = 0
    #: The node with the asynchronous standby; empty until the first copy is complete.
    standby_node_id: str = ""
    #: The standby has all that was written before this time, by the leader's clock.
    copied_at: datetime | None = None
    #: Whether the standby is older than it should be.
    is_late: bool = False
    #: Why the last round of replication has failed, or why no round is possible.
    error: str = ""
    #: A node that has the volume with a higher epoch, as after a restore of the swarm. No task runs meanwhile.
    newer_node_id: str = ""
    #: ``HOST/NAME`` of the volume in which a former host last kept its unsent writes, which the standby did not
    #: get before a failover.
    unsent: str = ""
    #: The nodes on which a restore of the next epoch has begun. Their copies of that epoch are incomplete.
    restore_node_ids: tuple[str, ...] = ()
    #: None unless the volume has or had a synchronous standby. Such a standby does not use the fields above that
    #: describe a standby.
    synchronous: Synchronous | None = None
    #: What users are told about the synchronous standby; None if the volume neither has one nor is to get one.
    sync_status: SyncStatus | None = None

    @property
    def any_standby_id(self) -> str:
        """The ID of the node with the volume's standby, whether that is asynchronous or synchronous. Empty without
        a standby.
        """
        return self.standby_node_id or (self.synchronous.roles.standby_id if self.synchronous is not None else "")


class ReplicaOrder(Object, frozen=True):
    """Describes a volume, as the managers know it, in the leader's order for a node to work on a copy of the
    volume, for example to send or receive the changes for its standby copy.
    """

    uid: str = ""
    name: str = ""
    epoch: int = 0
    size_bytes: int = 0
    labels: dict[str, str] = {}
    #: The node that receives the copy.
    target_id: str = ""
    #: When the round of a standby began, by the leader's clock.
    began_at_s: int = 0
    #: For volumes that are copied at one moment: the ID of their common round.
    set_id: str = ""
    #: The ``uid`` of every volume in that round.
    set_uids: tuple[str, ...] = ()
    #: What a copy is marked with if the order sets it aside. Without it, the node notes what it knows itself.
    set_aside: SetAside | None = None
    #: An empty path is set aside only if it is on the file system with this mount point.
    keeps_empty_on: str = ""


class Replica(Object, frozen=True):
    """A node's report of its copy of a volume: either the live volume, or a copy that it has received."""

    uid: str = ""
    name: str = ""
    epoch: Epoch = 0
    #: Whether tasks can mount the copy.
    is_live: bool = False
    #: Whether the copy is mounted, and has the directory that tasks get. It is not set for a copy with
    #: ``is_restored``.
    is_intact: bool = False
    #: Whether the copy was promoted, but no task has mounted it since.
    is_unused: bool = False
    #: The nodes for whose next round of replication this node keeps a snapshot.
    target_ids: tuple[str, ...] = ()
    #: ``began_at_s`` of the round that made the copy, or 0.
    copied_at_s: Annotated[int, msgspec.Meta(ge=0, lt=2**33)] = 0
    #: Whether the copy is known only by the label that a restore has given it.
    is_restored: bool = False


class StandbyStatus(Object, frozen=True):
    """What users see of a volume's standby: for example its host, its age and warnings. Not stored."""

    is_wanted: bool = False
    hostname: str = ""
    #: What commands call the node if its hostname also means another node; otherwise empty.
    node_ref: str = ""
    #: None until the first copy is complete, and for a synchronous standby.
    age_s: int | None = None
    epoch: int = 0
    warnings: tuple[str, ...] = ()
    #: For a synchronous standby, the value of a ``Condition``; otherwise empty.
    state: str = ""
    #: What a resynchronization has yet to send.
    out_of_sync_bytes: int = 0


class FailoverVolume(Object, frozen=True):
    """One volume in the plan of a failover, with the age of the copy that takes over."""

    name: str = ""
    #: None if no age applies, as for the copy of a later epoch, or for a synchronous standby that was not recorded
    #: as behind.
    age_s: int | None = None
    is_synchronous: bool = False
    #: Whether the copy is known to have every acknowledged write.
    is_current: bool = False


class FailoverPlan(Object, frozen=True):
    """What would happen now if volumes of the host ``source`` were failed over, so that they continue from their
    copies on the host ``target``. Not stored.
    """

    source: str = ""
    target: str = ""
    source_is_up: bool = False
    volumes: tuple[FailoverVolume, ...] = ()
    #: Why a task would have to wait on the target, such as a lack of memory.
    obstacle: str = ""
    #: Whether the volumes continue on the source, so that no standby is promoted. ``target`` is then the host that
    #: the source waits for.
    stays: bool = False
    #: Sentences that name the files that have differed from a backup.
    mismatches: tuple[str, ...] = ()
    #: Names the volume and its epoch, so that a confirmation cannot apply to a later state.
    token: str = ""
