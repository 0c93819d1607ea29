"""The jobs that check a restic repository for damage, and that delete backups from a damaged repository."""

from pyswarm.agent.volumes.backups.repository import VolumeRepository
from pyswarm.agent.volumes.backups.sources import BackupSources
from pyswarm.agent.volumes.jobs import Job, Jobs
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.backupstores.damage import DamagedFile, tells_of_damage
from pyswarm.common.backupstores.restic import Restic
from pyswarm.common.system.programs import NO_DEVICES, ProgramFailed, require_program
from pyswarm.common.types.backup import CheckOrder, PruneOrder
from pyswarm.proto import jobs as actions


class CheckJobs:
    """Carries out the leader's requests (jobs) to check the backups in a restic repository for damage, and to
    delete backups from a damaged repository. ``sources`` provides the temporary directory for restic's cache.
    """

    def __init__(self, sources: BackupSources, repositories: Repositories) -> None:
        self._sources = sources
        self._repositories = repositories

    def register(self, jobs: Jobs) -> None:
        """Registers with ``jobs`` the handlers that check backups for damage and that delete backups from a
        damaged repository.
        """
        jobs.register(actions.CHECK_BACKUPS, self._check)
        jobs.register(actions.DROP_BACKUPS, self._drop)

    async def _check(self, job: Job[CheckOrder]) -> bytes:
        """Checks a restic repository for damage, and returns a description of the damage, which is empty if there
        is none. If the request names a snapshot, all data of that snapshot is read. Otherwise ``restic check``
        checks the repository's structure and the requested part of its data.
        """
        order, program = job.request, require_program("restic")
        async with self._sources.scratch() as scratch, self._repositories.open(order.grant) as served:
            try:
                if (snapshot := order.snapshot) is not None:
                    total_bytes = snapshot.size_bytes
                    reading = VolumeRepository(program, served.env, scratch).verify(
                        snapshot.id,
                        lambda done_bytes, _: job.progress(min(done_bytes, total_bytes), total_bytes),
                        total_bytes,
                    )
                    await served.guard(reading)
                else:
                    # restic gets one thread, because it runs on a manager's host.
                    env = {**served.env, "TMPDIR": str(scratch), "GOMAXPROCS": "1"}
                    restic = Restic(program, NO_DEVICES, ["--option=rest.connections=2"], env)
                    subset = f"--read-data-subset={order.part}/{order.parts}"
                    await served.guard(restic.run("check", "--no-lock", "--quiet", subset))
            except DamagedFile as exc:
                return str(exc).encode()
            except ProgramFailed as exc:
                if not tells_of_damage(exc.stderr):
                    raise
                return str(exc).encode()
        return b""

    async def _drop(self, job: Job[PruneOrder]) -> None:
        order = job.request
        await self._repositories.drop(order.grant, order.snapshot_ids)
