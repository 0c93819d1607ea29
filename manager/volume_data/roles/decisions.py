"""Decides every change of a volume's ``Synchronous`` record. Pure.

DRBD replicates such a volume from its *primary* host to a *standby* host. The managers' record says which host has
which role, whether the standby is *current* (has every write), and which change of roles is being prepared (the
*intent*).

The aim is that two hosts never both write, and that no acknowledged write is lost, unless a user forces a change
of roles and so accepts that risk. The rules:

1. The record's counter rises with each granted request, new intent and new roles. A host's report counts only if
   it names that counter, so reports may be of any age.
2. A primary writes without its standby, and a host connects, only once the record says that the standby is not
   current (``fence``). Only the primary's report makes the standby current again.
3. A standby takes over only if it is current, has disconnected, and its disk has stayed intact. A user may force
   the promotion of a standby with a whole copy, even an older one, while the primary is lost.
4. A failover begins by itself only if the standbys are current and intact. In addition, either a primary must have
   lost its disk, or its node must be down with no standby still connected to it.
5. All volumes of a group, which must be on one node, change their primary together, or none does.
6. A standby is given up only after the primary has disconnected with every write, unless a user has replaced the
   volume's data or has chosen the copy that counts.
7. A swarm that was restored from a backup grants nothing until the hosts have confirmed their roles, or a user has
   chosen the copy that counts.

The caller reads the records and stores the results in one transaction. If a result names another primary, the
volume changes its node in that transaction. See docs/design/failover.md.
"""

from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.types.synchronous import (
    DrbdConnection,
    DrbdCopy,
    DrbdDisk,
    FenceRequest,
    FenceVerdict,
    Intent,
    Role,
    Roles,
    Stage,
    Synchronous,
    SyncReport,
)

#: A restored swarm skips so many generations, as hosts that it has not heard may have saved later ones.
RESTORE_GAP = 1000
#: A restored swarm raises the counter by this much, to skip all values that the hosts' orders may have.
COUNTER_GAP = 2**32


class GroupMember(NamedTuple):
    """The facts from which the managers decide the next DRBD roles of one volume, among volumes that fail over
    together: its stored roles (``state``), its two hosts' reports, whether these hosts are down, and which standby
    it should have.
    """

    state: Synchronous
    #: The last reports of the nodes that ``state.roles`` names.
    primary: SyncReport | None = None
    standby: SyncReport | None = None
    #: The node is marked as down, or was removed.
    is_primary_down: bool = False
    is_standby_down: bool = False
    #: Whether the volume's settings ask for a synchronous standby.
    is_wanted: bool = True
    #: The node that should have the standby. Empty keeps the present standby.
    wanted_standby_id: str = ""


class Doubt(StrEnum):
    """The reason why a volume that DRBD replicates has no primary that writes, and gets none without its other
    host or a user.
    """

    NONE = ""
    #: The swarm was restored, and a host has not confirmed the roles.
    RESTORED = "restored"
    #: The primary is lost, and the standby is not recorded as current, or there is none.
    STANDBY_OUTDATED = "standby-outdated"
    #: The primary is lost, and the standby's node is down too.
    STANDBY_DOWN = "standby-down"
    #: The primary is lost, and the standby has lost its disk or was rebooted.
    STANDBY_RESTARTED = "standby-restarted"
    #: The primary's node is marked as down, but the standby is still connected to it. Its tasks may be running.
    PRIMARY_CONNECTED = "primary-connected"
    #: The primary has restarted, and cannot tell without the standby whether it has the last write.
    PRIMARY_RESTARTED = "primary-restarted"


def adopted(former: Synchronous | None, node_id: str, resource: int) -> Synchronous:
    """Returns the managers' record of DRBD roles for a volume that is to get a synchronous standby: the node is
    its primary, and has no standby yet. ``resource`` is the number of its DRBD resource.

    Unless the ``former`` record shows that the volume has given up its standby in an orderly way, the data may
    have come from elsewhere, as from a backup. All other copies then count as diverged: they may have writes that
    the volume lacks.
    """
    state = former or Synchronous()
    roles = replace(state.roles, stage=Stage.ALONE, resource=resource, primary_id=node_id, standby_id="")
    has_gone_back = state.roles.stage is Stage.OFF and bool(state.roles.primary_id)
    return replace(_with_roles(state, roles if has_gone_back else _diverged(roles)), outdated_at=None)


