"""A host with real images, loop devices and mounts, on a kernel without DRBD."""

import asyncio
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from pyswarm.agent.volumes.drbd.events import Resource
from pyswarm.agent.volumes.drbd.tools import Drbd
from pyswarm.agent.volumes.drbd.volumes import SynchronousVolumes
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.store import VolumeStore
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types.synchronous import (
    DrbdConnection,
    DrbdCopy,
    DrbdDisk,
    FenceAnswer,
    FenceRequest,
    FenceVerdict,
    Role,
    Synchronous,
    SyncOrder,
    SyncReport,
)
from pyswarm.common.volumes.settings import MIN_SIZE_BYTES
from support.agents import until
from support.fake_engine import FakeEngine

SIZE_BYTES = MIN_SIZE_BYTES["btrfs"]


class FakeDrbd(Drbd):
    """A fake of the DRBD tools for one resource, whose device is simply its disk. It records commands and
    replicates nothing. Commands named in ``failing`` fail.
    """

    def __init__(self, run_dir: Path) -> None:
        super().__init__()
        self.run_dir = run_dir
        self.resource = Resource()
        self.commands: list[str] = []
        self.failing: set[str] = set()
        self.handler: asyncio.subprocess.Process | None = None
        self._device, self._descriptor = "", -1
        self._on_change: Callable[[str], None] = lambda _name: None

    def change(self, **fields: Any) -> None:
        """Changes fields of the resource's state, and notifies the follower as a DRBD event would."""
        self.resource = self.resource._replace(**fields)
        self._on_change("")

    def _do(self, command: str, **fields: Any) -> None:
        self.commands.append(command)
        if command in self.failing:
            raise FailedPrecondition(f"{command} has failed")
        self.change(**fields)

    def close(self) -> None:
        """Lets the kernel free the loop device."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor = -1

    def is_loaded(self) -> bool:
        return True

    def device_path(self, minor: int) -> str:
        return self._device

    async def load(self) -> None:
        pass

    async def read(self, name: str) -> Resource:
        await asyncio.sleep(0)
        return self.resource

    async def is_fencing(self, name: str) -> bool:
        return self.handler is not None and self.handler.returncode is None

    async def follow(self, on_change: Callable[[str], None]) -> None:
        self._on_change = on_change
        await asyncio.Future()

    async def create_metadata(self, minor: int, metadata_device: str) -> None:
        self._do("create-md")

    async def create(self, name: str, minor: int) -> None:
        self._do("new-minor", role=Role.SECONDARY, minor=minor, disk=DrbdDisk.DISKLESS)

    async def attach(self, minor: int, disk_device: str, metadata_device: str) -> None:
        self._do("attach", disk=DrbdDisk.INCONSISTENT)
        self._device, self._descriptor = disk_device, os.open(disk_device, os.O_RDONLY)

    async def connect(self, name: str, own: str, peer: str, secret: str, *, discards_data: bool) -> None:
        self._do("connect-discarding" if discards_data else "connect", connection=DrbdConnection.CONNECTING)

    async def disconnect(self, name: str) -> None:
        self._do("disconnect", connection=DrbdConnection.STANDALONE)

    async def promote(self, minor: int, *, force: bool) -> None:
        self._do("primary", role=Role.PRIMARY, disk=DrbdDisk.UP_TO_DATE)

    async def demote(self, minor: int) -> None:
        self._do("secondary", role=Role.SECONDARY)

    async def detach(self, minor: int) -> None:
        self._do("detach", disk=DrbdDisk.DISKLESS)

    async def resume_io(self, minor: int) -> None:
        self._do("resume-io", is_suspended=False)

    async def resize(self, minor: int, *, is_connected: bool) -> None:
        self._do("resize", size_bytes=os.lseek(self._descriptor, 0, os.SEEK_END))

    async def down(self, name: str) -> None:
        assert not await self.is_fencing(name), "the kernel would crash"
        self._do("down", **Resource()._asdict())
        self.close()


class SynchronousHost:
    """The agent of synchronous volumes on node ``a``, with fake DRBD and fake managers, for the volume ``data``.
    The managers answer fence requests with ``verdict``, and are unavailable if that is None.
    """

    def __init__(self, directory: Path, run_dir: Path) -> None:
        self.engine, self.drbd = FakeEngine(), FakeDrbd(run_dir)
        self.store = VolumeStore(directory, SystemClock(), floor_bytes=0)
        self.volumes = HostVolumes(self.engine, self.store)
        self.agent = SynchronousVolumes("a", self.engine, self.volumes, self, SystemClock(), self.drbd)
        self.state = Synchronous()
        self.verdict: FenceVerdict | None = FenceVerdict.GRANTED
        self.requests: list[FenceRequest] = []
        self.reports: Sequence[SyncReport] = ()

    async def report(self, reports: Sequence[SyncReport]) -> None:
        self.reports = reports

    async def fence(self, request: FenceRequest) -> FenceAnswer:
        self.requests.append(request)
        if self.verdict is None:
            raise Unavailable("there is no leader")
        return FenceAnswer(verdict=self.verdict)

    def order(self, size_bytes: int = SIZE_BYTES, **roles: Any) -> None:
        """Sends the next generation of roles, with these changes."""
        changed = replace(self.state.roles, generation=self.state.roles.generation + 1, **roles)
        self.state = replace(self.state, roles=changed, counter=self.state.counter + 1)
        self.agent.take_orders([SyncOrder(uid="u1", name="data", size_bytes=size_bytes, state=self.state)])

    async def until(self, probe: Callable[[DrbdCopy], object]) -> None:
        """Waits until the agent reports a copy that has the last order's roles and satisfies ``probe``."""
        await until(
            lambda: any(r.copy.roles == self.state.roles and probe(r.copy) for r in self.reports), "the report"
        )
