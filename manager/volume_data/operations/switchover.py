"""The part of moves and failovers that concerns volumes with a synchronous standby (a DRBD replica on another
node). Pure.

It only stores what a user asks for, and waits. ``manager.volume_data.synchronous`` changes which host is the
primary.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Node, Volume
from pyswarm.common.types.operation import Operation
from pyswarm.common.types.sync_status import Condition, SyncStatus
from pyswarm.common.types.synchronous import Intent, Synchronous
from pyswarm.common.values.sizes import human_bytes
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.copies import volume_ref
from pyswarm.manager.resources.volume_records.dataset import Dataset, has_current_standby, is_gone
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.operations.steps import WaitForChange, running_on
from pyswarm.manager.volume_data.roles import decisions
from pyswarm.manager.volume_data.roles.nodes import standby_id, why_incapable, why_no_room

#: How long a primary must have waited for a standby that is up before a user may let it continue alone. The two
#: usually connect within seconds.
KEEP_AFTER = timedelta(minutes=1)

_UNCONFIRMED = (Condition.PRIMARY_RESTARTED, Condition.RESTORED)
_WITHOUT_PRIMARY = (
    Condition.PRIMARY_ERROR,
    Condition.STANDBY_OUTDATED,
    Condition.STANDBY_RESTARTED,
    Condition.STANDBY_DOWN,
    Condition.BLOCKED,
)


def state_of(volume: Volume) -> Synchronous:
    """Returns what the managers store about the volume's synchronous standby, such as the roles of the two hosts.
    For a volume without one, it is an empty ``Synchronous``, whose stage is ``OFF``.
    """
    return volume.replication.synchronous or Synchronous()


def status_of(volume: Volume) -> SyncStatus:
    """Returns the status of the volume's synchronous standby, or a pending status if it has none."""
    return volume.replication.sync_status or SyncStatus()


def _store(tx: Transaction, volume: Volume, state: Synchronous) -> None:
    tx.update(replace(volume, replication=replace(volume.replication, synchronous=state)))


def require_movable(view: View, volumes: Sequence[Volume], target: Node) -> None:
    """Raises FailedPrecondition if the state of a volume's DRBD replication allows no move, or if ``target``
    neither has a working standby of such a volume nor can get one.
    """
    for volume in volumes:
        condition = status_of(volume).condition
        is_going_back = volume.replication.sync_status is not None and not volume.settings.is_synchronous
        if is_going_back or (volume.is_on_drbd and condition in (*_UNCONFIRMED, *_WITHOUT_PRIMARY)):
            raise FailedPrecondition(
                f"volume {volume.spec.name} cannot move while its state is {condition.value}: see 'pyswarm status'"
            )
        if standby_id(volume) == target.id and condition is Condition.STANDBY_ERROR:
            raise FailedPrecondition(_standby_error(view, volume))
    new = [volume for volume in volumes if volume.is_on_drbd and standby_id(volume) != target.id]
    if new and (reason := why_incapable(target) or why_no_room(target, [volume.settings for volume in new])):
        raise FailedPrecondition(
            f"{view.nodes.display_name(target.id)} cannot get volume {new[0].spec.name}: {reason}"
        )


def _standby_error(view: View, volume: Volume) -> str:
    hostname = view.nodes.display_name(standby_id(volume))
    return f"the standby of volume {volume.spec.name} on {hostname} does not work: {status_of(volume).detail}"


def aim_at(tx: Transaction, volumes: Iterable[Volume], target_id: str) -> None:
    """Asks for the node ``target_id`` to become the synchronous standby of these volumes, for a move to that
    node.
    """
    for volume in volumes:
        _store(tx, volume, replace(state_of(volume), move_target_id=target_id))


def wait_until_current(
    view: View, volumes: Iterable[Volume], target_id: str, since: datetime
) -> WaitForChange | None:
    """Returns what to wait for until the node ``target_id`` has a synchronous standby with every write of each
    volume, and None once it has. Raises FailedPrecondition if it will not get them. A standby's error from before
    ``since`` is ignored.
    """
    for volume in volumes:
        for node_id in (volume.node_id, target_id):
            if is_gone(view, node_id):
                raise FailedPrecondition(f"{view.nodes.display_name(node_id)} is down")
        status, is_there = status_of(volume), standby_id(volume) == target_id
        if is_there and state_of(volume).is_current:
            continue
        if status.condition is Condition.PRIMARY_ERROR:
            raise FailedPrecondition(f"volume {volume.spec.name} does not work: {status.detail}")
        if is_there and status.condition is Condition.STANDBY_ERROR and (status.since or since) >= since:
            raise FailedPrecondition(_standby_error(view, volume))
        if is_there and status.condition is Condition.RESYNCHRONIZING:
            return WaitForChange(
                f"the copy of {volume.spec.name}: {human_bytes(status.out_of_sync_bytes)} left to send"
            )
        return WaitForChange(f"the standby of {volume.spec.name} to connect")
    return None