def fence(
    state: Synchronous | None, node_id: str, request: FenceRequest
) -> tuple[Synchronous | None, FenceVerdict]:
    """Decides on a DRBD host's request to write to a volume without its peer, or to connect to the peer. Returns
    the managers' new record of the volume's roles, and the verdict: granted, refused, or to retry.

    A granted request records that the standby may lack writes. The caller sends the verdict only once that record
    is committed.
    """
    if state is None or state.is_restored:
        return state, FenceVerdict.RETRY
    roles = state.roles
    if request.is_for_connect:
        is_named = node_id in (roles.primary_id, roles.standby_id) and request.generation == roles.generation
        if not is_named or roles.stage is not Stage.PAIRED or state.intent is not Intent.NONE:
            return state, FenceVerdict.RETRY
    elif node_id != roles.primary_id:
        return state, FenceVerdict.REFUSED
    return _outdated(state), FenceVerdict.GRANTED


def advance(members: Sequence[GroupMember], *, may_fail_over: bool = True) -> list[Synchronous]:
    """Returns the next records of DRBD roles for volumes that fail over together, in the order of ``members``.
    Call it whenever a record, a host's report or a node has changed.

    Without ``may_fail_over``, no failover begins by itself. That is needed, for example, if the volumes' tasks
    also use volumes without a synchronous standby, or cannot run on the standby's node.
    """
    states = [_confirmed(member) if member.state.is_restored else _observed(member) for member in members]
    if states != [member.state for member in members] or any(state.is_restored for state in states):
        return states
    if any(state.intent in _HANDING_OVER for state in states):
        return _hand_over(members)
    if may_fail_over and _should_fail_over(members):
        return [_with_intent(state, Intent.PROMOTE) for state in states]
    return [_maintained(member) for member in members]


def doubt(member: GroupMember) -> Doubt:
    """Returns why a volume that DRBD replicates waits without a primary that writes, or ``Doubt.NONE``. The result
    is for telling users.
    """
    state, primary, standby = member.state, _primary(member), _standby(member)
    if state.is_restored:
        return Doubt.RESTORED
    if state.roles.stage is Stage.OFF:
        return Doubt.NONE
    if not _is_primary_lost(member):
        waits = primary is not None and primary.role is not Role.PRIMARY and not _sees_peer_disk(primary)
        is_steady = state.roles.stage is Stage.PAIRED and state.intent is Intent.NONE
        return Doubt.PRIMARY_RESTARTED if waits and is_steady else Doubt.NONE
    if standby is not None and standby.connection is DrbdConnection.CONNECTED and member.is_primary_down:
        return Doubt.PRIMARY_CONNECTED
    if not state.is_current:
        return Doubt.STANDBY_OUTDATED
    if member.is_standby_down:
        return Doubt.STANDBY_DOWN
    return Doubt.STANDBY_RESTARTED if standby is not None and not _is_intact(standby) else Doubt.NONE


def restored(state: Synchronous) -> Synchronous:
    """Returns the managers' record of a volume's DRBD roles marked as unconfirmed, so that the hosts have to
    confirm the roles before anything is granted. It is for after a restore of the swarm, or anything else that may
    have lost committed changes.
    """
    return Synchronous(roles=state.roles, counter=state.counter + COUNTER_GAP, is_restored=True)


def rediscovered(state: Synchronous | None, report: SyncReport) -> Synchronous | None:
    """Returns a new, unconfirmed record with the DRBD roles from a node's report if these are later than the roles
    in the managers' record ``state``, and else ``state``. Later roles show that the swarm was restored from a
    backup that does not have them.
    """
    known = state or Synchronous()
    if report.copy.roles.generation <= known.roles.generation:
        return state
    return restored(replace(known, roles=report.copy.roles))


def requested(state: Synchronous, intent: Intent) -> Synchronous:
    """Returns the managers' record of a volume's DRBD roles with what a user has asked for: a move (``DEMOTE``), a
    failover, or the cancellation of either (``NONE``). A record that the hosts have not confirmed since a restore
    of the swarm accepts only ``FORCE``, a failover that may lose writes.
    """
    if state.is_restored:
        return _with_intent(_resumed(state), intent) if intent is Intent.FORCE else state
    return _with_intent(state, intent)


