"""Runs the leader's loop that looks after the data of known databases, and after the paths of other services
outside Compose projects whose constraints name one host.

1. The node of each running database is asked whether the data is on a file server, and the task keeps the answer
   for ``volume_records/shared_databases.py``.
2. Outside Compose projects, a host path on a local file system is then recorded. From then on, the replica stays
   with the path. The path gets backups, unless it is left out (``common/docker/host_paths.py``). The paths on a
   named host (``volume_records/plain_paths.py``) are recorded in the same way, unless they are left out.
3. The anonymous volume of a removed service's database goes into the trash of its host, once its tasks have ended.

``volume_records/image_volumes.py`` records the anonymous volumes, which the tasks' nodes report by themselves.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.host_paths import may_hold_data, why_left_out
from pyswarm.common.docker.recorded_paths import PathUse, bound_path, innermost, source_of
from pyswarm.common.docker.unnamed_data import keeps_unnamed_data
from pyswarm.common.docker.volume_drivers import uses_host_disk
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.services.colocation import follows
from pyswarm.common.text import excerpt
from pyswarm.common.types import Mount, Service, ServiceSpec, Task, Volume, VolumeInfo, VolumeQuery
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records import release_volume, volume_id
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.lasting_data import lasting_databases, lasting_source
from pyswarm.manager.resources.volume_records.mounts import path_of, volume_name
from pyswarm.manager.resources.volume_records.outdated import forget_copy, outdated_on
from pyswarm.manager.resources.volume_records.paths import (
    claim_path,
    paths_on,
    tasks_with_new_paths,
    with_paths,
)
from pyswarm.manager.resources.volume_records.plain_paths import recordable_paths
from pyswarm.manager.resources.volume_records.presence import by_volume_id
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.tasks.orchestrator.replacement import replace_outdated
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.volume_data.operations.steps import running_on, unfinished
from pyswarm.proto.queries import INSPECT_PATHS, LIST_VOLUMES, REMOVE_VOLUME

log = get_logger("volumes")

#: How soon a node is asked again that has not answered about a path, or could not remove a volume yet.
RETRY_S = 5.0


class DatabaseKeeper(StoreLoop):
    """The leader's loop that finds out where running databases have their data, and moves the anonymous volumes of
    removed databases into the trash.
    """

    name = "databases"

    def __init__(self, store: Store, clock: Clock, queries: QueryBroker) -> None:
        super().__init__(store, clock)
        self._queries = queries
        #: The IDs of the tasks whose paths are to be checked now, and of those to check again at ``_retry_at_s``.
        self._due: set[str] = set()
        self._retried: set[str] = set()
        #: Whether a volume may be waiting to go into the trash.
        self._has_discarded = False
        self._retry_at_s = 0.0

    async def begin(self, view: View) -> None:
        self._due, self._retried = {task.id for task in view.tasks.values() if _may_have_paths(task)}, set()
        self._has_discarded, self._retry_at_s = True, 0.0

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._due |= {obj.id for obj in failed if obj.kind == "task"}
        self._has_discarded = True

    def handle(self, event: Event) -> None:
        new = event.new
        if isinstance(new, Task) and _may_have_paths(new):
            self._due.add(new.id)
        elif isinstance(new, Service) and _may_record_paths(new):
            self._due |= {task.id for task in self.store.view.tasks.by_service(new.id)}
        elif isinstance(new, Volume) and new.is_discarded:
            self._has_discarded = True

    async def tick(self) -> None:
        if (self._retried or self._has_discarded) and self.clock.monotonic() >= self._retry_at_s:
            self._due, self._retried = self._due | self._retried, set()
            await self._trash_discarded()
            self._retry_at_s = self.clock.monotonic() + RETRY_S
        due, self._due = self._due, set()
        if due:
            await self._correct_new_tasks(due)
            await self._locate_data(due)
        if self._retried or self._has_discarded:
            self.wake_in(self._retry_at_s - self.clock.monotonic())

    async def _correct_new_tasks(self, task_ids: Collection[str]) -> None:
        """Gives those of these tasks their service's paths that were created while a path was being recorded."""
        for task_id in sorted(task_ids):
            with self.retries.contain(FailedObject("task", task_id)):
                task = self.store.view.tasks.get(task_id)
                if task is not None and _has_missed_paths(self.store.view, task):
                    await self.store.update(partial(_pass_on_paths, task=task), reason="database paths")

    async def _locate_data(self, task_ids: Collection[str]) -> None:
        """Asks the nodes of these tasks where the tasks' ``_unsettled_mounts`` are, and stores the answers."""
        view, asked = self.store.view, []
        for task in filter(None, map(view.tasks.get, sorted(task_ids))):
            with self.retries.contain(FailedObject("task", task.id)):
                asked += [(task, mount) for mount in _unsettled_mounts(view, task)]
        reachable = [(task, mount) for task, mount in asked if not is_gone(view, task.node_id)]
        if not asked:
            return
        reports = await self._ask_about(reachable)
        for task_id in dict.fromkeys(task.id for task, _ in asked):
            with self.retries.contain(FailedObject("task", task_id)):
                store = partial(store_reports, task_id=task_id, reports=reports)
                if not await self.store.update(store, reason="database paths"):
                    self._retried.add(task_id)

    async def _ask_about(self, mounts: Sequence[tuple[Task, Mount]]) -> "Reports":
        """Returns what the tasks' nodes report about the volumes and host paths of these mounts."""
        listings = {task.node_id: VolumeQuery() for task, mount in mounts if not source_of(mount)}
        listed = (await self._queries.ask_all(LIST_VOLUMES, listings)).replies
        reports = Reports({node_id: {info.name: info for info in listed[node_id]} for node_id in listed}, {})
        requests: dict[str, list[str]] = {}
        for task, mount in mounts:
            if path := reports.path_behind(task, mount):
                requests.setdefault(task.node_id, []).append(path)
        answers = await self._queries.ask_all(INSPECT_PATHS, requests)
        return reports._replace(paths=by_volume_id(requests, answers.replies))

    async def _trash_discarded(self) -> None:
        """Has the nodes move the volumes of removed databases into their trash, and deletes the records."""
        view = self.store.view
        discarded = [volume for volume in view.volumes.values() if volume.is_discarded]
        self._has_discarded = bool(discarded)
        for volume in discarded:
            with self.retries.contain(FailedObject("volume", volume.id)):
                if _is_idle(self.store.view, volume.id) and await self._remove_from_node(volume):
                    release = partial(release_volume, node_id=volume.node_id, name=volume.spec.name)
                    await self.store.update(release, reason="database volume")

    async def _remove_from_node(self, volume: Volume) -> bool:
        """Asks a volume's node to move the volume into its trash, and returns whether the node has done so."""
        query = VolumeQuery(name=volume.spec.name, force=True, purge=volume.settings.is_cache, uid=volume.uid)
        try:
            await self._queries.ask(volume.node_id, REMOVE_VOLUME, query)
        except PyswarmError as exc:
            # The containers of the ended tasks hold the volume until their node has removed them.
            log.debug("the volume of a removed database stays for now", volume=volume.spec.name, reason=str(exc))
            return False
        return True


