"""Compares the stored records of volumes and host paths with what their nodes actually have.

So a volume that was deleted on its host is noticed while no task runs, and the volumes that release 0.3 has
recorded without that fact become known to have data. For a missing volume, the record notes which nodes have a
volume of its name. It also copies the marks of set-aside copies into their records (``marks.py``), and has nodes
mark the paths that have moved away from them (``moved_paths.py``).
"""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.node_formats import reported_format
from pyswarm.common.docker.labels import VOLUME_LABEL
from pyswarm.common.docker.recorded_paths import FILE_LABEL
from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.text import escaped, one_line
from pyswarm.common.types import Node, Task, TaskState, Volume, VolumeInfo, VolumeQuery
from pyswarm.common.types.copies import CopyState, TrashEntry
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records import ownership
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.dataset import DataCondition, Dataset, is_gone
from pyswarm.manager.resources.volume_records.links import with_first_target
from pyswarm.manager.resources.volume_records.locations import is_per_node
from pyswarm.manager.resources.volume_records.marks import with_reported_mark
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.moved_paths import marks_by_node, with_moved_away
from pyswarm.manager.resources.volume_records.removed import is_entry_of
from pyswarm.manager.resources.volume_records.states import state_of
from pyswarm.proto.queries import INSPECT_PATHS, LIST_TRASH, LIST_VOLUMES, MARK_MOVED_PATHS

INTERVAL_S = 60.0
#: How soon a node is asked again if it did not answer, or if it lacks a volume, which a user may be putting back.
RETRY_S = 5.0
_TIMEOUT_S = 3.0
_MAX_FOUND = 3
_MAX_INNER_DISKS = 64
_MAX_PATH_CHARS = 4096
_MAX_ID_CHARS = 64


