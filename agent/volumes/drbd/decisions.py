"""Decides a host's next step for a volume with a synchronous standby. Pure.

The managers send each host an order (``SyncOrder``) with the roles: which host is the primary and which is the
standby. The roles also say whether the two hosts are paired, or the primary runs alone. The rules:

1. A host does nothing for an order whose roles come from a restored backup of the swarm and are not yet confirmed
   by the hosts, or for roles that are older than those it has saved.
2. A host saves new roles before it acts on them. A former primary that cannot save them takes its DRBD resource
   down.
3. While the hosts are paired, the primary is promoted only after DRBD has compared both disks. A primary that is
   alone is promoted even if its disk is inconsistent or outdated.
4. The hosts open a connection only while they are paired and the managers are preparing no change of roles.
5. A former primary disconnects and detaches its disk before it resumes I/O, so that its frozen writes fail.
6. A copy that may have writes which the volume lacks, for example because a user has chosen another host's copy,
   is kept under another name, as a volume without DRBD.
7. A host that has neither role deletes its copy only once the standby is up to date, or the volume no longer has a
   synchronous standby.

One loop for each volume takes the newest order, then reads the copy's state (``DrbdCopy``), reports it with that
order's counter, which tells the managers which order the host has seen, and carries out ``next_step``. A step may
fail or be cut short at any point. Without an order, the only steps are those of ``release_step``, which take the
resource down when a caller asks for that. Orders are not kept across a restart of the daemon. See
docs/design/failover.md.
"""

from enum import StrEnum

from pyswarm.common.types.synchronous import (
    DrbdConnection,
    DrbdCopy,
    DrbdDisk,
    Intent,
    Role,
    Roles,
    Stage,
    SyncOrder,
)


class DrbdStep(StrEnum):
    """One action that the agent takes on this host's DRBD copy of a volume."""

    #: Nothing, until the order or the copy changes.
    WAIT = "wait"
    #: Nothing, until no container has the volume mounted. The managers stop the tasks that use the volume.
    WAIT_FOR_TASKS = "wait-for-tasks"
    #: Write the order's roles to the disk, and flush them.
    SAVE_ROLES = "save-roles"
    #: Make the image if there is none, without a file system, and new metadata in place of any other. Record the
    #: generation last. The data in an existing image is not changed.
    CREATE_METADATA = "create-metadata"
    #: Configure the resource and attach its disk, but do not connect: not ``drbdadm up``.
    UP = "up"
    #: Send a ``FenceRequest`` with ``is_for_connect``, and connect only if it is granted, with ``shared_secret``.
    #: A grant serves for one attempt.
    CONNECT = "connect"
    #: Like ``CONNECT``, but with ``--discard-my-data``.
    CONNECT_AS_STANDBY = "connect-as-standby"
    #: ``disconnect --force``.
    DISCONNECT = "disconnect"
    #: ``primary``. Without a peer, DRBD calls the handler and waits for it.
    PROMOTE = "promote"
    #: ``primary --force``.
    FORCE_PROMOTE = "force-promote"
    #: ``secondary``.
    DEMOTE = "demote"
    MOUNT = "mount"
    #: Fails if the mount is in use.
    UNMOUNT = "unmount"
    #: ``detach --force``.
    DETACH = "detach"
    #: ``resume-io``, after which writers get errors.
    RESUME_IO = "resume-io"
    #: Kill the containers that use the volume, and unmount.
    EVICT = "evict"
    #: ``down``.
    DOWN = "down"
    #: Grow the image and its loop device; where the volume is mounted, also the resource and the file system.
    GROW = "grow"
    #: Delete the metadata, which leaves a fixed-size volume without DRBD.
    REMOVE_METADATA = "remove-metadata"
    #: Delete the image and the metadata. The saved roles stay.
    REMOVE_COPY = "remove-copy"
    #: Keep the image as a fixed-size volume of another name, and delete the metadata. The saved roles stay.
    SET_ASIDE = "set-aside"


def next_step(node_id: str, order: SyncOrder, copy: DrbdCopy) -> DrbdStep:
    """Returns the step that brings this node's copy of a volume closer to what the managers have ordered."""
    state, roles = order.state, order.state.roles
    if state.is_restored or roles.generation < copy.roles.generation:
        return DrbdStep.WAIT
    if roles != copy.roles:
        # A former primary's disk may be full or read-only, and its writes must not stay frozen.
        is_deposed = node_id != roles.primary_id and copy.role is Role.PRIMARY
        return _take_down(copy) if is_deposed and copy.error else DrbdStep.SAVE_ROLES
    if node_id != roles.primary_id and _has_diverged(node_id, copy):
        return DrbdStep.SET_ASIDE if copy.role is Role.DOWN and not copy.is_mounted else _take_down(copy)
    if node_id != roles.primary_id:
        return _as_standby(order, copy) if node_id == roles.standby_id else _as_former_host(order, copy)
    return _as_ordinary_volume(copy) if roles.stage is Stage.OFF else _as_primary(order, copy)