def _is_idle(view: View, record_id: str) -> bool:
    """Returns whether a volume is still discarded, its node is there, and no task or operation uses it."""
    volume = view.volumes.get(record_id)
    if volume is None or not volume.is_discarded or is_gone(view, volume.node_id):
        return False
    return not tasks_using(view, volume) and not any(record_id in op.spec.volumes for op in unfinished(view))


def _may_have_paths(task: Task) -> bool:
    return bool(task.spec.container_spec.mounts) and task.is_wanted and not task.status.state.ended


def _may_record_paths(service: Service) -> bool:
    spec = service.spec
    return any(lasting_databases(spec.task_template.container_spec)) or bool(_paths_of_named_host(spec))


def _paths_of_named_host(spec: ServiceSpec) -> dict[str, PathUse]:
    """Returns the ``recordable_paths`` of a service whose constraints name one host, and otherwise nothing."""
    parsed = constraints.readable(spec.task_template.placement.constraints) or ()
    return recordable_paths(spec) if any(constraint.names_one_host for constraint in parsed) else {}


def _following_service(view: View, task: Task) -> Service | None:
    """Returns the service of a task that is to run, if the service stays with its recorded paths."""
    service = view.services.get(task.service_id)
    if service is None or not _may_have_paths(task):
        return None
    return service if keeps_unnamed_data(service.spec) and follows(service.spec.pyswarm) else None


def _has_missed_paths(view: View, task: Task) -> bool:
    """Returns whether a task that has yet to start lacks recorded paths of its service."""
    service = _following_service(view, task)
    return service is not None and not task.status.has_process and task.paths != service.paths


class Reports(NamedTuple):
    """What nodes have reported: their volumes by node ID and name, and their paths by ``volume_id``."""

    volumes: Mapping[str, Mapping[str, VolumeInfo]]
    paths: Mapping[str, PathInfo]

    def volume(self, task: Task, mount: Mount) -> VolumeInfo:
        """Returns the reported volume of a task's mount, or a plain volume if the node has listed none."""
        return self.volumes.get(task.node_id, {}).get(volume_name(task, mount), VolumeInfo())

    def path_behind(self, task: Task, mount: Mount) -> str:
        """Returns the host path behind a mount, also for a volume that was created by hand with ``o: bind``."""
        return path_of(task, mount) or bound_path(self.volume(task, mount).options)

    def is_on_file_server(self, task: Task, mount: Mount) -> bool | None:
        """Returns whether the mount's data is on a file server, or None if the task's node has not told."""
        if path := self.path_behind(task, mount):
            info = self.paths.get(volume_id(task.node_id, path))
            return None if info is None or info.is_silent else bool(info.share)
        if task.node_id not in self.volumes:
            return None
        volume = self.volume(task, mount)
        return not uses_host_disk(volume.driver, volume.options) and volume.options.get("type") != "tmpfs"