def kept(state: Synchronous) -> Synchronous:
    """Returns the managers' record of a volume's DRBD roles after a user has accepted the data on the primary,
    although it may lack writes. The primary continues alone, and the standby's copy counts as diverged: it may
    have writes that the user has given up.
    """
    state = _resumed(state) if state.is_restored else state
    return replaced(replace(state, roles=_diverged(state.roles)))


def replaced(state: Synchronous) -> Synchronous:
    """Returns the managers' record of a volume's DRBD roles after a restore has given the primary another disk
    image, which has no DRBD metadata. The primary runs unconnected, and the standby is sent all data again.
    """
    state = _resumed(state) if state.is_restored else state
    return _with_standby(replace(state, roles=replace(state.roles, stage=Stage.ALONE)), state.roles.standby_id)


def has_whole_copy(standby: DrbdCopy) -> bool:
    """Returns whether the standby has the whole volume as it was at some time, so that a user may have it
    promoted.
    """
    is_of_this_data = standby.metadata_generation >= standby.roles.full_sync_generation
    is_whole = standby.disk in (DrbdDisk.OUTDATED, DrbdDisk.CONSISTENT, DrbdDisk.UP_TO_DATE)
    return standby.role is Role.SECONDARY and is_whole and is_of_this_data


_HANDING_OVER = (Intent.DEMOTE, Intent.PROMOTE, Intent.FORCE)
_BEHIND = (DrbdDisk.INCONSISTENT, DrbdDisk.OUTDATED)


def _fresh(state: Synchronous, report: SyncReport | None) -> DrbdCopy | None:
    """Returns the state of its DRBD copy that a host has reported, or None if there is no report or it is
    outdated: it does not name the present counter and roles of the managers' record ``state``. While the record is
    unconfirmed after a restore of the swarm, any roles are accepted.
    """
    if report is None or report.counter != state.counter:
        return None
    return report.copy if state.is_restored or report.copy.roles == state.roles else None


def _primary(member: GroupMember) -> DrbdCopy | None:
    return None if member.is_primary_down else _fresh(member.state, member.primary)


def _standby(member: GroupMember) -> DrbdCopy | None:
    return None if member.is_standby_down else _fresh(member.state, member.standby)


def _with_roles(state: Synchronous, roles: Roles, gap: int = 1) -> Synchronous:
    """Returns the managers' record of a DRBD volume with these roles, whose ``generation`` is ``gap`` above the
    present one. The result has no pending change of roles, counts as confirmed, and says that the standby may lack
    writes.
    """
    roles = replace(roles, generation=state.roles.generation + gap)
    return replace(_outdated(state), roles=roles, intent=Intent.NONE, is_restored=False)


def _with_standby(state: Synchronous, node_id: str) -> Synchronous:
    roles = replace(state.roles, standby_id=node_id, full_sync_generation=state.roles.generation + 1)
    return replace(_with_roles(state, roles), outdated_at=None)


def _with_intent(state: Synchronous, intent: Intent) -> Synchronous:
    return state if state.intent is intent else replace(state, intent=intent, counter=state.counter + 1)


def _outdated(state: Synchronous) -> Synchronous:
    return replace(state, is_current=False, counter=state.counter + 1)


def _resumed(state: Synchronous) -> Synchronous:
    return _with_roles(state, state.roles, RESTORE_GAP)


def _diverged(roles: Roles) -> Roles:
    """Returns the DRBD roles marked so that only the primary's copy is valid from their next version
    (``generation``) on. All other older copies then count as having writes that were given up.
    """
    return replace(roles, diverged_generation=roles.generation + 1, chosen_id=roles.primary_id)


def _sees_peer_disk(copy: DrbdCopy) -> bool:
    return copy.connection is DrbdConnection.CONNECTED and copy.peer_disk is not DrbdDisk.DISKLESS


def _is_sole(primary: DrbdCopy) -> bool:
    """Returns whether the primary's disk is the only disk with every write. The host must be in DRBD's primary
    role, as after a reboot the metadata alone may say so wrongly.
    """
    return primary.role is Role.PRIMARY and primary.disk is DrbdDisk.UP_TO_DATE and primary.peer_disk in _BEHIND


def _is_intact(copy: DrbdCopy) -> bool:
    """Returns whether a host in DRBD's secondary role has a disk that has stayed attached and up to date. A disk
    that was attached again is only Consistent, or else has an outdated peer.
    """
    return copy.role is Role.SECONDARY and copy.disk is DrbdDisk.UP_TO_DATE and copy.peer_disk not in _BEHIND


