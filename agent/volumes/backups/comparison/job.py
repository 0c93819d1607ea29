"""The job that compares one part of a volume's live files with a backup."""

import os
import sys
import time
from asyncio.subprocess import PIPE
from pathlib import Path

import msgspec

from pyswarm.agent.volumes.backups.comparison import live
from pyswarm.agent.volumes.backups.comparison.stored import MasterKey
from pyswarm.agent.volumes.backups.rereads import new_note_path
from pyswarm.agent.volumes.backups.sources import BackupSources
from pyswarm.agent.volumes.jobs import Job, Jobs
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.backupstores.rest import ServedRepository
from pyswarm.common.backupstores.restic import Restic, with_damage
from pyswarm.common.system.priority import lowest_priority
from pyswarm.common.system.programs import NO_DEVICES, ProgramFailed, require_program, started
from pyswarm.common.types.backup import CompareOrder, CompareResult
from pyswarm.proto import jobs as actions

#: By how much a file's time may lag behind the clock, as file times come from a coarser clock.
_CLOCK_MARGIN_S = 1


class ComparisonJob:
    """Compares live files with a backup when the leader orders it. ``sources`` provides the directories for
    temporary files and for the findings.
    """

    def __init__(self, volumes: HostVolumes, sources: BackupSources, repositories: Repositories) -> None:
        self._volumes = volumes
        self._sources = sources
        self._repositories = repositories

    def register(self, jobs: Jobs) -> None:
        """Registers the job's handler with ``jobs``."""
        jobs.register(actions.COMPARE_BACKUP, self._run)

    async def _run(self, job: Job[CompareOrder]) -> CompareResult:
        order = job.request
        # The leader's time is too late if this host's clock is behind, and the age if the order was delayed.
        began_s = min(order.started_at.timestamp(), time.time() - order.age_s) - _CLOCK_MARGIN_S
        files = await self._volumes.files(order.volume, order.mount_point)
        async with self._sources.scratch() as scratch, self._repositories.open(order.grant) as served:
            return await served.guard(self._compare(order, files, began_s, served, scratch))

    async def _compare(
        self, order: CompareOrder, files: Files, began_s: float, served: ServedRepository, scratch: Path
    ) -> CompareResult:
        """Runs the comparison in a process of its own, which yields to containers and spares the daemon's
        memory.
        """
        restic = Restic(require_program("restic"), NO_DEVICES, ["--no-cache", "--no-lock", "--quiet"], served.env)
        key = await restic.run("cat", "masterkey", launcher=lowest_priority())
        # The links in a host's path were resolved when the path was checked. Any link there now is new.
        path = files.path if files.is_host_path else files.path.resolve()
        request = live.ComparisonRequest(
            url=served.url,
            key=msgspec.json.decode(key, type=MasterKey),
            snapshot_id=order.snapshot_id,
            cache=str(scratch),
            top=bytes(path.parent if files.is_file else path),
            only_name=os.fsencode(path.name) if files.is_file else b"",
            excluded=frozenset(bytes(directory.relative_to(files.path)) for directory in files.excluded),
            began_ns=int(began_s * 1e9),
            part=order.part,
            parts=order.parts,
            note=str(new_note_path(self._sources.lists_directory, order.volume)),
        )
        argv = [*lowest_priority(), sys.executable, "-I", "-X", "utf8", "-m", live.__name__]
        try:
            async with started(argv, stdin=PIPE) as process:
                await process.write(msgspec.json.encode(request) + b"\n")
                output = await process.stdout.read()
        except ProgramFailed as exc:
            raise with_damage(exc) from None
        return msgspec.json.decode(output, type=CompareResult)