def _unsettled_mounts(view: View, task: Task) -> list[Mount]:
    """Returns the mounts about which a running task's node is to be asked. They have a known database's data, or
    are paths of a named host: those on which the node has not reported, and the local host paths that are yet to
    be recorded for the task's slot.
    """
    if not _may_have_paths(task) or not task.status.has_process:
        return []
    unsettled = []
    databases = [mount for mount, _ in lasting_databases(task.spec.container_spec)]
    others = [mount for mount in _mounts_on_named_host(view, task) if mount not in databases]
    # An outer path comes first, because its record also stands for the paths inside it.
    for mount in sorted((*databases, *others), key=source_of):
        is_shared = task.is_on_file_server.get(lasting_source(mount))
        if is_shared is None:
            if path_of(task, mount) or volume_name(task, mount):
                unsettled.append(mount)
        elif not is_shared and _is_unrecorded(view, task, path_of(task, mount)):
            unsettled.append(mount)
    return unsettled


def _mounts_on_named_host(view: View, task: Task) -> list[Mount]:
    """Returns the task's mounts of paths with data, if the task is on the one host that its service names."""
    service, node = _following_service(view, task), view.nodes.get(task.node_id)
    if service is None or node is None or not (uses := _paths_of_named_host(service.spec)):
        return []
    # The task of an earlier spec may still run on another host.
    if not constraints.fits(constraints.readable(service.spec.task_template.placement.constraints), node):
        return []
    written = {path for path, use in uses.items() if use.is_written}
    return [mount for mount in task.spec.container_spec.mounts if source_of(mount) in written]


def _is_unrecorded(view: View, task: Task, path: str) -> bool:
    """Returns whether a task's slot is to stay with a local host path, and has no claim on the path yet."""
    if not path or not may_hold_data(path) or _following_service(view, task) is None:
        return False
    claimed = [name for name, record in paths_on(view, task.node_id).items() if _is_claimed_by(task, record)]
    return not innermost(claimed, path)


def _is_claimed_by(task: Task, record: Volume) -> bool:
    return any((claim.service_id, claim.slot) == (task.service_id, task.slot) for claim in record.claims)


def store_reports(tx: Transaction, task_id: str, reports: Reports) -> bool:
    """Notes in a task which of its ``_unsettled_mounts`` are on a file server, and records the local host paths
    among them, without a restart of the task.

    Returns False if a mount has to be checked again, because the node has not reported on it, or an operation such
    as a move works on its path.
    """
    view, task = tx.view, tx.view.tasks.get(task_id)
    if task is None:
        return True
    is_settled, found = True, dict(task.is_on_file_server)
    databases = [mount for mount, _ in lasting_databases(task.spec.container_spec)]
    for mount in _unsettled_mounts(view, task):
        is_shared, path = reports.is_on_file_server(task, mount), path_of(task, mount)
        if is_shared is None:
            is_settled = False
            continue
        found[lasting_source(mount)] = is_shared
        if path and not is_shared:
            info = reports.paths[volume_id(task.node_id, path)]
            if mount in databases or not info.left_out:
                is_settled &= _record_path(tx, task, path, info)
    if found != task.is_on_file_server:
        tx.update(replace(view.tasks.find(task_id), is_on_file_server=found))
    return is_settled


def _record_path(tx: Transaction, task: Task, path: str, info: PathInfo) -> bool:
    """Records a local host path for the task's slot if the slot is to stay with the path, and notes in the record
    whether the path is left out of backups. Returns False if an operation keeps the path from being recorded now.
    """
    view, record_id = tx.view, volume_id(task.node_id, path)
    if info.state is not PathState.MISSING and _is_unrecorded(view, task, path):
        if running_on(view, record_id) is not None:
            return False
        claim_path(tx, task, path, info)
        # Whatever was left at the path earlier is this service's data now.
        for volume, copy in outdated_on(view, task.node_id, path):
            forget_copy(tx, volume.uid, copy)
        _pass_on_paths(tx, task)
    record, left_out = view.volumes.get(record_id), why_left_out(path) or excerpt(info.left_out)
    # If a path has backups, a new link has spoilt it, and the failure of its next backup must be reported.
    if record is not None and record.left_out != left_out and not (left_out and Dataset(record).copies(view)):
        tx.update(replace(record, left_out=left_out))
    return True


def _pass_on_paths(tx: Transaction, task: Task) -> None:
    """Gives the recorded paths to a task's service and to that service's tasks. A task of the same slot that is
    prepared on another node than the slot's paths is replaced, as it would start without the data.
    """
    view = tx.view
    if (stored := view.services.get(task.service_id)) is None:
        return
    service = with_paths(tx, stored)
    tx.update(service)
    for changed in list(tasks_with_new_paths(view, service)):
        tx.update(changed)
    records = (record for path in service.paths for record in volumes_named(view, path))
    node_ids = {record.node_id for record in records if _is_claimed_by(task, record)}
    of_slot = (other for other in view.tasks.by_slot(service.id, task.slot_key) if _may_have_paths(other))
    prepared = (other for other in of_slot if other.is_placed and not other.status.has_process)
    if misplaced := [other for other in prepared if node_ids and other.node_id not in node_ids]:
        replace_outdated(tx, misplaced)
