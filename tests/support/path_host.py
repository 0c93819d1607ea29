"""A node's real jobs on paths. A temporary directory stands for its root, with tables of mounts of its own."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any, cast

import msgspec

from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.pauses import EnginePauses
from pyswarm.agent.volumes.backups.comparison.job import ComparisonJob
from pyswarm.agent.volumes.backups.destination import Destination
from pyswarm.agent.volumes.backups.incremental.copy import CopyOptions
from pyswarm.agent.volumes.backups.jobs import BackupJobs
from pyswarm.agent.volumes.backups.sources import BackupSources
from pyswarm.agent.volumes.jobs import Jobs
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.agent.volumes.moves.mover import Mover
from pyswarm.agent.volumes.paths.host import HostPaths
from pyswarm.agent.volumes.paths.inspection import Inspector
from pyswarm.agent.volumes.replacement import Replacements
from pyswarm.agent.volumes.replication.jobs import VolumeReplicator
from pyswarm.agent.volumes.stores import Repositories
from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.system.mount_table import MOUNTINFO
from pyswarm.common.types.backup_store import Repository, RepositoryAccess, RepositoryGrant
from pyswarm.common.types.hosts import PathInfo
from pyswarm.common.types.operation import JobOrder, NodeJobStatus
from pyswarm.proto.jobs import JobKind
from pyswarm.proto.queries import encode_body
from support.fake_engine import FakeEngine
from support.pki import Pki
from support.restic_stores import BreakingStore


class PathHost:
    """A node that runs the agent's real jobs on host paths, with a temporary directory as its root. ``root /
    "srv"`` exists, and ``root / "engine"`` counts as its engine's directory.
    """

    def __init__(
        self,
        directory: Path,
        floor_bytes: int = 0,
        *,
        has_real_mounts: bool = False,
        backups: ObjectStore | None = None,
    ) -> None:
        self.root, self.engine, self._sequence = directory / "root", FakeEngine(), 0
        self.srv = self.root / "srv"
        self.srv.mkdir(parents=True, exist_ok=True)
        self._mountinfo, self.fstab = directory / "mountinfo", directory / "fstab"
        self.set_mounts()
        clock, identity = SystemClock(), Pki().identity("worker")
        store = VolumeStore(directory / "volumes", clock, floor_bytes)
        self.volumes = HostVolumes(cast(Any, self.engine), store)
        inspector = Inspector(
            rule=self._rule, mountinfo=MOUNTINFO if has_real_mounts else self._mountinfo, fstab=self.fstab
        )
        self.paths = self.volumes.paths = HostPaths(
            cast(Any, self.engine), inspector, directory / "volumes" / "paths", store.free_and_floor_bytes
        )
        self.grant = RepositoryGrant(
            repository=Repository(node_id=identity.node_id, volume_id="v" * 25),
            node_id=identity.node_id,
            access=RepositoryAccess.APPEND,
            password="secret",
        )
        self.store = BreakingStore(backups or DiskStore(directory / "backups", "h1", lambda: 2**30))
        repositories = Repositories(self.store, lambda: identity, lambda _name: (), clock)
        pauses = EnginePauses(EngineClient(f"unix://{directory}/no-engine"), directory / "pauses")
        self.jobs, self.sources = Jobs(clock, lambda: identity), BackupSources(self.volumes, pauses, clock)
        BackupJobs(self.volumes, self.sources, repositories, lambda: identity).register(self.jobs)
        for part in (
            ComparisonJob(self.volumes, self.sources, repositories),
            Mover(cast(Any, self.engine), self.volumes, clock),
            Replacements(cast(Any, self.engine), self.volumes),
            VolumeReplicator(cast(Any, self.engine), self.volumes),
        ):
            part.register(self.jobs)

    def _rule(self, path: str, _own: Iterable[str], _homes: Iterable[str]) -> str:
        return why_left_out(path.removeprefix(str(self.root)), own=["/engine"])

    def set_mounts(self, *mounts: tuple[Path, str, str]) -> None:
        """Writes the host's fake mount table: the root file system and these mounts, each as (mount point, type,
        source).
        """
        rows = [(Path("/"), "ext4", "/dev/sda1"), *mounts]
        self._mountinfo.write_text(
            "".join(f"1 1 8:1 / {point} rw shared:1 - {kind} {source} rw\n" for point, kind, source in rows)
        )

    def copy_options(self, *names: str) -> dict[str, CopyOptions]:
        """Returns the options for temporary copies of these paths that no backup precedes or follows."""
        destination = Destination(self.grant.repository, cast(Any, None), self.sources.lists_directory)
        return dict.fromkeys(names, CopyOptions(destination, lambda _done_bytes, _total_bytes: None))

    async def info(self, path: Path) -> PathInfo:
        return (await self.paths.inspect([str(path)]))[0]

    async def run(self, action: JobKind[Any, Any], request: object, operation_id: str = "op") -> NodeJobStatus:
        self._sequence += 1
        body = encode_body(request, action.request)
        order = JobOrder(key=operation_id, sequence=self._sequence, action=action.name, body=body)
        while not (status := await self.jobs.run(order)).ended:
            pass
        return status

    async def do(self, action: JobKind[Any, Any], request: object, operation_id: str = "op") -> Any:
        """Runs a job, asserts that it succeeds, and returns its decoded result."""
        status = await self.run(action, request, operation_id)
        assert not status.error
        return msgspec.msgpack.decode(status.result) if status.result else None
