"""The job that copies backups from one repository to another."""

from collections.abc import Callable
from functools import partial

from pyswarm.agent.volumes.backups.repository import VolumeRepository
from pyswarm.agent.volumes.backups.sources import BackupSources
from pyswarm.agent.volumes.jobs import Job, Jobs
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.backupstores.requests import Send, StoreRequest
from pyswarm.common.errors import PyswarmError, causes_of
from pyswarm.common.system.programs import require_program
from pyswarm.common.types.backup import CopyOrder, CopyResult
from pyswarm.proto import jobs as actions


class CopyJob:
    """Runs the job that copies snapshots from one restic repository to another. ``sources`` provides the temporary
    directory for restic's cache.
    """

    def __init__(self, sources: BackupSources, repositories: Repositories) -> None:
        self._sources = sources
        self._repositories = repositories

    def register(self, jobs: Jobs) -> None:
        """Registers with ``jobs`` the handler that copies backups from one restic repository to another."""
        jobs.register(actions.COPY_BACKUPS, self._copy)

    async def _copy(self, job: Job[CopyOrder]) -> CopyResult:
        """Copies the requested restic snapshots from the source repository to the target repository. The result
        maps the source ID of each requested snapshot that the target now has to its ID in the target, and has the
        text of the first error if there was one.
        """
        order, program = job.request, require_program("restic")
        originals, copies = {}, {}
        error: PyswarmError | None = None
        async with self._sources.scratch() as scratch:

            def restic(env: dict[str, str]) -> VolumeRepository:
                # restic gets one thread, because it runs on a manager's host.
                return VolumeRepository(program, {**env, "GOMAXPROCS": "1"}, scratch)

            try:
                async with (
                    self._repositories.open(order.source) as source,
                    self._repositories.open(order.target, partial(_with_progress, job.progress)) as target,
                ):
                    if order.snapshot_ids:
                        originals = await source.guard(restic(source.env).origins(order.snapshot_ids))
                    env = {**target.env, "RESTIC_FROM_REPOSITORY": source.url}
                    env["RESTIC_FROM_PASSWORD"] = source.password
                    copying = restic(env).copy_in(list(originals), is_large=order.is_large)
                    await target.guard(source.guard(copying))
            except PyswarmError as exc:
                error = exc
            # The copies are listed even after an error, so that no snapshot stays without a record.
            if originals:
                try:
                    async with self._repositories.open(order.target) as target:
                        found = await target.guard(restic(target.env).origins())
                    copies = {origin: snapshot_id for snapshot_id, origin in found.items()}
                except PyswarmError as exc:
                    error = error or exc
        copy_ids = {source_id: copies[origin] for source_id, origin in originals.items() if origin in copies}
        return CopyResult(copy_ids, str(error), causes_of(error)) if error else CopyResult(copy_ids)


def _with_progress(progress: Callable[[int], None], send: Send) -> Send:
    """Returns a ``Send`` that reports how many bytes it has written. restic tells no progress of a copy."""
    written_bytes = 0

    async def counting(request: StoreRequest, body: bytes) -> bytes:
        nonlocal written_bytes
        answer = await send(request, body)
        written_bytes += len(body)
        progress(written_bytes)
        return answer

    return counting