class PresenceWatcher(StoreLoop):
    """The leader's loop that asks nodes which volumes and paths they have, and marks the records as present or
    missing.

    It asks each node with volumes once a minute. It also asks at once after some events, for example when the node
    comes back, creates a volume, or rejects a task whose volumes should have data. Once a minute, it also stores
    the provenance of the new records that no task has given one (``ownership.py``).
    """

    name = "volume-presence"

    def __init__(self, store: Store, clock: Clock, queries: QueryBroker) -> None:
        super().__init__(store, clock)
        self._queries = queries
        #: The ids of the nodes to ask now, and of the nodes to ask again at ``_retry_at_s``.
        self._due: set[str] = set()
        self._retried: set[str] = set()
        self._round_at_s = self._retry_at_s = 0.0

    async def begin(self, view: View) -> None:
        self._due, self._retried, self._round_at_s = set(), set(), 0.0

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._round_at_s = 0.0

    def handle(self, event: Event) -> None:
        old, new = event.old, event.new
        if isinstance(new, Volume) and (
            Dataset(new).is_missing_on_host or not new.uid or _has_got_data(old, new) or _is_new_path(new)
        ):
            self._due.add(new.node_id)
        if isinstance(new, Volume) and is_path(new.spec.name):
            known = old.outdated if isinstance(old, Volume) else ()
            self._due |= {copy.node_id for copy in new.outdated if copy not in known}
        if isinstance(new, Volume) and _has_gone_missing(old, new):
            self._due |= {node.id for node in self.store.view.nodes.values()}
        if isinstance(new, Task) and new.volumes and new.status.state is TaskState.REJECTED:
            self._due.add(new.node_id)
        if isinstance(new, Node) and isinstance(old, Node) and old.status.state is not new.status.state:
            self._due.add(new.id)

    async def tick(self) -> None:
        now_s = self.clock.monotonic()
        if now_s >= self._round_at_s:
            self._due |= {node.id for node in self.store.view.nodes.values()}
            self._round_at_s = now_s + INTERVAL_S
            lacking = ownership.incomplete_records(self.store.view)
            await self.retries.update_each(_as_failed, lacking, _store_provenance, reason="volume provenance")
        if now_s >= self._retry_at_s:
            self._due, self._retried = self._due | self._retried, set()
        due, self._due = self._due, set()
        if due:
            await self._mark_moved_paths(due)
            await self._check(due)
        next_s = min(self._round_at_s, self._retry_at_s) if self._retried else self._round_at_s
        self.wake_in(next_s - self.clock.monotonic())

    async def _mark_moved_paths(self, node_ids: Collection[str]) -> None:
        """Has these nodes mark their outdated copies of paths. Schedules a retry for those that did not answer."""
        view, requests = self.store.view, {}
        for node_id, marks in marks_by_node(view).items():
            if node_id in node_ids and not is_gone(view, node_id):
                requests[node_id] = marks
        if requests:
            answers = await self._queries.ask_all(MARK_MOVED_PATHS, requests, at_most_s=_TIMEOUT_S)
            self._retry_soon(set(answers.failed))

    async def _check(self, node_ids: Collection[str]) -> None:
        """Asks these nodes for their volumes and paths, and updates the records. Schedules a retry for the nodes
        that did not answer or lack a volume.
        """
        view = self.store.view
        volumes = [v for v in view.volumes.values() if v.node_id in node_ids and not is_gone(view, v.node_id)]
        missing = [v for v in view.volumes.values() if Dataset(v).condition(view) is DataCondition.MISSING]
        asked = node_ids if missing else {volume.node_id for volume in volumes}
        requests = {node_id: VolumeQuery() for node_id in sorted(asked) if not is_gone(view, node_id)}
        answers = await self._queries.ask_all(LIST_VOLUMES, requests, at_most_s=_TIMEOUT_S)
        listed = {node_id: _present(found) for node_id, found in answers.replies.items()}
        infos, failed_for_paths = await self._inspect([volume for volume in volumes if is_path(volume.spec.name)])
        trash = await self._trash_of(missing)

        def changed(view: View, volume: Volume) -> Volume:
            if is_path(volume.spec.name):
                return _updated_path(view, volume, infos[volume.id]) if volume.id in infos else volume
            if (info := listed.get(volume.node_id, {}).get(volume.spec.name)) is not None:
                volume = with_reported_mark(view, volume, info)
            return _with_trash_entry(_updated_volume(view, volume, listed), trash)

        def store(tx: Transaction, volume: Volume) -> bool:
            # The answer may be older than a change of the record.
            if tx.view.volumes.get(volume.id) == volume:
                tx.update(changed(tx.view, volume))
            return True

        known = {volume.id: volume for volume in (*volumes, *missing)}
        outdated = []
        for volume in known.values():
            with self.retries.contain(_as_failed(volume)):
                if changed(self.store.view, volume) != volume:
                    outdated.append(volume)
        await self.retries.update_each(_as_failed, outdated, store, reason="volume presence")
        lacking_ids = {volume.node_id for volume in volumes if Dataset(volume).is_missing_on_host}
        self._retry_soon({*answers.failed, *failed_for_paths, *lacking_ids})

    def _retry_soon(self, node_ids: set[str]) -> None:
        """Schedules these nodes to be asked again within ``RETRY_S``."""
        if node_ids and not self._retried:
            self._retry_at_s = self.clock.monotonic() + RETRY_S
        self._retried |= node_ids

    async def _trash_of(self, missing: Iterable[Volume]) -> Mapping[str, Sequence[TrashEntry]]:
        """Returns, by node ID, the trash of those nodes of missing volumes that have one and answer."""
        requests = dict.fromkeys(volume.node_id for volume in missing if not is_path(volume.spec.name))
        return (await self._queries.ask_all(LIST_TRASH, requests, at_most_s=_TIMEOUT_S)).replies

    async def _inspect(self, volumes: Iterable[Volume]) -> tuple[dict[str, PathInfo], list[str]]:
        """Asks the nodes of these records of host paths about the state of each path, such as whether it exists.
        Returns the answers by record id, and the ids of the nodes that did not answer.
        """
        requests: dict[str, list[str]] = {}
        for volume in volumes:
            requests.setdefault(volume.node_id, []).append(volume.spec.name)
        answers = await self._queries.ask_all(INSPECT_PATHS, requests, at_most_s=_TIMEOUT_S)
        return by_volume_id(requests, answers.replies), list(answers.failed)


def _store_provenance(tx: Transaction, volume: Volume) -> bool:
    if (stored := tx.view.volumes.get(volume.id)) is not None:
        tx.update(ownership.with_provenance(tx.view, ownership.with_stack(tx.view, stored)))
    return True


def _as_failed(volume: Volume) -> FailedObject:
    return FailedObject("volume", volume.id)


def _updated_path(view: View, record: Volume, info: PathInfo) -> Volume:
    """Returns a host path's record, updated from ``info``, its node's report about the path.

    While an operation such as a backup or a move works on the path, a report of the path's state and links counts
    only if it is the first about the path.
    """
    if not (record.mount_point and _is_busy(view, record)):
        record = with_first_target(view, as_inspected(record, info), info)
    return with_inner_disks(with_moved_away(view, record, info.moved_away), info)


def _updated_volume(view: View, volume: Volume, listed: Mapping[str, Mapping[str, VolumeInfo]]) -> Volume:
    """Returns a named volume's record, updated for whether its node has the volume and, if not, which nodes have
    one of its name. ``listed`` has the volumes that nodes have just reported, by node id and by name.
    """
    if volume.node_id in listed:
        info = listed[volume.node_id].get(volume.spec.name)
        is_there = info is not None and not is_substitute(volume, info)
        volume = as_seen(view, volume, is_there=is_there)
        if info is not None and is_there and Dataset(volume).was_made:
            volume = replace(volume, is_labelled=info.usage is None and VOLUME_LABEL in info.labels)
    return replace(volume, found_on=_found_on(view, volume, listed))


