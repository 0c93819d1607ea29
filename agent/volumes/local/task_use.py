"""Remembers which volumes of this host tasks have mounted.

A worker cannot ask the leader in which volumes services keep data, and external volumes and those that have moved
in from Docker Compose have no label of the swarm. This record lets a prune spare them while no container exists.

1. A volume is remembered if a task's container mounts it, or if a task in the agent's database names it.
2. It is forgotten when the engine has reported its removal and no longer lists it. A list alone proves nothing,
   because it is incomplete while a volume plugin is not ready or the engine's data root is not mounted.
3. It is also forgotten when it has other labels. A volume's labels never change, so that is a new volume of the
   same name. ``CreatedAt`` cannot tell, because older engines change it when files are added to the volume.
4. Removals are missed while the agent is stopped, so only ``MAX_UNLISTED`` volumes that the engine does not list
   are remembered. Those that have been missing longest are forgotten first.
5. If the file cannot be read, all volumes that exist are remembered, because any of them may have been in it.
6. Tasks never wait for the file, which is written in the background.
"""

import asyncio
from pathlib import Path

import msgspec

from pyswarm.agent.engine import Engine, EngineError
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import read_struct, write_durably
from pyswarm.common.types import Task

log = get_logger("volumes")

#: The pause between two scans. Tasks start in bursts, and each scan lists all containers.
SCAN_PAUSE_S = 1.0
#: The pause after a scan or a write that has failed.
RETRY_S = 10.0
#: How many volumes are remembered although the engine does not list them.
MAX_UNLISTED = 10_000

#: The labels of each volume, by its name.
Volumes = dict[str, dict[str, str]]


class TaskUseRecord:
    """Keeps the record of the volumes that tasks have mounted, in memory and in the file ``path``."""

    def __init__(self, engine: Engine, path: Path) -> None:
        self._engine = engine
        self._path = path
        #: None from a failure to read the file until the next scan.
        self._remembered = self._saved = _read(path)
        self._added_names: set[str] = set()
        self._removed_names: set[str] = set()
        self._scan_is_due = asyncio.Event()
        # The result of an earlier scan must not replace that of a later one.
        self._scanning = asyncio.Lock()

    def add(self, task: Task) -> None:
        """Has the task's volumes remembered by the next scan, even if its container is gone by then."""
        names = {mount.source for mount in task.spec.container_spec.mounts if mount.type == "volume"}
        names.update(volume.name for volume in task.volumes)
        if names:
            self._added_names |= names
            self.request_scan()

    def volume_removed(self, name: str) -> None:
        """Has a volume forgotten by the next scan, unless the engine lists it again by then."""
        self._removed_names.add(name)
        self.request_scan()

    def request_scan(self) -> None:
        """Requests a scan of the engine's volumes and containers, which ``run`` carries out soon."""
        self._scan_is_due.set()

    async def names(self) -> frozenset[str]:
        """Returns the names of the volumes that tasks have mounted, including those that the engine does not list
        at the moment. Raises EngineError if the engine does not answer.
        """
        return frozenset(await self._scan())

    async def run(self, clock: Clock) -> None:
        """Scans and saves the record whenever a scan is requested, until it is cancelled."""
        while True:
            await self._scan_is_due.wait()
            self._scan_is_due.clear()
            pause_s = SCAN_PAUSE_S
            try:
                remembered = await self._scan()
                if remembered != self._saved:
                    await asyncio.to_thread(write_durably, self._path, msgspec.msgpack.encode(remembered))
                    self._saved = remembered
            except EngineError as exc:
                # The outage of an engine is logged elsewhere.
                log.debug("cannot record which volumes tasks have mounted", reason=str(exc))
                self.request_scan()
                pause_s = RETRY_S
            except BaseException:
                self.request_scan()
                raise
            await clock.sleep(pause_s)

    async def _scan(self) -> Volumes:
        async with self._scanning:
            # A volume that is added during the scan may be missing from the engine's list, so it has to wait.
            added_names, self._added_names = self._added_names, set()
            removed_names = set(self._removed_names)
            try:
                mounted = added_names | {user.source for user in await self._engine.mount_users() if user.is_task}
                volumes = await self._engine.volumes()
            except BaseException:
                self._added_names |= added_names
                raise
            self._removed_names -= removed_names
            before = self._remembered
            listed = {
                volume.name: volume.labels
                for volume in volumes
                if before is None or volume.name in mounted or before.get(volume.name) == volume.labels
            }
            accounted_for = removed_names | {volume.name for volume in volumes}
            unlisted = [(name, labels) for name, labels in (before or {}).items() if name not in accounted_for]
            # The unlisted volumes come first, so the record begins with those that have been missing longest.
            self._remembered = dict(unlisted[-MAX_UNLISTED:]) | listed
            return self._remembered


def _read(path: Path) -> Volumes | None:
    try:
        return read_struct(path, Volumes, "a prune on a worker spares all volumes that exist now") or {}
    except (FailedPrecondition, OSError) as exc:
        log.warning("cannot read which volumes tasks have mounted", reason=str(exc))
        return None