def may_start_task(node_id: str, order: SyncOrder | None, copy: DrbdCopy) -> bool:
    """Returns whether a task, or work such as a backup, may begin to use a DRBD volume on this node. If not, it
    has to wait, and must not mount the volume's disk image.

    While DRBD replicates the volume, this node must be the primary, have the volume mounted and not frozen, and
    not be handing the volume over to the other host. Once the replication is turned off, DRBD's metadata must be
    gone, and no other node may be named as the primary.
    """
    is_latest = order is not None and order.state.roles.generation >= copy.roles.generation
    roles = order.state.roles if order is not None and is_latest else copy.roles
    if roles.stage is Stage.OFF:
        return not copy.metadata_generation and roles.primary_id in ("", node_id)
    is_leaving = order is not None and order.state.intent in _HANDING_OVER
    is_writable = copy.role is Role.PRIMARY and copy.is_mounted and not copy.is_suspended
    return roles.primary_id == node_id and is_writable and not is_leaving


def release_step(copy: DrbdCopy) -> DrbdStep:
    """Returns the next step towards taking the DRBD resource down, or ``WAIT`` once it is down. It serves a volume
    that is being removed or replaced.
    """
    has_no_disk = copy.disk is DrbdDisk.DISKLESS and copy.connection is DrbdConnection.STANDALONE
    if copy.is_suspended or has_no_disk:
        return _take_down(copy)
    if copy.role is Role.DOWN:
        return DrbdStep.WAIT
    if copy.role is Role.PRIMARY:
        return DrbdStep.UNMOUNT if copy.is_mounted else DrbdStep.DEMOTE
    return _take_down(copy)


def shared_secret(uid: str, roles: Roles) -> str:
    """Returns the value of DRBD's ``shared-secret``, made of the volume's ID ``uid`` and ``roles.generation``. The
    value is not confidential. It keeps a host with outdated roles from connecting, as DRBD accepts any caller on
    its port.
    """
    return f"{uid}-{roles.generation}"


_HANDING_OVER = (Intent.DEMOTE, Intent.PROMOTE, Intent.FORCE)


def _as_primary(order: SyncOrder, copy: DrbdCopy) -> DrbdStep:
    """Returns the next DRBD step of the host that the managers have made the volume's primary."""
    state = order.state
    is_alone = state.roles.stage is Stage.ALONE
    if not copy.metadata_generation:
        if not (is_alone and copy.has_image):
            return DrbdStep.WAIT
        return _unmount(copy) if copy.is_mounted else DrbdStep.CREATE_METADATA
    if copy.role is Role.DOWN:
        return DrbdStep.UP
    if copy.disk is DrbdDisk.DISKLESS:
        uses_peer_disk = copy.connection is DrbdConnection.CONNECTED and copy.peer_disk is DrbdDisk.UP_TO_DATE
        return DrbdStep.WAIT if copy.role is Role.PRIMARY and uses_peer_disk and not is_alone else _take_down(copy)
    separates = state.intent is Intent.SEPARATE and copy.disk is DrbdDisk.UP_TO_DATE
    if (is_alone or separates) and copy.connection is not DrbdConnection.STANDALONE:
        return DrbdStep.DISCONNECT
    if state.intent is Intent.DEMOTE and copy.role is Role.PRIMARY and not copy.is_suspended:
        return _unmount(copy) if copy.is_mounted else DrbdStep.DEMOTE
    return DrbdStep.WAIT if state.intent in _HANDING_OVER else _serve(order, copy)


def _serve(order: SyncOrder, copy: DrbdCopy) -> DrbdStep:
    """Returns the primary's next step towards a volume that is promoted, mounted, connected and as large as
    ordered.
    """
    is_alone = order.state.roles.stage is Stage.ALONE
    if copy.role is Role.SECONDARY:
        if is_alone and copy.disk in (DrbdDisk.INCONSISTENT, DrbdDisk.OUTDATED):
            return DrbdStep.FORCE_PROMOTE
        if is_alone or _has_every_write(copy):
            return DrbdStep.PROMOTE
    is_writable = copy.role is Role.PRIMARY and not copy.is_suspended
    if is_writable and not copy.is_mounted:
        return DrbdStep.MOUNT
    if _should_connect(order, copy):
        return DrbdStep.CONNECT
    return DrbdStep.GROW if is_writable and copy.size_bytes < order.size_bytes else DrbdStep.WAIT


