"""Decides whether a volume's data can be replaced, as by a backup, and on which node. ``replacement.py`` has the
steps. Pure.

1. The data is replaced on the volume's own node.
2. If that node is down or removed, the new data goes to the chosen node, or else to the best node on which the
   volume's tasks can run. That node must have neither a volume of the same name nor the volume's synchronous
   standby (its DRBD replica).
3. A single file is replaced only by a single file. Nothing is replaced while another node has a newer copy.
4. Another volume is a source only if it can be swapped in: it is on the same node, is unused, has no standby, and
   has the same kind of file system. A bind-mounted host path is swapped only with a path in the directory where
   its replaced data would be kept.
5. The recorded paths inside a host path are *spared*: they stay as they are, as they have backups of their own.
   When replaced data comes back, the paths that were spared then are spared again, because that data lacks them.
"""

import json
import posixpath
from typing import NamedTuple

from pyswarm.common.command_lines import in_quotes, quoted_command
from pyswarm.common.docker.labels import SPARED_LABEL
from pyswarm.common.docker.recorded_paths import FILE_LABEL, is_within
from pyswarm.common.errors import FailedPrecondition, Refusal
from pyswarm.common.types import Node, Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.operation import StreamEnd
from pyswarm.common.types.replacement import kept_stem
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.copies import later_epoch_advice, removal_command, volume_ref
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.groups import group_of
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.states import set_aside_of
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.matching import require_matching
from pyswarm.manager.volume_data.operations.restorability import (
    PathReports,
    RestoreRefusal,
    real_location,
    recorded_inside,
    room_for,
    why_inner_paths_cannot_stay,
    why_not_restorable,
)
from pyswarm.manager.volume_data.operations.targets import candidate_nodes, require_open


class ReplacementPlan(NamedTuple):
    """A checked plan to replace a volume's data: from which source, and on which node."""

    volume: Volume
    #: A backup, the archive that a gateway sends, or another volume, which then gets the replaced data.
    source: Backup | StreamEnd | Volume
    node: Node
    #: The volume's name, or for a path where its links lead.
    location: str
    is_mount_point: bool = False
    #: The spared paths, relative to ``location``.
    spared: tuple[str, ...] = ()

    @property
    def kept_stem(self) -> str:
        """The name that, with a suffix, the replaced data gets."""
        return kept_stem(self.location, is_mount_point=self.is_mount_point or bool(self.spared))


def plan_replacement(
    view: View,
    volume: Volume,
    source: Backup | StreamEnd | Volume,
    reports: PathReports,
    named: Node | None = None,
    *,
    reserved_bytes: int = 0,
    shared: Node | None = None,
) -> ReplacementPlan:
    """Checks that the volume's data can be replaced by that of ``source``, and returns the plan. Raises
    FailedPrecondition if it cannot.

    ``named`` is the node that the user has chosen, and ``shared`` the node that is to get the other volumes of the
    group. For a volume that is a bind-mounted host path, ``reports`` has what nodes have said about the path, and
    ``reserved_bytes`` is the disk space that other paths of the same restore need.
    """
    name, is_in_place = volume.spec.name, not is_gone(view, volume.node_id)
    size_bytes = room_for(source) + reserved_bytes
    node = _node_for(view, volume, named, shared, reports, size_bytes)
    if not isinstance(source, StreamEnd) and (FILE_LABEL in source.spec.labels) != (
        FILE_LABEL in volume.spec.labels
    ):
        raise FailedPrecondition(f"only one of {name} and {source.spec.name} is a single file: choose other data")
    if volume.replication.newer_node_id:
        newer, advice = view.nodes.display_name(volume.replication.newer_node_id), later_epoch_advice(view, volume)
        raise FailedPrecondition(f"{newer} has a newer copy of volume {name}: first {advice}")
    planned = ReplacementPlan(volume, source, node, name)
    if is_in_place and volume.real_path and (info := reports[volume.id]).real_path:
        planned = ReplacementPlan(volume, source, node, info.real_path, info.mount_point == info.real_path)
    if is_path(name):
        planned = planned._replace(spared=_spared_paths(view, planned, reports))
    if isinstance(source, Volume):
        _require_swappable(view, planned, source)
    return planned


def _spared_paths(view: View, planned: ReplacementPlan, reports: PathReports) -> tuple[str, ...]:
    """Returns the paths that stay as they are when a host path's data is replaced, relative to its location."""
    volume, spared = planned.volume, set(_lacking_paths(planned.source))
    for inner in recorded_inside(view, volume.node_id, volume.spec.name):
        spared.add(posixpath.relpath(inner.spec.name, volume.spec.name))
        if is_within(target := real_location(inner, reports), planned.location):
            spared.add(posixpath.relpath(target, planned.location))
    return tuple(sorted(spared - {"."}))


def _lacking_paths(source: Backup | StreamEnd | Volume) -> list[str]:
    """Returns the relative paths that a path's replaced data lacks, because they were spared."""
    if not isinstance(source, Volume) or not is_path(source.spec.name):
        return []
    return list(json.loads(source.spec.labels.get(SPARED_LABEL, "[]")))


