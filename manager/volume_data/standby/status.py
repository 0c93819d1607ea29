"""Builds the status and the warnings that users see for a volume's standby, its replica on another node. Pure."""

from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.types import Volume, VolumeInfo
from pyswarm.common.types.replication import StandbyStatus
from pyswarm.common.types.service import SECOND_NS
from pyswarm.common.types.sync_status import Condition, SyncStatus
from pyswarm.common.values.durations import go_duration
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.copies import later_epoch_advice
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.groups import Groups, groups_in
from pyswarm.manager.resources.volume_records.outdated import is_overwritten
from pyswarm.manager.resources.volume_records.unsent_copies import listed_copies
from pyswarm.manager.volume_data.operations.replicas import age_s
from pyswarm.manager.volume_data.standby.decisions import is_late

_NEEDS_NOBODY = (Condition.PENDING, Condition.RESYNCHRONIZING, Condition.CURRENT, Condition.FAILING_OVER)
_TROUBLES = {
    **dict.fromkeys((Condition.NO_HOST, Condition.DEGRADED, Condition.STANDBY_ERROR), "has no current standby"),
    Condition.PRIMARY_CONNECTED: "does not fail over",
}


def with_standbys(view: View, volumes: list[VolumeInfo], now: datetime) -> list[VolumeInfo]:
    """Returns the listed volumes, each with the status of its standby."""
    listed = {(info.node_id, info.name) for info in volumes}
    groups = groups_in(view)
    unsent: dict[str, list[str]] = {}
    for info in volumes:
        for copy in listed_copies(view, info.node_id, [info]):
            if not copy.mark.is_returned:
                unsent.setdefault(copy.volume.id, []).append(on_host(info.node_ref or info.hostname, info.name))
    found = []
    for info in volumes:
        if info.stored is not None:
            info = replace(
                info, standby=_status(view, groups, info.stored, now, listed, unsent.get(info.stored.id, []))
            )
        found.append(info)
    return found


def _status(
    view: View, groups: Groups, volume: Volume, now: datetime, listed: set[tuple[str, str]], unsent_refs: list[str]
) -> StandbyStatus | None:
    state, name, warnings = volume.replication, volume.spec.name, []
    if state.newer_node_id:
        newer = view.nodes.display_name(state.newer_node_id)
        warnings.append(
            f"volume {name} is outdated, as {newer} has a newer copy: {later_epoch_advice(view, volume)}. "
            f"To discard the newer copy instead, remove {on_host(view.nodes.ref_of(state.newer_node_id), name)}"
        )
    warnings += (f"{ref} has the writes that volume {name} lost in its failover" for ref in unsent_refs)
    if not is_path(name):
        warnings += _outdated_copy_warnings(view, volume, listed)
    if volume.settings.is_synchronous or state.sync_status is not None:
        return _synchronous(view, volume, warnings)
    if not volume.settings.standby:
        return StandbyStatus(epoch=state.epoch, warnings=tuple(warnings)) if state.epoch or warnings else None
    age = age_s(volume, now)
    if age is not None and is_late(volume, now):
        cause = state.error or "a round is still sending the changes"
        warnings.append(f"the standby of volume {name} is {go_duration(age * SECOND_NS)} old: {cause}")
    elif state.error:
        warnings.append(f"the standby of volume {name} cannot be updated: {state.error}")
    warnings += (
        f"volume {name} cannot fail over, as volume {other.spec.name} is used together with it and has no standby "
        "or backup"
        for other in groups.of_volume(volume).beside_first
        if not (other.settings.standby or other.settings.is_cache or Dataset(other).copies(view))
    )
    hostname = view.nodes.display_name(state.standby_node_id)
    node_ref = view.nodes.id_if_shared(state.standby_node_id, hostname)
    return StandbyStatus(
        is_wanted=True,
        hostname=hostname,
        node_ref=node_ref,
        age_s=age,
        epoch=state.epoch,
        warnings=tuple(warnings),
    )


def _outdated_copy_warnings(view: View, volume: Volume, listed: set[tuple[str, str]]) -> list[str]:
    """Returns a warning for each copy of the volume that a failover has outdated, and that its node has yet to
    rename. Only copies whose node ID and name are in ``listed`` count.
    """
    name, warnings = volume.spec.name, []
    for copy in volume.outdated:
        ref = f"{view.nodes.display_name(copy.node_id)}/{name}"
        if (copy.node_id, name) in listed and not is_overwritten(view, volume, copy):
            warnings.append(f"{ref} is outdated by a failover: it is being renamed to {name}-unsent")
    return warnings


def _synchronous(view: View, volume: Volume, warnings: list[str]) -> StandbyStatus:
    state = volume.replication
    status = state.sync_status or SyncStatus()
    if status.condition not in _NEEDS_NOBODY:
        what = _TROUBLES.get(status.condition, "waits")
        warnings = [*warnings, f"volume {volume.spec.name} {what}: 'pyswarm status' says why, and what to do"]
    standby_id = state.synchronous.roles.standby_id if state.synchronous is not None and volume.is_on_drbd else ""
    return StandbyStatus(
        is_wanted=volume.settings.is_synchronous,
        hostname=view.nodes.display_name(standby_id),
        node_ref=view.nodes.id_if_shared(standby_id, view.nodes.display_name(standby_id)),
        epoch=state.epoch,
        warnings=tuple(warnings),
        state=status.condition.value,
        out_of_sync_bytes=status.out_of_sync_bytes,
    )
