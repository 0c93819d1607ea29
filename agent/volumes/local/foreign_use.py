"""Watches which volumes and paths of this host are used by containers that are not tasks.

The leader stops managing a volume that Docker Compose has taken back from the swarm
(``volume_records/moved_out.py``). Docker Compose's containers may be gone again before the leader asks, so this
host remembers what they have mounted:

1. A volume or path is remembered for a project when a scan finds a container of that Compose project that mounts
   it.
2. It is forgotten when a task of the same project mounts it or a directory above it, or when the volume is
   removed. Beyond ``MAX_REMEMBERED_MOUNTS``, the mounts that were seen longest ago are forgotten too.
3. A stopped container whose volume or path a task of its project has mounted does not count until it runs again.
   Such containers are left if the swarm is interrupted while it takes a project over from Docker Compose.
"""

import asyncio
from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec

from pyswarm.agent.engine import Engine, EngineError, EngineEvent, EngineUnavailable, MountUser
from pyswarm.agent.engine.api import VOLUME_REMOVED
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import read_struct, write_durably
from pyswarm.common.types.volume import ForeignUse
from pyswarm.common.volumes.names import is_path

log = get_logger("volumes")

#: Beyond this number, the mounts that were seen longest ago are forgotten.
MAX_REMEMBERED_MOUNTS = 5000
#: The pause between two scans. Containers start in bursts, and each scan lists all of them.
SCAN_PAUSE_S = 1.0


class ComposeMount(msgspec.Struct, frozen=True):
    """A volume's name or a path, and a Compose project whose container has mounted it."""

    project: str
    source: str


class ComposeMounts(msgspec.Struct, frozen=True):
    """The volumes and paths that containers of Docker Compose have mounted on this host, as far as the host
    remembers. ``replaced_ids`` are the IDs of stopped Compose containers whose mounts are ignored, because a swarm
    task of the same project has mounted their data.
    """

    mounts: tuple[ComposeMount, ...] = ()
    replaced_ids: frozenset[str] = frozenset()


def after_scan(before: ComposeMounts, users: Sequence[MountUser], volume_names: Collection[str]) -> ComposeMounts:
    """Returns the updated memory of which volumes and paths Docker Compose has mounted on this host. ``users`` are
    the present mounts of all containers, and ``volume_names`` the volumes that exist.

    The mounts of Compose containers are added, except those of a stopped container whose data a swarm task of the
    same project has mounted. A mount is forgotten when such a task mounts it, or when its volume is gone. Beyond
    ``MAX_REMEMBERED_MOUNTS``, the mounts that were seen longest ago are dropped.
    """
    task_sources: dict[str, set[str]] = {}
    for user in users:
        if user.is_task:
            task_sources.setdefault(user.project, set()).add(user.source)

    def is_mounted_by_task(mount: ComposeMount) -> bool:
        return any(is_within(mount.source, source) for source in task_sources.get(mount.project, ()))

    present: list[ComposeMount] = []
    replaced_ids = set()
    for user in users:
        if user.is_task or not user.project:
            continue
        mount = ComposeMount(user.project, user.source)
        if not user.is_running and (user.container_id in before.replaced_ids or is_mounted_by_task(mount)):
            replaced_ids.add(user.container_id)
        else:
            present.append(mount)
    still_mounted = set(present)
    earlier = [mount for mount in before.mounts if mount not in still_mounted]
    kept = []
    for mount in (*earlier, *sorted(still_mounted, key=msgspec.structs.astuple)):
        if (is_path(mount.source) or mount.source in volume_names) and not is_mounted_by_task(mount):
            kept.append(mount)
    return ComposeMounts(tuple(kept[-MAX_REMEMBERED_MOUNTS:]), frozenset(replaced_ids))


class ForeignUseWatcher:
    """Tracks which volumes and paths are mounted by containers that are not tasks, and reports that to the leader.
    It remembers the mounts of Docker Compose in the file ``path``.
    """

    def __init__(self, engine: Engine, path: Path) -> None:
        self._engine = engine
        self._path = path
        self._remembered = self._saved = _read(path)
        self._scan_is_due = asyncio.Event()
        # The result of an earlier scan must not replace that of a later one.
        self._scanning = asyncio.Lock()

    def request_scan(self) -> None:
        """Requests a scan of all containers' mounts, which ``run`` carries out soon."""
        self._scan_is_due.set()

    def engine_event(self, event: EngineEvent) -> None:
        """Requests a scan of all containers' mounts if this Docker event may change the host's memory of which
        volumes and paths Docker Compose has mounted.
        """
        if event.task_id or event.action == VOLUME_REMOVED:
            # The events of tasks and the removal of a volume can only make the host forget a mount.
            if self._remembered.mounts and event.action in ("start", VOLUME_REMOVED):
                self.request_scan()
        elif event.action in ("create", "start"):
            self.request_scan()

    async def run(self, clock: Clock) -> None:
        """Scans the containers' mounts whenever a scan is requested, until it is cancelled."""
        while True:
            await self._scan_is_due.wait()
            self._scan_is_due.clear()
            try:
                await self._scan()
            except EngineError as exc:
                log.debug("cannot list the mounts of containers", reason=str(exc))
                # The agent requests a scan when an engine that was away answers again.
                if not isinstance(exc, EngineUnavailable):
                    self.request_scan()
            except BaseException:
                self.request_scan()
                raise
            await clock.sleep(SCAN_PAUSE_S)

    async def report(self, names: Sequence[str]) -> dict[str, ForeignUse]:
        """Returns, for each of these volumes and paths, the containers other than tasks that mount it, and the
        Compose projects that have mounted it. A mount of a directory above a path does not count, as backup tools
        and file managers have such mounts.
        """
        users = await self._scan()
        report = {}
        for name in names:
            foreign = [user for user in users if not user.is_task and is_within(user.source, name)]
            projects = {mount.project for mount in self._remembered.mounts if is_within(mount.source, name)}
            report[name] = ForeignUse(
                containers=tuple(sorted({user.container_name for user in foreign})),
                compose_projects=tuple(sorted(projects)),
                running=tuple(sorted({user.container_name for user in foreign if user.is_running})),
            )
        return report

    async def _scan(self) -> Sequence[MountUser]:
        async with self._scanning:
            users = await self._engine.mount_users()
            volume_names = {user.source for user in users}
            # Only a volume that no container mounts can have been removed.
            if any(
                not is_path(mount.source) and mount.source not in volume_names for mount in self._remembered.mounts
            ):
                volume_names |= {volume.name for volume in await self._engine.volumes()}
            self._remembered = after_scan(self._remembered, users, volume_names)
            if self._remembered != self._saved:
                await asyncio.to_thread(_write, self._path, self._remembered)
                self._saved = self._remembered
            return users


def _read(path: Path) -> ComposeMounts:
    try:
        return read_struct(path, ComposeMounts, "only present containers count") or ComposeMounts()
    except (FailedPrecondition, OSError) as exc:
        log.warning("cannot read which volumes Docker Compose has mounted", reason=str(exc))
        return ComposeMounts()


def _write(path: Path, remembered: ComposeMounts) -> None:
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_durably(path, msgspec.msgpack.encode(remembered))
    except OSError as exc:
        log.warning("cannot save which volumes Docker Compose has mounted", reason=exc.strerror)
