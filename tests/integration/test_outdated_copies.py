"""A real engine's volume is set aside by its name, also by a job that was interrupted."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.sized_volumes import volume_store

from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.replication import outdated
from pyswarm.agent.volumes.replication.records import Records, ReplicaRecord
from pyswarm.agent.volumes.replication.source import ReplicationSource
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import VolumePrune
from pyswarm.common.types.replication import ReplicaOrder
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.settings import MIB

pytestmark = [pytest.mark.integration_docker, pytest.mark.long]

NAME = "lost"
LABELS = {STACK_LABEL: "outdated"}


class Host:
    def __init__(self, engine: DockerEngine, volumes: HostVolumes) -> None:
        self.volumes, records = volumes, Records(volumes.store)
        self._outdated = outdated.Outdated(engine, volumes, records, ReplicationSource(volumes, records))

    async def make(self, text: str, size_bytes: int = 0) -> None:
        (await self.volumes.create(NAME, VolumeSettings(size_bytes=size_bytes), LABELS) / "row").write_text(text)
        if size_bytes:
            await self.volumes.store.set_complete(NAME)

    async def set_aside(self, epoch: int) -> str:
        return await self._outdated.set_aside_by_name(ReplicaOrder(uid="u", name=NAME, epoch=epoch))

    async def disown(self) -> None:
        await self._outdated.disown(ReplicaOrder(uid="u", name=NAME))

    async def names(self) -> list[str]:
        return [volume.name for volume in await self.volumes.all() if volume.labels.items() >= LABELS.items()]

    async def rows(self) -> dict[str, str]:
        return {name: (await self.volumes.directory(name) / "row").read_text() for name in await self.names()}


@pytest.fixture
async def host(engine: DockerEngine, tmp_path: Path) -> AsyncIterator[Host]:
    async with volume_store(tmp_path) as store:
        made = Host(engine, HostVolumes(engine, store))
        yield made
        for name in await made.names():
            await made.volumes.remove(name, force=True)


@pytest.mark.parametrize("size_bytes", [0, 256 * MIB], ids=["plain", "sized"])
async def test_the_data_of_each_epoch_is_kept_and_never_pruned(host: Host, size_bytes: int) -> None:
    for epoch, name in ((1, "lost-unsent"), (2, "lost-unsent-2")):
        await host.make(f"before {epoch}", size_bytes)
        assert (await host.set_aside(epoch), await host.set_aside(epoch)) == (name, "")
    assert not await host.volumes.prune(VolumePrune(labels=(f"{STACK_LABEL}=outdated",)))
    assert await host.rows() == {"lost-unsent": "before 1", "lost-unsent-2": "before 2"}


async def test_a_copy_that_has_moved_out_keeps_its_name_and_loses_its_epoch(host: Host) -> None:
    await host.make("of Compose", 256 * MIB)
    records = Records(host.volumes.store)
    await records.write(NAME, ReplicaRecord(uid="u", name=NAME))
    for _ in range(2):
        await host.disown()
    assert (records.all(), await host.rows()) == ([], {NAME: "of Compose"})
