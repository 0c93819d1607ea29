"""Mounts the fixed-size volumes (file systems in image files) when the agent starts, and watches how full they and
their disk are.
"""

import shutil
from collections.abc import Callable, Iterator

from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from pyswarm.agent.volumes.local.file_systems import FILE_SYSTEMS
from pyswarm.agent.volumes.local.host import HostVolumes
from pyswarm.agent.volumes.local.space import has_room_for_snapshots, is_nearly_full, is_news
from pyswarm.agent.volumes.local.store import SizedVolume
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.metric_labels import HashedLabel
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.system import strict_path
from pyswarm.common.system.programs import find_program
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.node import MAX_REPORTED_VOLUMES, VolumeSpace

log = get_logger("agent")

#: How often the mounted volumes are measured. A database can overwrite a tenth of a small volume in seconds.
POLL_INTERVAL_S = 2.0
#: How often the disk's free space is measured while no volume is mounted.
IDLE_POLL_INTERVAL_S = 10.0


class VolumeMonitor(Collector):
    """Watches how full the fixed-size volumes and their disk are, and exports that as metrics. The attribute
    ``space`` has what the node reports to the managers, such as the free bytes and the nearly full volumes, and
    ``on_change`` is called when it has changed.
    """

    def __init__(
        self, host: HostVolumes, clock: Clock, collectors: CollectorRegistry, on_change: Callable[[], None]
    ) -> None:
        self._host = host
        self._store = host.store
        self._clock = clock
        self._collectors = collectors
        self._on_change = on_change
        self.space: VolumeSpace | None = None
        self._free_bytes = 0
        #: The mounted volumes, each with its used bytes.
        self._used: list[tuple[SizedVolume, int]] = []

    async def run(self) -> None:
        """Mounts the fixed-size volumes of this host, except those that DRBD replicates, and then measures their
        usage periodically until it is cancelled.
        """
        self._collectors.register(self)
        try:
            await self._store.recovered()
            due = self._store.names()
            while True:
                for name in list(due):
                    with Containment("agent.volume-mount", FailedObject("volume", name)):
                        await self._mount(name)
                        due.remove(name)
                await self.check()
                await self._clock.sleep(POLL_INTERVAL_S if self._used else IDLE_POLL_INTERVAL_S)
        finally:
            self._collectors.unregister(self)

    async def _mount(self, name: str) -> None:
        try:
            if not self._store.is_replicated(name):
                await self._host.mount(name)
        except PyswarmError as exc:
            log.error("a volume cannot be mounted", volume=name, reason=str(exc))

    async def check(self) -> None:
        """Measures the fixed-size volumes and their disk once. If the result differs enough from ``space``, the
        measurement that the node reports to the managers, it replaces ``space`` and calls ``on_change``.

        Also logs a warning for each volume that has become nearly full, and deletes the btrfs snapshots of volumes
        that have no room for them. Copies that tasks may not mount yet keep their snapshots.
        """
        space, self._used = await run_in_own_thread(self._measure, "volumes")
        self._free_bytes = space.free_bytes
        for volume, used in self._used:
            if volume.name in space.nearly_full and volume.name not in (self.space or VolumeSpace()).nearly_full:
                log.warning("a volume is nearly full", volume=volume.name, used=used, size=volume.size_bytes)
            # Nothing but a transfer writes to an incomplete copy, and that needs the snapshots.
            if volume.is_complete and not has_room_for_snapshots(used, volume.size_bytes):
                with Containment("agent.volume-snapshots", FailedObject("volume", volume.name)):
                    await self._drop_snapshots(volume.name)
        if is_news(space, self.space):
            self.space = space
            self._on_change()

    def _measure(self) -> tuple[VolumeSpace, list[tuple[SizedVolume, int]]]:
        """Returns what the node reports to the managers about its space for fixed-size volumes (free bytes,
        available file systems, the volumes' sizes, and the nearly full volumes), and each mounted volume with its
        used bytes.
        """
        sizes, mounted = {}, []
        for name in self._store.names():
            with Containment("agent.volume-usage", FailedObject("volume", name)):
                try:
                    volume = self._store.get(name)
                except PyswarmError:
                    continue  # ``volume ls`` says what is wrong with it
                sizes[name] = volume.size_bytes
                if (used := self._store.used_bytes(volume)) is not None:
                    mounted.append((volume, used))
        full = (v.name for v, used in mounted if v.is_complete and is_nearly_full(used, v.size_bytes))
        space = VolumeSpace(
            free_bytes=self._store.free_bytes(),
            file_systems=tuple(name for name, kind in FILE_SYSTEMS.items() if find_program(kind.make[0])),
            sizes=dict(list(sizes.items())[:MAX_REPORTED_VOLUMES]),
            nearly_full=tuple(full)[:MAX_REPORTED_VOLUMES],
            disk_bytes=shutil.disk_usage(strict_path.nearest_existing(self._store.directory)).total,
            reserve_bytes=self._store.floor_bytes(self._store.directory),
            trash_margin_bytes=self._store.trash.margin_bytes(self._store.directory),
            trash_losses=self._store.trash.losses(),
        )
        return space, mounted

    async def _drop_snapshots(self, name: str) -> None:
        try:
            async with self._store.lock(name):
                dropped = await self._host.snapshots.drop_all(name)
        except (OSError, PyswarmError) as exc:
            log.warning("the snapshots of a full volume cannot be dropped", volume=name, reason=str(exc))
            return
        if dropped:
            log.warning("dropped snapshots before they fill their volume", volume=name, snapshots=len(dropped))

    def collect(self) -> Iterator[GaugeMetricFamily]:
        """Yields the Prometheus metrics of the volumes' sizes and usage and of the free space, as last
        measured.
        """
        size = GaugeMetricFamily(
            "pyswarm_volume_size_bytes", "Size of a mounted volume.", labels=[HashedLabel("volume")]
        )
        used = GaugeMetricFamily(
            "pyswarm_volume_used_bytes",
            "Used part of a volume's size, snapshots included.",
            labels=[HashedLabel("volume")],
        )
        for volume, used_bytes in self._used:
            size.add_metric([volume.name], volume.size_bytes)
            used.add_metric([volume.name], used_bytes)
        yield from (size, used)
        yield GaugeMetricFamily(
            "pyswarm_volume_free_bytes", "Space on this node for new volumes and backups.", self._free_bytes
        )