def _node_for(
    view: View, volume: Volume, named: Node | None, shared: Node | None, reports: PathReports, size_bytes: int
) -> Node:
    """Returns the node that gets a volume's new data, which is the volume's own node. If that is down or removed,
    it is the node that the user has ``named``, or else the ``shared`` node that gets the related volumes, or else
    the best node on which the volume's tasks can run. Raises FailedPrecondition if that node cannot take the data.
    """
    name, hostname = volume.spec.name, hostname_of(view, volume)

    def refusal_of(node: Node) -> RestoreRefusal | None:
        steps.require_reported(node)
        if not is_path(name):
            return None
        # The same path on another node is other data, even if the node has the lost host's name, as a clone has.
        replaces = named is not None or node.id == volume.node_id
        return why_inner_paths_cannot_stay(view, volume, node) or why_not_restorable(
            view, node, name, reports, size_bytes=size_bytes, replaces=replaces
        )

    if not is_gone(view, volume.node_id):
        if named is not None and named.id != volume.node_id:
            raise FailedPrecondition(
                f"volume {name} is replaced on {hostname}, where it is: leave the node out, and move it later"
            )
        own = view.nodes.find(volume.node_id)
        if (refusal := refusal_of(own)) is not None:
            raise refusal.error()
        return own
    group = group_of(view, volume)
    chosen = named or shared
    reasons: list[str] = []
    try:
        candidates = require_matching(
            group.services.values(), [chosen] if chosen else candidate_nodes(view, volume)
        )
    except Refusal as exc:
        candidates, reasons = [], [str(exc)]
    for node in candidates:
        try:
            if volume.is_on_drbd and volume.replication.any_standby_id == node.id:
                raise FailedPrecondition(_standby_in_the_way(view, volume))
            require_name_free(view, name, node.id)
            require_open(group, node)
            if (refusal := refusal_of(node)) is None:
                return node
            # A node that has not answered may be able, so the obstacle of another one may not matter.
            reasons.insert(0 if refusal.is_unknown else len(reasons), str(refusal.error()))
        except FailedPrecondition as exc:
            reasons.append(str(exc))
    reason = reasons[0] if reasons else "no other node is active and ready"
    raise FailedPrecondition(f"{hostname} is gone, and no node can take volume {name}: {reason}")


def _standby_in_the_way(view: View, volume: Volume) -> str:
    if any(copy.backup is None for copy in Dataset(volume).copies(view)):
        failover = quoted_command("pyswarm volume failover", volume_ref(view, volume))
        return f"its standby is there: run {failover} first"
    removal = in_quotes(removal_command(view, volume))
    return (
        f"an incomplete standby is there: run {removal} while its services are removed, "
        "and restore without --replace"
    )


def require_name_free(view: View, name: str, node_id: str) -> None:
    """Raises FailedPrecondition if the swarm stores a ``Volume`` object of that name for the node."""
    if volume_id(node_id, name) in view.volumes:
        raise FailedPrecondition(f"{view.nodes.display_name(node_id)} has a volume {name} of its own")


def _require_swappable(view: View, planned: ReplacementPlan, other: Volume) -> None:
    """Raises FailedPrecondition unless the volume ``other`` can exchange its data with ``planned.volume`` on the
    node ``planned.node``.
    """
    volume, node = planned.volume, planned.node
    ref, own_settings, other_settings = (
        on_host(hostname_of(view, other), other.spec.name),
        volume.settings,
        other.settings,
    )
    if other.spec.name == volume.spec.name:
        raise FailedPrecondition(f"{ref} cannot replace a volume of its own name: use a backup of it")
    directory = posixpath.dirname(planned.kept_stem)
    if posixpath.dirname(other.spec.name) != directory:
        partner = f"a path in {directory}" if directory else "another named volume"
        raise FailedPrecondition(f"{volume.spec.name} is swapped only with {partner}: use a backup of {ref}")
    for inner in recorded_inside(view, volume.node_id, volume.spec.name):
        relative = posixpath.relpath(inner.spec.name, volume.spec.name)
        if set_aside_of(inner) is None and relative not in _lacking_paths(other):
            raise FailedPrecondition(
                f"{ref} has a copy of {relative}, which is backed up separately by now: use a backup of it"
            )
    if other.node_id != node.id:
        command = quoted_command("pyswarm volume move", volume_ref(view, other), view.nodes.ref_of(node.id))
        raise FailedPrecondition(f"{ref} is on another node: run {command} first")
    if other_settings.standby or tasks_using(view, other):
        raise FailedPrecondition(f"{ref} is in use or has a standby: use a backup of it")
    if bool(own_settings.size_bytes) != bool(other_settings.size_bytes) or (
        own_settings.size_bytes and own_settings.file_system != other_settings.file_system
    ):
        raise FailedPrecondition(f"{ref} has another file system than {volume.spec.name}: use a backup of it")
