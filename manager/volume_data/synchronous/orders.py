"""Decides what each node is told about its DRBD copies of volumes: which role each has, or that it is to be
removed. Pure.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from pyswarm.common.drbd.replication_network import replication_addr
from pyswarm.common.types import Volume
from pyswarm.common.types.synchronous import DrbdDisk, Role, Roles, Stage, Synchronous, SyncOrder, SyncReport
from pyswarm.common.types.volume import RemovedStandby
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.volume_data.synchronous.records import predecessor_of
from pyswarm.manager.volume_data.synchronous.reports import NodeReports


def orders_by_node(view: View, reports: NodeReports) -> dict[str, list[SyncOrder]]:
    """Returns, by node ID, the instructions that say what each of the node's DRBD copies of volumes should be. A
    node whose report shows that it still follows an instruction gets an entry even if it has none left.
    """
    found: dict[str, dict[str, SyncOrder]] = {node_id: {} for node_id, report in reports.all() if report.counter}
    for node_id, order in _orders(view, reports):
        if node_id in view.nodes:
            found.setdefault(node_id, {}).setdefault(order.uid, order)
    return {node_id: list(orders.values()) for node_id, orders in found.items()}


def is_deleted(removed: RemovedStandby, report: SyncReport | None) -> bool:
    """Returns whether the node's report shows that it has deleted its DRBD copy of a removed volume."""
    if report is None or report.counter != _removal(removed).state.counter:
        return False
    return not (report.copy.has_image or report.copy.metadata_generation)


def _orders(view: View, reports: NodeReports) -> Iterator[tuple[str, SyncOrder]]:
    """Yields all instructions for DRBD copies of volumes, each with the ID of the node that gets it. Of two
    instructions for the same copy, the first counts.
    """
    volumes = {volume.uid: volume for volume in view.volumes.values()}
    if view.cluster is not None:
        for removed in view.cluster.removed_standbys:
            if (restored := volumes.get(removed.uid)) is None or restored.node_id != removed.node_id:
                yield removed.node_id, _removal(removed)
    for volume in volumes.values():
        state = volume.replication.synchronous
        if state is None or not (volume.is_on_drbd or volume.replication.sync_status is not None):
            continue
        if state.is_restored or state.roles.primary_id == volume.node_id:
            hosts = (state.roles.primary_id, state.roles.standby_id)
            yield from ((node_id, _order(view, volume, state, node_id)) for node_id in hosts)
    for node_id, report in reports.all():
        if (order := _for_copy(view, reports, volumes.get(report.uid), node_id, report)) is not None:
            yield node_id, order


def _for_copy(
    view: View, reports: NodeReports, volume: Volume | None, node_id: str, report: SyncReport
) -> SyncOrder | None:
    """Returns the instruction for a DRBD copy of ``volume`` that a node has reported, or None if the copy needs
    none. It matters for copies that the stored roles do not name: those of unknown volumes (``volume`` is None),
    and those on former hosts.
    """
    copy = report.copy
    if volume is None:
        if not copy.metadata_generation:
            return _forget(report)
        if predecessor_of(view, report, reports) is not None:
            return None
        return _set_aside(node_id, report) or _release(node_id, report)
    if node_id == volume.node_id:
        # An ordinary volume has moved to a host that once was its standby.
        was_another = copy.roles.stage is Stage.OFF and copy.roles.primary_id not in ("", node_id)
        return _release(node_id, report) if was_another and not volume.is_on_drbd else None
    state = volume.replication.synchronous
    # An image without metadata may be the copy of a move or of an asynchronous standby.
    if state is None or not copy.metadata_generation or state.roles.primary_id == node_id:
        return None
    if not Dataset(volume).is_lost(view):
        return _order(view, volume, state, node_id)
    # A record that is off or current would have the copy deleted. But it may be the last copy, as on a host that
    # has joined again.
    return (
        None if state.roles.stage is Stage.OFF else _order(view, volume, replace(state, is_current=False), node_id)
    )


def _order(view: View, volume: Volume, state: Synchronous, node_id: str) -> SyncOrder:
    roles = state.roles
    peer_id = {roles.primary_id: roles.standby_id, roles.standby_id: roles.primary_id}.get(node_id, "")
    return SyncOrder(
        uid=volume.uid,
        name=volume.spec.name,
        size_bytes=volume.settings.size_bytes,
        file_system=volume.settings.file_system,
        labels=volume.spec.labels,
        state=state,
        address=_address(view, node_id),
        peer_address=_address(view, peer_id),
    )


def _address(view: View, node_id: str) -> str:
    node = view.nodes.get(node_id)
    return replication_addr(node.mesh_index) if node is not None and node.mesh_index else ""


def _removal(removed: RemovedStandby) -> SyncOrder:
    last = removed.state
    roles = Roles(generation=last.roles.generation + 1, resource=last.roles.resource)
    return SyncOrder(uid=removed.uid, name=removed.name, state=Synchronous(roles=roles, counter=last.counter + 1))


def _forget(report: SyncReport) -> SyncOrder | None:
    """Returns the instruction that ends the DRBD roles which a host has saved for a removed volume, and would
    report for ever. Returns None if the host still has a disk image or a DRBD resource for it, or the roles have
    ended.
    """
    copy = report.copy
    if copy.has_image or copy.role is not Role.DOWN or copy.roles.stage is Stage.OFF:
        return None
    return _ending(report, Roles(generation=copy.roles.generation + 1, resource=copy.roles.resource))


def _ending(report: SyncReport, roles: Roles) -> SyncOrder:
    return SyncOrder(uid=report.uid, name=report.name, state=Synchronous(roles=roles, counter=roles.generation))


def _set_aside(node_id: str, report: SyncReport) -> SyncOrder | None:
    """Returns the instruction that makes a node keep its DRBD standby of an unknown volume under another name, as
    tasks must not start on a copy that may lack writes. An incomplete copy is deleted instead. Returns None for a
    copy that is no standby, such as a primary.
    """
    copy, roles = report.copy, report.copy.roles
    has_begun = roles.stage is Stage.OFF and not roles.primary_id and roles.generation > 0
    if not has_begun:
        if roles.primary_id in ("", node_id) or copy.role is Role.PRIMARY:
            return None
        is_partial = roles.standby_id == node_id and copy.disk is DrbdDisk.INCONSISTENT
        generation = roles.generation + 1
        roles = Roles(
            generation=generation, resource=roles.resource, diverged_generation=0 if is_partial else generation
        )
    return _ending(report, roles)


def _release(node_id: str, report: SyncReport) -> SyncOrder:
    """Returns the instruction that turns a node's DRBD copy into an ordinary volume of its name, as it may be the
    last copy.

    While its DRBD resource is up, the instruction only ends that, and a later call returns the rest: a former
    primary's writes may be frozen, so that it could not unmount.
    """
    saved = report.copy.roles
    roles = Roles(generation=saved.generation, resource=saved.resource, primary_id=node_id)
    if roles != saved and report.copy.role is not Role.DOWN:
        roles = replace(roles, stage=Stage.ALONE, primary_id="")
    if roles != saved:
        roles = replace(roles, generation=saved.generation + 1)
    return _ending(report, roles)
