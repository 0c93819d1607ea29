"""Runs the leader's loop that looks after the data of known databases outside Compose projects.

1. The host path in which a running database has its data is recorded, once the host has reported that the path is
   on a local file system. From then on, the replica stays with the path, and the path gets backups.
2. The anonymous volume of a removed service's database goes into the trash of its host, once its tasks have ended.

``volume_records/image_volumes.py`` records the anonymous volumes, which the tasks' nodes report by themselves.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import partial

from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.docker.databases import keeps_database
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.recorded_paths import innermost
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.services.colocation import follows
from pyswarm.common.types import Service, Task, Volume, VolumeQuery
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records import release_volume, volume_id
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.outdated import forget_copy, outdated_on
from pyswarm.manager.resources.volume_records.paths import (
    claim_path,
    database_sources,
    paths_on,
    tasks_with_new_paths,
    with_paths,
)
from pyswarm.manager.resources.volume_records.presence import by_volume_id
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.tasks.orchestrator.replacement import replace_outdated
from pyswarm.manager.volume_data.operations.steps import running_on, unfinished
from pyswarm.proto.queries import INSPECT_PATHS, REMOVE_VOLUME

log = get_logger("volumes")

#: How soon a node is asked again that has not answered about a path, or could not remove a volume yet.
RETRY_S = 5.0


class DatabaseKeeper(StoreLoop):
    """The leader's loop that records the host paths of running databases, and moves the anonymous volumes of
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
        elif isinstance(new, Service) and database_sources(new.spec.task_template.container_spec):
            self._due |= {task.id for task in self.store.view.tasks.by_service(new.id)}
        elif isinstance(new, Volume) and new.is_discarded:
            self._has_discarded = True

    async def tick(self) -> None:
        # A leader of the previous release would let the tasks leave their paths, and keep the outdated records.
        if not self.store.can_store(NEW_FORMAT):
            self._due = {task_id for task_id in self._due if task_id in self.store.view.tasks}
            return
        if (self._retried or self._has_discarded) and self.clock.monotonic() >= self._retry_at_s:
            self._due, self._retried = self._due | self._retried, set()
            await self._trash_discarded()
            self._retry_at_s = self.clock.monotonic() + RETRY_S
        due, self._due = self._due, set()
        if due:
            await self._correct_new_tasks(due)
            await self._record_paths(due)
        if self._retried or self._has_discarded:
            self.wake_in(self._retry_at_s - self.clock.monotonic())

    async def _correct_new_tasks(self, task_ids: Collection[str]) -> None:
        """Gives those of these tasks their service's paths that were created while a path was being recorded."""
        for task_id in sorted(task_ids):
            with self.retries.contain(FailedObject("task", task_id)):
                task = self.store.view.tasks.get(task_id)
                if task is not None and _has_missed_paths(self.store.view, task):
                    await self.store.update(partial(_pass_on_paths, task=task), reason="database paths")

    async def _record_paths(self, task_ids: Collection[str]) -> None:
        """Asks the nodes of these tasks about the tasks' ``unrecorded_paths``, and records the paths."""
        view = self.store.view
        tasks, requests = [], dict[str, list[str]]()
        for task in filter(None, map(view.tasks.get, sorted(task_ids))):
            with self.retries.contain(FailedObject("task", task.id)):
                if paths := unrecorded_paths(view, task):
                    tasks.append(task)
                    requests.setdefault(task.node_id, []).extend(paths)
        if not tasks:
            return
        reachable = {node_id: paths for node_id, paths in requests.items() if not is_gone(view, node_id)}
        answers = await self._queries.ask_all(INSPECT_PATHS, reachable)
        reports = by_volume_id(reachable, answers.replies)
        for task in tasks:
            with self.retries.contain(FailedObject("task", task.id)):
                record = partial(record_paths_of, task_id=task.id, reports=reports)
                if not await self.store.update(record, reason="database paths"):
                    self._retried.add(task.id)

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


def _database_service(view: View, task: Task) -> Service | None:
    """Returns the service of a task that is to run, if the service stays with a known database's paths."""
    service = view.services.get(task.service_id)
    if service is None or not _may_have_paths(task):
        return None
    return service if keeps_database(service.spec) and follows(service.spec.pyswarm) else None


def _has_missed_paths(view: View, task: Task) -> bool:
    """Returns whether a database's task that has yet to start lacks recorded paths of its service."""
    service = _database_service(view, task)
    return service is not None and not task.status.has_process and task.paths != service.paths


def unrecorded_paths(view: View, task: Task) -> list[str]:
    """Returns the host paths in which a running task has a known database's data, and which are to be recorded
    for its slot if they are on a local file system. Pure.
    """
    if _database_service(view, task) is None or not task.status.has_process:
        return []
    paths = [path for path in sorted(database_sources(task.spec.container_spec)) if not why_left_out(path)]
    if not paths:
        return []
    claimed = [path for path, record in paths_on(view, task.node_id).items() if _is_claimed_by(task, record)]
    return [path for path in paths if not innermost(claimed, path)]


def _is_claimed_by(task: Task, record: Volume) -> bool:
    return any((claim.service_id, claim.slot) == (task.service_id, task.slot) for claim in record.claims)


def record_paths_of(tx: Transaction, task_id: str, reports: Mapping[str, PathInfo]) -> bool:
    """Records those of a task's ``unrecorded_paths`` that its node has on a local file system, without a restart
    of the task. ``reports`` are the nodes' reports about paths, by ``volume_id``.

    Returns False if a path has to be checked again, because the node has not reported on it, or an operation such
    as a move works on it.
    """
    view, task = tx.view, tx.view.tasks.get(task_id)
    if task is None:
        return True
    is_settled = True
    for path in unrecorded_paths(view, task):
        record_id = volume_id(task.node_id, path)
        info = reports.get(record_id)
        if info is None or info.is_silent or running_on(view, record_id) is not None:
            is_settled = False
        elif not (info.share or info.left_out or info.state is PathState.MISSING):
            claim_path(tx, task, path, info)
            # Whatever was left at the path earlier is this database's data now.
            for volume, copy in outdated_on(view, task.node_id, path):
                forget_copy(tx, volume.uid, copy)
            _pass_on_paths(tx, task)
    return is_settled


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