def _with_trash_entry(volume: Volume, trash: Mapping[str, Sequence[TrashEntry]]) -> Volume:
    """Returns a named volume's record with ``found_in_trash``. ``trash`` has what nodes have just reported."""
    if not Dataset(volume).is_missing_on_host:
        return replace(volume, found_in_trash="")
    if volume.node_id not in trash:
        return volume
    own = [entry for entry in trash[volume.node_id] if is_entry_of(entry, volume)]
    latest = max(own, key=lambda entry: entry.deleted_at, default=TrashEntry())
    return replace(volume, found_in_trash=one_line(latest.id, _MAX_ID_CHARS))


def by_volume_id(
    asked: Mapping[str, Sequence[str]], replies: Mapping[str, Sequence[PathInfo]]
) -> dict[str, PathInfo]:
    """Returns the nodes' replies about paths, keyed by the id that the record of each path on that node has or
    would have. ``asked`` and ``replies`` are by node id, and list the paths in the same order.
    """
    by_id = {}
    for node_id, infos in replies.items():
        for path, info in zip(asked[node_id], infos, strict=False):
            by_id[volume_id(node_id, path)] = info
    return by_id


async def ask_about_paths(
    queries: QueryBroker, view: View, paths: Sequence[str], node_ids: Collection[str], at_most_s: float = math.inf
) -> dict[str, PathInfo]:
    """Asks these nodes about the state of the host paths, such as whether each exists. Returns the answers by the
    ``volume_id`` of node and path.

    Nodes whose agents do not report, or have never reported, and nodes that do not answer are left out.
    """
    requests = {}
    for node in view.nodes.values():
        can_answer = reported_format(node.description) >= previous_release.FORMAT and not node.status.is_away
        if paths and can_answer and node.id in node_ids:
            requests[node.id] = list(paths)
    if not requests:
        return {}
    answers = await queries.ask_all(INSPECT_PATHS, requests, at_most_s=at_most_s)
    return by_volume_id(requests, answers.replies)


async def ask_before_restore(queries: QueryBroker, view: View, volumes: Iterable[Volume]) -> dict[str, PathInfo]:
    """Asks nodes about the state of the host paths among the records ``volumes``, such as whether each exists.
    Returns the answers by the ``volume_id`` of node and path. The paths' own nodes are asked, or all nodes if one
    of these nodes is gone.
    """
    records = [volume for volume in volumes if is_path(volume.spec.name)]
    node_ids = {record.node_id for record in records}
    if any(is_gone(view, node_id) for node_id in node_ids):
        node_ids = {node.id for node in view.nodes.values()}
    return await ask_about_paths(queries, view, sorted({record.spec.name for record in records}), node_ids)


async def inspect_paths(queries: QueryBroker, node_id: str, paths: Sequence[str]) -> dict[str, PathInfo]:
    """Asks one node what it has at each path, and returns the answers by path. Raises the query's error if the
    query fails, and Unavailable if the number of answers is wrong.
    """
    infos = await queries.ask(node_id, INSPECT_PATHS, list(paths)) if paths else []
    if len(infos) != len(paths):
        raise Unavailable(f"the response of node {node_id} about its paths is invalid")
    return dict(zip(paths, infos, strict=True))


def is_in_place(volume: Volume, info: PathInfo) -> bool:
    """Returns whether a node's report shows that the path exists, and on the file systems that its record names.
    The empty directory beneath a disk that is not mounted does not count.
    """
    return info.state is not PathState.MISSING and not info.absent_disk(volume.mount_point, volume.inner_disks)


def with_inner_disks(volume: Volume, info: PathInfo) -> Volume:
    """Returns a host path's record with the disks that its node reports inside the path. The record is unchanged
    while a recorded disk is absent, so no disk is forgotten.
    """
    if info.inner_disks is None or not is_in_place(volume, info):
        return volume
    reported = (escaped(disk) for disk in info.inner_disks if len(disk) <= _MAX_PATH_CHARS)
    return replace(volume, inner_disks=tuple(dict.fromkeys((*volume.inner_disks, *reported)))[:_MAX_INNER_DISKS])


def _mount_point(info: PathInfo) -> str:
    """Returns the reported mount point in the form in which it is stored: limited in length, and escaped."""
    # The node compares this with its own text, so spaces at its end have to stay.
    return escaped(info.mount_point[:_MAX_PATH_CHARS])