def _confirmed(member: GroupMember) -> Synchronous:
    """Returns the record of a volume's DRBD roles, which came from a backup of the swarm, as confirmed once its
    hosts have reported and know no later roles. Until then it returns the record as it is.

    Later roles take effect only after one of the two hosts has saved them, so these hosts would know of them. The
    primary's report is enough if no other disk can have later writes.
    """
    state, primary, standby = member.state, _primary(member), _standby(member)
    if primary is None or any(c and c.roles.generation > state.roles.generation for c in (primary, standby)):
        return state
    needs_standby = state.roles.stage is Stage.PAIRED and not _is_sole(primary)
    return state if needs_standby and standby is None else _resumed(state)


def _observed(member: GroupMember) -> Synchronous:
    """Returns the managers' record of a DRBD volume with ``is_current`` (whether the standby has every write)
    updated from the primary's report. Only the primary knows whether the standby has its writes.
    """
    state, primary = member.state, _primary(member)
    if primary is None or state.roles.stage is not Stage.PAIRED:
        return state
    has_data = primary.disk is DrbdDisk.UP_TO_DATE or (
        primary.role is Role.PRIMARY and primary.disk is DrbdDisk.DISKLESS
    )
    if has_data and primary.connection is DrbdConnection.CONNECTED and primary.peer_disk is DrbdDisk.UP_TO_DATE:
        return replace(state, is_current=True)
    if primary.peer_disk is DrbdDisk.INCONSISTENT:
        state = replace(state, outdated_at=None)
    is_behind = primary.peer_disk in (DrbdDisk.DISKLESS, *_BEHIND)
    return _outdated(state) if state.is_current and is_behind else state


def _has_no_disk(copy: DrbdCopy | None) -> bool:
    if copy is None:
        return False
    return copy.disk is DrbdDisk.DISKLESS or not copy.has_image or (copy.role is Role.DOWN and bool(copy.error))


def _is_primary_lost(member: GroupMember) -> bool:
    return member.is_primary_down or _has_no_disk(_primary(member))


def _should_fail_over(members: Sequence[GroupMember]) -> bool:
    """Returns whether these DRBD volumes, which fail over together, begin to do so by themselves. All their
    standbys must have every write, be intact and be on one node. Then either a primary has lost its disk, or all
    primaries are down and no standby is still connected.

    A node is also marked as down while its daemon restarts. Its standbys then stay connected, which prevents the
    failover.
    """
    if len({member.state.roles.standby_id for member in members}) != 1:
        return False
    standbys = [_standby(member) for member in members]
    if not all(
        member.state.is_current and copy and _is_intact(copy)
        for member, copy in zip(members, standbys, strict=True)
    ):
        return False
    if any(_has_no_disk(_primary(member)) for member in members):
        return True
    is_connected = any(copy and copy.connection is DrbdConnection.CONNECTED for copy in standbys)
    return all(member.is_primary_down for member in members) and not is_connected


def _hand_over(members: Sequence[GroupMember]) -> list[Synchronous]:
    """Returns the next records of DRBD roles for volumes whose common move or failover is under way. They all
    change their primary together, or none does.
    """
    states = [member.state for member in members]
    if all(map(_can_promote, members)) and len({state.roles.standby_id for state in states}) == 1:
        return [_switched(state) for state in states]
    if any(map(_cannot_promote, members)):
        # A standby that connects is no longer current, so it stays apart while the primary is down.
        stays = all(member.is_primary_down and member.state.intent is Intent.PROMOTE for member in members)
        return states if stays else [_with_intent(state, Intent.NONE) for state in states]
    if all(member.state.intent is Intent.DEMOTE and _is_demoted(member) for member in members):
        return [_with_intent(state, Intent.PROMOTE) for state in states]
    return states


def _is_demoted(member: GroupMember) -> bool:
    primary = _primary(member)
    return _is_primary_lost(member) or (primary is not None and primary.role is not Role.PRIMARY)


def _can_promote(member: GroupMember) -> bool:
    """Returns whether the volume's DRBD standby may become the primary now. It must be StandAlone in DRBD's terms,
    as it then cannot connect again without asking the managers, which makes its present report outdated.
    """
    state, standby = member.state, _standby(member)
    if standby is None or standby.connection is not DrbdConnection.STANDALONE:
        return False
    if state.intent is Intent.FORCE:
        return has_whole_copy(standby) and _is_primary_lost(member)
    return state.intent is Intent.PROMOTE and state.is_current and _is_intact(standby)


