"""Hosts with real btrfs volumes, which a real manager replicates between them. Only their engines are fakes."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from pathlib import Path
from unittest import mock

from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.replication.jobs import VolumeReplicator
from pyswarm.common.ids import new_id
from pyswarm.common.types import Volume, VolumeSpec
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.settings import BTRFS, MIN_SIZE_BYTES
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.volume_data.kinds import KINDS
from support.job_hosts import JobCluster, running
from support.sized_volumes import volume_store

SIZE_BYTES = MIN_SIZE_BYTES[BTRFS]


class ReplicaCluster:
    """A test cluster whose hosts replicate real btrfs volumes. ``volumes`` and ``ids`` have an entry for each of
    the hosts h1, h2 and so on.
    """

    def __init__(self, jobs: JobCluster, volumes: list[HostVolumes]) -> None:
        self.jobs, self.volumes, self.store = jobs, volumes, jobs.store
        #: Stands in for the pauses of all engines.
        self.pauses = mock.Mock(paused=mock.Mock(return_value=nullcontext()))
        self.ids = [host.node_id for host in jobs.hosts]

    async def create(self, name: str = "data", settings: VolumeSettings | None = None) -> Volume:
        """Makes and stores a volume on h1."""
        await self.volumes[0].store.create(name, SIZE_BYTES)
        volume = Volume(
            id=volume_id(self.ids[0], name),
            spec=VolumeSpec(name=name),
            node_id=self.ids[0],
            uid=new_id(),
            has_data=True,
            settings=settings or VolumeSettings(size_bytes=SIZE_BYTES),
        )
        await self.store.update(lambda tx: tx.create(volume))
        return volume

    def live(self, position: int, name: str = "data") -> Path:
        """Returns the directory that a container would mount for the volume, on the host at index ``position``."""
        return self.volumes[position].store.paths(name).live


@asynccontextmanager
async def replica_cluster(directory: Path, hosts: int) -> AsyncIterator[ReplicaCluster]:
    async with AsyncExitStack() as stack:
        stores = [await stack.enter_async_context(volume_store(directory / f"h{n + 1}")) for n in range(hosts)]
        jobs = await stack.enter_async_context(running(hosts, KINDS))
        volumes = [HostVolumes(host.engine, store) for host, store in zip(jobs.hosts, stores, strict=True)]
        cluster = ReplicaCluster(jobs, volumes)
        for host, own in zip(jobs.hosts, volumes, strict=True):
            replicator = VolumeReplicator(host.engine, own)
            replicator.register(host.jobs)
            replicator.register_sets(host.jobs, cluster.pauses)
        yield cluster