def as_inspected(volume: Volume, info: PathInfo) -> Volume:
    """Returns a host path's record, updated from its node's report ``info``: whether the path is missing, whether
    it is a file, and its mount point. The record is unchanged if its restore is still running or has failed.

    If the report says that nothing may be restored to the path (``refusal``), the record keeps its label for a
    file, because the node may not have seen what kind of path it is.
    """
    if volume.restore.is_incomplete:
        return volume
    exists = info.state is not PathState.MISSING
    absent = info.absent_disk(volume.mount_point, volume.inner_disks) if exists else ""
    volume = replace(volume, absent_inner_disk=absent if absent in volume.inner_disks else "")
    if not is_in_place(volume, info):
        # Something else may be at the path, which only a user can judge.
        found_on = (volume.node_id,) if volume.has_data and info.state is PathState.DATA else ()
        return replace(volume, is_missing=volume.has_data, found_on=found_on)
    labels = {key: text for key, text in volume.spec.labels.items() if key != FILE_LABEL or info.refusal}
    spec = replace(volume.spec, labels=labels | {FILE_LABEL: "true"} if info.is_file else labels)
    return replace(volume, spec=spec, has_data=True, is_missing=False, found_on=(), mount_point=_mount_point(info))


def _is_new_path(volume: Volume) -> bool:
    """Returns whether the record is that of a path which its node has not reported yet."""
    return is_path(volume.spec.name) and not volume.mount_point


def _is_busy(view: View, volume: Volume) -> bool:
    """Returns whether a long operation on the volume, such as a backup or a move, is under way."""
    return any(volume.id in op.spec.volumes for op in view.operations.values() if not op.state.ended)


def _has_gone_missing(old: object, new: Volume) -> bool:
    return Dataset(new).is_missing_on_host and not (isinstance(old, Volume) and Dataset(old).is_missing_on_host)


def _has_got_data(old: object, new: Volume) -> bool:
    return Dataset(new).was_made and not (isinstance(old, Volume) and Dataset(old).was_made)


def _present(listed: Iterable[VolumeInfo]) -> dict[str, VolumeInfo]:
    """Returns a node's listed volumes by name, without the fixed-size volumes whose backing files are gone. A node
    still lists such a volume, but with a size of 0.
    """
    return {info.name: info for info in listed if info.usage is None or info.usage.size_bytes}


def is_substitute(volume: Volume, listed: VolumeInfo) -> bool:
    """Returns whether the ``listed`` volume is recognizably not the swarm's, but a new volume that somebody has
    created under its name, as any ``docker run -v`` does.

    That is so if ``listed`` has neither a fixed size nor the swarm's label, and the swarm's volume had that label
    or is marked as missing. The engine's time of creation cannot tell the two apart: up to Docker 20.10 it changes
    with the files.
    """
    return (
        (Dataset(volume).is_missing_on_host or volume.is_labelled)
        and listed.usage is None
        and VOLUME_LABEL not in listed.labels
    )


def _found_on(view: View, volume: Volume, listed: Mapping[str, Collection[str]]) -> tuple[str, ...]:
    """Returns the ids of a few nodes that have an unused volume with the name of this missing volume, its own node
    first. Nodes whose copy is known to be outdated are left out. Empty if the volume is not missing.

    ``listed`` has the volume names on the nodes that were just asked. For other nodes, the earlier finding stands.
    """
    if not Dataset(volume).is_missing_on_host:
        return ()
    name = volume.spec.name
    found = set(volume.found_on) - listed.keys()
    found |= {node_id for node_id in listed if name in listed[node_id]}
    found -= {other.node_id for other in volumes_named(view, name) if other.claims and other.id != volume.id}
    found -= {node_id for node_id in found if state_of(view, node_id, name) is CopyState.OUTDATED}
    return tuple(sorted(found, key=lambda node_id: (node_id != volume.node_id, node_id))[:_MAX_FOUND])


def as_seen(view: View, volume: Volume, *, is_there: bool) -> Volume:
    """Returns a named volume's record, updated for whether its node has listed the volume (``is_there``)."""
    if volume.restore.is_incomplete:
        return volume
    if not volume.uid:
        has_data = volume.has_data or is_there
        return replace(volume, uid=volume_id(volume.id, volume.created_at.isoformat()), has_data=has_data)
    if is_there or not volume.has_data:
        return replace(volume, is_missing=False)
    if volume.is_missing or _is_busy(view, volume):
        return volume
    is_plain = volume.settings == VolumeSettings() and not Dataset(volume).copies(view)
    if "device" in volume.spec.options or (is_plain and is_per_node(volume, view.services.get)):
        return replace(volume, has_data=False, is_labelled=False)  # its next task makes it again
    # Whatever a user continues with may lack the label.
    return replace(volume, is_missing=True, is_labelled=False)