def _cannot_promote(member: GroupMember) -> bool:
    """Returns whether the standby's promotion has become impossible. It is not the opposite of ``_can_promote``:
    while both are false, the promotion waits.
    """
    state, standby = member.state, _standby(member)
    if state.intent not in _HANDING_OVER or member.is_standby_down:
        return True
    if state.intent is Intent.FORCE:
        is_primary_back = _primary(member) is not None and not _is_primary_lost(member)
        is_starting = standby is None or (standby.role is Role.DOWN and not _has_no_disk(standby))
        return is_primary_back or (standby is not None and not is_starting and not has_whole_copy(standby))
    return not state.is_current or (standby is not None and not _is_intact(standby))


def _switched(state: Synchronous) -> Synchronous:
    """Returns the managers' record of a DRBD volume in which the primary and the standby have exchanged their
    roles, and are not connected yet.
    """
    old = state.roles
    roles = replace(old, stage=Stage.ALONE, primary_id=old.standby_id, standby_id=old.primary_id)
    roles = replace(roles, full_sync_generation=0)
    state = replace(state, move_target_id="", outdated_at=None)
    return _with_roles(state, _diverged(roles) if state.intent is Intent.FORCE else roles)


def _maintained(member: GroupMember) -> Synchronous:
    """Returns the managers' record of a volume's DRBD roles, one step closer to the standby that the volume should
    have, or to having none. It is unchanged while the hosts are not ready for the next step.
    """
    state, roles = member.state, member.state.roles
    wanted_id = state.move_target_id or member.wanted_standby_id
    is_other = wanted_id not in ("", roles.primary_id, roles.standby_id)
    if roles.stage is Stage.PAIRED:
        return _separated(member, is_wanted=is_other or not member.is_wanted)
    if roles.stage is Stage.OFF:
        return state
    primary, standby = _primary(member), _standby(member)
    if primary is None:
        return state
    if not member.is_wanted:
        # The standby may be the last copy. Without one, this is how a user undoes an adoption that has failed.
        is_frozen = primary.is_suspended or (_has_no_disk(primary) and bool(roles.standby_id))
        off = replace(roles, stage=Stage.OFF, standby_id="")
        return state if is_frozen else _with_roles(state, off)
    if not _is_sole(primary) or primary.connection is not DrbdConnection.STANDALONE:
        return state
    if is_other:
        return _with_standby(state, wanted_id)
    if standby is None or not _is_ready(standby):
        return state
    return _with_roles(state, replace(roles, stage=Stage.PAIRED))


def _is_ready(standby: DrbdCopy) -> bool:
    is_apart = standby.role is Role.SECONDARY and standby.connection is DrbdConnection.STANDALONE
    return is_apart and not _has_no_disk(standby)


def _separated(member: GroupMember, *, is_wanted: bool) -> Synchronous:
    """Returns the managers' next record of a volume whose two DRBD hosts are meant to be connected. The primary is
    told to disconnect from its standby if that ``is_wanted`` or the standby is lost, provided that the primary's
    report shows that it is able to.

    The primary continues alone only when it has every write, and cannot connect any more.
    """
    state, primary = member.state, _primary(member)
    if primary is None:
        return state
    is_separating = state.intent is Intent.SEPARATE
    has_all = _is_sole(primary) or (state.is_current and _is_intact(primary))
    if is_separating and has_all and primary.connection is DrbdConnection.STANDALONE:
        return _with_roles(state, replace(state.roles, stage=Stage.ALONE))
    # A primary also separates from a lost standby. Otherwise it could not be promoted again after a reboot, or
    # after a move that has failed.
    is_standby_lost = member.is_standby_down or _has_no_disk(_standby(member))
    is_left = has_all and is_standby_lost and primary.connection is not DrbdConnection.CONNECTED
    has_disk = primary.role is Role.PRIMARY and primary.disk is DrbdDisk.UP_TO_DATE
    can_separate = has_disk and (is_separating or not primary.is_suspended)
    # Once begun, the separation continues although the standby's report is now from an earlier counter.
    goes_on = is_separating and has_all
    return _with_intent(
        state, Intent.SEPARATE if is_left or goes_on or (is_wanted and can_separate) else Intent.NONE
    )
