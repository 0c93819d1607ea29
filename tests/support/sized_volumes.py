"""Real stores of volumes with a size, in a test's own directory."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from pyswarm.agent.engine import Engine
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import ContainerSpec, ReplicatedMode, ServiceMode, ServiceSpec, TaskSpec
from pyswarm.common.types.container import Driver, Mount, VolumeOptions
from support.env import require_binary, require_root


@asynccontextmanager
async def volume_store(directory: Path) -> AsyncIterator[VolumeStore]:
    """Yields a real volume store that reserves no free space. Its mounts and loop devices are removed at the
    end.
    """
    require_root()
    for program in ("mkfs.btrfs", "mkfs.xfs"):
        require_binary(program)
    store = VolumeStore(directory, SystemClock(), floor_bytes=0)
    try:
        yield store
    finally:
        await VolumeStore(directory, SystemClock()).recovered()
        for name in store.names():
            await store.remove(name)


def plain_volumes(engine: Engine) -> HostVolumes:
    """Returns the agent's `HostVolumes` for an engine, on a host that has no volumes with a size."""
    return HostVolumes(engine, VolumeStore(Path("/proc/no-volumes"), SystemClock()))


def sized_spec(name: str, replicas: int = 1, source: str = "data", **options: str) -> ServiceSpec:
    """Returns the spec of a service that mounts a volume with these driver options at /data."""
    volume = VolumeOptions(driver_config=Driver(options=options))
    mount = Mount(type="volume", source=source, target="/data", volume_options=volume)
    return ServiceSpec(
        name=name,
        mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)),
        task_template=TaskSpec(container_spec=ContainerSpec(image="busybox:latest", mounts=(mount,))),
    )