def _has_every_write(copy: DrbdCopy) -> bool:
    """Returns whether this host's disk is known to have every write: it is up to date, and DRBD has compared it
    with the peer's disk.

    The disk's own state is not enough. A primary whose disk has failed writes to the standby alone, and its
    metadata has no trace of that. DRBD also calls any disk up to date that connects to a peer without a disk.
    """
    is_compared = copy.connection is DrbdConnection.CONNECTED and copy.peer_disk not in (
        DrbdDisk.UNKNOWN,
        DrbdDisk.DISKLESS,
    )
    return copy.disk is DrbdDisk.UP_TO_DATE and is_compared


def _has_diverged(node_id: str, copy: DrbdCopy) -> bool:
    """Returns whether this host's DRBD copy may have writes that the volume lacks, for example because a user has
    chosen to continue from another host's copy.
    """
    is_earlier = 0 < copy.metadata_generation < copy.roles.diverged_generation
    return node_id != copy.roles.chosen_id and copy.has_image and is_earlier


def _as_standby(order: SyncOrder, copy: DrbdCopy) -> DrbdStep:
    """Returns the next DRBD step of the host that the managers have made the volume's standby."""
    state, roles = order.state, order.state.roles
    if copy.role is Role.PRIMARY or copy.disk is DrbdDisk.DISKLESS or copy.is_mounted:
        return _take_down(copy)
    if not copy.has_image or copy.metadata_generation < max(roles.full_sync_generation, 1):
        return DrbdStep.CREATE_METADATA if copy.role is Role.DOWN else _take_down(copy)
    if copy.role is Role.DOWN:
        return DrbdStep.UP
    if roles.stage is Stage.ALONE or state.intent in (Intent.PROMOTE, Intent.FORCE):
        return DrbdStep.WAIT if copy.connection is DrbdConnection.STANDALONE else DrbdStep.DISCONNECT
    if copy.size_bytes < order.size_bytes:
        return DrbdStep.GROW
    return DrbdStep.CONNECT_AS_STANDBY if _should_connect(order, copy) else DrbdStep.WAIT


def _should_connect(order: SyncOrder, copy: DrbdCopy) -> bool:
    is_wanted = order.state.roles.stage is Stage.PAIRED and order.state.intent is Intent.NONE
    return is_wanted and copy.connection is DrbdConnection.STANDALONE


def _as_former_host(order: SyncOrder, copy: DrbdCopy) -> DrbdStep:
    """Returns the next step of a host that is neither the primary nor the standby any more."""
    if copy.role is not Role.DOWN or copy.is_mounted:
        return _take_down(copy)
    is_replaced = order.state.is_current or order.state.roles.stage is Stage.OFF
    return DrbdStep.REMOVE_COPY if is_replaced and (copy.has_image or copy.metadata_generation) else DrbdStep.WAIT


def _as_ordinary_volume(copy: DrbdCopy) -> DrbdStep:
    """Returns the primary host's next step towards turning a DRBD volume back into a volume without DRBD:
    unmounting it, taking the resource down, and deleting DRBD's metadata. Returns ``WAIT`` once the metadata is
    gone.
    """
    if not copy.metadata_generation:
        return DrbdStep.WAIT
    if copy.is_mounted:
        return _unmount(copy)
    return DrbdStep.REMOVE_METADATA if copy.role is Role.DOWN else DrbdStep.DOWN


def _unmount(copy: DrbdCopy) -> DrbdStep:
    return DrbdStep.WAIT_FOR_TASKS if copy.is_in_use else DrbdStep.UNMOUNT


def _take_down(copy: DrbdCopy) -> DrbdStep:
    """Returns the next step towards taking down a DRBD resource whose writes may be frozen. These writes must
    fail, so I/O resumes only after the peer is disconnected and a primary's disk is detached.
    """
    if copy.connection is not DrbdConnection.STANDALONE:
        return DrbdStep.DISCONNECT
    if copy.role is Role.PRIMARY and copy.disk is not DrbdDisk.DISKLESS:
        return DrbdStep.DETACH
    if copy.is_suspended:
        return DrbdStep.RESUME_IO
    return DrbdStep.EVICT if copy.is_mounted else DrbdStep.DOWN