def request(tx: Transaction, volume: Volume, intent: Intent) -> None:
    """Stores in the volume what a user wants of its two DRBD hosts, for example that the primary unmounts it
    (``DEMOTE``) or that the standby takes over (``PROMOTE``). After a restore of the swarm, only ``FORCE`` is
    stored until the hosts have confirmed their roles.
    """
    _store(tx, volume, decisions.requested(state_of(volume), intent))


def wait_until_switched(view: View, volume_ids: Iterable[str]) -> WaitForChange | None:
    """Returns what to wait for until the synchronous standbys have taken over these volumes, and None once the
    volumes have left their node. Raises FailedPrecondition if they will stay.
    """
    volume = next(filter(None, map(view.volumes.get, volume_ids)), None)
    if volume is None:
        return None
    state, standby = state_of(volume), view.nodes.display_name(standby_id(volume))
    if is_gone(view, standby_id(volume)):
        raise FailedPrecondition(f"{standby} is down")
    if state.intent is Intent.FORCE:
        return WaitForChange(f"{standby} to take over")
    if state.intent not in (Intent.DEMOTE, Intent.PROMOTE) or not has_current_standby(volume):
        raise FailedPrecondition(
            f"the standby of volume {volume.spec.name} on {standby} lacks writes or has no complete copy, so "
            f"the volume stays on {hostname_of(view, volume)}: see 'pyswarm status'"
        )
    if state.intent is Intent.DEMOTE:
        return WaitForChange(
            f"{hostname_of(view, volume)} to unmount {volume.spec.name}, which no container may use"
        )
    return WaitForChange(f"{standby} to take over")


def release(tx: Transaction, op: Operation) -> None:
    """Withdraws what the failed or cancelled move ``op`` has asked of volumes that DRBD replicates: that its
    target node becomes their standby, and that their primary unmounts them.
    """
    for volume in list(tx.view.volumes.values()):
        state = state_of(volume)
        if state.move_target_id and (running_on(tx.view, volume.id) or op).id == op.id:
            state = decisions.requested(state, Intent.NONE) if state.intent is Intent.DEMOTE else state
            _store(tx, volume, replace(state, move_target_id=""))


def waits_for_standby(view: View, volume: Volume, now: datetime) -> bool:
    """Returns whether the volume's own host is up and waits in vain for its synchronous standby, so that a user
    may let it continue alone.
    """
    status = status_of(volume)
    if not volume.is_on_drbd or is_gone(view, volume.node_id) or status.condition not in _UNCONFIRMED:
        return False
    return is_gone(view, standby_id(volume)) or now - (status.since or now) >= KEEP_AFTER


def keep(tx: Transaction, volume: Volume) -> None:
    """Stores that a user has accepted the data on the volume's own host, which then continues without waiting for
    its DRBD standby.
    """
    _store(tx, volume, decisions.kept(state_of(volume)))


def is_working(view: View, volume: Volume) -> bool:
    """Returns whether the volume works on its own host: the host is up and has the volume, and the status does not
    say that the primary is lost or has failed.
    """
    return not Dataset(volume).is_lost(view) and status_of(volume).condition not in _WITHOUT_PRIMARY


def require_promotable(view: View, volume: Volume) -> None:
    """Raises FailedPrecondition unless a user may have the volume's DRBD standby take over: it has every write, or
    the volume does not work on its own host and the standby has a complete copy.
    """
    state, name = state_of(volume), volume.spec.name
    if has_current_standby(volume):
        return
    if is_working(view, volume) and status_of(volume).condition in _UNCONFIRMED:
        raise FailedPrecondition(f"the hosts of volume {name} are connecting: try again in a minute")
    if is_working(view, volume):
        target = view.nodes.ref_of(standby_id(volume))
        move = quoted_command("pyswarm volume move", volume_ref(view, volume), target)
        raise FailedPrecondition(
            f"the standby of volume {name} lacks writes that {hostname_of(view, volume)} has: "
            f"{move} waits until it is current"
        )
    if not (state.is_current or state.is_restored or state.outdated_at):
        raise FailedPrecondition(f"the standby of volume {name} has no complete copy: restore a backup instead")
